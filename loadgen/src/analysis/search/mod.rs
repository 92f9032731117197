//! `loadgen run --max-p99`: searches for the highest rate that keeps a p99.
//!
//! Knows: rates, and the reports of runs.
//! Must not know: how a run is executed.
//! Start reading at `Search::run`.

mod finding;
mod rates;
#[cfg(test)]
mod tests;

use clap::Args;
use thalweg_load::Length;

pub use finding::Finding;
pub use rates::Verdict;

use crate::base::failure::Failure;
use crate::base::interrupt::is_interrupted;
use crate::base::numbers::{parse_latency_us, parse_rate};
use crate::base::text::{grouped, time};
use crate::report::Report;
use crate::workload::settings::Settings;
use finding::{Limit, SearchStep};
use rates::{RateSearch, STEPS_MAX};
use thalweg_load::process::Machine;

/// The first rate of a workload that has none.
const FIRST_RATE: u64 = 10_000;

/// The flags of a search.
#[derive(Args, Clone, Debug)]
pub struct SearchArguments {
    /// Search for the highest rate whose p99 is at most this, such as 20ms. The search begins at
    /// --rate, runs each step for --seconds, and may overload the broker. It exits with 3 if no
    /// rate keeps the p99
    #[arg(long, value_name = "LATENCY", value_parser = parse_latency_us)]
    #[arg(conflicts_with_all = ["load", "topic", "keep_topic", "rate_tolerance"])]
    #[arg(conflicts_with_all = ["vary", "repeats", "require", "part", "start_at"])]
    max_p99: Option<f64>,
    /// The highest rate that the search may offer, in records per second
    #[arg(long, value_name = "RATE", value_parser = parse_rate, requires = "max_p99")]
    max_rate: Option<u64>,
}

/// A search that has not begun.
pub struct Search {
    rates: RateSearch,
    p99_max_us: f64,
    /// The cores that the producers can use, with one thread each.
    producer_cores: usize,
}

impl SearchArguments {
    /// Gives the settings the first rate of the search, if one is wanted.
    pub fn set_first_rate(&self, settings: &mut Settings) {
        if self.max_p99.is_some() {
            let rate = settings.rate.unwrap_or(FIRST_RATE);
            settings.rate = Some(rate.min(self.max_rate.unwrap_or(rate)));
            settings.load = None;
        }
    }

    /// Returns the search that begins with `settings`, if one is wanted.
    pub fn search(&self, settings: &Settings) -> Result<Option<Search>, String> {
        let plan = settings.offline_plan();
        let Some((p99_max_us, first_rate)) = self.max_p99.zip(plan.rate) else {
            return Ok(None);
        };
        plan.check()
            .map_err(|error| format!("--max-p99: {error}"))?;
        if matches!(plan.length, Length::Records(_)) || plan.backlog.0 > 0 {
            return Err("--max-p99 needs runs of --seconds, without --records or --backlog".into());
        }
        let cores = settings
            .pin
            .as_ref()
            .map_or(Machine::here().cores, Vec::len);
        Ok(Some(Search {
            rates: RateSearch::new(first_rate, self.max_rate),
            p99_max_us,
            producer_cores: cores.min(plan.producers as usize),
        }))
    }
}

impl Search {
    /// Calls `measure` with one rate after the other, and prints each step and the result.
    /// Returns `None` if the command is interrupted.
    pub fn run(
        mut self,
        show: impl Fn(&str),
        mut measure: impl FnMut(u64) -> Result<Report, String>,
    ) -> Option<Finding> {
        let limit = time(self.p99_max_us);
        show(&format!(
            "searching for the highest rate with a p99 of {limit}, in at most {STEPS_MAX} runs\n"
        ));
        let mut steps = Vec::new();
        while let Some(rate) = self.rates.next_rate() {
            let measured = measure(rate);
            if is_interrupted() {
                return None;
            }
            let step = match measured {
                Ok(report) => SearchStep::of(rate, &report, self.p99_max_us),
                Err(why) => SearchStep::invalid(rate, &why),
            };
            let number = steps.len() + 1;
            let offered = grouped(rate as f64);
            show(&format!(
                "  step {number:>2} {offered:>11} records/s  {}\n",
                step.description
            ));
            self.rates.record(rate, step.verdict);
            steps.push(step);
        }
        let finding = Finding::of(&self.rates, steps, self.p99_max_us, self.producer_cores);
        show(&format!(
            "{}\n{}\n",
            finding.headline(),
            finding.explanation()
        ));
        Some(finding)
    }
}

impl Finding {
    /// Fails if the search has found no rate.
    pub fn check(&self) -> Result<(), Failure> {
        if self.limited_by == Limit::InvalidRun {
            return Err("a run of the search failed".to_owned().into());
        }
        let missed = || Failure::missed("the search found no rate that keeps the p99".into());
        self.rate.map(drop).ok_or_else(missed)
    }
}
