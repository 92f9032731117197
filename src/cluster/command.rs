//! What can be asked of the metadata.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::edit::ConfigEdit;
use super::election::{FlushMark, LogReport};
use super::members::{Findings, NodeFacts, Replicas};
use super::replicas::{SetId, SetKind};
use crate::base::{NodeId, ShardId, WallMs};
use crate::log::{LeaderEpoch, Overrides};

/// One change of the metadata, asked for. Deterministic: every random draw and every reading of a
/// clock was made by the proposer and stands in the command, so that another node may decide it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// The first start of a cluster.
    FirstStart {
        cluster_id: String,
    },
    /// A node is here with these shards. Repeated at every start; changes nothing if it is known.
    RegisterNode {
        node: NodeId,
        shards: Vec<ShardId>,
    },
    /// At each start: a new leader epoch for partitions that are on this node alone. Who leads a
    /// replicated one when a node dies follows from `FenceNode`. `after` is the latest leader epoch
    /// in any journal: the metadata may know less, if damage took its end or it is from a backup.
    ElectLeaders {
        after: LeaderEpoch,
    },
    /// `id` is a random UUID drawn by the proposer. Configs are checked.
    CreateTopic {
        name: String,
        id: Uuid,
        partitions: u32,
        placement: Placement,
        configs: Overrides,
    },
    DeleteTopic {
        id: Uuid,
    },
    /// Raises the topic to `total` partitions.
    CreatePartitions {
        id: Uuid,
        total: u32,
        placement: Placement,
    },
    /// Replaces what is set for the topic, whole. `minimum`: the broker's `min.insync.replicas`,
    /// which holds if the topic has none any more.
    AlterConfig {
        id: Uuid,
        configs: Overrides,
        #[serde(default)]
        minimum: Option<u16>,
    },
    /// Edits what is set for the topic.
    EditConfig {
        id: Uuid,
        edits: Vec<ConfigEdit>,
        #[serde(default)]
        minimum: Option<u16>,
    },
    /// Replaces what is set for a broker while it runs, whole. The values are checked: only the
    /// proposer knows the keys.
    AlterBrokerConfig {
        scope: BrokerScope,
        configs: Overrides,
    },
    /// Edits what is set for a broker, likewise.
    EditBrokerConfig {
        scope: BrokerScope,
        edits: Vec<ConfigEdit>,
    },
    /// Replaces what is set for a group, whole. The values are checked, as those of brokers are.
    AlterGroupConfig {
        group: String,
        configs: Overrides,
    },
    /// Edits what is set for a group, likewise.
    EditGroupConfig {
        group: String,
        edits: Vec<ConfigEdit>,
    },
    /// 1,000 producer ids for one shard to hand out.
    NextProducerIdBlock,
    /// Blocks of producer ids may have been handed out of which damage has left no trace: none of
    /// those ids is used again.
    SkipProducerIds,
    /// A reading of the retention clock, so that it survives a restart.
    NoteRetentionClock {
        at: WallMs,
    },
    /// A node of several is here, with its addresses.
    EnrollNode {
        node: NodeId,
        facts: Arc<NodeFacts>,
        found: Findings,
    },
    /// This process of the node has ended, or is silent. `at` is for people: nothing rests on it.
    FenceNode {
        node: NodeId,
        process: u64,
        at: WallMs,
        /// These are gone as well, and follow one by one: of replicas that went together, each has
        /// all that the others have committed.
        #[serde(default)]
        also: Vec<NodeId>,
    },
    /// This process of the node stops soon.
    DrainNode {
        node: NodeId,
        process: u64,
    },
    /// Makes the replica sets that a topic will need.
    PrepareSets {
        replicas: Replicas,
        kind: SetKind,
    },
    /// As `PrepareSets`, for a relaxed topic.
    PrepareRelaxedSets {
        replicas: Replicas,
        kind: SetKind,
    },
    /// The leader of a set has seen that this process has all that is committed. `version` is that
    /// of the set, as the leader knows it.
    EnterInSync {
        set: SetId,
        version: u32,
        node: NodeId,
        process: u64,
    },
    /// A replica in sync has shown records to consumers that the leader of this epoch does not
    /// have: its disk has lost them.
    DistrustLeader {
        set: SetId,
        epoch: LeaderEpoch,
        by: NodeId,
    },
    /// The leader of a set waits for this node no longer.
    LeaveInSync {
        set: SetId,
        version: u32,
        node: NodeId,
        /// Its disk has lost records: it must not lead before it has them again.
        #[serde(default)]
        has_lost: bool,
    },
    /// A topic that the founding node alone has gets this number of replicas.
    ReplicateTopic {
        id: Uuid,
        factor: u16,
        kind: SetKind,
    },
    /// Partitions from `first` on get these replicas, each its own: those that it has, and more.
    AddReplicas {
        id: Uuid,
        first: u32,
        replicas: Vec<Vec<NodeId>>,
        kind: SetKind,
    },
    /// Leaders are the first nodes of their sets again, where these are in sync. None: of all sets.
    PreferLeaders {
        of: Option<Vec<SetId>>,
    },
    /// How far a shard's journal is flushed, its last write group when the process `started`, and
    /// where its logs end in sets that have no leader.
    ReportLogs {
        mark: FlushMark,
        started: u64,
        reports: Vec<LogReport>,
    },
    /// These sets wait no longer for eligible replicas that have not reported.
    ElectReported {
        overdue: Vec<SetId>,
    },
    /// An operator wants leaders for these partitions, even if committed records are lost.
    ElectUnclean {
        id: Uuid,
        partitions: Vec<u32>,
    },
    /// A topic without a `min.insync.replicas` of its own gets that of the brokers. `configured`
    /// holds unless a value was set at run time.
    ApplyMinimum {
        id: Uuid,
        configured: u16,
    },
    /// Moves a topic to relaxed sets or away from them, as its configs say.
    ApplyDurability {
        id: Uuid,
    },
    /// Deletes those of these replica sets that have no partitions.
    DeleteSets {
        sets: Vec<SetId>,
    },
}

/// The brokers that a configuration is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BrokerScope {
    /// Every broker for which nothing else is set (Kafka's resource without a name).
    Cluster,
    Node(NodeId),
}

/// Which shards take new partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Placement {
    /// In turn over the shards of all nodes, from the one with the fewest partitions.
    Spread,
    /// The same over these alone.
    Among(Vec<ShardId>),
    /// The n-th new partition goes to the n-th of these, over and over.
    Listed(Vec<ShardId>),
    /// On replica sets of this kind, which `PrepareSets` has made.
    Replicated { replicas: Replicas, kind: SetKind },
}
