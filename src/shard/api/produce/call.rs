//! The state of an in-flight Produce request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::vec;

use crate::api::authorize::RefusedTopics;
use crate::api::error::ApiError;
use crate::clients::Clients;
use crate::connection::client_row::ClientRow;
use crate::connection::slots::Slot;
use crate::message::{AckWait, MirrorPart, PartIndex, RequestContext};
use crate::metadata::MetadataCopy;
use crate::metrics::topic_traffic::TopicTraffic;
use crate::reservation::Reservation;
use thalweg_base::activity::TopicCounts;
use thalweg_base::stages::{AppendStages, Stage};
use thalweg_base::{ShardId, Ticks};
use thalweg_cluster::{PartitionLocation, Uuid};
use thalweg_log::{Appended, MirrorCheck, Offset};
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::TopicName;
use thalweg_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};

/// A Produce that waits for the shards that own its partitions.
#[derive(Debug)]
pub struct ProduceCall {
    pub context: RequestContext,
    /// The slot that identifies the request's timing. With acks=0, `context` has none.
    pub timed_slot: Option<Slot>,
    pub topics: Vec<(TopicName, Uuid)>,
    /// The partitions in request order, so those of one topic are adjacent.
    pub parts: Vec<Part>,
    /// The number of outstanding replies from owning shards.
    pub missing: usize,
    /// The batches not yet forwarded to their owners.
    pub unread: Unread,
    /// The memory of the request, whose batches are slices of its frame.
    pub _reserved: Reservation,
}

impl ProduceCall {
    /// Returns true if some batches have not been validated and forwarded yet.
    pub fn has_unread(&self) -> bool {
        self.unread.partitions.len() + self.unread.topics.len() > 0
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

    /// Counts the outcome of a Produce request. A retried batch that was not appended again does
    /// not count.
    pub fn count_traffic(
        &self,
        traffic: &mut TopicTraffic,
        metadata: &MetadataCopy,
        mut client: Option<&mut ClientRow>,
    ) {
        for parts in self.parts.chunk_by(|a, b| a.topic == b.topic) {
            let mut counts = TopicCounts::default();
            for part in parts {
                match &part.outcome {
                    Some(Ok(appended)) if appended.duplicate => {}
                    Some(Ok(_)) => {
                        counts.in_records += u64::from(part.records);
                        counts.in_bytes += u64::from(part.bytes);
                    }
                    Some(Err(_)) | None => counts.errors += 1,
                }
            }
            let (name, id) = &self.topics[parts[0].topic];
            traffic.add(metadata, name, *id, counts, client.as_deref_mut());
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
            let (name, id) = &self.topics[self.parts[part_index.0 as usize].topic];
            timing.set_topic(name, *id);
        }
    }
}

impl Part {
    /// Returns true if the partition failed with NOT_LEADER_OR_FOLLOWER.
    pub fn is_led_elsewhere(&self) -> bool {
        let code = ErrorCode::NotLeaderOrFollower;
        matches!(&self.outcome, Some(Err(error)) if error.code == code)
    }
}

/// The part of a request that was not forwarded yet.
#[derive(Debug)]
pub struct Unread {
    pub acks: i16,
    /// The topics that authorization has refused.
    pub refused: RefusedTopics,
    pub wait: AckWait,
    /// The transactional id of the request.
    pub transaction: Option<Arc<str>>,
    pub topics: vec::IntoIter<TopicProduceData>,
    /// The remaining partitions of the current topic.
    pub partitions: vec::IntoIter<PartitionProduceData>,
}

/// One partition of a Produce request.
#[derive(Debug)]
pub struct Part {
    pub topic: usize,
    pub index: i32,
    /// The records and the size of the batch as the client sent it; 0 if it is invalid.
    pub records: u32,
    pub bytes: u32,
    /// The size of the recompressed batch until it is appended; otherwise 0.
    pub converted_bytes: usize,
    pub outcome: Option<Result<Appended, ApiError>>,
}

/// A mirror append that is being validated, or waits for the shards that own its partitions.
#[derive(Debug)]
pub struct MirrorCall {
    pub produce: ProduceCall,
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
