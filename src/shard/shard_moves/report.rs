//! Says for each topic that does not lie on a node's shards as it should, why that is.
//!
//! The planner that chooses the moves also supplies the reasons, so no move can wait without one.

use std::collections::{BTreeMap, BTreeSet};

use super::protocol::Pause;
use super::scheduler::Scheduler;
use thalweg_base::{ByteCount, NodeId, Ticks};
use thalweg_cluster::balance::{
    EXCLUDED_KEY, RATE_KEY, Settings, ShardMoveState, ShardReport, TopicShards,
};
use thalweg_cluster::shard_moves::{DueMoves, Obstacle, ShardPlanLimits};
use thalweg_cluster::{Metadata, Topic, Uuid};

/// The most topics in a node's report.
const TOPICS_MAX: usize = 1_000;

/// What shard 0 knows about the moves of its node.
pub struct Reporter<'a> {
    pub metadata: &'a Metadata,
    pub node: NodeId,
    /// `None` while no move is due, and for a moment after one has become due.
    pub scheduler: Option<&'a Scheduler>,
    pub pause: Option<Pause>,
    pub settings: &'a Settings,
    pub now: Ticks,
}

impl Reporter<'_> {
    pub fn report(&self) -> ShardReport {
        let due = self.due_moves();
        let describe = |topic: &Topic| {
            let (state, detail) = self.state(topic, due.get(&topic.id).copied())?;
            let topic = topic.name.clone();
            Some(TopicShards {
                state,
                topic,
                detail,
            })
        };
        let mut topics = Vec::from_iter(self.metadata.topics().filter_map(|it| describe(it)));
        topics.sort_unstable();
        topics.truncate(TOPICS_MAX);
        ShardReport {
            node: self.node,
            topics,
        }
    }

    /// Returns the moves that widths need, also those of excluded topics, and all that are planned.
    fn due_moves(&self) -> BTreeMap<Uuid, DueMoves> {
        let plan = |limits: &ShardPlanLimits<'_>| self.metadata.due_shard_moves(self.node, limits);
        let mut due = plan(&ShardPlanLimits {
            is_excluded: &|_| false,
            is_deferred: &|_| false,
            partitions_max: 1,
            evens_shards: false,
            relocation: None,
        });
        if let Some(scheduler) = self.scheduler {
            due.extend(scheduler.with_limits(self.settings, self.now, plan));
        }
        due
    }

    /// Returns a topic's state and its explanation, or `None` if the topic lies as it should.
    fn state(&self, topic: &Topic, due: Option<DueMoves>) -> Option<(ShardMoveState, String)> {
        use ShardMoveState::{Limited, Moving, Off, Waiting};
        // The move of a failed shard never ends.
        let has_failed_shard = matches!(self.pause, Some(Pause::FailedShard(_)));
        let running = self.scheduler.and_then(Scheduler::running);
        let running = running.filter(|_| !has_failed_shard);
        if let Some(what) = running.map(|it| &it.what).filter(|it| it.topic == topic.id) {
            let (count, rate) = (what.partitions.len(), ByteCount(self.settings.rate));
            let detail = format!(
                "{count} of its partitions from shard {} to shard {}, at up to {rate}/s \
                 ({RATE_KEY})",
                what.from, what.to
            );
            return Some((Moving, detail));
        }
        let Some(due) = due else {
            return self.limit(topic).map(|detail| (Limited, detail));
        };
        if self.settings.excluded.contains(&*topic.name) {
            return Some((Limited, format!("it is in {EXCLUDED_KEY}")));
        }
        Some(match (self.pause, due) {
            (Some(Pause::Off), _) => (Off, "run 'thalweg cluster balance --on'".into()),
            (Some(Pause::Alone), _) => (Off, "start the node as a member of its cluster".into()),
            (Some(Pause::FailedShard(shard)), _) => {
                let detail =
                    format!("shard {shard} has failed; check its disk, and restart the node");
                (Waiting, detail)
            }
            (Some(Pause::Stopping), _) => (Waiting, "the node is stopping".into()),
            (None, DueMoves::Possible) => (Waiting, "a node makes one move at a time".into()),
            (
                None,
                DueMoves::Blocked {
                    partition,
                    obstacle,
                },
            ) => (
                Waiting,
                format!("partition {partition} {}", self.explain(obstacle)?),
            ),
        })
    }

    /// Completes a sentence about a partition.
    fn explain(&self, obstacle: Obstacle) -> Option<String> {
        Some(match obstacle {
            Obstacle::Offline => "is offline; see 'thalweg cluster status'".into(),
            Obstacle::Reassigning => "is being reassigned".into(),
            Obstacle::OutOfSync(NodeId(node)) => {
                format!("lacks node {node} in its ISR; see 'thalweg cluster status'")
            }
            Obstacle::Deferred(stream) => {
                let failure = self.scheduler?.failure(stream)?;
                let seconds = failure.retry_at.since(self.now).0.div_ceil(1_000_000_000);
                format!("is retried in {seconds} s: {}", failure.error)
            }
        })
    }

    /// Returns why a topic for which no move is due lies on fewer shards than its `shard.count`.
    fn limit(&self, topic: &Topic) -> Option<String> {
        let (metadata, node) = (self.metadata, self.node);
        let wanted = usize::from(topic.config.shard_count?);
        let held = topic.partitions().filter(|it| metadata.holds(node, *it));
        let shards = Vec::from_iter(held.map(|it| metadata.shard_on(node, it)));
        let width = BTreeSet::from_iter(&shards).len();
        let lacking = match width < metadata.online_shards(node).count() {
            true => "replicas of it",
            false => "working shards",
        };
        (1..wanted).contains(&width).then(|| {
            format!(
                "it has {width} of shard.count={wanted}, because the node has no more {lacking}"
            )
        })
    }
}
