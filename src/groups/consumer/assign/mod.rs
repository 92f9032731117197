//! Who is given which partitions. Plain functions of who reads what, and of who has what already.
//!
//! `uniform` keeps shares equal and moves few partitions; `range` gives each member the same
//! numbers of every topic, for those who join topics.

mod chains;
mod range;
mod uniform;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use crate::groups::topics::Partitions;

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
        Self::ALL.into_iter().find(|own| own.name() == name)
    }

    /// The shares of the members, in the same order. Each partition of a topic that anybody reads
    /// is in one of them. `counts` has the number of partitions of every such topic.
    pub fn assign(self, readers: &[Reader<'_>], counts: &BTreeMap<Uuid, u32>) -> Vec<Partitions> {
        match self {
            Self::Uniform => uniform::assign(readers, counts),
            Self::Range => range::assign(readers, counts),
        }
    }
}

/// A member that partitions are given to.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    /// The topics that it reads and that exist. Members with one subscription share it.
    pub topics: Arc<BTreeSet<Uuid>>,
    /// What was given to it before.
    pub held: &'a Partitions,
}

/// For each topic the places of its readers.
fn readers_of(readers: &[Reader<'_>]) -> BTreeMap<Uuid, Vec<usize>> {
    let mut by_topic = BTreeMap::<Uuid, Vec<usize>>::new();
    for (place, reader) in readers.iter().enumerate() {
        for topic in reader.topics.iter() {
            by_topic.entry(*topic).or_default().push(place);
        }
    }
    by_topic
}

#[cfg(test)]
mod tests;
