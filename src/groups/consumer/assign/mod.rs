//! Server-side assignors: pure functions of the subscriptions and the previous assignment.
//!
//! `uniform` balances partition counts and is sticky. `range` gives a member the same partitions of
//! every topic, for joins of co-partitioned topics.

mod chains;
mod range;
mod uniform;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use crate::topics::Partitions;

/// The assignors of this broker, by Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    Uniform,
    Range,
}

impl Assignor {
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    /// Returns each member's assignment, in the order of `members`. Every partition of a subscribed
    /// topic is assigned once. `counts` holds the partition count of each such topic.
    pub fn assign(
        self,
        members: &[Subscriber<'_>],
        counts: &BTreeMap<Uuid, u32>,
    ) -> Vec<Partitions> {
        match self {
            Self::Uniform => uniform::assign(members, counts),
            Self::Range => range::assign(members, counts),
        }
    }
}

/// A member as input to an assignor.
#[derive(Clone, Debug)]
pub struct Subscriber<'a> {
    /// The existing topics subscribed to. Members with equal subscriptions share the set.
    pub topics: Arc<BTreeSet<Uuid>>,
    /// The member's previous target assignment.
    pub held: &'a Partitions,
}

/// Returns the indexes of each topic's subscribers.
fn subscribers_by_topic(members: &[Subscriber<'_>]) -> BTreeMap<Uuid, Vec<usize>> {
    let mut by_topic = BTreeMap::<Uuid, Vec<usize>>::new();
    for (index, member) in members.iter().enumerate() {
        for topic in member.topics.iter() {
            by_topic.entry(*topic).or_default().push(index);
        }
    }
    by_topic
}

#[cfg(test)]
mod tests;
