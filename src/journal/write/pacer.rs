//! Paces small write groups on a device that limits its operations per second.
//!
//! Such a device serves a burst at full speed, and then stalls until its budget is refilled. Fewer
//! and fuller groups avoid the stalls. So if writes stall repeatedly, the rate that the journal has
//! reached is taken for its share of the device, and it stays a little below that. Shards of one
//! disk see the same stalls and decide at the same times, so their shares add up to the device's
//! rate without any messages.
//!
//! A virtual disk whose emulation counts against its machine's CPU quota stalls too, but its stalls
//! only get shorter as the rate falls. So the limit falls further while they go on.
//!
//! Stalls have other causes too, and producers that wait for each response gain nothing by a pause.
//! So a new limit is on trial: it is dropped if even the lowest step does not end the stalls, or if
//! fewer records get through. That trial holds only for its load, so a limit that starts to delay a
//! very different load is dropped too, and learnt again if the stalls return.
//!
//! A network volume can take several milliseconds for every write, at any rate, while a throttled
//! device is fast until its budget is spent. So a write has stalled only if it is much slower than
//! the device's fastest one. If that was an exception, the trial shows it: the mean write time at
//! the lowest step is then the device's usual one, and takes the place of the fastest.
//!
//! Stalls that come at random pass any trial, because they also end at random. So a limit is set or
//! lowered only if its pause is short compared with the stalls of two windows in a row.
//!
//! A fast disk never stalls, but every flush wears it. So the device also has a budget of flushes,
//! whose limit passes the same trial.

use crate::sharing::writers::{FastestWrite, WriterCount};
use thalweg_base::{Span, Ticks};

/// Decisions are made at multiples of this time, from what was seen since the last one.
const WINDOW: Span = Span::millis(500);
/// Larger groups are limited by the device's bandwidth. They neither wait nor count as stalls.
pub const PACED_BYTES_MAX: usize = 64 << 10;
/// A write has stalled if it took this long, and this multiple of the fastest or usual time.
const STALL_MIN: Span = Span::millis(3);
const STALL_FACTOR_MIN: u64 = 3;
/// Writes that end within this time of each other have waited for the same stall.
const SAME_STALL: Span = Span::millis(1);
/// A window with this many stalls is throttled.
const STALLS_MIN: u64 = 3;
/// No limit is lower, in groups per second: a group waits for 5 ms at most.
const RATE_MIN: u64 = 200;
/// The limit after each of several throttled windows in a row, in percent of the rate that the
/// window has reached. One more drops the limit.
const LIMIT_PERCENTS: [u64; 3] = [80, 60, 60];
/// The pause between groups is at most 1/32 of a window's stalled time: 1 ms if the device stalls
/// for 6 ms in every 100 ms.
const STALLED_TO_PAUSE: u64 = 32;
/// `RATE_MIN` and `STALLED_TO_PAUSE` hold for up to this many shards that write. They shrink in
/// proportion for more, whose lowest limits would otherwise add up to more than the device's rate.
const SHARDS_UNSCALED: u64 = 8;

/// A new limit is dropped if less than this percentage of the records gets through.
const RECORDS_PERCENT_MIN: u64 = 90;
/// The same for the budget, whose limit ends no stalls in return.
const BUDGET_RECORDS_PERCENT_MIN: u64 = 97;
/// A limit delays the load if the journal reaches this percentage of it.
const REACHED_PERCENT: u64 = 80;
/// A load is a different one if its records are more or fewer by this factor.
const LOAD_FACTOR_MAX: u64 = 2;
/// How long a limit stays as it is, and how long none is tried after one was dropped.
const HOLD: Span = Span::seconds(20);
/// After `HOLD`, the limit rises by this percentage per window, to probe for more capacity.
const RAISE_PERCENT: u64 = 5;
/// The limit is lifted when it reaches this multiple of the throttled rate.
const RAISE_FACTOR_MAX: u64 = 4;

/// Beside this much sorting or reading in a window, stalls say nothing about the groups' rate. A
/// limit that has passed its trial then only stops its probing.
const BACKGROUND_BYTES_MIN: u64 = 4 << 20;

/// A limit for the budget ends below this percentage of it. Random arrivals at the limit's rate
/// fill 63 % of its intervals.
const BUDGET_PERCENT_MIN: u64 = 55;

/// What a journal has staged since its start, and the background I/O of its whole device.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    pub entries: u64,
    pub records: u64,
    pub background_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Window {
    groups: u64,
    entries: u64,
    /// The measure of the load. Clients merge batches during stalls, so entries would not do.
    records: u64,
    stalls: u64,
    /// The time in which at least one write was stalled.
    stalled: Span,
    /// The small writes with a flush that have ended, and the sum of their times.
    flushed_writes: u64,
    flushed_time: Span,
}

#[derive(Clone, Copy, Debug)]
struct Limit {
    /// Groups per second.
    rate: u64,
    /// `rate` before any probing has raised it.
    learnt: u64,
    /// The last throttled window.
    throttled: Window,
    /// Throttled windows in a row. The limit is on trial while this is not zero.
    in_a_row: usize,
}

/// A shard's part in the device's budget of flushes.
#[derive(Debug, Default)]
pub struct Budget {
    /// The groups per second of all shards.
    pub device_rate: Option<u64>,
    limit: Option<Limit>,
    holds_until: Ticks,
}

#[derive(Debug, Default)]
pub struct Pacer {
    pub writers: WriterCount,
    pub fastest: FastestWrite,
    pub budget: Budget,
    limit: Option<Limit>,
    holds_until: Ticks,
    window: Window,
    window_ends: Ticks,
    /// The journal's counts when the window began.
    totals_before: Totals,
    /// The stalled time of the previous window.
    stalled_before: Span,
    stall_ended: Ticks,
    /// The lowest mean write time of a window since the last futile trial, or 0 without one.
    usual_write_time: Span,
    next_write: Ticks,
    /// Stalls since the start.
    pub stalls: u64,
}

fn rate_min(shards: u64) -> u64 {
    (RATE_MIN * SHARDS_UNSCALED).div_ceil(shards)
}

impl Window {
    /// Returns the groups per second.
    fn rate(self) -> u64 {
        self.groups * Span::seconds(1).0 / WINDOW.0
    }

    fn mean_write_time(self) -> Option<Span> {
        (self.flushed_time.0.checked_div(self.flushed_writes)).map(Span)
    }

    /// Returns whether the device throttled this window and pacing could help. It cannot if entries
    /// did not share groups even during stalls, since the producer then waits for each response.
    fn is_throttled(self, shards: u64) -> bool {
        self.stalls >= STALLS_MIN
            && self.rate() > rate_min(shards)
            && self.entries > self.groups + self.stalls
    }

    /// Returns the limit that follows this window after `in_a_row` throttled ones, if the stalls
    /// justify its pause.
    fn lower_rate(self, in_a_row: usize, stalled_before: Span, shards: u64) -> Option<u64> {
        let rate = (self.rate() * LIMIT_PERCENTS.get(in_a_row)? / 100).max(rate_min(shards));
        let pause_max =
            self.stalled.min(stalled_before).0 * shards / (STALLED_TO_PAUSE * SHARDS_UNSCALED);
        let is_short = Span::seconds(1).0 / rate <= pause_max;
        (self.is_throttled(shards) && is_short).then_some(rate)
    }
}

impl Limit {
    /// Returns whether the limit has delayed a load that is unlike the one it was tried with.
    fn delays_another_load(self, window: Window) -> bool {
        let tried = self.throttled.records;
        let similar = tried / LOAD_FACTOR_MAX..=tried * LOAD_FACTOR_MAX;
        100 * window.rate() >= REACHED_PERCENT * self.rate && !similar.contains(&window.records)
    }

    /// Returns whether the limit is on trial, and the stalls go on although it cannot fall further.
    fn is_futile(self, window: Window, shards: u64) -> bool {
        let is_at_minimum = self.in_a_row > 0 && self.rate.min(window.rate()) <= rate_min(shards);
        let is_at_last_step = self.in_a_row == LIMIT_PERCENTS.len();
        is_at_minimum && window.stalls >= STALLS_MIN
            || is_at_last_step && window.is_throttled(shards)
    }

    /// Returns whether the limit is on trial, and has let too few records through.
    fn has_slowed(self, window: Window, percent_min: u64) -> bool {
        // Random arrivals vary by the square root of their number.
        let records = window.records + 3 * window.records / window.entries.isqrt().max(1);
        self.in_a_row > 0 && 100 * records < percent_min * self.throttled.records
    }
}

impl Budget {
    /// Returns the shard's limit in groups per second, if it would exceed its share without one.
    pub fn rate(&self) -> Option<u64> {
        self.limit.map(|limit| limit.rate)
    }

    /// `writers` is the device's number of groups over that of its busiest shard.
    fn end_window(&mut self, window: Window, writers: f64, now: Ticks) {
        let Some(device_rate) = self.device_rate else {
            self.limit = None;
            return;
        };
        let rate = ((device_rate as f64 / writers) as u64).max(1);
        self.limit = match self.limit {
            Some(limit) if limit.has_slowed(window, BUDGET_RECORDS_PERCENT_MIN) => {
                self.holds_until = now + HOLD;
                None
            }
            Some(_) if 100 * window.rate() < BUDGET_PERCENT_MIN * rate => None,
            Some(limit) if limit.delays_another_load(window) => None,
            Some(limit) => Some(Limit {
                rate,
                in_a_row: 0,
                ..limit
            }),
            None => (window.rate() > rate && now >= self.holds_until).then_some(Limit {
                rate,
                learnt: rate,
                throttled: window,
                in_a_row: 1,
            }),
        };
    }
}

impl Pacer {
    /// Returns the limit in groups per second, if stalls have caused one.
    pub fn rate(&self) -> Option<u64> {
        self.limit.map(|limit| limit.rate)
    }

    /// Returns the earliest time for the next small group, which is in the past after a pause.
    #[inline]
    pub fn next_write(&self) -> Option<Ticks> {
        (self.limit.is_some() || self.budget.limit.is_some()).then_some(self.next_write)
    }

    /// Records the start of a group write.
    #[inline]
    pub fn on_write(&mut self, now: Ticks, totals: impl FnOnce() -> Totals) {
        if now >= self.window_ends {
            self.end_window(now, totals());
        }
        self.window.groups += 1;
        if let Some(limit) = self.limit {
            self.next_write = now + Span(Span::seconds(1).0 / limit.rate);
        }
        if let Some(limit) = self.budget.limit {
            // All shards have the same intervals, so a request for several of them waits once.
            let next = (now.0 + 1).next_multiple_of(Span::seconds(1).0 / limit.rate);
            self.next_write = self.next_write.max(Ticks(next));
        }
    }

    /// Records the completion of a small group's write, counting a stall if it was slow.
    #[inline]
    pub fn on_written(&mut self, began: Ticks, now: Ticks, is_flushed: bool) {
        let took = now.since(began);
        // A write that only reaches the disk's cache says nothing about the time of a flush.
        if is_flushed {
            self.window.flushed_writes += 1;
            self.window.flushed_time.0 += took.0;
        }
        let usual = self
            .fastest
            .note(took, is_flushed)
            .max(self.usual_write_time);
        let is_slow = took >= STALL_MIN && took.0 >= STALL_FACTOR_MIN * usual.0;
        if is_slow && now >= self.stall_ended + SAME_STALL {
            self.window.stalled.0 += now.since(began.max(self.stall_ended)).0;
            self.stall_ended = now;
            // A write of the last window says nothing about the limit that was set since.
            self.window.stalls += u64::from(began + WINDOW >= self.window_ends);
            self.stalls += 1;
        }
    }

    #[cold]
    fn end_window(&mut self, now: Ticks, totals: Totals) {
        let mut window = std::mem::take(&mut self.window);
        let before = std::mem::replace(&mut self.totals_before, totals);
        window.entries = totals.entries - before.entries;
        window.records = totals.records - before.records;
        let is_recent = now < self.window_ends + WINDOW;
        let writers = (self.writers).note(now.0 / WINDOW.0, window.groups * u64::from(is_recent));
        self.budget.end_window(window, writers, now);
        self.window_ends = Ticks((now.0 + 1).next_multiple_of(WINDOW.0));
        let stalled_before = std::mem::replace(&mut self.stalled_before, window.stalled);
        let shards = (writers.ceil() as u64).max(SHARDS_UNSCALED);
        let is_held = now < self.holds_until;
        let in_a_row = self.limit.map_or(0, |limit| limit.in_a_row);
        let has_slowed = self
            .limit
            .is_some_and(|it| it.has_slowed(window, RECORDS_PERCENT_MIN));
        let is_futile = self.limit.is_some_and(|it| it.is_futile(window, shards));
        let is_shared = totals.background_bytes - before.background_bytes >= BACKGROUND_BYTES_MIN;
        if let Some(mean) = window.mean_write_time()
            && (is_futile && !is_shared || mean < self.usual_write_time)
        {
            self.usual_write_time = mean;
        }
        if let Some(limit) = &mut self.limit
            && is_shared
            && in_a_row == 0
            && window.stalls >= STALLS_MIN
        {
            limit.rate = limit.learnt;
            self.holds_until = now + HOLD;
        } else if has_slowed || is_futile {
            (self.limit, self.holds_until) = (None, now + HOLD);
        } else if self.limit.is_some_and(|it| it.delays_another_load(window)) {
            (self.limit, self.holds_until) = (None, now);
        } else if let Some(rate) = window.lower_rate(in_a_row, stalled_before, shards)
            && (self.limit.is_some() || !is_held)
        {
            self.holds_until = now + HOLD;
            self.limit = Some(Limit {
                rate,
                learnt: rate,
                throttled: window,
                in_a_row: in_a_row + 1,
            });
        } else if let Some(limit) = &mut self.limit {
            limit.in_a_row = 0;
            if !is_held {
                limit.rate += limit.rate * RAISE_PERCENT / 100;
            }
            if limit.rate > RAISE_FACTOR_MAX * limit.throttled.rate() {
                self.limit = None;
            }
        }
    }
}
