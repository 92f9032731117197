//! Queries for retention, compaction and fetches: how large and how old the parts of a stream are,
//! and which can be rewritten.

use thalweg_base::{ByteCount, Span, Ticks, is_planted};

use super::cleaning::merging::SPREAD_MAX;
use super::cleaning::recount::later_parts;
use super::entry::{Index, StreamId};
use super::error::JournalError;
use super::format::group::{Kind, UNIT};
use super::index::catalog::Segment;
use super::index::parts::Part;
use super::index::segment::IndexEntry;
use super::index::streams::Stream;
use super::journal::Journal;
use super::requests::{Extent, Snapshots};
use super::write::pressure::DeadLimit;

/// Trimmed fronts may take 1/10 of the retained payload. Parts are then relocated when about a
/// fifth of them is trimmed, which copies four bytes for each one that it frees.
const TOLERATED_SHARE: u64 = 10;
/// The oldest parts of streams that were written side by side are in this many segments.
const TOLERATED_SEGMENTS: u64 = 2;
/// Moves end 1/20 of the disk below its mark, because a copy is followed by its checkpoints.
const MARK_MARGIN_SHARE: u64 = 20;
/// What no rewrite frees of a sorted file: its two headers, and the unused ends of five pages.
const SORTED_OVERHEAD_BYTES: u64 = 2 * UNIT as u64 + 5 * UNIT as u64 / 2;

/// Whether a part of a stream can be rewritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    Now,
    /// Recovery replays the segment of this or an earlier part until the journal rolls to a new
    /// one.
    Later,
    /// This part or an earlier one is unreadable.
    Never,
}

/// A part of a stream, without its trimmed entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetainedExtent {
    pub extent: Extent,
    /// Whether its size is counted, rather than estimated.
    pub is_exact: bool,
    /// Whether it is in a sealed segment.
    pub is_sealed: bool,
    /// The segment of its newest entries.
    pub segment: u32,
    /// An estimate of the disk space of its entries, with their rows.
    pub stored: ByteCount,
    /// The same for its trimmed entries, if `Journal::reclaim_trimmed` could free them.
    pub trimmed: ByteCount,
}

/// An estimate of when an entry was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// The entry's timestamp, or else the largest timestamp of its part.
    pub time: i64,
    /// A lower bound on the append time: when the entry's segment was opened.
    pub after: Option<Ticks>,
}

impl Journal {
    /// Estimates the most bytes and entries that a read of `stream` from `from` on can return. The
    /// part that holds `from` counts whole; the size of one that was split is itself an estimate.
    pub fn size_from(&self, stream: StreamId, from: Index) -> (ByteCount, usize) {
        let stream = self.writer.catalog.streams.get(stream);
        let parts = stream.map_or(&[][..], |stream| &stream.parts[..]);
        let parts = &parts[parts.partition_point(|part| part.end <= from)..];
        let bytes = parts.iter().map(|part| part.bytes).sum();
        let entries = parts.iter().map(|part| part.rows as usize).sum();
        (ByteCount(bytes), entries)
    }

    /// Returns the retained payload bytes of `stream`, excluding padding and tables.
    pub fn stream_bytes(&self, stream: StreamId) -> ByteCount {
        let stream = self.writer.catalog.streams.get(stream);
        ByteCount(stream.map_or(0, Stream::bytes))
    }

    /// Returns a lower bound on the bytes that `stream` has without its oldest part.
    pub fn bytes_after_oldest_extent(&self, stream: StreamId) -> ByteCount {
        let exact = later_parts(stream, &self.writer.catalog).filter(|part| part.is_exact);
        ByteCount(exact.map(|part| part.bytes).sum())
    }

    /// Returns the parts of `stream`, oldest first. Unlike in `extents`, the size of one that is
    /// partly trimmed is an estimate of what remains.
    pub fn retained_extents(&self, stream: StreamId) -> impl Iterator<Item = RetainedExtent> {
        let stream = self.writer.catalog.streams.get(stream).into_iter();
        let parts = stream.flat_map(|stream| stream.parts.iter().map(|part| (stream.first, part)));
        let totals = self.writer.catalog.totals;
        let row_bytes = totals.row_bytes / totals.live.rows.max(1);
        parts.map(move |(first, part)| {
            let mut extent = part.extent(first);
            let (left, all) = (extent.end.0 - extent.first.0, part.end.0 - part.first.0);
            let retained = |bytes| (u128::from(bytes) * left as u128 / all.max(1) as u128) as u64;
            let stored = part.bytes.saturating_add(u64::from(part.rows) * row_bytes);
            let is_sealed = part.segment != self.writer.open_segment();
            let is_reclaimable = is_sealed && part.spread() <= SPREAD_MAX;
            extent.bytes.0 = retained(part.bytes);
            RetainedExtent {
                extent,
                is_exact: part.is_exact && left == all,
                is_sealed,
                segment: part.segment,
                stored: ByteCount(retained(stored)),
                trimmed: ByteCount((stored - retained(stored)) * u64::from(is_reclaimable)),
            }
        })
    }

    /// Returns a segment below which all were sealed at least `age` ago. Of an earlier process's
    /// segments, it is known only that they were opened before this one `started`.
    pub fn segment_open_before(&self, age: Span, started: Ticks, now: Ticks) -> u32 {
        let mut segments = self.writer.catalog.segments.values().rev();
        let old = segments.find(|it| now.since(it.opened_at.unwrap_or(started)) >= age);
        old.map_or(0, |segment| segment.number)
    }

    /// Returns the bytes that moves may add below the mark of `set_disk_mark`, if it and the free
    /// space are known. Low space counts as the mark, since records are deleted then too.
    pub fn bytes_to_mark(&self) -> Option<ByteCount> {
        let (space, _) = self.disk_space().zip(self.writer.mark_percent)?;
        if is_planted("balancing ignores the marks") {
            return Some(space.total);
        }
        let kept_free = self.writer.free_at_mark().0 + space.total.0 / MARK_MARGIN_SHARE;
        Some(ByteCount(space.usable.0.saturating_sub(kept_free)))
    }

    /// Returns the dead bytes that stay even at the mark, until the entries beside them go.
    pub fn tolerated_dead_bytes(&self) -> ByteCount {
        let totals = self.writer.catalog.totals;
        let limit = DeadLimit::tolerated_bytes(totals.live.payload_bytes(), self.writer.may_sort);
        let overhead = totals.sorted_files * SORTED_OVERHEAD_BYTES;
        ByteCount(limit.max(overhead).min(self.writer.sealed_dead_bytes()))
    }

    /// Returns the sum of `RetainedExtent::trimmed` that is not worth a relocation.
    pub fn tolerated_trimmed_bytes(&self) -> ByteCount {
        let payload_bytes = self.writer.catalog.totals.live.payload_bytes();
        let least = TOLERATED_SEGMENTS * self.writer.settings.segment_bytes.0;
        ByteCount((payload_bytes / TOLERATED_SHARE).max(least))
    }

    /// Has the trimmed fronts of these streams reclaimed, instead of those of the last call. That
    /// needs free space, so it pauses while the disk is full.
    pub fn reclaim_trimmed(&mut self, streams: Vec<StreamId>) {
        self.cleaner.trimmed.streams = streams;
    }

    /// Starts counting the parts that `bytes_after_oldest_extent` leaves out, if there are any.
    pub fn recount(&mut self, stream: StreamId) {
        self.recount.request(stream, &self.writer);
    }

    /// Returns the oldest part of `stream`, and whether it is in a sealed segment.
    pub fn oldest_extent(&self, stream: StreamId) -> Option<(Extent, bool)> {
        let stream = self.writer.catalog.streams.get(stream)?;
        let part = stream.parts.first()?;
        let extent = part.extent(stream.first);
        Some((extent, part.segment != self.writer.open_segment()))
    }

    /// Returns the end of the prefix of `stream` that is older than `time`, if its oldest part is
    /// in the open segment. Such a part may grow for years and never expire as a whole.
    pub fn old_until(&self, stream: StreamId, time: i64) -> Option<Index> {
        let catalog = &self.writer.catalog;
        let stream = catalog.streams.get(stream)?;
        let open = self.writer.open_segment();
        let part = stream.parts.first().filter(|part| part.segment == open)?;
        let index = catalog.segments.get(&open)?.index.as_ref()?;
        let run = index.run_of(stream.id, part.run, stream.first)?;
        Some(index.old_until(run, stream.first, time))
    }

    /// Returns the parts of `stream`, oldest first, each with whether it can be rewritten.
    pub fn extents(&self, stream: StreamId) -> impl Iterator<Item = (Extent, Reach)> {
        let replay_from = self.writer.replay_from();
        let stream = self.writer.catalog.streams.get(stream).into_iter();
        let parts = stream.flat_map(|stream| stream.parts.iter().map(|part| (stream.first, part)));
        let mut reach = Reach::Now;
        parts.map(move |(first, part)| {
            let part_reach = if self.cleaner.is_stuck(part) {
                Reach::Never
            } else if part.segment >= replay_from {
                Reach::Later
            } else {
                Reach::Now
            };
            reach = reach.max(part_reach);
            (part.extent(first), reach)
        })
    }

    /// Returns the end of the last part of `stream` whose segment a restart does not replay.
    pub fn settled_end(&self, stream: StreamId) -> Index {
        let replay_from = self.writer.replay_from();
        let stream = self.writer.catalog.streams.get(stream);
        let last = stream.and_then(|it| it.parts.iter().rfind(|part| part.segment < replay_from));
        last.map_or(Index(0), |part| part.end)
    }

    /// Estimates when the first entry of `stream` at or after `from` was appended.
    pub fn arrival(&self, stream: StreamId, from: Index) -> Option<Arrival> {
        let catalog = &self.writer.catalog;
        let stream = catalog.streams.get(stream)?;
        let next = stream.parts.partition_point(|part| part.end <= from);
        let part = stream.parts.get(next)?;
        let segment = catalog.segments.get(&part.segment)?;
        let row = entry_at(segment, part, stream.id, from).map(|entry| entry.row);
        let time = row.map(|row| row.time_max).filter(|time| *time >= 0);
        // A relocated entry is much older than its segment.
        let is_original = row.is_some_and(|row| row.kind == Kind::Entry);
        Some(Arrival {
            time: time.unwrap_or(part.time_max),
            after: segment.opened_at.filter(|_| is_original),
        })
    }

    /// Exempts `streams` from relocation until the next call, because they are about to be
    /// rewritten.
    pub fn spare(&mut self, streams: Vec<StreamId>) {
        self.cleaner.set_exempt(streams, &self.writer.catalog);
    }

    /// Rolls to a new segment if one is prepared. Returns the number of the sealed segment.
    pub fn end_segment(&mut self) -> Option<u32> {
        let open = self.writer.open_segment();
        self.writer.end_segment();
        (self.writer.open_segment() != open).then_some(open)
    }

    /// Stages the caller's state of `stream` ahead of the next checkpoint, so that recovery sees
    /// it. Without space, the next checkpoint saves it.
    pub fn save_state(&mut self, stream: StreamId, snapshots: &dyn Snapshots) {
        let _ = self.try_save_state(stream, snapshots);
    }

    /// Like `save_state`, for a caller that cannot wait for the next checkpoint.
    ///
    /// # Errors
    /// As `stage`.
    pub fn try_save_state(
        &mut self,
        stream: StreamId,
        snapshots: &dyn Snapshots,
    ) -> Result<(), JournalError> {
        self.writer.stage_state(snapshots, stream)
    }

    /// Like `try_save_state`, but in a new write group, so that the loss of one group cannot hide
    /// how far the stream has advanced.
    ///
    /// # Errors
    /// As `try_save_state`.
    pub fn save_state_in_next_group(
        &mut self,
        stream: StreamId,
        snapshots: &dyn Snapshots,
    ) -> Result<(), JournalError> {
        if self.writer.is_running() {
            self.writer.seal_open_rows();
        }
        self.writer.stage_state(snapshots, stream)
    }

    /// Like `try_save_state`, but also for a stream whose first entry is yet to be staged.
    ///
    /// # Errors
    /// As `try_save_state`.
    pub fn create_and_save_state(
        &mut self,
        stream: StreamId,
        snapshots: &dyn Snapshots,
    ) -> Result<(), JournalError> {
        let open = self.writer.open_segment();
        self.writer.catalog.get_or_create(open, stream);
        self.try_save_state(stream, snapshots)
    }

    /// Returns whether recovery no longer replays the segment, so its entries can be rewritten.
    pub fn is_settled(&self, segment: u32) -> bool {
        segment < self.writer.replay_from()
    }
}

/// Returns the index entry at `from`, or `None` if the segment's index is not in memory.
fn entry_at<'a>(
    segment: &'a Segment,
    part: &Part,
    stream: StreamId,
    from: Index,
) -> Option<&'a IndexEntry> {
    let index = segment.index.as_ref().filter(|_| part.is_plain())?;
    let run = index.run_of(stream, part.run, from)?;
    index.entries.get(index.find(run, from) as usize)
}
