//! Partition errors.

use super::mirror::MirrorError;
use super::offset::{LeaderEpoch, Offset};
use thalweg_journal::{JournalError, StreamId};
use thalweg_wire::mirror::MirrorState;

/// One error of a partition. `shard` turns each variant into its Kafka error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogError {
    /// No partition here has this stream (UNKNOWN_TOPIC_OR_PARTITION).
    UnknownPartition,
    /// Another replica leads the partition now (NOT_LEADER_OR_FOLLOWER). An appended batch may be
    /// kept or truncated.
    NotLeader,
    /// The batch was not replicated within the request's timeout, but still may be
    /// (REQUEST_TIMED_OUT).
    TimedOut,
    /// The ISR is smaller than `min.insync.replicas` (NOT_ENOUGH_REPLICAS). Nothing was written.
    NotEnoughReplicas,
    /// The ISR shrank below the minimum after the append (NOT_ENOUGH_REPLICAS_AFTER_APPEND). The
    /// batch stays in the log and becomes visible when the ISR recovers.
    NotEnoughReplicasAfterAppend,
    /// A batch over `max.message.bytes` (MESSAGE_TOO_LARGE).
    TooLarge { bytes: u64, max: u64 },
    /// A batch that must be validated decompresses to more than `max` bytes (MESSAGE_TOO_LARGE, on
    /// which producers split the batch).
    TooLargeInside { max: u64 },
    /// A timestamp outside `earliest..=latest`, as set by `message.timestamp.before.max.ms` and
    /// `.after.max.ms` (INVALID_TIMESTAMP). `record` is the index of the first such record, or
    /// `None` if only the header was checked.
    InvalidTimestamp {
        record: Option<u32>,
        time: i64,
        earliest: i64,
        latest: i64,
    },
    /// A produced batch has the LogAppendTime flag set (INVALID_TIMESTAMP).
    ClaimsAppendTime,
    /// A record without a key on a compacted topic (INVALID_RECORD), with its index in the batch.
    NoKey { record: u32 },
    /// Records that cannot be decompressed (INVALID_RECORD).
    InvalidRecord,
    /// Recompression into the topic's codec failed, for lack of memory or in the codec library
    /// (UNKNOWN_SERVER_ERROR).
    NotConverted,
    /// A missing, surplus or malformed record (INVALID_RECORD), with its index in the batch.
    MalformedRecord { record: u32 },
    /// The batch neither repeats nor follows the producer's last one
    /// (OUT_OF_ORDER_SEQUENCE_NUMBER).
    OutOfOrderSequence { expected: i32, found: i32 },
    /// The batch is older than its producer's cached batches, and everything before those is
    /// committed. Maps to DUPLICATE_SEQUENCE_NUMBER for clients that never reuse a sequence,
    /// otherwise like `OutOfOrderSequence`.
    DuplicateSequence { expected: i32, found: i32 },
    /// An earlier batch of the producer is not in the log, and may have been refused with a
    /// retriable error (NOT_LEADER_OR_FOLLOWER). The producer resends its batches in order.
    EarlierBatchMissing,
    /// The shard or the partition can keep the state of no further producer (POLICY_VIOLATION).
    TooManyProducers,
    /// The shard has no memory for further aborted transactions of this partition
    /// (POLICY_VIOLATION).
    TooManyAbortedTransactions,
    /// A newer producer with this id has written here (INVALID_PRODUCER_EPOCH).
    InvalidProducerEpoch { current: i16, found: i16 },
    /// A non-transactional batch from a producer with an open transaction (INVALID_TXN_STATE).
    InvalidTransactionState,
    /// A transactional batch outside of a transaction (TRANSACTION_ABORTABLE, or INVALID_TXN_STATE
    /// for clients that do not know that).
    NotOfTransaction,
    /// The transactional id has another producer, or none (INVALID_PRODUCER_ID_MAPPING).
    InvalidMapping,
    /// The coordinator could not verify the batch's transaction (NOT_ENOUGH_REPLICAS, as in Kafka,
    /// so that the producer retries).
    NotVerified,
    /// A later coordinator has ended a transaction of this producer here
    /// (TRANSACTION_COORDINATOR_FENCED).
    CoordinatorFenced { current: i32, found: i32 },
    /// The offset is below the log start or beyond the visible end (OFFSET_OUT_OF_RANGE).
    OffsetOutOfRange { start: Offset, end: Offset },
    /// The offset of a tiered partition is below its local start, or the answer depends on a log
    /// start offset that is not known yet. The object store has the answer. A client that cannot
    /// wait for it gets OFFSET_NOT_AVAILABLE.
    Remote,
    /// The object store has lost the records of `first..end` (CORRUPT_MESSAGE).
    RemoteMissing { first: Offset, end: Offset },
    /// The node was restored from a backup, and may not change the bucket (POLICY_VIOLATION).
    RemoteReadOnly,
    /// A new leader's high watermark may still be behind the previous leader's
    /// (OFFSET_NOT_AVAILABLE).
    EndNotKnown,
    /// The client's leader epoch is older than ours (FENCED_LEADER_EPOCH).
    FencedLeaderEpoch { current: LeaderEpoch },
    /// The client's leader epoch is newer than ours (UNKNOWN_LEADER_EPOCH).
    UnknownLeaderEpoch { current: LeaderEpoch },
    /// The journal holds records of a partition that the metadata has not created yet. The latest
    /// metadata is lost, so nothing may be deleted based on the rest (KAFKA_STORAGE_ERROR).
    MetadataLost { stream: StreamId },
    /// No other replica is known to have records that are to be removed. They stay until one is,
    /// or until they are set aside. No client gets this error.
    RemovalUnproven,
    /// The topic has this `mirror.state`, or the producer's id has a copied transaction that is
    /// still open (NOT_ENOUGH_REPLICAS, so that the producer retries). Nothing was written.
    Mirrored(MirrorState),
    /// A mirror append is refused.
    Mirror(MirrorError),
    /// A journal error. `Busy` and `Full` are retriable; the others map to KAFKA_STORAGE_ERROR.
    Journal(JournalError),
}

impl From<JournalError> for LogError {
    fn from(error: JournalError) -> Self {
        Self::Journal(error)
    }
}

impl From<MirrorError> for LogError {
    fn from(error: MirrorError) -> Self {
        Self::Mirror(error)
    }
}

const _: () = assert!(size_of::<LogError>() <= 56);
