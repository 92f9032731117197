//! The chart of latency over time: the p99 of each second, for each broker and kind of latency.

use std::path::Path;

use super::chart::{Axis, Chart, Marker, Series};
use super::sweep::{LATENCY_TICKS_MAX, scale, ticks};
use super::{Formats, is_drawn, overload_of, round_up, write};
use crate::base::text::grouped;
use crate::brokers::spec::{RELAXED, THALWEG};
use crate::report::{LatencyKind, Report, distinct};

/// The most seconds that are drawn one by one. A longer run has the highest of several.
const POINTS_MAX: usize = 600;
/// The colour of the floor, which is grey.
const FLOOR_COLOUR: usize = 4;

/// The content of the chart.
pub struct OverTime<'a> {
    pub reports: &'a [Report],
    /// The p99 of a bare flushed writer in microseconds, if it was measured.
    pub floor_us: Option<f64>,
    pub kafka_version: Option<&'a str>,
    pub about: String,
    pub origin: String,
}

/// One latency of one run.
struct Line<'a> {
    run: &'a Report,
    kind: LatencyKind,
    marker: Option<Marker>,
    /// (Seconds, p99 in microseconds).
    points: Vec<(f64, f64)>,
}

impl OverTime<'_> {
    /// Writes NAME-over-time, unless no run has lasted two seconds.
    pub fn draw(&self, name: &Path, formats: Formats) -> Result<(), String> {
        let chart = self.chart();
        chart.map_or(Ok(()), |it| write(&it, name, "over-time", formats))
    }

    pub(super) fn chart(&self) -> Option<Chart> {
        let is_shown = |it: &&Report| is_drawn(&it.broker_name, self.reports);
        let runs = self.reports.iter().filter(is_shown);
        let runs: Vec<&Report> = runs.filter(|it| it.timeline.p99_us.len() > 1).collect();
        let round_seconds = runs.iter().map(|it| it.seconds.round()).reduce(f64::max)?;
        let start = |run: &Report| run.round.saturating_sub(1) as f64 * round_seconds;
        let seconds = runs.iter().map(|it| start(it)).fold(0.0, f64::max) + round_seconds;
        let step = runs
            .iter()
            .map(|it| it.timeline.p99_us.len())
            .max()?
            .div_ceil(POINTS_MAX);
        let lines = Vec::from_iter(runs.iter().flat_map(|run| self.lines(run, step)));
        let points = lines.iter().flat_map(|it| &it.points);
        let latencies = scale(points.map(|it| it.1).chain(self.floor_us));
        let brokers = distinct(runs.iter().map(|it| &it.broker_name));
        let mut series: Vec<Series> = Vec::new();
        for Line {
            run,
            kind,
            marker,
            points,
        } in lines
        {
            let name = format!("{}: {}", self.name_of(run), kind.meaning());
            let is_new = series.iter().all(|it| it.name.as_ref() != Some(&name));
            let index = brokers.iter().position(|it| **it == run.broker_name);
            let project = |it: &(f64, f64)| ((start(run) + it.0) / seconds, latencies.share(it.1));
            series.push(Series {
                name: is_new.then_some(name),
                colour: index.unwrap_or(0) % FLOOR_COLOUR,
                marker,
                points: points.iter().map(project).collect(),
            });
        }
        series.extend(self.floor_us.map(|us| Series {
            name: Some("a bare flushed writer, without linger".to_owned()),
            colour: FLOOR_COLOUR,
            marker: None,
            points: vec![(0.0, latencies.share(us)), (1.0, latencies.share(us))],
        }));
        let milliseconds = |us: f64| format!("{} ms", us / 1e3);
        let rate = runs[0].rate_wanted.map(grouped);
        let rate = rate.map_or(String::new(), |it| format!(" at {it} records/s"));
        let y_label = ["p99 of each second", "highest p99 of some seconds"][usize::from(step > 1)];
        Some(Chart {
            title: format!("Latency over time{rate} (lower is better)"),
            about: self.about.clone(),
            origin: self.origin.clone(),
            panels: Vec::new(),
            x: time_axis(seconds, seconds > round_seconds),
            y: Axis {
                label: y_label,
                ticks: ticks(&latencies, LATENCY_TICKS_MAX, milliseconds),
            },
            series,
        })
    }

    /// Returns the line of the run's main latency, and a dashed one of its other latency.
    fn lines<'a>(&self, run: &'a Report, step: usize) -> Vec<Line<'a>> {
        let is_overloaded = overload_of(&run.broker_name, self.reports).is_some();
        let line = |kind, seconds: &[(f64, f64)]| {
            let highest = |it: &[(f64, f64)]| it.iter().copied().max_by(|a, b| a.1.total_cmp(&b.1));
            let shown = if is_overloaded { &[] } else { seconds };
            Line {
                run,
                kind,
                marker: (kind != run.latency_kind()).then_some(Marker::Dashed),
                points: shown.chunks(step).filter_map(highest).collect(),
            }
        };
        let timeline = &run.timeline;
        let mut lines = vec![line(run.timeline_kind(), &timeline.p99_us)];
        // A consumer behind producers at full speed only waits for them.
        if !timeline.consumed_p99_us.is_empty() && !run.is_chase {
            lines.insert(0, line(LatencyKind::EndToEnd, &timeline.consumed_p99_us));
        }
        lines
    }

    /// Returns the name of a run's broker in the legend.
    fn name_of(&self, run: &Report) -> String {
        let name = match (run.broker_name.as_str(), self.kafka_version) {
            (THALWEG, _) => "Thalweg".to_owned(),
            (RELAXED, _) => "Thalweg, relaxed".to_owned(),
            ("kafka", Some(version)) => format!("Kafka {version}, not flushed"),
            ("kafka-flushed", Some(version)) => format!("Kafka {version}, flushed"),
            (other, _) => other.to_owned(),
        };
        let overload = overload_of(&run.broker_name, self.reports);
        let note = overload.map_or(String::new(), |it| format!(" ({it})"));
        name + &note
    }
}

fn time_axis(seconds: f64, has_rounds: bool) -> Axis {
    let step = round_up(seconds / 10.0).max(1.0);
    let marks = (0..=(seconds / step) as u32).map(|at| f64::from(at) * step);
    Axis {
        label: if has_rounds {
            "seconds, one round after the other"
        } else {
            "seconds"
        },
        ticks: marks.map(|it| (it / seconds, it.to_string())).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(broker: &str, round: usize) -> Report {
        let mut report = Report {
            broker_name: broker.to_owned(),
            round,
            seconds: 60.0,
            ..Report::default()
        };
        report.ledger.holds = true;
        report.timeline.p99_us = vec![(10.0, 1e3), (20.0, 1e5)];
        report
    }

    fn chart(reports: &[Report]) -> Option<Chart> {
        let content = OverTime {
            reports,
            floor_us: Some(1e4),
            kafka_version: Some("4.4.0"),
            about: String::new(),
            origin: String::new(),
        };
        content.chart()
    }

    #[test]
    fn points_lie_at_their_ticks_and_rounds_follow_each_other() {
        let chart = chart(&[run(THALWEG, 1), run(THALWEG, 2)]).unwrap();

        let tick = |axis: &Axis, text| axis.ticks.iter().find(|it| it.1 == text).unwrap().0;
        let (x, y) = (|text| tick(&chart.x, text), |text| tick(&chart.y, text));
        assert_eq!(chart.series[0].points[1], (x("20"), y("100 ms")));
        assert_eq!(chart.series[1].points[1], (x("80"), y("100 ms")));
        assert_eq!(chart.series[2].points[0].1, y("10 ms"));
        let decades = [y("10 ms") - y("1 ms"), y("100 ms") - y("10 ms")];
        assert!((decades[0] - decades[1]).abs() < 1e-9, "{decades:?}");
    }

    #[test]
    fn a_run_with_consumers_has_both_latencies_with_their_meanings() {
        let mut run = run("a", 1);
        (run.produced, run.consumed) = (Some(<_>::default()), Some(<_>::default()));
        run.timeline.consumed_p99_us = vec![(10.0, 1e6), (20.0, 1e6)];

        let series = chart(&[run]).unwrap().series;

        let names = [0, 1].map(|at| series[at].name.as_deref().unwrap());
        assert_eq!(
            names,
            [
                "a: from producer to consumer",
                "a: until the acknowledgement"
            ]
        );
        assert_eq!(
            [series[0].marker, series[1].marker],
            [None, Some(Marker::Dashed)]
        );
        assert!(series[0].points[1].1 > series[1].points[1].1);
    }

    #[test]
    fn an_overloaded_broker_has_no_line_and_one_with_a_failed_run_is_left_out() {
        let mut runs = [run("kafka", 1), run(RELAXED, 1), run(RELAXED, 2)];
        runs[0].rate_kept = Some(0.5);
        runs[2].ledger.holds = false;

        let series = chart(&runs).unwrap().series;

        let name = "Kafka 4.4.0, not flushed (overloaded, kept 50 %): until the acknowledgement";
        assert_eq!((series.len(), series[0].name.as_deref()), (2, Some(name)));
        assert_eq!(series[0].points, []);
        assert!(chart(&runs[1..]).is_none());
    }
}
