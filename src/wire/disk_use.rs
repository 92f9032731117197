//! What a node's journals use their disks for, and what makes its reads or writes fail.
//!
//! A DescribeLogDirs request with the empty tagged field `DISK_USE` gets a `DiskReport` in that
//! field, as JSON. Earlier releases ignore the field.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use thalweg_base::ByteCount;

/// The bytes of the journals' files, by cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DiskUse {
    pub batches_bytes: u64,
    pub index_bytes: u64,
    pub dead_bytes: u64,
    pub spare_bytes: u64,
}

/// The tagged field of the response, for all shards of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DiskReport {
    pub used: DiskUse,
    /// Whether a shard refuses records for lack of space.
    pub is_full: bool,
    /// The node's other faults.
    pub faults: Vec<Fault>,
    /// `None` from release 0.6.0.
    pub follower_lags: Option<FollowerLags>,
}

/// How far the followers of a node's partitions are behind, by broker id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowerLags(pub BTreeMap<i32, FollowerLag>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowerLag {
    /// A lower bound on the age of the oldest write that the follower has not confirmed.
    pub ms: u64,
    /// Whether it is not sent the new records of some partition yet. It may then lack much more
    /// than `ms` says, because a new leader counts from its election.
    pub is_catching_up: bool,
}

impl FollowerLags {
    /// Keeps the worse lag of each follower.
    pub fn merge(&mut self, other: &Self) {
        for (broker, lag) in &other.0 {
            let known = self.0.entry(*broker).or_default();
            *known = known.worse(*lag);
        }
    }
}

impl FollowerLag {
    #[must_use]
    pub fn worse(self, other: Self) -> Self {
        Self {
            ms: self.ms.max(other.ms),
            is_catching_up: self.is_catching_up || other.is_catching_up,
        }
    }
}

/// A reason why reads or writes fail on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Fault {
    /// A name for scripts. It is a text, so that a later release can add one.
    pub reason: String,
    /// Completes the sentence "node 1".
    pub message: String,
    pub remedy: String,
}

impl Fault {
    pub fn new(reason: &str, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            reason: reason.to_owned(),
            message: message.into(),
            remedy: remedy.into(),
        }
    }
}

impl DiskUse {
    /// The gauge that has each shard's bytes, with one of `KINDS` as the label `kind`.
    pub const METRIC: &str = "thalweg_journal_disk_bytes";
    pub const KINDS: [&str; 4] = ["batches", "index", "dead", "spare"];

    /// Takes the bytes in the order of `KINDS`.
    pub fn of([batches_bytes, index_bytes, dead_bytes, spare_bytes]: [u64; 4]) -> Self {
        Self {
            batches_bytes,
            index_bytes,
            dead_bytes,
            spare_bytes,
        }
    }

    /// Builds the figures from the bytes of each of `KINDS`, unless one is unknown.
    pub fn from_kinds(bytes_of: impl Fn(&str) -> Option<u64>) -> Option<Self> {
        let [batches, index, dead, spare] = Self::KINDS.map(bytes_of);
        Some(Self::of([batches?, index?, dead?, spare?]))
    }

    /// Returns the bytes in the order of `KINDS`.
    pub fn bytes(self) -> [u64; 4] {
        [
            self.batches_bytes,
            self.index_bytes,
            self.dead_bytes,
            self.spare_bytes,
        ]
    }

    pub fn total(self) -> ByteCount {
        ByteCount(self.bytes().into_iter().fold(0, u64::saturating_add))
    }

    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        let mut sums = self.bytes();
        for (sum, more) in sums.iter_mut().zip(other.bytes()) {
            *sum = sum.saturating_add(more);
        }
        Self::of(sums)
    }
}
