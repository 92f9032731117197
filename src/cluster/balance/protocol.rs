//! What the controller, other nodes and `thalweg cluster` exchange about balancing, as JSON.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use thalweg_base::{NodeId, ShardId};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BalanceRequest {
    /// To the controller: returns the plan with this number, or a later one. `None` begins one.
    /// 0 waits for none while a node is down, because `cluster status` needs `Report::down_nodes`.
    Plan(Option<u64>),
    /// From a client: balances without waiting for the delay. The node that gets this or one of the
    /// next two proposes a `BalanceCommand`.
    Start,
    Cordon(NodeId),
    Uncordon(NodeId),
    /// From a client. The node that gets this or the next proposes a `ConditionCommand`.
    Demote(NodeId),
    Promote(NodeId),
    /// From the controller: returns the sizes of the partitions that a shard leads.
    Sizes {
        shard: ShardId,
        from: usize,
    },
    /// To a node that is to be removed: returns what a shard stores.
    Stored(ShardId),
    /// From a client: returns the report of the first running node whose id is at least this. It is
    /// passed on to that node from `MetadataVersion::Release0_7` on.
    ShardMoves(NodeId),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BalanceResponse {
    /// The plan with this number is not ready yet.
    Planning(u64),
    Plan(Box<Report>),
    /// The request is proposed. It is lost if the controller fails before the commit.
    Accepted,
    Refused(String),
    Sizes(SizePage),
    /// A shard's replicas, including those that have moved away, and its set-aside copies.
    Stored {
        replicas: usize,
        copies: usize,
    },
    /// `None` if there is no further node.
    ShardMoves(Option<ShardReport>),
    /// The controller, or the shard, was not reached.
    Unavailable,
}

/// The topics that do not lie on a node's shards as they should.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardReport {
    pub node: NodeId,
    /// The first of them, ordered by state.
    pub topics: Vec<TopicShards>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TopicShards {
    pub state: ShardMoveState,
    pub topic: Arc<str>,
    /// The move in progress, or the reason and the remedy.
    pub detail: String,
}

/// The state of a topic's moves between the shards of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ShardMoveState {
    Moving,
    /// A move is due, and starts once its obstacle is gone.
    Waiting,
    /// A move is due, and starts only after a command.
    Off,
    /// No move is due, although the topic does not have its `shard.count`.
    Limited,
}

impl ShardMoveState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Moving => "moving",
            Self::Waiting => "waiting",
            Self::Off => "off",
            Self::Limited => "limited",
        }
    }
}

/// Some of the partitions that a shard leads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SizePage {
    /// Stream ids with their bytes.
    pub sizes: Vec<(u64, u64)>,
    /// The `from` of the next page, if there is one.
    pub next: Option<usize>,
    /// The free space of the shard's disk, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_bytes: Option<u64>,
    /// The bytes until that disk reaches `log.retention.disk.percent`, if the key is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_to_mark: Option<u64>,
    /// The bytes that this key could free on each of the node's disks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletable_bytes: Option<u64>,
}

/// The balancer's plan, and what it waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub hold: Option<Hold>,
    /// The loads when the plan was made. Empty if no plan can be made now.
    pub nodes: Vec<NodeLoad>,
    /// The first moves that are left, beginning with those in progress.
    pub moves: Vec<PlannedMove>,
    pub moves_left: usize,
    pub bytes_left: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub down_nodes: Vec<DownNode>,
}

/// What happens to the replicas of a broker that is down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DownNode {
    pub node: NodeId,
    /// `waiting`, `blocked`, `moving`, `replaced` or `cordoned`. It is a text, so that a later
    /// release can add one.
    pub state: String,
    /// While `waiting`: the time until the moves begin.
    pub seconds_left: Option<u64>,
    /// The same in sentences, with the reason or the remedy.
    pub text: String,
}

impl Report {
    /// Returns true if a plan has found nothing to move.
    pub fn is_balanced(&self) -> bool {
        self.moves_left == 0 && self.hold.is_none_or(Hold::allows_planning)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLoad {
    pub node: NodeId,
    pub shards: usize,
    pub leaders: u64,
    pub replicas: u64,
    pub bytes: u64,
}

/// New replicas for a partition, with the preferred leader first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedMove {
    pub topic: Arc<str>,
    pub id: Uuid,
    pub partition: u32,
    pub from: Vec<NodeId>,
    pub to: Vec<NodeId>,
    /// The size of one replica.
    pub bytes: u64,
    pub reason: Reason,
}

impl PlannedMove {
    /// Returns the nodes that get a copy.
    pub fn added(&self) -> impl Iterator<Item = NodeId> + '_ {
        let added = self.to.iter().filter(|node| !self.from.contains(node));
        added.copied()
    }

    /// Returns false for a move that only reorders the replicas.
    pub(super) fn is_copy(&self) -> bool {
        self.added().next().is_some()
    }

    pub fn copied_bytes(&self) -> u64 {
        self.bytes.saturating_mul(self.added().count() as u64)
    }
}

/// The most important purpose of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Reason {
    Removal,
    Racks,
    Bytes,
    Replicas,
    Leaders,
}

impl Reason {
    pub fn name(self) -> &'static str {
        match self {
            Self::Removal => "removal",
            Self::Racks => "racks",
            Self::Bytes => "bytes",
            Self::Replicas => "replicas",
            Self::Leaders => "leaders",
        }
    }
}

/// Why the balancer starts no move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Hold {
    /// The node is fenced or shutting down, or its storage is offline.
    Missing(NodeId),
    Emptying(NodeId),
    UnderReplicated,
    /// Reassignments or elections are in progress.
    Moves,
    Off,
    /// The cluster could still be downgraded, which a move would prevent.
    Upgraded,
    Delay {
        seconds_left: u64,
    },
}

impl Hold {
    /// Returns true if the cluster is in a state from which a plan can be made.
    pub fn allows_planning(self) -> bool {
        matches!(self, Self::Off | Self::Upgraded | Self::Delay { .. })
    }
}

/// Completes the sentence "balancing waits for".
impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing(node) => write!(f, "node {} to be up, with working disks", node.0),
            Self::Emptying(node) => write!(f, "node {} to be emptied", node.0),
            Self::UnderReplicated => write!(f, "all replicas to be in sync"),
            Self::Moves => write!(f, "the moves in progress"),
            Self::Off => write!(f, "'thalweg cluster balance --on'"),
            Self::Upgraded => write!(
                f,
                "'thalweg cluster balance --on', because its moves rule out a downgrade"
            ),
            Self::Delay { seconds_left } => write!(f, "its next check, in {seconds_left} s"),
        }
    }
}
