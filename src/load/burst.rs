//! Bursts: when their records are due, and how long each took to drain. It has no clock.

use std::time::Duration;

use super::{Length, Plan};

/// A load whose records are due at the start of each period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Burst {
    /// The period. It has the records that the rate gives in this time.
    pub every: Duration,
    /// The time from a period's start over which its records are due evenly.
    pub spread: Duration,
}

/// The bursts of a run. Records are numbered across all producers, and times count from the start
/// of the first burst.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bursts {
    rate: u64,
    /// A whole number of microseconds, so that a stamp's due time tells its burst.
    every_ns: u64,
    spread_ns: u64,
}

/// What has arrived of one burst.
#[derive(Clone, Copy, Debug, Default)]
pub struct Arrivals {
    pub records: u64,
    /// When the last of them arrived, since the start of the first burst.
    pub last_ns: u64,
}

impl Bursts {
    pub fn of(plan: &Plan) -> Option<Self> {
        let every_ns = plan.burst?.every.as_micros() as u64 * 1_000;
        Some(Self {
            rate: plan.rate?,
            every_ns,
            spread_ns: (plan.burst?.spread.as_nanos() as u64).min(every_ns),
        })
    }

    /// Returns the number of bursts in a measurement of `length`, if that is a time.
    pub fn count(self, length: Length) -> Option<u64> {
        match length {
            Length::Time(time) => Some((time.as_nanos() as u64).div_ceil(self.every_ns).max(1)),
            Length::Records(_) => None,
        }
    }

    pub fn start_ns(self, burst: u64) -> u64 {
        burst.saturating_mul(self.every_ns)
    }

    /// Returns the burst whose period contains `ns`.
    pub fn at(self, ns: u64) -> u64 {
        ns / self.every_ns
    }

    /// Returns the number of the first record of `burst`.
    pub fn first_record(self, burst: u64) -> u64 {
        let records = u128::from(self.start_ns(burst)) * u128::from(self.rate);
        records.div_ceil(1_000_000_000) as u64
    }

    pub fn due_ns(self, record: u64) -> u64 {
        let burst = self.at((u128::from(record) * 1_000_000_000 / u128::from(self.rate)) as u64);
        let (first, end) = (self.first_record(burst), self.first_record(burst + 1));
        let within = u128::from(record - first) * u128::from(self.spread_ns);
        self.start_ns(burst) + (within / u128::from(end - first)) as u64
    }

    /// Returns the number of records that are due before `ns`.
    pub fn due_before(self, ns: u64) -> u64 {
        let burst = self.at(ns);
        let (first, end) = (self.first_record(burst), self.first_record(burst + 1));
        let share = (ns - self.start_ns(burst)) as f64 / self.spread_ns.max(1) as f64;
        first + ((end - first) as f64 * share.min(1.0)) as u64
    }

    /// Returns the time that each burst of the first `records` took until `copies` of all its
    /// records had arrived. A burst that never did counts until the end: `stopped_ns` or later.
    pub fn drains(
        self,
        arrivals: &[Arrivals],
        copies: u32,
        records: u64,
        stopped_ns: u64,
    ) -> Vec<Duration> {
        let end_ns = (arrivals.iter().map(|it| it.last_ns)).fold(stopped_ns, u64::max);
        let drain = |burst: u64| {
            let arrived = arrivals.get(burst as usize).copied().unwrap_or_default();
            let due = self.first_record(burst + 1).min(records) - self.first_record(burst);
            let is_whole = arrived.records >= due * u64::from(copies);
            let until_ns = if is_whole { arrived.last_ns } else { end_ns };
            Duration::from_nanos(until_ns.saturating_sub(self.start_ns(burst)))
        };
        let begun = (0..).take_while(|it| self.first_record(*it) < records);
        begun.map(drain).collect()
    }
}

impl Arrivals {
    /// Adds `more` to the entry of `burst` in `all`.
    pub(crate) fn add(all: &mut Vec<Self>, burst: usize, more: Self) {
        if all.len() <= burst {
            all.resize(burst + 1, Self::default());
        }
        all[burst].records += more.records;
        all[burst].last_ns = all[burst].last_ns.max(more.last_ns);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn bursts(rate: u64, spread_ms: u64) -> Bursts {
        Bursts {
            rate,
            every_ns: 100 * MS,
            spread_ns: spread_ms * MS,
        }
    }

    #[test]
    fn records_are_due_at_the_start_of_their_period_or_evenly_within_the_spread() {
        let due_ms = |it: Bursts| [0, 1, 2, 3, 4, 5].map(|record| it.due_ns(record) / MS);

        assert_eq!(due_ms(bursts(40, 0)), [0, 0, 0, 0, 100, 100]);
        assert_eq!(due_ms(bursts(40, 20)), [0, 5, 10, 15, 100, 105]);
        assert_eq!(due_ms(bursts(25, 0)), [0, 0, 0, 100, 100, 200]);
        assert_eq!(bursts(40, 20).due_before(110 * MS), 6);
    }

    #[test]
    fn a_burst_that_did_not_arrive_whole_counts_until_the_end() {
        let arrivals = [(4, 30), (3, 150)].map(|(records, ms)| Arrivals {
            records,
            last_ns: ms * MS,
        });

        let drains = bursts(40, 0).drains(&arrivals, 1, 12, 300 * MS);

        assert_eq!(drains, [30, 200, 100].map(Duration::from_millis));
    }
}
