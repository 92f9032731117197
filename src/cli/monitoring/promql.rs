//! Builds the dashboard's queries. One Prometheus job is one cluster, and a node is named by its
//! label `instance`, the only name that it still has while it is down.

/// Label matchers, to follow that of the job.
pub const ALL: &str = "";
pub const NODE: &str = r#",instance=~"$node""#;
pub const TOPIC: &str = r#",topic=~"$topic""#;
pub const GROUP: &str = r#",group=~"$group""#;
pub const PRODUCE: &str = r#",instance=~"$node",api="Produce""#;
pub const FETCH: &str = r#",instance=~"$node",api="Fetch""#;
pub const NOT_INTERNAL: &str =
    r#",topic!~"__(consumer_offsets|transaction_state|share_group_state)""#;

/// A legend and a PromQL expression.
pub type Query = (String, String);

pub fn gauge(metric: &str, matchers: &str) -> String {
    format!(r#"{metric}{{job="$job"{matchers}}}"#)
}

pub fn rate(metric: &str, matchers: &str) -> String {
    format!("rate({}[$__rate_interval])", gauge(metric, matchers))
}

pub fn total(legend: &str, series: String) -> Query {
    (legend.to_owned(), format!("sum({series})"))
}

/// Aggregates `series` by the comma-separated `labels`, which also form the legend.
pub fn by(function: &str, labels: &str, series: String) -> Query {
    let legend = format!("{{{{{}}}}}", labels.replace(", ", "}} {{"));
    (legend, format!("{function} by ({labels}) ({series})"))
}

pub fn per_node(function: &str, series: String) -> Query {
    by(function, "instance", series)
}

/// Keeps the 20 largest, because a node exports up to 1,000 topics and groups.
pub fn top(function: &str, labels: &str, series: String) -> Query {
    let (legend, query) = by(function, labels, series);
    (legend, format!("topk(20, {query})"))
}

pub fn p99(label: &str, buckets: &str, matchers: &str) -> Query {
    let (_, sums) = by("sum", &format!("{label}, le"), rate(buckets, matchers));
    let query = format!("histogram_quantile(0.99, {sums})");
    (format!("{{{{{label}}}}}"), query)
}

pub fn produce_quantile(quantile: f64) -> String {
    let buckets = rate("thalweg_request_seconds_bucket", PRODUCE);
    format!("histogram_quantile({quantile}, sum by (le) ({buckets}))")
}

/// Sums faults that each node reports for itself. A sum of 0 is left out unless all nodes respond.
pub fn faults(series: &str) -> String {
    let up = gauge("up", ALL);
    format!("sum({series}) > 0 or (sum({series}) and min({up}) == 1)")
}

/// Counts partitions that lack in-sync replicas, of which a standalone node has none.
pub fn replication_faults(metric: &str) -> String {
    let none = standalone(&format!("0 * {}", gauge("thalweg_partitions", ALL)));
    faults(&format!("{} or {none}", gauge(metric, ALL)))
}

/// Counts the partitions without a leader. In a cluster, only the controller's 0 is a measurement.
pub fn offline_partitions() -> String {
    let [offline, controller, partitions, failed] = [
        "thalweg_offline_partitions",
        "thalweg_active_controller",
        "thalweg_partitions",
        "thalweg_journal_failed",
    ]
    .map(|metric| gauge(metric, ALL));
    let alone = faults(&standalone(&format!("{partitions} * {failed}")));
    format!("sum({offline}) > 0 or sum({offline} and {controller} == 1) or {alone}")
}

/// Keeps `series` only if no node reports the metrics of a cluster.
fn standalone(series: &str) -> String {
    format!(
        "({series} unless on () {})",
        gauge("thalweg_quorum_lost", ALL)
    )
}

/// Returns the lag of each follower. Leaders report it by broker id, which remains the name of a
/// follower whose release has no `thalweg_node_info`.
pub fn follower_lag() -> Query {
    let (_, lag) = by("max", "node", gauge("thalweg_follower_owed_seconds", ALL));
    // A follower that lags may not respond to Prometheus either.
    let info = |matchers| {
        format!(
            "last_over_time({}[1h])",
            gauge("thalweg_node_info", matchers)
        )
    };
    let named = format!("{} * on (node) group_left () {lag}", info(NODE));
    let others = format!("{lag} unless on (node) {}", info(ALL));
    let others = format!(r#"label_replace({others}, "instance", "broker $1", "node", "(.*)")"#);
    per_node("max", format!("{named} or {others}"))
}
