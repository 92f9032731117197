//! The reads of a fetch at each shard that owns some of its partitions.

use smallvec::SmallVec;

use crate::message::FetchPart;
use thalweg_base::ShardId;
use thalweg_base::limits::FETCH_PARTITIONS_PER_TURN_MAX;

/// A smaller `max_bytes` is not divided, and so is filled in request order, as in Kafka.
const DIVIDED_BYTES_MIN: usize = 128 << 10;

/// The share of an owner that has very few of a fetch's partitions.
const SHARE_BYTES_MIN: usize = 16 << 10;

/// The owners of a fetch's partitions, ordered by shard.
#[derive(Debug, Default)]
pub struct Owners(Vec<(ShardId, OwnerFetch)>);

/// The part of a fetch that one shard serves.
#[derive(Debug, Default)]
pub struct OwnerFetch {
    /// The partitions to read from this shard. With watches, only those not yet requested.
    pub parts: Vec<FetchPart>,
    /// The number of `parts` already requested from the shard.
    sent: usize,
    /// The partitions that all owners read together with its next slice, or 0 if it reads alone.
    round_parts: usize,
    /// The partitions of the last slice if it had only a share of `max_bytes`. After its results,
    /// those of them that the share has cut off.
    pub limited: Vec<FetchPart>,
    /// Whether the next slice consists of `limited`.
    is_repeating: bool,
    /// Whether the shard gets a read even without partitions: see `poll_owners`.
    pub is_polled: bool,
    /// Whether a read is outstanding.
    pub is_reading: bool,
    /// The part of `FetchCall::reserved` for the shard's outstanding read.
    pub reserved: usize,
    /// Whether the shard has registered a wait and will send `Woken`.
    pub waits: bool,
    /// Whether `Woken` arrived before all reads had finished, because a commit overtook them.
    pub woken_early: bool,
}

impl Owners {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = &(ShardId, OwnerFetch)> {
        self.0.iter()
    }

    pub fn values(&self) -> impl Iterator<Item = &OwnerFetch> {
        self.0.iter().map(|(_, state)| state)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut OwnerFetch> {
        self.0.iter_mut().map(|(_, state)| state)
    }

    pub fn get_mut(&mut self, owner: ShardId) -> Option<&mut OwnerFetch> {
        let position = self.0.binary_search_by_key(&owner, |it| it.0).ok()?;
        Some(&mut self.0[position].1)
    }

    #[inline]
    pub fn get_or_insert(&mut self, owner: ShardId) -> &mut OwnerFetch {
        let position = self.0.binary_search_by_key(&owner, |it| it.0);
        let position = position.unwrap_or_else(|position| {
            self.0.insert(position, (owner, OwnerFetch::default()));
            position
        });
        &mut self.0[position].1
    }

    /// Returns the owner of the first partition that a share has cut off. Its next slice repeats
    /// such reads, with all that is left of `max_bytes`.
    pub fn begin_repeat(&mut self) -> Option<ShardId> {
        let limited = self.0.iter_mut().filter(|it| !it.1.limited.is_empty());
        let (owner, state) = limited.min_by_key(|it| it.1.limited[0].place)?;
        state.is_repeating = true;
        Some(*owner)
    }

    /// Returns the owners that have partitions to read. They divide what is left of `max_bytes`.
    pub fn begin_round(&mut self) -> SmallVec<ShardId, 8> {
        let round_parts = self.values().map(OwnerFetch::slice_length).sum();
        let mut readers = SmallVec::new();
        for (owner, state) in self.0.iter_mut().filter(|it| it.1.has_unsent()) {
            state.round_parts = round_parts;
            readers.push(*owner);
        }
        readers
    }
}

impl OwnerFetch {
    /// Returns true if some partitions have not been requested from this shard yet.
    pub fn has_unsent(&self) -> bool {
        self.sent < self.parts.len() || self.is_polled
    }

    /// Returns the next partitions to request. Watched ones are removed from `parts`, because only
    /// those that change are read again.
    pub fn next_slice(&mut self, is_watched: bool) -> Vec<FetchPart> {
        self.is_polled = false;
        let limited = std::mem::take(&mut self.limited);
        if std::mem::take(&mut self.is_repeating) {
            return limited;
        }
        let length = self.slice_length();
        if !is_watched {
            self.sent += length;
            self.parts[self.sent - length..self.sent].to_vec()
        } else if length == self.parts.len() {
            std::mem::take(&mut self.parts)
        } else {
            self.parts.drain(..length).collect()
        }
    }

    /// Returns how many of `bytes` the slice `reads` may take.
    pub fn take_share(&mut self, bytes: usize, reads: &[FetchPart]) -> usize {
        let round_parts = std::mem::take(&mut self.round_parts);
        if round_parts <= reads.len() || bytes < DIVIDED_BYTES_MIN {
            return bytes;
        }
        self.limited = reads.to_vec();
        (bytes * reads.len() / round_parts).max(SHARE_BYTES_MIN)
    }

    fn slice_length(&self) -> usize {
        (self.parts.len() - self.sent).min(FETCH_PARTITIONS_PER_TURN_MAX)
    }

    /// Rewinds, so that all partitions are requested from this shard again.
    pub fn rewind(&mut self) {
        self.sent = 0;
        self.woken_early = false;
    }
}
