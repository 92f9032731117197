//! Plans the fetches from the source and the appends to the target, within the memory budget.

use std::rc::{Rc, Weak};

use bytes::Bytes;

use super::{Appender, Copier, Partition, PartitionKey, Phase};
use crate::Timing;
use crate::batches::time_for;
use crate::checkpoint::Checkpoint;
use crate::chunk::{self, Chunk, Input};
use crate::configs::REQUEST_LIMIT;
use crate::partitions::{Appended, FetchLimits, Fetched, Results, for_each};
use crate::routing::Route;
use thalweg_base::failure::Failure;
use thalweg_base::{Span, Ticks};
use thalweg_wire::mirror::MirrorAppend;

/// The budget for fetched records. An append is encoded into a second buffer, which makes 256 MiB.
const BUFFER_BYTES_MAX: usize = 128 << 20;
/// The most bytes that a fetch requests, and that an append has unless it has one chunk.
const REQUEST_BYTES_MAX: usize = 8 << 20;
/// What an append to one partition needs besides its batches.
const APPEND_OVERHEAD_BYTES: usize = 256;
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
    /// The bytes that the last fetch has returned.
    returned: usize,
    /// When the next fetch of all partitions is due.
    poll_at: Ticks,
    /// The time before which no fetch is sent.
    idle_until: Ticks,
    /// When the last fetch has returned, if it has named its topics without ids.
    returned_by_name_at: Option<Ticks>,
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

/// Returns how long a fetch may wait if `behind` of its partitions are known to have records.
fn fetch_wait(timing: &Timing, behind: usize, is_any_busy: bool) -> Span {
    if behind > 0 {
        return timing.stored_wait();
    }
    // A fetch that waits for idle partitions must not keep a busy one waiting for long.
    Span(timing.fetch_wait.0 / if is_any_busy { 25 } else { 1 })
}

impl Fetcher {
    /// Returns how much a fetch of `bytes` may return. A leader sends its first batch whole.
    fn expected(&self, bytes: usize) -> usize {
        bytes.max(self.returned).min(BUFFER_BYTES_MAX)
    }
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
        let bytes = share
            .min(of_rate)
            .clamp(FETCH_BYTES_MIN, self.request_bytes());
        let mut used: usize = self.frames.iter().map(|it| it.bytes).sum();
        used += self.fetchers.values().map(|it| it.reserved).sum::<usize>();
        let mut plans = Vec::new();
        for (_, broker) in active {
            let fetcher = self.fetchers.get_mut(&broker).expect("it is active");
            if fetcher.reserved > 0 {
                continue;
            }
            // Later leaders wait too, or one with large batches would never get its turn.
            if used + fetcher.expected(bytes) > BUFFER_BYTES_MAX {
                break;
            }
            // In a long pause, a topic without an id may have been created again and grown.
            let is_old = |it: &mut Ticks| now.since(*it) > self.timing.topics;
            if fetcher.returned_by_name_at.take_if(is_old).is_some() {
                self.invalidate(Some(broker), now);
            }
            plans.extend(self.plan_fetch(broker, bytes, (now, now_ms), wake));
            used += self.fetchers[&broker].reserved;
        }
        plans
    }

    /// Makes the partitions of one of the source's leaders invalid, or of all. While the mirror was
    /// disconnected or suspended, the source may have been restored, or a topic without an id
    /// created again, and no later request would fail.
    pub fn invalidate(&mut self, leader: Option<i32>, now: Ticks) {
        let fetchers = self
            .fetchers
            .iter()
            .filter(|it| leader.is_none_or(|id| id == *it.0));
        for key in fetchers.flat_map(|it| &it.1.partitions) {
            let partition = self.partitions.get_mut(key).expect("it was routed");
            if partition.phase == Phase::Valid {
                partition.phase = Phase::Invalid(now);
            }
        }
    }

    /// Returns whether a partition's leader has not answered a fetch for an unusually long time.
    pub(super) fn is_overdue(&self, partition: &Partition, now: Ticks) -> bool {
        let leader = partition
            .pair
            .as_ref()
            .and_then(|it| self.fetchers.get(&it.source.peer.broker));
        let sent_at = leader
            .filter(|it| it.reserved > 0)
            .and_then(|it| it.sent_at);
        sent_at.is_some_and(|it| now.since(it) > self.timing.metadata)
    }

    /// Returns the most bytes of a fetch, and of an append unless it has one chunk.
    fn request_bytes(&self) -> usize {
        (self.target_request_bytes_max / 2).clamp(FETCH_BYTES_MIN, REQUEST_BYTES_MAX)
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
        let wait = fetch_wait(&self.timing, behind, is_any_busy);
        let limits = FetchLimits {
            bytes,
            partition_bytes: (bytes / behind.max(2)).max(PARTITION_BYTES_MIN).min(bytes),
            wait,
        };
        (fetcher.reserved, fetcher.sent_at) = (fetcher.expected(bytes), Some(now));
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
        let (has_failed, results) = (fetched.is_err(), for_each(plan.keys.len(), fetched));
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
        if has_failed {
            self.invalidate(Some(plan.broker), now);
        }
    }

    /// Sets when the next fetches may follow one that has returned `bytes`.
    fn pace(&mut self, plan: &FetchPlan, bytes: usize, now: Ticks) {
        let fetcher = self.fetchers.entry(plan.broker).or_default();
        let sent_at = fetcher.sent_at.unwrap_or(now);
        (fetcher.reserved, fetcher.returned) = (0, bytes);
        let lacks_ids = plan.items.iter().any(|it| it.0.topic_id.is_nil());
        fetcher.returned_by_name_at = lacks_ids.then_some(now);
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
        let copy = &self.topics[&key.topic].copy;
        let keep = copy.binding.keep;
        let partition = self.partitions.get_mut(&key).expect("it was found");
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
                    chunk.after.caught_up = Some(copy.caught_up_at(sent_ms));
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

    pub(super) fn enqueue(&mut self, key: PartitionKey, queued: Queued) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        let (chunk, bytes_max) = (&queued.chunk, self.target_request_bytes_max);
        // The target would close the connection, and so hold up the other topics too.
        if chunk.bytes.len() + APPEND_OVERHEAD_BYTES > bytes_max {
            let reason = format!(
                "in partition {}, the batch at offset {} exceeds the target's {REQUEST_LIMIT} of \
                 {bytes_max}",
                key.index, partition.fetch_offset
            );
            return self.stop(key.topic, reason, false);
        }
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

    /// Returns the appends to send on the connections for which `is_idle` holds.
    pub fn plan_appends(
        &mut self,
        is_idle: impl Fn(Appender) -> bool,
    ) -> Vec<(Appender, AppendPlan)> {
        let (mut plans, bytes_max) = (Vec::new(), self.request_bytes());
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
                let fits = chosen.is_empty() || bytes + chunk.bytes.len() <= bytes_max;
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
