//! The owner's side of a fetch: reads batches and registers waits for new ones.

pub(super) mod commit_times;
pub(super) mod tails;

use crate::message::{FetchPart, FetchedPart, Message, ShardFetch, Wait};
use crate::timers::Token;
use crate::turn::Turn;
use thalweg_base::limits::{FETCH_BATCHES_MAX, FETCH_BATCHES_MIN};
use thalweg_base::{ByteCount, ShardId};
use thalweg_journal::{JournalError, ReadDone, Slice, StreamId};
use thalweg_log::{LogError, Offset, ReadPlan, WatchToken};
use thalweg_tier::FetchLimits;

use super::reads::{PendingFetch, PendingFetchId, ReadFor};
use super::{ReplicaManager, wait_token, watch_token};

/// The batches that a partition may take from a sorted file, whatever its share of the fetch. A
/// share of 16 small batches would cost a disk read for less than one block. In stretches, these
/// are 16 times as many.
const SORTED_BATCHES_MIN: usize = FETCH_BATCHES_MAX / 4;

/// The state of a partition's read right after it was started.
pub(super) enum ReadState {
    Done(Result<FetchedPart, LogError>),
    Reading(FetchedPart),
}

/// What fetches have read on this shard.
#[cfg(feature = "testing")]
#[derive(Debug, Default)]
pub struct FetchCounts {
    pub partitions: usize,
    pub cached_bytes: u64,
}

impl ReplicaManager {
    /// Reads the available batches and, if they are too few, registers a wait. Both happen in one
    /// step, so no commit is missed.
    #[inline(never)]
    pub fn fetch(&mut self, requester: ShardId, token: Token, params: ShardFetch, turn: &mut Turn) {
        let id = self.reads.next_fetch_id();
        let part_count = params.parts.len();
        let mut pending = PendingFetch::new(requester, token, part_count, turn.now.ticks);
        let mut left = params.bytes_max.0;
        let mut batches_left = FETCH_BATCHES_MAX;
        // The first batch is sent even if the limit is 0, so that the consumer makes progress
        // (KIP-74). Another read of this fetch may have supplied it already.
        let mut first = params.parts.iter().all(|part| part.ask.first_whole);
        let mut found = 0;
        let watch = params.watch.map(|session| watch_token(requester, session));
        for (index, mut part) in params.parts.into_iter().enumerate() {
            part.ask.bytes_max = part.ask.bytes_max.min(ByteCount(left));
            part.ask.first_whole = first;
            let mut batches_max = 0;
            let state = match self.plan_read(&part, params.allows_followers) {
                Ok(plan) if plan.is_empty() || left == 0 && !first => {
                    ReadState::Done(Ok(without_records(plan)))
                }
                Ok(plan) => {
                    batches_max = self.share_of(&plan, batches_left, part_count - index);
                    self.start_read(id, index, plan, batches_max, params.takes_stretches)
                }
                Err(LogError::Remote) if !params.is_journal_only => {
                    (turn.may_affect_storage, batches_max) = (true, batches_left);
                    let limits = FetchLimits::new(batches_max, params.takes_stretches);
                    self.read_remote(id, index, &part, limits)
                }
                Err(error) => ReadState::Done(Err(error)),
            };
            if let Some(watch) = watch {
                self.renew_watch(watch, &part, &state, params.is_tailing);
            }
            let (result, taken) = match state {
                ReadState::Done(result) => {
                    let batches = result.as_ref().map_or(0, FetchedPart::weight);
                    batches_left = batches_left.saturating_sub(batches);
                    let bytes = result.as_ref().map_or(0, FetchedPart::bytes) as u64;
                    found += bytes;
                    (result, bytes)
                }
                ReadState::Reading(part) => {
                    pending.missing += 1;
                    let (bytes, batches) = self.size_max_of(&part.plan, batches_max);
                    batches_left = batches_left.saturating_sub(batches);
                    (Ok(part), bytes)
                }
            };
            left = left.saturating_sub(taken);
            first &= taken == 0;
            pending.parts.push((part.place, result));
        }
        #[cfg(feature = "testing")]
        self.count_fetch(part_count, found);
        if params.is_journal_only {
            self.report_local_starts(&mut pending);
        }
        pending.waits = self.wait_for_more(&pending, params.wait, found);
        self.respond_or_await_reads(id, pending, turn);
    }

    /// Watches a partition from this read on, unless the read has failed.
    #[inline]
    fn renew_watch(
        &mut self,
        watch: WatchToken,
        part: &FetchPart,
        state: &ReadState,
        is_tailing: bool,
    ) {
        match state {
            ReadState::Done(Ok(read)) if is_tailing && !read.has_more() => {
                self.next_reads.insert(watch, part.ask, read)
            }
            _ => _ = self.next_reads.remove(watch, part.stream),
        }
        if let ReadState::Done(Ok(read)) | ReadState::Reading(read) = state {
            self.partitions.watch(watch, read.plan.stream);
        }
    }

    /// Returns the most bytes and batches of a read whose size is not known yet.
    #[inline]
    fn size_max_of(&self, plan: &ReadPlan, batches_max: usize) -> (u64, usize) {
        let (bytes, batches) = self.journal.size_from(plan.stream, plan.from.into());
        (
            bytes.min(plan.bytes_max).0.max(1),
            batches.min(batches_max).max(1),
        )
    }

    #[cfg(feature = "testing")]
    fn count_fetch(&mut self, partitions: usize, cached_bytes: u64) {
        self.fetch_counts.partitions += partitions;
        self.fetch_counts.cached_bytes += cached_bytes;
    }

    /// Sends the results of a fetch, unless some of its reads wait for the disk.
    #[inline]
    fn respond_or_await_reads(
        &mut self,
        id: PendingFetchId,
        pending: PendingFetch<FetchedPart>,
        turn: &mut Turn,
    ) {
        // A failed read may have found damage, which is then repaired.
        let has_failed = pending.parts.iter().any(|(_, result)| result.is_err());
        turn.may_affect_storage |= has_failed || pending.missing > 0 || self.journal.is_reading();
        if pending.missing == 0 {
            return send_fetched(pending, turn);
        }
        self.reads.fetches.insert(id, pending);
    }

    /// Returns how many of a fetch's remaining batches the first of its remaining parts may take.
    #[inline]
    fn share_of(&self, plan: &ReadPlan, batches_left: usize, parts_left: usize) -> usize {
        let mut share = (batches_left / parts_left).max(FETCH_BATCHES_MIN);
        // A consumer at the tail has fewer records left than its share, and needs no lookup.
        let may_need_more = share < SORTED_BATCHES_MIN && plan.until.0 - plan.from.0 > share as i64;
        if may_need_more && (self.journal).reads_sorted_file(plan.stream, plan.from.into()) {
            share = SORTED_BATCHES_MIN;
        }
        share.min(batches_left)
    }

    /// Cancels the wait of a delayed fetch.
    pub fn unwatch(&mut self, requester: ShardId, token: Token) {
        self.partitions.cancel(wait_token(requester, token));
    }

    /// Ends a fetch session's watch on `stream`, or on all streams if `None`.
    pub fn end_watch(&mut self, requester: ShardId, session: i32, stream: Option<StreamId>) {
        let watch = watch_token(requester, session);
        self.partitions.end_watch(watch, stream);
        match stream {
            Some(stream) => _ = self.next_reads.remove(watch, stream),
            None => self.next_reads.remove_all(watch),
        }
    }

    pub(super) fn read_finished(&mut self, done: ReadDone, turn: &mut Turn) {
        match self.reads.ended(done.token) {
            Some(ReadFor::Fetch {
                fetch: pending,
                index,
                aborted: (aborted, until),
            }) => {
                self.fetch_read_finished(pending, index, aborted, until, done, turn);
            }
            Some(ReadFor::Offset(query)) => {
                self.search_finished(*query, done, &mut turn.outbox);
                self.continue_searches(&mut turn.outbox);
            }
            None => {}
        }
    }

    #[inline]
    pub(super) fn plan_read(
        &self,
        part: &FetchPart,
        allows_followers: bool,
    ) -> Result<ReadPlan, LogError> {
        let planned = if allows_followers {
            self.partitions.plan_replica_read(part.stream, &part.ask)
        } else {
            self.partitions.plan_read(part.stream, &part.ask)
        };
        planned.map_err(|error| match error {
            LogError::OffsetOutOfRange { end, .. } if part.ask.from > end => {
                self.not_leader_if_stale(error, part.stream)
            }
            _ => error,
        })
    }

    #[inline(always)]
    pub(super) fn start_read(
        &mut self,
        id: PendingFetchId,
        index: usize,
        plan: ReadPlan,
        batches_max: usize,
        takes_stretches: bool,
    ) -> ReadState {
        let fetched = without_records(plan);
        if batches_max == 0 && !plan.first_whole {
            return ReadState::Done(Ok(fetched));
        }
        let token = self.reads.next_read();
        let Some(request) = plan.request(token, batches_max) else {
            return ReadState::Done(Ok(fetched));
        };
        let done = if takes_stretches {
            self.journal.read_stretches(request)
        } else {
            self.journal.read(request)
        };
        match done {
            Some(done) => {
                let translate = |error| self.partitions.read_error(plan.stream, error);
                let result = done.result.map_err(translate);
                ReadState::Done(
                    result.map(|it| self.with_batches(fetched, it, done.stretch_weight)),
                )
            }
            None => {
                let aborted = self.partitions.count_aborted(&plan, None);
                let read = ReadFor::Fetch {
                    fetch: id,
                    index,
                    aborted,
                };
                self.reads.started(token, read);
                ReadState::Reading(fetched)
            }
        }
    }

    /// Builds a partition's result from the batches read and the aborted transactions among them.
    fn with_batches(
        &mut self,
        part: FetchedPart,
        mut batches: Vec<Slice>,
        stretch_weight: u32,
    ) -> FetchedPart {
        // Consumers skip holes.
        batches.retain(|batch| !batch.head.is_hole());
        let end = batches.last().map(|last| Offset::from(last.head.end()));
        let aborted = end.map_or_else(Vec::new, |end| self.partitions.aborted(&part.plan, end));
        let times = self.commit_times.as_mut().zip(end);
        FetchedPart {
            plan: part.plan,
            is_remote: part.is_remote,
            is_sent: false,
            is_cut_off: end < Some(part.plan.until),
            readable: times.and_then(|(times, end)| times.on_read(&part.plan, end, self.acks.now)),
            stretch_weight,
            batches,
            aborted,
        }
    }

    /// Registers a wait if the fetch is below `min_bytes`. Returns true if it did.
    fn wait_for_more(
        &mut self,
        pending: &PendingFetch<FetchedPart>,
        wait: Option<Wait>,
        found: u64,
    ) -> bool {
        let Some(wait) = wait else {
            return false;
        };
        let failed = pending.parts.iter().any(|(_, part)| part.is_err());
        if failed || found >= wait.bytes_min.0 {
            return false;
        }
        // Once a size limit has been hit, waiting for `min_bytes` is pointless.
        let parts = pending.parts.iter();
        let parts = parts.filter_map(|(_, part)| part.as_ref().ok());
        if pending.missing == 0 && found > 0 && parts.clone().any(FetchedPart::has_more) {
            return false;
        }
        // If other reads contribute an unknown amount, any commit wakes the fetch.
        let missing = if wait.alone && pending.missing == 0 {
            wait.bytes_min.0 - found
        } else {
            1
        };
        let token = wait_token(pending.requester, pending.token);
        let streams: Vec<StreamId> = parts.map(|part| part.plan.stream).collect();
        self.partitions.wait(token, &streams, ByteCount(missing));
        true
    }

    fn fetch_read_finished(
        &mut self,
        id: PendingFetchId,
        index: usize,
        aborted: usize,
        until: Offset,
        done: ReadDone,
        turn: &mut Turn,
    ) {
        let Some(pending) = self.reads.fetches.get(&id) else {
            return;
        };
        let (planned, is_journal_only) = (pending.parts[index].1.clone(), pending.is_journal_only);
        let read = planned.and_then(|fetched| {
            let counted = self.partitions.count_aborted(&fetched.plan, Some(until));
            let error = match done.result {
                Ok(batches) if counted == (aborted, until) => {
                    return Ok(self.with_batches(fetched, batches, done.stretch_weight));
                }
                // Retention, compaction or a deletion has removed aborted transactions during the
                // read. Their records would pass for committed ones, so the client fetches again.
                Ok(_) => LogError::NotLeader,
                Err(error @ JournalError::OutOfRange) => error.into(),
                Err(error) => return Err(self.partitions.read_error(fetched.plan.stream, error)),
            };
            let again = (!is_journal_only).then(|| self.read_again(fetched));
            again.flatten().ok_or(error)
        });
        let Some(pending) = self.reads.fetches.get_mut(&id) else {
            return;
        };
        pending.parts[index].1 = read;
        pending.missing -= 1;
        if pending.missing == 0
            && let Some(pending) = self.reads.fetches.remove(&id)
        {
            send_fetched(pending, turn);
        }
    }
}

fn send_fetched(pending: PendingFetch<FetchedPart>, turn: &mut Turn) {
    let message = Message::Fetched {
        token: pending.token,
        parts: pending.parts,
        waits: pending.waits,
        disk: turn.now.ticks.since(pending.since),
    };
    turn.send(pending.requester, message);
}

pub(super) fn without_records(plan: ReadPlan) -> FetchedPart {
    FetchedPart {
        plan,
        batches: Vec::new(),
        aborted: Vec::new(),
        stretch_weight: 0,
        is_remote: false,
        is_cut_off: true,
        is_sent: false,
        readable: None,
    }
}
