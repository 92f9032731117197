//! Time- and size-based retention. See `retention_clock` for the clock that it uses.

use super::error::LogError;
use super::offset::{LeaderEpoch, Offset};
use super::partition::Partition;
use super::partitions::Partitions;
pub use super::retention_clock::{RetentionClock, RetentionTime};
use super::tiered::RetentionCheck;
use thalweg_base::{Span, Ticks, WallMs};
use thalweg_journal::{Extent, Journal, JournalError, StreamId};

/// The most partitions that one call selects because a disk needs space.
const REQUESTS_SELECTED_MAX: usize = 4_096;

/// A partition as it was when it was selected for retention. Later records and a later time make
/// nothing deletable, because the config may have changed by then.
#[derive(Clone, Copy, Debug)]
pub(super) struct Selected {
    stream: StreamId,
    epoch: LeaderEpoch,
    time: RetentionTime,
    local_start: Offset,
    high_watermark: Offset,
    /// The offset below which records are past their grace period, and can expire by time.
    settled: Offset,
    bytes: u64,
    /// The log start offset that a replica has requested for its disk, or 0.
    requested: Offset,
}

impl Selected {
    /// Returns the bytes of the partition that may have been appended since the selection.
    fn added_bytes(&self, partition: &Partition, journal: &Journal) -> u64 {
        let bytes = journal.stream_bytes(self.stream).0;
        // After a deletion since the selection, any of the bytes may be new.
        if partition.local_start == self.local_start {
            bytes.saturating_sub(self.bytes)
        } else {
            bytes
        }
    }

    fn check_of(
        &self,
        partition: &Partition,
        journal: &Journal,
        space_end: Offset,
    ) -> RetentionCheck {
        let high_watermark = partition.high_watermark.min(self.high_watermark);
        RetentionCheck {
            stream: self.stream,
            config: partition.config.clone(),
            now: self.time.at,
            high_watermark,
            stable_end: partition.last_stable_offset().min(high_watermark),
            settled: self.settled,
            added_bytes: self.added_bytes(partition, journal),
            space_end,
        }
    }
}

impl Partitions {
    /// Applies retention to the next `count` partitions, round-robin, and expires their idle
    /// producers. Returns the number of records deleted. Call every few seconds, so that a round
    /// fits in `log.retention.check.interval.ms`. Partitions with shorter retention are checked
    /// more often.
    pub fn retain(
        &mut self,
        journal: &mut Journal,
        time: RetentionTime,
        count: usize,
    ) -> Result<u64, LogError> {
        let resumed = self.retain_selected(journal, Ticks(u64::MAX))?;
        self.select_for_retention(journal, time, count)?;
        Ok(resumed + self.retain_selected(journal, Ticks(u64::MAX))?)
    }

    /// Does the first half of `retain`, which expires no record. Selects nothing while an earlier
    /// selection waits.
    pub fn select_for_retention(
        &mut self,
        journal: &mut Journal,
        time: RetentionTime,
        count: usize,
    ) -> Result<(), LogError> {
        self.drop_streams(journal)?;
        self.producer_clock.update(time);
        if !self.selected.is_empty() {
            self.expire_producers(time.ticks, count);
            return Ok(());
        }
        for _ in 0..count.min(self.slots.len()) {
            let slot = self.retention_cursor % self.slots.len();
            self.select_slot(slot, journal, time);
            self.retention_cursor = slot + 1;
        }
        if count < self.slots.len() {
            for _ in 0..count.min(self.short_retention.len()) {
                self.select_short(journal, time)?;
            }
        }
        let requested = self.disk_limits.requests.keys().take(REQUESTS_SELECTED_MAX);
        for stream in Vec::from_iter(requested.copied()) {
            match self.slot(stream) {
                Ok(slot) => self.select_slot(slot, journal, time),
                Err(_) => _ = self.disk_limits.requests.remove(&stream),
            }
        }
        Ok(())
    }

    /// Applies their present configs to the partitions that were selected before `confirmed_at`.
    /// Returns the number of records deleted. A busy or full journal leaves the rest selected.
    /// Tiered partitions are left to the caller: see `take_retention_checks`.
    pub fn retain_selected(
        &mut self,
        journal: &mut Journal,
        confirmed_at: Ticks,
    ) -> Result<u64, LogError> {
        let mut removed = 0;
        while let Some(selected) = self.selected.front().copied()
            && selected.time.ticks < confirmed_at
        {
            let slot = self.slot(selected.stream).ok();
            let is_copy = self.is_expiring_copy(selected.stream);
            if let Some(partition) = slot.and_then(|slot| self.slots[slot].as_mut())
                && partition.epoch == selected.epoch
                && !partition.config.is_paused(self.pause_end)
                && (is_copy || !self.damage.refuses_writes(partition, &self.led))
            {
                let committed = selected.high_watermark.min(partition.high_watermark);
                let (now, requested) = (selected.time.at, selected.requested.min(committed));
                let space_end = self.disk_limits.end_of(partition, journal, now, requested);
                if partition.tier_id().is_some() {
                    (self.tiered.checks).push(selected.check_of(partition, journal, space_end));
                    self.selected.pop_front();
                    continue;
                }
                let retained = retain_one(partition, journal, &selected).and_then(|expired| {
                    let early = trim_for_space(partition, journal, space_end)?;
                    self.disk_limits.deleted_records += early;
                    Ok(expired + early)
                });
                match retained {
                    Ok(_) if is_copy && partition.local_start == partition.end => {
                        self.delete(journal, selected.stream)?;
                    }
                    Ok(0) => {}
                    Ok(records) => {
                        self.watches.changed(selected.stream);
                        removed += records;
                    }
                    Err(JournalError::Busy | JournalError::Full) => break,
                    Err(error) => {
                        self.selected.clear();
                        return Err(error.into());
                    }
                }
            }
            self.selected.pop_front();
        }
        Ok(removed)
    }

    /// Expires the idle producers of the next `count` partitions. Call instead of `retain` while no
    /// record may be deleted.
    pub fn expire_producers(&mut self, now: Ticks, count: usize) {
        for _ in 0..count.min(self.slots.len()) {
            let slot = self.retention_cursor % self.slots.len();
            self.expire_producers_in(slot, now);
            self.retention_cursor = slot + 1;
        }
    }

    /// Declares that records of leader epochs before `epoch` arrived long before startup, so that
    /// they need no further grace period.
    pub fn found_old(&mut self, epoch: LeaderEpoch) {
        self.old_epoch = epoch;
    }

    /// Adds a new or reconfigured partition to `short_retention` if it qualifies.
    pub(super) fn note_short_retention(&mut self, stream: StreamId) {
        let round = self.settings.retention_check;
        if let Some(partition) = self.find_mut(stream)
            && !partition.has_short_retention
            && grace_period(partition, round) < round
        {
            partition.has_short_retention = true;
            self.short_retention.push_back(stream);
        }
    }

    /// Selects the next partition with a short retention time.
    fn select_short(&mut self, journal: &mut Journal, time: RetentionTime) -> Result<(), LogError> {
        let round = self.settings.retention_check;
        let Some(stream) = self.short_retention.pop_front() else {
            return Ok(());
        };
        let Some(partition) = self.find_mut(stream) else {
            return Ok(());
        };
        partition.has_short_retention = grace_period(partition, round) < round;
        if !partition.has_short_retention {
            return Ok(());
        }
        self.short_retention.push_back(stream);
        let slot = self.slot(stream)?;
        self.select_slot(slot, journal, time);
        Ok(())
    }

    /// Expires the idle producers of one slot, and selects it if this node may delete its records.
    fn select_slot(&mut self, slot: usize, journal: &mut Journal, time: RetentionTime) {
        if self.expire_producers_in(slot, time.ticks) {
            self.save_producers_in(slot, journal);
        }
        let Some(partition) = &mut self.slots[slot] else {
            return;
        };
        let requested = self.disk_limits.requests.remove(&partition.stream);
        // Followers mirror the leader's log start offset, since their clocks and segments differ.
        let is_copy = self.set_aside.expiring.contains(&partition.stream);
        if !is_copy && self.damage.refuses_writes(partition, &self.led) {
            return;
        }
        if partition.arrivals.is_new()
            && let Some(found) = partition.epochs.before(self.old_epoch, partition.end)
        {
            partition.arrivals.found(found);
        }
        let wait = grace_period(partition, self.settings.retention_check);
        let settled = partition.arrivals.settle(partition.end, wait, time.ticks);
        // A crash may have come between the expiry of a copy's records and its deletion.
        let is_due = is_copy || partition.local_start < partition.high_watermark;
        if partition.config.cleanup.delete && is_due || partition.tier_id().is_some() {
            self.selected.push_back(Selected {
                stream: partition.stream,
                epoch: partition.epoch,
                time,
                local_start: partition.local_start,
                high_watermark: partition.high_watermark,
                settled,
                bytes: journal.stream_bytes(partition.stream).0,
                requested: requested.unwrap_or_default(),
            });
        }
    }
}

/// Returns how long a record must be stored before it can expire by timestamp: the smaller of
/// `retention.ms`, or a tiered partition's local retention, and `log.retention.check.interval.ms`.
fn grace_period(partition: &Partition, round: Span) -> Span {
    let config = &partition.config;
    let local = partition
        .tier_id()
        .and_then(|_| config.local_retention_ms());
    let kept = local.or(config.retention_ms);
    let kept = kept.and_then(|allowed| u64::try_from(allowed).ok());
    kept.map_or(round, |allowed| round.min(Span::millis(allowed)))
}

/// Deletes a partition's oldest extents under `retention.ms` and `retention.bytes`.
fn retain_one(
    partition: &mut Partition,
    journal: &mut Journal,
    selected: &Selected,
) -> Result<u64, JournalError> {
    if !partition.config.cleanup.delete {
        return Ok(0);
    }
    let before = partition.local_start;
    let (now, settled) = (selected.time.at, selected.settled);
    let added = selected.added_bytes(partition, journal);
    while let Some((extent, sealed)) = journal.oldest_extent(partition.stream) {
        let end = Offset::from(extent.end);
        // Never delete above the high watermark.
        if end > partition.high_watermark.min(selected.high_watermark)
            || end <= partition.local_start
        {
            break;
        }
        let config = &partition.config;
        let is_old = |ms| end <= settled && is_too_old(extent, now, ms);
        let mut is_large = |bytes| sealed && exceeds_size(partition.stream, journal, added, bytes);
        let is_due = config.retention_ms.is_some_and(is_old)
            || config.retention_bytes.is_some_and(&mut is_large)
            || (config.joint_limit).is_some_and(|it| is_old(it.ms) && is_large(it.bytes));
        if !is_due {
            break;
        }
        journal.trim(partition.stream, extent.end)?;
        partition.trim(end);
    }
    trim_open(partition, journal, now, settled)?;
    Ok((partition.local_start.0 - before.0) as u64)
}

/// Deletes the records below `end` for a disk that needs the space, and returns their number.
fn trim_for_space(
    partition: &mut Partition,
    journal: &mut Journal,
    end: Offset,
) -> Result<u64, JournalError> {
    if end <= partition.local_start {
        return Ok(0);
    }
    journal.trim(partition.stream, end.into())?;
    let records = end.0.abs_diff(partition.local_start.0);
    partition.trim(end);
    Ok(records)
}

/// Deletes expired records of the extent in the open segment. Kafka rolls after `segment.ms`, but
/// our segments roll only when full, so a slow topic's extent never expires as a whole.
fn trim_open(
    partition: &mut Partition,
    journal: &mut Journal,
    now: WallMs,
    settled: Offset,
) -> Result<(), JournalError> {
    let Some(allowed) = partition.config.retention_ms else {
        return Ok(());
    };
    // Skip the row scan in the common case that no record is past its grace period.
    if settled <= partition.local_start {
        return Ok(());
    }
    let oldest_kept = now.0.saturating_sub(allowed);
    let Some(end) = journal.old_until(partition.stream, oldest_kept) else {
        return Ok(());
    };
    // Never delete above the high watermark.
    let end = Offset::from(end).min(partition.high_watermark).min(settled);
    if end > partition.local_start {
        journal.trim(partition.stream, end.into())?;
        partition.trim(end);
    }
    Ok(())
}

/// Returns whether the whole extent is older than `retention.ms`. As with Kafka's segments, this
/// also applies to the newest one.
fn is_too_old(extent: Extent, now: WallMs, allowed: i64) -> bool {
    let age = now.0.saturating_sub(extent.time_max);
    // Compaction may have emptied the extent. Its size alone may be an estimate.
    let is_empty = extent.bytes.0 == 0 && extent.time_max < 0;
    is_empty || extent.time_max >= 0 && age > allowed
}

/// Returns whether at least `retention.bytes` remain without the oldest extent.
/// The bytes `added` since the selection do not count. Nor do estimated sizes, which the journal
/// recounts for the next check.
fn exceeds_size(stream: StreamId, journal: &mut Journal, added: u64, allowed: u64) -> bool {
    if journal.stream_bytes(stream).0 > allowed {
        journal.recount(stream);
    }
    let remaining = journal.bytes_after_oldest_extent(stream).0;
    remaining.saturating_sub(added) >= allowed
}

#[cfg(test)]
mod tests;
