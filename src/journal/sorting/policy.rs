//! The rules for which segments are sorted, and when.
//!
//! There are two reasons. A segment is *scattered* if many small entries lie between those of other
//! streams, so that each costs a disk read. It is *wasteful* if its file would at least halve, or
//! if both it and the whole journal have more dead bytes than `write::pressure` tolerates. A
//! segment's counters show whether either is possible, and its footer decides.

use crate::entry::Index;
use crate::format::group::UNIT;
use crate::format::pages::{Footer, RunRecord};
use crate::format::sorted::{FOOTER_AT, SortedHeader};
use crate::index::catalog::{Catalog, Segment};
use crate::index::totals::indexed_row_bytes;
use crate::read::ranges::DIRECT_BYTES_MIN;
use crate::write::pressure::DeadLimit;
use crate::write::writer::Writer;
use thalweg_base::{ByteCount, Span, Ticks, is_planted};

/// A scattered segment has one scattered entry for this many bytes of the segment size.
const BYTES_PER_SCATTERED_ENTRY: u64 = 16 << 10;

/// Sorting saves few reads in a run of fewer entries.
const SCATTERED_RUN_ROWS_MIN: u32 = 8;

/// A change of the live bytes by less than 1/1024 of a segment does not delay sorting.
const STEADY_SHARE: u64 = 1024;

/// A segment that was not scattered enough is examined again after losing 1/8 of its live bytes.
const REEXAMINED_SHARE: u64 = 8;

/// An idle open segment is sealed for sorting only if its mean scattered run has 1/2048 of a
/// segment: 64 KiB. Otherwise a load that comes in bursts would get short runs for good.
const IDLE_RUN_SHARE: u64 = 2048;

/// A packed row takes about 1/4 of the bytes of another.
const PACKED_ROW_SHARE: u64 = 4;

/// Why a segment is sorted. Waste goes first, because producers need its space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    Scatter,
    Waste,
}

/// What makes a segment worth sorting at present.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    pub segment_bytes: ByteCount,
    /// The limit on dead bytes, while the journal exceeds it.
    pub limit: Option<DeadLimit>,
    pub sorts_scattered: bool,
    /// `Writer::large_state_bytes`
    pub large_state_bytes: u64,
}

impl Rules {
    /// Returns the rules for a journal that has plenty of space.
    pub fn without_pressure(segment_bytes: ByteCount) -> Self {
        Self {
            segment_bytes,
            limit: None,
            sorts_scattered: true,
            large_state_bytes: 0,
        }
    }

    pub fn of(writer: &Writer) -> Self {
        Self {
            segment_bytes: writer.settings.segment_bytes,
            limit: writer.exceeded_limit(),
            sorts_scattered: writer.is_sorting(),
            large_state_bytes: writer.large_state_bytes(),
        }
    }

    /// Returns the reason for which `segment` may be worth sorting, judging by its counters alone.
    /// Ignores `sorts_scattered`.
    pub fn possible_reason(&self, segment: &Segment) -> Option<Reason> {
        if !segment.is_sortable(self.segment_bytes, self.large_state_bytes) {
            return None;
        }
        // The counters have only estimates for folded parts, which may hide dead bytes.
        let is_unknown = self.limit.is_some() && segment.folded > 0 && !is_measured(segment);
        let rows = match (segment.footer, &segment.index) {
            (Some(_), _) if is_unknown || self.is_wasteful(segment, sorted_length(segment)) => {
                return Some(Reason::Waste);
            }
            (Some(footer), _) => u64::from(footer.rows),
            (None, index) => index.as_ref().map_or(0, |it| it.entries.len() as u64),
        };
        let is_declined = |live: u64| segment.live_bytes >= live - live / REEXAMINED_SHARE;
        let has_many = rows >= self.segment_bytes.0 / BYTES_PER_SCATTERED_ENTRY;
        let is_excluded =
            segment.sorted.is_some() || segment.sort.declined.is_some_and(is_declined);
        (has_many && !is_excluded).then_some(Reason::Scatter)
    }

    /// Returns whether a sorted file of `length` bytes would reclaim enough of `segment`.
    fn is_wasteful(&self, segment: &Segment, length: u64) -> bool {
        // Counters that are estimates still give the share of the payloads in that file.
        let live = segment.live();
        let share = u128::from(length) * u128::from(live.payload_bytes());
        let payload_bytes = (share / u128::from(segment.needed_bytes().max(1))) as u64;
        let dead_bytes = segment
            .file_bytes(self.segment_bytes)
            .saturating_sub(length);
        let is_exceeded = |limit: DeadLimit| limit.is_exceeded(dead_bytes, payload_bytes);
        dead_bytes >= length || self.limit.is_some_and(is_exceeded)
    }

    /// Returns the dead share of a segment's file, in 1/1024.
    pub fn dead_share(&self, segment: &Segment) -> u16 {
        let whole = segment.file_bytes(self.segment_bytes);
        (whole.saturating_sub(sorted_length(segment)) * 1024 / whole) as u16
    }
}

/// Estimates the bytes of index that packing will save in the segments that are due for sorting.
/// With small entries, that is a third of their space.
pub fn packed_savings(writer: &Writer) -> u64 {
    if !writer.may_sort {
        return 0;
    }
    let rules = Rules::of(writer);
    let is_due = |it: &&Segment| match rules.possible_reason(it) {
        Some(Reason::Waste) => true,
        Some(Reason::Scatter) => rules.sorts_scattered,
        None => false,
    };
    let unsorted = (writer.catalog.segments.values()).filter(|it| it.sorted.is_none());
    let rows: u64 = unsorted.filter(is_due).map(|it| it.live_rows).sum();
    let row_bytes = indexed_row_bytes(&None);
    rows * (row_bytes - row_bytes / PACKED_ROW_SHARE)
}

/// Returns whether the segment has lost no part since it was measured.
fn is_measured(segment: &Segment) -> bool {
    let measured = segment.sort.measured;
    measured.is_some_and(|it| it.live.parts == u64::from(segment.parts))
}

/// Estimates the length that the segment's sorted file would have now.
pub fn sorted_length(segment: &Segment) -> u64 {
    let needed = segment.needed_bytes();
    match segment.sort.measured {
        None => needed.saturating_add(2 * UNIT as u64),
        // Folding changes the counters, but not what is live.
        Some(it) if segment.folded > 0 && is_measured(segment) => it.length,
        Some(it) => (it.length.saturating_add(needed)).saturating_sub(segment.bytes_for(it.live)),
    }
}

/// Returns for how long the live bytes of `segment` have been steady. While retention or compaction
/// works through a segment, a copy of it would soon be wasteful again.
pub fn observe(segment: &mut Segment, segment_bytes: ByteCount, now: Ticks) -> Span {
    let (live, state) = (segment.live_bytes, &mut segment.sort);
    state.retry_at.take_if(|at| *at <= now);
    state.declined.take_if(|declined| *declined < live);
    if state.steady_bytes.abs_diff(live) > segment_bytes.0 / STEADY_SHARE {
        state.steady_bytes = live;
        state.steady_since = now;
    }
    now.since(state.steady_since)
}

/// Totals over the runs of one segment.
#[derive(Debug, Default)]
pub struct RunTotals {
    runs: u32,
    payload_bytes: u64,
    live_rows: u32,
    live_payload_bytes: u64,
    /// The live runs of small entries, and the largest of them.
    small: Amount,
    largest_small: Amount,
}

#[derive(Clone, Copy, Debug, Default)]
struct Amount {
    runs: u64,
    rows: u64,
    bytes: u64,
}

impl RunTotals {
    /// Adds a run of `segment`. Returns whether it is live, which means that a part may hold it.
    pub fn add(&mut self, run: &RunRecord, segment: u32, catalog: &Catalog) -> bool {
        self.runs += 1;
        self.payload_bytes += run.bytes;
        let end = if is_planted("live run omitted") {
            Index(run.first.0.saturating_add(1))
        } else {
            run.end
        };
        if run.rows == 0 || !catalog.holds(run.stream, run.first..end, segment) {
            return false;
        }
        self.live_rows += run.rows;
        self.live_payload_bytes += run.bytes;
        let (rows, bytes) = (u64::from(run.rows), run.bytes);
        if run.rows >= SCATTERED_RUN_ROWS_MIN && bytes < rows * u64::from(DIRECT_BYTES_MIN) {
            self.small.runs += 1;
            self.small.rows += rows;
            self.small.bytes += bytes;
            if bytes > self.largest_small.bytes {
                self.largest_small = Amount {
                    runs: 1,
                    rows,
                    bytes,
                };
            }
        }
        true
    }

    /// Estimates the length of a sorted file that has only the live runs, after all were added. Its
    /// rows are taken to be as long as those of the `source` footer.
    pub fn sorted_length(&self, source: Footer) -> u64 {
        let mut footer = Footer::plain(FOOTER_AT, self.runs, self.live_rows);
        if source.is_packed() {
            let pages = u64::from(self.live_rows) * u64::from(source.packed_pages);
            footer.packed_pages = pages.div_ceil(source.rows.into()) as u32;
        }
        SortedHeader::length_for(footer, self.live_payload_bytes)
    }

    pub fn has_live_rows(&self) -> bool {
        self.live_rows > 0
    }

    /// Returns why `segment` is worth sorting into a file of `length` bytes.
    pub fn reason(&self, segment: &Segment, length: u64, rules: &Rules) -> Option<Reason> {
        if self.has_live_rows() && rules.is_wasteful(segment, length) {
            return Some(Reason::Waste);
        }
        let may_scatter = rules.sorts_scattered && segment.sorted.is_none();
        (may_scatter && self.is_scattered(rules.segment_bytes)).then_some(Reason::Scatter)
    }

    /// Returns whether an idle open segment with these runs should be sealed, so that it is sorted.
    pub fn is_worth_sealing(&self, segment_bytes: ByteCount) -> bool {
        let scattered = self.scattered();
        let has_long_runs = scattered.bytes >= scattered.runs * (segment_bytes.0 / IDLE_RUN_SHARE);
        has_long_runs && self.is_scattered(segment_bytes)
    }

    fn is_scattered(&self, segment_bytes: ByteCount) -> bool {
        self.scattered().rows >= segment_bytes.0.div_ceil(BYTES_PER_SCATTERED_ENTRY)
    }

    /// Returns the runs of small entries, except one that has half of the segment's payloads.
    /// Reading across its gaps is cheap already.
    fn scattered(&self) -> Amount {
        if 2 * self.largest_small.bytes < self.payload_bytes {
            return self.small;
        }
        Amount {
            runs: self.small.runs - self.largest_small.runs,
            rows: self.small.rows - self.largest_small.rows,
            bytes: self.small.bytes - self.largest_small.bytes,
        }
    }
}
