//! The state of the copy, without I/O: which partitions to validate, fetch, append and checkpoint.
//!
//! A partition is validated, its checkpoint is stored, and then it is copied until a request fails
//! or a leader changes. It has at most one fetch and one append in flight, and one chunk between
//! them. A source's leader has one fetch in flight, and a target's two appends.
//!
//! `transfer` plans fetches and appends, `gaps` the checks of compacted offsets, and `progress`
//! what is stored and reported.

mod gaps;
mod progress;
mod transfer;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::checkpoint::Checkpoint;
use crate::compare::Pair;
use crate::network::Channel;
use crate::partitions::Results;
use crate::routing::{Route, Topology};
use crate::state::Progress;
use crate::topics::{Copy, Round, is_replaced};
use crate::validate::{Subject, Survey, Validated};
use crate::{RunOptions, Timing};
use thalweg_base::failure::Failure;
use thalweg_base::{Span, Ticks};

pub use gaps::GapCheck;
pub use progress::{Save, Snapshot, TopicProgress};
pub use transfer::{AppendPlan, FetchPlan};
use transfer::{Fetcher, Frame, Queued};

/// The most partitions that one task validates.
const VALIDATED_AT_ONCE: usize = 500;
/// The pause before a partition that keeps failing is tried again, in units of `Timing::retry`.
const BACKOFF_MAX: u64 = 8;
const MORE_PARTITIONS: &str = "the target has more partitions than the source, whose topic may \
    have been created again; `thalweg mirror restart` copies it again";

/// Identifies a partition. A topic that is dropped and copied again gets a new number, so that the
/// results of its earlier requests are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionKey {
    topic: u64,
    index: i32,
}

/// A leader of the target, and one of the two connections to it.
pub type Appender = (i32, Channel);

pub struct Copier {
    timing: Timing,
    rate: Option<u64>,
    /// The size of the largest request that the target accepts, as far as that is known.
    target_request_bytes_max: usize,
    topics: BTreeMap<u64, Topic>,
    next_topic: u64,
    partitions: BTreeMap<PartitionKey, Partition>,
    /// The selected topics that are not copied, and why.
    obstacles: BTreeMap<Arc<str>, Failure>,
    /// The source's and the target's metadata.
    topologies: Option<[Topology; 2]>,
    /// Whether a request has failed since the metadata was last requested.
    pub needs_routing: bool,
    fetchers: BTreeMap<i32, Fetcher>,
    /// The partitions that have a chunk to append, by their connection, oldest first.
    appendable: BTreeMap<Appender, Vec<PartitionKey>>,
    /// The responses that chunks still refer to.
    frames: Vec<Frame>,
    /// The time before which `--rate` permits no fetch.
    rate_allows_at: Ticks,
    /// Counts the fetches, so that partitions can take turns.
    fetches: u64,
    bytes_copied: u64,
    offsets_copied: u64,
    /// What has been stored about each topic.
    reported: BTreeMap<Arc<str>, Progress>,
    /// Messages about stopped topics, and other errors, that have not been shown yet.
    pub stop_messages: Vec<String>,
    pub messages: Vec<String>,
}

struct Topic {
    copy: Copy,
    stop: Option<Stop>,
    /// Why partitions of the source are not copied yet, although the others may be.
    obstacle: Option<String>,
}

struct Stop {
    reason: String,
    /// Whether it still has to be stored. A stop that a later run may overcome is never stored.
    is_unsaved: bool,
}

#[derive(Default)]
struct Partition {
    /// The leaders, if both sides have one.
    pair: Option<Pair>,
    /// Whether its appends use the second connection to the target's leader.
    uses_second_channel: bool,
    phase: Phase,
    /// How far the target has acknowledged the copy.
    checkpoint: Option<Checkpoint>,
    /// The checkpoint that is stored. While a write is in flight, it has only what both have.
    saved: Option<Checkpoint>,
    /// The checkpoint after the queued chunks.
    tail: Option<Checkpoint>,
    /// The offset to fetch next. It is beyond the tail if the source has deleted those between.
    fetch_offset: i64,
    /// The target's log start offset after the queued chunks.
    log_start: i64,
    queued: Option<Queued>,
    in_flight: Option<Queued>,
    is_fetching: bool,
    /// The number of the fetch that last returned records.
    served: u64,
    /// When the source last reported its high watermark.
    seen_at: Option<Ticks>,
    /// The first high watermark that a fetch has returned, and whether the copy has reached it.
    first_end: Option<i64>,
    has_first_end: bool,
    /// Counts the chunks with gaps, so that a verification knows if it has covered them all.
    gaps: u64,
    verify_at: Ticks,
    failures: u64,
    /// The last failure, and since when the partition has been failing.
    problem: Option<(String, Ticks)>,
    /// Since when the source's leader epoch has been below the copied one.
    outdated_since: Option<Ticks>,
    /// Since when the source's topic has lacked this partition.
    extra_since: Option<Ticks>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The partition must be validated, but not before this time.
    Invalid(Ticks),
    Validating,
    Valid,
}

impl Default for Phase {
    fn default() -> Self {
        Self::Invalid(Ticks(0))
    }
}

impl Copier {
    pub fn new(options: &RunOptions) -> Self {
        Self {
            timing: options.timing,
            rate: options.rate,
            target_request_bytes_max: usize::MAX,
            topics: BTreeMap::new(),
            next_topic: 0,
            partitions: BTreeMap::new(),
            obstacles: BTreeMap::new(),
            topologies: None,
            needs_routing: true,
            fetchers: BTreeMap::new(),
            appendable: BTreeMap::new(),
            frames: Vec::new(),
            rate_allows_at: Ticks(0),
            fetches: 0,
            bytes_copied: 0,
            offsets_copied: 0,
            reported: BTreeMap::new(),
            stop_messages: Vec::new(),
            messages: Vec::new(),
        }
    }

    /// Adopts the topics that a round has found.
    pub fn on_topics(&mut self, round: &mut Round, now: Ticks) {
        // `reverse` binds a backup to the topic that was restored from it.
        let identity = |copy: &Copy| (copy.target_id, copy.binding.topic_id);
        let by_id = self
            .topics
            .iter()
            .map(|(number, it)| (identity(&it.copy), *number));
        let numbers = BTreeMap::from_iter(by_id);
        let mut earlier = std::mem::take(&mut self.topics);
        for mut copy in std::mem::take(&mut round.copies) {
            let known = numbers
                .get(&identity(&copy))
                .and_then(|it| earlier.remove_entry(it));
            self.next_topic += 1;
            let (topic, stop) = known.map_or((self.next_topic, None), |it| (it.0, it.1.stop));
            for (index, stored) in (0..).zip(&mut copy.checkpoints) {
                let partition = self.partitions.entry(PartitionKey { topic, index });
                partition.or_insert_with(|| {
                    self.needs_routing = true;
                    Partition::from_checkpoint(stored.take())
                });
            }
            let (reason, obstacle) = (copy.stop.take(), None);
            self.topics.insert(
                topic,
                Topic {
                    copy,
                    stop,
                    obstacle,
                },
            );
            reason
                .into_iter()
                .for_each(|reason| self.stop(topic, reason, true));
        }
        self.partitions
            .retain(|key, _| self.topics.contains_key(&key.topic));
        self.obstacles = std::mem::take(&mut round.obstacles);
        self.target_request_bytes_max = round
            .request_bytes_max
            .unwrap_or(self.target_request_bytes_max);
        self.route(now);
    }

    pub fn on_routing(&mut self, topologies: [Topology; 2], now: Ticks) {
        self.topologies = Some(topologies);
        self.route(now);
    }

    /// Gives each partition its leaders. A new leader of the source makes it invalid.
    fn route(&mut self, now: Ticks) {
        let Some([source, target]) = &self.topologies else {
            return;
        };
        self.fetchers
            .values_mut()
            .for_each(|it| it.partitions.clear());
        self.appendable.clear();
        for topic in self.topics.values_mut() {
            let on_source = source.topics.get(&topic.copy.name);
            let is_short =
                on_source.is_some_and(|it| it.leaders.len() > topic.copy.checkpoints.len());
            topic.obstacle = is_short.then(|| "the target lacks partitions".to_owned());
        }
        let (mut oversized, mut alternating) = (Vec::new(), BTreeMap::new());
        for (key, partition) in &mut self.partitions {
            let topic = &self.topics[&key.topic];
            let pair = pair_of(&topic.copy, key.index, source, target);
            // A broker's metadata may lack a new partition for a while.
            let is_extra = pair.as_ref().is_err_and(|it| it.message == MORE_PARTITIONS);
            partition.extra_since = is_extra.then(|| partition.extra_since.unwrap_or(now));
            let is_lasting = |since| now.since(since) > self.timing.stale;
            if partition.extra_since.is_some_and(is_lasting) {
                oversized.push(key.topic);
            }
            let source_of = |pair: &Pair| pair.source.clone();
            if partition.pair.as_ref().map(source_of) != pair.as_ref().ok().map(source_of)
                && partition.phase == Phase::Valid
            {
                partition.phase = Phase::Invalid(now);
            }
            match pair {
                Ok(pair) => {
                    let fetcher = self.fetchers.entry(pair.source.peer.broker).or_default();
                    fetcher.partitions.push(*key);
                    let is_second = alternating.entry(pair.target.peer.broker).or_insert(true);
                    *is_second = !*is_second;
                    (partition.pair, partition.uses_second_channel) = (Some(pair), *is_second);
                    if partition.queued.is_some() {
                        let waiting = self.appendable.entry(partition.appender());
                        waiting.or_default().push(*key);
                    }
                }
                Err(failure) => {
                    self.needs_routing |= failure.is_retriable() && topic.stop.is_none();
                    (partition.pair, partition.queued) = (None, None);
                    partition.note_problem(failure.message, now);
                }
            }
        }
        for topic in oversized {
            self.stop(topic, MORE_PARTITIONS.to_owned(), false);
        }
    }

    /// Stops a topic. A stop for good is stored, and outlasts this run.
    fn stop(&mut self, topic: u64, reason: String, is_for_good: bool) {
        let Some(entry) = self.topics.get_mut(&topic).filter(|it| it.stop.is_none()) else {
            return;
        };
        let name = &entry.copy.name;
        let remedy = match (is_for_good, entry.copy.binding.keep) {
            (true, true) => {
                "The backup keeps its records; to begin a new one, delete it".to_owned()
            }
            (true, false) => format!("`thalweg mirror restart {name}` deletes it and copies again"),
            (false, _) => "The next `thalweg mirror run` tries again".to_owned(),
        };
        self.stop_messages
            .push(format!("the copy of {name} is stopped: {reason}. {remedy}"));
        entry.stop = Some(Stop {
            reason,
            is_unsaved: is_for_good,
        });
        let keys = PartitionKey { topic, index: 0 }..PartitionKey {
            topic: topic + 1,
            index: 0,
        };
        for (_, partition) in self.partitions.range_mut(keys) {
            (partition.phase, partition.queued) = (Phase::Invalid(Ticks::MAX), None);
        }
    }

    /// Returns a partition unless its topic is stopped or no longer copied.
    fn live(&mut self, key: PartitionKey) -> Option<&mut Partition> {
        self.topics.get(&key.topic).filter(|it| it.stop.is_none())?;
        self.partitions.get_mut(&key)
    }

    /// Makes a partition invalid after a failure, and delays its validation if that repeats.
    fn fail(&mut self, key: PartitionKey, message: String, now: Ticks) {
        let retry = self.timing.retry;
        let Some(partition) = self.live(key) else {
            return;
        };
        partition.phase = Phase::Invalid(now + Span(retry.0 * partition.failures.min(BACKOFF_MAX)));
        partition.failures += 1;
        partition.note_problem(message, now);
        self.needs_routing = true;
    }

    /// Returns the partitions to validate, by their two leaders. `may_start` is called for each
    /// pair of leaders, until it accepts.
    pub fn plan_validations(
        &mut self,
        now: Ticks,
        mut may_start: impl FnMut((i32, i32), usize) -> bool,
    ) -> BTreeMap<(i32, i32), (Vec<PartitionKey>, Vec<Subject>)> {
        let mut plans = BTreeMap::<_, (Vec<_>, Vec<_>)>::new();
        for (key, partition) in &mut self.partitions {
            let is_due = matches!(partition.phase, Phase::Invalid(time) if time <= now);
            let Some(pair) = partition
                .pair
                .as_ref()
                .filter(|_| is_due && partition.is_idle())
            else {
                continue;
            };
            let topic = &self.topics[&key.topic];
            let leaders = (pair.source.peer.broker, pair.target.peer.broker);
            if topic.stop.is_some()
                || !plans.contains_key(&leaders) && !may_start(leaders, plans.len())
            {
                continue;
            }
            let (keys, subjects) = plans.entry(leaders).or_default();
            if keys.len() < VALIDATED_AT_ONCE {
                keys.push(*key);
                subjects.push(Subject {
                    pair: pair.clone(),
                    checkpoint: partition.checkpoint.clone(),
                });
                partition.phase = Phase::Validating;
            }
        }
        plans
    }

    pub fn on_validated(
        &mut self,
        keys: &[PartitionKey],
        subjects: &[Subject],
        results: Results<Validated>,
        now: Ticks,
    ) {
        for ((&key, subject), result) in keys.iter().zip(subjects).zip(results) {
            let stale = self.timing.stale;
            let Some(partition) = self.live(key) else {
                continue;
            };
            let is_older = result
                .as_ref()
                .is_err_and(|it| *it == subject.older_leader());
            let since = is_older.then(|| partition.outdated_since.unwrap_or(now));
            partition.outdated_since = since;
            match result {
                Err(failure) if since.is_some_and(|it| now.since(it) > stale) => {
                    self.stop(key.topic, failure.message, false);
                }
                Ok(Validated::Diverged(reason)) => self.stop(key.topic, reason, true),
                Ok(Validated::Valid(checkpoint, survey)) => {
                    self.resume(key, &subject.pair.source, checkpoint, &survey, now);
                }
                Err(failure) => self.fail(key, failure.message, now),
            }
        }
    }

    /// Continues the copy at a validated checkpoint.
    fn resume(
        &mut self,
        key: PartitionKey,
        source: &Route,
        checkpoint: Checkpoint,
        survey: &Survey,
        now: Ticks,
    ) {
        let (offset, start) = (checkpoint.offset, survey.source.start);
        if checkpoint.has_begun && start > offset {
            let copy = &self.topics[&key.topic].copy;
            let loss = format!(
                "the source has deleted offsets {offset} to {} of partition {} before they were \
                 copied",
                start - 1,
                key.index
            );
            if copy.binding.keep {
                return self.stop(key.topic, loss, true);
            }
            self.messages.push(format!("{}: {loss}", copy.name));
        }
        let Some(partition) = self.live(key) else {
            return;
        };
        let is_current = partition
            .pair
            .as_ref()
            .is_some_and(|it| it.source == *source);
        partition.phase = if is_current {
            Phase::Valid
        } else {
            Phase::Invalid(now)
        };
        (partition.fetch_offset, partition.log_start) = (offset.max(start), survey.target.start);
        partition.gaps +=
            u64::from(checkpoint.has_gap && partition.checkpoint != Some(checkpoint.clone()));
        partition.seen_at = Some(now);
        (partition.checkpoint, partition.tail) = (Some(checkpoint.clone()), Some(checkpoint));
    }
}

/// Returns the leaders of a partition, if both sides have the topics that the copy belongs to.
fn pair_of(copy: &Copy, index: i32, source: &Topology, target: &Topology) -> Result<Pair, Failure> {
    let name = &copy.name;
    if !source.topics.contains_key(name) {
        let message = "the source's metadata lacks the topic; may the mirror describe it?";
        return Err(match copy.is_deleted {
            true => Failure::failed(message),
            false => Failure::try_again(message),
        });
    }
    let topic = source.topic(name)?;
    if is_replaced(&copy.binding, topic.id) {
        return Err(Failure::failed("the source's topic has another id"));
    }
    if index >= topic.partition_count() {
        return Err(Failure::failed(MORE_PARTITIONS));
    }
    let mut pair = Pair {
        source: source.route(name, index)?,
        target: target.route(name, index)?,
    };
    // Requests name the ids that were bound, whatever this broker's metadata has.
    (pair.source.topic_id, pair.target.topic_id) = (copy.binding.topic_id, copy.target_id);
    Ok(pair)
}

impl Partition {
    fn from_checkpoint(stored: Option<Checkpoint>) -> Self {
        Self {
            saved: stored.clone(),
            checkpoint: stored,
            ..Self::default()
        }
    }

    fn appender(&self) -> Appender {
        let leader = self.pair.as_ref().map_or(-1, |it| it.target.peer.broker);
        match self.uses_second_channel {
            true => (leader, Channel::MoreRecords),
            false => (leader, Channel::Records),
        }
    }

    fn is_idle(&self) -> bool {
        !self.is_fetching && self.queued.is_none() && self.in_flight.is_none()
    }

    fn chunks(&self) -> impl Iterator<Item = &crate::chunk::Chunk> {
        [&self.in_flight, &self.queued]
            .into_iter()
            .flatten()
            .map(|it| &it.chunk)
    }

    fn note_problem(&mut self, message: String, now: Ticks) {
        let since = self.problem.as_ref().map_or(now, |(_, since)| *since);
        self.problem = Some((message, since));
    }

    fn note_success(&mut self) {
        (self.problem, self.failures) = (None, 0);
        let ends = self.checkpoint.as_ref().zip(self.first_end);
        self.has_first_end |= ends.is_some_and(|(it, end)| it.offset >= end);
    }
}
