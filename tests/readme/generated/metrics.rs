//! Writes the reference of metrics from their definitions in the source.
//!
//! The definitions are private to the crates that measure them, so they are read as text.
//! `support::metric_names` compares the page with what real brokers serve.

use std::fs;
use std::path::Path;

use thalweg_base::limits::{
    GROUP_LABEL_BYTES_MAX, GROUP_SERIES_MAX, LAG_SERIES_MAX, TOPIC_SERIES_MAX,
};
use thalweg_base::reading::BUCKET_BOUNDS;

use super::{ROOT, cell, section};

const SHARDS: &str = "Shard metrics";
const TOPICS: &str = "Topics and groups";
const STAGES: &str = "Request stages";
const CLUSTER: &str = "Cluster metrics";
const SECURITY: &str = "Security metrics";
const MIRROR: &str = "Mirror metrics";

/// The section of the metrics that a file or directory of `src` defines, if it is not `SHARDS`.
const SOURCES: [(&str, &str); 7] = [
    ("console/groups.rs", TOPICS),
    ("console/topics.rs", TOPICS),
    ("console/stages.rs", STAGES),
    ("replication", CLUSTER),
    ("shard/metrics/cluster.rs", CLUSTER),
    ("server/security", SECURITY),
    ("console/server/mirror_metrics.rs", MIRROR),
];

const OF_SHARDS: &str = "\
These have one sample for each shard, with the further label `shard`, and are at most 0.1 s old.
The first shard reports those that concern the whole node.";
const OF_STAGES: &str = "\
This metric is summed over the shards. [Operations](operations.md#where-the-time-goes) explains the
stages.";
const OF_CLUSTER: &str = "\
Only the nodes of a cluster serve these, with the further label `shard`. Only its leader reports a
partition, and only the controller reports cluster-wide values, so they can be summed over all
nodes. The label `node` is a broker id.

A node without a quorum reports what its clients see: unreachable nodes as fenced, and all
replicated partitions as offline. If several such nodes reach each other, only the first does.";
const OF_SECURITY: &str = "\
The first shard reports these if the node has a listener with TLS, or an audit log.";
const OF_MIRROR: &str = "`thalweg mirror run --metrics localhost:9645` serves these at `/metrics`.";

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Definition {
    name: String,
    kind: &'static str,
    labels: Vec<String>,
    help: String,
}

pub fn page() -> String {
    let mut all = Vec::new();
    collect(&Path::new(ROOT).join("src"), &mut all);
    all.sort();
    for pair in all.windows(2) {
        assert_ne!(pair[0].0.name, pair[1].0.name, "it is defined twice");
    }
    let sections = [
        (SHARDS, OF_SHARDS),
        (TOPICS, &of_topics()),
        (STAGES, OF_STAGES),
        (CLUSTER, OF_CLUSTER),
        (SECURITY, OF_SECURITY),
        (MIRROR, OF_MIRROR),
    ]
    .map(|(heading, introduction)| {
        let of_section = all.iter().filter(|(_, section)| *section == heading);
        let rows = Vec::from_iter(of_section.map(|(metric, _)| row(metric)));
        let columns = "metric | type | labels | description";
        section(heading, introduction, columns, &rows)
    });
    introduction() + &sections.concat()
}

fn introduction() -> String {
    let bounds = BUCKET_BOUNDS.map(|bound| (bound.0 as f64 / 1e9).to_string());
    format!(
        "This page lists every metric that a broker [serves](reference.md#metrics-and-health) at\n\
         `/metrics`, and those of the mirror. Counters start from zero with each process.\n\
         The buckets of all histograms end at these numbers of seconds:\n{}.\n",
        bounds.join(", ")
    )
}

fn of_topics() -> String {
    format!(
        "These have no label for the shard or partition. A node counts the traffic that it\n\
         serves, and reports the groups that it coordinates, so they can be summed over all\n\
         nodes. [Operations](operations.md#consumer-lag) explains the lag.\n\n\
         A node has series for at most {TOPIC_SERIES_MAX} topics, {GROUP_SERIES_MAX} groups, and \
         {LAG_SERIES_MAX} pairs of both. The others,\n\
         and groups with an id of over {GROUP_LABEL_BYTES_MAX} bytes, are summed into series with \
         the label `overflow=\"true\"`.\n\
         Those have the largest lag in seconds, and the number of groups by status. An active\n\
         name takes the place of one that has been idle for an hour, or since the start."
    )
}

fn row(metric: &Definition) -> String {
    let labels = Vec::from_iter(metric.labels.iter().map(|label| format!("`{label}`")));
    let cells = [
        format!("`{}`", metric.name),
        metric.kind.to_owned(),
        labels.join(", "),
        cell(&metric.help),
    ];
    cells.join(" | ")
}

/// Appends the definitions in the files below `path`, apart from tests, each with its section.
fn collect(path: &Path, all: &mut Vec<(Definition, &'static str)>) {
    if path.file_stem().is_some_and(|stem| stem == "tests") {
        return;
    }
    if path.is_dir() {
        for entry in fs::read_dir(path).expect("a directory") {
            collect(&entry.expect("an entry").path(), all);
        }
    } else if path.extension().is_some_and(|it| it == "rs") {
        let src = Path::new(ROOT).join("src");
        let source = SOURCES.iter().find(|it| path.starts_with(src.join(it.0)));
        let section = source.map_or(SHARDS, |(_, section)| *section);
        let text = fs::read_to_string(path).expect("a source file");
        let found = definitions(&text);
        let found = found.unwrap_or_else(|| panic!("{path:?} must define metrics with literals"));
        all.extend(found.into_iter().map(|metric| (metric, section)));
    }
}

/// Parses each `Metric::KIND(NAME, HELP)` of a source file, and the `.by(&[LABELS])` after it.
/// Returns `None` if an argument is not a literal.
fn definitions(source: &str) -> Option<Vec<Definition>> {
    let code = source.split("mod tests {").next()?;
    let mut found = Vec::new();
    for kind in ["counter", "gauge", "histogram"] {
        for mut rest in code.split(&format!("Metric::{kind}(")).skip(1) {
            let name = take_literal(&mut rest)?;
            let help = take_literal(&mut rest)?;
            let mut labels = Vec::new();
            if let Some(mut list) = rest.strip_prefix(')')?.trim_start().strip_prefix(".by(&[") {
                while !list.starts_with(']') {
                    labels.push(take_literal(&mut list)?);
                }
            }
            found.push(Definition {
                name,
                kind,
                labels,
                help,
            });
        }
    }
    Some(found)
}

/// Removes a string literal and the comma after it from the start of `code`, and returns its
/// value. The only escape that it may have is the continuation of a line.
fn take_literal(code: &mut &str) -> Option<String> {
    let (literal, rest) = code.trim_start().strip_prefix('"')?.split_once('"')?;
    *code = rest.trim_start_matches(',').trim_start();
    let value: String = literal.split("\\\n").map(str::trim_start).collect();
    (!value.contains('\\')).then_some(value)
}

#[test]
fn a_definition_is_read_across_lines_and_only_from_literals() {
    let source = "Metric::gauge(\n  \"a\",\n  \"One \\\n   two.\",\n)\n.by(&[\"b\", \"c\"]);\n\
                  mod tests { Metric::gauge(NAME, \"\") }";

    let expected = Definition {
        name: "a".to_owned(),
        kind: "gauge",
        labels: vec!["b".to_owned(), "c".to_owned()],
        help: "One two.".to_owned(),
    };
    assert_eq!(definitions(source), Some(vec![expected]));
    assert_eq!(definitions("Metric::counter(NAME, \"Help.\")"), None);
}
