//! The figures of a node as a whole, which every summary carries.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use thalweg_base::stages::TimedApi;
use thalweg_base::{NodeId, Reading, ReadingValue, ShardId, Span, SpanHistogram, Ticks};
use thalweg_wire::disk_use::DiskUse;

use super::latency::{self, Histogram, Histograms, Window};
use super::rows::TopicRow;
use crate::stages::Stages;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NodeFigures {
    pub is_ready: bool,
    pub is_controller: bool,
    /// Whether a shard refuses records for lack of space.
    pub is_disk_full: bool,
    /// The sum over the node's topics.
    pub topics: TopicRow,
    /// Whether clients of the last minute are missing for lack of space.
    pub lacks_clients: bool,
    /// Whether each topic with traffic has a whole `TopicMinute`.
    pub has_topic_minutes: bool,
    pub leader_partitions: u64,
    pub under_replicated_partitions: u64,
    pub shards: Vec<ShardFigures>,
    pub disks: Vec<Disk>,
    /// `None` in the summary of a release that does not report it.
    pub disk_use: Option<DiskUse>,
    /// The age of the records that fit below `log.retention.disk.percent`, if that is set and the
    /// node knows the age.
    pub retention_disk_age_seconds: Option<f64>,
    pub links: Vec<Link>,
    pub latencies: Histograms,
    /// The next three lists are in the form that the API has.
    pub certificates: Vec<Value>,
    pub slowest: Vec<Value>,
    pub denials: Vec<Value>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ShardFigures {
    pub shard: u16,
    /// The share of the last second that the shard's core spent in turns.
    pub load: f64,
    pub partitions: u64,
    pub connections: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Disk {
    pub path: String,
    pub free_bytes: u64,
    pub size_bytes: u64,
}

/// The links of all shards to another node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Link {
    pub node: NodeId,
    pub is_up: bool,
    /// The bytes that the other node has not acknowledged, and the age of the oldest.
    pub lag_bytes: u64,
    pub lag_seconds: f64,
}

/// Computes this node's figures once a second.
#[derive(Debug, Default)]
pub(super) struct NodeSampler {
    window: Window,
    /// The time of each shard's last sample, and the duration of all its turns until then.
    busy: BTreeMap<ShardId, (Ticks, Span)>,
}

impl NodeSampler {
    /// Returns the figures that follow from the shards' readings and request stages.
    pub fn sample(
        &mut self,
        shards: &[(ShardId, Vec<Reading>)],
        stages: &Stages,
        now: Ticks,
    ) -> NodeFigures {
        let all = Readings(shards.iter().flat_map(|(_, it)| it).collect());
        let disks = all
            .labelled("thalweg_disk_free_bytes")
            .map(|(path, free)| Disk {
                path: path.to_owned(),
                free_bytes: free as u64,
                size_bytes: all.of("thalweg_disk_size_bytes", path).sum::<f64>() as u64,
            });
        let certificates = all.labelled("thalweg_certificate_remaining_seconds");
        let certificates = certificates
            .map(|(listener, left)| json!({ "listener": listener, "remaining_seconds": left }));
        let shards = shards
            .iter()
            .map(|(id, it)| self.sample_shard(*id, it, now));
        let ages = all.of("thalweg_retention_disk_age_seconds", "");
        let links = links(&all);
        // A single node has no cluster metrics, and leads all of its partitions.
        let led = match links.is_empty() {
            true => "thalweg_partitions",
            false => "thalweg_leader_partitions",
        };
        NodeFigures {
            is_controller: links.is_empty() || all.sum("thalweg_active_controller") > 0,
            is_disk_full: all.sum("thalweg_journal_full") > 0,
            leader_partitions: all.sum(led),
            under_replicated_partitions: all.sum("thalweg_under_replicated_partitions"),
            shards: shards.collect(),
            disks: disks.collect(),
            disk_use: DiskUse::from_kinds(|kind| {
                let shards = all.of(DiskUse::METRIC, kind);
                shards.map(|bytes| bytes as u64).reduce(u64::saturating_add)
            }),
            retention_disk_age_seconds: ages.reduce(f64::min),
            links,
            latencies: self.window.advance(histograms(&all, stages)),
            certificates: certificates.collect(),
            ..NodeFigures::default()
        }
    }

    fn sample_shard(&mut self, id: ShardId, readings: &[Reading], now: Ticks) -> ShardFigures {
        let readings = Readings(readings.iter().collect());
        let turns = readings.histograms("thalweg_turn_seconds");
        let busy = Span(turns.map(|it| it.sum_ns).sum());
        let load = self.busy.insert(id, (now, busy)).map(|(at, before)| {
            busy.0.saturating_sub(before.0) as f64 / now.since(at).0.max(1) as f64
        });
        ShardFigures {
            shard: id.0,
            load: (load.unwrap_or(0.0).min(1.0) * 1e3).round() / 1e3,
            partitions: readings.sum("thalweg_partitions"),
            connections: readings.sum("thalweg_connections"),
        }
    }
}

fn links(all: &Readings<'_>) -> Vec<Link> {
    let mut links = BTreeMap::new();
    for (label, is_up) in all.labelled("thalweg_peer_up") {
        *links.entry(label).or_insert(true) &= is_up > 0.0;
    }
    let links = links.into_iter().filter_map(|(label, is_up)| {
        let ages = all.of("thalweg_follower_owed_seconds", label);
        let ages = ages.chain(all.of("thalweg_follower_lag_seconds", label));
        Some(Link {
            node: NodeId::of_broker(label.parse().ok()?)?,
            is_up,
            lag_bytes: all.of("thalweg_follower_owed_bytes", label).sum::<f64>() as u64,
            lag_seconds: ages.fold(0.0, f64::max),
        })
    });
    let mut links: Vec<Link> = links.collect();
    links.sort_by_key(|link| link.node);
    links
}

fn histograms(all: &Readings<'_>, stages: &Stages) -> Histograms {
    let mut flush = Histogram::default();
    for of_shard in all.histograms("thalweg_journal_flush_seconds") {
        flush.add(&of_shard.into());
    }
    let mut histograms = Histograms::from([(latency::FLUSH.to_owned(), flush)]);
    for api in TimedApi::ALL {
        for stage in api.stages().iter().copied().map(Some).chain([None]) {
            let histogram = Histogram::from(stages.sum(api, stage));
            let histogram = histogram.with_fine(stages.fine_counts(api, stage));
            histograms.insert(latency::name_of(api, stage), histogram);
        }
    }
    histograms
}

/// Readings, which are looked up by the names of their metrics.
struct Readings<'a>(Vec<&'a Reading>);

impl Readings<'_> {
    /// Returns the label and the number of each reading of a metric.
    fn labelled(&self, metric: &str) -> impl Iterator<Item = (&str, f64)> {
        let named = self.0.iter().filter(move |it| it.metric.name == metric);
        named.filter_map(|reading| {
            let label = reading.label.as_ref().map_or("", |(_, value)| value);
            match reading.value {
                ReadingValue::Whole(value) => Some((label, value as f64)),
                ReadingValue::Seconds(span) => Some((label, span.0 as f64 / 1e9)),
                ReadingValue::Spread(_) => None,
            }
        })
    }

    fn of(&self, metric: &str, label: &str) -> impl Iterator<Item = f64> {
        let labelled = self.labelled(metric);
        labelled.filter_map(move |(other, value)| (other == label).then_some(value))
    }

    fn sum(&self, metric: &str) -> u64 {
        self.labelled(metric).map(|(_, value)| value as u64).sum()
    }

    fn histograms(&self, metric: &str) -> impl Iterator<Item = SpanHistogram> {
        self.0.iter().filter_map(move |it| match &it.value {
            ReadingValue::Spread(histogram) if it.metric.name == metric => Some(**histogram),
            _ => None,
        })
    }
}
