//! The metrics of topics, summed over the shards of this node.

use std::collections::BTreeMap;
use std::sync::Arc;

use thalweg_base::activity::{RemoteSize, TopicActivity, TopicCounts};
use thalweg_base::delays::{DELAY_BOUNDS_MS, DELAY_FIELDS, Delay};
use thalweg_base::limits::TOPIC_SERIES_MAX;
use thalweg_base::{Metric, ShardId, WallMs};

use super::labels::Labels;
use super::text::{add_buckets, add_header, add_samples, labels};

type Counter = (Metric, fn(&TopicCounts) -> u64);

static COUNTERS: [Counter; 5] = [
    (
        Metric::counter(
            "thalweg_topic_in_records_total",
            "Records that producers have written, without retries that were not appended again.",
        )
        .by(&["topic"]),
        |it| it.in_records,
    ),
    (
        Metric::counter(
            "thalweg_topic_in_bytes_total",
            "Bytes of the batches that producers have written, as they sent them.",
        )
        .by(&["topic"]),
        |it| it.in_bytes,
    ),
    (
        Metric::counter(
            "thalweg_topic_out_records_total",
            "Records sent to consumers and share groups. Replication, the console and 'thalweg \
             cluster verify' are left out.",
        )
        .by(&["topic"]),
        |it| it.out_records,
    ),
    (
        Metric::counter(
            "thalweg_topic_out_bytes_total",
            "Bytes of the batches sent to consumers and share groups.",
        )
        .by(&["topic"]),
        |it| it.out_bytes,
    ),
    (
        Metric::counter(
            "thalweg_topic_errors_total",
            "Partitions of Produce, Fetch and ShareFetch requests that got an error, also a \
             retriable one.",
        )
        .by(&["topic"]),
        |it| it.errors,
    ),
];
static STORED: Metric = Metric::gauge(
    "thalweg_topic_stored_bytes",
    "Bytes of batches in the topic's replicas on this node, without padding and indexes. The value \
     is some seconds old.",
)
.by(&["topic"]);
static BUSY: Metric = Metric::gauge(
    "thalweg_topic_owners_busy",
    "1: the shards that the topic lies on are busy while others have time, so a higher shard.count \
     would help.",
)
.by(&["topic"]);

/// Indexed by `Delay`.
static DELAYS: [Metric; 3] = [
    Metric::histogram(
        "thalweg_topic_before_broker_seconds",
        "Age of records on arrival, from samples. Records are left out if their producer's clock \
         is off, or if their timestamps are event times.",
    )
    .by(&["topic"]),
    Metric::histogram(
        "thalweg_topic_until_commit_seconds",
        "Time from the arrival of records until consumers can read them, from samples.",
    )
    .by(&["topic"]),
    Metric::histogram(
        "thalweg_topic_until_fetch_seconds",
        "Time for which records have been readable when a Fetch gets them, from samples. Replays \
         and share groups are left out.",
    )
    .by(&["topic"]),
];

/// The numbers of a `DelayHistogram` for each `Delay`. An integer sum would overflow within days.
type DelayTotals = Option<Box<[[f64; DELAY_FIELDS]; Delay::ALL.len()]>>;

/// The topics of this node.
#[derive(Debug)]
pub(super) struct Topics {
    topics: BTreeMap<Arc<str>, Topic>,
    labels: Labels<Arc<str>>,
    /// The traffic of topics while they had no series of their own.
    overflow: TopicCounts,
    overflow_delays: DelayTotals,
    /// The topics whose owners were busy in the last second.
    pub busy: Vec<Arc<str>>,
}

#[derive(Debug, Default)]
struct Topic {
    /// The last counts, stored bytes and remote size from each shard.
    shards: BTreeMap<ShardId, (TopicCounts, u64, Option<RemoteSize>)>,
    /// The traffic since the topic got its series. It is summed from differences, so that it does
    /// not fall while the shards remove a deleted topic one after the other.
    counts: TopicCounts,
    delays: DelayTotals,
}

impl Topic {
    fn stored_bytes(&self) -> u64 {
        self.shards.values().map(|(_, bytes, _)| bytes).sum()
    }
}

impl Default for Topics {
    fn default() -> Self {
        Self {
            topics: BTreeMap::new(),
            labels: Labels::new(TOPIC_SERIES_MAX),
            overflow: TopicCounts::default(),
            overflow_delays: None,
            busy: Vec::new(),
        }
    }
}

impl Topics {
    /// Applies a shard's report, and returns the traffic since its last one.
    pub fn update(&mut self, shard: ShardId, report: &TopicActivity, now: WallMs) -> TopicCounts {
        let name = &report.name;
        let topic = self.topics.entry(name.clone()).or_default();
        let last = topic
            .shards
            .insert(shard, (report.counts, report.stored_bytes, report.remote));
        let added = report.counts.since(last.unwrap_or_default().0);
        let is_active = added != TopicCounts::default();
        let evicted = self.labels.admit(name, is_active.then_some(now));
        let (counts, totals) = match self.labels.contains(name) {
            true => (&mut topic.counts, &mut topic.delays),
            false => (&mut self.overflow, &mut self.overflow_delays),
        };
        *counts += added;
        if let Some(delays) = &report.recent.delays {
            let totals = totals.get_or_insert_default().as_flattened_mut();
            for (total, more) in totals.iter_mut().zip(delays.iter().flat_map(|it| it.0)) {
                *total += more as f64;
            }
        }
        if let Some(topic) = evicted.and_then(|name| self.topics.get_mut(&name)) {
            (topic.counts, topic.delays) = Default::default();
        }
        added
    }

    /// Returns `None` if no shard reports the topic.
    pub fn stored_bytes(&self, name: &str) -> Option<u64> {
        self.topics.get(name).map(Topic::stored_bytes)
    }

    /// Returns the shards that have records of the topic.
    pub fn owners(&self, name: &str) -> Vec<ShardId> {
        let shards = self.topics.get(name).into_iter().flat_map(|it| &it.shards);
        Vec::from_iter(shards.filter(|(_, it)| it.1 > 0).map(|(shard, _)| *shard))
    }

    pub fn remote_size(&self, name: &str) -> Option<RemoteSize> {
        let shards = self.topics.get(name)?.shards.values();
        shards.map(|it| it.2).fold(None, RemoteSize::sum)
    }

    pub fn all_stored_bytes(&self) -> u64 {
        self.topics.values().map(Topic::stored_bytes).sum()
    }

    pub fn remove(&mut self, shard: ShardId, name: &Arc<str>) {
        let Some(topic) = self.topics.get_mut(name) else {
            return;
        };
        topic.shards.remove(&shard);
        if topic.shards.is_empty() {
            self.topics.remove(name);
            self.labels.remove(name);
        }
    }

    pub fn render(&self, out: &mut String) {
        let mut rows = Vec::new();
        let mut overflow_bytes = None;
        for (name, topic) in &self.topics {
            if self.labels.contains(name) {
                rows.push(([Some(&**name)], (topic.counts, topic.stored_bytes())));
            } else {
                *overflow_bytes.get_or_insert(0) += topic.stored_bytes();
            }
        }
        if overflow_bytes.is_some() || self.overflow != TopicCounts::default() {
            let bytes = overflow_bytes.unwrap_or(0);
            rows.push(([None], (self.overflow, bytes)));
        }
        for (metric, value) in &COUNTERS {
            add_samples(out, metric, &rows, |(counts, _)| Some(value(counts)));
        }
        add_samples(out, &STORED, &rows, |(_, bytes)| Some(*bytes));
        let names = rows.iter().map(|(name, _)| *name);
        let is_busy = |name: [Option<&str>; 1]| self.busy.iter().any(|it| name == [Some(&**it)]);
        let busy = Vec::from_iter(names.map(|name| (name, is_busy(name))));
        add_samples(out, &BUSY, &busy, |is_busy| Some(u64::from(*is_busy)));
        self.render_delays(out);
    }

    /// Appends the histograms of the topics that have had a sample.
    fn render_delays(&self, out: &mut String) {
        let bounds = DELAY_BOUNDS_MS.map(|bound| bound as f64 / 1e3);
        for (index, metric) in DELAYS.iter().enumerate() {
            add_header(out, metric);
            let named = self.topics.iter().map(|it| (Some(&**it.0), &it.1.delays));
            for (name, totals) in named.chain([(None, &self.overflow_delays)]) {
                if let Some([counts @ .., micros]) = totals.as_ref().map(|it| it[index]) {
                    let (labels, counts) = (labels(metric, &[name]), counts.map(|it| it as u64));
                    add_buckets(out, (metric.name, &labels), &bounds, &counts, micros / 1e6);
                }
            }
        }
    }
}
