//! Group coordinator requests and responses, independent of the wire format.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::error::GroupError;
use super::modern::assignment::{LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use super::streams::request::{DescribedStreams, StreamsHeartbeat, StreamsHeartbeatResult};
use super::topics::Partitions;
use thalweg_base::ShardId;

/// A group id, reference-counted because many structures hold it.
pub type GroupId = Arc<str>;
pub type MemberId = Arc<str>;
/// A topic name and a partition index.
pub type TopicPartition = (Arc<str>, i32);

/// The origin of a request, used to route the response back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    pub shard: ShardId,
    pub token: u64,
    /// The index of this sub-request within the client's request.
    pub part: u32,
}

/// A request to the group coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupRequest {
    Join(Box<JoinRequest>),
    Sync(Box<SyncRequest>),
    Heartbeat(MemberRef),
    Beat(Box<ConsumerHeartbeat>),
    StreamsBeat(Box<StreamsHeartbeat>),
    Leave {
        group: GroupId,
        members: Vec<Leaver>,
    },
    Commit(CommitRequest),
    Fetch {
        group: GroupId,
        /// The member id and epoch, or `None` if the client is not a consumer group member.
        member: Option<(MemberId, i32)>,
        /// The partitions to fetch, or `None` for all committed offsets.
        places: Option<Vec<TopicPartition>>,
    },
    /// DescribeGroups, for classic groups only.
    Describe {
        group: GroupId,
    },
    /// ConsumerGroupDescribe, for consumer groups only.
    DescribeConsumers {
        group: GroupId,
    },
    /// StreamsGroupDescribe, for streams groups only.
    DescribeStreams {
        group: GroupId,
    },
    /// ListGroups, filtered by state and type. An empty filter matches every group.
    List {
        states: Vec<String>,
        types: Vec<String>,
    },
    Delete {
        group: GroupId,
    },
    /// Reserves the group id for a share group.
    Claim {
        group: GroupId,
    },
    /// Releases the id of a deleted share group.
    Release {
        group: GroupId,
    },
    DeleteOffsets {
        group: GroupId,
        places: Vec<TopicPartition>,
    },
}

/// A JoinGroup request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRequest {
    pub group: GroupId,
    /// The member id, empty for a new member.
    pub member: MemberId,
    /// `group.instance.id` of a static member.
    pub instance: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub session_timeout_ms: i32,
    pub rebalance_timeout_ms: i32,
    pub protocol_type: Arc<str>,
    /// The supported protocols and their metadata, in order of preference.
    pub protocols: Vec<(Arc<str>, Bytes)>,
    /// Whether the client handles MEMBER_ID_REQUIRED (JoinGroup v4+).
    pub takes_member_id: bool,
    /// Whether the client supports `skip_assignment` (JoinGroup v9+).
    pub skips_assignment: bool,
}

/// A SyncGroup request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncRequest {
    pub member: MemberRef,
    pub protocol_type: Option<Arc<str>>,
    pub protocol: Option<Arc<str>>,
    /// The assignment of each member. Empty unless the sender is the group leader.
    pub assignments: Vec<(MemberId, Bytes)>,
}

/// A member's identity and generation. Also serves as the classic Heartbeat request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberRef {
    pub group: GroupId,
    pub member: MemberId,
    pub instance: Option<Arc<str>>,
    pub generation: i32,
}

/// A ConsumerGroupHeartbeat request. Fields that are `None` are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerHeartbeat {
    pub group: GroupId,
    /// The member id. If it is empty (version 0 only), the coordinator generates one.
    pub member: MemberId,
    /// The member epoch: 0 to join, -1 to leave, -2 for a static member to leave temporarily.
    pub epoch: i32,
    pub instance: Option<Arc<str>>,
    pub rack: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// The rebalance timeout, or -1 if unchanged.
    pub rebalance_timeout_ms: i32,
    pub topics: Option<BTreeSet<Arc<str>>>,
    /// The subscribed topic regex. An empty string clears it.
    pub pattern: Option<Arc<str>>,
    /// The topics that the group's regexes may match. As in Kafka, the member whose heartbeat makes
    /// the group resolve them decides.
    pub visible: crate::topics::TopicFilter,
    pub assignor: Option<Arc<str>>,
    /// The partitions that the member currently owns.
    pub owned: Option<Partitions>,
    /// Whether the client generates its member id (version 1+).
    pub names_itself: bool,
}

impl ConsumerHeartbeat {
    /// Returns true for a full heartbeat, whose response must include the assignment.
    pub fn is_full(&self) -> bool {
        let subscribes = self.topics.is_some() || self.pattern.is_some();
        self.rebalance_timeout_ms != -1 && subscribes && self.owned.is_some()
    }

    /// Runs the validations that do not depend on group state.
    pub fn check(&self) -> Result<(), GroupError> {
        let is_empty = |text: &Option<Arc<str>>| text.as_ref().is_some_and(|text| text.is_empty());
        let needs_id = self.names_itself || !matches!(self.epoch, 0 | STATIC_LEAVE_EPOCH);
        let joins = self.epoch == 0;
        let owns_none = self.owned.as_ref().is_some_and(Partitions::is_empty);
        let reason = match () {
            () if needs_id && self.member.is_empty() => "MemberId can't be empty.",
            () if self.group.is_empty() => "GroupId can't be empty.",
            () if is_empty(&self.instance) => "InstanceId can't be empty.",
            () if is_empty(&self.rack) => "RackId can't be empty.",
            () if joins && self.rebalance_timeout_ms == -1 => {
                "RebalanceTimeoutMs must be provided in first request."
            }
            () if joins && !owns_none => "TopicPartitions must be empty when (re-)joining.",
            () if joins && self.topics.is_none() && self.pattern.is_none() => {
                "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when \
                 (re-)joining."
            }
            () if self.epoch == STATIC_LEAVE_EPOCH && self.instance.is_none() => {
                "InstanceId can't be null."
            }
            () if self.epoch < LEAVE_EPOCH.min(STATIC_LEAVE_EPOCH) => "MemberEpoch is invalid.",
            () => return Ok(()),
        };
        Err(GroupError::InvalidRequest(reason))
    }
}

/// A member in a LeaveGroup request. An admin client may give only the instance id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaver {
    pub member: MemberId,
    pub instance: Option<Arc<str>>,
}

/// An OffsetCommit or TxnOffsetCommit request. Standalone consumers send generation -1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitRequest {
    pub member: MemberRef,
    /// Whether the client supports member epochs (version 9+).
    pub knows_epochs: bool,
    /// `retention_time_ms` of versions 2-4, or `None` to use the broker's retention.
    pub retention_ms: Option<i64>,
    /// The producer of a transactional commit, or `None` for a plain commit.
    pub held_by: Option<TxnProducer>,
    pub offsets: Vec<NewOffset>,
}

impl CommitRequest {
    /// Returns true if consumer and streams groups skip member validation: for an admin commit to
    /// an empty group, and for older transactional producers, which send no member id.
    pub fn is_open_to_all(&self, is_empty: bool) -> bool {
        let member = &self.member;
        let is_anonymous =
            member.generation < 0 && member.member.is_empty() && member.instance.is_none();
        member.generation < 0 && is_empty || is_anonymous && self.held_by.is_some()
    }
}

/// The producer whose transaction an offset commit belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnProducer {
    pub producer: i64,
    pub epoch: i16,
    /// The transactional id.
    pub id: Arc<str>,
    /// Whether the broker must add the offsets partition to the transaction (KIP-890).
    pub joins: bool,
}

/// One offset to be committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewOffset {
    pub place: TopicPartition,
    pub offset: i64,
    /// The leader epoch, or -1 if the client does not know it.
    pub leader_epoch: i32,
    pub metadata: Option<Arc<str>>,
}

/// The response to a `GroupRequest`. Variants are in the same order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupResponse {
    Joined(Box<Joined>),
    Synced(Synced),
    Heartbeat(Result<(), GroupError>),
    Beaten(Result<HeartbeatResult, GroupError>),
    StreamsBeaten(Result<Box<StreamsHeartbeatResult>, GroupError>),
    Left(Result<Vec<Result<(), GroupError>>, GroupError>),
    Committed(Vec<Result<(), GroupError>>),
    Fetched(Result<Vec<Fetched>, GroupError>),
    Described(Result<Described, GroupError>),
    DescribedConsumers(Result<DescribedConsumers, GroupError>),
    DescribedStreams(Result<DescribedStreams, GroupError>),
    Listed(Result<Vec<Listed>, GroupError>),
    /// The response to `Delete` and `Release`.
    Deleted(Result<(), GroupError>),
    Claimed(Result<(), GroupError>),
    OffsetsDeleted(Result<Vec<Result<(), GroupError>>, GroupError>),
}

/// A JoinGroup response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    pub error: Option<GroupError>,
    pub member: MemberId,
    pub generation: i32,
    pub protocol_type: Option<Arc<str>>,
    pub protocol: Option<Arc<str>>,
    pub leader: MemberId,
    pub skip_assignment: bool,
    /// All members of the group. Sent to the leader only.
    pub members: Vec<JoinedMember>,
}

/// A member as listed in the leader's JoinGroup response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinedMember {
    pub member: MemberId,
    pub instance: Option<Arc<str>>,
    pub metadata: Bytes,
}

impl Joined {
    /// Creates an error response.
    pub fn refused(member: &str, error: GroupError) -> Self {
        Self {
            error: Some(error),
            member: member.into(),
            generation: -1,
            protocol_type: None,
            protocol: None,
            leader: "".into(),
            skip_assignment: false,
            members: Vec::new(),
        }
    }
}

/// A SyncGroup response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synced {
    pub error: Option<GroupError>,
    pub protocol_type: Option<Arc<str>>,
    pub protocol: Option<Arc<str>>,
    pub assignment: Bytes,
}

impl Synced {
    pub fn refused(error: GroupError) -> Self {
        Self {
            error: Some(error),
            protocol_type: None,
            protocol: None,
            assignment: Bytes::new(),
        }
    }
}

/// A ConsumerGroupHeartbeat response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatResult {
    pub member: MemberId,
    pub epoch: i32,
    /// The heartbeat interval.
    pub interval_ms: i32,
    /// The member's full assignment, or `None` if unchanged.
    pub assigned: Option<Partitions>,
}

/// One partition of an OffsetFetch response. `offset` is -1 if nothing is committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    pub place: TopicPartition,
    /// Whether an open transaction has a pending offset for this partition.
    pub is_held: bool,
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: Option<Arc<str>>,
}

/// One group of a DescribeGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    pub state: &'static str,
    pub protocol_type: Option<Arc<str>>,
    /// The selected protocol, or `None` unless the group is stable.
    pub protocol: Option<Arc<str>>,
    pub members: Vec<DescribedMember>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    pub member: MemberId,
    pub instance: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// The member's metadata. Like the assignment, it is empty unless the group is stable.
    pub metadata: Bytes,
    pub assignment: Bytes,
}

/// One group of a ConsumerGroupDescribe response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedConsumers {
    pub state: &'static str,
    pub epoch: i32,
    pub target_epoch: i32,
    pub assignor: &'static str,
    pub members: Vec<DescribedConsumer>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedConsumer {
    pub member: MemberId,
    pub profile: Arc<super::consumer::member::Profile>,
    pub epoch: i32,
    pub assigned: Vec<(Uuid, Arc<str>, Vec<i32>)>,
    pub target: Vec<(Uuid, Arc<str>, Vec<i32>)>,
}

/// One group of a ListGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub group: GroupId,
    pub protocol_type: Option<Arc<str>>,
    pub state: &'static str,
    /// The group type: `classic`, `consumer` or `streams`.
    pub kind: &'static str,
}

impl GroupResponse {
    /// Returns the response to send after a write with this result.
    pub(super) fn after_write(self, result: Result<(), GroupError>) -> Self {
        match result {
            Ok(()) => self,
            Err(error) => self.failed(error),
        }
    }

    /// Converts the response to an error after its records failed to be written.
    pub fn failed(self, error: GroupError) -> Self {
        let all = |results: Vec<Result<(), GroupError>>| {
            let fail = |result: Result<(), GroupError>| result.and(Err(error));
            results.into_iter().map(fail).collect()
        };
        match self {
            Self::Joined(joined) => Self::Joined(Box::new(Joined::refused(&joined.member, error))),
            Self::Synced(_) => Self::Synced(Synced::refused(error)),
            Self::Heartbeat(_) => Self::Heartbeat(Err(error)),
            Self::Beaten(_) => Self::Beaten(Err(error)),
            Self::StreamsBeaten(_) => Self::StreamsBeaten(Err(error)),
            Self::Left(_) => Self::Left(Err(error)),
            // Kafka has a dedicated error code for offsets that do not fit in one batch.
            Self::Committed(results) if error == GroupError::RecordTooLarge => {
                Self::Committed(results).failed(GroupError::CommitTooLarge)
            }
            Self::Committed(results) => Self::Committed(all(results)),
            Self::Fetched(_) => Self::Fetched(Err(error)),
            Self::Described(_) => Self::Described(Err(error)),
            Self::DescribedConsumers(_) => Self::DescribedConsumers(Err(error)),
            Self::DescribedStreams(_) => Self::DescribedStreams(Err(error)),
            Self::Listed(_) => Self::Listed(Err(error)),
            Self::Deleted(_) => Self::Deleted(Err(error)),
            Self::Claimed(_) => Self::Claimed(Err(error)),
            Self::OffsetsDeleted(_) => Self::OffsetsDeleted(Err(error)),
        }
    }
}

impl GroupRequest {
    /// Returns the group id, or `None` for ListGroups, which goes to every coordinator.
    pub fn group(&self) -> Option<&GroupId> {
        match self {
            Self::Claim { group } | Self::Release { group } => Some(group),
            Self::Join(request) => Some(&request.group),
            Self::Sync(request) => Some(&request.member.group),
            Self::Heartbeat(request) => Some(&request.group),
            Self::Beat(request) => Some(&request.group),
            Self::StreamsBeat(request) => Some(&request.group),
            Self::Commit(request) => Some(&request.member.group),
            Self::Leave { group, .. }
            | Self::Fetch { group, .. }
            | Self::Describe { group }
            | Self::DescribeConsumers { group }
            | Self::DescribeStreams { group }
            | Self::Delete { group }
            | Self::DeleteOffsets { group, .. } => Some(group),
            Self::List { .. } => None,
        }
    }

    /// Builds the response that rejects the whole request with `error`.
    pub fn refused(&self, error: GroupError) -> GroupResponse {
        match self {
            Self::Join(request) => {
                GroupResponse::Joined(Box::new(Joined::refused(&request.member, error)))
            }
            Self::Sync(_) => GroupResponse::Synced(Synced::refused(error)),
            // A heartbeat cannot be validated during loading. Kafka reports success, and aiokafka
            // treats this error as fatal.
            Self::Heartbeat(_) if error == GroupError::Loading => GroupResponse::Heartbeat(Ok(())),
            Self::Heartbeat(_) => GroupResponse::Heartbeat(Err(error)),
            Self::Beat(_) => GroupResponse::Beaten(Err(error)),
            Self::StreamsBeat(_) => GroupResponse::StreamsBeaten(Err(error)),
            Self::Leave { .. } => GroupResponse::Left(Err(error)),
            Self::Commit(request) => {
                GroupResponse::Committed(vec![Err(error); request.offsets.len()])
            }
            Self::Fetch { .. } => GroupResponse::Fetched(Err(error)),
            Self::Describe { .. } => GroupResponse::Described(Err(error)),
            Self::DescribeConsumers { .. } => GroupResponse::DescribedConsumers(Err(error)),
            Self::DescribeStreams { .. } => GroupResponse::DescribedStreams(Err(error)),
            Self::List { .. } => GroupResponse::Listed(Err(error)),
            Self::Claim { .. } => GroupResponse::Claimed(Err(error)),
            Self::Delete { .. } | Self::Release { .. } => GroupResponse::Deleted(Err(error)),
            Self::DeleteOffsets { .. } => GroupResponse::OffsetsDeleted(Err(error)),
        }
    }
}
