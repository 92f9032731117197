//! What the log knows of tiered partitions, whose records below the local start are in an object
//! store. The crate `tier` moves and deletes them, and reports the log start offset here.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use super::config::TopicConfig;
use super::error::LogError;
use super::offset::{LeaderEpoch, Offset};
use super::partition::Partition;
use super::partitions::{Partitions, partition_at};
use super::set_aside::CopyId;
use super::streams::StreamMap;
use super::tier_config::TierId;
use super::transactions::Aborted;
use thalweg_base::{WallMs, is_planted};
use thalweg_journal::{Journal, StreamId};

/// The log start offset that clients are told. It has its own type because no client may take a
/// tiered partition's local start for it (KAFKA-15351).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogStart(Offset);

/// An uninterrupted time in which this shard leads a tiered partition. What the leader knows about
/// the partition's objects holds only within it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Leadership {
    /// Distinguishes two in the same leader epoch, as after a move between shards.
    pub number: u64,
    pub stream: StreamId,
    pub id: TierId,
    pub epoch: LeaderEpoch,
}

/// A tiered partition that retention has selected, and whose config is confirmed since.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RetentionCheck {
    pub stream: StreamId,
    pub config: Arc<TopicConfig>,
    /// The retention clock at the selection.
    pub now: WallMs,
    /// The high watermark at the selection. Later records are neither moved nor deleted.
    pub high_watermark: Offset,
    /// The last stable offset, but at most `high_watermark`.
    pub stable_end: Offset,
    /// The offset below which records are past their grace period.
    pub settled: Offset,
    /// The local bytes that may have been appended since the selection.
    pub added_bytes: u64,
    /// The offset below which a replica's disk has no space for the records.
    pub space_end: Offset,
}

/// The tiered partitions of a shard.
#[derive(Debug, Default)]
pub(super) struct Tiered {
    /// The partitions that are tiered, and those that were until `forget_untiered`.
    streams: BTreeSet<StreamId>,
    /// The latest leadership of each partition, and its log start offset once that is loaded.
    leaderships: StreamMap<(Leadership, Option<Offset>)>,
    last_number: u64,
    pub checks: Vec<RetentionCheck>,
}

impl LogStart {
    const UNKNOWN: Self = Self(Offset(-1));

    /// Returns the offset, or `None` on a follower, or until the leader has listed the objects.
    pub fn known(self) -> Option<Offset> {
        (self != Self::UNKNOWN).then_some(self.0)
    }

    /// Returns the value for a response, which is -1 if it is unknown.
    #[inline]
    pub fn reported(self) -> Offset {
        self.0
    }
}

impl Partition {
    /// Returns the prefix of the partition's objects. A copy that is set aside shares its topic's
    /// config, but is never tiered.
    #[inline]
    pub fn tier_id(&self) -> Option<TierId> {
        (self.config.tier.id).filter(|_| CopyId::of(self.stream).is_none())
    }

    fn is_led_as(&self, leadership: &Leadership) -> bool {
        self.epoch == leadership.epoch && self.tier_id() == Some(leadership.id)
    }
}

impl Tiered {
    #[inline(always)]
    pub fn log_start(&self, partition: &Partition) -> LogStart {
        if partition.config.tier.id.is_none() {
            return LogStart(partition.local_start);
        }
        self.tiered_log_start(partition)
    }

    #[cold]
    fn tiered_log_start(&self, partition: &Partition) -> LogStart {
        let is_all_local = partition.local_start == Offset(0) || partition.tier_id().is_none();
        if is_all_local || is_planted("the local start is reported") {
            return LogStart(partition.local_start);
        }
        let latest = self.leaderships.get(&partition.stream);
        let current = latest.filter(|(leadership, _)| partition.is_led_as(leadership));
        (current.and_then(|(_, start)| *start)).map_or(LogStart::UNKNOWN, LogStart)
    }

    pub fn end_leadership(&mut self, stream: StreamId) {
        self.leaderships.remove(&stream);
    }
}

impl Partitions {
    pub fn is_tiered(&self, stream: StreamId) -> bool {
        self.find(stream).is_some_and(|it| it.tier_id().is_some())
    }

    /// Returns the log start offset, or `None` if the partition is not here.
    pub fn log_start(&self, stream: StreamId) -> Option<LogStart> {
        Some(self.tiered.log_start(self.find(stream)?))
    }

    /// Returns the first offset in the journal, or `None` if the partition is not here.
    pub fn local_start(&self, stream: StreamId) -> Option<Offset> {
        Some(self.find(stream)?.local_start)
    }

    /// Returns up to `count` partitions from `first` on that are tiered, or recently were.
    pub fn tiered_from(&self, first: StreamId, count: usize) -> Vec<StreamId> {
        Vec::from_iter(self.tiered.streams.range(first..).take(count).copied())
    }

    /// Removes a partition from `tiered_from` if it is gone or no longer tiered.
    pub fn forget_untiered(&mut self, stream: StreamId) {
        if !self.is_tiered(stream) {
            self.tiered.streams.remove(&stream);
        }
    }

    /// Adds a new or reconfigured partition to `tiered_from` if it is tiered.
    pub(super) fn note_tiered(&mut self, stream: StreamId) {
        if self.is_tiered(stream) {
            self.tiered.streams.insert(stream);
        }
    }

    /// Begins a leadership with an unknown log start offset. Returns `None` unless the partition is
    /// tiered and accepts writes here.
    pub fn begin_leadership(&mut self, stream: StreamId) -> Option<Leadership> {
        let partition = self.find(stream)?;
        if self.damage.refuses_writes(partition, &self.led) {
            return None;
        }
        let leadership = Leadership {
            number: self.tiered.last_number + 1,
            stream,
            id: partition.tier_id()?,
            epoch: partition.epoch,
        };
        self.tiered.last_number = leadership.number;
        self.tiered.leaderships.insert(stream, (leadership, None));
        Some(leadership)
    }

    /// Makes the log start offset unknown until the next leadership has loaded it.
    pub fn end_leadership(&mut self, stream: StreamId) {
        self.tiered.end_leadership(stream);
    }

    /// Returns whether the leadership lasts, and the partition accepts writes.
    pub fn is_current(&self, leadership: &Leadership) -> bool {
        let latest = self.tiered.leaderships.get(&leadership.stream);
        latest.is_some_and(|(it, _)| it == leadership)
            && self.find(leadership.stream).is_some_and(|partition| {
                partition.is_led_as(leadership) && !self.damage.refuses_writes(partition, &self.led)
            })
    }

    /// Sets the log start offset of a current leadership.
    pub fn set_log_start(&mut self, journal: &mut Journal, leadership: &Leadership, start: Offset) {
        assert!(self.is_current(leadership), "{leadership:?} has ended");
        let stream = leadership.stream;
        (self.tiered.leaderships).insert(stream, (*leadership, Some(start)));
        journal.note_change(stream);
        self.wake_readers(stream);
    }

    /// Makes the fetches that wait for the partition read it again.
    pub fn wake_readers(&mut self, stream: StreamId) {
        self.waiters.wake_all(stream);
        self.watches.changed(stream);
    }

    /// Deletes the local records below `end`, which the leader has uploaded.
    ///
    /// # Errors
    /// `NotLeader` if the leadership has ended, `EndNotKnown` while the high watermark is lower, or
    /// the journal's error.
    pub fn trim_uploaded(
        &mut self,
        journal: &mut Journal,
        leadership: &Leadership,
        end: Offset,
    ) -> Result<(), LogError> {
        if !self.is_current(leadership) {
            return Err(LogError::NotLeader);
        }
        let slot = self.slot(leadership.stream)?;
        let partition = partition_at(&mut self.slots, slot);
        if end > partition.high_watermark {
            return Err(LogError::EndNotKnown);
        }
        if end > partition.local_start {
            journal.trim(partition.stream, end.into())?;
            partition.trim(end);
        }
        Ok(())
    }

    /// Returns the aborted transactions that overlap `offsets`, sorted by first offset.
    pub fn aborted_in(&self, stream: StreamId, offsets: Range<Offset>) -> Vec<Aborted> {
        let transactions = self.find(stream).and_then(|it| it.transactions.as_ref());
        transactions.map_or_else(Vec::new, |it| it.aborted_in(offsets.start, offsets.end))
    }

    /// Returns the tiered partitions that `retain_selected` has left to the caller.
    pub fn take_retention_checks(&mut self) -> Vec<RetentionCheck> {
        std::mem::take(&mut self.tiered.checks)
    }
}
