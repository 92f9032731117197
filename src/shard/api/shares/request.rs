//! Validates a ShareFetch or ShareAcknowledge request, and converts both to one form.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::api::error::{ApiError, invalid_request};
use crate::connection::share_sessions::{FINAL_EPOCH, INITIAL_EPOCH, SessionError};
use thalweg_base::{Span, Ticks};
use thalweg_cluster::Uuid;
use thalweg_shares::Ack;
use thalweg_wire::StrBytes;
use thalweg_wire::shares::{NamedTopic, ShareAcknowledgeRequest, ShareFetchRequest};

use super::acks::acks_of;

/// The `ShareAcquireMode` that makes the record limit strict.
const RECORD_LIMIT_MODE: i8 = 1;

type Acks = BTreeMap<(Uuid, i32), Result<Vec<Ack>, ApiError>>;

/// A request in a share session.
pub struct SessionRequest {
    pub group: Arc<str>,
    pub member: Arc<str>,
    pub epoch: i32,
    /// The changes to the session's partitions, or `None` for ShareAcknowledge, which reads none.
    pub changes: Option<SessionChanges>,
    pub acks: Acks,
    pub limits: Limits,
    pub deadline: Ticks,
}

pub struct SessionChanges {
    pub added: Vec<(Uuid, i32)>,
    pub forgotten: Vec<(Uuid, i32)>,
}

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum number of records, or 0 if the request only acknowledges.
    pub records: usize,
    /// Whether `records` is a strict limit rather than rounded up to whole batches.
    pub is_exact: bool,
    pub batch: usize,
    pub bytes: usize,
}

impl SessionRequest {
    /// Converts a ShareFetch. `lock` returns a group's acquisition lock duration.
    pub fn of_fetch(
        request: ShareFetchRequest,
        lock: impl Fn(&str) -> Span,
        now: Ticks,
    ) -> Result<Self, ApiError> {
        let limits = Limits::of(&request);
        let (group, member) = member_of(request.group_id, request.member_id)?;
        let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|index| (topic.topic_id, *index))
        });
        let changes = SessionChanges {
            added: request.topics.iter().flat_map(NamedTopic::places).collect(),
            forgotten: forgotten.collect(),
        };
        let renewed = request.is_renew_ack.then(|| now + lock(&group));
        let mut acks = parse_acks(request.topics, renewed);
        acks.retain(|_, acks| acks.as_ref().map_or(true, |acks| !acks.is_empty()));
        let (limits, epoch) = (limits?, request.share_session_epoch);
        if epoch == INITIAL_EPOCH && !acks.is_empty() {
            let message = "a session cannot start with acknowledgements";
            return Err(invalid_request(message));
        }
        let deadline = now + Span::millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
        Ok(Self {
            group,
            member,
            epoch,
            changes: Some(changes),
            acks,
            limits,
            deadline,
        })
    }

    /// Applies the bytes that the consumer quota allows. With none, the request only acknowledges,
    /// and does not wait.
    pub fn limit_to(&mut self, allowance: Option<usize>, now: Ticks) {
        match allowance {
            None => {}
            Some(0) => (self.limits, self.deadline) = (Limits::NONE, now),
            Some(bytes) => self.limits.bytes = self.limits.bytes.min(bytes),
        }
    }

    /// Converts a ShareAcknowledge; see `of_fetch`.
    pub fn of_acknowledge(
        request: ShareAcknowledgeRequest,
        lock: impl Fn(&str) -> Span,
        now: Ticks,
    ) -> Result<Self, ApiError> {
        let (group, member) = member_of(request.group_id, request.member_id)?;
        if request.share_session_epoch == INITIAL_EPOCH {
            // A new session has no acquired records to acknowledge.
            return Err(SessionError::InvalidEpoch.into());
        }
        let renewed = request.is_renew_ack.then(|| now + lock(&group));
        Ok(Self {
            group,
            member,
            epoch: request.share_session_epoch,
            changes: None,
            acks: parse_acks(request.topics, renewed),
            limits: Limits::NONE,
            deadline: now,
        })
    }
}

impl Limits {
    const NONE: Self = Self {
        records: 0,
        is_exact: false,
        batch: 1,
        bytes: 0,
    };

    fn of(request: &ShareFetchRequest) -> Result<Self, ApiError> {
        let limits = [
            request.max_wait_ms,
            request.min_bytes,
            request.max_bytes,
            request.max_records,
        ];
        if request.is_renew_ack {
            let message = "a fetch that renews locks must not request or wait for records";
            return if limits.iter().all(|limit| *limit == 0) {
                Ok(Self::NONE)
            } else {
                Err(invalid_request(message))
            };
        }
        if request.share_session_epoch == FINAL_EPOCH {
            return Ok(Self::NONE);
        }
        let positive = |count: i32| usize::try_from(count).unwrap_or(0);
        Ok(Self {
            // Older clients do not set a limit.
            records: positive(request.max_records).max(1),
            is_exact: request.share_acquire_mode == RECORD_LIMIT_MODE,
            batch: positive(request.batch_size).max(1),
            bytes: positive(request.max_bytes),
        })
    }
}

/// Parses a request's acknowledgements, by partition. `renewed` is the expiry of renewed locks.
fn parse_acks(topics: Vec<NamedTopic>, renewed: Option<Ticks>) -> Acks {
    let mut acks = Acks::new();
    for topic in topics {
        for part in topic.partitions {
            let parsed = acks_of(part.acknowledgement_batches, renewed);
            acks.insert((topic.topic_id, part.partition_index), parsed);
        }
    }
    acks
}

fn member_of(
    group: Option<StrBytes>,
    member: Option<StrBytes>,
) -> Result<(Arc<str>, Arc<str>), ApiError> {
    let group: Arc<str> = group.unwrap_or_default().as_str().into();
    let member: Arc<str> = member.unwrap_or_default().as_str().into();
    if group.is_empty() || member.is_empty() {
        let message = "a share group's id and a member's id must not be empty";
        Err(invalid_request(message))
    } else {
        Ok((group, member))
    }
}
