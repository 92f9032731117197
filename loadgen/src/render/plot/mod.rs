//! Charts of latency by percentile, and of latency and throughput over time, as SVG and PNG.
//!
//! Knows: reports, axes, lines.
//! Must not know: how a report was produced.
//! Start reading at `draw`.

mod chart;
mod glyphs;
mod inline;
mod over_time;
mod search;
mod sweep;
mod variants;

use std::path::Path;

use thalweg_load::Outcome;

use crate::analysis::scale::Curve;
use crate::base::files::with_suffix;
use crate::base::provenance::machine_and_date;
use crate::base::text::grouped;
use crate::report::{Overload, Report, with_cluster_note};
use crate::workload::presets::Preset;
use chart::{Axis, Chart, Series};
pub use inline::{Svg, inline_charts};
pub use over_time::OverTime;
pub use search::draw_search;
pub use sweep::draw_sweep;
pub use variants::draw_variants;

/// The highest percentile drawn, in nines: 99.9999 %.
const NINES_MAX: f64 = 6.0;

/// The image formats to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Formats {
    #[cfg(feature = "png")]
    SvgAndPng,
    /// SVG only, for charts that are committed.
    Svg,
}

/// Writes NAME-latency, NAME-throughput and NAME-over-time for the brokers whose runs are all
/// valid. `outcomes` has the same order as `reports`.
pub fn draw(
    name: &Path,
    formats: Formats,
    reports: &[Report],
    outcomes: &[Outcome],
) -> Result<(), String> {
    let title = reports.first().map_or("", |it| it.name.as_str());
    let about = Preset::named(title).map_or("", |it| it.about);
    for (kind, mut chart) in [
        ("latency", latency_chart(title, reports, outcomes)),
        ("throughput", throughput_chart(title, reports)),
    ] {
        chart.about = with_cluster_note(about, reports);
        write(&chart, name, kind, formats)?;
    }
    let over_time = OverTime {
        reports,
        floor_us: None,
        kafka_version: None,
        about: with_cluster_note(about, reports),
        origin: machine_and_date(),
    };
    over_time.draw(name, formats)
}

/// Writes NAME-scaling: each broker's records per second by its partitions.
pub fn draw_scaling<'a>(
    name: &Path,
    formats: Formats,
    curves: &[Curve],
    reports: impl IntoIterator<Item = &'a Report>,
) -> Result<(), String> {
    write(&scaling_chart(curves, reports), name, "scaling", formats)
}

fn scaling_chart<'a>(curves: &[Curve], reports: impl IntoIterator<Item = &'a Report>) -> Chart {
    let values = || curves.iter().flat_map(|curve| &curve.1);
    let decades = values()
        .map(|it| f64::from(it.0).log10())
        .fold(1.0, f64::max)
        .ceil();
    let top = round_up(values().map(|it| it.1).fold(1.0, f64::max));
    let x_ticks =
        (0..=decades as u32).map(|at| (f64::from(at) / decades, grouped(10_f64.powi(at as i32))));
    let y_ticks = (0..=5)
        .map(|at| f64::from(at) / 5.0)
        .map(|it| (it, grouped(it * top)));
    let lines = curves.iter().map(|(name, points)| {
        let points = points.iter().map(|it| (f64::from(it.0).log10(), it.1));
        (name.clone(), points.collect())
    });
    Chart {
        title: "records per second by partitions".to_string(),
        about: with_cluster_note("the same load over more and more partitions", reports),
        origin: machine_and_date(),
        panels: Vec::new(),
        x: Axis {
            label: "partitions",
            ticks: x_ticks.collect(),
        },
        y: Axis {
            label: "records/s",
            ticks: y_ticks.collect(),
        },
        series: series(lines.collect(), |(decade, rate)| {
            (decade / decades, rate / top)
        }),
    }
}

fn write(chart: &Chart, name: &Path, kind: &str, formats: Formats) -> Result<(), String> {
    chart.write_svg(&with_suffix(name, &format!("-{kind}.svg")))?;
    match formats {
        #[cfg(feature = "png")]
        Formats::SvgAndPng => chart.write_png(&with_suffix(name, &format!("-{kind}.png"))),
        Formats::Svg => Ok(()),
    }
}

/// A logarithmic scale between two powers of ten, from 1 up.
struct Decades {
    low: f64,
    span: f64,
}

impl Decades {
    fn around(values: impl Iterator<Item = f64> + Clone) -> Self {
        let max = values.clone().fold(1.0, f64::max);
        let low = values.fold(max, f64::min).max(1.0).log10().floor();
        let span = ((max.log10() + 1e-9).ceil() - low).max(1.0);
        Self { low, span }
    }

    /// Returns the position of `value` on the scale, from 0 to 1.
    fn share(&self, value: f64) -> f64 {
        (value.max(1.0).log10() - self.low) / self.span
    }

    /// Returns one tick per power of ten. `label` takes its exponent.
    fn ticks(&self, label: fn(f64) -> String) -> Vec<(f64, String)> {
        let decades = (0..=self.span as i32).map(f64::from);
        decades
            .map(|at| (at / self.span, label(self.low + at)))
            .collect()
    }
}

fn latency_chart(title: &str, reports: &[Report], outcomes: &[Outcome]) -> Chart {
    let lines: Vec<(String, Vec<(f64, f64)>)> = reports
        .iter()
        .zip(outcomes)
        .filter(|(report, _)| is_drawn(&report.broker_name, reports))
        .map(|(report, outcome)| {
            let broker = &report.broker_name;
            match overload_of(broker, reports) {
                Some(overload) => (format!("{broker} ({overload})"), Vec::new()),
                None => (broker.clone(), percentiles(outcome)),
            }
        })
        .collect();
    let values = || lines.iter().flat_map(|line| &line.1);
    let nines = values().map(|it| it.0).fold(1.0, f64::max).ceil();
    let latencies = Decades::around(values().map(|it| it.1));
    let meaning = reports.first().map_or("", Report::latency_meaning);
    let marks = ["0%", "90%", "99%", "99.9%", "99.99%", "99.999%", "99.9999%"];
    let x_ticks = marks
        .iter()
        .enumerate()
        .map(|(at, mark)| (at as f64 / nines, mark.to_string()));
    Chart {
        title: format!("{title}: latency {meaning}, by percentile"),
        about: String::new(),
        origin: machine_and_date(),
        panels: Vec::new(),
        x: Axis {
            label: "percentile",
            ticks: x_ticks.filter(|it| it.0 <= 1.0).collect(),
        },
        y: Axis {
            label: "latency",
            ticks: latencies.ticks(microseconds),
        },
        series: series(lines, |(nine, us)| (nine / nines, latencies.share(us))),
    }
}

/// Returns true if all runs of `broker` are valid.
fn is_drawn(broker: &str, reports: &[Report]) -> bool {
    let mut runs = reports.iter().filter(|it| it.broker_name == broker);
    runs.all(Report::is_valid)
}

/// Returns the overload of `broker`, which a chart of latency names in its legend without a line.
fn overload_of(broker: &str, reports: &[Report]) -> Option<Overload> {
    Overload::among(reports.iter().filter(|it| it.broker_name == broker))
}

/// Returns (nines, microseconds) points: one nine is 90 %, two are 99 %.
fn percentiles(outcome: &Outcome) -> Vec<(f64, f64)> {
    let steps = outcome.latencies().iter_quantiles(8);
    steps
        .map(|step| {
            let nines = -(1.0 - step.quantile_iterated_to()).log10();
            (nines.min(NINES_MAX), step.value_iterated_to() as f64 / 1e3)
        })
        .take_while(|(nines, _)| *nines < NINES_MAX)
        .collect()
}

fn microseconds(exponent: f64) -> String {
    match exponent as i32 {
        it @ 0..=2 => format!("{} us", 10_u32.pow(it as u32)),
        it @ 3..=5 => format!("{} ms", 10_u32.pow(it as u32 - 3)),
        it => format!("{} s", 10_u32.pow((it - 6).clamp(0, 9) as u32)),
    }
}

fn throughput_chart(title: &str, reports: &[Report]) -> Chart {
    let lines: Vec<(String, Vec<(f64, f64)>)> = reports
        .iter()
        .filter(|report| is_drawn(&report.broker_name, reports))
        .map(|report| (report.broker_name.clone(), rates(&report.samples)))
        .collect();
    let values = || lines.iter().flat_map(|line| &line.1);
    let seconds = values().map(|it| it.0).fold(1.0, f64::max);
    let top = round_up(values().map(|it| it.1).fold(1.0, f64::max));
    let x_ticks = (0..=5).map(|at| {
        let share = f64::from(at) / 5.0;
        (share, format!("{:.1} s", share * seconds))
    });
    let y_ticks = (0..=5).map(|at| {
        let share = f64::from(at) / 5.0;
        (share, grouped(share * top))
    });
    Chart {
        title: format!("{title}: records per second over time"),
        about: String::new(),
        origin: machine_and_date(),
        panels: Vec::new(),
        x: Axis {
            label: "since the run began",
            ticks: x_ticks.collect(),
        },
        y: Axis {
            label: "records/s",
            ticks: y_ticks.collect(),
        },
        series: series(lines, |(at, rate)| (at / seconds, rate / top)),
    }
}

/// Returns records per second over time, averaged over half a second.
fn rates(samples: &[(f64, u64, u64)]) -> Vec<(f64, f64)> {
    const WINDOW: usize = 5;
    let total = |it: &(f64, u64, u64)| if it.2 > 0 { it.2 } else { it.1 };
    samples
        .windows(WINDOW + 1)
        .map(|window| {
            let (first, last) = (&window[0], &window[WINDOW]);
            let records = total(last).saturating_sub(total(first));
            (last.0, records as f64 / (last.0 - first.0).max(1e-6))
        })
        .collect()
}

/// Rounds up to 1, 2, 2.5 or 5 times a power of ten.
fn round_up(value: f64) -> f64 {
    let power = 10_f64.powf(value.log10().floor());
    let steps = [1.0, 2.0, 2.5, 5.0, 10.0];
    steps
        .iter()
        .map(|it| it * power)
        .find(|it| *it >= value)
        .unwrap_or(value)
}

/// Converts lines to series, with one colour for all rounds of a broker.
fn series(
    lines: Vec<(String, Vec<(f64, f64)>)>,
    project: impl Fn((f64, f64)) -> (f64, f64),
) -> Vec<Series> {
    let mut names: Vec<String> = Vec::new();
    let mut all = Vec::new();
    for (name, points) in lines {
        let known = names.iter().position(|it| *it == name);
        let colour = known.unwrap_or(names.len());
        if known.is_none() {
            names.push(name.clone());
        }
        let points = points.into_iter().map(&project).collect();
        all.push(Series {
            name: known.is_none().then_some(name),
            colour,
            marker: None,
            points,
        });
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an outcome with one latency of each microsecond below `us`.
    fn outcome(us: u64) -> Outcome {
        let mut outcome = Outcome::default();
        (1..us).for_each(|it| outcome.produced.latencies.saturating_record(it * 1_000));
        outcome
    }

    #[test]
    #[cfg(feature = "png")]
    fn a_chart_of_a_run_is_written_as_svg_and_as_png() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let folder = scratch.path();
        let samples = (0..50)
            .map(|it| (f64::from(it) / 10.0, 1_000 * it as u64, 0))
            .collect();
        let mut report = Report {
            name: "two-million".into(),
            broker_name: "kafka".into(),
            samples,
            ..Report::default()
        };
        report.ledger.holds = true;
        let liar = Report {
            broker_name: "liar".into(),
            failure: Some("it lied".into()),
            ..report.clone()
        };

        let honest_once = Report {
            broker_name: "liar".into(),
            ..report.clone()
        };

        let name = folder.join("run");
        let (reports, outcomes) = ([report, honest_once, liar], [10_000; 3].map(outcome));
        draw(&name, Formats::SvgAndPng, &reports, &outcomes).unwrap();

        let svg = std::fs::read_to_string(folder.join("run-latency.svg")).unwrap();
        let png = std::fs::read(folder.join("run-throughput.png")).unwrap();
        assert!(svg.contains("99.9%") && svg.contains("kafka"), "{svg}");
        let about = "6 partitions, 100-byte records, 64 KiB batches";
        assert!(svg.contains(about) && svg.contains(" UTC"), "{svg}");
        assert!(!svg.contains("liar"), "{svg}");
        assert_eq!(&png[1..4], b"PNG");
        let wide = u32::from_be_bytes(png[16..20].try_into().unwrap());
        assert_eq!(wide, 1_920, "fit for a slide");
    }

    #[test]
    fn an_axis_ends_at_a_round_number() {
        assert_eq!(round_up(1_234.0), 2_000.0);
        assert_eq!(round_up(999.0), 1_000.0);
    }

    #[test]
    fn an_overloaded_broker_has_a_legend_entry_and_no_percentiles() {
        let reports = [("a", 1.0), ("b", 0.4)].map(|(broker, kept)| {
            let mut report = Report {
                broker_name: broker.into(),
                rate_kept: Some(kept),
                ..Report::default()
            };
            report.ledger.holds = true;
            report
        });

        let series = latency_chart("", &reports, &[100; 2].map(outcome)).series;

        assert_eq!(series[1].name.as_deref(), Some("b (overloaded, kept 40 %)"));
        assert!(series[1].points.is_empty() && !series[0].points.is_empty());
    }
}
