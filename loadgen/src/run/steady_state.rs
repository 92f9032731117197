//! Decides when Thalweg has reached its steady state under a load of small batches.
//!
//! A new data directory is unlike one that has run for a minute: its files are new and get zeroed,
//! and no segment is old enough for the sorter. So the warm-up goes on until both have changed.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thalweg_load::{Keys, Plan, Workload};

use crate::brokers::metrics::MetricsSample;

/// The default limit of the warm-up.
pub const SECONDS_MAX: f64 = 120.0;
/// A client program cannot extend its warm-up. On two shards, `pipeline` has needed up to 66 s,
/// and `pipeline-5k` 76 s.
const FIXED_SECONDS: f64 = 80.0;
/// Zeroing has stopped if none was seen for this long.
const ZEROING_QUIET_SECONDS: f64 = 3.0;

/// Returns whether a plan is a pipeline of small batches: keyed, at a fixed rate, and tailed.
pub fn is_pipeline(plan: &Plan) -> bool {
    let is_scattered = plan.keys != Keys::None && plan.all_partitions() > 1;
    let is_tailed = plan.workload == Workload::Both && plan.backlog.0 == 0;
    is_scattered && is_tailed && plan.rate.is_some()
}

/// Returns whether a plan's warm-up must wait for the steady state.
pub fn is_needed_for(plan: &Plan) -> bool {
    is_pipeline(plan) && !plan.expires() && !plan.warm_up.is_zero()
}

/// The state of one warm-up.
#[derive(Clone, Copy, Debug)]
pub struct SteadyStateWait {
    seconds_max: f64,
    /// The broker's count of zeroed bytes, and when it was first seen.
    zeroed: Option<(f64, f64)>,
    pub result: Option<SteadyState>,
}

/// How a warm-up has ended.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct SteadyState {
    pub seconds: f64,
    end: End,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum End {
    Reached,
    NotSorting,
    Zeroing,
    Unobserved,
}

impl SteadyStateWait {
    pub fn new(seconds_max: f64) -> Self {
        Self {
            seconds_max,
            zeroed: None,
            result: None,
        }
    }

    /// Returns the warm-up of a client that cannot call `observe`.
    pub fn fixed_warm_up(&self) -> Duration {
        Duration::from_secs_f64(self.seconds_max.min(FIXED_SECONDS))
    }

    /// Takes the metrics at `seconds` into the run. Returns whether the warm-up may end.
    pub fn observe(&mut self, seconds: f64, metrics: Option<&MetricsSample>) -> bool {
        let end = metrics.map_or(End::Unobserved, |metrics| {
            let bytes = metrics.zeroed_bytes();
            self.zeroed.take_if(|(before, _)| *before != bytes);
            let (_, since) = *self.zeroed.get_or_insert((bytes, seconds));
            if !metrics.has_sorted_everywhere() {
                End::NotSorting
            } else if seconds - since < ZEROING_QUIET_SECONDS {
                End::Zeroing
            } else {
                End::Reached
            }
        });
        self.result = Some(SteadyState { seconds, end });
        matches!(end, End::Reached | End::Unobserved) || seconds >= self.seconds_max
    }

    /// Judges a warm-up of fixed length by the metrics at both ends of the measurement.
    pub fn judge(&mut self, [before, after]: [Option<&MetricsSample>; 2]) {
        let seconds = self.fixed_warm_up().as_secs_f64();
        let end = match before.zip(after) {
            None => End::Unobserved,
            Some((before, _)) if !before.has_sorted_everywhere() => End::NotSorting,
            Some((before, after)) if before.zeroed_bytes() < after.zeroed_bytes() => End::Zeroing,
            Some(_) => End::Reached,
        };
        self.result = Some(SteadyState { seconds, end });
    }
}

impl SteadyState {
    /// Returns a warning unless the steady state is known to have been reached.
    pub fn warning(&self) -> Option<String> {
        (self.end != End::Reached).then(|| format!("may not be in the steady state after {self}"))
    }
}

impl fmt::Display for SteadyState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.end {
            End::Reached => "it sorts segments and reuses its files",
            End::NotSorting => "a shard has sorted no segment",
            End::Zeroing => "it still zeroes new files",
            End::Unobserved => "its metrics were not read",
        };
        write!(f, "{:.0} s: {state}", self.seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::presets::PRESETS;

    /// Returns the metrics of two busy shards, of which the first has always sorted, and of an idle
    /// one.
    fn metrics(has_sorted: bool, zeroed: u32) -> MetricsSample {
        let shard = |id: u8, sorted: u32, due: u32| {
            let values = [
                ("sorted_segments", sorted),
                ("sort_due_bytes", due),
                ("zeroed_bytes_total", zeroed),
            ];
            values.map(|(name, it)| format!("thalweg_journal_{name}{{shard=\"{id}\"}} {it}\n"))
        };
        let shards = [
            shard(0, 1, 9),
            shard(1, has_sorted.into(), 9),
            shard(2, 0, 0),
        ];
        MetricsSample::parse(&shards.concat().concat())
    }

    /// Returns how the warm-up ends if sorting begins, and zeroing ends, at these seconds.
    fn warm(sorts_at: u32, zeroes_until: u32) -> String {
        let mut wait = SteadyStateWait::new(SECONDS_MAX);
        for second in 1.. {
            let metrics = metrics(second >= sorts_at, second.min(zeroes_until));
            if wait.observe(second.into(), Some(&metrics)) {
                break;
            }
        }
        let result = wait.result.unwrap();
        result.warning().unwrap_or(result.to_string())
    }

    #[test]
    fn the_warm_up_ends_when_every_busy_shard_has_sorted_and_zeroing_has_stopped() {
        assert_eq!(warm(30, 40), "43 s: it sorts segments and reuses its files");
        assert_eq!(warm(30, 0), "30 s: it sorts segments and reuses its files");
    }

    #[test]
    fn a_warm_up_that_reaches_its_limit_says_why() {
        let start = "may not be in the steady state after 120 s";

        assert_eq!(
            warm(999, 0),
            format!("{start}: a shard has sorted no segment")
        );
        assert_eq!(warm(30, 999), format!("{start}: it still zeroes new files"));
    }

    #[test]
    fn a_fixed_warm_up_is_called_steady_only_if_the_metrics_show_that() {
        let (early, late, later) = (metrics(false, 1), metrics(true, 2), metrics(true, 3));
        let warns = |samples| {
            let mut wait = SteadyStateWait::new(SECONDS_MAX);
            wait.judge(samples);
            wait.result.unwrap().warning().is_some()
        };

        assert!(!warns([Some(&late), Some(&late)]));
        assert!(warns([Some(&early), Some(&late)]));
        assert!(warns([Some(&late), Some(&later)]));
        assert!(warns([None, None]));
    }

    #[test]
    fn only_the_pipelines_wait() {
        for preset in PRESETS {
            let plan = preset.settings(false).plan(([127, 0, 0, 1], 1).into(), "t");

            assert_eq!(is_needed_for(&plan), preset.name.starts_with("pipeline"));
        }
    }
}
