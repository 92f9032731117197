//! The dashboard's panels and their queries. One Prometheus job is one cluster.

/// Label matchers, to follow that of the job.
const ALL: &str = "";
const TOPIC: &str = r#",topic=~"$topic""#;
const GROUP: &str = r#",group=~"$group""#;
const GROUP_AND_TOPIC: &str = r#",group=~"$group",topic=~"$topic""#;
const PRODUCE: &str = r#",api="Produce""#;
const FETCH: &str = r#",api="Fetch""#;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Number,
    Lines,
    Stacked,
}

pub(super) struct Panel {
    pub kind: Kind,
    pub title: &'static str,
    /// Grafana's id of the unit.
    pub unit: &'static str,
    pub queries: Vec<Query>,
}

/// A legend and a PromQL expression.
type Query = (String, String);

/// Returns the title and panels of each row.
pub(super) fn rows() -> [(&'static str, Vec<Panel>); 7] {
    [
        ("Overview", overview()),
        ("Consumer groups", groups()),
        ("Topics", topics()),
        ("Latency", latency()),
        ("Nodes", nodes()),
        ("Replication", replication()),
        ("Security", security()),
    ]
}

fn overview() -> Vec<Panel> {
    let number = |title, unit, function: &str, series: String| Panel {
        kind: Kind::Number,
        ..lines(
            title,
            unit,
            (String::new(), format!("{function}({series})")),
        )
    };
    let lag = gauge("thalweg_group_lag_seconds", ALL);
    let free = gauge("thalweg_disk_free_bytes", ALL);
    let [records, bytes_in, bytes_out] = [
        "thalweg_topic_in_records_total",
        "thalweg_topic_in_bytes_total",
        "thalweg_topic_out_bytes_total",
    ]
    .map(|metric| rate(metric, ALL));
    vec![
        number("Nodes up", "short", "sum", gauge("up", ALL)),
        number("Records in per second", "short", "sum", records),
        number("Bytes in", "Bps", "sum", bytes_in),
        number("Bytes out", "Bps", "sum", bytes_out),
        number("Largest lag", "s", "max", lag),
        number("Least free disk space", "bytes", "min", free),
    ]
}

fn groups() -> Vec<Panel> {
    let lag = |function, metric| top(function, "group, topic", gauge(metric, GROUP_AND_TOPIC));
    let seconds = lag("max", "thalweg_group_lag_seconds");
    let records = lag("sum", "thalweg_group_lag_records");
    let status = by("sum", "status", gauge("thalweg_group_status", GROUP));
    let members = top("sum", "group", gauge("thalweg_group_members", GROUP));
    let rebalances = top(
        "sum",
        "group",
        rate("thalweg_group_rebalances_total", GROUP),
    );
    let oldest = per_node("max", gauge("thalweg_oldest_transaction_seconds", ALL));
    vec![
        lines("Lag in seconds", "s", seconds),
        lines("Lag in records", "short", records),
        stacked("Groups by status", "short", status),
        lines("Members", "short", members),
        lines("Rebalances per second", "short", rebalances),
        lines("Oldest open transaction", "s", oldest),
    ]
}

fn topics() -> Vec<Panel> {
    let per_second = |metric| top("sum", "topic", rate(metric, TOPIC));
    let records_in = per_second("thalweg_topic_in_records_total");
    let records_out = per_second("thalweg_topic_out_records_total");
    let errors = per_second("thalweg_topic_errors_total");
    let stored = top("sum", "topic", gauge("thalweg_topic_stored_bytes", TOPIC));
    vec![
        lines("Records in per second", "short", records_in),
        lines("Records out per second", "short", records_out),
        lines("Errors per second", "short", errors),
        lines(
            "Bytes in",
            "Bps",
            per_second("thalweg_topic_in_bytes_total"),
        ),
        lines(
            "Bytes out",
            "Bps",
            per_second("thalweg_topic_out_bytes_total"),
        ),
        lines("Stored bytes, in all replicas", "bytes", stored),
    ]
}

fn latency() -> Vec<Panel> {
    let stages = |api| {
        let (legend, seconds) = by(
            "sum",
            "stage",
            rate("thalweg_request_stage_seconds_sum", api),
        );
        let requests = rate("thalweg_request_seconds_count", api);
        (legend, format!("{seconds} / scalar(sum({requests}))"))
    };
    let produce = p99("instance", "thalweg_request_seconds_bucket", PRODUCE);
    let by_stage = p99("stage", "thalweg_request_stage_seconds_bucket", PRODUCE);
    let turns = p99("instance", "thalweg_turn_seconds_bucket", ALL);
    let requests = by("sum", "api", rate("thalweg_requests_total", ALL));
    vec![
        lines("Produce, p99", "s", produce),
        stacked("Produce, mean time by stage", "s", stages(PRODUCE)),
        lines("Produce, p99 by stage", "s", by_stage),
        stacked("Fetch, mean time by stage", "s", stages(FETCH)),
        lines("Event loop iteration, p99", "s", turns),
        lines("Requests per second", "short", requests),
    ]
}

fn nodes() -> Vec<Panel> {
    let per_second = |metric| per_node("sum", rate(metric, ALL));
    let free = by(
        "min",
        "instance, path",
        gauge("thalweg_disk_free_bytes", ALL),
    );
    let written = per_second("thalweg_journal_written_bytes_total");
    let flushes = per_second("thalweg_journal_flushes_total");
    let busy = per_node("max", rate("thalweg_turn_seconds_sum", ALL));
    let misses = per_second("thalweg_cache_misses_total");
    let connections = per_node("sum", gauge("thalweg_connections", ALL));
    vec![
        lines("Free disk space", "bytes", free),
        lines("Disk writes", "Bps", written),
        lines("Flushes per second", "short", flushes),
        lines("Load of the busiest shard", "percentunit", busy),
        lines("Reads from disk per second", "short", misses),
        lines("Connections", "short", connections),
    ]
}

fn replication() -> Vec<Panel> {
    let unhealthy = [
        ("offline", "thalweg_offline_partitions"),
        (
            "below min.insync.replicas",
            "thalweg_under_min_isr_partitions",
        ),
        ("under-replicated", "thalweg_under_replicated_partitions"),
    ];
    let unhealthy = unhealthy.map(|(legend, metric)| total(legend, gauge(metric, ALL)));
    let leaders = per_node("sum", gauge("thalweg_leader_partitions", ALL));
    let lag = by("max", "node", gauge("thalweg_follower_owed_seconds", ALL));
    vec![
        several("Unhealthy partitions", unhealthy.into()),
        lines("Partitions led", "short", leaders),
        lines("Follower lag, by broker id", "s", lag),
    ]
}

fn security() -> Vec<Panel> {
    let refusals = [
        ("failed logins", "thalweg_failed_logins_total"),
        ("ACL denials", "thalweg_acl_denials_total"),
        ("quota throttles", "thalweg_quota_throttles_total"),
    ];
    let refusals = refusals.map(|(legend, metric)| total(legend, rate(metric, ALL)));
    let logins = per_node("sum", rate("thalweg_logins_total", ALL));
    let remaining = gauge("thalweg_certificate_remaining_seconds", ALL);
    let remaining = by("min", "instance, listener", remaining);
    vec![
        lines("Logins per second", "short", logins),
        several("Refusals per second", refusals.into()),
        lines("Time until certificates expire", "s", remaining),
    ]
}

fn lines(title: &'static str, unit: &'static str, query: Query) -> Panel {
    Panel {
        unit,
        ..several(title, vec![query])
    }
}

fn stacked(title: &'static str, unit: &'static str, query: Query) -> Panel {
    Panel {
        kind: Kind::Stacked,
        ..lines(title, unit, query)
    }
}

fn several(title: &'static str, queries: Vec<Query>) -> Panel {
    Panel {
        kind: Kind::Lines,
        title,
        unit: "short",
        queries,
    }
}

fn gauge(metric: &str, matchers: &str) -> String {
    format!(r#"{metric}{{job="$job"{matchers}}}"#)
}

fn rate(metric: &str, matchers: &str) -> String {
    format!("rate({}[$__rate_interval])", gauge(metric, matchers))
}

fn total(legend: &str, series: String) -> Query {
    (legend.to_owned(), format!("sum({series})"))
}

/// Aggregates `series` by the comma-separated `labels`, which also form the legend.
fn by(function: &str, labels: &str, series: String) -> Query {
    let legend = format!("{{{{{}}}}}", labels.replace(", ", "}} {{"));
    (legend, format!("{function} by ({labels}) ({series})"))
}

fn per_node(function: &str, series: String) -> Query {
    by(function, "instance", series)
}

/// Keeps the 20 largest, because a node exports up to 1,000 topics and groups.
fn top(function: &str, labels: &str, series: String) -> Query {
    let (legend, query) = by(function, labels, series);
    (legend, format!("topk(20, {query})"))
}

fn p99(label: &str, buckets: &str, matchers: &str) -> Query {
    let (_, sums) = by("sum", &format!("{label}, le"), rate(buckets, matchers));
    let query = format!("histogram_quantile(0.99, {sums})");
    (format!("{{{{{label}}}}}"), query)
}
