//! Collects what the shards report about topics, groups and requests.

use thalweg_base::activity::Activity;
use thalweg_base::{ShardId, WallMs};
use thalweg_runtime::real::Stats;

use super::groups::Groups;
use super::stages::Stages;
use super::topics::Topics;

/// The current state of this node's topics, groups and request stages.
#[derive(Default)]
pub(super) struct Collector {
    topics: Topics,
    groups: Groups,
    pub stages: Stages,
}

impl Collector {
    /// Applies the reports that the shards have queued.
    pub fn collect(&mut self, stats: &Stats, now: WallMs) {
        for (shard, stats) in stats.all() {
            for report in stats.take_activity() {
                self.update(shard, report, now);
            }
        }
    }

    fn update(&mut self, shard: ShardId, report: Activity, now: WallMs) {
        match report {
            Activity::Topic(topic) => self.topics.update(shard, topic, now),
            Activity::TopicRemoved(name) => self.topics.remove(shard, &name),
            Activity::Group(group) => self.groups.update(shard, group, now),
            Activity::GroupRemoved(name) => self.groups.remove(shard, &name, now),
            Activity::Stages(stages) => self.stages.update(shard, *stages),
        }
    }

    /// Appends the metrics in Prometheus' text format.
    pub fn render(&self, now: WallMs, out: &mut String) {
        self.topics.render(out);
        self.groups.render(now, out);
        self.stages.render(out);
    }
}

#[cfg(test)]
#[path = "collector_tests.rs"]
mod tests;
