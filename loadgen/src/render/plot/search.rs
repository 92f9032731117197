//! The chart of a search: the p99 of each run by its rate, and the limit.

use std::path::Path;

use super::chart::{Axis, Chart, Marker, Series};
use super::sweep::{LATENCY_TICKS_MAX, count, scale, ticks};
use super::{Formats, write};
use crate::analysis::search::{Finding, Verdict};
use crate::base::provenance::machine_and_date;
use crate::base::text::time;

const RATE_TICKS_MAX: usize = 12;
/// The colour of the limit, which is grey.
const LIMIT_COLOUR: usize = 4;
/// The runs that have a latency, in the order of their colours.
const KINDS: [(Verdict, &str, Marker); 2] = [
    (Verdict::Passed, "within the limit", Marker::Filled),
    (Verdict::TooSlow, "above the limit", Marker::Hollow),
];

/// Writes NAME-search.
pub fn draw_search(name: &Path, formats: Formats, finding: &Finding) -> Result<(), String> {
    write(&chart(finding), name, "search", formats)
}

pub(super) fn chart(finding: &Finding) -> Chart {
    let steps = || finding.steps.iter();
    let rates = scale(steps().map(|it| it.rate as f64));
    let latencies = scale(
        steps()
            .filter_map(|it| it.p99_us)
            .chain([finding.p99_max_us]),
    );
    let limit = latencies.share(finding.p99_max_us);
    let mut series = vec![Series {
        name: Some(format!("the limit of {}", time(finding.p99_max_us))),
        colour: LIMIT_COLOUR,
        marker: None,
        points: vec![(0.0, limit), (1.0, limit)],
    }];
    for (colour, (verdict, name, marker)) in KINDS.into_iter().enumerate() {
        // Each run is a series of its own, so that no line joins the runs.
        for (index, step) in steps().filter(|it| it.verdict == verdict).enumerate() {
            let x = rates.share(step.rate as f64);
            series.push(Series {
                name: (index == 0).then(|| name.to_owned()),
                colour,
                marker: Some(marker),
                points: Vec::from_iter(step.p99_us.map(|it| (x, latencies.share(it)))),
            });
        }
    }
    Chart {
        title: "p99 by offered rate (lower is better)".to_owned(),
        about: format!(
            "{}\nEach point is one run; an overloaded run has none.",
            finding.headline()
        ),
        origin: machine_and_date(),
        panels: Vec::new(),
        x: Axis {
            label: "offered records/s",
            ticks: ticks(&rates, RATE_TICKS_MAX, count),
        },
        y: Axis {
            label: "p99",
            ticks: ticks(&latencies, LATENCY_TICKS_MAX, |us| {
                format!("{} ms", us / 1e3)
            }),
        },
        series,
    }
}
