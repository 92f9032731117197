//! Prometheus' text format, version 0.0.4.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use thalweg_base::reading::BUCKET_BOUNDS;
use thalweg_base::{Metric, MetricKind, Reading, ReadingValue, ShardId, SpanHistogram};

/// The label of the series that stand for all names without series of their own.
const OVERFLOW: &str = "overflow=\"true\"";

/// Renders the readings of all shards, grouped by metric as the format requires.
pub(super) fn render(shards: &[(ShardId, Vec<Reading>)]) -> String {
    let mut metrics: BTreeMap<&str, (&Metric, String)> = BTreeMap::new();
    for (shard, readings) in shards {
        for reading in readings {
            let metric = reading.metric;
            let lines = metrics
                .entry(metric.name)
                .or_insert((metric, String::new()));
            add(&mut lines.1, *shard, reading);
        }
    }
    let mut out = String::new();
    for (metric, lines) in metrics.into_values() {
        add_header(&mut out, metric);
        out.push_str(&lines);
    }
    out
}

/// Appends the HELP and TYPE lines of a metric.
pub(super) fn add_header(out: &mut String, metric: &Metric) {
    let Metric {
        name, help, kind, ..
    } = metric;
    let kind = match kind {
        MetricKind::Counter => "counter",
        MetricKind::Gauge => "gauge",
        MetricKind::Histogram => "histogram",
    };
    // Writing to a string does not fail.
    let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
}

/// Appends a metric's header, and a sample for each row that has a `value`. A row starts with the
/// values of its labels, as `labels` takes them.
pub(super) fn add_samples<const N: usize, T, V: Display>(
    out: &mut String,
    labelled: &Metric,
    rows: &[([Option<&str>; N], T)],
    value: impl Fn(&T) -> Option<V>,
) {
    add_header(out, labelled);
    for (values, row) in rows {
        if let Some(value) = value(row) {
            let labels = labels(labelled, values);
            let _ = writeln!(out, "{}{{{labels}}} {value}", labelled.name);
        }
    }
}

/// Formats a metric's labels with `values`. `None` stands for all names without series of their
/// own; such labels are replaced by one `OVERFLOW`.
pub(super) fn labels(labelled: &Metric, values: &[Option<&str>]) -> String {
    assert_eq!(labelled.labels.len(), values.len(), "{labelled:?}");
    let overflow = values.contains(&None).then(|| OVERFLOW.to_owned());
    let pairs = labelled.labels.iter().zip(values);
    let named = pairs.filter_map(|(name, value)| Some(label(name, (*value)?)));
    Vec::from_iter(overflow.into_iter().chain(named)).join(",")
}

/// Formats one label. Its value may be any text.
fn label(name: &str, value: &str) -> String {
    format!("{name}=\"{}\"", escaped(value))
}

fn add(out: &mut String, shard: ShardId, reading: &Reading) {
    let name = reading.metric.name;
    let mut labels = format!("shard=\"{}\"", shard.0);
    if let Some((name, value)) = &reading.label {
        let _ = write!(labels, ",{}", label(name, value));
    }
    let _ = match &reading.value {
        ReadingValue::Whole(value) => writeln!(out, "{name}{{{labels}}} {value}"),
        ReadingValue::Seconds(span) => {
            writeln!(out, "{name}{{{labels}}} {}", seconds(span.0))
        }
        ReadingValue::Spread(spread) => {
            add_histogram(out, name, &labels, spread);
            Ok(())
        }
    };
}

pub(super) fn add_histogram(out: &mut String, name: &str, labels: &str, spread: &SpanHistogram) {
    let bounds = BUCKET_BOUNDS.map(|bound| seconds(bound.0));
    add_buckets(
        out,
        (name, labels),
        &bounds,
        &spread.counts,
        seconds(spread.sum_ns),
    );
}

/// Appends a histogram's samples. `counts` are not cumulative, and end with that above all bounds.
pub(super) fn add_buckets(
    out: &mut String,
    (name, labels): (&str, &str),
    bounds: &[f64],
    counts: &[u64],
    sum: f64,
) {
    let mut below = 0;
    for (bound, count) in bounds.iter().zip(counts) {
        below += count;
        let _ = writeln!(out, "{name}_bucket{{{labels},le=\"{bound}\"}} {below}");
    }
    let all: u64 = counts.iter().sum();
    let _ = writeln!(out, "{name}_bucket{{{labels},le=\"+Inf\"}} {all}");
    let _ = writeln!(out, "{name}_sum{{{labels}}} {sum}");
    let _ = writeln!(out, "{name}_count{{{labels}}} {all}");
}

fn seconds(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1e9
}

fn escaped(value: &str) -> String {
    value
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::Span;

    static REQUESTS: Metric = Metric::counter("requests_total", "Requests.");
    static TIMES: Metric = Metric::histogram("request_seconds", "Times.");
    static LONGEST: Metric = Metric::gauge("longest_seconds", "The longest.");

    #[test]
    fn readings_of_one_metric_are_grouped_under_one_header() {
        let readings = |count| {
            vec![
                Reading::whole(&REQUESTS, count).of("api", "Fetch"),
                Reading::seconds(&LONGEST, Span::millis(2)),
            ]
        };

        let text = render(&[(ShardId(0), readings(3)), (ShardId(1), readings(4))]);

        let expected = "# HELP longest_seconds The longest.\n\
            # TYPE longest_seconds gauge\n\
            longest_seconds{shard=\"0\"} 0.002\n\
            longest_seconds{shard=\"1\"} 0.002\n\
            # HELP requests_total Requests.\n\
            # TYPE requests_total counter\n\
            requests_total{shard=\"0\",api=\"Fetch\"} 3\n\
            requests_total{shard=\"1\",api=\"Fetch\"} 4\n";
        assert_eq!(text, expected);
    }

    #[test]
    fn a_histogram_has_cumulative_buckets_a_sum_and_a_count() {
        let mut spread = SpanHistogram::default();
        for span in [Span(40_000), Span(60_000), Span::seconds(7)] {
            spread.note(span);
        }

        let text = render(&[(ShardId(0), vec![Reading::spread(&TIMES, spread)])]);

        assert!(
            text.contains("request_seconds_bucket{shard=\"0\",le=\"0.00005\"} 1\n"),
            "{text}"
        );
        assert!(text.contains("{shard=\"0\",le=\"0.0001\"} 2\n"), "{text}");
        assert!(text.contains("{shard=\"0\",le=\"5\"} 2\n"), "{text}");
        assert!(text.contains("{shard=\"0\",le=\"+Inf\"} 3\n"), "{text}");
        assert!(
            text.contains("request_seconds_sum{shard=\"0\"} 7.0001\n"),
            "{text}"
        );
        assert!(
            text.contains("request_seconds_count{shard=\"0\"} 3\n"),
            "{text}"
        );
    }

    #[test]
    fn label_values_are_escaped() {
        let reading = Reading::whole(&REQUESTS, 1).of("api", "a\"b\\c\n");

        let text = render(&[(ShardId(0), vec![reading])]);

        assert!(
            text.ends_with("requests_total{shard=\"0\",api=\"a\\\"b\\\\c\\n\"} 1\n"),
            "{text}"
        );
    }
}
