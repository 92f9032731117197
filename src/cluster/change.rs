//! Metadata changes: the results of commands, which every shard applies to its copy.

use std::sync::Arc;

use super::command::BrokerScope;
use super::members::Membership;
use super::replicas::ReplicaSet;
use super::roster::RosterChange;
use super::tiers::TierCommand;
use super::topic::Topic;
use thalweg_access::AccessChange;
use thalweg_base::{NodeId, ShardId, WallMs};
use thalweg_log::{LeaderEpoch, Overrides};

/// The delta that takes the metadata from `version - 1` to `version`. Cheap to clone and send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub version: u64,
    pub kind: ChangeKind,
}

impl Change {
    /// Returns true if this changes dynamic broker configs.
    pub fn is_of_broker(&self) -> bool {
        matches!(self.kind, ChangeKind::BrokerConfig { .. })
    }
}

/// The content of a metadata change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    ClusterNamed {
        cluster_id: Arc<str>,
    },
    NodeRegistered {
        node: NodeId,
        shards: Arc<[ShardId]>,
    },
    /// A new leader epoch for all partitions without a replica set.
    LeadersElected {
        epoch: LeaderEpoch,
    },
    /// The new state of a topic, or its last state if it was deleted.
    Topic {
        topic: Arc<Topic>,
        what: TopicChange,
    },
    /// Partitions of a topic have moved to other replica sets. `sets` has their new states.
    Moved {
        topic: Arc<Topic>,
        sets: Arc<[ReplicaSet]>,
    },
    /// The new dynamic configs of a broker, or the new cluster-wide defaults.
    BrokerConfig {
        scope: BrokerScope,
        configs: Arc<Overrides>,
    },
    /// The new config overrides of a group.
    GroupConfig {
        group: Arc<str>,
        configs: Arc<Overrides>,
    },
    /// The producer ids `first .. first + count` are allocated to the proposer.
    ProducerIds {
        first: i64,
        count: u32,
    },
    RetentionClock {
        at: WallMs,
    },
    /// The Raft leader or the voter set has changed, and the changes from here on are of this term.
    ControllerEpoch {
        term: u64,
    },
    /// The same, as an earlier release has stored it: without the term.
    QuorumMoved,
    /// A node's registration has changed, or the leader or ISR of some replica sets.
    Membership(Arc<Membership>),
    /// A node is joining or leaving, or the operator has chosen voters.
    Roster(Arc<RosterChange>),
    /// Users, ACLs or client quotas have changed.
    Access(Arc<AccessChange>),
    /// The identity object is stored, or a former prefix is emptied.
    Tier(TierCommand),
    /// A request for space, as releases up to 0.6.0 have stored it. It has no effect.
    DiskCutoff {
        node: NodeId,
        cutoff: Option<WallMs>,
    },
}

impl Topic {
    /// Returns the change that results in this state of the topic.
    pub(super) fn changed(self, what: TopicChange) -> ChangeKind {
        let topic = Arc::new(self);
        ChangeKind::Topic { topic, what }
    }
}

/// The kind of change to a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicChange {
    Created,
    /// Partitions were added, starting at index `from`.
    Grown {
        from: u32,
    },
    Configured,
    /// The topic's unreplicated partitions were assigned to replica sets.
    Replicated,
    Deleted,
}
