//! One member of a streams group: one thread of a process.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::record::StreamsRecord;
use super::request::Endpoint;
use super::topology::{Task, Tasks};
use crate::context::Context;
use crate::member_timers::MemberTimers;
use crate::modern::assignment::{CurrentAssignment, Report};
use crate::modern::members::GroupMember;
use crate::request::{GroupId, MemberId};

/// Estimated memory of a member, excluding strings and tasks.
const MEMBER_BYTES: usize = 1_024;
/// Estimated memory of an assigned task, including its entry in the owner map.
const TASK_BYTES: usize = 128;

/// The metadata that a streams group member reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    /// `group.instance.id` of a static member.
    pub instance: Option<Arc<str>>,
    pub rack: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// The time allowed for revoking tasks.
    pub rebalance_timeout_ms: i32,
    pub topology_epoch: i32,
    pub process: Arc<str>,
    pub endpoint: Option<Endpoint>,
    pub tags: BTreeMap<Arc<str>, Arc<str>>,
}

impl Profile {
    /// Returns the total length of the variable-size fields.
    pub fn size(&self) -> usize {
        let texts = [&self.instance, &self.rack].into_iter().flatten();
        let host = self.endpoint.as_ref().map(|(host, _)| host);
        let texts = texts.chain(host).map(|text| text.len());
        let tags = self.tags.iter().map(|(key, value)| key.len() + value.len());
        let names = self.client_id.len() + self.client_host.len() + self.process.len();
        names + texts.chain(tags).sum::<usize>()
    }

    /// Returns true if the fields that affect task assignment are equal.
    pub fn is_alike(&self, other: &Self) -> bool {
        self.topology_epoch == other.topology_epoch
            && self.rack == other.rack
            && self.tags == other.tags
            && self.process == other.process
    }
}

/// A set of active and standby tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskSet {
    pub active: Tasks,
    pub standby: Tasks,
}

impl TaskSet {
    pub fn is_empty(&self) -> bool {
        self.active.is_empty() && self.standby.is_empty()
    }

    pub fn len(&self) -> usize {
        self.active.len() + self.standby.len()
    }
}

/// The tasks that a member owns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnedTasks {
    /// The active tasks with their assignment epochs. Commits with an earlier epoch are rejected.
    pub active: BTreeMap<Task, i32>,
    pub standby: Tasks,
}

impl OwnedTasks {
    pub fn is_empty(&self) -> bool {
        self.active.is_empty() && self.standby.is_empty()
    }

    pub fn len(&self) -> usize {
        self.active.len() + self.standby.len()
    }

    pub fn to_task_set(&self) -> TaskSet {
        TaskSet {
            active: self.active.keys().cloned().collect(),
            standby: self.standby.clone(),
        }
    }

    /// Returns true if `other` has exactly the same tasks.
    pub fn equals(&self, other: &TaskSet) -> bool {
        self.active.keys().eq(&other.active) && self.standby == other.standby
    }

    /// Returns true if `some` is a subset of these tasks.
    pub fn includes(&self, some: &TaskSet) -> bool {
        let has = |task| self.active.contains_key(task);
        some.active.iter().all(has) && some.standby.is_subset(&self.standby)
    }

    /// Returns true if `other` has any of these tasks in the same role.
    pub fn overlaps(&self, other: &TaskSet) -> bool {
        let has = |task| self.active.contains_key(task);
        other.active.iter().any(has) || !self.standby.is_disjoint(&other.standby)
    }
}

/// A streams group member's epoch and current assignment.
pub type Current = CurrentAssignment<OwnedTasks>;

impl Current {
    /// Returns the assignment for a response: see `modern::assignment`.
    pub(crate) fn announced(&self) -> TaskSet {
        let mut tasks = self.assigned.to_task_set();
        if self.is_unconfirmed {
            tasks.active.extend(self.revoking.active.keys().cloned());
            // An active task that is being revoked may be assigned as a standby already.
            tasks.standby = &(&tasks.standby | &self.revoking.standby) - &tasks.active;
        }
        tasks
    }

    pub(crate) fn compare(&self, owned: Option<&TaskSet>) -> Report {
        Report::of(owned, |it| self.assigned.equals(it))
    }
}

/// A streams group member: its metadata, current assignment and target assignment.
#[derive(Clone, Debug, Default)]
pub struct Member {
    pub profile: Arc<Profile>,
    pub current: Current,
    pub target: TaskSet,
    /// The changelog offset of each task. Not persisted, because the member reports it
    /// periodically.
    pub offsets: BTreeMap<Task, i64>,
    pub end_offsets: BTreeMap<Task, i64>,
    pub timers: MemberTimers,
}

impl GroupMember for Member {
    type Record = StreamsRecord;
    type Assigned = OwnedTasks;
    const REPLACES_ITSELF: bool = true;

    fn bytes(&self) -> usize {
        let held = self.current.assigned.len() + self.current.revoking.len();
        let offsets = self.offsets.len() + self.end_offsets.len();
        let tasks = held + self.target.len() + offsets;
        MEMBER_BYTES + self.profile.size() + tasks * TASK_BYTES
    }

    fn current(&self) -> &Current {
        &self.current
    }

    fn is_complete(&self) -> bool {
        *self.profile != Profile::default()
    }

    fn instance(&self) -> Option<&Arc<str>> {
        self.profile.instance.as_ref()
    }

    fn client(&self) -> (&Arc<str>, &Arc<str>) {
        (&self.profile.client_id, &self.profile.client_host)
    }

    fn timers(&mut self) -> &mut MemberTimers {
        &mut self.timers
    }

    fn session_timeout_ms(&self, group: &GroupId, cx: &Context<'_>) -> i32 {
        cx.streams.of(group).session_timeout_ms
    }

    fn rebalance_timeout_ms(&self) -> i32 {
        self.profile.rebalance_timeout_ms
    }

    fn records(&self, id: &MemberId) -> [StreamsRecord; 3] {
        [
            StreamsRecord::Member(id.clone(), Some(self.profile.clone())),
            StreamsRecord::Target(id.clone(), Some(self.target.clone())),
            StreamsRecord::Current(id.clone(), Some(self.current.clone())),
        ]
    }

    fn tombstones(id: &MemberId) -> [StreamsRecord; 3] {
        [
            StreamsRecord::Current(id.clone(), None),
            StreamsRecord::Target(id.clone(), None),
            StreamsRecord::Member(id.clone(), None),
        ]
    }

    fn current_record(&self, id: &MemberId, next: Current) -> StreamsRecord {
        StreamsRecord::Current(id.clone(), Some(next))
    }
}
