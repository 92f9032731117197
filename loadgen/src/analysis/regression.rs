//! Decides whether the runs of a new report are worse than those of an old one.

use super::comparison::Comparison;
use super::figures::Measure;
use crate::base::failure::Failure;
use crate::base::numbers::parse_percent;
use crate::base::provenance::describe_machine;
use crate::base::statistics::{Spread, differs};
use crate::base::table::{Cell, Table};
use crate::limits::Baseline;
use crate::report::{Document, Overload, Report, differences};

/// The settings that change how exactly a load is measured, and not the load.
const METHOD_KEYS: [&str; 6] = [
    "seconds",
    "records",
    "warm-up",
    "seed",
    "pin",
    "payload-file",
];
/// The figures that are shown even without a limit.
const SHOWN: [Measure; 3] = [Measure::RATE, Measure::P50, Measure::P99];

/// By how much a figure may get worse.
#[derive(Clone, Copy)]
pub struct Limit {
    measure: Measure,
    percent: f64,
}

pub struct Regressions {
    pub table: Table,
    /// One sentence for each figure that is beyond its limit.
    pub found: Vec<String>,
}

/// The rounds of one load on the broker that is judged.
struct Load<'a> {
    first: &'a Report,
    rounds: Vec<Report>,
}

impl Limit {
    /// Parses a limit such as `p99=10%`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (name, percent) = text.split_once('=').ok_or("expected such as p99=10%")?;
        Ok(Self {
            measure: Measure::named(name)?,
            percent: parse_percent(percent)?,
        })
    }
}

impl Regressions {
    /// Compares the broker called `broker`, or else the first of each report.
    pub fn between(
        [old, new]: [&Document; 2],
        broker: Option<&str>,
        limits: &[Limit],
    ) -> Result<Self, Failure> {
        let (before, after) = (loads(old, broker)?, loads(new, broker)?);
        let mut result = Self {
            table: Table::default(),
            found: Vec::new(),
        };
        let headings = ["figure", "old", "new", "change", "verdict"];
        result.table.headings = headings.map(str::to_owned).to_vec();
        for load in &before {
            let unlike =
                |it: &Load| differences(&load.first.settings, &it.first.settings, &METHOD_KEYS);
            let nearest = after.iter().map(|it| (unlike(it), it));
            // Variants of an ignored key are told apart only by their labels.
            let rank =
                |it: &(Vec<_>, &Load)| (it.0.len(), it.1.first.variant != load.first.variant);
            match nearest.min_by_key(rank) {
                Some((unlike, partner)) if unlike.is_empty() => {
                    result.add(load, partner, limits)?
                }
                // A sweep ends at its first overload, which is a regression at a lower rate.
                _ if new.is_sweep() && !result.found.is_empty() => {}
                nearest => {
                    let unlike = nearest.map(|it| it.0).unwrap_or_default().join("; ");
                    return Err(Failure::unlike(format!("the workloads differ: {unlike}")));
                }
            }
        }
        result.table.notes = notes([(old, before[0].first), (new, after[0].first)]);
        Ok(result)
    }

    fn add(&mut self, old: &Load, new: &Load, limits: &[Limit]) -> Result<(), Failure> {
        let limited = limits.iter().map(|it| it.measure);
        let mut measures = SHOWN.to_vec();
        measures.extend(limited.filter(|it| SHOWN.iter().all(|shown| shown.name != it.name)));
        for measure in measures {
            let limit = limits.iter().find(|it| it.measure.name == measure.name);
            let name = match &new.first.variant {
                Some(variant) => format!("{} with {variant}", measure.name),
                None => measure.name.to_owned(),
            };
            let (before, after) = (old.samples(measure), new.samples(measure));
            let overloads = [old, new].map(|it| Overload::among(&it.rounds));
            let change = Spread::of(before.clone()).zip(Spread::of(after.clone()));
            let change = change.map(|(old, new)| 100.0 * (new.median / old.median - 1.0));
            let (is_regression, verdict) = match (change, overloads, limit) {
                (Some(change), _, _) => {
                    judge(measure.cost(change), differs(&before, &after), limit)
                }
                (None, [None, Some(_)], _) => (limit.is_some(), "overloaded".to_owned()),
                (None, [Some(_), None], _) => (false, "no longer overloaded".to_owned()),
                (None, _, None) => (false, "unknown".to_owned()),
                (None, _, Some(_)) => {
                    let why = "not measured in both reports, or both were overloaded";
                    return Err(Failure::unlike(format!("{name}: {why}")));
                }
            };
            let change = change.map_or("-".to_owned(), |it| format!("{it:+.1} %"));
            let mut row = vec![Cell::new(&name)];
            row.extend([before, after].map(|it| Cell::median(Spread::of(it), measure.format)));
            row.push(Cell::new(&change));
            if is_regression {
                self.found.push(format!("{name}: {change}, {verdict}"));
                row.push(Cell::problem(format!("REGRESSION: {verdict}")));
            } else {
                row.push(Cell::new(verdict));
            }
            self.table.rows.push(row);
        }
        Ok(())
    }
}

/// Returns whether a figure that is `worse_by` percent worse is a regression, and the verdict.
fn judge(worse_by: f64, differs: Option<bool>, limit: Option<&Limit>) -> (bool, String) {
    let doubt = differs.map_or(", by too few rounds to know the noise", |_| "");
    let (is_regression, verdict) = match limit.map(|it| it.percent) {
        _ if differs == Some(false) => (false, "within noise".to_owned()),
        _ if worse_by <= 0.0 => (false, "not worse".to_owned()),
        Some(limit) if worse_by > limit => (true, format!("beyond the limit of {limit} %")),
        Some(limit) => (false, format!("within the limit of {limit} %")),
        None => (false, "worse, and has no limit".to_owned()),
    };
    (is_regression, verdict + doubt)
}

impl Load<'_> {
    fn samples(&self, measure: Measure) -> Vec<f64> {
        let comparison = Comparison::of(&self.rounds, Baseline::default());
        comparison.samples(&self.first.broker_name, measure.figure)
    }
}

impl Document {
    fn is_sweep(&self) -> bool {
        self.command.first().is_some_and(|it| it == "sweep")
    }
}

/// Groups the runs of one broker by their settings.
fn loads<'a>(document: &'a Document, broker: Option<&str>) -> Result<Vec<Load<'a>>, Failure> {
    document.check()?;
    let file = &document.name;
    if document.search.is_some() || document.reports[0].part.is_some() {
        let why = "is a search or a part: compare the reports of fixed loads, or merged ones";
        return Err(Failure::unlike(format!("{file} {why}")));
    }
    let broker = broker.unwrap_or(&document.reports[0].broker_name);
    let mut all: Vec<Load> = Vec::new();
    for first in document
        .reports
        .iter()
        .filter(|it| it.broker_name == broker)
    {
        // The numbers only pair the rounds of two brokers, and a file may claim any.
        let round = Report {
            round: 0,
            ..first.clone()
        };
        match all
            .iter_mut()
            .find(|it| it.first.settings == first.settings)
        {
            Some(load) => load.rounds.push(round),
            None => all.push(Load {
                first,
                rounds: vec![round],
            }),
        }
    }
    if all.is_empty() {
        return Err(Failure::unlike(format!("{file} has no broker {broker}")));
    }
    Ok(all)
}

/// Says what each report has measured, and where.
fn notes(both: [(&Document, &Report); 2]) -> Vec<String> {
    let describe = |(age, (document, report)): (&str, (&Document, &Report))| {
        let loadgen = &document.version;
        let kafka = document.kafka_version.as_ref();
        let kafka = kafka.filter(|_| report.broker_name.starts_with("kafka"));
        let mut report = report.clone();
        report.broker_version = (report.broker_version).or(kafka.map(|it| format!("Kafka {it}")));
        format!(
            "{age}: {}, {}: {} ({}); loadgen {loadgen} on {}",
            document.name,
            document.date,
            report.broker_name,
            report.describe_broker(),
            describe_machine(&document.machine)
        )
    };
    let mut notes = Vec::from_iter(["old", "new"].into_iter().zip(both).map(describe));
    let meaning = both[1].1.latency_meaning();
    notes.push(format!("Latency is the time {meaning}."));
    notes
}

#[cfg(test)]
mod tests;
