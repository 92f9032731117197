//! What the copier stores and reports: checkpoints, stops, and the lag of each topic.

use std::sync::Arc;

use uuid::Uuid;

use super::{Copier, Partition, PartitionKey, Phase, Topic};
use crate::checkpoint::Checkpoint;
use crate::groups::{Limit, Limits};
use crate::state::{Change, Key, Progress, RunErrors, TopicState};
use crate::tasks::millis;
use crate::topics::SOURCE_DELETED;
use thalweg_base::failure::Failure;
use thalweg_base::{Span, Ticks};

/// The state of `run` at one moment.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    pub topics: Vec<TopicProgress>,
    /// The sum of the lags of all topics that can be copied, if there are any and all are known.
    pub lag: Option<i64>,
    /// What this process has copied since its start.
    pub bytes_copied: u64,
    pub offsets_copied: u64,
    /// The recent rate of the copy.
    pub bytes_per_second: f64,
    /// How long the lag takes to reach zero, if it is falling.
    pub time_left: Option<Span>,
    /// When the offsets of all groups were last copied without an error.
    pub groups_copied_ms: Option<i64>,
    /// The errors that were shown.
    pub errors: u64,
}

#[derive(Clone, Debug)]
pub struct TopicProgress {
    pub name: Arc<str>,
    pub state: TopicState,
    /// The offsets that are not copied yet, if that is known for all partitions.
    pub lag: Option<i64>,
    pub reason: Option<String>,
    /// The partitions whose gaps have not been verified.
    pub unverified: u32,
}

/// One write to the state topic.
#[derive(Debug, Default)]
pub struct Save {
    pub changes: Vec<Change>,
    /// The errors of the run, if they are among the changes.
    pub errors: Option<RunErrors>,
    checkpoints: Vec<(PartitionKey, Checkpoint)>,
    stops: Vec<u64>,
    progress: Vec<(Arc<str>, Progress)>,
}

impl Partition {
    fn lag(&self, now: Ticks, stale: Span) -> Option<i64> {
        let checkpoint = self.checkpoint.as_ref()?;
        let is_known = self.pair.is_some()
            && self.phase == Phase::Valid
            && self.seen_at.is_some_and(|it| now.since(it) <= stale);
        // The source's log start is not counted, but a copy that has yet to move there is behind.
        let is_skipping = self.is_idle() && self.fetch_offset > checkpoint.offset;
        let next = if is_skipping {
            self.fetch_offset - 1
        } else {
            checkpoint.offset
        };
        is_known.then(|| (checkpoint.source_end - next).max(0))
    }
}

impl Copier {
    fn partitions_of(&self, topic: u64) -> impl Iterator<Item = &Partition> + Clone {
        let keys = PartitionKey { topic, index: 0 }..PartitionKey {
            topic: topic + 1,
            index: 0,
        };
        self.partitions.range(keys).map(|(_, partition)| partition)
    }

    fn progress_of(&self, number: u64, topic: &Topic, now: Ticks, now_ms: i64) -> Progress {
        let partitions = self.partitions_of(number);
        // A leader change is no reason to report a topic as waiting.
        let problems = partitions.clone().filter_map(|it| it.problem.as_ref());
        let mut problems = problems.filter(|(_, since)| now.since(*since) >= self.timing.topics);
        let problem = problems.next().map(|it| &it.0).or(topic.obstacle.as_ref());
        let deleted = SOURCE_DELETED.to_owned();
        let (state, reason) = match (&topic.stop, problem) {
            (Some(stop), _) => (TopicState::Stopped, Some(&stop.reason)),
            (None, _) if topic.copy.is_deleted => (TopicState::SourceDeleted, Some(&deleted)),
            (None, Some(problem)) => (TopicState::Waiting, Some(problem)),
            (None, None) => (TopicState::Copying, None),
        };
        let lags = partitions.clone().map(|it| {
            let lag = it.lag(now, self.timing.stale);
            lag.filter(|lag| *lag > 0 || !self.is_overdue(it, now))
        });
        let contact = partitions.clone().map(|it| it.seen_at).min().flatten();
        let earlier_contact = self
            .reported
            .get(&topic.copy.name)
            .and_then(|it| it.contact_ms);
        let gaps = partitions.filter(|it| it.checkpoint.as_ref().is_some_and(|it| it.has_gap));
        Progress {
            topic_id: topic.copy.target_id,
            state,
            lag: lags
                .sum::<Option<i64>>()
                .filter(|_| topic.obstacle.is_none()),
            reason: reason.cloned(),
            unverified: gaps.count() as u32,
            contact_ms: contact
                .map(|it| now_ms - millis(now.since(it)) as i64)
                .or(earlier_contact),
            time_ms: now_ms,
        }
    }

    /// Returns the progress of every selected topic.
    fn all_progress(&self, now: Ticks, now_ms: i64) -> Vec<(Arc<str>, Progress)> {
        let copied = self.topics.iter().map(|(number, topic)| {
            (
                topic.copy.name.clone(),
                self.progress_of(*number, topic, now, now_ms),
            )
        });
        let others = self.obstacles.iter().map(|(name, failure)| {
            let progress = Progress {
                topic_id: Uuid::nil(),
                state: if failure.is_retriable() {
                    TopicState::Waiting
                } else {
                    TopicState::Stopped
                },
                lag: None,
                reason: Some(failure.message.clone()),
                unverified: 0,
                contact_ms: None,
                time_ms: now_ms,
            };
            (name.clone(), progress)
        });
        copied.chain(others).collect()
    }

    /// Returns the state of the topics. The caller adds the rates.
    pub fn snapshot(&self, now: Ticks) -> Snapshot {
        let all = self.all_progress(now, 0).into_iter();
        let topics = Vec::from_iter(all.map(|(name, it)| TopicProgress {
            name,
            state: it.state,
            lag: it.lag,
            reason: it.reason,
            unverified: it.unverified,
        }));
        let running = topics.iter().filter(|it| !it.state.has_ended());
        Snapshot {
            lag: running
                .map(|it| it.lag)
                .reduce(|sum, lag| Some(sum? + lag?))
                .flatten(),
            topics,
            bytes_copied: self.bytes_copied,
            offsets_copied: self.offsets_copied,
            ..Snapshot::default()
        }
    }

    /// Returns whether every topic is stopped, or has and has verified all that its source had when
    /// it was first fetched.
    pub fn has_caught_up(&self) -> bool {
        let is_complete = |partition: &Partition| {
            let has_gap = partition.checkpoint.as_ref().is_some_and(|it| it.has_gap);
            partition.has_first_end && (!has_gap || partition.verify_at == Ticks::MAX)
        };
        let is_done = |(number, topic): (&u64, &Topic)| {
            topic.stop.is_some()
                || topic.copy.is_deleted
                || topic.obstacle.is_none() && self.partitions_of(*number).all(is_complete)
        };
        self.topics.iter().all(is_done) && !self.obstacles.values().any(Failure::is_retriable)
    }

    /// Returns how far the offsets of groups may be copied.
    pub fn limits(&self) -> Limits {
        let limit = |partition: &Partition| {
            let checkpoint = partition.checkpoint.as_ref()?;
            (partition.phase == Phase::Valid).then_some(Limit {
                end: checkpoint.offset,
                leader_epoch: checkpoint.leader_epoch,
            })
        };
        let topics = self.topics.iter().map(|(number, topic)| {
            let limits = self.partitions_of(*number).map(limit).collect();
            (topic.copy.name.clone(), (topic.copy.target_id, limits))
        });
        topics.collect()
    }

    /// Returns whether an append or a stop waits for a write to the state topic.
    pub fn needs_save(&self) -> bool {
        let mut waiting = self.appendable.values().flatten();
        self.topics
            .values()
            .any(|it| it.stop.as_ref().is_some_and(|it| it.is_unsaved))
            || waiting.any(|key| {
                self.partitions
                    .get(key)
                    .is_some_and(|it| !it.is_announced())
            })
    }

    /// Returns what has changed since the last write. `is_last` reports that the mirror has ended.
    pub fn plan_save(&mut self, now: Ticks, now_ms: i64, is_last: bool) -> Save {
        let mut save = Save::default();
        for (key, partition) in &mut self.partitions {
            let checkpoint = partition.checkpoint.as_ref();
            let Some(checkpoint) = checkpoint.filter(|it| partition.saved.as_ref() != Some(it))
            else {
                continue;
            };
            // Until the write is acknowledged, either checkpoint may be the stored one.
            if let Some(saved) = &mut partition.saved {
                (saved.has_gap, saved.offset) = (saved.has_gap && checkpoint.has_gap, -1);
            }
            let id = self.topics[&key.topic].copy.target_id;
            save.changes
                .push(Change::set(Key::Checkpoint(id, key.index), checkpoint));
            save.checkpoints.push((*key, checkpoint.clone()));
        }
        for (number, topic) in &self.topics {
            if let Some(stop) = topic.stop.as_ref().filter(|it| it.is_unsaved) {
                save.changes
                    .push(Change::set(Key::Stop(topic.copy.target_id), &stop.reason));
                save.stops.push(*number);
            }
        }
        let all = self.all_progress(now, now_ms);
        let names = std::collections::BTreeSet::from_iter(all.iter().map(|(name, _)| name));
        self.reported.retain(|name, _| names.contains(name));
        for (name, mut progress) in all {
            if is_last && !progress.state.has_ended() {
                (progress.state, progress.lag) = (TopicState::NotRunning, None);
            }
            let is_current = self.reported.get(&name).is_some_and(|it| {
                let age_ms = (now_ms - it.time_ms).unsigned_abs();
                let figures = |it: &Progress| (it.topic_id, it.state, it.lag, it.unverified);
                figures(it) == figures(&progress) && age_ms < millis(self.timing.stale) / 3
            });
            if !is_current {
                let key = match progress.topic_id.is_nil() {
                    true => Key::Obstacle(name.to_string()),
                    false => Key::Progress(progress.topic_id),
                };
                save.changes.push(Change::set(key, &progress));
                save.progress.push((name, progress));
            }
        }
        save
    }

    pub fn on_saved(&mut self, save: Save) {
        for (key, checkpoint) in save.checkpoints {
            self.partitions
                .entry(key)
                .and_modify(|it| it.saved = Some(checkpoint));
        }
        for number in save.stops {
            let stop = self.topics.get_mut(&number).and_then(|it| it.stop.as_mut());
            stop.into_iter().for_each(|it| it.is_unsaved = false);
        }
        self.reported.extend(save.progress);
    }
}
