//! The state of an in-flight Produce request.

use std::sync::Arc;
use std::vec;

use crate::api::authorize::RefusedTopics;
use crate::api::error::ApiError;
use crate::message::{AckWait, RequestContext};
use thalweg_cluster::Uuid;
use thalweg_log::Appended;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::TopicName;
use thalweg_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};

/// A Produce that waits for the shards that own its partitions.
#[derive(Debug)]
pub struct ProduceCall {
    pub context: RequestContext,
    pub topics: Vec<(TopicName, Uuid)>,
    /// The partitions in request order, so those of one topic are adjacent.
    pub parts: Vec<Part>,
    /// The number of outstanding replies from owning shards.
    pub missing: usize,
    /// The batches not yet forwarded to their owners.
    pub unread: Unread,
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
    /// The size of the recompressed batch until it is appended; otherwise 0.
    pub converted_bytes: usize,
    pub outcome: Option<Result<Appended, ApiError>>,
}
