//! Plans the fetches from the source and the appends to the target, within the memory budget.

use std::rc::{Rc, Weak};

use bytes::Bytes;

use super::{Appender, Copier, Partition, PartitionKey, Phase};
use crate::batches::time_for;
use crate::checkpoint::Checkpoint;
use crate::chunk::{self, Chunk, Input, Vanished};
use crate::client::Route;
use crate::partitions::{Appended, FetchLimits, Fetched, Results, for_each};
use thalweg_base::failure::Failure;
use thalweg_base::{Span, Ticks};
use thalweg_wire::mirror::MirrorAppend;

/// The budget for fetched records. An append is encoded into a second buffer, which makes 256 MiB.
const BUFFER_BYTES_MAX: usize = 128 << 20;
/// The most bytes that a fetch requests, and that an append has unless it has one chunk.
const REQUEST_BYTES_MAX: usize = 8 << 20;
/// The least bytes that a fetch requests, for all partitions and for each.
const FETCH_BYTES_MIN: usize = 16 << 10;
const PARTITION_BYTES_MIN: usize = 1 << 20;
/// The most partitions in a fetch of only those that are behind.
const BEHIND_AT_ONCE: usize = 256;
/// The pause after a fetch of all partitions, and what each partition adds to it. Without fetch
/// sessions, such a request costs the source time for each partition, also without new records.
const POLL_PAUSE: Span = Span::millis(2);
const POLL_PAUSE_PER_PARTITION: Span = Span::micros(50);

/// The least time between two fetches if the first has returned nothing. A broker need not wait.
const EMPTY_FETCH_INTERVAL: Span = Span::millis(10);

/// One leader of the source.
#[derive(Default)]
pub(super) struct Fetcher {
    pub partitions: Vec<PartitionKey>,
    /// The bytes that the fetch in flight may return, or 0.
    reserved: usize,
    /// When the next fetch of all partitions is due.
    poll_at: Ticks,
    /// The time before which no fetch is sent.
    idle_until: Ticks,
    /// When the last fetch was sent.
    sent_at: Option<Ticks>,
}

/// A response, whose memory is in use for as long as any chunk refers to it.
pub(super) struct Frame {
    users: Weak<()>,
    bytes: usize,
}

pub(super) struct Queued {
    pub chunk: Chunk,
    _frame: Rc<()>,
}

#[derive(Debug)]
pub struct FetchPlan {
    pub broker: i32,
    pub keys: Vec<PartitionKey>,
    pub items: Vec<(Route, i64)>,
    pub limits: FetchLimits,
    is_poll: bool,
    /// The wall clock when it was planned.
    sent_ms: i64,
}

#[derive(Debug)]
pub struct AppendPlan {
    pub keys: Vec<PartitionKey>,
    pub items: Vec<(Route, (MirrorAppend, Bytes))>,
}

impl Partition {
    fn may_fetch(&self) -> bool {
        self.phase == Phase::Valid && self.queued.is_none() && !self.is_fetching
    }

    fn is_behind(&self) -> bool {
        (self.checkpoint.as_ref()).is_some_and(|it| self.fetch_offset < it.source_end)
    }

    /// Returns whether the stored checkpoint has what must be stored before an append.
    pub(super) fn is_announced(&self) -> bool {
        self.checkpoint
            .as_ref()
            .zip(self.saved.as_ref())
            .is_some_and(|(current, saved)| {
                saved.leader_epoch == current.leader_epoch && (saved.has_gap || !current.has_gap)
            })
    }
}

impl Copier {
    /// Returns the fetches to send now, and lowers `wake` to the time of the next one.
    pub fn plan_fetches(
        &mut self,
        (now, now_ms): (Ticks, i64),
        wake: &mut Ticks,
    ) -> Vec<FetchPlan> {
        self.frames.retain(|it| it.users.strong_count() > 0);
        if now < self.rate_allows_at {
            *wake = (*wake).min(self.rate_allows_at);
            return Vec::new();
        }
        let active = self
            .fetchers
            .iter()
            .filter(|it| !it.1.partitions.is_empty());
        let mut active = Vec::from_iter(active.map(|(broker, it)| (it.sent_at, *broker)));
        active.sort_unstable();
        // Idle leaders hold their reservations while they wait for records.
        let share = BUFFER_BYTES_MAX / 2 / active.len().max(1);
        let of_rate = self
            .rate
            .map_or(usize::MAX, |it| it as usize / 10 / active.len().max(1));
        let bytes = share.min(of_rate).clamp(FETCH_BYTES_MIN, REQUEST_BYTES_MAX);
        let mut used: usize = self.frames.iter().map(|it| it.bytes).sum();
        used += self.fetchers.values().map(|it| it.reserved).sum::<usize>();
        let mut plans = Vec::new();
        for (_, broker) in active {
            if self.fetchers[&broker].reserved == 0 && used + bytes <= BUFFER_BYTES_MAX {
                self.invalidate_after_pause(broker, now);
                let plan = self.plan_fetch(broker, bytes, (now, now_ms), wake);
                used += plan.as_ref().map_or(0, |_| bytes);
                plans.extend(plan);
            }
        }
        plans
    }

    /// Makes a leader's partitions invalid if the mirror has paused. The source may have been
    /// restored meanwhile, or a topic without an id created again, and no request would fail.
    fn invalidate_after_pause(&mut self, broker: i32, now: Ticks) {
        let pause = self.timing.topics.max(Span(4 * self.timing.fetch_wait.0));
        let (fetcher, is_old) = (&self.fetchers[&broker], |it: Ticks| now.since(it) > pause);
        for key in fetcher
            .partitions
            .iter()
            .take_while(|_| fetcher.sent_at.is_some_and(is_old))
        {
            let partition = self.partitions.get_mut(key).expect("it was routed");
            if partition.phase == Phase::Valid && partition.seen_at.is_some_and(is_old) {
                partition.phase = Phase::Invalid(now);
            }
        }
    }

    fn plan_fetch(
        &mut self,
        broker: i32,
        bytes: usize,
        (now, sent_ms): (Ticks, i64),
        wake: &mut Ticks,
    ) -> Option<FetchPlan> {
        let fetcher = self.fetchers.get_mut(&broker)?;
        if now < fetcher.idle_until {
            *wake = fetcher.idle_until.min(*wake);
            return None;
        }
        let is_poll = now >= fetcher.poll_at;
        let (mut chosen, mut is_any_busy, mut behind) = (Vec::new(), false, 0);
        for key in &fetcher.partitions {
            let partition = &self.partitions[key];
            is_any_busy |= partition.queued.is_some() || partition.phase == Phase::Validating;
            if partition.may_fetch() && (is_poll || partition.is_behind()) {
                behind += usize::from(partition.is_behind());
                chosen.push((partition.served, *key));
            }
        }
        if chosen.is_empty() {
            *wake = (*wake).min(if is_poll { Ticks::MAX } else { fetcher.poll_at });
            return None;
        }
        // A response fills up in the order of the request, so those served longest ago come first.
        chosen.sort_unstable();
        chosen.truncate(if is_poll { usize::MAX } else { BEHIND_AT_ONCE });
        let keys = Vec::from_iter(chosen.into_iter().map(|(_, key)| key));
        let items = keys.iter().filter_map(|key| {
            let partition = self.partitions.get_mut(key)?;
            partition.is_fetching = true;
            Some((
                partition.pair.as_ref()?.source.clone(),
                partition.fetch_offset,
            ))
        });
        let limits = FetchLimits {
            bytes,
            partition_bytes: (bytes / behind.max(2)).max(PARTITION_BYTES_MIN).min(bytes),
            // A fetch that waits for idle partitions must not keep a busy one waiting for long.
            wait: Span(self.timing.fetch_wait.0 / if is_any_busy { 25 } else { 1 }),
        };
        (fetcher.reserved, fetcher.sent_at) = (bytes, Some(now));
        Some(FetchPlan {
            broker,
            items: items.collect(),
            keys,
            limits,
            is_poll,
            sent_ms,
        })
    }

    pub fn on_fetched(
        &mut self,
        plan: &FetchPlan,
        fetched: Result<Results<Fetched>, Failure>,
        now: Ticks,
    ) {
        let results = for_each(plan.keys.len(), fetched);
        let size = |it: &Fetched| match it {
            Fetched::Records { bytes, .. } => bytes.len(),
            Fetched::OutOfRange | Fetched::Omitted => 0,
        };
        let (bytes, frame) = (results.iter().flatten().map(size).sum(), Rc::new(()));
        let users = Rc::downgrade(&frame);
        self.frames.push(Frame { users, bytes });
        let sent_at = self.fetchers[&plan.broker].sent_at.unwrap_or(now);
        self.pace(plan, bytes, now);
        self.fetches += 1;
        for (&key, result) in plan.keys.iter().zip(results) {
            let Some(partition) = self.partitions.get_mut(&key) else {
                continue;
            };
            partition.is_fetching = false;
            match result {
                _ if partition.phase != Phase::Valid => {}

                Ok(Fetched::Records {
                    bytes,
                    high_watermark,
                    log_start,
                }) => {
                    self.on_records(
                        key,
                        (bytes, &frame),
                        log_start..high_watermark,
                        (sent_at, plan.sent_ms),
                    );
                }
                Ok(Fetched::Omitted) => {}
                Ok(Fetched::OutOfRange) => {
                    let message = format!("the source lacks offset {}", partition.fetch_offset);
                    self.fail(key, message, now);
                }
                Err(failure) => self.fail(key, failure.message, now),
            }
        }
    }

    /// Sets when the next fetches may follow one that has returned `bytes`.
    fn pace(&mut self, plan: &FetchPlan, bytes: usize, now: Ticks) {
        let fetcher = self.fetchers.entry(plan.broker).or_default();
        let sent_at = fetcher.sent_at.unwrap_or(now);
        fetcher.reserved = 0;
        if plan.is_poll {
            let pause = POLL_PAUSE.0 + POLL_PAUSE_PER_PARTITION.0 * plan.keys.len() as u64;
            fetcher.poll_at = now + Span(pause);
        }
        if bytes == 0 {
            fetcher.idle_until = sent_at + EMPTY_FETCH_INTERVAL;
        }
        if let Some(rate) = self.rate {
            self.rate_allows_at = self.rate_allows_at.max(sent_at) + time_for(bytes, rate);
        }
    }

    /// Queues what a fetch has returned for a valid partition. `log` is the extent of the source.
    fn on_records(
        &mut self,
        key: PartitionKey,
        (bytes, frame): (Bytes, &Rc<()>),
        log: std::ops::Range<i64>,
        (sent_at, sent_ms): (Ticks, i64),
    ) {
        let keep = self.topics[&key.topic].copy.binding.keep;
        let partition = self
            .partitions
            .get_mut(&key)
            .expect("the caller has found it");
        let (Some(checkpoint), Some(tail)) = (&mut partition.checkpoint, &mut partition.tail)
        else {
            unreachable!("a valid partition has a checkpoint");
        };
        // Offsets are skipped only if this very response shows that the source has deleted them.
        let is_skipping = partition.fetch_offset > tail.offset;
        if is_skipping && log.start < partition.fetch_offset
            || keep && tail.has_begun && log.start > tail.offset
        {
            let message = "the source's log start offset has changed".to_owned();
            return self.fail(key, message, sent_at);
        }
        if log.end >= tail.offset {
            (checkpoint.source_end, partition.seen_at) = (log.end, Some(sent_at));
            partition.first_end.get_or_insert(log.end);
        }
        tail.has_begun |= log.end == tail.offset;
        checkpoint.has_begun |= log.end == checkpoint.offset;
        let copies_start = log.start > partition.log_start && !(keep && tail.has_begun);
        let input = Input {
            tail,
            bytes,
            high_watermark: log.end,
            log_start: if copies_start { log.start } else { -1 },
        };
        match chunk::cut(input) {
            Ok(Some(mut chunk)) => {
                if chunk.after.offset == log.end {
                    chunk.after.caught_up_ms = Some(sent_ms);
                }
                partition.served = self.fetches;
                let _frame = Rc::clone(frame);
                self.enqueue(key, Queued { chunk, _frame });
            }
            Ok(None) if partition.in_flight.is_none() => partition.note_success(),
            // The records before an invalid batch are copied first.
            Err(invalid) if partition.in_flight.is_none() => {
                let reason = format!("in partition {}, {invalid}", key.index);
                self.stop(key.topic, reason, false);
            }
            Ok(None) | Err(_) => {}
        }
    }

    fn enqueue(&mut self, key: PartitionKey, queued: Queued) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        let chunk = &queued.chunk;
        if chunk.doubtful.is_none() {
            partition.fetch_offset = chunk.after.offset;
            partition.log_start = partition.log_start.max(chunk.append.log_start);
            partition.tail = Some(chunk.after.clone());
        }
        if let Some(checkpoint) = partition
            .checkpoint
            .as_mut()
            .filter(|_| chunk.after.has_gap)
        {
            checkpoint.has_gap = true;
            partition.gaps += 1;
        }
        let appender = partition.appender();
        partition.queued = Some(queued);
        self.appendable.entry(appender).or_default().push(key);
    }

    /// Returns a partition whose chunk waits because a transaction may have ended in its gap.
    pub fn plan_doubt(&self) -> Option<(PartitionKey, Route, Checkpoint)> {
        self.appendable.values().flatten().find_map(|key| {
            let partition = self.partitions.get(key)?;
            partition.queued.as_ref()?.chunk.doubtful.as_ref()?;
            Some((
                *key,
                partition.pair.as_ref()?.source.clone(),
                partition.tail.clone()?,
            ))
        })
    }

    pub fn on_doubt_resolved(
        &mut self,
        (key, examined): (PartitionKey, &Checkpoint),
        result: Result<Vanished, Failure>,
        (now, now_ms): (Ticks, i64),
    ) {
        let Some(partition) = self.live(key) else {
            return;
        };
        let is_same = partition
            .tail
            .as_ref()
            .is_some_and(|it| it.offset == examined.offset);
        let Some(mut queued) = partition.queued.take_if(|it| it.chunk.doubtful.is_some()) else {
            return;
        };
        let vanished = match result {
            _ if !is_same || partition.phase != Phase::Valid => return,
            Ok(vanished) => vanished,
            Err(failure) => return self.fail(key, failure.message, now),
        };
        let copy = &self.topics[&key.topic].copy;
        let has_markers = examined.has_missed_no_marker(copy.delete_retention_ms, now_ms);
        // An abort in a backup may hide committed records that only the backup still has.
        let may_abort = !(copy.binding.keep && (has_markers || vanished.is_trimmed));
        let aborts = chunk::aborts(&queued.chunk, examined, &vanished.producers, now_ms);
        let reason = format!(
            "in partition {}, the source has compacted the offsets from {} on before they were \
             copied, and may have removed the marker of an open transaction",
            key.index, examined.offset
        );
        match aborts.filter(|_| may_abort) {
            _ if vanished.producers.is_empty() => {}
            Some(aborts) => {
                let loss = format!("{}: {reason}; the backup has it as aborted", copy.name);
                self.messages.extend(copy.binding.keep.then_some(loss));
                queued.chunk = aborts;
            }
            None if has_markers => {}
            None => return self.stop(key.topic, reason, true),
        }
        queued.chunk.doubtful = None;
        self.enqueue(key, queued);
    }

    /// Returns the appends to send on the connections for which `is_idle` holds.
    pub fn plan_appends(
        &mut self,
        is_idle: impl Fn(Appender) -> bool,
    ) -> Vec<(Appender, AppendPlan)> {
        let mut plans = Vec::new();
        for (&appender, keys) in &mut self.appendable {
            let (mut chosen, mut bytes, may_send) = (Vec::new(), 0, is_idle(appender));
            keys.retain(|key| {
                let Some(partition) = self.partitions.get_mut(key) else {
                    return false;
                };
                let (Some(queued), Some(pair)) = (&partition.queued, &partition.pair) else {
                    return false;
                };
                let chunk = &queued.chunk;
                let fits = chosen.is_empty() || bytes + chunk.bytes.len() <= REQUEST_BYTES_MAX;
                let is_ready = partition.in_flight.is_none() && chunk.doubtful.is_none();
                if !(may_send && fits && is_ready && partition.is_announced()) {
                    return true;
                }
                bytes += chunk.bytes.len();
                chosen.push((
                    *key,
                    (pair.target.clone(), (chunk.append, chunk.bytes.clone())),
                ));
                partition.in_flight = partition.queued.take();
                false
            });
            chosen.sort_by_key(|(key, _)| *key);
            let (keys, items): (Vec<_>, _) = chosen.into_iter().unzip();
            plans.extend((!keys.is_empty()).then_some((appender, AppendPlan { keys, items })));
        }
        plans
    }

    pub fn on_appended(&mut self, keys: &[PartitionKey], results: Results<Appended>, now: Ticks) {
        for (&key, result) in keys.iter().zip(results) {
            let Some(partition) = self.partitions.get_mut(&key) else {
                continue;
            };
            let (Some(Queued { chunk, .. }), Some(checkpoint)) =
                (partition.in_flight.take(), &mut partition.checkpoint)
            else {
                continue;
            };
            let message = match result {
                Ok(Appended::To(end)) if end == chunk.after.offset => {
                    self.bytes_copied += chunk.bytes.len() as u64;
                    let first = chunk.append.expected_end.max(chunk.append.log_start);
                    self.offsets_copied += (end - first).max(0) as u64;
                    *checkpoint = Checkpoint {
                        has_gap: checkpoint.has_gap,
                        source_end: checkpoint.source_end.max(end),
                        ..chunk.after
                    };
                    partition.note_success();
                    continue;
                }
                Ok(Appended::Refused(why)) => {
                    self.stop(key.topic, why, false);
                    continue;
                }
                Ok(Appended::To(end) | Appended::Mismatch(end)) => format!(
                    "partition {} unexpectedly ends at offset {end} on the target; is another \
                     mirror running?",
                    key.index
                ),
                Err(failure) => failure.message,
            };
            partition.queued = None;
            self.fail(key, message, now);
        }
    }

    /// Returns whether any of these partitions is now led by another broker on that side. A request
    /// to a leader that has gone silent would otherwise wait for its whole timeout.
    pub fn has_new_leader(&self, keys: &[PartitionKey], sent_to: &Route) -> bool {
        let mut pairs = keys
            .iter()
            .filter_map(|it| self.partitions.get(it)?.pair.as_ref());
        pairs.any(|pair| {
            let mut routes = [&pair.source, &pair.target].into_iter();
            routes.any(|it| it.peer.side == sent_to.peer.side && it.peer != sent_to.peer)
        })
    }
}
