//! Several brokers' runs of one plan, side by side: medians, and ratios within each round.

use std::collections::BTreeSet;
use std::fmt::Write;

use super::figures::{ALL, Figure, PRODUCERS};
use crate::base::statistics::Spread;
use crate::brokers::spec::{BrokerKind, RELAXED};
use crate::limits::Baseline;
use crate::report::{Overload, Report, brokers_of, distinct, warnings_of, with_cluster_note};

/// One broker's runs.
struct BrokerRuns {
    name: String,
    /// One report per round, or `None` if the run could not be executed.
    rounds: Vec<Option<Report>>,
}

/// A comparison of the first broker with each of the others.
pub struct Comparison {
    brokers: Vec<BrokerRuns>,
    machine: Baseline,
    /// The number of floors that were removed from `machine`, because a broker was faster.
    slow_floors: usize,
}

impl BrokerRuns {
    fn reports(&self) -> impl Iterator<Item = &Report> {
        self.rounds.iter().flatten()
    }

    /// Counts the runs that failed verification.
    fn failed(&self) -> usize {
        let completed = self.rounds.iter().flatten();
        completed.filter(|it| !it.is_valid()).count()
    }

    /// Returns the metric for each round. Returns `None` if any round failed verification: the
    /// speed of a broker that loses records is meaningless.
    fn figures(&self, figure: Figure) -> Option<Vec<Option<f64>>> {
        let of = |it: &Option<Report>| it.as_ref().and_then(figure.of);
        (self.failed() == 0).then(|| self.rounds.iter().map(of).collect())
    }
}

/// Compares the brokers in each variant, in the order of the variants' first runs.
pub fn by_variant(reports: &[Report]) -> Vec<(Option<&str>, Comparison)> {
    let compare = |variant| {
        let runs = reports.iter().filter(|it| it.variant.as_deref() == variant);
        let runs = Vec::from_iter(runs.cloned());
        (variant, Comparison::of(&runs, Baseline::default()))
    };
    let variants = distinct(reports.iter().map(|it| it.variant.as_deref()));
    variants.into_iter().map(compare).collect()
}

impl Comparison {
    /// Groups the reports of one load by broker and round.
    pub fn of(reports: &[Report], machine: Baseline) -> Self {
        let runs_of = |name: &str| {
            let mut rounds = Vec::new();
            for report in reports.iter().filter(|it| it.broker_name == name) {
                // A run without a round's number follows the one before it.
                rounds.resize(report.round.saturating_sub(1).max(rounds.len()), None);
                rounds.push(Some(report.clone()));
            }
            let name = name.to_owned();
            BrokerRuns { name, rounds }
        };
        Self::new(
            brokers_of(reports).into_iter().map(runs_of).collect(),
            machine,
        )
    }

    fn new(brokers: Vec<BrokerRuns>, mut machine: Baseline) -> Self {
        let reports: Vec<&Report> = brokers.iter().flat_map(BrokerRuns::reports).collect();
        let slow_floors = machine.remove_slow_floors(&reports);
        Self {
            brokers,
            machine,
            slow_floors,
        }
    }

    /// Returns the machine's limits, without the floors that were slower than a broker.
    pub fn machine(&self) -> &Baseline {
        &self.machine
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.brokers.iter().map(|it| it.name.as_str())
    }

    pub fn rounds(&self) -> usize {
        let rounds = self.brokers.iter().map(|it| it.rounds.len());
        rounds.max().unwrap_or(0)
    }

    pub fn has_failed(&self, broker: &str) -> bool {
        self.broker(broker).is_some_and(|it| it.failed() > 0)
    }

    /// Returns why the runs of `broker` support no ratio, if half of them leave its rate in doubt.
    pub fn obstacle_to_ratio(&self, broker: &str) -> Option<String> {
        let runs = self.broker(broker)?;
        let doubts = Vec::from_iter(runs.reports().filter_map(Report::doubt_about_rate));
        let why = doubts
            .first()
            .filter(|_| 2 * doubts.len() >= runs.reports().count())?;
        Some(format!("no ratio with {broker}: {why}"))
    }

    /// Returns every reason to distrust the figures.
    pub fn warnings(&self) -> Vec<String> {
        let compared = self.names().filter(|_| self.brokers.len() > 1);
        let mut all = Vec::from_iter(compared.filter_map(|it| self.obstacle_to_ratio(it)));
        all.extend(warnings_of(
            self.brokers.iter().flat_map(BrokerRuns::reports),
        ));
        if self.slow_floors > 0 {
            all.push(format!(
                "a broker was faster than {} of the bare writers, which are not shown as floors",
                self.slow_floors
            ));
        }
        all
    }

    /// Returns the overload to show in place of `figure`, if that is a latency of a missed rate.
    pub fn overload(&self, broker: &str, figure: Figure) -> Option<Overload> {
        let runs = self.broker(broker)?;
        let is_measured = runs.figures(figure)?.iter().any(Option::is_some);
        Overload::among(runs.reports()).filter(|_| is_measured && figure.is_latency())
    }

    fn broker(&self, name: &str) -> Option<&BrokerRuns> {
        self.brokers.iter().find(|it| it.name == name)
    }

    /// Returns a metric of each round. An overloaded broker has no latencies.
    pub fn samples(&self, broker: &str, figure: Figure) -> Vec<f64> {
        let figures = self.broker(broker).and_then(|it| it.figures(figure));
        let figures = figures.filter(|_| self.overload(broker, figure).is_none());
        figures.into_iter().flatten().flatten().collect()
    }

    pub fn values(&self, broker: &str, figure: Figure) -> Option<Spread> {
        Spread::of(self.samples(broker, figure))
    }

    /// Returns the spread of the per-round ratios of two brokers' metrics, if the runs support one.
    pub fn ratio(&self, [first, second]: [&str; 2], figure: Figure) -> Option<Spread> {
        let reports = self
            .broker(first)?
            .reports()
            .chain(self.broker(second)?.reports());
        // The latency of a closed loop grows with its producers.
        let has_same_queue = self.values(first, PRODUCERS) == self.values(second, PRODUCERS);
        let has_obstacle = [first, second]
            .iter()
            .any(|it| self.obstacle_to_ratio(it).is_some());
        if has_obstacle
            || Overload::among(reports).is_some()
            || (figure.is_latency() && !has_same_queue)
        {
            return None;
        }
        let ours = self.broker(first)?.figures(figure)?;
        let theirs = self.broker(second)?.figures(figure)?;
        let pairs = ours.into_iter().zip(theirs);
        let ratios = pairs.filter_map(|(ours, theirs)| {
            let (ours, theirs) = (ours?, theirs?);
            (theirs > 0.0).then(|| ours / theirs)
        });
        Spread::of(ratios.collect())
    }

    pub fn summary(&self) -> String {
        let mut out = self.guarantees();
        out.push_str("\nmedian of all rounds; in brackets least and most\n");
        let mut reports = self.brokers.iter().flat_map(BrokerRuns::reports);
        if let Some(report) = reports.find(|it| it.latency().is_some()) {
            let _ = writeln!(out, "latency is the time {}", report.latency_meaning());
        }
        for broker in self.brokers.iter().filter(|it| it.failed() > 0) {
            let (failed, all) = (broker.failed(), broker.rounds.len());
            let _ = writeln!(
                out,
                "{}: {failed} of {all} runs do not hold: no figures of it, and no ratio",
                broker.name
            );
        }
        for figure in ALL {
            self.write(figure, &mut out);
        }
        self.machine.write(&mut out);
        for warning in self.warnings() {
            let _ = writeln!(out, "warning: {warning}");
        }
        out
    }

    /// Formats each broker's replicas, acks and durability, and warns if the replicas differ.
    fn guarantees(&self) -> String {
        let mut out = String::new();
        let mut factors = BTreeSet::new();
        for broker in &self.brokers {
            let reports = broker.rounds.iter().flatten();
            let mut all: Vec<_> = reports.filter_map(|it| it.guarantees.as_ref()).collect();
            all.dedup();
            for guarantees in all {
                factors.insert(guarantees.replicas);
                let line = format!("\n{}: {guarantees}", broker.name);
                out.push_str(&with_cluster_note(&line, broker.rounds.iter().flatten()));
            }
        }
        if factors.len() > 1 {
            out.push_str("\nThe replication factors differ: --replicas sets one for all.");
        }
        if !out.is_empty() {
            out.push('\n');
        }
        out
    }

    /// Writes one metric's values and ratios, if any broker has it.
    fn write(&self, figure: Figure, out: &mut String) {
        let cell = |broker: &str| {
            if let Some(overload) = self.overload(broker, figure) {
                return Some(overload.to_string());
            }
            let (min, median, max) = self.values(broker, figure)?.short();
            Some(format!("{median:>14}  [{min} .. {max}]"))
        };
        let names = self.brokers.iter().map(|it| &it.name);
        for (at, (broker, cell)) in names.filter_map(|it| Some((it, cell(it)?))).enumerate() {
            if at == 0 {
                let _ = writeln!(out, "{}", figure.name);
            }
            let _ = writeln!(out, "  {broker:<14} {cell}");
        }
        let others = self.brokers.iter().skip(1);
        let mut pairs: Vec<[&str; 2]> = others
            .map(|it| [&*self.brokers[0].name, &it.name])
            .collect();
        let unflushed = [RELAXED, BrokerKind::Kafka.name()];
        if !pairs.contains(&unflushed) {
            pairs.push(unflushed);
        }
        for pair in pairs {
            if let Some(Spread { min, median, max }) = self.ratio(pair, figure) {
                let pair = pair.join(" / ");
                let _ = writeln!(out, "  {pair:<29} {median:>7.2} x [{min:.2} .. {max:.2}]");
            }
        }
    }
}

#[cfg(test)]
mod tests;
