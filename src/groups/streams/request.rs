//! Streams group requests and responses, independent of the wire format.

use std::collections::BTreeMap;
use std::sync::Arc;

pub use super::member::{Profile, TaskSet};
use super::topology::{InternalTopic, Task, Tasks, Topology};
use crate::error::GroupError;
use crate::request::{GroupId, MemberId};

/// A StreamsGroupHeartbeat request. Fields that are `None` are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamsHeartbeat {
    pub group: GroupId,
    pub member: MemberId,
    /// The member epoch: 0 to join, -1 to leave, -2 for a static member to leave temporarily.
    pub epoch: i32,
    /// The epoch of the endpoint information that the member last received.
    pub endpoints_epoch: i32,
    pub instance: Option<Arc<str>>,
    pub rack: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// The rebalance timeout, or -1 if unchanged.
    pub rebalance_timeout_ms: i32,
    /// The application's topology, sent only when joining.
    pub topology: Option<Arc<Topology>>,
    /// The tasks that the member owns. `None` unless all task lists are present.
    pub owned: Option<TaskSet>,
    /// Whether only some of the task lists are present, which is invalid.
    pub owns_in_part: bool,
    /// Whether the member reports warm-up tasks, which this broker never assigns.
    pub owns_warmups: bool,
    /// The process id. Members of one process share their state stores.
    pub process: Option<Arc<str>>,
    /// The endpoint for interactive queries.
    pub endpoint: Option<Endpoint>,
    pub tags: Option<BTreeMap<Arc<str>, Arc<str>>>,
    /// The cumulative changelog offset of each task.
    pub offsets: Option<BTreeMap<Task, i64>>,
    pub end_offsets: Option<BTreeMap<Task, i64>>,
    /// Whether the member requests a shutdown of the whole application.
    pub shuts_down: bool,
}

pub type Endpoint = (Arc<str>, u16);

impl StreamsHeartbeat {
    /// Runs the validations that do not depend on group state.
    pub fn check(&self) -> Result<(), GroupError> {
        let is_empty = |text: &Option<Arc<str>>| text.as_ref().is_some_and(|text| text.is_empty());
        let joins = self.epoch == 0;
        let owns_some = self.owns_warmups || self.owned.as_ref().is_some_and(|it| !it.is_empty());
        let reason = match () {
            () if self.member.is_empty() => "MemberId can't be empty.",
            () if self.group.is_empty() => "GroupId can't be empty.",
            () if is_empty(&self.instance) => "InstanceId can't be empty.",
            () if is_empty(&self.rack) => "RackId can't be empty.",
            () if joins && self.rebalance_timeout_ms == -1 => {
                "RebalanceTimeoutMs must be provided in first request."
            }
            () if joins && owns_some => "Tasks must be empty when (re-)joining.",
            () if joins && self.topology.is_none() => {
                "Topology must be non-null when (re-)joining."
            }
            () if self.epoch == -2 && self.instance.is_none() => "InstanceId can't be null.",
            () if self.epoch < -2 => "MemberEpoch is invalid.",
            () if self.owns_in_part => "If one task-type is non-null, all must be non-null.",
            () if !joins && self.topology.is_some() => {
                "Topology can only be provided when (re-)joining."
            }
            () => return self.check_topology(),
        };
        Err(GroupError::InvalidRequest(reason))
    }

    fn check_topology(&self) -> Result<(), GroupError> {
        let subtopologies = self
            .topology
            .iter()
            .flat_map(|it| it.subtopologies.values());
        let mut changelogs = subtopologies.flat_map(|it| &it.changelogs);
        if changelogs.any(|topic| topic.partitions != 0) {
            Err(GroupError::InvalidTopology(
                "Changelog topics must have an undefined partition count.",
            ))
        } else {
            Ok(())
        }
    }
}

/// A StreamsGroupHeartbeat response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsHeartbeatResult {
    pub member: MemberId,
    pub epoch: i32,
    /// The heartbeat interval.
    pub interval_ms: i32,
    /// The interval at which the member must report its task offsets.
    pub offsets_interval_ms: i32,
    pub acceptable_lag: i64,
    pub status: Vec<(Status, String)>,
    /// The member's full task assignment, or `None` if unchanged.
    pub assigned: Option<TaskSet>,
    pub endpoints_epoch: i32,
    /// The partitions by endpoint, or `None` if the member is up to date.
    pub endpoints: Option<Vec<EndpointOf>>,
    /// The internal topics that must be created.
    pub missing: Vec<InternalTopic>,
}

/// A status in a StreamsGroupHeartbeat response, with Kafka's codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The group has a later topology than the member.
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
}

/// An interactive query endpoint and the partitions that it serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointOf {
    pub endpoint: Endpoint,
    pub active: BTreeMap<Arc<str>, Vec<i32>>,
    pub standby: BTreeMap<Arc<str>, Vec<i32>>,
}

/// One group of a StreamsGroupDescribe response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedStreams {
    pub state: &'static str,
    pub epoch: i32,
    pub target_epoch: i32,
    pub assignor: &'static str,
    /// The topology, including the derived partition counts if they are known.
    pub topology: Arc<Topology>,
    pub members: Vec<DescribedMember>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    pub member: MemberId,
    pub profile: Arc<Profile>,
    pub epoch: i32,
    pub offsets: BTreeMap<Task, i64>,
    pub end_offsets: BTreeMap<Task, i64>,
    pub active: Tasks,
    pub standby: Tasks,
    pub target: TaskSet,
}
