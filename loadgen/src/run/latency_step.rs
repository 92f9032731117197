//! Detects a step change in the per-second p99 latency of a long run.

use serde::{Deserialize, Serialize};

/// Minimum number of per-second samples needed to detect a step.
const SECONDS_MIN: usize = 8;
/// Each side of a step covers at least 1/`SIDE_SHARE` of the samples.
const SIDE_SHARE: usize = 4;

/// The split of a latency series at which the medians before and after differ most.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct Step {
    /// Time of the step since the start of the run.
    pub at_seconds: f64,
    pub before_us: f64,
    pub after_us: f64,
}

impl Step {
    /// Finds the largest step in a series of (seconds since the start, p99 in microseconds).
    pub fn largest(series: &[(f64, f64)]) -> Option<Self> {
        if series.len() < SECONDS_MIN {
            return None;
        }
        let side = series.len().div_ceil(SIDE_SHARE);
        let steps = (side..=series.len() - side).map(|at| Self {
            at_seconds: series[at].0,
            before_us: median(&series[..at]),
            after_us: median(&series[at..]),
        });
        // Several splits may have the same medians; prefer the smallest deviation from them.
        let size = |it: &Self| it.factor().ln().abs();
        let residual = |it: &Self| {
            let (before, after) =
                series.split_at(series.partition_point(|(at, _)| *at < it.at_seconds));
            deviation(before, it.before_us) + deviation(after, it.after_us)
        };
        steps.max_by(|one, other| {
            let larger = size(one).total_cmp(&size(other));
            larger.then_with(|| residual(other).total_cmp(&residual(one)))
        })
    }

    pub fn factor(&self) -> f64 {
        self.after_us / self.before_us.max(1.0)
    }
}

fn median(series: &[(f64, f64)]) -> f64 {
    let mut values: Vec<f64> = series.iter().map(|it| it.1).collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}

/// Returns the sum of absolute deviations from `middle`.
fn deviation(series: &[(f64, f64)], middle: f64) -> f64 {
    series.iter().map(|(_, value)| (value - middle).abs()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(of: impl Fn(u32) -> f64) -> Vec<(f64, f64)> {
        (0..40).map(|at| (f64::from(at), of(at))).collect()
    }

    #[test]
    fn a_step_is_found_where_it_is() {
        let seconds = series(|at| if at < 25 { 1_000.0 } else { 3_000.0 });

        let step = Step::largest(&seconds).unwrap();

        assert_eq!(step.at_seconds, 25.0);
        assert!((step.factor() - 3.0).abs() < 0.01, "{step:?}");
    }

    #[test]
    fn single_bad_seconds_are_no_step() {
        let seconds = series(|at| if at % 10 == 3 { 90_000.0 } else { 1_000.0 });

        let step = Step::largest(&seconds).unwrap();

        assert_eq!(step.factor(), 1.0, "{step:?}");
    }

    #[test]
    fn a_short_series_has_no_step() {
        assert_eq!(Step::largest(&[(0.0, 1.0); 7]), None);
    }
}
