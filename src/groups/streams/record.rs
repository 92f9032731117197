//! Streams group records. `record_codec` encodes them.

use std::sync::Arc;

use super::member::{Current, Profile, TaskSet};
use super::topology::{Task, Topology};
use crate::request::MemberId;

/// One record of a streams group's state. A `None` value is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamsRecord {
    Group(Option<GroupEpoch>),
    Topology(Option<Arc<Topology>>),
    Member(MemberId, Option<Arc<Profile>>),
    TargetEpoch(Option<TargetEpoch>),
    Target(MemberId, Option<TaskSet>),
    Current(MemberId, Option<Current>),
}

/// The group epoch, and the assignment inputs other than the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupEpoch {
    pub epoch: i32,
    /// A hash of the metadata of the topology's topics.
    pub topics: i64,
    /// The topology epoch that was validated against the topics, or -1.
    pub validated: i32,
    /// The number of standby replicas per stateful task.
    pub standbys: i32,
}

impl Default for GroupEpoch {
    /// Returns the epoch of a group that has never had a member.
    fn default() -> Self {
        Self {
            epoch: 1,
            topics: 0,
            validated: -1,
            standbys: -1,
        }
    }
}

/// The epoch of the target assignment and its Unix time in milliseconds. Time 0 allows an immediate
/// reassignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetEpoch {
    pub epoch: i32,
    pub at: i64,
}

impl Default for TargetEpoch {
    fn default() -> Self {
        Self { epoch: 1, at: 0 }
    }
}

/// Estimates the encoded size of sorted tasks, counting each subtopology id once.
fn size_of_tasks<'a>(tasks: impl Iterator<Item = &'a Task>) -> usize {
    let (mut size, mut last) = (0, None);
    for (subtopology, _) in tasks {
        if last.replace(subtopology) != Some(subtopology) {
            size += 16 + subtopology.len();
        }
        size += 8;
    }
    size
}

impl StreamsRecord {
    /// Returns the approximate encoded size, excluding the group id.
    pub fn size(&self) -> usize {
        match self {
            Self::Group(_) | Self::TargetEpoch(_) => 64,
            Self::Topology(value) => value.as_ref().map_or(0, |value| value.bytes()),
            Self::Member(id, value) => {
                id.len() + value.as_ref().map_or(0, |value| 64 + value.size())
            }
            Self::Target(id, value) => {
                let tasks = value
                    .iter()
                    .flat_map(|value| value.active.iter().chain(&value.standby));
                id.len() + size_of_tasks(tasks)
            }
            Self::Current(id, value) => {
                let held = value
                    .iter()
                    .flat_map(|value| [&value.assigned, &value.revoking]);
                let tasks = held.flat_map(|held| held.active.keys().chain(&held.standby));
                id.len() + size_of_tasks(tasks)
            }
        }
    }

    /// Returns true if the record is a tombstone.
    pub fn is_tombstone(&self) -> bool {
        match self {
            Self::Group(value) => value.is_none(),
            Self::Topology(value) => value.is_none(),
            Self::Member(_, value) => value.is_none(),
            Self::TargetEpoch(value) => value.is_none(),
            Self::Target(_, value) => value.is_none(),
            Self::Current(_, value) => value.is_none(),
        }
    }
}
