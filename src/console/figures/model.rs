//! Everything that the console knows of the cluster, and its update once a second.

use thalweg_base::stages::TimedApi;
use thalweg_base::{NodeId, Reading, ShardId, Ticks, WallMs};

use super::busy_owners::{self, ActiveTopic};
use super::cluster::Cluster;
use super::history::{History, Subject};
use super::latency;
use super::meter::Seconds;
use super::node::{NodeFigures, NodeSampler};
use super::rows::{Change, Key, Lag, Row, TopicRow};
use super::summary::{Outbox, Summary};
use crate::collector::Collector;
use crate::topics::Topics;

/// How many seconds of history are filled in after the process was paused.
const MISSED_SECONDS_MAX: u64 = 600;

/// What the shards publish besides their reports, at one time.
pub(super) struct Sample {
    pub shards: Vec<(ShardId, Vec<Reading>)>,
    pub is_ready: bool,
    pub ticks: Ticks,
    pub wall: WallMs,
}

#[derive(Debug)]
pub(super) struct Model {
    pub cluster: Cluster,
    pub history: History,
    /// The time of the last update.
    pub updated_at: WallMs,
    /// The updates at which the node was ready.
    ready_updates: u64,
    incarnation: i64,
    /// The end of the seconds whose rates have been taken.
    taken_until: u64,
    sampler: NodeSampler,
    outbox: Outbox,
}

impl Model {
    pub fn new(node: NodeId, ticks: Ticks, wall: WallMs) -> Self {
        Self {
            cluster: Cluster::new(node),
            history: History::default(),
            updated_at: wall,
            ready_updates: 0,
            incarnation: wall.0,
            taken_until: Seconds::incomplete_from(ticks),
            sampler: NodeSampler::default(),
            outbox: Outbox::default(),
        }
    }

    /// Returns whether lists may still lack rows. The shards report their topics within a second of
    /// becoming ready.
    pub fn is_starting(&self) -> bool {
        self.ready_updates < 2
    }

    /// Takes over what the collector has received. Returns the summary for the node's peers, if it
    /// has any.
    pub fn update(&mut self, collector: &mut Collector, sample: &Sample) -> Option<Vec<u8>> {
        let end = Seconds::incomplete_from(sample.ticks);
        let count = end.checked_sub(self.taken_until).filter(|it| *it > 0)?;
        (self.taken_until, self.updated_at) = (end, sample.wall);
        self.ready_updates += u64::from(sample.is_ready);

        for (name, shape) in std::mem::take(&mut collector.shapes) {
            if let Some(shape) = shape {
                self.cluster.shapes.insert(name, shape);
            } else {
                self.cluster.shapes.remove(&name);
            }
        }
        let local = self.local_summary(collector, sample, Seconds { end, count });
        let has_peers = !local.node.links.is_empty();
        (self.cluster).apply(self.cluster.local, local, sample.ticks, |key, weight| {
            start_history(&mut self.history, key, weight);
            if has_peers {
                self.outbox.mark_changed(key.clone(), weight);
            }
        });
        for (node, bytes, at) in std::mem::take(&mut collector.summaries) {
            if let Some(summary) = Summary::decode(&bytes) {
                let on_change = |key: &Key, weight| start_history(&mut self.history, key, weight);
                self.cluster.apply(node, summary, at, on_change);
            }
        }
        self.cluster.advance_to(sample.ticks);

        for _ in 0..count.min(MISSED_SECONDS_MAX) {
            (self.history).record(|subject| values_of(subject, &self.cluster, sample.wall));
        }
        has_peers.then(|| {
            self.outbox
                .next_summary(self.cluster.local_state(), sample.wall)
        })
    }

    fn local_summary(
        &mut self,
        from: &mut Collector,
        sample: &Sample,
        seconds: Seconds,
    ) -> Summary {
        let mut changes = from
            .changes
            .take(seconds, sample.ticks, &from.topics, &from.groups);
        let mut topics = TopicRow {
            stored_bytes: from.topics.all_stored_bytes(),
            ..TopicRow::default()
        };
        for (_, row) in &changes {
            if let Some(Row::Topic(row)) = row {
                topics.rates += row.rates;
            }
        }
        let node = NodeFigures {
            is_ready: sample.is_ready,
            topics,
            lacks_clients: from.changes.clients.is_truncated(sample.ticks),
            has_topic_minutes: from.changes.topic_minutes.is_complete(sample.ticks),
            slowest: from.stages.slowest(sample.wall),
            denials: from.denials.iter().cloned().collect(),
            ..(self.sampler).sample(&sample.shards, &from.stages, sample.ticks)
        };
        mark_busy_owners(&mut changes, &node, &mut from.topics);
        Summary {
            incarnation: self.incarnation,
            node,
            changes,
            ..Summary::default()
        }
    }
}

/// Marks the topics that need more shards, in their rows and in the metrics.
fn mark_busy_owners(changes: &mut [Change], node: &NodeFigures, topics: &mut Topics) {
    let mut rows = Vec::from_iter(changes.iter_mut().filter_map(|(key, row)| {
        let weight = row.as_ref()?.weight();
        match (key, row) {
            (Key::Topic(name), Some(Row::Topic(row))) if weight > 0 => Some((name, row, weight)),
            _ => None,
        }
    }));
    let active = rows.iter().map(|(name, _, weight)| ActiveTopic {
        owners: topics.owners(name),
        bytes_per_second: *weight,
    });
    let found = busy_owners::find(&Vec::from_iter(active), &node.shards);
    topics.busy.clear();
    for ((name, row, _), is_busy) in rows.iter_mut().zip(found) {
        row.has_busy_owners = is_busy;
        topics.busy.extend(is_busy.then(|| name.clone()));
    }
}

/// Starts the history of a topic with traffic or a group with lag.
fn start_history(history: &mut History, key: &Key, weight: u64) {
    match key {
        Key::Topic(name) if weight > 0 => history.start(Subject::Topic(name.clone())),
        Key::Group(name) if weight > 0 => history.start(Subject::Group(name.clone())),
        Key::Topic(_) | Key::Group(_) | Key::Client(_) | Key::TopicMinute(_) => {}
    }
}

/// Returns the current values of `subject.series()`, if the subject exists.
fn values_of(subject: &Subject, cluster: &Cluster, now: WallMs) -> Option<Vec<Option<f64>>> {
    let rates = |row: TopicRow| row.rates.0.into_iter().take(4).map(Some);
    let histogram = |api, stage| cluster.latency(&latency::name_of(api, stage));
    Some(match subject {
        Subject::Cluster => {
            let p99 = TimedApi::ALL.map(|api| histogram(api, None).quantile_seconds(0.99));
            rates(cluster.all_topics()).chain(p99).collect()
        }
        Subject::Latency(index) => {
            let api = TimedApi::ALL[*index];
            let mean = |stage: &_| histogram(api, Some(*stage)).mean_seconds();
            api.stages().iter().map(mean).collect()
        }
        Subject::Topic(name) => rates(cluster.topic(name)?).collect(),
        Subject::Group(name) => {
            let group = cluster.group(name).filter(|it| !it.state.is_silent())?;
            let lag = Lag::total(&group.row.lags, now);
            lag.map_or_else(Vec::new, |it| {
                vec![it.known_records().map(|it| it as f64), it.seconds(now)]
            })
        }
    })
}
