//! Offsets, leader epochs, and the tokens that identify waiting requests.

use thalweg_journal::{Index, Term};

/// The Kafka offset of a record in its partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Offset(pub i64);

impl Offset {
    /// Returns the offset `count` records later.
    pub fn plus(self, count: u32) -> Self {
        Self(self.0 + i64::from(count))
    }
}

impl From<Index> for Offset {
    fn from(index: Index) -> Self {
        Self(index.0)
    }
}

impl From<Offset> for Index {
    fn from(offset: Offset) -> Self {
        Self(offset.0)
    }
}

/// The leader epoch in which a batch was written (KIP-101). Never decreases along a partition.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    serde::Serialize,
    serde::Deserialize,
)]
#[serde(transparent)]
pub struct LeaderEpoch(pub i32);

impl From<Term> for LeaderEpoch {
    fn from(term: Term) -> Self {
        Self(term.0)
    }
}

impl From<LeaderEpoch> for Term {
    fn from(epoch: LeaderEpoch) -> Self {
        Self(epoch.0)
    }
}

/// The caller's id for an append or DeleteRecords that must be durable before its response.
/// Returned in `Settled`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AckToken(pub u64);

/// The caller's id for a fetch session that watches partitions. Returned in `Settled`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatchToken(pub u64);

/// The caller's id for a fetch that waits for data. Returned in `Settled`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FetchToken(pub u64);
