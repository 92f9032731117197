//! Consumer group records. `record_codec` encodes them.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::assignment_epochs::AssignmentEpochs;
use super::member::{Current, Profile};
use crate::request::MemberId;
use crate::topics::Partitions;

/// One record of a consumer group's state. A `None` value is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsumerRecord {
    Group(Option<GroupEpoch>),
    Member(MemberId, Option<Arc<Profile>>),
    /// The group epoch for which the target assignment was computed.
    TargetEpoch(Option<i32>),
    Target(MemberId, Option<Partitions>),
    Current(MemberId, Option<(Current, AssignmentEpochs)>),
    /// A regular expression and the topics that it matches.
    Pattern(Arc<str>, Option<BTreeSet<Arc<str>>>),
}

/// The group epoch, and a hash of the subscribed topics' metadata and the assignor at that epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupEpoch {
    pub epoch: i32,
    pub topics: i64,
}

impl ConsumerRecord {
    /// Returns the approximate encoded size, excluding the group id.
    pub fn size(&self) -> usize {
        let size_of_set = |value: &Partitions| {
            let topics = value.values();
            topics.map(|numbers| 20 + 4 * numbers.len()).sum::<usize>()
        };
        let names = |value: &BTreeSet<Arc<str>>| value.iter().map(|name| 4 + name.len()).sum();
        match self {
            Self::Group(_) | Self::TargetEpoch(_) => 0,
            Self::Member(id, value) => id.len() + value.as_ref().map_or(0, |value| value.size()),
            Self::Target(id, value) => id.len() + value.as_ref().map_or(0, size_of_set),
            Self::Current(id, value) => {
                let sets = value
                    .iter()
                    .flat_map(|(value, _)| [&value.assigned, &value.revoking]);
                // The assignment epochs take as much as the partitions.
                id.len() + 2 * sets.map(size_of_set).sum::<usize>()
            }
            Self::Pattern(text, value) => text.len() + value.as_ref().map_or(0, names),
        }
    }

    /// Returns true if the record is a tombstone.
    pub fn is_tombstone(&self) -> bool {
        match self {
            Self::Group(value) => value.is_none(),
            Self::Member(_, value) => value.is_none(),
            Self::TargetEpoch(value) => value.is_none(),
            Self::Target(_, value) => value.is_none(),
            Self::Current(_, value) => value.is_none(),
            Self::Pattern(_, value) => value.is_none(),
        }
    }
}
