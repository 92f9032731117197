//! The messages of share groups between the shards of one process.

use std::sync::Arc;

use bytes::Bytes;

use crate::message::PartIndex;
use crate::timers::Token;
use thalweg_base::ByteCount;
use thalweg_journal::StreamId;
use thalweg_log::{LeaderEpoch, LogError};
use thalweg_shares::{self as shares, Ack, Acquired, Cause, ShareError};

#[derive(Debug)]
pub enum ShareMessage {
    /// Acknowledges and acquires records for a share group member on the owning shard.
    Acquire {
        token: Token,
        request: Box<AcquireRequest>,
    },
    /// The response to `Acquire`. If `waits` is set, `Woken` follows when records may be available,
    /// unless `Unwatch` comes first.
    Acquired {
        token: Token,
        parts: Vec<(PartIndex, AcquiredPart)>,
        waits: bool,
    },
    /// Notifies the sender of a waiting `Acquire` that it should retry.
    Woken { token: Token },
    /// Cancels a waiting `Acquire` on the owning shard.
    Unwatch { token: Token },
    /// Routes a request to its share coordinator. A shard sends this to itself; `Response` follows.
    Route {
        token: Token,
        place: PartIndex,
        request: Box<shares::ShareRequest>,
    },
    /// A request to the coordinator of this `__share_group_state` partition.
    Request {
        token: Token,
        place: PartIndex,
        partition: u32,
        request: Box<shares::ShareRequest>,
    },
    /// The response to a share group request.
    Response {
        token: Token,
        place: PartIndex,
        response: Box<shares::ShareResponse>,
    },
    /// Requests partition end offsets from the owning shard. A stream is `None` for a partition
    /// that the shard does not own. `Response` follows.
    EndOffsets {
        token: Token,
        place: PartIndex,
        streams: Vec<Option<StreamId>>,
    },
    /// Routes dead letters to their partition leader. A shard sends this to itself; `Response`
    /// follows.
    WriteDeadLetters {
        token: Token,
        letters: Box<DeadLetterBatch>,
    },
}

/// Dead letters for adjacent records of one partition.
#[derive(Debug)]
pub struct DeadLetterBatch {
    pub group: Arc<str>,
    /// The dead-letter topic.
    pub topic: Arc<str>,
    /// The source partition of the records.
    pub from: shares::request::TopicIdPartition,
    pub deliveries: i16,
    pub cause: Cause,
    pub all: Vec<DeadLetterRecord>,
}

/// One dead letter. The key and value are set only if the group copies the original record.
#[derive(Debug)]
pub struct DeadLetterRecord {
    pub offset: i64,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
}

/// A share group member's acknowledgements and fetch, for the partitions of one shard.
#[derive(Debug)]
pub struct AcquireRequest {
    pub group: Arc<str>,
    pub member: Arc<str>,
    pub parts: Vec<AcquirePart>,
    /// The maximum number of records to acquire; 0 to only acknowledge.
    pub records_max: usize,
    /// Whether `records_max` is a strict limit, even inside a batch.
    pub is_exact: bool,
    /// The client's preferred size of acquired ranges.
    pub batch_size: usize,
    pub bytes_max: ByteCount,
    /// Whether to wait and send `Woken` if no records are available.
    pub waits: bool,
    /// Whether the share session ends, which releases all of the member's records.
    pub ends: bool,
}

/// One partition of an `AcquireRequest`.
#[derive(Clone, Debug)]
pub struct AcquirePart {
    pub place: PartIndex,
    pub stream: StreamId,
    /// The topic's id and the partition.
    pub id: shares::request::TopicIdPartition,
    pub epoch: LeaderEpoch,
    pub acks: Vec<Ack>,
}

/// The result of an `AcquireRequest` for one partition.
#[derive(Clone, Debug, Default)]
pub struct AcquiredPart {
    /// The error that rejected all acknowledgements, or `None` if they are durable.
    pub refused: Option<AcquireError>,
    /// The fetch error, if any.
    pub failed: Option<AcquireError>,
    pub acquired: Vec<Acquired>,
    /// The batches that contain the acquired records.
    pub batches: Vec<Bytes>,
}

#[derive(Clone, Copy, Debug)]
pub enum AcquireError {
    /// The member acknowledged records that it has not acquired.
    NotHeld,
    /// The share partition's state could not be read or written.
    Coordinator(ShareError),
    Log(LogError),
}
