//! The cluster metadata: its state machine, and the log that makes it durable.
//!
//! Knows: nodes, topics and their ids, partitions, shards, replica sets with their leader and ISR,
//! leader epochs, configs, producer id blocks, users, ACLs and quotas; the order of commands.
//! Must not know: clients, API versions, sockets, records.
//! May use: `base`, `wire`, `access`, `runtime` (data types), `journal`, `log` (topic configs).
//!
//! Shard 0 owns the log. `MetadataLog::propose` validates a command against all earlier ones and
//! stages the resulting `Change`. Once that is flushed, every shard applies it to its copy of the
//! `Metadata`; the copies share their topics. With several nodes, commands go to the controller,
//! which is the Raft leader (`QuorumLog`). `members`, `replicas` and `election` change the ISR and
//! elect partition leaders, and `placement` assigns new partitions. `roster` adds and removes
//! nodes, `roles` separates controllers from brokers, and `voting` chooses the voters. The log
//! stores changes rather than commands, so that a later release with other rules replays an old log
//! to the same state.
//!
//! `balance` moves replicas until the nodes are evenly loaded, and `shard_moves` until the shards
//! of one node are. `width` limits the shards of a topic.
//!
//! Start reading at `command`, then `Metadata::decide`, then `metadata_log`.

pub mod command;

pub mod balance;
pub mod change;
pub mod cleanup_defaults;
mod config_memory;
pub mod deadline;
pub mod decide;
pub mod edit;
pub mod election;
pub mod growth;
pub mod history;
pub mod lineage;
pub mod members;
pub mod metadata;
pub mod metadata_log;
pub mod name;
pub mod quorum;
pub mod quorum_log;
pub mod recover;
pub mod replicas;
pub mod roles;
pub mod roster;
pub mod shard_moves;
pub mod slow_nodes;
pub mod timeouts;
pub mod topic;
pub mod voter_racks;
pub mod voting;

mod demotion;
mod durability;
mod election_by_partition;
mod encode;
mod invariants;
mod layout;
mod leader_transfer;
mod lost;
mod metadata_version;
mod min_isr;
mod mirror_state;
mod mixed_shards;
mod moves;
mod offline_storage;
mod ownership;
mod placement;
mod reassignment;
mod record_stream;
mod replay;
mod replicate;
mod returned_disks;
mod safeguards;
mod snapshot;
mod streams;
#[cfg(test)]
mod test_world;
mod tiers;
mod weighted_layout;
mod width;

pub use change::{Change, ChangeKind, TopicChange};
pub use command::{BrokerScope, Command, Placement};
pub use decide::{PRODUCER_IDS_PER_BLOCK, Refusal};
pub use demotion::{AUTO_DEMOTE_KEY, ConditionCommand};
pub use edit::{ConfigEdit, Edit, edited};
pub use election::{Candidates, FlushMark, LogEnd, LogReport, NoCandidate};
pub use election_by_partition::{Comparison, LogDetail, LogPositions};
pub use members::{Findings, ListenerAddress, Membership, NodeState, Registration, Replicas};
pub use metadata::Metadata;
pub use metadata_log::{MetadataError, MetadataLog, ProposalToken, Settlement};
pub use metadata_version::{MetadataVersion, OLDEST_PEER, Release};
pub use mixed_shards::NodeShard;
pub use moves::Move;
pub use name::{BadTopicName, check_topic_name};
pub use ownership::MetadataOwner;
pub use quorum_log::{QuorumLog, QuorumMessage};
pub use reassignment::ReassignedPartitions;
pub use recover::{Recovery, Remains};
pub use replicas::{Joining, MIN_ISR_KEY, ReplicaSet, SetId, SetKind};
pub use safeguards::Safeguards;
pub use tiers::{LoadedPartitions, StartChange, TierCommand, Tiers, enables_tiering};
pub use topic::{INTERNAL_TOPICS, PartitionLocation, Topic};
pub use uuid::Uuid;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: thalweg_runtime::counting::Counting = thalweg_runtime::counting::Counting;
