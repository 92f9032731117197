//! Runs every variant of a load on every broker, round after round.
//!
//! Machines drift, so figures from different minutes cannot be compared. Each round runs all
//! combinations once, and drift then widens the spreads instead of favouring one of them.

use thalweg_load::Outcome;

use crate::base::failure::Failure;
use crate::base::interrupt::is_interrupted;
use crate::limits::Floor;
use crate::report::Report;
use crate::workload::settings::Settings;
use crate::workload::variation::Variant;

/// The failure of an experiment that has ended early, so that no reader takes it for complete.
pub const INTERRUPTED: &str = "the command was interrupted";

/// A broker that takes runs.
pub trait Participant {
    fn name(&self) -> &str;
    /// Executes one run of the load called `name`.
    fn run(&mut self, name: &str, settings: &Settings) -> Result<(Report, Outcome), String>;
}

/// Says whether a broker, by its name, is spared a variant after these runs.
type IsSkipped<'a> = &'a dyn Fn(&Variant, &str, &[Report]) -> bool;
/// Measures the floors after a round, given the runs so far.
type Floors<'a> = &'a dyn Fn(&[Report]) -> Result<Vec<Floor>, String>;

pub struct Experiment<'a> {
    pub variants: &'a [Variant],
    pub repeats: usize,
    /// Receives each run's table.
    pub show: &'a dyn Fn(&str),
    pub is_skipped: IsSkipped<'a>,
    pub floors: Floors<'a>,
    /// Whether a run that cannot be executed ends the experiment.
    pub stops_at_error: bool,
}

/// The results of an experiment, by broker and then in the order of execution.
#[derive(Default)]
pub struct Runs {
    pub reports: Vec<Report>,
    /// The raw outcomes, in the same order as `reports`.
    pub outcomes: Vec<Outcome>,
    pub floors: Vec<Floor>,
    /// Error messages of the runs that could not be executed.
    pub failures: Vec<String>,
}

impl<'a> Experiment<'a> {
    pub fn new(variants: &'a [Variant], repeats: usize, show: &'a dyn Fn(&str)) -> Self {
        Self {
            variants,
            repeats,
            show,
            is_skipped: &|_, _, _| false,
            floors: &|_| Ok(Vec::new()),
            stops_at_error: true,
        }
    }

    /// Returns what was measured until the end, an error or an interruption.
    pub fn run(&self, brokers: &mut [&mut impl Participant]) -> Runs {
        let mut runs = Runs::default();
        for round in 1..=self.repeats {
            for variant in self.variants {
                for at in 0..brokers.len() {
                    let broker = brokers[at].name();
                    if self.has_ended(&runs) || (self.is_skipped)(variant, broker, &runs.reports) {
                        continue;
                    }
                    if self.repeats * self.variants.len() * brokers.len() > 1 {
                        let with = variant.label.as_ref().map(|it| format!(" with {it}"));
                        let (rounds, with) = (self.repeats, with.unwrap_or_default());
                        eprintln!("round {round} of {rounds}: {broker}{with}");
                    }
                    self.run_one(round, variant, brokers[at], &mut runs);
                }
            }
            if self.has_ended(&runs) {
                break;
            }
            match (self.floors)(&runs.reports) {
                Ok(floors) => runs.floors.extend(floors),
                Err(error) => runs.failures.push(error),
            }
        }
        runs.failures
            .extend(is_interrupted().then(|| INTERRUPTED.to_owned()));
        let mut all = Vec::from_iter(runs.reports.into_iter().zip(runs.outcomes));
        all.sort_by_key(|run| brokers.iter().position(|it| it.name() == run.0.broker_name));
        (runs.reports, runs.outcomes) = all.into_iter().unzip();
        runs
    }

    fn has_ended(&self, runs: &Runs) -> bool {
        is_interrupted() || (self.stops_at_error && !runs.failures.is_empty())
    }

    fn run_one(&self, round: usize, load: &Variant, on: &mut impl Participant, runs: &mut Runs) {
        match on.run(&load.name, &load.settings) {
            Ok((mut report, outcome)) => {
                report.round = round;
                report.variant.clone_from(&load.label);
                report.set_settings(&load.settings);
                (self.show)(&report.table());
                runs.reports.push(report);
                runs.outcomes.push(outcome);
            }
            Err(_) if is_interrupted() => {}
            Err(error) => runs.failures.push(error),
        }
    }
}

impl Runs {
    /// Fails if the experiment has ended early.
    pub fn check_complete(&self) -> Result<(), Failure> {
        if is_interrupted() {
            return Err(Failure::interrupted());
        }
        let failure = self.failures.first();
        failure.map_or(Ok(()), |it| Err(it.clone().into()))
    }

    /// Counts the runs that failed verification.
    pub fn invalid(&self) -> usize {
        self.reports.iter().filter(|it| !it.is_valid()).count()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// A broker that notes its runs, and fails the fifth of all brokers together.
    struct Noting<'a>(&'static str, &'a RefCell<Vec<String>>);

    impl Participant for Noting<'_> {
        fn name(&self) -> &str {
            self.0
        }

        fn run(&mut self, name: &str, _: &Settings) -> Result<(Report, Outcome), String> {
            self.1.borrow_mut().push(format!("{name} {}", self.0));
            let report = Report {
                broker_name: self.0.to_owned(),
                ..Report::default()
            };
            match self.1.borrow().len() {
                5 => Err("it broke".to_owned()),
                _ => Ok((report, Outcome::default())),
            }
        }
    }

    fn run(change: impl FnOnce(&mut Experiment)) -> (String, Runs) {
        let calls = RefCell::default();
        let variants = ["a", "b"].map(|it| Variant::only(it, Settings::default()));
        let mut experiment = Experiment::new(&variants, 2, &|_| ());
        change(&mut experiment);
        let runs = experiment.run(&mut [&mut Noting("us", &calls), &mut Noting("them", &calls)]);
        (calls.take().join(", "), runs)
    }

    #[test]
    fn variants_and_brokers_alternate_in_every_round_until_an_error() {
        let (calls, runs) = run(|_| ());

        assert_eq!(calls, "a us, a them, b us, b them, a us");
        assert_eq!(runs.reports.len(), 4);
        assert_eq!(runs.check_complete().unwrap_err().message, "it broke");
    }

    #[test]
    fn an_experiment_can_skip_runs_and_outlast_an_error() {
        let (calls, runs) = run(|experiment| {
            experiment.stops_at_error = false;
            experiment.is_skipped = &|variant, broker, _| variant.name == "b" && broker == "them";
        });

        assert_eq!(calls, "a us, a them, b us, a us, a them, b us");
        let rounds = runs.reports.iter().map(|it| (&*it.broker_name, it.round));
        let expected = [("us", 1), ("us", 1), ("us", 2), ("us", 2), ("them", 1)];
        assert_eq!(Vec::from_iter(rounds), expected);
    }
}
