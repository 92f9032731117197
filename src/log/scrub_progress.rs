//! How far the scrub for a move has read each partition. The position belongs to the partition, so
//! it outlasts the leader epochs of its replica set.

use super::damage::{Damage, RepairStatus};
use super::offset::Offset;
use super::partition::Partition;
use super::partitions::Partitions;
use super::replicated::SetId;
use thalweg_base::Ticks;
use thalweg_journal::{ScrubRange, StreamId};

impl Damage {
    /// Makes the scrub of a move read a damaged range again, because the table could not take it.
    pub fn note_unlisted(&mut self, stream: StreamId, first: Offset, end: Offset) {
        self.unlisted.insert(stream);
        if let Some(until) = self.scrubbed.get_mut(&stream) {
            *until = first.min(*until);
        }
        let forgotten = self.ends_at_start.entry(stream).or_default();
        *forgotten = end.max(*forgotten);
    }
}

impl Partitions {
    /// Returns the log end offset of each partition in the set that has records left to scrub.
    pub fn unscrubbed_ends(&self, set: SetId) -> impl Iterator<Item = (StreamId, Offset)> {
        let unscrubbed = self
            .members(set)
            .filter(|it| self.scrubbed_until(it) < it.end);
        unscrubbed.map(|it| (it.stream, it.end))
    }

    /// Returns what is left to scrub of the partition below `end`.
    pub fn unscrubbed_below(&self, stream: StreamId, end: Offset) -> Option<ScrubRange> {
        let partition = self.find(stream)?;
        let (from, until) = (
            self.scrubbed_until(partition).into(),
            end.min(partition.end).into(),
        );
        (from < until).then_some(ScrubRange {
            stream,
            from,
            until,
        })
    }

    /// Advances the partition's position by a range that was read, if that continues it.
    pub fn note_scrubbed(&mut self, range: ScrubRange) {
        let known = self.find(range.stream).map(|it| self.scrubbed_until(it));
        // The range may have that damage, and is then read again.
        let known = known.filter(|_| !self.damage.unlisted.remove(&range.stream));
        if known.is_some_and(|known| (range.from..range.until).contains(&known.into())) {
            self.damage
                .scrubbed
                .insert(range.stream, range.until.into());
        }
    }

    /// Forgets the positions of the partitions in all other sets, so a later move reads them again.
    pub fn keep_scrubbed_in(&mut self, is_kept: impl Fn(SetId) -> bool) {
        let mut scrubbed = std::mem::take(&mut self.damage.scrubbed);
        scrubbed.retain(|stream, _| self.set_of(*stream).is_some_and(&is_kept));
        self.damage.scrubbed = scrubbed;
    }

    /// Makes the next attempt to repair the set's gaps due at once.
    pub fn retry_gaps(&mut self, set: SetId) {
        let mut ranges = std::mem::take(&mut self.damage.ranges);
        for ((stream, _), range) in &mut ranges {
            if range.status == RepairStatus::Gap && self.set_of(*stream) == Some(set) {
                range.retry_at = Ticks(0);
            }
        }
        self.damage.ranges = ranges;
    }

    /// Makes the next attempt to repair each of the shard's gaps due at once.
    pub fn retry_all_gaps(&mut self) {
        for range in self.damage.ranges.values_mut() {
            if range.status == RepairStatus::Gap {
                range.retry_at = Ticks(0);
            }
        }
    }

    /// Returns whether this replica may be unable to read a record in `from..until`.
    pub fn has_damage_in(&self, stream: StreamId, (from, until): (Offset, Offset)) -> bool {
        let mut ranges = self.damage.ranges_of(stream);
        self.damage.unlisted.contains(&stream)
            || ranges.any(|it| !it.is_intact() && it.first < until && from < it.end)
    }

    /// Returns true until the attempts that `retry_gaps` has made due have ended.
    pub fn has_gaps_to_retry(&self, set: SetId) -> bool {
        self.damage.ranges.iter().any(|((stream, _), range)| {
            (range.status, range.retry_at) == (RepairStatus::Gap, Ticks(0))
                && self.set_of(*stream) == Some(set)
        })
    }

    fn scrubbed_until(&self, partition: &Partition) -> Offset {
        let known = self.damage.scrubbed.get(&partition.stream).copied();
        known.unwrap_or_default().max(partition.local_start)
    }
}
