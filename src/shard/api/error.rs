//! The only mapping from internal errors to Kafka's error codes and messages.

use std::fmt::Display;

use thalweg_admin::AdminError;
use thalweg_base::Quoted;
use thalweg_cluster::Refusal;
use thalweg_groups::GroupError;
use thalweg_journal::JournalError;
use thalweg_log::{ConfigError, LogError, MirrorError, MirrorState};
use thalweg_txn::TxnError;
use thalweg_wire::batch::BatchError;
use thalweg_wire::{ErrorCode, StrBytes};

/// Error code and message, as replies carry them (Kafka's class of the same name).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    pub code: ErrorCode,
    /// The human-readable explanation, for responses that have a field for it.
    pub message: Option<StrBytes>,
    /// The index of the record for which a batch was rejected (KIP-467).
    pub record: Option<u32>,
}

impl ApiError {
    /// Success, for responses that always have an error code.
    pub const NONE: Self = Self::code_only(ErrorCode::None);

    /// Creates an error without a message.
    pub const fn code_only(code: ErrorCode) -> Self {
        Self {
            code,
            message: None,
            record: None,
        }
    }

    /// Creates the error for a request that names the resource `what` twice.
    pub fn duplicate(what: impl Display) -> Self {
        let message = format!("the request names {what} more than once");
        Self::new(ErrorCode::InvalidRequest, message)
    }

    pub fn duplicate_topic(name: &str) -> Self {
        Self::duplicate(format_args!("topic {}", Quoted(name)))
    }

    /// Creates the error for an unknown topic name.
    pub fn no_topic(name: &str) -> Self {
        let message = format!("topic {} does not exist", Quoted(name));
        Self::new(ErrorCode::UnknownTopicOrPartition, message)
    }

    /// Creates an error with a message. Prefer static messages, which do not allocate: a request
    /// may have an error for each of 200,000 partitions.
    pub fn new(code: ErrorCode, message: impl Into<StrBytes>) -> Self {
        Self {
            message: Some(message.into()),
            ..Self::code_only(code)
        }
    }

    fn with_record(self, record: Option<u32>) -> Self {
        Self { record, ..self }
    }

    /// Maps TRANSACTION_ABORTABLE (KIP-890) to INVALID_TXN_STATE for older clients.
    pub fn for_client(self, knows_abortable: bool) -> Self {
        match self.code {
            ErrorCode::TransactionAbortable if !knows_abortable => Self {
                code: ErrorCode::InvalidTxnState,
                ..self
            },
            _ => self,
        }
    }
}

const DELETED: &str = "the partition was deleted";
const TIMED_OUT: &str = "too few replicas are in sync, or one is slow; the write may still succeed";
const UNDER_MIN_ISR: &str =
    "fewer replicas are in sync than min.insync.replicas; nothing was written";
const UNDER_MIN_ISR_AFTER_APPEND: &str = "fewer replicas are in sync than min.insync.replicas \
    since it was written; it becomes visible once there are enough";
const TOO_MANY_PRODUCERS: &str = "the idempotent producers of the last hour use up the broker's \
    memory for them, or this partition's limit: reuse producers, or raise the memory limit";

const TOO_MANY_ABORTED: &str = "the broker's memory for aborted transactions is used up: delete \
    the old records of this partition, wait for its compaction, or raise the broker's memory limit";

impl From<LogError> for ApiError {
    fn from(error: LogError) -> Self {
        use ErrorCode as Code;
        match error {
            LogError::UnknownPartition => Self::new(Code::UnknownTopicOrPartition, DELETED),
            LogError::TooLarge { bytes, max } => Self::new(
                Code::MessageTooLarge,
                format!("the batch has {bytes} bytes; max.message.bytes of the topic is {max}"),
            ),
            LogError::TooLargeInside { max } => decompressed_too_large(max),
            LogError::InvalidTimestamp {
                record,
                time,
                earliest,
                latest,
            } => timestamp_out_of_range(time, earliest, latest).with_record(record),
            LogError::ClaimsAppendTime => Self::new(
                Code::InvalidTimestamp,
                "timestamp type LogAppendTime is set by brokers only; produce with CreateTime",
            ),
            LogError::NoKey { record } => {
                invalid_record(record, "has no key, which a compacted topic requires")
            }
            LogError::InvalidRecord => {
                Self::new(Code::InvalidRecord, "the records cannot be decompressed")
            }
            LogError::NotConverted => Self::new(
                Code::UnknownServerError,
                "the records could not be compressed as compression.type of the topic requires",
            ),
            LogError::MalformedRecord { record } => {
                invalid_record(record, "is missing, beyond the batch's count, or malformed")
            }
            LogError::OutOfOrderSequence { expected, found }
            | LogError::DuplicateSequence { expected, found } => Self::new(
                Code::OutOfOrderSequenceNumber,
                format!("sequence number {found} instead of {expected}"),
            ),
            LogError::TooManyProducers => Self::new(Code::PolicyViolation, TOO_MANY_PRODUCERS),
            LogError::TooManyAbortedTransactions => {
                Self::new(Code::PolicyViolation, TOO_MANY_ABORTED)
            }
            LogError::InvalidProducerEpoch { current, found } => Self::new(
                Code::InvalidProducerEpoch,
                format!("producer epoch {found} is older than the current one, {current}"),
            ),
            LogError::CoordinatorFenced { current, found } => Self::new(
                Code::TransactionCoordinatorFenced,
                format!("coordinator epoch {found} is older than the last one, {current}"),
            ),
            LogError::InvalidMapping => Self::new(
                Code::InvalidProducerIdMapping,
                "the transactional id of the request has another producer id, or none",
            ),
            LogError::NotVerified => Self::new(
                Code::NotEnoughReplicas,
                "the transaction's coordinator did not answer whether the partition belongs to it",
            ),
            LogError::NotOfTransaction => Self::new(
                Code::TransactionAbortable,
                "the batch does not belong to its producer's ongoing transaction",
            ),
            LogError::InvalidTransactionState => Self::new(
                Code::InvalidTxnState,
                "the producer has an ongoing transaction, to which the batch does not belong",
            ),
            LogError::OffsetOutOfRange { start, end } => Self::new(
                Code::OffsetOutOfRange,
                format!("offsets from {} to {} can be fetched", start.0, end.0),
            ),
            LogError::EarlierBatchMissing => Self::new(
                Code::NotLeaderOrFollower,
                "an earlier batch of the producer is missing; resend from the oldest one in flight",
            ),
            LogError::Remote => Self::new(
                Code::OffsetNotAvailable,
                "the answer needs the object store, which has not responded yet",
            ),
            LogError::RemoteMissing { first, end } => Self::new(
                Code::CorruptMessage,
                format!(
                    "the object store lacks the offsets from {} up to {}",
                    first.0, end.0
                ),
            ),
            LogError::RemoteReadOnly => Self::new(
                Code::PolicyViolation,
                "the node was restored from a backup, and only reads the object store",
            ),
            LogError::EndNotKnown => Self::new(
                Code::OffsetNotAvailable,
                "the partition has a new leader, whose high watermark has not caught up yet",
            ),
            LogError::FencedLeaderEpoch { .. } => Self::new(
                Code::FencedLeaderEpoch,
                "the leader epoch of the request is outdated; refresh the metadata",
            ),
            LogError::UnknownLeaderEpoch { .. } => Self::new(
                Code::UnknownLeaderEpoch,
                "the leader epoch of the request is newer than the broker's",
            ),
            LogError::NotLeader => Self::new(
                Code::NotLeaderOrFollower,
                "another node leads this partition now; refresh the metadata",
            ),
            LogError::NotEnoughReplicas => Self::new(Code::NotEnoughReplicas, UNDER_MIN_ISR),
            LogError::NotEnoughReplicasAfterAppend => Self::new(
                Code::NotEnoughReplicasAfterAppend,
                UNDER_MIN_ISR_AFTER_APPEND,
            ),
            LogError::TimedOut => Self::new(Code::RequestTimedOut, TIMED_OUT),
            LogError::MetadataLost { .. } | LogError::RemovalUnproven => {
                Self::code_only(Code::KafkaStorageError)
            }
            LogError::Mirrored(state) => Self::new(Code::NotEnoughReplicas, why_mirrored(state)),
            LogError::Mirror(error) => error.into(),
            LogError::Journal(error) => error.into(),
        }
    }
}

fn why_mirrored(state: MirrorState) -> &'static str {
    match state {
        MirrorState::Mirroring => {
            "the topic is a copy (mirror.state=mirroring), and takes no records from producers \
             until 'thalweg mirror promote'; nothing was written"
        }
        MirrorState::ReadOnly => "the topic has mirror.state=read-only; nothing was written",
        MirrorState::None => {
            "a copied transaction with this producer id is still open: set mirror.state=read-only \
             and run 'thalweg mirror promote --force'; nothing was written"
        }
        _ => "the topic's mirror.state permits no producers; nothing was written",
    }
}

impl From<MirrorError> for ApiError {
    fn from(error: MirrorError) -> Self {
        use ErrorCode as Code;
        let (code, message) = match error {
            MirrorError::UnexpectedEnd(end) => {
                (Code::OffsetOutOfRange, format!("the log ends at {}", end.0))
            }
            MirrorError::State { found, needed } => {
                let (found, needed) = (found.name(), needed.name());
                let message = format!("mirror.state is {found}, and this append needs {needed}");
                (Code::PolicyViolation, message)
            }
            MirrorError::LocalTransaction(first) => (
                Code::PolicyViolation,
                format!("a local transaction is open since offset {}", first.0),
            ),
            MirrorError::TooManyTransactions => (
                Code::PolicyViolation,
                "the partition has too many open transactions".to_owned(),
            ),
            MirrorError::Batch(first, why) => (
                Code::InvalidRecord,
                format!("the batch at offset {} is invalid: {why}", first.0),
            ),
            MirrorError::Overlap { first, end } => (
                Code::InvalidRecord,
                format!("the batch at offset {} begins below {}", first.0, end.0),
            ),
            MirrorError::Gaps(next) => (
                Code::InvalidRecord,
                format!("the gaps up to offset {} are too many or too long", next.0),
            ),
            MirrorError::TooLarge { first, bytes } => (
                Code::MessageTooLarge,
                format!(
                    "the batch at offset {}, of {bytes} bytes, does not fit into an append or a \
                     journal segment",
                    first.0
                ),
            ),
            MirrorError::ClosesWithContent => (
                Code::InvalidRequest,
                "an append that closes has neither batches nor a log start".to_owned(),
            ),
        };
        Self::new(code, message)
    }
}

/// Returns the error for a batch that is too large to validate or recompress once decompressed.
fn decompressed_too_large(max: u64) -> ApiError {
    let message = format!(
        "decompressed, the batch has more than {max} bytes of records, too many to validate or \
         recompress: send smaller batches, or set compression.validation.enable=false on a topic \
         that is neither compacted nor recompressed; below 2 GiB, the limit follows from the \
         broker's memory"
    );
    ApiError::new(ErrorCode::MessageTooLarge, message)
}

/// Returns the error for a record timestamp outside the given inclusive range.
fn timestamp_out_of_range(time: i64, earliest: i64, latest: i64) -> ApiError {
    let message = format!(
        "timestamp {time} is outside {earliest} to {latest}, the range that \
         message.timestamp.before.max.ms and message.timestamp.after.max.ms allow now"
    );
    ApiError::new(ErrorCode::InvalidTimestamp, message)
}

fn name_collision(name: &str, with: &str) -> ApiError {
    let message = format!(
        "topic name '{name}' collides with topic '{with}': '.' and '_' count as the same character"
    );
    ApiError::new(ErrorCode::InvalidTopicException, message)
}

pub fn invalid_request(message: impl Into<StrBytes>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message)
}

fn invalid_record(record: u32, why: &str) -> ApiError {
    let message = format!("record {record} {why}");
    ApiError::new(ErrorCode::InvalidRecord, message).with_record(Some(record))
}

impl From<JournalError> for ApiError {
    fn from(error: JournalError) -> Self {
        use ErrorCode as Code;
        match error {
            JournalError::Device(_) | JournalError::Stopped => Self::new(
                Code::KafkaStorageError,
                "the disk has failed; the partition takes no records until the broker is restarted",
            ),
            JournalError::Full => Self::new(
                Code::KafkaStorageError,
                "the disk is full; delete topics, shorten their retention or delete other files",
            ),
            JournalError::Busy => Self::new(
                Code::KafkaStorageError,
                "too many writes wait for the disk; try again",
            ),
            JournalError::TooLarge { length } => Self::new(
                Code::MessageTooLarge,
                format!("{length} bytes do not fit into a journal segment"),
            ),
            JournalError::Checksum { .. } => Self::new(
                Code::CorruptMessage,
                "the data on disk is damaged: its checksum is wrong",
            ),
            // This code is fatal: the Java consumer throws, and librdkafka notifies the
            // application. With KAFKA_STORAGE_ERROR both would silently retry forever.
            JournalError::Lost { first, end, .. } => Self::new(
                Code::CorruptMessage,
                format!("offsets {} to {} are damaged on disk", first.0, end.0 - 1),
            ),
            JournalError::OutOfRange => Self::code_only(Code::OffsetOutOfRange),
            JournalError::Foreign { .. } => Self::code_only(Code::KafkaStorageError),
            JournalError::Format { .. } => Self::new(
                Code::KafkaStorageError,
                "the journal has a format that this version cannot read; use a newer version",
            ),
        }
    }
}

const ID_TAKEN: &str = "the random topic id is in use already; try again";
const NO_CONTROLLER: &str =
    "this node did not reach the controller in time, so nothing was changed";
const SUPERSEDED: &str =
    "the request was delayed and could have undone a later one, so nothing was changed";
const UNCONFIRMED: &str = "the controller did not confirm the change in time, and may have made it";

impl From<&Refusal> for ApiError {
    fn from(refusal: &Refusal) -> Self {
        use ErrorCode as Code;
        match refusal {
            Refusal::TopicExists { name } => Self::new(
                Code::TopicAlreadyExists,
                format!("topic '{name}' already exists"),
            ),
            Refusal::InvalidTopicName { why } => {
                Self::new(Code::InvalidTopicException, why.to_string())
            }
            Refusal::TopicNameCollides { name, with } => name_collision(name, with),
            Refusal::UnknownTopic => {
                Self::new(Code::UnknownTopicOrPartition, "the topic does not exist")
            }
            Refusal::InvalidPartitions { found, min, max } => Self::new(
                Code::InvalidPartitions,
                format!("{found} partitions are not possible; choose {min} to {max}"),
            ),
            Refusal::TooManyPartitions { max } => Self::new(
                Code::PolicyViolation,
                format!("the node would hold more than {max} partitions"),
            ),
            Refusal::UnknownShard { shard } => Self::new(
                Code::InvalidReplicaAssignment,
                match shard {
                    Some(shard) => format!("shard {shard} does not exist"),
                    None => "the assignment names no broker".to_owned(),
                },
            ),
            Refusal::InvalidConfig(error) => error.into(),
            Refusal::IdTaken => Self::new(Code::UnknownServerError, ID_TAKEN),
            Refusal::TooFewNodes { found, live } => Self::new(
                Code::InvalidReplicationFactor,
                format!("replication factor {found} is larger than the number of nodes, {live}"),
            ),
            Refusal::NodeLives { node } => Self::new(
                Code::DuplicateBrokerRegistration,
                format!("another process runs as node {}", node.0),
            ),
            Refusal::NotAReplica { node } => Self::new(
                Code::IneligibleReplica,
                format!("node {} cannot hold this replica now", node.0),
            ),
            Refusal::Outdated => Self::new(
                Code::InvalidUpdateVersion,
                "the replicas have changed since; try again",
            ),
            Refusal::InvalidReplicas { why } => {
                Self::new(Code::InvalidReplicaAssignment, why.to_string())
            }
            Refusal::NotPossible { why } => Self::new(Code::InvalidRequest, why.to_string()),
            Refusal::AlreadyStarted | Refusal::Unchanged => Self::code_only(Code::None),
            Refusal::Journal(error) => (*error).into(),
            Refusal::NoController => Self::new(Code::NotController, NO_CONTROLLER),
            Refusal::Superseded => Self::new(Code::NotController, SUPERSEDED),
            Refusal::TimedOut => Self::new(Code::RequestTimedOut, UNCONFIRMED),
        }
    }
}

impl From<GroupError> for ApiError {
    fn from(error: GroupError) -> Self {
        use ErrorCode as Code;
        Self::code_only(match error {
            GroupError::InvalidGroupId => Code::InvalidGroupId,
            GroupError::UnknownMember => Code::UnknownMemberId,
            GroupError::IllegalGeneration => Code::IllegalGeneration,
            GroupError::RebalanceInProgress => Code::RebalanceInProgress,
            GroupError::FencedInstance => Code::FencedInstanceId,
            GroupError::InconsistentProtocol => Code::InconsistentGroupProtocol,
            GroupError::InvalidSessionTimeout => Code::InvalidSessionTimeout,
            GroupError::MemberIdRequired => Code::MemberIdRequired,
            GroupError::GroupFull => Code::GroupMaxSizeReached,
            GroupError::GroupNotFound => Code::GroupIdNotFound,
            GroupError::NonEmptyGroup => Code::NonEmptyGroup,
            GroupError::SubscribedToTopic => Code::GroupSubscribedToTopic,
            GroupError::MetadataTooLarge => Code::OffsetMetadataTooLarge,
            GroupError::CommitTooLarge => Code::InvalidCommitOffsetSize,
            GroupError::RecordTooLarge => Code::UnknownServerError,
            GroupError::InvalidTxnState => Code::InvalidTxnState,
            GroupError::InvalidProducerEpoch => Code::InvalidProducerEpoch,
            GroupError::InvalidProducerIdMapping => Code::InvalidProducerIdMapping,
            GroupError::InvalidRequest(_) => Code::InvalidRequest,
            GroupError::InvalidTopology(_) => Code::StreamsInvalidTopology,
            GroupError::FencedMemberEpoch => Code::FencedMemberEpoch,
            GroupError::StaleMemberEpoch => Code::StaleMemberEpoch,
            GroupError::UnreleasedInstance => Code::UnreleasedInstanceId,
            GroupError::UnsupportedAssignor => Code::UnsupportedAssignor,
            GroupError::InvalidPattern => Code::InvalidRegularExpression,
            GroupError::TooOldForConsumers => Code::UnsupportedVersion,
            GroupError::OtherKind => Code::GroupIdNotFound,
            GroupError::Loading => Code::CoordinatorLoadInProgress,
            GroupError::NotCoordinator => Code::NotCoordinator,
            GroupError::NotAvailable => Code::CoordinatorNotAvailable,
        })
    }
}

impl From<TxnError> for ApiError {
    fn from(error: TxnError) -> Self {
        use ErrorCode as Code;
        Self::code_only(match error {
            TxnError::NoId => Code::InvalidRequest,
            TxnError::InvalidTimeout => Code::InvalidTransactionTimeout,
            TxnError::InvalidMapping => Code::InvalidProducerIdMapping,
            TxnError::Fenced => Code::ProducerFenced,
            TxnError::Concurrent => Code::ConcurrentTransactions,
            TxnError::InvalidState => Code::InvalidTxnState,
            TxnError::Full => Code::PolicyViolation,
            TxnError::NotFound => Code::TransactionalIdNotFound,
            TxnError::Loading => Code::CoordinatorLoadInProgress,
            TxnError::NotCoordinator => Code::NotCoordinator,
            TxnError::NotAvailable => Code::CoordinatorNotAvailable,
        })
    }
}

impl From<&AdminError> for ApiError {
    fn from(error: &AdminError) -> Self {
        use ErrorCode as Code;
        let (code, message) = match error {
            AdminError::Request(message) => (Code::InvalidRequest, message),
            AdminError::Config(message) => (Code::InvalidConfig, message),
            AdminError::Partitions(message) => (Code::InvalidPartitions, message),
            AdminError::ReplicationFactor(message) => (Code::InvalidReplicationFactor, message),
            AdminError::Assignment(message) => (Code::InvalidReplicaAssignment, message),
            AdminError::NoTopic(name) => return Self::no_topic(name),
            AdminError::Refused(refusal) => return refusal.into(),
        };
        Self::new(code, message.clone())
    }
}

/// Maps batch validation errors to the codes of Kafka 4.1.1, with one exception.
impl From<BatchError> for ApiError {
    fn from(error: BatchError) -> Self {
        use ErrorCode as Code;
        let code = match error {
            BatchError::Empty
            | BatchError::MoreThanOne
            | BatchError::OldMagic { .. }
            | BatchError::CountMismatch { .. }
            | BatchError::ControlFromClient
            | BatchError::BadProducerFields
            | BatchError::RecordMalformed => Code::InvalidRecord,
            BatchError::TooShort { .. }
            | BatchError::LengthMismatch { .. }
            | BatchError::UnknownMagic { .. }
            | BatchError::Crc { .. }
            | BatchError::Decompression => Code::CorruptMessage,
            // Kafka returns the less specific UNKNOWN_SERVER_ERROR here.
            BatchError::UnknownCodec { .. } => Code::UnsupportedCompressionType,
            BatchError::TooLarge { .. } => Code::MessageTooLarge,
        };
        Self::new(code, error.to_string())
    }
}

impl From<&ConfigError> for ApiError {
    fn from(error: &ConfigError) -> Self {
        Self::new(ErrorCode::InvalidConfig, error.to_string())
    }
}
