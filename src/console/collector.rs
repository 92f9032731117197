//! Collects what the shards report about topics, groups, clients and requests.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde_json::{Value, json};

use thalweg_base::activity::{Activity, Denial, TopicCounts, TopicShape};
use thalweg_base::{NodeId, ShardId, Ticks, WallMs};
use thalweg_runtime::real::Stats;

use super::figures::changes::Changes;
use super::groups::Groups;
use super::stages::Stages;
use super::topics::Topics;

/// How many of the latest denials are kept.
pub(super) const DENIALS_MAX: usize = 50;

/// The current state of this node's topics, groups and request stages, and what the next update of
/// the cluster's figures has to take over.
#[derive(Default)]
pub(super) struct Collector {
    pub topics: Topics,
    pub groups: Groups,
    pub stages: Stages,
    /// The latest denials in the form that the API has, newest first.
    pub denials: VecDeque<Value>,
    pub changes: Changes,
    /// The topics that were created, changed or deleted.
    pub shapes: BTreeMap<Arc<str>, Option<TopicShape>>,
    /// The summaries of other nodes, and when they arrived.
    pub summaries: Vec<(NodeId, Arc<[u8]>, Ticks)>,
    /// The time of the reports that are being applied.
    clock: Ticks,
}

impl Collector {
    /// Applies the reports that the shards have queued.
    pub fn collect(&mut self, stats: &Stats, now: WallMs) {
        for (shard, stats) in stats.all() {
            for report in stats.take_activity() {
                self.update(shard, report, now);
            }
            (self.stages.durations).extend(stats.take_durations().map(|it| (shard, it)));
        }
    }

    pub fn update(&mut self, shard: ShardId, report: Activity, now: WallMs) {
        let at = self.clock;
        match report {
            Activity::Clock(ticks) => self.clock = ticks,
            Activity::Topic(topic) => {
                let added = self.topics.update(shard, &topic, now);
                (self.changes.topic_minutes).add(&topic.name, topic.recent, at);
                self.changes.on_topic(shard, topic.name, added, at);
            }
            Activity::TopicShape(shape) => {
                self.shapes.insert(shape.name.clone(), Some(shape));
            }
            Activity::TopicRemoved(name) => {
                self.topics.remove(shard, &name);
                if shard == ShardId(0) {
                    self.shapes.insert(name.clone(), None);
                    self.changes.topic_minutes.remove(&name);
                }
                (self.changes).on_topic(shard, name, TopicCounts::default(), at);
            }
            Activity::Group(group) => {
                self.changes.on_group(group.name.clone());
                self.groups.update(shard, group, now);
            }
            Activity::GroupRemoved(name) => {
                self.groups.remove(shard, &name, now);
                self.changes.on_group(name);
            }
            Activity::Stages(stages) => self.stages.update(shard, *stages),
            Activity::Client(client) => self.changes.clients.on_report(shard, *client, at),
            Activity::ClientRemoved(id) => self.changes.clients.on_removed(shard, id),
            Activity::Denial(denial) => {
                self.denials.truncate(DENIALS_MAX - 1);
                self.denials.push_front(denial_to_json(&denial));
            }
            Activity::Summary(node, bytes) => self.summaries.push((node, bytes, at)),
        }
    }

    /// Appends the metrics in Prometheus' text format.
    pub fn render(&self, now: WallMs, out: &mut String) {
        self.topics.render(out);
        self.groups.render(now, out);
        self.stages.render(out);
    }
}

fn denial_to_json(denial: &Denial) -> Value {
    json!({
        "at_ms": denial.at.0,
        "user": denial.user,
        "host": denial.host,
        "operation": denial.operation,
        "resource_type": denial.resource_type,
        "resource": denial.resource,
    })
}

#[cfg(test)]
mod tests;
