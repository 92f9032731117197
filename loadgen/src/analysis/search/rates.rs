//! Chooses the rates of a search. It runs nothing, so that tests can give it any broker's curve.
//!
//! The rate doubles until the broker fails, or halves until it passes. Bisection then narrows the
//! gap above the highest rate that passed. A high p99 at the first rates does not end the doubling:
//! an idle or cold broker is often slower than a busy one.

use std::collections::BTreeMap;

/// The most runs of one search.
pub const STEPS_MAX: usize = 60;
/// The rate below which the search does not halve, since a p99 needs at least 100 records.
const RATE_MIN: u64 = 100;
/// The number of runs that must agree on a rate, so that one noisy run decides nothing.
const VOTES: u32 = 2;
/// The doubling ends when this many rates have failed above one that passed.
const FAILED_RATES_MAX: usize = 2;
/// Bisection ends when the rate that failed is within this percentage of the one that passed.
const PRECISION_PERCENT: u64 = 5;

/// The result of one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Passed,
    /// The rate was kept, with a p99 above the limit.
    TooSlow,
    /// The rate was not kept.
    Overloaded,
    /// The run failed verification or broke off. That is not noise, so it ends the search.
    Invalid,
}

/// The state of a search.
#[derive(Debug)]
pub struct RateSearch {
    first_rate: u64,
    rate_max: u64,
    tallies: BTreeMap<u64, Tally>,
    steps: usize,
    has_invalid_run: bool,
}

/// The numbers of runs at one rate.
#[derive(Debug, Default)]
struct Tally {
    passed: u32,
    failed: u32,
    /// The part of `failed` that missed the rate.
    overloaded: u32,
}

impl RateSearch {
    pub fn new(first_rate: u64, rate_max: Option<u64>) -> Self {
        let rate_max = rate_max.unwrap_or(u64::MAX);
        Self {
            first_rate: first_rate.min(rate_max),
            rate_max,
            tallies: BTreeMap::new(),
            steps: 0,
            has_invalid_run: false,
        }
    }

    /// Returns the rate of the next run, or `None` if the search has ended.
    pub fn next_rate(&self) -> Option<u64> {
        let may_run = self.steps < STEPS_MAX && !self.has_invalid_run;
        self.needed_rate().filter(|_| may_run)
    }

    pub fn record(&mut self, rate: u64, verdict: Verdict) {
        self.steps += 1;
        let tally = self.tallies.entry(rate).or_default();
        match verdict {
            Verdict::Passed => tally.passed += 1,
            Verdict::TooSlow => tally.failed += 1,
            Verdict::Overloaded => {
                tally.failed += 1;
                tally.overloaded += 1;
            }
            Verdict::Invalid => self.has_invalid_run = true,
        }
    }

    /// Returns true if no further run is needed, as opposed to allowed.
    pub fn is_complete(&self) -> bool {
        self.needed_rate().is_none()
    }

    /// Returns the highest rate that passed twice. A search with an invalid run has none.
    pub fn best_rate(&self) -> Option<u64> {
        let best = self.highest(|it| it.passed >= VOTES);
        best.filter(|_| !self.has_invalid_run)
    }

    /// Returns the rates above `rate` that failed twice, in ascending order.
    pub fn failed_above(&self, rate: u64) -> impl Iterator<Item = u64> {
        let failed = self.tallies.iter().filter(|it| it.1.failed >= VOTES);
        failed.map(|it| *it.0).filter(move |it| *it > rate)
    }

    fn needed_rate(&self) -> Option<u64> {
        if self.tallies.is_empty() {
            return Some(self.first_rate);
        }
        // A failure is repeated at once. A pass is repeated only if it would be the result.
        let disputed = self.highest(|it| (1..VOTES).contains(&it.failed) && it.passed < VOTES);
        if disputed.is_some() {
            return disputed;
        }
        let Some(candidate) = self.highest(|it| it.failed < VOTES) else {
            return self.doubled().or_else(|| self.halved());
        };
        let may_double = self.failed_above(candidate).count() < FAILED_RATES_MAX;
        let is_confirmed = self.tallies[&candidate].passed >= VOTES;
        self.doubled()
            .filter(|_| may_double)
            .or_else(|| self.bisected(candidate))
            .or((!is_confirmed).then_some(candidate))
    }

    fn highest(&self, is_wanted: impl Fn(&Tally) -> bool) -> Option<u64> {
        self.tallies
            .iter()
            .rfind(|it| is_wanted(it.1))
            .map(|it| *it.0)
    }

    fn doubled(&self) -> Option<u64> {
        let (&highest, tally) = self.tallies.last_key_value()?;
        let may_rise = highest < self.rate_max && tally.overloaded < VOTES;
        may_rise.then(|| highest.saturating_mul(2).min(self.rate_max))
    }

    fn halved(&self) -> Option<u64> {
        let lowest = *self.tallies.keys().next()?;
        (lowest > RATE_MIN).then(|| (lowest / 2).max(RATE_MIN))
    }

    fn bisected(&self, passed: u64) -> Option<u64> {
        let gap = self.failed_above(passed).next()? - passed;
        let precision = (passed.saturating_mul(PRECISION_PERCENT) / 100).max(1);
        (gap > precision).then_some(passed + gap / 2)
    }
}

#[cfg(test)]
mod tests {
    use thalweg_base::random::Random;

    use super::*;

    const VALID: [Verdict; 3] = [Verdict::Passed, Verdict::TooSlow, Verdict::Overloaded];

    fn random() -> Random {
        let seed = std::env::var("THALWEG_FUZZ_SEED").map_or(1, |it| it.parse().unwrap());
        println!("THALWEG_FUZZ_SEED={seed}");
        Random::with_seed(seed)
    }

    /// Runs a search to its end. `broker` gets the number of the step and its rate.
    fn finish(mut search: RateSearch, mut broker: impl FnMut(usize, u64) -> Verdict) -> RateSearch {
        while let Some(rate) = search.next_rate() {
            assert!(search.steps < STEPS_MAX, "{search:?}");
            assert!((1..=search.rate_max).contains(&rate), "{search:?}");
            search.record(rate, broker(search.steps, rate));
        }
        search
    }

    #[test]
    fn the_highest_rate_is_found_despite_slow_low_rates_and_any_one_noisy_step() {
        let mut random = random();
        for _ in 0..100 {
            let highest = (200 + random.below(200)) << random.below(14);
            let lowest = random.below(highest / 2) * random.below(2);
            let capacity = highest + random.below(8 * highest) * random.below(2);
            let first_rate = 1_000 << random.below(10);
            for (noisy_step, noise) in (0..40).flat_map(|step| VALID.map(|it| (step, it))) {
                let search = finish(RateSearch::new(first_rate, None), |step, rate| {
                    if step == noisy_step {
                        noise
                    } else if rate > capacity {
                        Verdict::Overloaded
                    } else if (lowest..=highest).contains(&rate) {
                        Verdict::Passed
                    } else {
                        Verdict::TooSlow
                    }
                });

                let best = search.best_rate().unwrap_or(0);
                let is_close = (highest * 95 / 100..=highest).contains(&best);
                assert!(is_close, "{lowest}..={highest}: {search:?}");
                assert!(search.is_complete(), "{search:?}");
            }
        }
    }

    #[test]
    fn a_search_of_pure_noise_ends_and_reports_only_a_rate_that_passed_twice() {
        let mut random = random();
        for _ in 0..1_000 {
            let mut passed = Vec::new();
            let search = RateSearch::new(1 + random.below(9_999), Some(1 << random.below(64)));

            let search = finish(search, |_, rate| {
                let verdict = VALID[random.below(3) as usize];
                passed.extend((verdict == Verdict::Passed).then_some(rate));
                verdict
            });

            if let Some(best) = search.best_rate() {
                assert_eq!(passed.iter().filter(|it| **it == best).count(), 2);
            }
        }
    }
}
