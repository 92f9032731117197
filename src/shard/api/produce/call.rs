//! What is known of a Produce until it is answered.

use std::sync::Arc;
use std::vec;

use crate::cluster::Uuid;
use crate::log::Appended;
use crate::shard::api::error::ApiError;
use crate::shard::message::{AckWait, RequestContext};
use crate::wire::ErrorCode;
use crate::wire::messages::TopicName;
use crate::wire::messages::produce_request::{PartitionProduceData, TopicProduceData};

/// A Produce that waits for the shards that own its partitions.
#[derive(Debug)]
pub struct ProduceCall {
    pub context: RequestContext,
    pub topics: Vec<(TopicName, Uuid)>,
    /// In the request's order, so those of one topic are adjacent.
    pub parts: Vec<Part>,
    /// Messages to owners without a reply yet.
    pub missing: usize,
    /// The part that was not forwarded yet.
    pub unread: Unread,
}

impl ProduceCall {
    /// True: batches are left that nobody has looked at.
    pub fn has_unread(&self) -> bool {
        self.unread.partitions.len() + self.unread.topics.len() > 0
    }

    /// True: all of it was forwarded, and every owner has replied.
    pub fn is_complete(&self) -> bool {
        self.missing == 0 && !self.has_unread()
    }
}

impl Part {
    /// Another node leads it.
    pub fn is_led_elsewhere(&self) -> bool {
        let code = ErrorCode::NotLeaderOrFollower;
        matches!(&self.outcome, Some(Err(error)) if error.code == code)
    }
}

/// The part of a request that was not forwarded yet.
#[derive(Debug)]
pub struct Unread {
    pub acks: i16,
    pub wait: AckWait,
    /// The transactional id of the request.
    pub transaction: Option<Arc<str>>,
    pub topics: vec::IntoIter<TopicProduceData>,
    /// The remaining partitions of the current topic.
    pub partitions: vec::IntoIter<PartitionProduceData>,
}

/// One partition of it.
#[derive(Debug)]
pub struct Part {
    pub topic: usize,
    pub index: i32,
    /// The size of its batch, if that was made anew and is not appended yet.
    pub made: usize,
    pub outcome: Option<Result<Appended, ApiError>>,
}
