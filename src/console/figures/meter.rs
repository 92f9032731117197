//! Turns the increments that shards report at irregular times into rates per second.

use std::collections::BTreeMap;

use thalweg_base::{Span, Ticks};

const SECOND_NS: u64 = 1_000_000_000;

/// The longest time for which a shard keeps a change before it reports it.
const REPORT_DELAY_MAX: Span = Span::millis(1_100);

/// Whole seconds of the monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Seconds {
    /// The first second that is not included.
    pub end: u64,
    pub count: u64,
}

impl Seconds {
    /// Returns the first second of which shards may still report something at `now`.
    pub fn incomplete_from(now: Ticks) -> u64 {
        now.0.saturating_sub(REPORT_DELAY_MAX.0) / SECOND_NS
    }
}

/// Amounts of `N` kinds by the second in which they occurred.
///
/// Dividing what arrived in a second by that second would give 0 or twice the rate whenever the
/// period of the reports drifts across the period of the readings.
#[derive(Debug, Default)]
pub(super) struct Meter<const N: usize>(BTreeMap<u64, [f64; N]>);

impl<const N: usize> Meter<N> {
    /// Spreads `amounts` evenly over the time from their source's `previous` report to `at`.
    pub fn add(&mut self, amounts: [u64; N], previous: Option<Ticks>, at: Ticks) {
        if amounts == [0; N] {
            return;
        }
        let earliest = at.0.saturating_sub(REPORT_DELAY_MAX.0);
        let start = previous.map_or(earliest, |it| it.0.clamp(earliest, at.0));
        let end = at.0.max(start + 1);
        for second in start / SECOND_NS..end.div_ceil(SECOND_NS) {
            let overlap = end.min((second + 1) * SECOND_NS) - start.max(second * SECOND_NS);
            let sums = self.0.entry(second).or_insert([0.0; N]);
            for (sum, amount) in sums.iter_mut().zip(amounts) {
                *sum += amount as f64 * overlap as f64 / (end - start) as f64;
            }
        }
    }

    /// Removes the amounts up to the end of `seconds`, and returns them per second.
    pub fn take_rates(&mut self, seconds: Seconds) -> [f64; N] {
        let mut rates = [0.0; N];
        for (_, amounts) in self.0.extract_if(..seconds.end, |_, _| true) {
            for (rate, amount) in rates.iter_mut().zip(amounts) {
                *rate += amount / seconds.count as f64;
            }
        }
        // Short numbers keep summaries and responses small.
        rates.map(|rate| (rate * 100.0).round() / 100.0)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::random::Random;

    #[test]
    fn a_steady_rate_is_exact_whenever_the_reports_arrive() {
        for seed in 0..50 {
            let mut random = Random::with_seed(seed);
            let (mut meter, mut at, mut taken) = (Meter::default(), Ticks(0), 0);
            while taken < 30 {
                let millis = 1 + random.below(1_100);
                meter.add([millis * 7], Some(at), at + Span::millis(millis));
                at = at + Span::millis(millis);

                let end = Seconds::incomplete_from(at);
                if end > taken {
                    let count = end - std::mem::replace(&mut taken, end);
                    assert_eq!(meter.take_rates(Seconds { end, count }), [7e3], "{seed}");
                }
            }
        }
    }

    #[test]
    fn an_amount_after_a_pause_is_counted_once_in_the_last_seconds() {
        let mut meter = Meter::default();

        meter.add([11], Some(Ticks(0)), Ticks(0) + Span::millis(9_500));

        let rates = [8, 9, 10].map(|end| meter.take_rates(Seconds { end, count: 1 }));
        assert_eq!(rates, [[0.0], [6.0], [5.0]]);
        assert!(meter.is_empty());
    }
}
