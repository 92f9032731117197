//! Decides how long a broker runs a load before that load is measured.
//!
//! A JVM compiles the code that a load uses while it runs, and is slow until then. So the load runs
//! in steps until the compiler threads are nearly idle. Each step is a whole run on its own topic,
//! which leaves no queue for the measurement.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A JVM is warm when its compiler threads take less than this share of its CPU time.
const COMPILER_SHARE_WARM: f64 = 0.05;
/// The default limit of the warm-up for one load.
pub const WARM_UP_SECONDS_MAX: f64 = 300.0;
/// The first step is short, because it is the only one for a broker that is already warm.
const STEP_SECONDS_MIN: f64 = 4.0;
const STEP_SECONDS_MAX: f64 = 16.0;
/// The first warm-up of a broker whose compiler cannot be observed. Later loads get one step.
const UNOBSERVED_SECONDS: f64 = 20.0;

/// What is known about a broker before its warm-up.
#[derive(Clone, Copy)]
pub struct WarmUpRule {
    pub seconds_max: f64,
    /// Whether the broker is a local process with compiler threads.
    pub is_observed: bool,
    pub is_first_load: bool,
}

/// The result of running the load once.
pub struct WarmUpStep {
    /// The whole duration, with the creation of the topic and the verification.
    pub seconds: f64,
    pub compiler_share: Option<f64>,
    pub is_valid: bool,
}

/// The result of a warm-up.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct WarmUp {
    pub seconds: f64,
    /// The compiler's share of the broker's CPU time in the last step.
    compiler_share: Option<f64>,
    end: End,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum End {
    Warm,
    Capped,
    Unobserved,
    Failed,
}

impl WarmUpRule {
    /// Calls `run` with the seconds of each step. Returns `None` if the limit allows no step.
    pub fn apply(self, mut run: impl FnMut(f64) -> WarmUpStep) -> Option<WarmUp> {
        if self.seconds_max <= 0.0 {
            return None;
        }
        let mut length = if self.is_first_load && !self.is_observed {
            UNOBSERVED_SECONDS.min(self.seconds_max)
        } else {
            STEP_SECONDS_MIN.min(self.seconds_max)
        };
        let mut seconds = 0.0;
        loop {
            let step = run(length);
            seconds += step.seconds;
            let overhead = (step.seconds - length).max(0.0);
            let seconds_left = self.seconds_max - seconds - overhead;
            if let Some(end) = self.end_after(&step, seconds_left) {
                return Some(WarmUp {
                    seconds,
                    compiler_share: step.compiler_share,
                    end,
                });
            }
            length = (2.0 * length).min(STEP_SECONDS_MAX).min(seconds_left);
        }
    }

    fn end_after(self, step: &WarmUpStep, seconds_left: f64) -> Option<End> {
        let share = step.compiler_share;
        if !step.is_valid {
            Some(End::Failed)
        } else if !self.is_observed {
            Some(End::Unobserved)
        } else if share.is_some_and(|it| it < COMPILER_SHARE_WARM) {
            Some(End::Warm)
        } else {
            (seconds_left < STEP_SECONDS_MIN).then_some(End::Capped)
        }
    }
}

impl WarmUp {
    /// Returns a warning unless the broker is known to be warm.
    pub fn warning(&self) -> Option<String> {
        let what = match self.end {
            End::Warm => return None,
            End::Capped => "not warm: the warm-up reached its limit",
            End::Unobserved => "may not be warm: no local JVM was observed, and the warm-up ended",
            End::Failed => "may not be warm: a run of the warm-up failed",
        };
        Some(format!("{what} after {self}"))
    }
}

impl fmt::Display for WarmUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.0} s", self.seconds)?;
        if let Some(percent) = self.compiler_share.map(|it| 100.0 * it) {
            write!(f, ", with the JIT compiler at {percent:.1} % of the CPU")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KAFKA: WarmUpRule = WarmUpRule {
        seconds_max: WARM_UP_SECONDS_MAX,
        is_observed: true,
        is_first_load: true,
    };

    /// Warms a broker whose steps have these compiler shares, and each take one second extra.
    fn warm(rule: WarmUpRule, shares: &[f64]) -> Option<WarmUp> {
        let mut shares = shares.iter().copied();
        rule.apply(|seconds| WarmUpStep {
            seconds: seconds + 1.0,
            compiler_share: shares.next(),
            is_valid: true,
        })
    }

    #[test]
    fn the_warm_up_ends_with_the_first_step_under_five_percent() {
        let cold = warm(KAFKA, &[0.5, 0.3, 0.05, 0.049, 0.01]).unwrap();
        let already_warm = warm(KAFKA, &[0.01]).unwrap();

        let text = "48 s, with the JIT compiler at 4.9 % of the CPU";
        assert_eq!(cold.to_string(), text);
        assert_eq!(cold.warning(), None);
        assert_eq!(already_warm.seconds, 5.0);
    }

    #[test]
    fn a_busy_or_unknown_compiler_ends_it_within_five_minutes_with_a_warning() {
        for shares in [&[0.2; 100][..], &[]] {
            let warm_up = warm(KAFKA, shares).unwrap();

            assert!((295.0..=300.0).contains(&warm_up.seconds), "{warm_up}");
            assert!(warm_up.warning().unwrap().starts_with("not warm"));
        }
    }

    #[test]
    fn a_lower_limit_shortens_it_and_zero_skips_it() {
        for (seconds_max, expected) in [(0.5, Some(1.5)), (0.0, None)] {
            let rule = WarmUpRule {
                seconds_max,
                ..KAFKA
            };

            assert_eq!(warm(rule, &[0.5]).map(|it| it.seconds), expected);
        }
    }

    #[test]
    fn a_remote_broker_gets_a_fixed_time_and_is_not_called_warm() {
        for (is_first_load, seconds) in [(true, 21.0), (false, 5.0)] {
            let rule = WarmUpRule {
                is_observed: false,
                is_first_load,
                ..KAFKA
            };

            let warm_up = warm(rule, &[]).unwrap();

            assert_eq!(warm_up.seconds, seconds);
            assert!(warm_up.warning().unwrap().starts_with("may not be warm"));
        }
    }

    #[test]
    fn a_failed_step_does_not_count_as_warm() {
        let warm_up = KAFKA.apply(|seconds| WarmUpStep {
            seconds,
            compiler_share: Some(0.0),
            is_valid: false,
        });

        assert!(warm_up.unwrap().warning().unwrap().contains("failed"));
    }
}
