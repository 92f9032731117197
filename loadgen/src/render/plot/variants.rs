//! The chart of `--vary`: one row for each variant, and one panel for each figure.

use std::path::Path;

use super::chart::{Axis, Chart, Marker, Series};
use super::sweep::count;
use super::{Formats, round_up, write};
use crate::analysis::variants::{MEASURES, Variants};
use crate::base::provenance::machine_and_date;
use crate::base::statistics::Spread;

/// A panel's width as a fraction of the chart's.
const PANEL_WIDTH: f64 = 0.2;
const PANEL_PITCH: f64 = (1.0 - PANEL_WIDTH) / (MEASURES.len() - 1) as f64;
/// The title of each panel of `MEASURES`, and its unit in those of the figure.
const PANELS: [(&str, f64); MEASURES.len()] = [
    ("records/s", 1.0),
    ("p50 in ms", 1e3),
    ("p99 in ms", 1e3),
    ("wire bytes per record", 1.0),
];
/// More labels would overlap.
const LABELS_MAX: usize = 24;
/// The share of a row's height over which its brokers are spread.
const BROKERS_HEIGHT: f64 = 0.5;

/// Writes NAME-variants.
pub fn draw_variants(name: &Path, formats: Formats, variants: &Variants) -> Result<(), String> {
    write(&chart(variants), name, "variants", formats)
}

pub(super) fn chart(variants: &Variants) -> Chart {
    let rows = variants.all.len() as f64;
    let y = |row: usize, shift: f64| 1.0 - (row as f64 + 0.5 + shift) / rows;
    let (mut series, mut x_ticks, mut panels) = (Vec::new(), Vec::new(), Vec::new());
    for (panel, (measure, (title, unit))) in MEASURES.into_iter().zip(PANELS).enumerate() {
        let x = |share: f64| panel as f64 * PANEL_PITCH + share * PANEL_WIDTH;
        let mut found: Vec<(usize, usize, Spread)> = Vec::new();
        for (row, (_, comparison)) in variants.all.iter().enumerate() {
            for (colour, broker) in variants.brokers.iter().enumerate() {
                let spread = comparison.values(broker, measure.figure);
                found.extend(spread.map(|it| (row, colour, it)));
            }
        }
        let top = round_up(found.iter().map(|it| it.2.max).fold(1.0, f64::max));
        panels.push((x(0.0)..x(1.0), title));
        x_ticks.extend([0.0, 0.5, 1.0].map(|share| (x(share), count(share * top / unit))));
        for (row, colour, spread) in found {
            let place = (colour as f64 + 0.5) / variants.brokers.len() as f64 - 0.5;
            let point = |value: f64| (x(value / top), y(row, BROKERS_HEIGHT * place));
            let line = |marker, points| Series {
                name: None,
                colour,
                marker,
                points,
            };
            series.push(line(None, vec![point(spread.min), point(spread.max)]));
            series.push(line(Some(Marker::Filled), vec![point(spread.median)]));
        }
    }
    series.extend(
        (variants.brokers.iter().enumerate()).map(|(colour, broker)| Series {
            name: Some((*broker).to_owned()),
            colour,
            marker: Some(Marker::Filled),
            points: Vec::new(),
        }),
    );
    let labels = variants.all.iter().enumerate();
    let labels = labels.step_by(variants.all.len().div_ceil(LABELS_MAX).max(1));
    let first = variants.all.first().map_or("", |it| it.0);
    Chart {
        title: format!("By {}", halves(first, |it| it.0)),
        about: "A point is the median of the rounds, and its line is their range".to_owned(),
        origin: machine_and_date(),
        panels,
        x: Axis {
            label: "",
            ticks: x_ticks,
        },
        y: Axis {
            label: "",
            ticks: (labels.map(|(row, it)| (y(row, 0.0), halves(it.0, |it| it.1)))).collect(),
        },
        series,
    }
}

/// Joins the keys or the values of a variant's label.
fn halves(label: &str, half: for<'a> fn((&'a str, &'a str)) -> &'a str) -> String {
    let pairs = label.split(' ').filter_map(|it| it.split_once('='));
    Vec::from_iter(pairs.map(half)).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::analysis::tests::rounds;

    #[test]
    fn a_variants_median_and_range_lie_in_its_row_at_the_ticks_of_their_panel() {
        let mut reports = [rounds("a", &[1e3; 3]), rounds("a", &[0.0, 5e3, 10e3])].concat();
        for (at, report) in reports.iter_mut().enumerate() {
            report.variant = Some(format!("linger-ms={} acks=1", at / 3));
        }

        let chart = chart(&Variants::of(&reports));

        assert_eq!(chart.title, "By linger-ms, acks");
        let (y, label) = &chart.y.ticks[1];
        assert_eq!(label, "1, 1");
        let ticks = &chart.x.ticks[6..9];
        assert_eq!(
            Vec::from_iter(ticks.iter().map(|it| &it.1)),
            ["0", "5", "10"]
        );
        let [low, middle, high] = [0, 1, 2].map(|at| (ticks[at].0, *y));
        assert!(chart.series.iter().any(|it| it.points == [low, high]));
        assert!(chart.series.iter().any(|it| it.points == [middle]));
    }
}
