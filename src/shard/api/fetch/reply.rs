//! Builds a Fetch response from the read results of the owning shards.

use bytes::Bytes;

use crate::message::{FetchedPart, RequestContext};
use crate::reservation::Reservation;
use thalweg_base::client_activity::ConsumerSettings;
use thalweg_cluster::Uuid;
use thalweg_log::{Aborted, CopyId, Isolation};
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::whole_batches_length;
use thalweg_wire::fetch_reply::{AbortedTransaction, FetchReply, PartitionReply, TopicReply};
use thalweg_wire::messages::TopicName;

use super::call::{FetchCall, Outcome, Part, SessionCursor};
use super::followers::ReplicaChoice;
use super::kept::LogOffsets;
use super::racks::ClientRack;
use super::sessions::{PartitionSummary, Session, SessionId};

/// A Fetch response under construction, in request order and truncated to `max_bytes`. The owners
/// may exceed that limit by their first batches. The response's first is sent whatever its size.
/// The session records what is sent, so that incremental responses contain only changes.
#[derive(Debug)]
pub struct ReplyBuilder {
    pub context: RequestContext,
    /// The reply memory of the batches, until `finish`. The connection is then charged for them.
    _reserved: Reservation,
    pub rack: ClientRack,
    pub replicas: ReplicaChoice,
    pub settings: ConsumerSettings,
    committed: bool,
    /// Record bytes that still fit into the response.
    left: usize,
    /// Whether the next batch is sent whatever its size, because it is the first.
    first: bool,
    topics: Vec<TopicReply>,
    parts: Vec<Part>,
    /// The number of `parts` that have been added to `topics`.
    added: usize,
    /// The session cursor, unless the fetch is sessionless or its session was closed.
    session: Option<SessionCursor>,
}

/// Returns a response with a top-level error code and no topics.
pub fn error_reply(error: ErrorCode) -> FetchReply {
    FetchReply {
        throttle_time_ms: 0,
        error,
        session_id: 0,
        topics: Vec::new(),
    }
}

impl ReplyBuilder {
    pub fn of(mut call: FetchCall) -> Self {
        if call.is_throttled || call.is_out_of_memory {
            fail_withheld_reads(&mut call);
        }
        let partitions = call.parts.len() / call.topics.len().max(1);
        let topic = |(name, id): (TopicName, Uuid)| TopicReply {
            name: name.0,
            id: id.into_bytes(),
            partitions: Vec::with_capacity(partitions),
        };
        Self {
            context: call.context,
            _reserved: call.reserved,
            rack: call.rack,
            replicas: call.replicas,
            settings: call.settings,
            committed: call.isolation == Isolation::ReadCommitted,
            left: call.bytes_max,
            first: !call.is_throttled,
            topics: call.topics.into_iter().map(topic).collect(),
            parts: call.parts,
            added: 0,
            session: call.session,
        }
    }

    pub fn session(&self) -> Option<SessionId> {
        self.session.as_ref().map(|cursor| cursor.id)
    }

    /// Adds up to `limit` more partitions. Returns true when none remain.
    pub fn add(&mut self, mut session: Option<&mut Session>, limit: usize) -> bool {
        if session.is_none() {
            self.session = None;
        }
        let start = self.added;
        self.added = self.parts.len().min(start + limit);
        for (index, part) in (start..).zip(&mut self.parts[start..self.added]) {
            let (reply, more) = match &mut part.outcome {
                Outcome::Idle(offsets) => (partition(part.index, *offsets, self.committed), false),
                Outcome::Read(fetched) => {
                    let offsets = LogOffsets::of(&fetched.plan);
                    let mut reply = partition(part.index, offsets, self.committed);
                    if let Some(list) = &mut reply.aborted {
                        list.extend(fetched.aborted.iter().map(aborted));
                    }
                    let mut more = !fetched.plan.is_empty();
                    if !fetched.batches.is_empty() {
                        let fits = self.session.is_some() && fetched.bytes() <= self.left;
                        more = !fits || fetched.has_more();
                        reply.records = take_fitting(fetched, &mut self.left, &mut self.first);
                        fetched.is_sent = !reply.records.is_empty();
                    }
                    if reply.high_watermark < 0 && reply.records.is_empty() {
                        // The new leader still does not know the high watermark. The client would
                        // take an empty response for the end of the partition.
                        reply = PartitionReply::failed(part.index, ErrorCode::OffsetNotAvailable);
                    }
                    (reply, more)
                }
                Outcome::Failed(code) => (PartitionReply::failed(part.index, *code), false),
                // An unread partition stays due for the session's next fetch.
                Outcome::Pending if self.session.is_some() => continue,
                Outcome::Pending => (
                    PartitionReply::failed(part.index, ErrorCode::UnknownServerError),
                    false,
                ),
            };
            if let (Some(cursor), Some(session)) = (&self.session, &mut session) {
                let has_changed =
                    session.record_result(cursor.parts[index], summarize(&reply, more));
                if !has_changed && !cursor.full {
                    continue;
                }
            }
            self.topics[part.topic].partitions.push(reply);
        }
        let is_complete = self.added == self.parts.len();
        if let Some(session) = session.filter(|_| is_complete) {
            session.end_request();
        }
        is_complete
    }

    /// Iterates over the partitions whose records are in the response, with their topics.
    pub fn reads(&self) -> impl Iterator<Item = (&TopicReply, &FetchedPart)> {
        self.parts.iter().filter_map(|part| match &part.outcome {
            Outcome::Read(read) if read.is_sent => Some((&self.topics[part.topic], read)),
            _ => None,
        })
    }

    pub fn finish(mut self) -> FetchReply {
        let mut reply = error_reply(ErrorCode::None);
        if let Some(cursor) = self.session {
            reply.session_id = cursor.id.0;
            self.topics.retain(|topic| !topic.partitions.is_empty());
        }
        reply.topics = self.topics;
        reply
    }
}

/// Fails the reads of `set-aside restore` and `cluster verify` in a response that withholds its
/// records. They take an empty response for offsets that compaction has removed, and would skip
/// records. A verification recognises a used-up quota by the throttle time.
#[cold]
fn fail_withheld_reads(call: &mut FetchCall) {
    let is_verification = call.is_out_of_memory && call.replicas.is_inspection;
    let must_fail = |it: &FetchedPart| {
        CopyId::of(it.plan.stream).is_some() || is_verification && !it.plan.is_empty()
    };
    for part in &mut call.parts {
        if matches!(&part.outcome, Outcome::Read(it) if must_fail(it)) {
            part.outcome = Outcome::Failed(ErrorCode::OffsetNotAvailable);
        }
    }
}

fn summarize(reply: &PartitionReply, more: bool) -> PartitionSummary {
    PartitionSummary {
        failed: reply.error != ErrorCode::None,
        sent: reply.records.iter().map(Bytes::len).sum(),
        more,
        high_watermark: reply.high_watermark,
        log_start: reply.log_start_offset,
    }
}

fn partition(index: i32, offsets: LogOffsets, committed: bool) -> PartitionReply {
    PartitionReply {
        index,
        error: ErrorCode::None,
        high_watermark: offsets.high_watermark.0,
        last_stable_offset: offsets.last_stable.0,
        log_start_offset: offsets.log_start.0,
        aborted: committed.then(Vec::new),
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

/// Returns as many whole batches as fit into `left` bytes. A response's first batch always fits.
fn take_fitting(fetched: &mut FetchedPart, left: &mut usize, first: &mut bool) -> Vec<Bytes> {
    let mut records = Vec::with_capacity(fetched.batches.len());
    for batch in std::mem::take(&mut fetched.batches) {
        let bytes = batch.payload.len();
        if bytes > *left && !*first {
            // The first batches of a stretch may still fit.
            let bytes = whole_batches_length(&batch.payload[..*left]);
            records.extend((bytes > 0).then(|| batch.payload.slice(..bytes)));
            *left = 0;
            break;
        }
        *left = left.saturating_sub(bytes);
        *first = false;
        records.push(batch.payload);
    }
    records
}
