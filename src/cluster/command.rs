//! Commands: requests to change the metadata.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::balance::BalanceCommand;
use super::demotion::ConditionCommand;
use super::edit::ConfigEdit;
use super::election::{FlushMark, LogReport};
use super::election_by_partition::LogDetail;
use super::members::{Findings, Registration, Replicas};
use super::reassignment::ReassignedPartitions;
use super::replicas::{SetId, SetKind};
use super::roster::RosterCommand;
use super::safeguards::Safeguards;
use super::shard_moves::ShardSwitch;
use super::tiers::TierCommand;
use thalweg_access::AccessCommand;
use thalweg_base::{NodeId, ShardId, WallMs};
use thalweg_log::{LeaderEpoch, Overrides};

/// A request to change the metadata. It is deterministic: the proposer supplies all random values
/// and timestamps, so that another node can execute it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Sets the cluster id at the first start.
    FirstStart {
        cluster_id: String,
    },
    /// Registers a node's shards. Idempotent, and repeated at every start.
    RegisterNode {
        node: NodeId,
        shards: Vec<ShardId>,
    },
    /// Bumps the leader epoch of unreplicated partitions at each start. Failover of replicated
    /// partitions follows from `FenceNode` instead. `after` is the highest leader epoch in any
    /// journal, which may exceed the metadata's if that lost its tail or was restored from a
    /// backup.
    ElectLeaders {
        after: LeaderEpoch,
    },
    /// Begins a controller epoch at the start of a standalone node, which has no Raft terms. `term`
    /// is random, so that a start on a backup begins another history.
    BeginEpoch {
        term: u64,
    },
    /// Creates a topic and validates its configs. `id` is a random UUID from the proposer.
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
    /// Increases a topic's partition count to `total`.
    CreatePartitions {
        id: Uuid,
        total: u32,
        placement: Placement,
    },
    /// Replaces all config overrides of a topic. `minimum` is the broker's `min.insync.replicas`,
    /// which applies if the topic's override is removed.
    AlterConfig {
        id: Uuid,
        /// See `TopicConfig::ended_pause`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ends_pause: Option<WallMs>,
        configs: Overrides,
        #[serde(default)]
        minimum: Option<u16>,
    },
    /// Alters a topic's configs incrementally.
    EditConfig {
        id: Uuid,
        /// See `TopicConfig::ended_pause`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ends_pause: Option<WallMs>,
        edits: Vec<ConfigEdit>,
        #[serde(default)]
        minimum: Option<u16>,
    },
    /// Replaces all dynamic configs of a broker. The proposer has validated them, because only it
    /// knows the keys.
    AlterBrokerConfig {
        scope: BrokerScope,
        configs: Overrides,
    },
    /// Alters a broker's dynamic configs incrementally. The proposer has validated them.
    EditBrokerConfig {
        scope: BrokerScope,
        edits: Vec<ConfigEdit>,
    },
    /// Replaces all config overrides of a group. The proposer has validated them.
    AlterGroupConfig {
        group: String,
        configs: Overrides,
    },
    /// Alters a group's configs incrementally. The proposer has validated them.
    EditGroupConfig {
        group: String,
        edits: Vec<ConfigEdit>,
    },
    /// Allocates a block of 1,000 producer ids to one shard.
    NextProducerIdBlock,
    /// Skips producer ids whose allocation may have been lost to disk damage, so that none is
    /// reused.
    SkipProducerIds,
    /// Persists the retention clock, so that it survives a restart.
    NoteRetentionClock {
        at: WallMs,
    },
    /// Registers an incarnation of a cluster node, with its addresses.
    EnrollNode {
        node: NodeId,
        facts: Arc<Registration>,
        found: Findings,
    },
    /// Fences the incarnation `process`, which has exited or timed out. `at` is informational.
    FenceNode {
        node: NodeId,
        process: u64,
        at: WallMs,
        /// Nodes that failed at the same time and are fenced next. They leave the ISR together,
        /// because none has committed anything without the others.
        #[serde(default)]
        also: Vec<NodeId>,
    },
    /// Starts the controlled shutdown of the incarnation `process`.
    DrainNode {
        node: NodeId,
        process: u64,
    },
    /// Demotes a node or names it as slow, or ends that.
    Condition(NodeId, ConditionCommand),
    /// Adds or removes a node, or its vote.
    Roster(NodeId, RosterCommand),
    /// Cordons a node, or throttles the controller's moves.
    Balance(BalanceCommand),
    /// Creates the replica sets that a topic will need.
    PrepareSets {
        replicas: Replicas,
        kind: SetKind,
    },
    /// Creates the replica sets that a relaxed topic will need.
    PrepareRelaxedSets {
        replicas: Replicas,
        kind: SetKind,
    },
    /// Expands the ISR by a replica whose incarnation `process` has reached the high watermark.
    /// `version` is the set's version as its leader knows it, like Kafka's partition epoch.
    EnterInSync {
        set: SetId,
        version: u32,
        node: NodeId,
        process: u64,
    },
    /// Replaces the leader of this epoch, whose disk has lost records that are below the high
    /// watermark of the in-sync replica `by`.
    DistrustLeader {
        set: SetId,
        epoch: LeaderEpoch,
        by: NodeId,
    },
    /// Shrinks the ISR by `node`, at the request of the set's leader.
    LeaveInSync {
        set: SetId,
        version: u32,
        node: NodeId,
        /// Whether the replica has lost records, and must not lead until it has caught up.
        #[serde(default)]
        has_lost: bool,
    },
    /// Replaces the leader of this epoch, whose records reach no follower, at its own request. It
    /// names no version, because large metadata changes may not reach it either.
    StepDown {
        set: SetId,
        epoch: LeaderEpoch,
    },
    /// Gives `factor` replicas to a topic that exists only on the founding node.
    ReplicateTopic {
        id: Uuid,
        factor: u16,
        kind: SetKind,
    },
    /// Assigns a replica list to each partition from `first` on, which only adds or reorders
    /// replicas.
    AddReplicas {
        id: Uuid,
        first: u32,
        replicas: Vec<Vec<NodeId>>,
        kind: SetKind,
    },
    /// Runs a preferred leader election in the given sets, or in all sets if `of` is `None`.
    PreferLeaders {
        of: Option<Vec<SetId>>,
    },
    /// Moves the leadership as planned, at the leader's request: see `leader_transfer`.
    TransferLeadership {
        set: SetId,
        version: u32,
    },
    /// Reports that no reachable replica of the set has some of its records.
    ReportLostRecords {
        set: SetId,
    },
    /// Reports a journal's flushed position, its last write group when the process `started`, and
    /// its log ends in leaderless sets.
    ReportLogs {
        mark: FlushMark,
        started: u64,
        reports: Vec<LogReport>,
    },
    /// Like `ReportLogs`, with a detail for each report.
    ReportLogDetails {
        mark: FlushMark,
        started: u64,
        reports: Vec<LogReport>,
        details: Vec<LogDetail>,
        /// Whether the last process that reported has closed the journal, and no other has opened
        /// it since (KIP-966).
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        had_clean_shutdown: bool,
    },
    /// Elects leaders in these sets without waiting longer for log reports from the ELR.
    ElectReported {
        overdue: Vec<SetId>,
    },
    /// Runs an unclean leader election at an operator's request. It may lose committed records.
    ElectUnclean {
        id: Uuid,
        partitions: Vec<u32>,
    },
    /// Elects the replica with the longest log for each partition that a topic has in this set.
    /// `is_overdue` is true if the set no longer waits for log reports from the ELR.
    ElectByPartition {
        id: Uuid,
        set: SetId,
        is_overdue: bool,
    },
    /// Applies the brokers' `min.insync.replicas` to a topic without an override. `configured` is
    /// the static value, which a dynamic config overrides.
    ApplyMinimum {
        id: Uuid,
        configured: u16,
    },
    /// Moves a topic to relaxed sets or away from them, as its configs say.
    ApplyDurability {
        id: Uuid,
        /// The relaxed set that the topic is to leave, and its version. The set's leader has seen
        /// the ISR flush all committed records. The controller's own commands name no set.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        flushed: Option<(SetId, u32)>,
    },
    /// Gives a topic's replicas other shards where their nodes have returned without theirs.
    ReplaceMissingShards {
        id: Uuid,
    },
    /// Gives a leader to a topic's partitions without a set whose lost shard has returned. Only the
    /// controller proposes it, so it is never sent to a node of another release.
    RestoreReturnedPartitions {
        id: Uuid,
    },
    /// Deletes those of these replica sets that have no partitions.
    DeleteSets {
        sets: Vec<SetId>,
    },
    /// Changes users, ACLs or client quotas.
    Access(AccessCommand),
    /// Assigns a replica list to each partition from `first` on. `None` cancels its reassignment.
    /// The min ISR of `kind` is not clamped to a replication factor.
    Reassign {
        id: Uuid,
        first: u32,
        replicas: Vec<Option<Vec<NodeId>>>,
        kind: SetKind,
    },
    /// Like `Reassign`, for partitions that need not be consecutive.
    ReassignListed {
        id: Uuid,
        groups: Vec<ReassignedPartitions>,
        kind: SetKind,
    },
    /// Removes the replicas that a topic's partitions in this set are moving away from. The set's
    /// leader has seen the ISR of this `version` confirm its log.
    CompleteMove {
        id: Uuid,
        set: SetId,
        version: u32,
    },
    /// Moves replicas to another shard of their node, which has flushed a complete copy of them.
    SwitchShard(ShardSwitch),
    /// Records what a broker has done in the object store.
    Tier(TierCommand),
    /// Records what protects and keeps data in the configuration with which a broker has started.
    NoteSafeguards(NodeId, Safeguards),
}

impl Command {
    /// Returns true if the command names the nodes of partitions.
    pub(super) fn is_placement(&self) -> bool {
        match self {
            Self::CreateTopic { placement, .. } | Self::CreatePartitions { placement, .. } => {
                let is_listed = |replicas: &Replicas| matches!(replicas, Replicas::Listed(_));
                matches!(placement, Placement::Replicated { replicas, .. } if is_listed(replicas))
            }
            _ => matches!(
                self,
                Self::AddReplicas { .. } | Self::Reassign { .. } | Self::ReassignListed { .. }
            ),
        }
    }
}

/// The brokers to which a dynamic config applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BrokerScope {
    /// The cluster-wide default (Kafka's broker resource with an empty name).
    Cluster,
    Node(NodeId),
}

/// The policy that assigns new partitions to shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Placement {
    /// Round-robin over the least loaded shards, as many as the topic is wide.
    Spread,
    /// The same among the given shards.
    Among(Vec<ShardId>),
    /// The same on a standalone node, whose metadata knows neither its `working` shards nor their
    /// `Registration::directories`.
    Local {
        working: Vec<ShardId>,
        directories: Vec<u16>,
    },
    /// Round-robin over the given shards, in the given order.
    Listed(Vec<ShardId>),
    /// Placement on replica sets of this kind, which `PrepareSets` has created.
    Replicated { replicas: Replicas, kind: SetKind },
}
