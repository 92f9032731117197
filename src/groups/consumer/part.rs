//! What one record says of a consumer group. `part_codec` has the bytes.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::assignment_epochs::AssignmentEpochs;
use super::member::{Current, Profile};
use crate::groups::ask::MemberId;
use crate::groups::topics::Partitions;

/// One part of a group's state. None stands for what is gone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    Group(Option<GroupEpoch>),
    Member(MemberId, Option<Arc<Profile>>),
    /// The group's epoch for which partitions were given out.
    TargetEpoch(Option<i32>),
    Target(MemberId, Option<Partitions>),
    Current(MemberId, Option<(Current, AssignmentEpochs)>),
    /// A regular expression, and the topics that it stands for.
    Pattern(Arc<str>, Option<BTreeSet<Arc<str>>>),
}

/// The group's epoch, and a checksum of the topics for which it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupEpoch {
    pub epoch: i32,
    pub topics: i64,
}

impl Part {
    /// How long the record is besides its group's name, roughly.
    pub fn size(&self) -> usize {
        let share = |own: &Partitions| {
            let topics = own.values();
            topics.map(|numbers| 20 + 4 * numbers.len()).sum::<usize>()
        };
        let names = |own: &BTreeSet<Arc<str>>| own.iter().map(|name| 4 + name.len()).sum();
        match self {
            Self::Group(_) | Self::TargetEpoch(_) => 0,
            Self::Member(id, own) => id.len() + own.as_ref().map_or(0, |own| own.size()),
            Self::Target(id, own) => id.len() + own.as_ref().map_or(0, share),
            Self::Current(id, own) => {
                let shares = own
                    .iter()
                    .flat_map(|(own, _)| [&own.assigned, &own.revoking]);
                // The assignment epochs take as much as the partitions.
                id.len() + 2 * shares.map(share).sum::<usize>()
            }
            Self::Pattern(text, own) => text.len() + own.as_ref().map_or(0, names),
        }
    }

    /// True if it takes something away.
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
