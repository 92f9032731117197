//! Retention: what is given up. By which clock: `retention_clock`.

use super::error::LogError;
use super::offset::{LeaderEpoch, Offset};
use super::partition::Partition;
use super::partitions::Partitions;
pub use super::retention_clock::{RetentionClock, RetentionTime};
use crate::base::{Span, WallMs, is_planted};
use crate::journal::{Extent, Journal, JournalError, StreamId};

impl Partitions {
    /// Applies retention to the next `count` partitions in turn, and forgets producers that have
    /// been silent too long. Returns how many records were given up. Call it every few seconds, so
    /// that a round takes no longer than `log.retention.check.interval.ms`. Partitions that keep
    /// records for less than that come more often.
    pub fn retain(
        &mut self,
        journal: &mut Journal,
        time: RetentionTime,
        count: usize,
    ) -> Result<u64, LogError> {
        self.drop_streams(journal)?;
        let mut removed = 0;
        for _ in 0..count.min(self.slots.len()) {
            let slot = self.retention_cursor % self.slots.len();
            let Some(records) = self.retain_slot(slot, journal, time)? else {
                // The same partition comes first next time.
                return Ok(removed);
            };
            removed += records;
            self.retention_cursor = slot + 1;
        }
        if count >= self.slots.len() {
            return Ok(removed);
        }
        for _ in 0..count.min(self.brief.len()) {
            removed += self.retain_brief(journal, time)?;
        }
        Ok(removed)
    }

    /// What came in earlier leader epochs than this one had been here for long when the process
    /// started: it has not to wait again.
    pub fn found_old(&mut self, epoch: LeaderEpoch) {
        self.old_epoch = epoch;
    }

    /// The partition is new, or has another configuration.
    pub(super) fn note_brief(&mut self, stream: StreamId) {
        let round = self.settings.retention_check;
        if let Some(partition) = self.find_mut(stream)
            && !partition.is_brief
            && wait_of(partition, round) < round
        {
            partition.is_brief = true;
            self.brief.push_back(stream);
        }
    }

    /// Looks at the next partition that keeps records for a short time.
    fn retain_brief(
        &mut self,
        journal: &mut Journal,
        time: RetentionTime,
    ) -> Result<u64, LogError> {
        let round = self.settings.retention_check;
        let Some(stream) = self.brief.pop_front() else {
            return Ok(0);
        };
        let Some(partition) = self.find_mut(stream) else {
            return Ok(0);
        };
        partition.is_brief = wait_of(partition, round) < round;
        if !partition.is_brief {
            return Ok(0);
        }
        self.brief.push_back(stream);
        let slot = self.place(stream)?;
        Ok(self.retain_slot(slot, journal, time)?.unwrap_or(0))
    }

    /// How many records were given up; None: the journal is too busy for it, or full.
    fn retain_slot(
        &mut self,
        slot: usize,
        journal: &mut Journal,
        time: RetentionTime,
    ) -> Result<Option<u64>, LogError> {
        let Some(partition) = &mut self.slots[slot] else {
            return Ok(Some(0));
        };
        let producers = partition.producers.len();
        let expiration = self.settings.producer_expiration;
        partition.producers.expire(time.ticks, expiration);
        self.producer_count
            .changed(producers, &mut partition.producers);
        // Replicas give up what their leader does: they have other clocks and other segments.
        let is_refused = self.damage.refuses_writes(partition, &self.led);
        if is_refused && !is_planted("a follower trims by itself") {
            return Ok(Some(0));
        }
        if partition.arrivals.is_new()
            && let Some(found) = partition.epochs.before(self.old_epoch, partition.end)
        {
            partition.arrivals.found(found);
        }
        let wait = wait_of(partition, self.settings.retention_check);
        let settled = partition.arrivals.settle(partition.end, wait, time.ticks);
        match retain_one(partition, journal, time.at, settled) {
            Ok(0) => Ok(Some(0)),
            Ok(records) => {
                self.watches.changed(partition.stream);
                Ok(Some(records))
            }
            Err(JournalError::Busy | JournalError::Full) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// How long a record must have been here before its time alone deletes it: the smaller of
/// `retention.ms` and `log.retention.check.interval.ms`.
fn wait_of(partition: &Partition, round: Span) -> Span {
    let kept = partition.config.retention_ms;
    let kept = kept.and_then(|allowed| u64::try_from(allowed).ok());
    kept.map_or(round, |allowed| round.min(Span::millis(allowed)))
}

/// Gives up the oldest parts of a partition, as far as `retention.ms` and `retention.bytes` say.
/// By time only what lies below `settled`.
fn retain_one(
    partition: &mut Partition,
    journal: &mut Journal,
    now: WallMs,
    settled: Offset,
) -> Result<u64, JournalError> {
    if !partition.config.cleanup.delete {
        return Ok(0);
    }
    let before = partition.log_start;
    while let Some((extent, sealed)) = journal.oldest_extent(partition.stream) {
        let kept = journal.stream_bytes(partition.stream).0;
        let end = Offset::from(extent.end);
        // Never what may not be read yet.
        if end > partition.high_watermark || end <= partition.log_start {
            break;
        }
        let is_old = end <= settled && is_too_old(partition, extent, now);
        if !is_old && !is_too_much(partition, extent, sealed, kept) {
            break;
        }
        journal.trim(partition.stream, extent.end)?;
        partition.trim(end);
    }
    trim_open(partition, journal, now, settled)?;
    Ok((partition.log_start.0 - before.0) as u64)
}

/// Gives up the old records of an extent that is still written to. Kafka ends a segment after
/// `segment.ms`; ours ends when it is full, and a slow topic's newest record is always young.
fn trim_open(
    partition: &mut Partition,
    journal: &mut Journal,
    now: WallMs,
    settled: Offset,
) -> Result<(), JournalError> {
    let Some(allowed) = partition.config.retention_ms else {
        return Ok(());
    };
    // Spares the walk through the segment's rows: at most visits nothing has been here long enough.
    if settled <= partition.log_start {
        return Ok(());
    }
    let oldest_kept = now.0.saturating_sub(allowed);
    let Some(end) = journal.old_until(partition.stream, oldest_kept) else {
        return Ok(());
    };
    // Never what may not be read yet.
    let end = Offset::from(end).min(partition.high_watermark).min(settled);
    if end > partition.log_start {
        journal.trim(partition.stream, end.into())?;
        partition.trim(end);
    }
    Ok(())
}

/// Whether an extent goes for its age, with the same rule by which Kafka lets go of a segment: all
/// of it is older than `retention.ms`, and the newest extent goes, too.
fn is_too_old(partition: &Partition, extent: Extent, now: WallMs) -> bool {
    let allowed = partition.config.retention_ms;
    let age = now.0.saturating_sub(extent.time_max);
    // Of a compacted partition nothing may be left there.
    let is_older = |allowed| extent.bytes.0 == 0 || extent.time_max >= 0 && age > allowed;
    allowed.is_some_and(is_older)
}

/// Whether an extent goes for its size, likewise: at least `retention.bytes` remain without it.
fn is_too_much(partition: &Partition, extent: Extent, sealed: bool, kept: u64) -> bool {
    let allowed = partition.config.retention_bytes;
    let remain = kept.saturating_sub(extent.bytes.0);
    sealed && allowed.is_some_and(|allowed| remain >= allowed)
}

#[cfg(test)]
#[path = "retention_tests.rs"]
mod tests;
