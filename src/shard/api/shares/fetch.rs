//! ShareFetch 1-2 and ShareAcknowledge 1-2: members acquire and acknowledge records.
//!
//! The request is split among the shards that own the partitions, where
//! `SharePartitionManager::acquire_records` runs. Owners acquire records only on request, and every
//! response is awaited, so no record is acquired for a reply that was already sent. An owner
//! without records sends `Woken` later and is queried again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use crate::api::calls::Call;
use crate::api::error::ApiError;
use crate::connection::share_sessions::{FINAL_EPOCH, INITIAL_EPOCH, SessionError, ShareSession};
use crate::machine::Shard;
use crate::message::{
    AcquirePart, AcquireRequest, AcquiredPart, Message, PartIndex, RequestContext, ShareMessage,
};
use crate::metadata::MetadataCopy;
use crate::timers::Token;
use crate::turn::Turn;
use thalweg_base::{ByteCount, ShardId, Span, Ticks};
use thalweg_cluster::Uuid;
use thalweg_journal::StreamId;
use thalweg_log::LeaderEpoch;
use thalweg_runtime::ConnectionId;
use thalweg_shares::Ack;
use thalweg_wire::shares::{
    NamedTopic, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest,
    ShareFetchResponse,
};
use thalweg_wire::{ApiKey, ErrorCode, ReplyTo, StrBytes, WireError, reply};

use super::acks::acks_of;

/// A ShareFetch or ShareAcknowledge that is waiting for owner shards or for records.
#[derive(Debug)]
pub struct ShareCall {
    pub(super) context: RequestContext,
    pub(super) group: Arc<str>,
    member: Arc<str>,
    pub(super) parts: Vec<Part>,
    limits: Limits,
    deadline: Ticks,
    /// Owner shards that have yet to be queried.
    queued: VecDeque<ShardId>,
    /// Owner shards with a request in flight.
    in_flight: BTreeSet<ShardId>,
    /// Owner shards that will send `Woken` when records become available.
    waiting: BTreeSet<ShardId>,
}

#[derive(Clone, Copy, Debug)]
struct Limits {
    /// The maximum number of records, or 0 if the request only acknowledges.
    records: usize,
    /// Whether `records` is a strict limit rather than rounded up to whole batches.
    is_exact: bool,
    batch: usize,
    bytes: usize,
}

impl ShareCall {
    /// Queries the queued owners: in parallel, or one at a time if the record limit is strict.
    fn query_owners(&mut self, token: Token, turn: &mut Turn) {
        while (self.in_flight.is_empty() || !self.limits.is_exact)
            && let Some(owner) = self.queued.pop_front()
        {
            self.query_owner(token, owner, turn);
        }
    }

    /// Sends one owner its acknowledgements and a request to acquire records.
    fn query_owner(&mut self, token: Token, owner: ShardId, turn: &mut Turn) {
        let now = turn.now.ticks;
        let mut parts = Vec::new();
        for (index, part) in self.parts.iter_mut().enumerate() {
            if let Some((shard, stream, epoch)) = part.home
                && shard == owner
            {
                parts.push(AcquirePart {
                    place: PartIndex(index as u32),
                    stream,
                    id: part.id,
                    epoch,
                    acks: std::mem::take(&mut part.acks),
                });
            }
        }
        let records_max = self.records_left();
        self.in_flight.insert(owner);
        self.waiting.remove(&owner);
        let request = AcquireRequest {
            group: self.group.clone(),
            member: self.member.clone(),
            parts,
            records_max,
            is_exact: self.limits.is_exact,
            batch_size: self.limits.batch,
            bytes_max: ByteCount(self.limits.bytes as u64),
            waits: self.deadline > now && records_max > 0,
            ends: false,
        };
        let request = Box::new(request);
        let message = ShareMessage::Acquire { token, request };
        turn.send(owner, Message::Share(message));
    }

    /// Records an owner's acquired records and acknowledgement results.
    fn on_acquired(&mut self, from: ShardId, parts: Vec<(PartIndex, AcquiredPart)>, waits: bool) {
        for (place, fetched) in parts {
            let part = &mut self.parts[place.0 as usize];
            if !part.is_acked {
                part.is_acked = true;
                part.ack_error = fetched.refused.map(ApiError::from);
            }
            if self.limits.records > 0 {
                part.fetch_error = fetched.failed.map(ApiError::from);
            }
            part.fetched = fetched;
        }
        self.in_flight.remove(&from);
        if waits {
            self.waiting.insert(from);
        }
    }

    /// Returns how many records the next owner may acquire.
    fn records_left(&self) -> usize {
        let acquired = self.parts.iter().flat_map(|part| &part.fetched.acquired);
        let acquired = acquired.map(|it| (it.last - it.first + 1) as usize).sum();
        if self.limits.is_exact {
            self.limits.records.saturating_sub(acquired)
        } else {
            self.limits.records
        }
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
                Err(ApiError::new(ErrorCode::InvalidRequest, message))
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

#[derive(Debug)]
pub(super) struct Part {
    pub(super) id: (Uuid, i32),
    home: Option<(ShardId, StreamId, LeaderEpoch)>,
    acks: Vec<Ack>,
    /// Whether the acknowledgements have a result, or there are none.
    is_acked: bool,
    had_acks: bool,
    pub(super) ack_error: Option<ApiError>,
    pub(super) fetch_error: Option<ApiError>,
    pub(super) fetched: AcquiredPart,
}

/// The `ShareAcquireMode` that makes the record limit strict.
const RECORD_LIMIT_MODE: i8 = 1;

type Acks = BTreeMap<(Uuid, i32), Result<Vec<Ack>, ApiError>>;

impl Shard {
    pub(in crate::api) fn share_fetch(
        &mut self,
        context: RequestContext,
        request: ShareFetchRequest,
    ) {
        let limits = Limits::of(&request);
        let member = match member_of(request.group_id, request.member_id) {
            Ok(member) => member,
            Err(error) => return self.send_reply(context, error_reply(context.to, error)),
        };
        let limits = match limits {
            Ok(limits) => limits,
            Err(error) => return self.send_reply(context, error_reply(context.to, error)),
        };
        let partitions = request.topics.iter().flat_map(NamedTopic::places);
        let named: Vec<(Uuid, i32)> = partitions.collect();
        let mut acks = self.acks_of(&member.0, request.topics, request.is_renew_ack);
        acks.retain(|_, acks| acks.as_ref().map_or(true, |acks| !acks.is_empty()));
        let forgotten = request.forgotten_topics_data.iter();
        let forgotten = forgotten.flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|index| (topic.topic_id, *index))
        });
        let forgotten: Vec<(Uuid, i32)> = forgotten.collect();
        let epoch = request.share_session_epoch;
        let session = self.share_session(context.connection, &member, epoch, !acks.is_empty());
        let partitions = match session {
            Ok(session) if epoch != FINAL_EPOCH => {
                named.into_iter().for_each(|place| session.add(place));
                (forgotten.into_iter()).for_each(|place| session.remove(place));
                session.next_round()
            }
            Ok(_) => Vec::new(),
            Err(error) => return self.send_reply(context, error_reply(context.to, error)),
        };
        let wait = u64::try_from(request.max_wait_ms).unwrap_or(0);
        let deadline = self.turn.now.ticks + Span::millis(wait);
        self.start_share_fetch(context, (member, epoch), partitions, acks, limits, deadline);
    }

    pub(in crate::api) fn share_acknowledge(
        &mut self,
        context: RequestContext,
        request: ShareAcknowledgeRequest,
    ) {
        let member = match member_of(request.group_id, request.member_id) {
            Ok(member) => member,
            Err(error) => return self.send_reply(context, error_reply(context.to, error)),
        };
        let acks = self.acks_of(&member.0, request.topics, request.is_renew_ack);
        let epoch = request.share_session_epoch;
        let session = match epoch {
            // A new session has no acquired records to acknowledge.
            INITIAL_EPOCH => Err(SessionError::InvalidEpoch.into()),
            _ => self.share_session(context.connection, &member, epoch, true),
        };
        if let Err(error) = session {
            return self.send_reply(context, error_reply(context.to, error));
        }
        let deadline = self.turn.now.ticks;
        let partitions = Vec::new();
        self.start_share_fetch(
            context,
            (member, epoch),
            partitions,
            acks,
            Limits::NONE,
            deadline,
        );
    }

    /// Parses a request's acknowledgements, by partition.
    fn acks_of(&self, group: &str, topics: Vec<NamedTopic>, renews: bool) -> Acks {
        let renewed =
            renews.then(|| self.turn.now.ticks + self.share_partitions.lock_duration(group));
        let mut acks = Acks::new();
        for topic in topics {
            for part in topic.partitions {
                let parsed = acks_of(part.acknowledgement_batches, renewed);
                acks.insert((topic.topic_id, part.partition_index), parsed);
            }
        }
        acks
    }

    /// Opens or looks up the request's share session, and validates its epoch.
    fn share_session(
        &mut self,
        client: ConnectionId,
        (group, member): &(Arc<str>, Arc<str>),
        epoch: i32,
        has_acks: bool,
    ) -> Result<&mut ShareSession, ApiError> {
        if epoch == INITIAL_EPOCH {
            if has_acks {
                let message = "a session cannot start with acknowledgements";
                return Err(ApiError::new(ErrorCode::InvalidRequest, message));
            }
            let connection = self.clients.connections.get_mut(client);
            let connection = connection.ok_or(SessionError::NotFound)?;
            let before = (connection.shares).begin(group.clone(), member.clone())?;
            if let Some(before) = before {
                self.end_share_session(&before);
            }
        }
        let connection = self.clients.connections.get_mut(client);
        let connection = connection.ok_or(SessionError::NotFound)?;
        let epoch = if epoch == INITIAL_EPOCH {
            FINAL_EPOCH
        } else {
            epoch
        };
        Ok(connection.shares.advance((group, member), epoch)?)
    }

    /// Sends the fetch and its acknowledgements to the shards that own the partitions.
    fn start_share_fetch(
        &mut self,
        context: RequestContext,
        ((group, member), epoch): ((Arc<str>, Arc<str>), i32),
        partitions: Vec<(Uuid, i32)>,
        mut acks: Acks,
        limits: Limits,
        deadline: Ticks,
    ) {
        let mut parts = Vec::with_capacity(partitions.len() + acks.len());
        for id in partitions {
            let acks = acks.remove(&id);
            parts.push(Part::new(&self.metadata, id, acks, limits.records > 0));
        }
        for (id, acks) in acks {
            parts.push(Part::new(&self.metadata, id, Some(acks), false));
        }
        let owners = parts.iter().filter_map(|part| part.home);
        let owners: BTreeSet<ShardId> = owners.map(|(shard, ..)| shard).collect();
        let may_wait = self.may_wait_for_shares(context.connection, owners.iter().copied());
        let now = self.turn.now.ticks;
        let mut call = ShareCall {
            context,
            group: group.clone(),
            member: member.clone(),
            parts,
            limits,
            deadline: if may_wait { deadline } else { now },
            queued: owners.into_iter().collect(),
            in_flight: BTreeSet::new(),
            waiting: BTreeSet::new(),
        };
        let token = self.turn.next_token();
        if call.deadline > now {
            if let Some(client) = self.clients.connections.get_mut(context.connection) {
                client.waiting_fetches.push(token);
            }
            self.turn.set_fetch_timer(token, call.deadline);
        }
        call.query_owners(token, &mut self.turn);
        self.requests.calls.open(token, Call::Share(Box::new(call)));
        if epoch == FINAL_EPOCH {
            let connection = self.clients.connections.get_mut(context.connection);
            let ended = connection.and_then(|it| it.shares.end(&group, &member));
            if let Some(session) = ended {
                self.end_share_session(&session);
            }
        }
        self.try_complete_share_call(token);
    }

    fn may_wait_for_shares(
        &mut self,
        client: ConnectionId,
        owners: impl Iterator<Item = ShardId>,
    ) -> bool {
        self.note_routed(client, owners);
        let client = self.clients.connections.get(client);
        let stays = client.is_some_and(|it| !it.eof && !it.draining && it.migrate_to.is_none());
        stays && self.lifecycle.stopping.is_none()
    }

    /// Handles an owner's response with acquired records and acknowledgement results.
    pub(crate) fn on_records_acquired(
        &mut self,
        from: ShardId,
        token: Token,
        parts: Vec<(PartIndex, AcquiredPart)>,
        waits: bool,
    ) {
        let Some(Call::Share(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        call.on_acquired(from, parts, waits);
        call.query_owners(token, &mut self.turn);
        self.try_complete_share_call(token);
    }

    /// Queries an owner again after it signalled that records may be available.
    pub(crate) fn on_share_owner_woken(&mut self, from: ShardId, token: Token) {
        if let Some(Call::Share(call)) = self.requests.calls.get_mut(token)
            && call.waiting.contains(&from)
        {
            call.queued.push_back(from);
            call.query_owners(token, &mut self.turn);
        }
    }

    /// Handles the fetch timer: completes the call at its deadline, or reschedules the timer.
    pub(in crate::api) fn share_deadline(&mut self, token: Token) {
        match self.requests.calls.get_mut(token) {
            Some(Call::Share(call)) if call.deadline > self.turn.now.ticks => {
                let deadline = call.deadline;
                self.turn.set_fetch_timer(token, deadline);
            }
            _ => self.try_complete_share_call(token),
        }
    }

    /// Ends a ShareFetch's wait early, for example when its connection closes or migrates.
    pub(in crate::api) fn end_share_wait(&mut self, token: Token) {
        if let Some(Call::Share(call)) = self.requests.calls.get_mut(token) {
            call.deadline = call.deadline.min(self.turn.now.ticks);
            self.try_complete_share_call(token);
        }
    }

    /// Replies once all owners have responded and there is a result or the deadline has passed.
    fn try_complete_share_call(&mut self, token: Token) {
        let now = self.turn.now.ticks;
        let Some(Call::Share(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        let may_wait = call.deadline > now && !call.parts.iter().any(Part::has_result);
        if !call.in_flight.is_empty() || may_wait {
            return;
        }
        let Some(Call::Share(call)) = self.requests.calls.close(token) else {
            return;
        };
        for owner in &call.waiting {
            let message = ShareMessage::Unwatch { token };
            self.turn.send(*owner, Message::Share(message));
        }
        let client = call.context.connection;
        self.clients.forget_waiting(client, token);
        if self.clients.connections.get(client).is_none() {
            // The client disconnected, so release the records just acquired.
            let partitions = call.parts.iter().map(|part| part.id);
            return self.release_acquired_records(&call.group, &call.member, partitions.collect());
        }
        let lock = self.share_partitions.lock_duration(&call.group);
        self.send_reply(call.context, call.into_reply(lock));
    }

    /// Ends the share sessions of a closed connection, so that other members get their records
    /// without waiting for the locks to expire.
    pub(crate) fn end_share_sessions_of(&mut self, client: ConnectionId) {
        let client = self.clients.connections.get_mut(client);
        let sessions = client.map(|client| client.shares.take());
        for session in sessions.unwrap_or_default() {
            self.end_share_session(&session);
        }
    }

    fn end_share_session(&mut self, session: &ShareSession) {
        self.release_acquired_records(&session.group, &session.member, session.all().collect());
    }

    /// Releases all records that a member has acquired in these partitions.
    fn release_acquired_records(
        &mut self,
        group: &Arc<str>,
        member: &Arc<str>,
        partitions: Vec<(Uuid, i32)>,
    ) {
        let mut owners: BTreeMap<ShardId, Vec<AcquirePart>> = BTreeMap::new();
        for id in partitions {
            if let Some((shard, stream, epoch)) = Part::new(&self.metadata, id, None, true).home {
                owners.entry(shard).or_default().push(AcquirePart {
                    place: PartIndex(0),
                    stream,
                    id,
                    epoch,
                    acks: Vec::new(),
                });
            }
        }
        for (owner, parts) in owners {
            let token = self.turn.next_token();
            let request = Box::new(AcquireRequest {
                group: group.clone(),
                member: member.clone(),
                parts,
                records_max: 0,
                is_exact: false,
                batch_size: 1,
                bytes_max: ByteCount(0),
                waits: false,
                ends: true,
            });
            let message = ShareMessage::Acquire { token, request };
            self.turn.send(owner, Message::Share(message));
        }
    }
}

impl Part {
    fn new(
        metadata: &MetadataCopy,
        id: (Uuid, i32),
        acks: Option<Result<Vec<Ack>, ApiError>>,
        is_read: bool,
    ) -> Self {
        let had_acks = acks.is_some();
        let (acks, ack_error) = match acks.transpose() {
            Ok(acks) => (acks.unwrap_or_default(), None),
            Err(error) => (Vec::new(), Some(error)),
        };
        let topic = metadata.find_topic("", id.0);
        let found = topic.and_then(|topic| metadata.led_partition(topic, id.1));
        let (home, fetch_error) = match found {
            Ok(place) => {
                let epoch = metadata.epoch_of(place);
                (Some((place.shard, place.stream, epoch)), None)
            }
            Err(error) => (None, Some(error)),
        };
        Self {
            id,
            home: home.filter(|_| is_read || !acks.is_empty()),
            is_acked: acks.is_empty(),
            acks,
            had_acks,
            ack_error: ack_error.or_else(|| fetch_error.clone().filter(|_| had_acks)),
            fetch_error: fetch_error.filter(|_| is_read),
            fetched: AcquiredPart::default(),
        }
    }

    /// Returns true if the partition has records, an error or an acknowledgement result to report.
    pub(super) fn has_result(&self) -> bool {
        self.had_acks || self.fetch_error.is_some() || !self.fetched.acquired.is_empty()
    }
}

fn member_of(
    group: Option<StrBytes>,
    member: Option<StrBytes>,
) -> Result<(Arc<str>, Arc<str>), ApiError> {
    let group: Arc<str> = group.unwrap_or_default().as_str().into();
    let member: Arc<str> = member.unwrap_or_default().as_str().into();
    if group.is_empty() || member.is_empty() {
        let message = "a share group's id and a member's id must not be empty";
        Err(ApiError::new(ErrorCode::InvalidRequest, message))
    } else {
        Ok((group, member))
    }
}

/// Encodes the response to a ShareFetch or ShareAcknowledge that failed as a whole.
fn error_reply(to: ReplyTo, error: ApiError) -> Result<Vec<Bytes>, WireError> {
    let (error_code, error_message) = (error.code.code(), error.message);
    let frame = if to.api == ApiKey::ShareFetch {
        let response = ShareFetchResponse {
            error_code,
            error_message,
            ..Default::default()
        };
        reply::encode(to, &response)
    } else {
        let response = ShareAcknowledgeResponse {
            error_code,
            error_message,
            ..Default::default()
        };
        reply::encode(to, &response)
    };
    Ok(vec![frame?])
}
