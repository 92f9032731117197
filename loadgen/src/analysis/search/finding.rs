//! The steps and the result of a search, as text and as JSON.

use serde::Serialize;

use super::rates::{RateSearch, STEPS_MAX, Verdict};
use crate::base::text::{grouped, time};
use crate::report::Report;

/// The share of its producers' cores from which the load generator counts as the limit.
const GENERATOR_BUSY_SHARE: f64 = 0.8;

/// One run of a search.
#[derive(Clone, Debug, Serialize)]
pub struct SearchStep {
    pub rate: u64,
    pub verdict: Verdict,
    /// `None` if the run was overloaded or invalid.
    pub p99_us: Option<f64>,
    /// The cores that the load generator used.
    pub generator_cores: Option<f64>,
    /// The verdict in words.
    pub description: String,
}

/// What kept the search from reporting a higher rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Limit {
    Latency,
    Overload,
    Generator,
    MaxRate,
    Steps,
    InvalidRun,
}

/// The result of a search.
#[derive(Debug, Serialize)]
pub struct Finding {
    pub p99_max_us: f64,
    /// The highest rate that kept the p99 in two runs, if any did.
    pub rate: Option<u64>,
    /// The higher p99 of those two runs.
    pub p99_us: Option<f64>,
    pub limited_by: Limit,
    pub steps: Vec<SearchStep>,
}

impl SearchStep {
    pub fn of(rate: u64, report: &Report, p99_max_us: f64) -> Self {
        if !report.is_valid() {
            return Self::invalid(rate, &format!("the run does not hold{}", report.cause()));
        }
        let generator_cores = report.client_cores();
        if let Some(overload) = report.overload() {
            return Self {
                rate,
                verdict: Verdict::Overloaded,
                p99_us: None,
                generator_cores,
                description: overload.to_string(),
            };
        }
        // An empty histogram has a p99 of zero, which must not pass.
        let latency = report.rate_kept.and(report.latency());
        let Some(p99_us) = latency.map(|it| it.p99).filter(|it| *it > 0.0) else {
            return Self::invalid(rate, "the run measured no latency");
        };
        let is_kept = p99_us <= p99_max_us;
        let relation = if is_kept { "within" } else { "above" };
        Self {
            rate,
            verdict: if is_kept {
                Verdict::Passed
            } else {
                Verdict::TooSlow
            },
            p99_us: Some(p99_us),
            generator_cores,
            description: format!("p99 {}, {relation} the limit", time(p99_us)),
        }
    }

    pub fn invalid(rate: u64, why: &str) -> Self {
        Self {
            rate,
            verdict: Verdict::Invalid,
            p99_us: None,
            generator_cores: None,
            description: why.to_owned(),
        }
    }
}

impl Finding {
    /// Evaluates a search that has ended. The producers' threads can use `producer_cores`.
    pub fn of(
        search: &RateSearch,
        steps: Vec<SearchStep>,
        p99_max_us: f64,
        producer_cores: usize,
    ) -> Self {
        let rate = search.best_rate();
        let passed = steps.iter().filter(|it| it.verdict == Verdict::Passed);
        let best = passed.filter(|it| Some(it.rate) == rate);
        Self {
            p99_max_us,
            rate,
            p99_us: best.filter_map(|it| it.p99_us).reduce(f64::max),
            limited_by: Limit::of(search, &steps, producer_cores),
            steps,
        }
    }

    /// Returns the result in one sentence.
    pub fn headline(&self) -> String {
        let limit = time(self.p99_max_us);
        let Some(rate) = self.rate.map(|it| grouped(it as f64)) else {
            if matches!(self.limited_by, Limit::InvalidRun | Limit::Steps) {
                return "The search has no result.".to_owned();
            }
            return format!("No rate that was tried keeps a p99 of {limit}.");
        };
        let is_exact = matches!(self.limited_by, Limit::Latency | Limit::Overload);
        let bound = if is_exact { "" } else { "at least " };
        format!("The highest rate that keeps a p99 of {limit} is {bound}{rate} records/s.")
    }

    /// Says what was measured at the best rate, and why the result is not higher.
    pub fn explanation(&self) -> String {
        let reason = match self.limited_by {
            Limit::InvalidRun => {
                let why = self.steps.last().map_or("", |it| &it.description);
                format!("Its last run failed: {why}.")
            }
            Limit::Steps => format!("The search ended at its limit of {STEPS_MAX} runs."),
            Limit::Generator => "The load generator is probably the limit: it used the cores that \
                its producers have. Give it more --producers, or more cores."
                .to_owned(),
            Limit::MaxRate => "--max-rate allowed no higher rate.".to_owned(),
            Limit::Latency | Limit::Overload if self.rate.is_none() => self.lowest_p99(),
            Limit::Latency => "At the next higher rate, the p99 was above the limit.".to_owned(),
            Limit::Overload => "At the next higher rate, the broker was overloaded.".to_owned(),
        };
        let Some((rate, p99)) = self.rate.zip(self.p99_us.map(time)) else {
            return reason;
        };
        let mut text = format!("Two runs at this rate had a p99 of {p99} or less. {reason}");
        let runs = || self.steps.iter().filter(|it| it.rate <= rate);
        let failed = runs().filter(|it| it.verdict != Verdict::Passed).count();
        if failed > 0 {
            let all = runs().count();
            text += &format!(" Of the {all} runs up to this rate, {failed} did not pass.");
        }
        text
    }

    fn lowest_p99(&self) -> String {
        let measured = self
            .steps
            .iter()
            .filter_map(|it| it.p99_us.zip(Some(it.rate)));
        let Some((p99, rate)) = measured.min_by(|one, other| one.0.total_cmp(&other.0)) else {
            return "The broker was overloaded at every rate.".to_owned();
        };
        let rate = grouped(rate as f64);
        format!(
            "The lowest p99 of a run was {}, at {rate} records/s.",
            time(p99)
        )
    }
}

impl Limit {
    fn of(search: &RateSearch, steps: &[SearchStep], producer_cores: usize) -> Self {
        if steps.iter().any(|it| it.verdict == Verdict::Invalid) {
            return Self::InvalidRun;
        }
        if !search.is_complete() {
            return Self::Steps;
        }
        let Some(next) = search.failed_above(search.best_rate().unwrap_or(0)).next() else {
            return Self::MaxRate;
        };
        let runs = || steps.iter().filter(|it| it.rate == next);
        let busy_cores = GENERATOR_BUSY_SHARE * producer_cores as f64;
        if runs()
            .filter_map(|it| it.generator_cores)
            .any(|it| it >= busy_cores)
        {
            Self::Generator
        } else if runs().any(|it| it.verdict == Verdict::TooSlow) {
            Self::Latency
        } else {
            Self::Overload
        }
    }
}
