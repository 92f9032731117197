//! Reads from the newest records to the oldest.
//!
//! Fetch only reads forwards, so a partition is read in windows, each of which ends where the one
//! before began. A window counts only if it was read to its end. After a small window of every
//! partition, the one whose unread records are the newest goes next.

use std::collections::BTreeMap;
use std::ops::Range;

use super::page::{Keep, Page, Tally};
use super::query::Query;
use super::scanner::{Ranges, Scanner, Select, Sink};
use super::starts::offsets_in;
use thalweg_base::failure::Failure;

/// Windows grow to this size, beside which the batches that two of them share cost little.
const WINDOW_BYTES: u64 = 8 << 20;
const GROWTH_MAX: u64 = 8;

/// How far back a partition has been read.
struct Frontier {
    /// The timestamp of the earliest record that was read.
    timestamp: i64,
    /// The number of offsets in the next window.
    span: u64,
}

/// Returns the newest selected records of `ranges`, and lowers their ends to what remains. The
/// tally has only the records above the new ends, since the next read scans the others again.
pub fn scan<T>(
    query: &Query,
    select: Select<'_, T>,
    ranges: &mut Ranges,
    scanner: &mut Scanner,
) -> Result<(Page<T>, Tally), Failure> {
    let offsets = offsets_in(ranges);
    let span = query.limit.div_ceil(ranges.len().max(1)) as u64;
    let timestamp = i64::MAX;
    let partitions = Vec::from_iter(ranges.keys().copied());
    let frontiers = partitions
        .iter()
        .map(|it| (*it, Frontier { timestamp, span }));
    let mut scan = Scan {
        page: Page::new(Keep::Newest, query.limit, query.page_bytes_max()),
        frontiers: frontiers.collect(),
        windows: Vec::new(),
        select,
        ranges,
        scanner,
    };
    // The caller's budget begins after the first windows, so that every response advances.
    scan.read_windows(&partitions)?;
    if offsets > 0 && offsets_in(scan.ranges) == offsets && scan.scanner.is_spent() {
        return Err(Failure::try_again(
            "reading backwards takes too long: choose a partition, or a smaller limit",
        ));
    }
    scan.scanner.end_within(query.budget);
    while let Some(partition) = scan.next_partition().filter(|_| !scan.scanner.is_spent()) {
        scan.read_windows(&[partition])?;
    }
    let tally = scan.passed();
    for (partition, range) in scan.ranges {
        range.end = scan
            .page
            .dropped_offset(*partition)
            .map_or(range.end, |it| it + 1);
    }
    Ok((scan.page, tally))
}

struct Scan<'a, T> {
    page: Page<T>,
    frontiers: BTreeMap<i32, Frontier>,
    /// The partition, offsets and records of each window that was read to its end.
    windows: Vec<(i32, Range<i64>, Tally)>,
    select: Select<'a, T>,
    ranges: &'a mut Ranges,
    scanner: &'a mut Scanner,
}

impl<T> Scan<'_, T> {
    /// Returns the partition with the newest unread records, unless they are too old for the page.
    fn next_partition(&self) -> Option<i32> {
        let open = self.frontiers.iter().filter(|&(partition, _)| {
            !self.ranges[partition].is_empty()
                && self.page.dropped_offset(*partition).is_none()
                && !self.scanner.unavailable.contains_key(partition)
        });
        let (partition, frontier) = open.max_by_key(|it| it.1.timestamp)?;
        let is_newer = Some(frontier.timestamp) > self.page.oldest_timestamp();
        (is_newer || !self.page.is_full()).then_some(*partition)
    }

    /// Counts the records that are newer than those which the page has dropped.
    fn passed(&self) -> Tally {
        let mut sum = Tally::default();
        for (partition, window, tally) in &self.windows {
            let dropped = self.page.dropped_offset(*partition);
            match dropped.zip(self.page.scanned_at_dropped(*partition)) {
                Some((offset, [_, with])) if window.contains(&offset) => sum.add(tally.since(with)),
                Some((offset, _)) if offset >= window.end => {}
                Some(_) | None => sum.add(*tally),
            }
        }
        sum
    }

    fn read_windows(&mut self, partitions: &[i32]) -> Result<(), Failure> {
        let window = |partition: &i32| {
            let (range, span) = (&self.ranges[partition], self.frontiers[partition].span);
            let start = range.end.saturating_sub_unsigned(span).max(range.start);
            (*partition, start..range.end)
        };
        let windows: Ranges = partitions.iter().map(window).collect();
        let (mut unread, mut earlier) = (windows.clone(), self.page.with_same_limits());
        let mut sink = Sink {
            page: &mut earlier,
            select: self.select,
            ends_when_full: false,
        };
        self.scanner.scan(&mut unread, &mut sink)?;
        for (partition, window) in windows {
            let seen = self.scanner.seen.remove(&partition).unwrap_or_default();
            if !unread[&partition].is_empty() {
                continue;
            }
            self.windows.push((partition, window.clone(), seen.tally));
            self.page.prepend(partition, &mut earlier);
            self.ranges
                .entry(partition)
                .and_modify(|it| it.end = window.start);
            self.frontiers.entry(partition).and_modify(|it| {
                let fitting = it.span.saturating_mul(WINDOW_BYTES) / seen.bytes.max(1);
                it.span = fitting.clamp(1, it.span.saturating_mul(GROWTH_MAX));
                it.timestamp = seen.first_timestamp.unwrap_or(it.timestamp);
            });
        }
        Ok(())
    }
}
