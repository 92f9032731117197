//! The chart of `loadgen sweep`: one panel for each percentile, and in it one line for each broker.

use std::path::Path;

use thalweg_load::Durability;

use super::chart::{Axis, Chart, Marker, Series};
use super::{Decades, Formats, write};
use crate::analysis::sweep::{LatencyCurve, PERCENTILES};
use crate::base::provenance::machine_and_date;
use crate::brokers::spec::{RELAXED, THALWEG};

/// A panel's width as a fraction of the chart's.
const PANEL_WIDTH: f64 = 0.31;
const PANEL_PITCH: f64 = (1.0 - PANEL_WIDTH) / (PERCENTILES.len() - 1) as f64;

/// The factor by which an axis reaches beyond its values.
const SCALE_MARGIN: f64 = 1.5;
const RATE_TICKS_MAX: usize = 6;
pub(super) const LATENCY_TICKS_MAX: usize = 14;

/// Writes NAME-sweep.
pub fn draw_sweep(
    name: &Path,
    formats: Formats,
    curves: &[LatencyCurve],
    about: String,
) -> Result<(), String> {
    write(&chart(curves, about), name, "sweep", formats)
}

pub(super) fn chart(curves: &[LatencyCurve], about: String) -> Chart {
    let steps = || curves.iter().flat_map(|it| &it.steps);
    let rates = scale(steps().map(|it| it.rate as f64));
    let latencies = scale(steps().flat_map(|it| it.latencies_us).map(|it| it.median));
    let mut curves: Vec<_> = curves
        .iter()
        .enumerate()
        .map(|(at, it)| (style(it, at), it))
        .collect();
    curves.sort_by_key(|((_, colour, marker), _)| (*colour, *marker == Marker::Hollow));
    let (mut series, mut x_ticks, mut panels) = (Vec::new(), Vec::new(), Vec::new());
    for (panel, percentile) in PERCENTILES.into_iter().enumerate() {
        let x = |share: f64| panel as f64 * PANEL_PITCH + share * PANEL_WIDTH;
        panels.push((x(0.0)..x(1.0), percentile));
        x_ticks.extend(
            ticks(&rates, RATE_TICKS_MAX, count)
                .into_iter()
                .map(|it| (x(it.0), it.1)),
        );
        for ((name, colour, marker), curve) in &curves {
            let points = curve.steps.iter().map(|step| {
                let latency = step.latencies_us[panel].median;
                (x(rates.share(step.rate as f64)), latencies.share(latency))
            });
            series.push(Series {
                name: (panel == 0).then(|| name.clone()),
                colour: *colour,
                marker: Some(*marker),
                points: points.collect(),
            });
        }
    }
    Chart {
        title: "Latency by offered rate (lower is better)".to_owned(),
        about,
        origin: machine_and_date(),
        panels,
        x: Axis {
            label: "offered records/s",
            ticks: x_ticks,
        },
        y: Axis {
            label: "latency",
            ticks: ticks(&latencies, LATENCY_TICKS_MAX, |us| {
                format!("{} ms", us / 1e3)
            }),
        },
        series,
    }
}

/// Returns a line's name, colour and marker: one colour per product, dashed if it does not flush.
fn style(curve: &LatencyCurve, at: usize) -> (String, usize, Marker) {
    let (product, colour, unflushed) = match (curve.broker.as_str(), &curve.kafka) {
        (THALWEG | RELAXED, _) => ("Thalweg".to_owned(), 0, "relaxed"),
        (_, Some(kafka)) => (kafka.clone(), 1, "not flushed"),
        (other, None) => (other.to_owned(), 2 + at % 3, "not flushed"),
    };
    match curve.durability {
        Durability::Flushed => (format!("{product}, flushed"), colour, Marker::Filled),
        Durability::Unflushed => (format!("{product}, {unflushed}"), colour, Marker::Hollow),
        Durability::Unknown => (curve.broker.clone(), colour, Marker::Filled),
    }
}

/// Returns a logarithmic scale with a margin on both sides of the values.
pub(super) fn scale(values: impl Iterator<Item = f64> + Clone) -> Decades {
    let max = values.clone().fold(1.0, f64::max);
    let low = (values.fold(max, f64::min).max(1.0) / SCALE_MARGIN).log10();
    let span = (max * SCALE_MARGIN).log10() - low;
    Decades { low, span }
}

/// Returns ticks at the powers of ten, and between them if the total stays within `max`.
pub(super) fn ticks(scale: &Decades, max: usize, label: fn(f64) -> String) -> Vec<(f64, String)> {
    let at = |factors: &[f64]| -> Vec<_> {
        let values =
            (0..12).flat_map(|power| factors.iter().map(move |it| it * 10_f64.powi(power)));
        let all = values.map(|it| (scale.share(it), label(it)));
        all.filter(|it| (0.0..=1.0).contains(&it.0)).collect()
    };
    let mut finer = [at(&[1.0, 2.0, 5.0]), at(&[1.0, 3.0])].into_iter();
    finer
        .find(|it| it.len() <= max)
        .unwrap_or_else(|| at(&[1.0]))
}

/// Formats a count with a suffix, such as `300k`.
pub(super) fn count(value: f64) -> String {
    match value {
        1e6.. => format!("{}M", value / 1e6),
        1e3.. => format!("{}k", value / 1e3),
        _ => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::analysis::sweep::Step;
    use crate::base::statistics::Spread;

    #[test]
    fn each_percentile_lies_at_the_ticks_of_its_own_panel() {
        let mut curve = LatencyCurve::new("a");
        curve.steps.push(Step {
            rate: 100_000,
            latencies_us: [1e2, 1e3, 1e4].map(|it| Spread::of(vec![it]).unwrap()),
        });

        let chart = chart(&[curve], String::new());

        let rates = chart.x.ticks.iter().filter(|it| it.1 == "100k");
        let y = |text| chart.y.ticks.iter().find(|it| it.1 == text).unwrap().0;
        let expected = rates.map(|it| it.0).zip(["0.1 ms", "1 ms", "10 ms"].map(y));
        let points: Vec<_> = chart.series.iter().map(|it| it.points[0]).collect();
        assert_eq!(points, expected.collect::<Vec<_>>());
    }
}
