//! Errors that reject an admin request before it is proposed.

use thalweg_cluster::Refusal;

/// An admin request error with a message for the user. `shard` maps it to a Kafka error code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminError {
    /// INVALID_REQUEST
    Request(String),
    /// INVALID_CONFIG
    Config(String),
    /// INVALID_PARTITIONS
    Partitions(String),
    /// INVALID_REPLICATION_FACTOR
    ReplicationFactor(String),
    /// INVALID_REPLICA_ASSIGNMENT
    Assignment(String),
    /// UNKNOWN_TOPIC_OR_PARTITION, with the topic name.
    NoTopic(String),
    /// The metadata state machine rejected the change.
    Refused(Refusal),
}

impl From<Refusal> for AdminError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}
