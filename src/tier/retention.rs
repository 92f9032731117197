//! Which records of a tiered partition are to move, and which have expired. Both decisions follow
//! from a `RetentionCheck`, so the confirmation of the config and the pause of cleanup apply.

use std::ops::Range;

use super::index::RemoteIndex;
use super::tiering::{Context, Tiering, state_of};
use thalweg_base::{Span, is_planted};
use thalweg_journal::{Extent, Index, Journal, StreamId};
use thalweg_log::{Offset, RetentionCheck};

/// A timestamp that is further ahead counts as past the local retention. Its record would otherwise
/// keep all later ones on the disk (KAFKA-20609).
const AHEAD_MS_MAX: i64 = 3_600_000;

/// Local records expire in at most this many steps per `retention.ms`, since each costs a marker.
const LOCAL_EXPIRIES_MAX: u64 = 10;

/// The smallest object that is moved early because the disk is nearly full.
const LOW_SPACE_OBJECT_BYTES: u64 = 1 << 20;

/// The records of a partition that are past their local retention, and stable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DueMove {
    pub until: Offset,
    /// Whether they move even if they do not fill an object.
    pub is_forced: bool,
}

/// Adjacent records that expire together: an object, or a part of the journal.
struct Unit {
    end: Offset,
    time_max: i64,
    /// The bytes that count against `retention.bytes`.
    bytes: u64,
    /// False in the open segment, whose records never expire by size.
    is_sealed: bool,
}

impl Tiering {
    /// Starts the moves and the deletions of the partitions that retention has just checked.
    pub fn apply_retention(&mut self, context: &mut Context<'_>) {
        for check in context.log.take_retention_checks() {
            if self.lead(check.stream, context.log) {
                self.check_expiry(&check, context);
                self.check_move(&check, context);
            }
        }
    }

    fn check_expiry(&mut self, check: &RetentionCheck, context: &mut Context<'_>) {
        let partition = state_of(&mut self.partitions, check.stream);
        let empty = RemoteIndex::default();
        let (index, expired_at) = match partition.loaded() {
            Some(loaded) => (&loaded.index, loaded.expired_at),
            None if partition.local_start == Offset(0) => (&empty, None),
            None => return self.request_load(check.stream, false, context.now),
        };
        let retention_ms = check.config.retention_ms.map_or(0, i64::unsigned_abs);
        let interval = Span(retention_ms.saturating_mul(Span::millis(1).0 / LOCAL_EXPIRIES_MAX));
        let is_too_soon = expired_at.is_some_and(|at| context.now.since(at) < interval);
        // The timestamps of missing records are unknown, but they were stored before the load.
        let missing = partition.loaded().filter(|it| {
            let waited_ms = context.now.since(it.loaded_at).0 / Span::millis(1).0;
            it.uncovered > 0 && waited_ms <= retention_ms
        });
        let missing = missing.and_then(|it| it.index.uncovered().next());
        let old_end_max = missing.map_or(check.settled, |it| it.start.min(check.settled));
        let end = expired_end(check, index, context.journal, (old_end_max, !is_too_soon));
        // An earlier leader may have stopped between its marker and the deletion of the objects.
        if end > index.start() || index.has_obsolete() {
            self.expire(check, end, context.now);
        }
    }

    fn check_move(&mut self, check: &RetentionCheck, context: &Context<'_>) {
        let partition = state_of(&mut self.partitions, check.stream);
        let (past_end, is_forced) = past_local_retention(check, context.journal);
        let is_forced = is_forced || check.space_end > partition.local_start.max(past_end);
        let past_end = past_end.max(check.space_end);
        let until = match is_planted("open transactions are moved") {
            true => past_end.min(check.high_watermark),
            false => past_end.min(check.stable_end),
        };
        let is_due = |end| end > partition.local_start && !check.config.tier.is_copy_disabled;
        // Partitions that each wait for a full object could fill the disk together.
        let (journal, due) = (&*context.journal, partition.local_start..until);
        let is_forced = is_forced
            || journal.lacks_space_for_rewrites()
            || journal.is_space_low()
                && local_bytes_in(journal, check.stream, due) >= LOW_SPACE_OBJECT_BYTES;
        partition.due = is_due(until).then_some(DueMove { until, is_forced });
        if !is_due(past_end.min(check.high_watermark)) {
            partition.held_since = None;
        } else if !is_due(until) {
            partition.held_since.get_or_insert(context.now);
        }
        self.queue_move(check.stream);
    }
}

/// Returns the end of the expired records, or else the log start. A missing range expires with the
/// records after it. Records expire by time only below `old_end_max`, and local ones only if
/// `expires_local`.
fn expired_end(
    check: &RetentionCheck,
    index: &RemoteIndex,
    journal: &mut Journal,
    (old_end_max, expires_local): (Offset, bool),
) -> Offset {
    let (config, stream, mut end) = (&check.config, check.stream, index.start());
    if !config.cleanup.delete {
        return end;
    }
    let size_limit = (config.retention_bytes).or(config.joint_limit.map(|it| it.bytes));
    if size_limit.is_some_and(|limit| index.bytes() + journal.stream_bytes(stream).0 > limit) {
        journal.recount(stream);
    }
    let remote = index.spans_from(end).map(|span| Unit {
        end: span.end,
        time_max: span.object.time_max,
        bytes: span.counted_bytes(),
        is_sealed: true,
    });
    let local = || {
        journal.retained_extents(stream).map(|it| Unit {
            end: it.extent.end.into(),
            time_max: it.extent.time_max,
            bytes: it.extent.bytes.0 * u64::from(it.is_exact),
            is_sealed: it.is_sealed,
        })
    };
    let mut remaining = index.bytes() + local().map(|unit| unit.bytes).sum::<u64>();
    let may_be_old = |end: Offset| end <= old_end_max && (expires_local || end <= index.end());
    for unit in remote.chain(local()) {
        remaining -= unit.bytes;
        let is_old = |ms| may_be_old(unit.end) && check.now.0.saturating_sub(unit.time_max) > ms;
        let is_large =
            |limit| unit.is_sealed && remaining.saturating_sub(check.added_bytes) >= limit;
        let has_expired = config.retention_ms.is_some_and(is_old)
            || config.retention_bytes.is_some_and(is_large)
            || (config.joint_limit).is_some_and(|it| is_old(it.ms) && is_large(it.bytes));
        if !has_expired || unit.end > check.high_watermark {
            break;
        }
        end = unit.end;
    }
    // The open segment of a slow topic never expires as a whole.
    let has_remote = index.spans_from(end).next().is_some();
    let retention_ms = config.retention_ms.filter(|_| expires_local && !has_remote);
    let old = retention_ms.and_then(|ms| journal.old_until(stream, check.now.0.saturating_sub(ms)));
    let old = old.map(|it| Offset::from(it).min(check.high_watermark).min(old_end_max));
    old.filter(|old| *old > index.end())
        .map_or(end, |old| old.max(end))
}

/// Returns the end of the local records that are past the local retention, and whether they move
/// even if they do not fill an object.
fn past_local_retention(check: &RetentionCheck, journal: &Journal) -> (Offset, bool) {
    let (config, stream) = (&check.config, check.stream);
    let by_size = (config.local_retention_bytes()).map(|limit| excess_end(journal, stream, limit));
    let by_size = by_size.unwrap_or_default();
    let Some(ms) = config.local_retention_ms() else {
        return (by_size, false);
    };
    let cutoff = check.now.0.saturating_sub(ms);
    let is_past = |time| time < cutoff || time > check.now.0.saturating_add(AHEAD_MS_MAX);
    let by_time = prefix_end(journal, stream, is_past).min(check.settled);
    let is_overdue = |time| time < cutoff.saturating_sub(config.segment_ms);
    let is_forced =
        by_time >= check.high_watermark || prefix_end(journal, stream, is_overdue) > Offset(0);
    (by_time.max(by_size), is_forced)
}

/// Returns the end of the local records whose timestamps all pass `is_past`, or 0 if the first does
/// not. Within a part of the journal it assumes that timestamps increase. Where they do not,
/// records only move sooner or later than configured.
fn prefix_end(journal: &Journal, stream: StreamId, is_past: impl Fn(i64) -> bool) -> Offset {
    let mut end = Offset(0);
    for extent in journal.retained_extents(stream).map(|it| it.extent) {
        if is_past(extent.time_max) {
            end = extent.end.into();
            continue;
        }
        let (mut low, mut high, mut probe) = (extent.first, extent.end, extent.first);
        while low < high {
            let mut found = None;
            journal.peek(stream, probe, |head| {
                found = Some(head);
                false
            });
            match found.filter(|head| is_past(head.time_max)) {
                Some(head) => low = head.end().min(high),
                None => high = probe,
            }
            probe = Index(low.0 + (high.0 - low.0) / 2);
        }
        return if low > extent.first { low.into() } else { end };
    }
    end
}

/// Estimates the offset from which the partition has `limit` local bytes, or returns 0 if it has
/// no more than that.
fn excess_end(journal: &Journal, stream: StreamId, limit: u64) -> Offset {
    let extents = || journal.retained_extents(stream).map(|it| it.extent);
    let bytes: u64 = extents().map(|extent| extent.bytes.0).sum();
    let (mut excess, mut end) = (bytes.saturating_sub(limit), Offset(0));
    for extent in extents().take_while(|_| bytes > limit) {
        if extent.bytes.0 > excess {
            let offsets = scale(offsets_of(extent), excess, extent.bytes.0);
            return Offset(extent.first.0 + offsets.cast_signed());
        }
        (excess, end) = (excess - extent.bytes.0, extent.end.into());
    }
    end
}

/// Estimates the bytes of the local records with these offsets.
pub(super) fn local_bytes_in(journal: &Journal, stream: StreamId, offsets: Range<Offset>) -> u64 {
    let extents = journal.retained_extents(stream).map(|it| it.extent);
    let extents = extents.take_while(|extent| extent.first.0 < offsets.end.0);
    let bytes_in = |extent: Extent| {
        let common = extent.end.0.min(offsets.end.0) - extent.first.0.max(offsets.start.0);
        scale(
            extent.bytes.0,
            common.max(0).cast_unsigned(),
            offsets_of(extent),
        )
    };
    extents.map(bytes_in).sum()
}

fn offsets_of(extent: Extent) -> u64 {
    (extent.end.0 - extent.first.0).cast_unsigned()
}

/// Returns `value * part / whole`, without an overflow.
fn scale(value: u64, part: u64, whole: u64) -> u64 {
    (u128::from(value) * u128::from(part) / u128::from(whole.max(1))) as u64
}
