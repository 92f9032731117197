//! The dashboard's panels: their queries, descriptions and thresholds.

use super::promql::{
    ALL, FETCH, GROUP, NODE, NOT_INTERNAL, PRODUCE, Query, TOPIC, by, faults, follower_lag, gauge,
    offline_partitions, p99, per_node, produce_quantile, rate, replication_faults, top, total,
};

// The limits of the alerts in `rules.yml`.
const SLOW_PRODUCE: Limit = Limit::From(0.5);
const SLOW_TURN: Limit = Limit::From(0.01);
const SLOW_RECORDS: Limit = Limit::From(0.1);
const LAGGING: Limit = Limit::From(300.0);
const OLD_TRANSACTION: Limit = Limit::From(300.0);
const LOW_SPACE: Limit = Limit::Below(0.1);
const EXPIRING: Limit = Limit::Below(14.0 * 86_400.0);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Number,
    Lines,
    Stacked,
}

/// The values of a panel that are bad.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Limit {
    None,
    /// Any but 0. Only such a panel turns green, so its query must omit a 0 that is not certain.
    NotZero,
    From(f64),
    Below(f64),
}

pub(super) struct Panel {
    pub kind: Kind,
    pub title: &'static str,
    pub description: &'static str,
    /// Grafana's id of the unit.
    pub unit: &'static str,
    pub limit: Limit,
    pub queries: Vec<Query>,
}

impl Panel {
    fn about(self, description: &'static str) -> Self {
        Self {
            description,
            ..self
        }
    }

    fn bad(self, limit: Limit) -> Self {
        Self { limit, ..self }
    }
}

/// Returns the title and panels of each row.
pub(super) fn rows() -> [(&'static str, Vec<Panel>); 9] {
    [
        ("Health", health()),
        ("Latency and lag", latency_and_lag()),
        ("Topics", topics()),
        ("Consumer groups", groups()),
        ("Requests", requests()),
        ("Nodes", nodes()),
        ("Replication", replication()),
        ("Tiered storage", tiered_storage()),
        ("Security", security()),
    ]
}

fn health() -> Vec<Panel> {
    let count = |title, query| number(title, "short", query).bad(Limit::NotZero);
    let up = gauge("up", ALL);
    let nodes = vec![
        total("up", up.clone()),
        ("total".to_owned(), format!("count({up})")),
    ];
    let nodes = Panel {
        kind: Kind::Number,
        ..several("Nodes", "short", nodes)
    };
    let [offline, below_minimum, under_replicated] = unhealthy_partitions().map(|it| it.1);
    let failed = gauge("thalweg_journal_failed", ALL);
    let full = gauge("thalweg_journal_full", ALL);
    let (_, disks) = per_node("max", format!("{failed} + {full} > bool 0"));
    vec![
        nodes.about("Nodes that respond to Prometheus, and all that it scrapes."),
        count("Nodes down", format!("sum(1 - {up})"))
            .about("Nodes that do not respond to Prometheus. See `thalweg cluster status`."),
        count("Offline partitions", offline)
            .about("Partitions of the whole cluster without a leader. Clients cannot use them."),
        count("Below min ISR", below_minimum)
            .about("Partitions that reject acks=all. Shows 0 only if all nodes respond."),
        count("Under-replicated", under_replicated)
            .about("Partitions with a replica out of sync. Shows 0 only if all nodes respond."),
        count("Failed or full disks", faults(&disks))
            .about("Nodes whose disk takes no records. Shows 0 only if all nodes respond."),
    ]
}

fn unhealthy_partitions() -> [Query; 3] {
    let below_minimum = replication_faults("thalweg_under_min_isr_partitions");
    let under_replicated = replication_faults("thalweg_under_replicated_partitions");
    [
        ("offline".to_owned(), offline_partitions()),
        ("below min.insync.replicas".to_owned(), below_minimum),
        ("under-replicated".to_owned(), under_replicated),
    ]
}

fn latency_and_lag() -> Vec<Panel> {
    const LATENCY: &str = "Time in the broker from a Produce request to its response, with any \
        flush and replication that it waits for. Estimated from histogram buckets.";
    let produce = |title, quantile| {
        let panel = number(title, "s", produce_quantile(quantile));
        panel.about(LATENCY).bad(SLOW_PRODUCE)
    };
    let quantiles = [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999)];
    let quantiles = quantiles.map(|(name, it)| (name.to_owned(), produce_quantile(it)));
    let seconds = gauge("thalweg_group_lag_seconds", &[GROUP, TOPIC].concat());
    let records = gauge("thalweg_group_lag_records", &[GROUP, TOPIC].concat());
    let status = |matcher| gauge("thalweg_group_status", &[GROUP, matcher].concat());
    let behind = status(r#",status=~"stalled|falling_behind""#);
    let behind = format!("sum({behind} or 0 * {})", status(r#",status!="unknown""#));
    vec![
        produce("Produce p50", 0.5),
        produce("Produce p99", 0.99),
        produce("Produce p99.9", 0.999),
        number("Largest lag", "s", format!("max({seconds})"))
            .about("Age of the oldest record that a group has not committed, where it is known.")
            .bad(LAGGING),
        number("Total lag", "short", format!("sum({records})"))
            .about("Records that groups have not committed, where that is known."),
        number("Groups behind", "short", behind)
            .about("Groups that are known to be stalled or falling behind.")
            .bad(Limit::From(1.0)),
        several("Produce latency", "s", quantiles.into())
            .about(LATENCY)
            .bad(SLOW_PRODUCE),
        lines("Lag in seconds", "s", top("max", "group, topic", seconds))
            .about("Age of the oldest uncommitted record, for the 20 largest. A gap is unknown.")
            .bad(LAGGING),
        lines(
            "Lag in records",
            "short",
            top("sum", "group, topic", records),
        )
        .about("Uncommitted records by group and topic, for the 20 largest."),
        age_that_fits(),
    ]
}

fn age_that_fits() -> Panel {
    let ages = per_node("min", gauge("thalweg_retention_disk_age_seconds", NODE));
    let lag = gauge("thalweg_group_lag_seconds", &[GROUP, TOPIC].concat());
    let lag = ("largest lag".to_owned(), format!("max({lag})"));
    several("Age that fits on disk", "s", vec![ages, lag]).about(
        "Nodes with log.retention.disk.percent delete older records. A group whose lag reaches \
         that age loses records.",
    )
}

fn topics() -> Vec<Panel> {
    let selected = [NODE, TOPIC, NOT_INTERNAL].concat();
    let [records_in, records_out, bytes_in, bytes_out, errors] = [
        "thalweg_topic_in_records_total",
        "thalweg_topic_out_records_total",
        "thalweg_topic_in_bytes_total",
        "thalweg_topic_out_bytes_total",
        "thalweg_topic_errors_total",
    ]
    .map(|metric| rate(metric, &selected));
    let stored = gauge("thalweg_topic_stored_bytes", &selected);
    let by_topic = |title, unit, series| lines(title, unit, top("sum", "topic", series));
    vec![
        number(
            "Total records in per second",
            "short",
            format!("sum({records_in})"),
        )
        .about("Records written to the selected topics. This row omits internal topics."),
        number("Total bytes in", "binBps", format!("sum({bytes_in})"))
            .about("Bytes that producers write to the selected topics."),
        number("Total bytes out", "binBps", format!("sum({bytes_out})"))
            .about("Bytes that consumers read from the selected topics."),
        by_topic("Records in per second", "short", records_in)
            .about("Records written to the 20 busiest topics."),
        by_topic("Records out per second", "short", records_out)
            .about("Records sent to consumers from the 20 busiest topics."),
        by_topic("Errors per second", "short", errors)
            .about("Partition errors in Produce and Fetch. A change of leader causes a few.")
            .bad(Limit::From(1.0)),
        by_topic("Bytes in", "binBps", bytes_in)
            .about("Batches as producers sent them, for the 20 busiest topics."),
        by_topic("Bytes out", "binBps", bytes_out)
            .about("Batches sent to consumers, without replication, for the 20 busiest topics."),
        by_topic("Stored bytes", "bytes", stored)
            .about("The 20 largest topics, with all their replicas on the selected nodes."),
        delay(
            "Before the broker, p99",
            "thalweg_topic_before_broker_seconds_bucket",
        )
        .about("Age of records on arrival. `thalweg client list` names slow clients."),
        delay(
            "Until the commit, p99",
            "thalweg_topic_until_commit_seconds_bucket",
        )
        .about("Time from the arrival of records until consumers can read them."),
        delay(
            "Until the fetch, p99",
            "thalweg_topic_until_fetch_seconds_bucket",
        )
        .about("Time for which records have been readable when a consumer gets them."),
    ]
}

/// Returns a panel of the 20 topics with the longest delay, where that is known.
fn delay(title: &'static str, buckets: &str) -> Panel {
    let (legend, query) = p99("topic", buckets, &[NODE, TOPIC].concat());
    lines(title, "s", (legend, format!("topk(20, {query})"))).bad(SLOW_RECORDS)
}

fn groups() -> Vec<Panel> {
    let status = by("sum", "status", gauge("thalweg_group_status", GROUP));
    let members = gauge("thalweg_group_members", GROUP);
    let rebalances = rate("thalweg_group_rebalances_total", GROUP);
    let oldest = per_node("max", gauge("thalweg_oldest_transaction_seconds", NODE));
    vec![
        stacked("Groups by status", "short", status)
            .about("A stalled group has members but does not advance. A stopped one has none."),
        lines("Members", "short", top("sum", "group", members))
            .about("Members of the 20 largest groups."),
        lines(
            "Rebalances per second",
            "short",
            top("sum", "group", rebalances),
        )
        .about("A steady rate means that members keep joining, leaving or timing out."),
        lines("Oldest open transaction", "s", oldest)
            .about("It blocks read_committed consumers. `thalweg transaction list` shows it.")
            .bad(OLD_TRANSACTION),
    ]
}

fn requests() -> Vec<Panel> {
    let stages = |api| {
        let seconds = rate("thalweg_request_stage_seconds_sum", api);
        let (legend, seconds) = by("sum", "stage", seconds);
        let requests = rate("thalweg_request_seconds_count", api);
        (legend, format!("{seconds} / scalar(sum({requests}))"))
    };
    let produce = p99("instance", "thalweg_request_seconds_bucket", PRODUCE);
    let by_stage = p99("stage", "thalweg_request_stage_seconds_bucket", PRODUCE);
    let turns = p99("instance", "thalweg_turn_seconds_bucket", NODE);
    let requests = by("sum", "api", rate("thalweg_requests_total", NODE) + " > 0");
    vec![
        lines("Produce, p99 by node", "s", produce)
            .about("If one node is slower than the others, check its disk and its load.")
            .bad(SLOW_PRODUCE),
        stacked("Produce, mean time by stage", "s", stages(PRODUCE))
            .about("Where the average Produce request spends its time in the broker."),
        lines("Produce, p99 by stage", "s", by_stage)
            .about("The stage that delays slow requests. Percentiles do not add up.")
            .bad(SLOW_PRODUCE),
        stacked("Fetch, mean time by stage", "s", stages(FETCH))
            .about("Includes the wait for new records that consumers ask for, which is harmless."),
        lines("Event loop iteration, p99", "s", turns)
            .about("A long iteration delays all requests of a shard. Look for load on its core.")
            .bad(SLOW_TURN),
        lines("Requests per second", "short", requests)
            .about("Requests by Kafka API. An API is left out while it is idle."),
    ]
}

fn nodes() -> Vec<Panel> {
    let per_second = |metric| per_node("sum", rate(metric, NODE));
    let per_disk = |series| by("min", "instance, path", series);
    let free = gauge("thalweg_disk_free_bytes", NODE);
    let reserve = gauge("thalweg_disk_reserve_bytes", NODE);
    let size = gauge("thalweg_disk_size_bytes", NODE);
    let usable = per_disk(format!("clamp_min({free} - {reserve}, 0) / {size}"));
    let used = by("sum", "kind", gauge("thalweg_journal_disk_bytes", NODE));
    let written = per_second("thalweg_journal_written_bytes_total");
    let flushes = per_second("thalweg_journal_flushes_total");
    let busy = per_node("max", rate("thalweg_turn_seconds_sum", NODE));
    let misses = per_second("thalweg_cache_misses_total");
    let read = by(
        "sum",
        "reader",
        rate("thalweg_journal_read_bytes_total", NODE),
    );
    let connections = per_node("sum", gauge("thalweg_connections", NODE));
    vec![
        lines("Free disk space above the reserve", "percentunit", usable)
            .about("As a share of the file system. At 0, the node refuses producers.")
            .bad(LOW_SPACE),
        lines("Free disk space", "bytes", per_disk(free))
            .about("Free bytes in the file system of each data directory, with the reserve."),
        stacked("Disk use", "bytes", used)
            .about("Retained batches, their index, dead bytes, and spare files for later writes."),
        lines("Disk writes", "binBps", written)
            .about("Bytes written to the journals, as a leader and as a follower."),
        lines("Flushes per second", "short", flushes)
            .about("Flushes of the journals. One flush serves many requests."),
        lines("Load of the busiest shard", "percentunit", busy)
            .about("The share of time in which it handles events. Near 100 %, requests queue.")
            .bad(Limit::From(0.9)),
        lines("Reads from disk per second", "short", misses)
            .about("Reads that miss the cache, such as those of lagging consumers."),
        stacked("Disk reads by reader", "binBps", read)
            .about("Bytes read from the journals, by the part of the broker that needed them."),
        lines("Bytes read per byte fetched", "short", read_amplification())
            .about("0 for cached records, and below 2 for sorted ones. Unsorted ones cost more."),
        lines("Connections", "short", connections).about("Open connections of clients."),
    ]
}

fn read_amplification() -> Query {
    let of_fetches = format!(r#"{NODE},reader="fetch""#);
    let (legend, read) = per_node("sum", rate("thalweg_journal_read_bytes_total", &of_fetches));
    let (_, fetched) = per_node("sum", rate("thalweg_topic_out_bytes_total", NODE));
    (legend, format!("{read} / clamp_min({fetched}, 1)"))
}

fn replication() -> Vec<Panel> {
    let leaders = per_node("sum", gauge("thalweg_leader_partitions", NODE));
    vec![
        several(
            "Unhealthy partitions",
            "short",
            unhealthy_partitions().into(),
        )
        .about("In the whole cluster. `thalweg cluster status` names them, and the remedy.")
        .bad(Limit::From(1.0)),
        lines("Partitions led", "short", leaders)
            .about("Replicated partitions by their leader. A standalone node has no data."),
        lines("Follower lag", "s", follower_lag())
            .about("Age of the oldest data that a connected follower has not acknowledged.")
            .bad(SLOW_PRODUCE),
    ]
}

fn tiered_storage() -> Vec<Panel> {
    let bytes = [
        ("in the object store", "thalweg_remote_bytes"),
        ("due to move", "thalweg_remote_due_bytes"),
    ];
    let bytes = bytes.map(|(legend, metric)| total(legend, gauge(metric, NODE)));
    let traffic = [
        ("uploaded", "thalweg_remote_uploaded_bytes_total"),
        ("fetched", "thalweg_remote_fetched_bytes_total"),
    ];
    let traffic = traffic.map(|(legend, metric)| total(legend, rate(metric, NODE)));
    let errors = per_node("sum", rate("thalweg_remote_errors_total", NODE));
    vec![
        several("Remote bytes", "bytes", bytes.into())
            .about("Of the partitions that are listed. If the due bytes grow, the disks fill."),
        several("Object store traffic", "binBps", traffic.into())
            .about("Bytes that leaders move to the object store, and read back from it."),
        lines("Object store errors per second", "short", errors)
            .about("Failed requests, which are repeated. `thalweg cluster status` has the cause."),
    ]
}

fn security() -> Vec<Panel> {
    let refusals = [
        ("failed logins", "thalweg_failed_logins_total"),
        ("ACL denials", "thalweg_acl_denials_total"),
        ("quota throttles", "thalweg_quota_throttles_total"),
    ];
    let refusals = refusals.map(|(legend, metric)| total(legend, rate(metric, NODE)));
    let logins = per_node("sum", rate("thalweg_logins_total", NODE));
    let remaining = gauge("thalweg_certificate_remaining_seconds", NODE);
    let remaining = by("min", "instance, listener", remaining);
    vec![
        lines("Logins per second", "short", logins)
            .about("SASL logins, re-authentications and accepted client certificates."),
        several("Refusals per second", "short", refusals.into())
            .about("Failed logins and TLS handshakes, denied actions, and pauses for a quota.")
            .bad(Limit::From(1.0)),
        lines("Time until certificates expire", "s", remaining)
            .about("For each TLS listener. A node loads replaced files without a restart.")
            .bad(EXPIRING),
    ]
}

fn number(title: &'static str, unit: &'static str, query: String) -> Panel {
    Panel {
        kind: Kind::Number,
        ..lines(title, unit, (title.to_owned(), query))
    }
}

fn stacked(title: &'static str, unit: &'static str, query: Query) -> Panel {
    Panel {
        kind: Kind::Stacked,
        ..lines(title, unit, query)
    }
}

fn lines(title: &'static str, unit: &'static str, query: Query) -> Panel {
    several(title, unit, vec![query])
}

fn several(title: &'static str, unit: &'static str, queries: Vec<Query>) -> Panel {
    Panel {
        kind: Kind::Lines,
        title,
        description: "",
        unit,
        limit: Limit::None,
        queries,
    }
}
