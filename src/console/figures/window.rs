//! Sums over the last minute, from which a client that sends in bursts gets its true mean.

use std::collections::VecDeque;

use thalweg_base::{Span, Ticks};

/// The time that figures cover.
pub(super) const MINUTE: Span = Span::seconds(60);

/// The time that findings judge, so that they appear and end soon after their cause.
pub(super) const RECENT: Span = Span::seconds(20);

const SLOT: Span = Span::seconds(10);

/// While there are more subjects than this, each row is renewed only every `RENEWAL_SECONDS`. The
/// rows would otherwise fill the summaries.
const RENEWED_ROWS_MAX: usize = 32;
const RENEWAL_SECONDS: u64 = 5;

/// Amounts of `N` kinds, in slots that count from the window's start.
#[derive(Debug)]
pub(super) struct Window<const N: usize> {
    start: Ticks,
    /// The time of the last addition.
    pub added_at: Ticks,
    /// The start and the amounts of each slot that has any, oldest first.
    slots: VecDeque<(Ticks, [u64; N])>,
}

impl<const N: usize> Window<N> {
    pub fn new(start: Ticks) -> Self {
        Self {
            start,
            added_at: start,
            slots: VecDeque::with_capacity(1),
        }
    }

    /// Adds to the newest slot. The reports of different shards are not in the order of time.
    pub fn add(&mut self, amounts: [u64; N], at: Ticks) {
        self.added_at = self.added_at.max(at);
        let slot = self.start + Span(at.since(self.start).0 / SLOT.0 * SLOT.0);
        match self.slots.back_mut() {
            Some((newest, sums)) if slot <= *newest => add_each(sums, &amounts),
            Some(_) | None => {
                (self.slots).retain(|(start, _)| slot.since(*start) <= MINUTE);
                self.slots.push_back((slot, amounts));
            }
        }
    }

    /// Returns the amounts of the last `span`. A slot that began earlier counts in proportion.
    pub fn sum(&self, span: Span, now: Ticks) -> [u64; N] {
        let mut sums = [0; N];
        for (start, amounts) in &self.slots {
            let outside = now.since(*start + span).0 as f64 / SLOT.0 as f64;
            let share = |amount: u64| (amount as f64 * (1.0 - outside).max(0.0)).round() as u64;
            add_each(&mut sums, &amounts.map(share));
        }
        sums
    }

    /// Returns the seconds that the minute covers, which are fewer while the window is young.
    pub fn seconds(&self, now: Ticks) -> f64 {
        let covered = now.since(self.start).clamp(Span::seconds(1), MINUTE);
        (covered.0 / 100_000_000) as f64 / 10.0
    }

    pub fn is_idle(&self, now: Ticks) -> bool {
        now.since(self.added_at) > MINUTE
    }

    /// Returns whether this row is renewed now: every second with up to `RENEWED_ROWS_MAX` (32)
    /// `subjects`, and every `RENEWAL_SECONDS` (5) with more.
    pub fn is_due(&self, subjects: usize, now: Ticks) -> bool {
        let second = now.since(self.start).0 / Span::seconds(1).0;
        subjects <= RENEWED_ROWS_MAX || second.is_multiple_of(RENEWAL_SECONDS)
    }
}

/// Adds by position. Another node's list may be shorter or longer.
pub(super) fn add_each(sums: &mut [u64], more: &[u64]) {
    for (sum, more) in sums.iter_mut().zip(more) {
        *sum = sum.saturating_add(*more);
    }
}

/// Returns the amounts without the zeros at their end, for a summary.
pub(super) fn trimmed(amounts: &[u64]) -> Vec<u64> {
    let last = amounts.iter().rposition(|amount| *amount > 0);
    amounts[..last.map_or(0, |it| it + 1)].to_vec()
}

/// Returns an amount per second, in few digits.
pub(super) fn rate(amount: u64, seconds: f64) -> f64 {
    (amount as f64 / seconds.max(1.0) * 100.0).round() / 100.0
}

/// Returns the mean of a sum of microseconds in seconds, unless there is nothing to divide by.
pub(super) fn mean_seconds(micros: u64, count: u64) -> Option<f64> {
    micros.checked_div(count).map(|it| it as f64 / 1e6)
}

/// Returns the seconds that `RECENT` covers of a minute that covers `seconds`.
pub(super) fn recent_seconds(seconds: f64) -> f64 {
    seconds.min(RECENT.0 as f64 / 1e9)
}
