//! What a partition refuses, and why.

use super::offset::{LeaderEpoch, Offset};
use crate::journal::{JournalError, StreamId};

/// One error of a partition. `shard` turns each variant into its Kafka error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogError {
    /// No partition here has this stream (UNKNOWN_TOPIC_OR_PARTITION).
    UnknownPartition,
    /// Another replica leads the partition now (NOT_LEADER_OR_FOLLOWER). What was appended may be
    /// kept or given up.
    NotLeader,
    /// Too few replicas had it in the time that the client gave (REQUEST_TIMED_OUT). They may yet.
    TimedOut,
    /// Fewer replicas are in sync than `min.insync.replicas` (NOT_ENOUGH_REPLICAS). Nothing was
    /// written.
    NotEnoughReplicas,
    /// The same once the batch was appended (NOT_ENOUGH_REPLICAS_AFTER_APPEND): it stays, and
    /// becomes visible when there are enough again.
    NotEnoughReplicasAfterAppend,
    /// A batch over `max.message.bytes` (MESSAGE_TOO_LARGE).
    TooLarge { bytes: u64, max: u64 },
    /// Compressed records of more than `max` bytes, where the topic has each looked at
    /// (MESSAGE_TOO_LARGE, for which producers split the batch).
    TooLargeInside { max: u64 },
    /// A time outside of what `message.timestamp.before.max.ms` and `.after.max.ms` leave, both
    /// ends included (INVALID_TIMESTAMP). The record is the first such one of its batch, counted
    /// from 0; None: only the batch's header says so.
    InvalidTimestamp {
        record: Option<u32>,
        time: i64,
        earliest: i64,
        latest: i64,
    },
    /// A batch whose producer claims append times (INVALID_TIMESTAMP).
    ClaimsAppendTime,
    /// A record without a key on a compacted topic (INVALID_RECORD): the first of its batch,
    /// counted from 0.
    NoKey { record: u32 },
    /// Records that can not be decompressed (INVALID_RECORD).
    InvalidRecord,
    /// The records can not be compressed as the topic stores them (UNKNOWN_SERVER_ERROR): there is
    /// no memory, or a fault in a codec's library.
    NotConverted,
    /// A record that is missing, one too many, or does not follow its layout (INVALID_RECORD): the
    /// first of its batch, counted from 0.
    MalformedRecord { record: u32 },
    /// The batch neither repeats nor follows the producer's last one
    /// (OUT_OF_ORDER_SEQUENCE_NUMBER).
    OutOfOrderSequence { expected: i32, found: i32 },
    /// The batch precedes the remembered ones of its producer, and all before those is committed.
    /// DUPLICATE_SEQUENCE_NUMBER for a client that never reuses a sequence; for any other, as
    /// `OutOfOrderSequence`.
    DuplicateSequence { expected: i32, found: i32 },
    /// An earlier batch of the producer is not in the log, and may have been refused with a
    /// retriable error (NOT_LEADER_OR_FOLLOWER). The producer resends its batches in order.
    EarlierBatchMissing,
    /// A newer producer with this id has written here (INVALID_PRODUCER_EPOCH).
    InvalidProducerEpoch { current: i16, found: i16 },
    /// A plain batch within the producer's own transaction (INVALID_TXN_STATE).
    InvalidTransactionState,
    /// A transactional batch outside of a transaction (TRANSACTION_ABORTABLE, or INVALID_TXN_STATE
    /// for clients that do not know that).
    NotOfTransaction,
    /// The transactional id has another producer, or none (INVALID_PRODUCER_ID_MAPPING).
    InvalidMapping,
    /// Whether the batch belongs to a transaction could not be found out
    /// (NOT_ENOUGH_REPLICAS, as in Kafka: the producer tries again).
    NotVerified,
    /// A later coordinator has ended a transaction of this producer here
    /// (TRANSACTION_COORDINATOR_FENCED).
    CoordinatorFenced { current: i32, found: i32 },
    /// The offset is below the log start or beyond the visible end (OFFSET_OUT_OF_RANGE).
    OffsetOutOfRange { start: Offset, end: Offset },
    /// A new leader does not know yet how far its predecessor's records had become visible
    /// (OFFSET_NOT_AVAILABLE).
    EndNotKnown,
    /// The client's leader epoch is older than ours (FENCED_LEADER_EPOCH).
    FencedLeaderEpoch { current: LeaderEpoch },
    /// The client's leader epoch is newer than ours (UNKNOWN_LEADER_EPOCH).
    UnknownLeaderEpoch { current: LeaderEpoch },
    /// The journal holds records of a partition that the metadata has not created yet: the last
    /// changes of the metadata are lost, and nothing may be deleted by what is left of them
    /// (KAFKA_STORAGE_ERROR).
    MetadataLost { stream: StreamId },
    /// The journal said no. `Busy` and `Full` may pass (retriable); the others are
    /// KAFKA_STORAGE_ERROR.
    Journal(JournalError),
}

impl From<JournalError> for LogError {
    fn from(error: JournalError) -> Self {
        Self::Journal(error)
    }
}

const _: () = assert!(size_of::<LogError>() <= 56);
