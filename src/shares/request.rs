//! Share coordinator requests and responses. Nodes exchange them as JSON.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::partition::{MemberId, Saved};
use thalweg_base::ShardId;

pub type GroupId = Arc<str>;
/// A topic's id and a partition.
pub type TopicIdPartition = (Uuid, i32);
/// Partitions by topic.
pub type Assignment = Vec<(Uuid, Vec<i32>)>;

/// The origin of a request, used to route the response back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    pub shard: ShardId,
    pub token: u64,
    /// The index of this sub-request within the client's request.
    pub part: u32,
}

/// A request to the share coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShareRequest {
    /// ShareGroupHeartbeat.
    Beat(ShareHeartbeat),
    /// Reads a share partition's state and fences older leaders (Kafka's ReadShareGroupState).
    Read {
        group: GroupId,
        place: TopicIdPartition,
        leader_epoch: i32,
    },
    /// Persists a share partition's state (Kafka's WriteShareGroupState).
    Write {
        group: GroupId,
        place: TopicIdPartition,
        leader_epoch: i32,
        state_epoch: i32,
        saved: Saved,
    },
    Describe {
        group: GroupId,
    },
    /// Returns the start offsets of all share partitions of a group.
    Offsets {
        group: GroupId,
        /// Whether to include delivery complete counts, which older nodes cannot decode.
        #[serde(default)]
        counts: bool,
    },
    /// Resets share partitions to the given start offsets.
    Reset {
        group: GroupId,
        offsets: Vec<(TopicIdPartition, i64)>,
    },
    /// Deletes the state of these topics, or the whole group if `topics` is `None`.
    Delete {
        group: GroupId,
        topics: Option<Vec<Uuid>>,
    },
    /// Lists all groups of this coordinator.
    List,
}

/// The epoch of a member that joins.
pub const JOIN_EPOCH: i32 = 0;
/// The epoch of a member that leaves.
pub const LEAVE_EPOCH: i32 = -1;

/// A ShareGroupHeartbeat request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareHeartbeat {
    pub group: GroupId,
    pub member: MemberId,
    /// The member epoch, `JOIN_EPOCH` or `LEAVE_EPOCH`.
    pub epoch: i32,
    pub rack: Option<Arc<str>>,
    /// The subscribed topics, or `None` if unchanged.
    pub topics: Option<Vec<Arc<str>>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
}

impl ShareHeartbeat {
    /// Returns the estimated memory of a member with this subscription.
    pub fn bytes(&self) -> usize {
        let topics = self.topics.iter().flatten();
        let names = topics.map(|topic| topic.len() + 64);
        256 + self.member.len() + self.client_id.len() + names.sum::<usize>()
    }
}

/// The response to a `ShareRequest`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShareResponse {
    Beaten(Result<HeartbeatResult, ShareError>),
    /// The state epoch and the persisted state.
    Read(Result<(i32, Saved), ShareError>),
    /// The response to `Write`, `Reset` and `Delete`.
    Done(Result<(), ShareError>),
    Described(Result<Described, ShareError>),
    Offsets(Result<Vec<ShareProgress>, ShareError>),
    /// The end offsets of partitions in request order, each `None` if unknown.
    Ends(Vec<Option<i64>>),
    Listed(Result<Vec<Listed>, ShareError>),
}

/// A group's progress in a partition: the partition, the start offset, the leader epoch, and the
/// delivery complete count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareProgress(
    pub TopicIdPartition,
    pub i64,
    pub i32,
    #[serde(default, skip_serializing_if = "Option::is_none")] pub Option<i64>,
);

impl ShareProgress {
    /// Returns the lag for end offset `end` (KIP-1226), or `None` if there is no start offset yet
    /// or an older node omitted the delivery complete count.
    pub fn lag(&self, end: i64) -> Option<i64> {
        let Self(_, start, _, done) = *self;
        let done = done.filter(|_| start >= 0)?;
        // The log may have lost records that were only written, not flushed.
        Some(end.saturating_sub(start).saturating_sub(done).max(0))
    }
}

/// A ShareGroupHeartbeat response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatResult {
    pub epoch: i32,
    pub interval_ms: i32,
    /// The member's assignment, or `None` if unchanged.
    pub assignment: Option<Assignment>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Described {
    pub state: GroupState,
    pub epoch: i32,
    pub members: Vec<DescribedMember>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescribedMember {
    pub member: MemberId,
    pub epoch: i32,
    pub rack: Option<Arc<str>>,
    pub topics: Vec<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub assignment: Assignment,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    pub group: GroupId,
    pub state: GroupState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupState {
    Empty,
    Stable,
}

impl GroupState {
    /// Returns Kafka's name for the state.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Stable => "Stable",
        }
    }
}

/// A share coordinator error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShareError {
    /// Another shard or node is the coordinator.
    NotCoordinator,
    /// The coordinator is still loading the partition.
    Loading,
    /// The coordinator is unknown, unreachable or unable to write.
    NotAvailable,
    InvalidGroupId,
    UnknownMember,
    FencedMember,
    GroupIsFull,
    GroupNotFound,
    /// The operation requires an empty group.
    NotEmpty,
    /// The leader epoch or state epoch is stale.
    Fenced,
}

impl ShareRequest {
    pub fn group(&self) -> Option<&GroupId> {
        match self {
            Self::Beat(heartbeat) => Some(&heartbeat.group),
            Self::Read { group, .. }
            | Self::Write { group, .. }
            | Self::Describe { group }
            | Self::Offsets { group, .. }
            | Self::Reset { group, .. }
            | Self::Delete { group, .. } => Some(group),
            Self::List => None,
        }
    }

    pub fn refused(&self, error: ShareError) -> ShareResponse {
        match self {
            Self::Beat(_) => ShareResponse::Beaten(Err(error)),
            Self::Read { .. } => ShareResponse::Read(Err(error)),
            Self::Write { .. } | Self::Reset { .. } | Self::Delete { .. } => {
                ShareResponse::Done(Err(error))
            }
            Self::Describe { .. } => ShareResponse::Described(Err(error)),
            Self::Offsets { .. } => ShareResponse::Offsets(Err(error)),
            Self::List => ShareResponse::Listed(Err(error)),
        }
    }
}

impl ShareResponse {
    /// Converts the response to an error after its record failed to be written.
    pub fn failed(self, error: ShareError) -> Self {
        match self {
            Self::Read(_) => Self::Read(Err(error)),
            Self::Done(_) => Self::Done(Err(error)),
            Self::Beaten(Ok(_)) => Self::Beaten(Err(error)),
            other => other,
        }
    }
}
