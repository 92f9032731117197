//! Maps every internal error to Kafka's error code and a message for the reply. The only place that
//! does.

use std::fmt::Display;

use crate::admin::AdminError;
use crate::base::Quoted;
use crate::cluster::Refusal;
use crate::groups::GroupError;
use crate::journal::JournalError;
use crate::log::{ConfigError, LogError};
use crate::txn::TxnError;
use crate::wire::batch::BatchError;
use crate::wire::{ErrorCode, StrBytes};

/// Error code and message, as replies carry them (Kafka's class of the same name).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    pub code: ErrorCode,
    /// For replies with a field for it. Operators and developers read it.
    pub message: Option<StrBytes>,
    /// The index of the record for which a batch was rejected (KIP-467).
    pub record: Option<u32>,
}

impl ApiError {
    /// For codes that need no explanation, and APIs without a message.
    pub fn code_only(code: ErrorCode) -> Self {
        Self {
            code,
            message: None,
            record: None,
        }
    }

    /// The request has two entries for one resource, which `what` names.
    pub fn duplicate(what: impl Display) -> Self {
        let message = format!("the request names {what} more than once");
        Self::new(ErrorCode::InvalidRequest, message)
    }

    /// No topic has this name.
    pub fn no_topic(name: &str) -> Self {
        let message = format!("topic {} does not exist", Quoted(name));
        Self::new(ErrorCode::UnknownTopicOrPartition, message)
    }

    /// A message that is the same for all costs nothing: a request may have an error for each of
    /// 200,000 partitions.
    pub fn new(code: ErrorCode, message: impl Into<StrBytes>) -> Self {
        Self {
            message: Some(message.into()),
            ..Self::code_only(code)
        }
    }

    fn of_record(self, record: Option<u32>) -> Self {
        Self { record, ..self }
    }

    /// As a client hears it that may not know TRANSACTION_ABORTABLE (KIP-890).
    pub fn known_to(self, knows_abortable: bool) -> Self {
        match self.code {
            ErrorCode::TransactionAbortable if !knows_abortable => Self {
                code: ErrorCode::InvalidTxnState,
                ..self
            },
            _ => self,
        }
    }
}

const TIMED_OUT: &str = "too few replicas are in sync, or one is slow; it may still be done";
const TOO_FEW: &str = "fewer replicas are in sync than min.insync.replicas; nothing was written";
const TOO_FEW_SINCE: &str = "fewer replicas are in sync than min.insync.replicas since it was \
                             written; it becomes visible once there are enough";

fn out_of_order(expected: i32, found: i32) -> ApiError {
    let message = format!("sequence number {found} instead of {expected}");
    ApiError::new(ErrorCode::OutOfOrderSequenceNumber, message)
}

impl From<LogError> for ApiError {
    fn from(error: LogError) -> Self {
        use ErrorCode as Code;
        match error {
            LogError::UnknownPartition => {
                Self::new(Code::UnknownTopicOrPartition, "the partition was deleted")
            }
            LogError::TooLarge { bytes, max } => Self::new(
                Code::MessageTooLarge,
                format!("the batch has {bytes} bytes; max.message.bytes of the topic is {max}"),
            ),
            LogError::TooLargeInside { max } => too_large_inside(max),
            LogError::InvalidTimestamp {
                record,
                time,
                earliest,
                latest,
            } => outside(time, [earliest, latest]).of_record(record),
            LogError::ClaimsAppendTime => Self::new(
                Code::InvalidTimestamp,
                "timestamp type LogAppendTime is set by brokers only; produce with CreateTime",
            ),
            LogError::NoKey { record } => {
                refused_record(record, "has no key, which a compacted topic requires")
            }
            LogError::InvalidRecord => {
                Self::new(Code::InvalidRecord, "the records cannot be decompressed")
            }
            LogError::NotConverted => Self::new(
                Code::UnknownServerError,
                "the records could not be compressed as compression.type of the topic asks",
            ),
            LogError::MalformedRecord { record } => {
                refused_record(record, "is missing, beyond the batch's count, or malformed")
            }
            LogError::OutOfOrderSequence { expected, found }
            | LogError::DuplicateSequence { expected, found } => out_of_order(expected, found),
            LogError::InvalidProducerEpoch { .. }
            | LogError::InvalidTransactionState
            | LogError::NotOfTransaction
            | LogError::InvalidMapping
            | LogError::NotVerified
            | LogError::CoordinatorFenced { .. } => not_of_a_transaction(&error),
            LogError::OffsetOutOfRange { start, end } => Self::new(
                Code::OffsetOutOfRange,
                format!("offsets from {} to {} can be fetched", start.0, end.0),
            ),
            LogError::EndNotKnown
            | LogError::FencedLeaderEpoch { .. }
            | LogError::UnknownLeaderEpoch { .. }
            | LogError::EarlierBatchMissing
            | LogError::NotLeader => led_elsewhere(&error),
            LogError::TimedOut
            | LogError::NotEnoughReplicas
            | LogError::NotEnoughReplicasAfterAppend => without_replicas(&error),
            LogError::MetadataLost { .. } => Self::code_only(Code::KafkaStorageError),
            LogError::Journal(error) => error.into(),
        }
    }
}

/// Too few replicas have what was written, or could have it.
fn without_replicas(error: &LogError) -> ApiError {
    let (code, message) = match error {
        LogError::NotEnoughReplicas => (ErrorCode::NotEnoughReplicas, TOO_FEW),
        LogError::NotEnoughReplicasAfterAppend => {
            (ErrorCode::NotEnoughReplicasAfterAppend, TOO_FEW_SINCE)
        }
        _ => (ErrorCode::RequestTimedOut, TIMED_OUT),
    };
    ApiError::new(code, message)
}

/// The producer, or what it does, has been replaced or has ended.
fn not_of_a_transaction(error: &LogError) -> ApiError {
    let (code, message) = match error {
        LogError::InvalidProducerEpoch { current, found } => {
            let message =
                format!("producer epoch {found} is older than the current one, {current}");
            return ApiError::new(ErrorCode::InvalidProducerEpoch, message);
        }
        LogError::CoordinatorFenced { current, found } => {
            let message =
                format!("coordinator epoch {found} is older than the last one, {current}");
            return ApiError::new(ErrorCode::TransactionCoordinatorFenced, message);
        }
        LogError::InvalidMapping => (
            ErrorCode::InvalidProducerIdMapping,
            "the transactional id of the request has another producer id, or none",
        ),
        LogError::NotVerified => (
            ErrorCode::NotEnoughReplicas,
            "the transaction's coordinator did not answer whether the partition belongs to it",
        ),
        LogError::NotOfTransaction => (
            ErrorCode::TransactionAbortable,
            "the batch does not belong to the transaction that its producer has under way",
        ),
        _ => (
            ErrorCode::InvalidTxnState,
            "the producer has a transaction under way, to which the batch does not belong",
        ),
    };
    ApiError::new(code, message)
}

/// The partition has another leader than the client, or this node, thinks.
fn led_elsewhere(error: &LogError) -> ApiError {
    let (code, message) = match error {
        LogError::EarlierBatchMissing => (
            ErrorCode::NotLeaderOrFollower,
            "an earlier batch of the producer is missing; resend from the oldest one in flight",
        ),
        LogError::EndNotKnown => (
            ErrorCode::OffsetNotAvailable,
            "the partition has a new leader, which is about to know its end",
        ),
        LogError::FencedLeaderEpoch { .. } => (
            ErrorCode::FencedLeaderEpoch,
            "the leader epoch of the request is outdated; refresh the metadata",
        ),
        LogError::UnknownLeaderEpoch { .. } => (
            ErrorCode::UnknownLeaderEpoch,
            "the leader epoch of the request is newer than the broker's",
        ),
        _ => (
            ErrorCode::NotLeaderOrFollower,
            "another node leads this partition now; refresh the metadata",
        ),
    };
    ApiError::new(code, message)
}

fn refused_record(record: u32, why: &str) -> ApiError {
    let message = format!("record {record} {why}");
    ApiError::new(ErrorCode::InvalidRecord, message).of_record(Some(record))
}

/// What the topic asks of its records can not be told.
fn too_large_inside(max: u64) -> ApiError {
    let message = format!(
        "decompressed, the batch has more than {max} bytes of records, and this topic's \
         configuration has each looked at or stored in another codec"
    );
    ApiError::new(ErrorCode::MessageTooLarge, message)
}

/// A record's time is not between these, both included.
fn outside(time: i64, [earliest, latest]: [i64; 2]) -> ApiError {
    let message = format!(
        "timestamp {time} is outside {earliest} to {latest}, the range that \
         message.timestamp.before.max.ms and message.timestamp.after.max.ms allow now"
    );
    ApiError::new(ErrorCode::InvalidTimestamp, message)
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
            // Consumers for which this is final stop here: Java's throws, librdkafka tells the
            // application. KAFKA_STORAGE_ERROR would make both try again in silence, for ever.
            JournalError::Lost { first, end, .. } => Self::new(
                Code::CorruptMessage,
                format!("offsets {} to {} are damaged on disk", first.0, end.0 - 1),
            ),
            JournalError::OutOfRange => Self::code_only(Code::OffsetOutOfRange),
            JournalError::Format { .. } => Self::new(
                Code::KafkaStorageError,
                "the journal has a format that this version cannot read; use a newer version",
            ),
        }
    }
}

fn collides(name: &str, with: &str) -> ApiError {
    let message = format!(
        "topic name '{name}' collides with topic '{with}': '.' and '_' count as the same character"
    );
    ApiError::new(ErrorCode::InvalidTopicException, message)
}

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
            Refusal::TopicNameCollides { name, with } => collides(name, with),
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
            Refusal::IdTaken => Self::new(
                Code::UnknownServerError,
                "the random topic id is in use already; try again",
            ),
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
                format!("node {} can not hold this replica now", node.0),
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
            GroupError::HolderIsDone => Code::InvalidTxnState,
            GroupError::HolderIsOld => Code::InvalidProducerEpoch,
            GroupError::HolderIsAnother => Code::InvalidProducerIdMapping,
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

/// The codes that Kafka 4.1.1 answers, with one exception.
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
            // Kafka fails with UNKNOWN_SERVER_ERROR here; this one says what is wrong.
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
