//! The table of `--vary`: each variant's figures with their spreads, against the best one.

use super::comparison::{Comparison, by_variant};
use super::figures::Measure;
use crate::base::statistics::{ROUNDS_MIN, Spread, differs};
use crate::base::table::{Cell, Table};
use crate::report::{Report, brokers_of};

/// The columns of the table, and the panels of its chart.
pub const MEASURES: [Measure; 4] = [Measure::RATE, Measure::P50, Measure::P99, Measure::BYTES];

/// A smaller difference is not worth a choice, however exactly it repeats.
const DIFFERENCE_MIN: f64 = 0.01;

pub struct Variants<'a> {
    pub brokers: Vec<&'a str>,
    /// Each variant's label and runs.
    pub all: Vec<(&'a str, Comparison)>,
    latency_meaning: Vec<&'static str>,
}

impl<'a> Variants<'a> {
    pub fn of(reports: &'a [Report]) -> Self {
        let valid = reports.iter().filter(|it| it.is_valid());
        let mut latency_meaning = Vec::from_iter(valid.map(Report::latency_meaning));
        latency_meaning.sort_unstable();
        latency_meaning.dedup();
        let all = by_variant(reports).into_iter();
        Self {
            brokers: brokers_of(reports),
            all: all.map(|it| (it.0.unwrap_or_default(), it.1)).collect(),
            latency_meaning,
        }
    }

    /// Returns the index of the variant in which `broker` has the best median.
    pub fn best(&self, broker: &str, measure: Measure) -> Option<usize> {
        let cost = |(at, it): (usize, &(&str, Comparison))| {
            let median = it.1.values(broker, measure.figure)?.median;
            Some((at, measure.cost(median)))
        };
        let costs = self.all.iter().enumerate().filter_map(cost);
        costs.min_by(|a, b| a.1.total_cmp(&b.1)).map(|it| it.0)
    }

    pub fn table(&self) -> Table {
        let mut table = Table::default();
        let has_brokers = self.brokers.len() > 1;
        table.headings.push("variant".to_owned());
        table.headings.extend(has_brokers.then(|| "broker".into()));
        table.headings.extend(MEASURES.map(|it| it.heading.into()));
        for (at, (label, comparison)) in self.all.iter().enumerate() {
            let brokers = Vec::from_iter(comparison.names());
            for broker in &brokers {
                let mut row = vec![Cell::new(label)];
                row.extend(has_brokers.then(|| Cell::new(broker)));
                match comparison.has_failed(broker) {
                    true => row.push(Cell::problem("a run failed")),
                    false => row.extend(MEASURES.map(|it| self.cell(at, broker, it))),
                }
                table.rows.push(row);
            }
            for other in brokers.iter().skip(1) {
                table
                    .rows
                    .push(ratios(label, comparison, [brokers[0], other]));
            }
        }
        table.notes = self.notes();
        table
    }

    fn cell(&self, variant: usize, broker: &str, measure: Measure) -> Cell {
        let comparison = &self.all[variant].1;
        if let Some(overload) = comparison.overload(broker, measure.figure) {
            return Cell::problem(overload);
        }
        let spread = comparison.values(broker, measure.figure);
        let Some((spread, best)) = spread.zip(self.best(broker, measure)) else {
            return Cell::new("-");
        };
        let samples = |at: usize| self.all[at].1.samples(broker, measure.figure);
        let verdict = match best == variant {
            true => "best".to_owned(),
            false => against(&samples(variant), &samples(best)),
        };
        let median = (measure.format)(spread.median);
        Cell::new(format!("{median} ({verdict})")).with_note(spread.range(measure.format))
    }

    fn notes(&self) -> Vec<String> {
        let rounds = self.all.iter().map(|it| it.1.rounds()).max().unwrap_or(0);
        let method = match rounds {
            ..ROUNDS_MIN => {
                format!("The noise is unknown (?): use --repeats {ROUNDS_MIN} or more.")
            }
            _ => format!("Each figure is the median of {rounds} rounds, with their range below."),
        };
        let meaning = self.latency_meaning.join(", or ");
        vec![
            method,
            "In brackets is its difference from the broker's best variant.".to_owned(),
            format!("Latency is the time {meaning}. Bytes include the headers of batches."),
        ]
    }
}

/// Says how the runs of one variant differ from those of the best.
fn against(runs: &[f64], best: &[f64]) -> String {
    let median = |runs: &[f64]| Spread::of(runs.to_vec()).map_or(f64::NAN, |it| it.median);
    let change = median(runs) / median(best) - 1.0;
    match differs(runs, best) {
        None => format!("{:+.0} %?", 100.0 * change),
        Some(true) if change.abs() >= DIFFERENCE_MIN => format!("{:+.0} %", 100.0 * change),
        Some(_) => "within noise".to_owned(),
    }
}

/// Returns the row with the ratios of two brokers, or with the reason why there are none.
fn ratios(label: &str, comparison: &Comparison, pair: [&str; 2]) -> Vec<Cell> {
    let mut row = vec![Cell::new(label), Cell::new(pair.join(" / "))];
    if let Some(why) = pair.iter().find_map(|it| comparison.obstacle_to_ratio(it)) {
        row.push(Cell::problem(why));
        return row;
    }
    let times = |ratio: f64| format!("{ratio:.2} x");
    row.extend(MEASURES.map(|measure| {
        let Some(ratio) = comparison.ratio(pair, measure.figure) else {
            return Cell::new("-");
        };
        let [ours, theirs] = pair.map(|it| comparison.samples(it, measure.figure));
        let verdict = match differs(&ours, &theirs) {
            None => "?",
            Some(true) if (ratio.median - 1.0).abs() >= DIFFERENCE_MIN => "",
            Some(_) => " (within noise)",
        };
        Cell::new(times(ratio.median) + verdict).with_note(ratio.range(times))
    }));
    row
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::analysis::tests::rounds;

    fn variant(label: &str, broker: &str, p99s: &[f64]) -> Vec<Report> {
        let mut reports = rounds(broker, p99s);
        for report in &mut reports {
            report.variant = Some(label.to_owned());
        }
        reports
    }

    /// Returns the column of the p99, or the last cell of a short row.
    fn p99s(variants: &[Vec<Report>]) -> Vec<String> {
        let reports = variants.concat();
        let table = Variants::of(&reports).table();
        let column = table.headings.iter().position(|it| it == "p99").unwrap();
        let cell = |row: &Vec<Cell>| row[column.min(row.len() - 1)].text.clone();
        table.rows.iter().map(cell).collect()
    }

    #[test]
    fn a_difference_from_the_best_variant_is_a_figure_only_beyond_the_noise() {
        let mut failed = variant("d", "a", &[1e3; 3]);
        failed[1].ledger.holds = false;
        let mut overloaded = variant("e", "a", &[1e3; 3]);
        overloaded[0].rate_kept = Some(0.5);

        let column = p99s(&[
            variant("a", "a", &[4e3, 4.1e3, 3.9e3]),
            variant("b", "a", &[2e3, 2.3e3, 1.9e3]),
            variant("c", "a", &[2.2e3, 2.1e3, 2.4e3]),
            failed,
            overloaded,
        ]);

        let expected = [
            "4.00 ms (+100 %)",
            "2.00 ms (best)",
            "2.20 ms (within noise)",
            "a run failed",
            "overloaded, kept 50 % in 1 of 3 rounds",
        ];
        assert_eq!(column, expected);
    }

    #[test]
    fn one_round_claims_neither_a_difference_nor_its_absence() {
        let column = p99s(&[variant("a", "a", &[2e3]), variant("b", "a", &[3e3])]);

        assert_eq!(column[1], "3.00 ms (+50 %?)");
    }

    #[test]
    fn each_variant_has_the_ratio_of_its_brokers() {
        let column = p99s(&[
            variant("x", "a", &[1e3, 1.1e3, 1e3]),
            variant("y", "a", &[2e3, 3e3, 2e3]),
            variant("x", "b", &[4e3, 4.4e3, 4e3]),
            variant("y", "b", &[2e3, 3e3, 2e3]),
        ]);

        assert_eq!(
            [&column[2], &column[5]],
            ["0.25 x", "1.00 x (within noise)"]
        );
    }
}
