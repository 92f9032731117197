//! The requests for tiered partitions that need the object store: fetches below the local start,
//! and the queries and deletions that wait for it.
//!
//! The store must never stop producers. A shard stops reading requests once `MESH_CALLS_MAX` are in
//! flight, so only a part of that may wait here, and none for long.

use std::collections::BTreeMap;

use crate::message::{
    FetchPart, FetchedPart, ListOffsetsQuery, Outbox, PartIndex, PartitionQuery, QueryPart,
    QueryResult, Results,
};
use crate::timers::{Token, TokenOwner};
use crate::turn::Turn;
use thalweg_base::limits::MESH_CALLS_MAX;
use thalweg_base::{IdMap, Span, Ticks};
use thalweg_cluster::Metadata;
use thalweg_journal::{JournalError, StreamId};
use thalweg_log::{Leadership, LogError, Offset, OffsetSearch, Partitions};
use thalweg_tier::{Context, DeletionTicket, FetchLimits, RemoteRead, RemoteSearch, Tiering};

use super::ReplicaManager;
use super::acks::ReplyId;
use super::fetch::{ReadState, without_records};
use super::reads::{PendingFetch, PendingFetchId, PendingSearch, QueryPlace};

/// The longest that a query waits for the store. It is below the clients' request timeout.
pub(super) const QUERY_WAIT_MAX: Span = Span::seconds(15);
/// The same while the store is known to fail. Later requests of the connection wait behind it.
const FAILING_QUERY_WAIT_MAX: Span = Span::seconds(1);
/// The longest that a deletion waits for its marker, and then for its commit.
const DELETION_WAIT_MAX: Span = Span::seconds(60);

type Requested = Result<DeletionTicket, LogError>;

#[derive(Debug, Default)]
pub(super) struct TieredRequests {
    /// The requests that may wait on this shard.
    replies_max: usize,
    /// The number of waiting parts of each reply.
    replies: BTreeMap<ReplyId, usize>,
    queries: BTreeMap<StreamId, Vec<(QueryPlace, WaitingQuery)>>,
    /// No query has an earlier deadline.
    expires_at: Option<Ticks>,
    deletions: BTreeMap<DeletionTicket, (ReplyId, usize)>,
    /// The trims of deletions that wait for their commit.
    commits: IdMap<Token, Leadership>,
}

#[derive(Debug)]
pub(super) enum WaitingQuery {
    /// A query that needs the log start offset.
    Unplanned(ListOffsetsQuery),
    Search(OffsetSearch),
}

impl TieredRequests {
    pub fn new(shards: usize) -> Self {
        Self {
            replies_max: (MESH_CALLS_MAX / 4 / shards).max(1),
            ..Self::default()
        }
    }

    /// Counts a further waiting part of a reply, unless too many replies wait.
    fn admit(&mut self, reply: ReplyId) -> bool {
        let may_wait = self.replies.len() < self.replies_max || self.replies.contains_key(&reply);
        if may_wait {
            *self.replies.entry(reply).or_default() += 1;
        }
        may_wait
    }

    fn release(&mut self, reply: ReplyId) {
        let parts = self.replies.get_mut(&reply).expect("it was admitted");
        *parts -= 1;
        if *parts == 0 {
            self.replies.remove(&reply);
        }
    }
}

impl ReplicaManager {
    /// Reads a partition for which `plan_read` has returned `Remote`.
    #[cold]
    pub(super) fn read_remote(
        &mut self,
        id: PendingFetchId,
        index: usize,
        part: &FetchPart,
        limits: FetchLimits,
    ) -> ReadState {
        let mut plan = match self.partitions.plan_remote_read(part.stream, &part.ask) {
            Ok(plan) => plan,
            Err(error) => return ReadState::Done(Err(error)),
        };
        let mut fetched = FetchedPart {
            is_remote: true,
            ..without_records(plan)
        };
        let is_response_full = plan.bytes_max.0 == 0 || limits.slices_max == 0;
        if is_response_full && !plan.first_whole {
            return ReadState::Done(Ok(fetched));
        }
        match (self.tiering).fetch(&plan, limits, &mut self.partitions, self.acks.now) {
            Ok(RemoteRead::Batches(batches, aborted)) => {
                (fetched.batches, fetched.aborted) = (batches, aborted);
            }
            Ok(RemoteRead::Journal(local_start)) => {
                plan.from = local_start;
                let (slices_max, stretches) = (limits.slices_max, limits.takes_stretches);
                let mut state = self.start_read(id, index, plan, slices_max, stretches);
                if let ReadState::Done(Ok(local)) | ReadState::Reading(local) = &mut state {
                    (local.plan.from, local.is_remote) = (part.ask.from, true);
                }
                return state;
            }
            // With an empty plan, the fetch waits as it does at the end of the log.
            Ok(_) => fetched.plan.until = plan.from,
            Err(error) => return ReadState::Done(Err(error)),
        }
        ReadState::Done(Ok(fetched))
    }

    /// Makes the results of a fetch those of partitions that begin at their local starts.
    #[cold]
    pub(super) fn report_local_starts(&self, pending: &mut PendingFetch<FetchedPart>) {
        pending.is_journal_only = true;
        for (_, result) in &mut pending.parts {
            match result {
                Ok(FetchedPart { plan, .. }) => {
                    let local_start = self.partitions.local_start(plan.stream);
                    plan.log_start = local_start.unwrap_or(plan.log_start);
                }
                Err(error @ LogError::Remote) => *error = JournalError::OutOfRange.into(),
                Err(_) => {}
            }
        }
    }

    /// Returns the result of a journal read that a move has overtaken, or `None` if none has. It
    /// has no records, and the fetch is woken to read them from the object store.
    #[cold]
    pub(super) fn read_again(&mut self, mut fetched: FetchedPart) -> Option<FetchedPart> {
        let stream = fetched.plan.stream;
        let has_moved = self.partitions.local_start(stream) > Some(fetched.plan.from);
        (has_moved && self.partitions.is_tiered(stream)).then(|| {
            self.partitions.wake_readers(stream);
            self.tiering.wake();
            (fetched.plan.until, fetched.is_remote) = (fetched.plan.from, true);
            fetched
        })
    }

    /// Returns whether the current range of a search begins in the object store.
    pub(super) fn is_remote_search(&self, search: &OffsetSearch) -> bool {
        let plan = search.plan();
        let is_below = self.partitions.local_start(plan.stream) > Some(plan.log_start);
        is_below && self.partitions.is_tiered(plan.stream)
    }

    /// Advances a search whose current range begins in the object store.
    pub(super) fn search_remote(&mut self, mut query: PendingSearch, out: &mut Outbox) {
        while self.is_remote_search(&query.search) {
            let plan = query.search.plan();
            match self
                .tiering
                .search(&plan, &mut self.partitions, self.acks.now)
            {
                Ok(RemoteSearch::Skip(first)) if first < plan.until => query.search.skip_to(first),
                Ok(RemoteSearch::Skip(_)) => return self.look_into(query, None),
                Ok(RemoteSearch::Split(at)) => query.search.split_at(at),
                Ok(RemoteSearch::Found(batch)) => return self.look_into(query, batch.as_ref()),
                Ok(_) => {
                    let waiting = WaitingQuery::Search(query.search);
                    return self.wait_for_store(plan.stream, query.place, waiting, out);
                }
                Err(error) => return self.finish_query(query.place, Err(error), out),
            }
        }
        self.search(query, out);
    }

    /// Makes a query wait until the partition's log start offset is known.
    pub(super) fn wait_for_log_start(
        &mut self,
        stream: StreamId,
        place: QueryPlace,
        query: ListOffsetsQuery,
        out: &mut Outbox,
    ) {
        match (self.tiering).load_log_start(stream, &mut self.partitions, self.acks.now) {
            Ok(()) => self.wait_for_store(stream, place, WaitingQuery::Unplanned(query), out),
            Err(error) => self.finish_query(place, Err(error), out),
        }
    }

    fn wait_for_store(
        &mut self,
        stream: StreamId,
        mut place: QueryPlace,
        query: WaitingQuery,
        out: &mut Outbox,
    ) {
        if !self.tiered.admit(place.reply) {
            return self.finish_query(place, Err(LogError::Remote), out);
        }
        if self.tiering.is_store_failing(self.acks.now) {
            place.until = place.until.min(self.acks.now + FAILING_QUERY_WAIT_MAX);
        }
        let tiered = &mut self.tiered;
        tiered.expires_at = Ticks::earliest([tiered.expires_at, Some(place.until)]);
        tiered
            .queries
            .entry(stream)
            .or_default()
            .push((place, query));
        self.tiering.wake_by(place.until);
    }

    /// Handles a query that deletes records of a tiered partition. Returns false for any other.
    pub(super) fn delete_tiered(
        &mut self,
        reply: ReplyId,
        part: &QueryPart,
        until: Ticks,
        out: &mut Outbox,
    ) -> bool {
        let is_tiered = || self.partitions.is_tiered(part.stream);
        match part.query {
            PartitionQuery::DeleteRecords { before } if is_tiered() => {
                self.delete_below(reply, part, before, until, out);
            }
            PartitionQuery::Abandon(abandon) if is_tiered() => {
                let index = self.acks.add_search(reply, part.place);
                self.await_ticket(reply, index, until, out, |tiering, log, until, now| {
                    tiering.abandon(part.stream, (abandon, until), log, now)
                });
            }
            _ => return false,
        }
        true
    }

    fn delete_below(
        &mut self,
        reply: ReplyId,
        part: &QueryPart,
        before: Option<Offset>,
        until: Ticks,
        out: &mut Outbox,
    ) {
        let index = self.acks.add_search(reply, part.place);
        let facts = self.partitions.facts(&self.journal, part.stream);
        let end = facts.map_or(Offset(0), |it| it.high_watermark);
        let before = before.unwrap_or(end);
        if (Offset(0)..=end).contains(&before) {
            return self.await_deletion(reply, index, part.stream, before, until, out);
        }
        let start = self.partitions.log_start(part.stream);
        let start = start.map_or(Offset(-1), |it| it.reported());
        let error = LogError::OffsetOutOfRange { start, end };
        self.acks.deletion_finished(reply, index, Err(error), out);
    }

    /// Deletes the records below `end`, and then completes a part that its reply waits for.
    pub(super) fn await_deletion(
        &mut self,
        reply: ReplyId,
        index: usize,
        stream: StreamId,
        end: Offset,
        until: Ticks,
        out: &mut Outbox,
    ) {
        self.await_ticket(reply, index, until, out, |tiering, log, until, now| {
            tiering.delete_records(stream, (end, until), log, now)
        });
    }

    /// Completes a part of a reply once the deletion that `request` starts has ended.
    fn await_ticket(
        &mut self,
        reply: ReplyId,
        index: usize,
        until: Ticks,
        out: &mut Outbox,
        request: impl FnOnce(&mut Tiering, &mut Partitions, Ticks, Ticks) -> Requested,
    ) {
        if !self.tiered.admit(reply) {
            return (self.acks).deletion_finished(reply, index, Err(LogError::TimedOut), out);
        }
        let now = self.acks.now;
        let until = until.min(now + DELETION_WAIT_MAX);
        match request(&mut self.tiering, &mut self.partitions, until, now) {
            Ok(ticket) => _ = self.tiered.deletions.insert(ticket, (reply, index)),
            Err(error) => {
                self.tiered.release(reply);
                self.acks.deletion_finished(reply, index, Err(error), out);
            }
        }
    }

    /// Handles the reply for the trim that `stage_deletions` has staged.
    pub fn on_deletion_committed(&mut self, token: Token, parts: &Results<QueryResult>) {
        if let Some((leadership, (_, result))) =
            self.tiered.commits.remove(&token).zip(parts.first())
        {
            let result = result.as_ref().map(drop).map_err(|error| *error);
            (self.tiering).on_deletion_committed(leadership, result, &mut self.partitions);
        }
    }

    /// Acts on what a step of `tiering` has achieved.
    pub fn continue_tiered(&mut self, metadata: &Metadata, turn: &mut Turn) {
        self.stage_deletions(metadata, turn);
        let (out, now) = (&mut turn.outbox, turn.now.ticks);
        for (ticket, result) in std::mem::take(&mut self.tiering.output.deleted) {
            if let Some((reply, index)) = self.tiered.deletions.remove(&ticket) {
                self.tiered.release(reply);
                self.acks.deletion_finished(reply, index, result, out);
            }
        }
        for stream in std::mem::take(&mut self.tiering.output.woken) {
            for (place, query) in self.tiered.queries.remove(&stream).into_iter().flatten() {
                self.tiered.release(place.reply);
                match query {
                    WaitingQuery::Unplanned(query) => self.answer_offset(stream, place, query, out),
                    WaitingQuery::Search(search) => {
                        self.search(PendingSearch { place, search }, out)
                    }
                }
            }
        }
        if self.tiered.expires_at.is_some_and(|at| at <= now) {
            self.expire_queries(now, out);
        }
        if let Some(at) = self.tiered.expires_at {
            self.tiering.wake_by(at);
        }
    }

    /// Trims the partitions whose start markers are stored. Their commits come back as replies to
    /// queries of this shard.
    fn stage_deletions(&mut self, metadata: &Metadata, turn: &mut Turn) {
        loop {
            let (journal, log, now) = (&mut self.journal, &mut self.partitions, turn.now.ticks);
            let mut context = Context::new(journal, log, metadata, &mut turn.random, now);
            let Some(leadership) =
                (self.tiering).stage_deletion(self.acks.next_token(), &mut context)
            else {
                return;
            };
            let token = turn.next_token(TokenOwner::Tier);
            self.tiered.commits.insert(token, leadership);
            let reply = (self.acks).open_query(turn.shard_id, token, 1, now + DELETION_WAIT_MAX);
            let staged = Ok(QueryResult::LogStart(Offset(0)));
            (self.acks).add_query_result(reply, PartIndex(0), staged, true);
            self.acks.close(reply, &mut turn.outbox);
        }
    }

    /// Fails the queries whose deadline is at or before `now`.
    fn expire_queries(&mut self, now: Ticks, out: &mut Outbox) {
        let mut expired = Vec::new();
        self.tiered.queries.retain(|_, queries| {
            expired.extend(queries.extract_if(.., |(place, _)| place.until <= now));
            !queries.is_empty()
        });
        let waiting = self.tiered.queries.values().flatten();
        self.tiered.expires_at = waiting.map(|(place, _)| place.until).min();
        for (place, _) in expired {
            self.tiered.release(place.reply);
            self.finish_query(place, Err(LogError::Remote), out);
        }
    }

    /// Fails all that waits for the store, because the shard stops or its journal has failed.
    pub fn fail_tiered(&mut self, out: &mut Outbox) {
        self.tiering.suspend();
        self.expire_queries(Ticks::MAX, out);
        for (reply, index) in std::mem::take(&mut self.tiered.deletions).into_values() {
            self.tiered.release(reply);
            (self.acks).deletion_finished(reply, index, Err(LogError::TimedOut), out);
        }
    }
}
