//! Cluster: the metadata state machine, and the log that makes it durable.
//!
//! Knows: nodes, topics, their ids, partitions, shards, replica sets and who leads them, leader
//! epochs, configurations, blocks of producer ids; which command follows which.
//! Must not know: clients, API versions, sockets, records.
//! May use: `base`, `wire`, `runtime` (data types), `journal`, `log` (topic configurations).
//!
//! Shard 0 decides: `MetadataLog::propose` checks a command against everything decided so far and
//! stages the `Change` that follows from it; when that is flushed, the change is given to every
//! shard, which applies it to its own `Metadata`. Of several nodes the quorum's leader decides
//! (`QuorumLog`). `members`, `replicas` and `election` decide who leads a partition after a
//! failure, and `placement` where new partitions go. Topics are shared between the copies. What is
//! logged is the change and not the command, so that a later version, which may decide otherwise,
//! reads the same state from an old log.
//!
//! Begin at `command`, then `Metadata::decide`, then `metadata_log`.

pub mod command;

pub mod change;
pub mod decide;
pub mod edit;
pub mod election;
pub mod growth;
pub mod members;
pub mod metadata;
pub mod metadata_log;
pub mod name;
pub mod quorum;
pub mod quorum_log;
pub mod recover;
pub mod replicas;
pub mod timeouts;
pub mod topic;

mod belonging;
mod durability;
mod encode;
mod invariants;
mod lost;
mod minimum;
mod moving;
mod placement;
mod replay;
mod replicate;
mod snapshot;
#[cfg(test)]
mod test_world;
mod troubled;

pub use belonging::Belonging;
pub use change::{Change, ChangeKind, TopicChange};
pub use command::{BrokerScope, Command, Placement};
pub use decide::{PRODUCER_IDS_PER_BLOCK, Refusal};
pub use edit::{ConfigEdit, Edit, edited};
pub use election::{Candidates, FlushMark, LogEnd, LogReport, NoCandidate};
pub use members::{Findings, ListenerAddress, Membership, NodeFacts, NodeState, Replicas};
pub use metadata::Metadata;
pub use metadata_log::{MetadataError, MetadataLog, ProposalToken, Settlement};
pub use name::{BadTopicName, check_topic_name};
pub use quorum_log::{Letter, QuorumLog};
pub use recover::{Recovery, Remains};
pub use replicas::{Joining, MINIMUM, ReplicaSet, SetId, SetKind};
pub(crate) use replicate::RELAXED_LEVEL;
pub use replicate::{ENDS_LEVEL, LEVEL, MOVING_LEVEL, PASSING_LEVEL, RENEWING_LEVEL, REPAIR_LEVEL};
pub use topic::{INTERNAL_TOPICS, PartitionPlace, Topic};
pub use uuid::Uuid;
