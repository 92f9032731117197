//! The rules for which segments are sorted, and when.
//!
//! There are two reasons. A segment is *scattered* if many small entries lie between those of other
//! streams, so that each costs a disk read. It is *wasteful* if its file would at least halve.
//! A segment's counters show whether either is possible, and its run records decide.

use crate::entry::Index;
use crate::format::pages::{Footer, RunRecord};
use crate::format::sorted::{FOOTER_AT, SortedHeader};
use crate::index::catalog::{Catalog, Segment};
use crate::read::ranges::DIRECT_BYTES_MIN;
use thalweg_base::{ByteCount, Span, Ticks, is_planted};

/// A scattered segment has one scattered entry for this many bytes of the segment size.
const BYTES_PER_SCATTERED_ENTRY: u64 = 16 << 10;

/// Sorting saves few reads in a run of fewer entries.
const SCATTERED_RUN_ROWS_MIN: u32 = 8;

/// A change of the live bytes by less than 1/1024 of a segment does not delay sorting.
const STEADY_SHARE: u64 = 1024;

/// A segment that was not worth sorting is examined again after losing 1/8 of its live bytes.
const REEXAMINED_SHARE: u64 = 8;

/// An idle open segment is sealed for sorting only if its mean scattered run has 1/2048 of a
/// segment: 64 KiB. Otherwise a load that comes in bursts would get short runs for good.
const IDLE_RUN_SHARE: u64 = 2048;

/// Why a segment is sorted. Waste goes first, because producers need its space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    Scatter,
    Waste,
}

/// Returns the reason for which `segment` may be worth sorting, judging by its counters alone.
pub fn possible_reason(segment: &Segment, segment_bytes: ByteCount) -> Option<Reason> {
    let is_declined = |live: u64| segment.live_bytes >= live - live / REEXAMINED_SHARE;
    if !segment.is_sortable(segment_bytes) || segment.sort.declined.is_some_and(is_declined) {
        return None;
    }
    let rows = match (segment.footer, &segment.index) {
        (Some(_), _) if 2 * segment.live_bytes <= segment.file_bytes(segment_bytes) => {
            return Some(Reason::Waste);
        }
        (Some(footer), _) => u64::from(footer.rows),
        (None, index) => index.as_ref().map_or(0, |it| it.entries.len() as u64),
    };
    let has_many = rows >= segment_bytes.0 / BYTES_PER_SCATTERED_ENTRY;
    (has_many && segment.sorted.is_none()).then_some(Reason::Scatter)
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

    /// Returns why `segment` is worth sorting, after all its runs were added.
    pub fn reason(&self, segment: &Segment, segment_bytes: ByteCount) -> Option<Reason> {
        let footer = Footer {
            at: FOOTER_AT,
            runs: self.runs,
            rows: self.live_rows,
        };
        let length = SortedHeader::length_for(footer, self.live_payload_bytes);
        if self.live_rows > 0 && 2 * length <= segment.file_bytes(segment_bytes) {
            return Some(Reason::Waste);
        }
        (segment.sorted.is_none() && self.is_scattered(segment_bytes)).then_some(Reason::Scatter)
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
