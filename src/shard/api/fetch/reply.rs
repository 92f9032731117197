//! The reply to a Fetch, from what its owners had.

use std::iter::Enumerate;
use std::vec;

use bytes::Bytes;

use crate::cluster::Uuid;
use crate::log::{Aborted, Isolation};
use crate::shard::api::error::ApiError;
use crate::shard::message::{FetchedPart, RequestContext};
use crate::wire::ErrorCode;
use crate::wire::fetch_reply::{AbortedTransaction, FetchReply, PartitionReply, TopicReply};
use crate::wire::messages::TopicName;

use super::call::{FetchCall, Part, Pass};
use super::sessions::{Seen, Session, SessionId};

/// A reply in the making: parts in the request's order, cut to what the client takes. Each owner
/// kept to `max_bytes` by itself, all of them together may have more. The first batch goes whole
/// whatever its size. A session is told what the client is told; its incremental replies have only
/// what is new.
#[derive(Debug)]
pub struct Assembly {
    pub context: RequestContext,
    /// The call's bytes of `ReplyMemory`.
    pub reserved: usize,
    committed: bool,
    /// Bytes of records that the client takes besides those that are there.
    left: usize,
    /// There are no records yet.
    first: bool,
    topics: Vec<TopicReply>,
    /// What is not there yet, by the place in the call.
    parts: Enumerate<vec::IntoIter<Part>>,
    /// None: there is none, or it has ended.
    session: Option<Pass>,
}

/// A reply that is an error as a whole.
pub fn refused(error: ErrorCode) -> FetchReply {
    FetchReply {
        throttle_time_ms: 0,
        error,
        session_id: 0,
        topics: Vec::new(),
    }
}

impl Assembly {
    pub fn of(call: FetchCall) -> Self {
        let topic = |(name, id): (TopicName, Uuid)| TopicReply {
            name: name.0,
            id: id.into_bytes(),
            partitions: Vec::new(),
        };
        Self {
            context: call.context,
            reserved: call.reserved,
            committed: call.isolation == Isolation::ReadCommitted,
            left: call.bytes_max,
            first: true,
            topics: call.topics.into_iter().map(topic).collect(),
            parts: call.parts.into_iter().enumerate(),
            session: call.session,
        }
    }

    pub fn session(&self) -> Option<SessionId> {
        self.session.as_ref().map(|pass| pass.id)
    }

    /// Adds the next parts, `most` at most. True if they were the last.
    pub fn add(&mut self, mut session: Option<&mut Session>, most: usize) -> bool {
        if session.is_none() {
            self.session = None;
        }
        for (place, part) in self.parts.by_ref().take(most) {
            let outcome = match part.outcome {
                Some(outcome) => outcome,
                // It stays due.
                None if self.session.is_some() => continue,
                None => Err(ApiError::code_only(ErrorCode::UnknownServerError)),
            };
            let (reply, more) = match outcome {
                Ok(fetched) => {
                    let mut reply = partition(part.index, &fetched, self.committed);
                    let more = !fetched.plan.is_empty();
                    reply.records = cut(fetched, &mut self.left, &mut self.first);
                    if reply.high_watermark < 0 && reply.records.is_empty() {
                        // The fetch has waited in vain for the new leader to learn where the
                        // partition ends. An empty response would pass for its end.
                        reply = PartitionReply::failed(part.index, ErrorCode::OffsetNotAvailable);
                    }
                    (reply, more)
                }
                Err(error) => (PartitionReply::failed(part.index, error.code), false),
            };
            if let (Some(pass), Some(session)) = (&self.session, &mut session) {
                let is_news = session.tell(pass.parts[place], seen(&reply, more));
                if !is_news && !pass.full {
                    continue;
                }
            }
            self.topics[part.topic].partitions.push(reply);
        }
        self.parts.len() == 0
    }

    pub fn finish(mut self) -> FetchReply {
        let mut reply = refused(ErrorCode::None);
        if let Some(pass) = self.session {
            reply.session_id = pass.id.0;
            self.topics.retain(|topic| !topic.partitions.is_empty());
        }
        reply.topics = self.topics;
        reply
    }
}

fn seen(reply: &PartitionReply, more: bool) -> Seen {
    Seen {
        failed: reply.error != ErrorCode::None,
        sent: reply.records.iter().map(Bytes::len).sum(),
        more,
        high_watermark: reply.high_watermark,
        log_start: reply.log_start_offset,
    }
}

fn partition(index: i32, fetched: &FetchedPart, committed: bool) -> PartitionReply {
    PartitionReply {
        index,
        error: ErrorCode::None,
        high_watermark: fetched.plan.high_watermark.0,
        last_stable_offset: fetched.plan.last_stable.0,
        log_start_offset: fetched.plan.log_start.0,
        aborted: committed.then(|| fetched.aborted.iter().map(aborted).collect()),
        current_leader: None,
        records: Vec::new(),
    }
}

fn aborted(one: &Aborted) -> AbortedTransaction {
    AbortedTransaction {
        producer_id: one.producer,
        first_offset: one.first.0,
    }
}

/// As many whole batches as fit.
fn cut(fetched: FetchedPart, left: &mut usize, first: &mut bool) -> Vec<Bytes> {
    let mut records = Vec::with_capacity(fetched.batches.len());
    for batch in fetched.batches {
        let bytes = batch.payload.len();
        if bytes > *left && !*first {
            *left = 0;
            break;
        }
        *left = left.saturating_sub(bytes);
        *first = false;
        records.push(batch.payload);
    }
    records
}
