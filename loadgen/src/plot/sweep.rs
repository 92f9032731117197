//! The chart of `loadgen sweep`: one panel for each percentile, and in it one line for each broker.

use std::path::Path;

use super::chart::{Axis, Chart};
use super::{Decades, Formats, microseconds, series, write};
use crate::runs::machine_and_date;
use crate::sweep::{LatencyCurve, PERCENTILES};

/// Shares of the chart's width: of a panel, and from the start of one to that of the next.
const PANEL_WIDTH: f64 = 0.29;
const PANEL_PITCH: f64 = (1.0 - PANEL_WIDTH) / (PERCENTILES.len() - 1) as f64;

/// Writes NAME-sweep.
pub fn draw_sweep(
    name: &Path,
    formats: Formats,
    curves: &[LatencyCurve],
    about: String,
) -> Result<(), String> {
    write(&chart(curves, about), name, "sweep", formats)
}

fn chart(curves: &[LatencyCurve], about: String) -> Chart {
    let steps = || curves.iter().flat_map(|it| &it.steps);
    let rates = Decades::around(steps().map(|it| it.rate as f64));
    let latencies = Decades::around(steps().flat_map(|it| it.latencies_us).map(|it| it.median));
    let (mut lines, mut ticks, mut headings) = (Vec::new(), Vec::new(), Vec::new());
    for (panel, percentile) in PERCENTILES.into_iter().enumerate() {
        let x = |share: f64| panel as f64 * PANEL_PITCH + share * PANEL_WIDTH;
        headings.push((x(0.5), percentile));
        ticks.extend(
            rates
                .ticks(count)
                .into_iter()
                .map(|(at, text)| (x(at), text)),
        );
        for curve in curves {
            let points = curve.steps.iter().map(|step| {
                let latency = step.latencies_us[panel].median;
                (x(rates.share(step.rate as f64)), latencies.share(latency))
            });
            lines.push((curve.broker.clone(), points.collect()));
        }
    }
    Chart {
        title: "latency by offered rate".to_owned(),
        about,
        origin: machine_and_date(),
        headings,
        x: Axis {
            label: "offered records/s",
            ticks,
        },
        y: Axis {
            label: "latency",
            ticks: latencies.ticks(microseconds),
        },
        series: series(lines, |point| point),
    }
}

/// A power of ten, such as `100k`.
fn count(exponent: f64) -> String {
    let thousands = (exponent as usize / 3).min(2);
    let number = 10_f64.powf(exponent - 3.0 * thousands as f64);
    format!("{number:.0}{}", ["", "k", "M"][thousands])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::comparison::Spread;
    use crate::sweep::Step;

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
        let expected = rates.map(|it| it.0).zip(["100 us", "1 ms", "10 ms"].map(y));
        let points: Vec<_> = chart.series.iter().map(|it| it.points[0]).collect();
        assert_eq!(points, expected.collect::<Vec<_>>());
    }
}
