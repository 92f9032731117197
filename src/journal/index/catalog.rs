//! The catalog of streams and segments. Staging and recovery update it in the same way, one row at
//! a time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

use crate::entry::{Index, Sequence, StreamId};
use crate::format::group::{Kind, Row};
use crate::format::pages::{Footer, PAGES_PER_READ, PageBatch, PageId, RunId};
use crate::format::sorted::SortedHeader;
use thalweg_base::{ByteCount, Ticks};
use thalweg_runtime::FileId;

use super::changes::StreamChanges;
use super::parts::{Change, NONE, Part};
use super::segment::SegmentIndex;
use super::streams::{Stream, Streams};
use super::totals::{Live, Totals, indexed_row_bytes};

/// A segment of which less than 1/16 is live is left to the cleaner, which prevents tiny files.
const SORTED_SHARE_MIN: u64 = 16;

/// One segment of the journal.
#[derive(Debug)]
pub struct Segment {
    pub number: u32,
    pub file: FileId,
    /// The end position of the last known write group, or the length of a sorted file.
    pub used: u32,
    /// The segment's first write group.
    pub first: Sequence,
    /// When the segment was opened, or `None` if an earlier process opened it.
    pub opened_at: Option<Ticks>,
    /// Bytes of payloads and rows that streams still retain in this segment.
    pub live_bytes: u64,
    pub live_rows: u64,
    /// The number of live stream parts in this segment.
    pub parts: u32,
    /// The number of live parts that are folded and also span other segments.
    pub folded: u32,
    /// The number of streams whose recovery starts in this segment (`Stream::saved_in`).
    pub saved: u32,
    /// The in-memory index, unless evicted. A sorted file has one only if its footer is damaged.
    pub index: Option<SegmentIndex>,
    /// The on-disk index, once it is durable.
    pub footer: Option<Footer>,
    /// Whether the footer was unreadable and the index was rebuilt from the groups.
    pub footer_bad: bool,
    /// Whether the rebuilt index lacks rows that could not be read.
    pub has_holes: bool,
    /// The number of reads in flight.
    pub readers: u32,
    /// The write group that must be durable before this empty segment is freed.
    pub emptied: Option<Sequence>,
    /// The header of the segment's file, if that is a sorted one.
    pub sorted: Option<SortedHeader>,
    pub sort: SortState,
}

/// What the sorter remembers about a segment. None of it is stored.
#[derive(Clone, Copy, Debug, Default)]
pub struct SortState {
    /// The live bytes have stayed near `steady_bytes` since this time.
    pub steady_since: Ticks,
    pub steady_bytes: u64,
    /// The live bytes with which the segment was not scattered enough to be sorted.
    pub declined: Option<u64>,
    pub measured: Option<Measured>,
    /// When to try again after the segment could not be read.
    pub retry_at: Option<Ticks>,
    /// Whether the file may hold entries that the catalog does not know.
    pub is_quarantined: bool,
    /// Whether new reads wait, because the file is about to be replaced.
    pub is_switching: bool,
}

/// The length of a segment's sorted file, as the sorter has computed it from the footer.
#[derive(Clone, Copy, Debug)]
pub struct Measured {
    pub length: u64,
    /// The segment's counters at that time.
    pub live: Live,
}

impl Segment {
    pub fn new(number: u32, file: FileId) -> Self {
        Self {
            number,
            file,
            used: 0,
            first: Sequence(0),
            opened_at: None,
            live_bytes: 0,
            live_rows: 0,
            parts: 0,
            folded: 0,
            saved: 0,
            index: Some(SegmentIndex::default()),
            footer: None,
            footer_bad: false,
            has_holes: false,
            readers: 0,
            emptied: None,
            sorted: None,
            sort: SortState::default(),
        }
    }

    /// Returns the footer, unless it is known to be damaged.
    pub fn good_footer(&self) -> Option<Footer> {
        self.footer.filter(|_| !self.footer_bad)
    }

    /// Returns the length of the segment's file.
    pub fn file_bytes(&self, segment_bytes: ByteCount) -> u64 {
        self.sorted
            .map_or(segment_bytes.0, |header| header.length.into())
    }

    /// Returns whether the sorter, rather than the cleaner, can reclaim the segment's dead bytes.
    /// `large_states` is `Writer::large_state_bytes`.
    pub fn is_sortable(&self, segment_bytes: ByteCount, large_states: u64) -> bool {
        let is_damaged =
            self.footer_bad || self.sort.is_quarantined || self.sort.retry_at.is_some();
        // The cleaner takes only files that are at most half live.
        let is_dense = 2 * self.live_bytes > self.file_bytes(segment_bytes);
        let is_sparse = !is_dense && self.live_bytes < segment_bytes.0 / SORTED_SHARE_MIN;
        // The cleaner stages the states of all folded streams, which may exceed the file it frees.
        let is_costly = self.folded > 0 && large_states >= self.file_bytes(segment_bytes);
        !is_damaged && (!is_sparse || is_costly)
    }

    /// Returns the byte range of footer pages. Attempts alternate between a sorted file's footers.
    pub fn range_of_pages(&self, pages: Range<u32>, attempt: u32) -> Range<u32> {
        let copy = self
            .sorted
            .map(|header| header.footers()[attempt as usize % 2]);
        let footer = copy.or(self.footer).expect("only a footer has pages");
        footer.page_at(pages.start)..footer.page_at(pages.end)
    }
}

/// The position at which the next write group is appended.
#[derive(Clone, Copy, Debug)]
pub struct Tail {
    pub segment: u32,
    pub file: FileId,
    pub at: u32,
    pub sequence: Sequence,
    pub previous_sum: u32,
}

/// The files that are never reused or deleted (`recovery::quarantine`), each with the number of its
/// segment, or 0 if it has none.
pub type Quarantined = BTreeMap<FileId, u32>;

/// The in-memory map of all streams and segments.
#[derive(Debug, Default)]
pub struct Catalog {
    pub streams: Streams,
    /// The segments by number, oldest first.
    pub segments: BTreeMap<u32, Segment>,
    pub totals: Totals,
    pub quarantined: Quarantined,
    /// The highest number of a file that may still hold a freed segment, or 0 if there is none.
    pub freed_file_max: u32,
    /// Whether a segment may have become empty since the last sweep.
    pub sweep_due: bool,
    /// The limit on parts per stream. Unlimited during recovery, whose rows refer to unfolded
    /// parts.
    pub parts_max: usize,
    /// The segments being cleaned: no part is folded over them.
    pub cleaned: Option<RangeInclusive<u32>>,
    /// Streams that exceed `parts_max` and could not be folded.
    pub fragmented: BTreeSet<StreamId>,
    /// Streams with a truncated folded part, whose last segment is unknown (`Stream::unresolved`).
    pub unresolved: BTreeSet<StreamId>,
    /// Memory that the indexes of sealed segments take.
    pub index_bytes: u64,
    /// `None` until metrics have asked for changes.
    pub changes: Option<Box<StreamChanges>>,
    /// The number of segments that scans have visited.
    #[cfg(test)]
    pub scanned: usize,
}

impl Catalog {
    pub fn new() -> Self {
        Self {
            parts_max: usize::MAX,
            ..Self::default()
        }
    }

    /// Adds a row just staged in the open segment to the segment's index, and applies it to its
    /// stream.
    pub fn add_row(&mut self, segment: u32, row: &Row, at: u32) {
        let stream = self.streams.get(row.stream);
        let last = stream.map_or(NONE, |stream| stream.last_run(segment, row.kind));
        let run = self.index_mut(segment).push(*row, at, last);
        self.apply_row(segment, row, run);
        self.note_change(row.stream);
        if row.kind.is_data()
            && let Some(stream) = self.streams.get_mut(row.stream)
        {
            stream.set_last_run(segment, row.kind, run);
        } else if row.kind == Kind::Truncate {
            self.truncate_runs(segment, row);
        }
    }

    #[inline]
    pub fn note_change(&mut self, stream: StreamId) {
        if let Some(changes) = &mut self.changes {
            changes.note(stream);
        }
    }

    /// Truncates the stream's runs in the open segment, so that new rows can extend them.
    fn truncate_runs(&mut self, segment: u32, row: &Row) {
        let Some(stream) = self.streams.get_mut(row.stream) else {
            return;
        };
        let index = self.segments.get_mut(&segment);
        let Some(index) = index.and_then(|segment| segment.index.as_mut()) else {
            return;
        };
        for kind in [Kind::Entry, Kind::Moved] {
            let last = index.truncate(stream.last_run(segment, kind), row.first);
            stream.set_last_run(segment, kind, last);
            if let Some(run) = index.runs.get(last as usize)
                && run.end == row.first
            {
                // This is the last remaining entry, and later entries may not have a lower term.
                stream.term = index.entries[run.tail as usize].row.term;
            }
        }
    }

    /// Restores each stream's last run after recovery indexed the segment, so new rows can extend
    /// it.
    pub fn resume_runs(&mut self, segment: u32) {
        let index = self.segments.get(&segment);
        let Some(index) = index.and_then(|segment| segment.index.as_ref()) else {
            return;
        };
        for (number, run) in index.runs.iter().enumerate() {
            if let Some(head) = index.entries.get(run.head as usize)
                && let Some(stream) = self.streams.get_mut(run.stream)
            {
                stream.set_last_run(segment, head.row.kind, number as u32);
            }
        }
    }

    /// Applies a row in `run` of `segment` to its stream and to the segment counters.
    pub fn apply_row(&mut self, segment: u32, row: &Row, run: u32) {
        match row.kind {
            Kind::Entry => {
                let stream = self.get_or_create(segment, row.stream);
                let change = stream.append(row, RunId { segment, run });
                self.change(change);
                if change.parts > 0 {
                    self.note_part(row.stream);
                }
            }
            Kind::Moved => {
                let changed = counters(&mut self.segments, &mut self.totals, &mut self.sweep_due);
                if let Some(stream) = self.streams.get_mut(row.stream) {
                    let run_id = RunId { segment, run };
                    stream.relocate(row, run_id, changed);
                    self.note_part(row.stream);
                }
            }
            Kind::Trim => {
                self.get_or_create(segment, row.stream);
                let changed = counters(&mut self.segments, &mut self.totals, &mut self.sweep_due);
                if let Some(stream) = self.streams.get_mut(row.stream) {
                    stream.trim(row.first, changed);
                }
            }
            Kind::Truncate => {
                let changed = counters(&mut self.segments, &mut self.totals, &mut self.sweep_due);
                if let Some(stream) = self.streams.get_mut(row.stream) {
                    stream.truncate(row.first, segment, changed);
                    self.note_unresolved(row.stream);
                    self.recount_last_part(row.stream);
                }
            }
            Kind::Drop => {
                let Some(mut stream) = self.streams.remove(row.stream) else {
                    return;
                };
                self.totals.state_bytes -= u64::from(stream.state_bytes);
                if let Some(segment) = self.segments.get_mut(&stream.saved_in) {
                    segment.saved = segment.saved.saturating_sub(1);
                }
                let changed = counters(&mut self.segments, &mut self.totals, &mut self.sweep_due);
                stream.trim(stream.end, changed);
            }
            Kind::Checkpoint => {
                self.mark_saved(row.stream, segment);
                self.set_state_length(row.stream, row.length);
            }
            Kind::Segments => {}
        }
    }

    /// Replaces the estimated size of a truncated part with the exact one, if its index is in
    /// memory.
    fn recount_last_part(&mut self, stream: StreamId) -> Option<()> {
        let (part, earlier) = self.streams.get(stream)?.parts.split_last()?;
        let index = self.segments.get(&part.segment)?.index.as_ref()?;
        let run = index.runs.get(part.run as usize)?;
        if !part.is_plain() || (run.stream, run.first) != (stream, part.first) {
            return None;
        }
        let mut exact = part.clone();
        (exact.bytes, exact.rows) = index.size_below(run, part.end)?;
        exact.is_exact = true;
        self.replace(stream, earlier.len(), vec![exact]);
        Some(())
    }

    /// Adds the stream to `unresolved` if it has a truncated folded part.
    pub fn note_unresolved(&mut self, stream: StreamId) {
        let known = self.streams.get(stream);
        if known.and_then(Stream::unresolved).is_some() {
            self.unresolved.insert(stream);
        }
    }

    /// Folds a stream that may have gained a part, or marks it as fragmented if that fails.
    fn note_part(&mut self, stream: StreamId) {
        if !self.fold(stream) {
            self.fragmented.insert(stream);
        }
    }

    /// Folds old parts of a stream that exceeds `parts_max`. Returns false if it still does.
    pub fn fold(&mut self, stream: StreamId) -> bool {
        let Some(stream) = self.streams.get_mut(stream) else {
            return true;
        };
        if stream.parts.len() <= self.parts_max {
            return true;
        }
        let (segments, cleaned) = (&self.segments, &self.cleaned);
        let is_settled = |number: u32| {
            let there = segments.get(&number).is_some_and(|it| it.footer.is_some());
            there && !cleaned.as_ref().is_some_and(|it| it.contains(&number))
        };
        let mut changes = Vec::new();
        stream.fold(self.parts_max, is_settled, |change| changes.push(change));
        let is_folded = stream.parts.len() <= self.parts_max;
        for change in changes {
            self.change(change);
        }
        is_folded
    }

    /// Replaces one part of the stream with the pieces that it was split into.
    pub fn replace(&mut self, stream: StreamId, number: usize, pieces: Vec<Part>) {
        self.note_change(stream);
        let changed = counters(&mut self.segments, &mut self.totals, &mut self.sweep_due);
        if let Some(stream) = self.streams.get_mut(stream) {
            stream.replace(number, pieces, changed);
        }
    }

    /// Returns the stream, creating it if needed. Recovery of a new stream starts in `segment`.
    pub fn get_or_create(&mut self, segment: u32, stream: StreamId) -> &mut Stream {
        if let Some(slot) = self.streams.slot(stream) {
            return self.streams.get_or_create_at(slot, stream);
        }
        self.streams.get_or_create(stream);
        self.mark_saved(stream, segment);
        self.streams.get_or_create(stream)
    }

    /// Records that recovery of `stream` now starts in `segment`.
    pub fn mark_saved(&mut self, stream: StreamId, segment: u32) {
        let Some(stream) = self.streams.get_mut(stream) else {
            return;
        };
        let before = std::mem::replace(&mut stream.saved_in, segment);
        if let Some(segment) = self.segments.get_mut(&before) {
            segment.saved = segment.saved.saturating_sub(1);
        }
        if let Some(segment) = self.segments.get_mut(&segment) {
            segment.saved += 1;
        }
    }

    /// Returns the first segment that recovery would replay if everything staged were durable.
    /// That segment never moves back, so the search begins at `earlier`, an earlier result.
    pub fn replay_from(&self, earlier: u32) -> Option<u32> {
        debug_assert!(self.segments.range(..earlier).all(|(_, it)| it.saved == 0));
        let mut later = self.segments.range(earlier..).map(|(_, segment)| segment);
        let needed = later.find(|segment| segment.saved > 0);
        let newest = self.segments.values().next_back();
        needed.or(newest).map(|segment| segment.number)
    }

    pub fn change(&mut self, change: Change) {
        counters(&mut self.segments, &mut self.totals, &mut self.sweep_due)(change);
    }

    /// Installs an index that was rebuilt from the segment's groups because its footer is
    /// unreadable.
    pub fn set_rebuilt_index(&mut self, number: u32, index: SegmentIndex, is_whole: bool) {
        if let Some(segment) = self.segments.get_mut(&number) {
            let replaced = segment.index.as_ref().map_or(0, SegmentIndex::memory_bytes);
            self.index_bytes = self.index_bytes.saturating_sub(replaced) + index.memory_bytes();
            segment.footer_bad = true;
            segment.has_holes = !is_whole;
            segment.index = Some(index);
        }
    }

    /// Replaces a segment's file, and drops the index with the old file's positions.
    pub fn switch_to_sorted(&mut self, header: SortedHeader) {
        let segment = self.segments.get_mut(&header.segment);
        let segment = segment.expect("the segment is pinned");
        self.totals.remove_file(segment.sorted, segment.live_rows);
        segment.footer_bad = false;
        segment.has_holes = false;
        segment.file = header.file;
        segment.used = header.length;
        segment.footer = Some(header.footer);
        segment.sorted = Some(header);
        self.totals.add_file(segment.sorted, segment.live_rows);
        self.drop_index(header.segment);
    }

    /// Returns whether `stream` may retain any of `indexes` in `segment`.
    pub fn holds(&self, stream: StreamId, indexes: Range<Index>, segment: u32) -> bool {
        let Some(stream) = self.streams.get(stream) else {
            return false;
        };
        let from = indexes.start.max(stream.first);
        let later = &stream.parts[stream.parts.partition_point(|part| part.end <= from)..];
        let mut overlapping = later.iter().take_while(|part| part.first < indexes.end);
        from < indexes.end && overlapping.any(|part| part.is_in(segment))
    }

    /// Returns the batch in which a footer page is read. In a sorted file, a page of runs comes
    /// without the rows of other streams.
    pub fn batch_of(&self, id: PageId) -> PageBatch {
        let segment = &self.segments[&id.segment];
        let footer = segment.footer.expect("only a footer has pages");
        let end = if segment.sorted.is_some() && id.page < footer.run_pages() {
            footer.run_pages()
        } else {
            footer.pages()
        };
        let start = id.page / PAGES_PER_READ * PAGES_PER_READ;
        PageBatch::new(id.segment, start..end.min(start + PAGES_PER_READ))
    }

    /// Returns the segment of the entry at `index`, or the oldest one of its folded part.
    pub fn segment_at(&self, stream: StreamId, index: Index) -> Option<&Segment> {
        let stream = self.streams.get(stream)?;
        self.segments
            .get(&stream.parts[stream.part_at(index)?].lowest())
    }

    /// Returns a segment that is open or pinned.
    pub fn segment_mut(&mut self, number: u32) -> &mut Segment {
        self.segments.get_mut(&number).expect("the segment exists")
    }

    /// Evicts a segment's in-memory index if it has a valid footer.
    pub fn drop_index(&mut self, number: u32) {
        let segment = self.segments.get_mut(&number);
        let saved = segment.filter(|segment| segment.good_footer().is_some());
        if let Some(index) = saved.and_then(|segment| segment.index.take()) {
            self.index_bytes = self.index_bytes.saturating_sub(index.memory_bytes());
        }
    }

    /// Removes a segment that is no longer needed.
    pub fn remove_segment(&mut self, number: u32) -> Option<Segment> {
        let segment = self.segments.remove(&number)?;
        self.totals.remove_file(segment.sorted, segment.live_rows);
        let index = segment.index.as_ref().map_or(0, SegmentIndex::memory_bytes);
        self.index_bytes = self.index_bytes.saturating_sub(index);
        Some(segment)
    }

    /// Returns the index of a segment, which must be in memory.
    pub fn index_mut(&mut self, segment: u32) -> &mut SegmentIndex {
        self.segments
            .get_mut(&segment)
            .and_then(|segment| segment.index.as_mut())
            .expect("an open segment has its index in memory")
    }
}

/// Returns a function that applies a change to its segment's counters and to the totals, and sets
/// `sweep_due` if the segment is then empty.
fn counters(
    segments: &mut BTreeMap<u32, Segment>,
    totals: &mut Totals,
    sweep_due: &mut bool,
) -> impl FnMut(Change) {
    |change| {
        // A segment lost to damage has no counters.
        let Some(segment) = segments.get_mut(&change.segment) else {
            return;
        };
        totals.live.apply(change);
        let row_bytes = (change.rows).saturating_mul(indexed_row_bytes(&segment.sorted) as i64);
        totals.row_bytes = totals.row_bytes.saturating_add_signed(row_bytes);
        segment.live_bytes = segment.live_bytes.saturating_add_signed(change.bytes);
        segment.live_rows = segment.live_rows.saturating_add_signed(change.rows);
        segment.parts = segment.parts.saturating_add_signed(change.parts);
        segment.folded = segment.folded.saturating_add_signed(change.folded);
        *sweep_due |= segment.parts == 0;
    }
}

/// Pins a segment, so that its file is not freed during a read.
pub fn pin(catalog: &mut Catalog, segment: u32) {
    if let Some(segment) = catalog.segments.get_mut(&segment) {
        segment.readers += 1;
    }
}

pub fn unpin(catalog: &mut Catalog, segment: u32) {
    if let Some(segment) = catalog.segments.get_mut(&segment) {
        segment.readers -= 1;
    }
}
