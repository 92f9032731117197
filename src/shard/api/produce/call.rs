//! The state of an in-flight Produce request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::api::authorize::RefusedTopics;
use crate::api::error::ApiError;
use crate::clients::Clients;
use crate::connection::request_memory::RequestMemory;
use crate::connection::slots::Slot;
use crate::message::{AckWait, MirrorPart, PartIndex, RequestContext};
use crate::reservation::Reservation;
use thalweg_base::stages::{AppendStages, Stage};
use thalweg_base::{ShardId, Ticks, WallMs};
use thalweg_cluster::PartitionLocation;
use thalweg_log::{Appended, LogError, MirrorCheck, Offset};
use thalweg_wire::ErrorCode;
use thalweg_wire::produce_request::{ProduceBody, ProducedPartition};

/// The memory of the completed calls that a shard keeps for reuse.
const SPARE_BYTES_MAX: usize = 256 << 10;

/// An invalid record that is not the first of its batch.
pub type InvalidRecord = (PartIndex, LogError);

/// A Produce that waits for the shards that own its partitions.
#[derive(Debug)]
pub struct ProduceCall {
    pub context: RequestContext,
    /// The slot that identifies the request's timing. With acks=0, `context` has none.
    pub timed_slot: Option<Slot>,
    pub request: ProduceBody,
    /// The state of each of `request.partitions` that has been validated.
    pub parts: Vec<Part>,
    /// The number of outstanding replies from owning shards.
    pub missing: usize,
    /// The topics that authorization has refused.
    pub refused: RefusedTopics,
    pub wait: AckWait,
    /// The transactional id of the request, which its batches share.
    pub transaction: Option<Arc<str>>,
    pub invalid_records: Vec<InvalidRecord>,
    /// The memory of the request, whose batches are slices of its frame.
    pub(super) reserved: Reservation,
}

/// Completed calls, whose lists the next requests fill without allocating.
#[derive(Debug, Default)]
pub struct SpareCalls {
    /// Each call with its memory.
    calls: Vec<(Box<ProduceCall>, usize)>,
    bytes: usize,
}

impl SpareCalls {
    /// Returns a call for a new request, and charges the request to `memory`.
    #[inline]
    pub fn take(&mut self, context: RequestContext, memory: &RequestMemory) -> Box<ProduceCall> {
        let Some((mut call, bytes)) = self.calls.pop() else {
            return Box::new(ProduceCall {
                context,
                timed_slot: context.slot,
                request: ProduceBody::default(),
                parts: Vec::new(),
                missing: 0,
                refused: RefusedTopics::new(),
                wait: AckWait::Nothing,
                transaction: None,
                invalid_records: Vec::new(),
                reserved: memory.reserve_produce(context.bytes),
            });
        };
        self.bytes -= bytes;
        call.context = context;
        call.timed_slot = context.slot;
        call.reserved.grow(context.bytes);
        call
    }

    /// Releases the request memory of a completed call, and keeps the call within the limit.
    #[inline]
    pub fn put(&mut self, mut call: Box<ProduceCall>) {
        assert!(call.is_complete(), "{call:?} is reused too early");
        let parts_bytes = call.parts.capacity() * size_of::<Part>();
        let bytes = size_of::<ProduceCall>() + parts_bytes + call.request.allocated_bytes();
        let is_ordinary = call.refused.is_empty() && call.invalid_records.is_empty();
        if self.bytes + bytes <= SPARE_BYTES_MAX && is_ordinary {
            call.parts.clear();
            call.transaction = None;
            call.reserved.resize(0);
            self.bytes += bytes;
            self.calls.push((call, bytes));
        }
    }
}

impl ProduceCall {
    /// Returns the first partition that has not been validated and forwarded yet.
    #[inline]
    pub fn next_unread(&self) -> Option<ProducedPartition> {
        self.request.partitions.get(self.parts.len()).copied()
    }

    pub fn has_unread(&self) -> bool {
        self.next_unread().is_some()
    }

    /// Returns true once all batches are forwarded and every owner has replied.
    pub fn is_complete(&self) -> bool {
        self.missing == 0 && !self.has_unread()
    }

    /// Ends the stage "queue", after the last batch was forwarded.
    #[inline]
    pub fn time_forwarded(&self, clients: &mut Clients, now: Ticks) {
        if let Some(timing) = clients.timing(self.context.connection, self.timed_slot) {
            timing.enter(Stage::Mesh, now);
        }
    }

    /// Takes over the stages of the owner that replied last. `part_index` is one of its partitions.
    #[inline]
    pub fn time_appended(
        &self,
        clients: &mut Clients,
        part_index: Option<PartIndex>,
        stages: AppendStages,
        now: Ticks,
    ) {
        let Some(timing) = clients.timing(self.context.connection, self.timed_slot) else {
            return;
        };
        // In reverse, because the first stages may overlap with the forwarding of later slices.
        timing.charge(Stage::Replicas, stages.replicas, now);
        timing.charge(Stage::Disk, stages.disk, now);
        timing.charge(Stage::WriteGroup, stages.write_group, now);
        // From here on, a response is only delayed until a new leader has taken over.
        timing.enter(Stage::Replicas, now);
        if let Some(part_index) = part_index {
            let partition = &self.request.partitions[part_index.0 as usize];
            let (name, id) = self.request.topic(partition.topic);
            timing.set_topic(name, id);
        }
    }
}

impl Part {
    pub fn refused(error: ApiError) -> Self {
        Self {
            outcome: Some(Err(error)),
            ..Self::default()
        }
    }

    /// Returns true if the partition failed with NOT_LEADER_OR_FOLLOWER.
    pub fn is_led_elsewhere(&self) -> bool {
        let code = ErrorCode::NotLeaderOrFollower;
        matches!(&self.outcome, Some(Err(error)) if error.code == code)
    }
}

/// The state of one partition of a Produce request.
#[derive(Debug, Default)]
pub struct Part {
    /// The records and the size of the batch as the client sent it; 0 if it is invalid.
    pub records: u32,
    pub bytes: u32,
    /// What the metrics need of the batch.
    pub first_timestamp: WallMs,
    pub max_timestamp: WallMs,
    pub codec: i16,
    pub has_key: bool,
    /// The size of the recompressed batch until it is appended; otherwise 0.
    pub converted_bytes: usize,
    pub outcome: Option<Result<Appended, ApiError>>,
}

/// A mirror append that is being validated, or waits for the shards that own its partitions.
#[derive(Debug)]
pub struct MirrorCall {
    pub produce: Box<ProduceCall>,
    pub until: Ticks,
    /// The validation of the last of `produce.parts`, if it is unfinished.
    pub check: Option<(PartitionLocation, MirrorCheck)>,
    /// The parts that their owners have yet to answer.
    pub sent: BTreeMap<PartIndex, SentPart>,
    /// The log end offset of each part that has expected another one.
    pub log_ends: BTreeMap<PartIndex, Offset>,
    pub owners: BTreeSet<ShardId>,
}

/// One round of a partition's mirror append.
#[derive(Debug)]
pub struct SentPart {
    pub owner: ShardId,
    pub part: MirrorPart,
    pub is_first_round: bool,
}
