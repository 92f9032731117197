//! Spreads the work of sorting a segment over time, while producers write and space is not short.
//!
//! At full speed, a job keeps the core and the device busy for a second or two, and every request
//! in that time waits behind several of its steps. A paced job ends before the next segment is
//! full, and a request meets one step at most. Its rate follows the load, and rises with a backlog.

use crate::index::catalog::Catalog;
use thalweg_base::{Span, Ticks};

use super::job::{Next, Operation};

/// A job's steps cost 2 to 5 times the bytes of its source, the more the smaller the entries are.
const COST_PER_FILLED_BYTE: u64 = 5;
const BYTES_PER_SECOND_MIN: u64 = 16 << 20;
/// The rate for an overdue segment, which is paced only on a disk with a quota.
const OVERDUE_BYTES_PER_SECOND: u64 = 40 << 20;

/// A turn of parsing or copying delays requests about as much as a write of this size.
const TURN_COST_BYTES: u64 = 48 << 10;

/// On a disk with a quota, reads and writes count for more, which spreads them over more time.
const QUOTA_COST_PERCENT: u64 = 150;

/// A step may be this late without loss, so that the producers' turns drive it and no timer does.
const SLACK: Span = Span::millis(2);

#[derive(Clone, Copy, Debug)]
pub struct Pace {
    bytes_per_second: u64,
    /// Whether an earlier process has filled the segment.
    pub is_overdue: bool,
    next_step: Ticks,
}

impl Pace {
    /// Returns the pace for a sealed segment, while `backlog` others are due.
    pub fn of(catalog: &Catalog, segment: u32, backlog: usize) -> Self {
        let fill_rate = || {
            let mut segments = catalog.segments.range(segment..).map(|(_, it)| it);
            let (filled, next) = (segments.next()?, segments.next()?);
            let micros = next.opened_at?.since(filled.opened_at?).0 / Span::micros(1).0;
            (u64::from(filled.used) * 1_000_000).checked_div(micros)
        };
        let rate = |fill_rate: u64| (COST_PER_FILLED_BYTE * fill_rate).max(BYTES_PER_SECOND_MIN);
        let rate = fill_rate().map(|it| rate(it).saturating_mul(1 + backlog as u64));
        Self {
            bytes_per_second: rate.unwrap_or(OVERDUE_BYTES_PER_SECOND),
            is_overdue: rate.is_none(),
            next_step: Ticks(0),
        }
    }

    /// Returns the latest time for the next step, if that may not start yet.
    pub fn wait(&self, now: Ticks) -> Option<Ticks> {
        (now < self.next_step).then(|| self.next_step + SLACK)
    }

    pub fn on_step(&mut self, now: Ticks, step: &Next, has_quota: bool) {
        let bytes = match step {
            Next::Perform(Operation::Read(_, range)) => range.len() as u64,
            Next::Perform(Operation::Write(_, _, data)) => data.len() as u64,
            Next::Turn => TURN_COST_BYTES,
            _ => 0,
        };
        let is_slowed = has_quota && !matches!(step, Next::Turn);
        let bytes = if is_slowed {
            bytes * QUOTA_COST_PERCENT / 100
        } else {
            bytes
        };
        let start = self.next_step.max(Ticks(now.0.saturating_sub(SLACK.0)));
        self.next_step = start + Span(bytes * Span::seconds(1).0 / self.bytes_per_second);
    }
}
