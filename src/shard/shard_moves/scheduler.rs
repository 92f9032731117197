//! Shard 0's part in the moves between shards: starts one after the other until none is due,
//! and retries those that fail.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::protocol::{Job, MoveError};
use crate::turn::Turn;
use thalweg_base::scale::Limit;
use thalweg_base::{NodeId, Span, Ticks};
use thalweg_cluster::Metadata;
use thalweg_cluster::balance::Settings;
use thalweg_cluster::shard_moves::{Relocation, ShardMove, ShardPlan, ShardPlanLimits};
use thalweg_journal::StreamId;

/// The time between two plans while nothing can move.
const PLAN_INTERVAL: Span = Span::millis(500);
/// The pause between two moves, in which the clients and followers of the first recover.
const PAUSE: Span = Span::millis(200);
/// A replica that fails to move on its own waits twice as long each time, up to this.
const BACKOFF_MAX: Span = Span::seconds(3_600);

/// Returns the most partitions of one move. In a cluster each move starts a leader epoch.
fn partitions_per_move_max() -> usize {
    Limit::ShardMovePartitions.scaled(64, 2)
}

/// What shard 0 is to do.
pub enum Next {
    Wait,
    Start(Arc<Job>),
    Done,
}

/// The last failure of a replica that has moved alone.
#[derive(Clone, Copy, Debug)]
pub struct Failure {
    pub error: MoveError,
    pub retry_at: Ticks,
    backoff: Span,
}

#[derive(Debug)]
pub struct Scheduler {
    running: Option<Arc<Job>>,
    plan_at: Ticks,
    /// The most partitions of the next move. It is halved after a failure, so that one damaged or
    /// oversized replica does not keep the others from moving.
    partitions_max: usize,
    failures: BTreeMap<StreamId, Failure>,
    moved: usize,
    /// Whether the node has got more shards, so that all topics may move.
    evens_shards: bool,
    relocation: Option<Relocation>,
}

impl Scheduler {
    pub fn new(evens_shards: bool, turn: &mut Turn) -> Self {
        Self {
            running: None,
            plan_at: turn.wake_shard_moves_after(PLAN_INTERVAL),
            partitions_max: partitions_per_move_max(),
            failures: BTreeMap::new(),
            moved: 0,
            evens_shards,
            relocation: None,
        }
    }

    /// Returns true if `next` is to be called.
    pub fn is_due(&self, now: Ticks) -> bool {
        self.running.is_none() && self.plan_at <= now
    }

    /// Returns the move in progress.
    pub fn running(&self) -> Option<&Job> {
        self.running.as_deref()
    }

    pub fn failure(&self, stream: StreamId) -> Option<Failure> {
        self.failures.get(&stream).copied()
    }

    /// Calls `plan` with the limits of the next move.
    pub fn with_limits<T>(
        &self,
        settings: &Settings,
        now: Ticks,
        plan: impl FnOnce(&ShardPlanLimits<'_>) -> T,
    ) -> T {
        plan(&ShardPlanLimits {
            is_excluded: &|topic| settings.excluded.contains(&*topic.name),
            is_deferred: &|stream| self.failure(stream).is_some_and(|it| now < it.retry_at),
            partitions_max: self.partitions_max,
            evens_shards: self.evens_shards,
            relocation: self.relocation,
        })
    }

    /// Plans the next move. `metadata` is `None` while nothing may move. That ends all backoffs, so
    /// turning balancing off and on retries failed moves at once, as after freeing disk space.
    pub fn next(
        &mut self,
        node: NodeId,
        metadata: Option<&Metadata>,
        settings: &Settings,
        turn: &mut Turn,
    ) -> Next {
        let plan = self.with_limits(settings, turn.now.ticks, |limits| {
            metadata.map(|it| (it, it.plan_shard_move(node, limits)))
        });
        match plan {
            Some((_, ShardPlan::Even)) => {
                if self.evens_shards {
                    thalweg_base::info!(moved = self.moved, "replicas are spread over all shards");
                } else if self.moved > 0 {
                    thalweg_base::info!(moved = self.moved, "all topics have their shard.count");
                }
                return Next::Done;
            }
            Some((image, ShardPlan::Move(what, relocation))) => {
                self.relocation = relocation;
                self.running = job_of(what, image).map(Arc::new);
                self.running.iter().for_each(|job| log(job, "moving"));
            }
            Some((_, ShardPlan::Blocked)) => {}
            None => self.failures.clear(),
        }
        self.plan_at = turn.wake_shard_moves_after(PLAN_INTERVAL);
        self.running.clone().map_or(Next::Wait, Next::Start)
    }

    /// Records the end of the running move, and returns it.
    pub fn on_ended(&mut self, result: Result<(), MoveError>, turn: &mut Turn) -> Option<Arc<Job>> {
        let job = self.running.take()?;
        match (result, &job.streams[..]) {
            (Ok(()), streams) => {
                self.moved += streams.len();
                self.partitions_max = partitions_per_move_max().min(2 * self.partitions_max);
            }
            (Err(error), [stream]) => {
                let last = self.failure(*stream).map_or(PLAN_INTERVAL, |it| it.backoff);
                let backoff = Span(2 * last.0).min(BACKOFF_MAX);
                let retry_at = turn.now.ticks + backoff;
                self.failures.insert(
                    *stream,
                    Failure {
                        error,
                        retry_at,
                        backoff,
                    },
                );
            }
            (Err(_), streams) => self.partitions_max = streams.len() / 2,
        }
        match result {
            Ok(()) => log(&job, "moved"),
            Err(error) => log(&job, &format!("{error}; retrying later to move")),
        }
        self.plan_at = turn.wake_shard_moves_after(PAUSE);
        Some(job)
    }
}

fn job_of(what: ShardMove, metadata: &Metadata) -> Option<Job> {
    let topic = metadata.topic_by_id(what.topic)?;
    let locations = what.partitions.iter().map(|it| topic.partition(*it));
    Some(Job {
        streams: locations
            .map(|it| Some(it?.stream))
            .collect::<Option<_>>()?,
        topic_name: topic.name.clone(),
        what,
    })
}

fn log(job: &Job, event: &str) {
    let (topic, ShardMove { from, to, .. }) = (&*job.topic_name, &job.what);
    let partitions = &job.what.partitions;
    thalweg_base::info!(
        topic,
        ?partitions,
        "{event} from shard {from} to shard {to}"
    );
}
