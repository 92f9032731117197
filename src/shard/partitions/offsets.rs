//! ListOffsets: known offsets, and journal searches by timestamp.
//!
//! A search ends by scanning one batch, which may need decompression. `Budget` limits the bytes
//! scanned per turn.

use crate::message::{ListOffsetsQuery, Outbox, QueryPart, QueryResult};
use thalweg_base::Ticks;
use thalweg_base::limits::BATCH_BYTES_MAX;
use thalweg_journal::{ReadDone, Slice, StreamId};
use thalweg_log::{Isolation, LogError, Offset, OffsetFound, OffsetPlan, OffsetSpec, RecordSearch};

use super::ReplicaManager;
use super::acks::ReplyId;
use super::reads::{PendingSearch, QueryPlace, ReadFor};
use super::tiered::QUERY_WAIT_MAX;

/// A timestamp search within a batch that continues in the next turn.
pub(super) struct LongSearch {
    query: PendingSearch,
    batch: RecordSearch,
}

impl ReplicaManager {
    /// Returns the high watermark of a partition of this shard, if it is known.
    pub fn end_of(&self, stream: StreamId) -> Option<i64> {
        let (spec, isolation) = (OffsetSpec::Latest, Isolation::ReadUncommitted);
        let plan = self.partitions.plan_offset(stream, spec, isolation, None);
        match plan {
            Ok(OffsetPlan::Known(found)) => Some(found.offset),
            _ => None,
        }
    }

    /// Returns the log start offset of a partition of this shard, if it is known.
    pub fn known_log_start(&self, stream: StreamId) -> Option<Offset> {
        self.partitions.log_start(stream)?.known()
    }

    /// Answers a query whose offset is known, and starts the search for any other. The request
    /// waits for the object store at most until `until`.
    pub(super) fn find_offset(
        &mut self,
        reply: ReplyId,
        until: Ticks,
        part: &QueryPart,
        query: ListOffsetsQuery,
        out: &mut Outbox,
    ) {
        let found = match self.plan_offset(part.stream, query) {
            Ok(OffsetPlan::Known(found)) => Ok(QueryResult::Offset(found)),
            Ok(OffsetPlan::Search(_)) | Err(LogError::Remote) => {
                let place = QueryPlace {
                    reply,
                    index: self.acks.add_search(reply, part.place),
                    until: until.min(self.acks.now + QUERY_WAIT_MAX),
                };
                self.answer_offset(part.stream, place, query, out);
                return self.continue_searches(out);
            }
            Err(error) => Err(error),
        };
        self.acks.add_query_result(reply, part.place, found, false);
    }

    fn plan_offset(&self, stream: StreamId, it: ListOffsetsQuery) -> Result<OffsetPlan, LogError> {
        match it.is_journal_only {
            true => (self.partitions).plan_local_offset(stream, it.spec, it.isolation, it.claimed),
            false => (self.partitions).plan_offset(stream, it.spec, it.isolation, it.claimed),
        }
    }

    /// Plans a query that its reply waits for.
    pub(super) fn answer_offset(
        &mut self,
        stream: StreamId,
        place: QueryPlace,
        query: ListOffsetsQuery,
        out: &mut Outbox,
    ) {
        match self.plan_offset(stream, query) {
            Ok(OffsetPlan::Known(found)) => self.finish_query(place, Ok(found), out),
            Ok(OffsetPlan::Search(plan)) => {
                let search = self.partitions.start_search(plan);
                self.search(PendingSearch { place, search }, out);
            }
            Err(LogError::Remote) => self.wait_for_log_start(stream, place, query, out),
            Err(error) => self.finish_query(place, Err(error), out),
        }
    }

    pub(super) fn finish_query(
        &mut self,
        place: QueryPlace,
        found: Result<OffsetFound, LogError>,
        out: &mut Outbox,
    ) {
        let found = found.map(QueryResult::Offset);
        (self.acks).search_finished(place.reply, place.index, found, out);
    }

    pub(super) fn search(&mut self, query: PendingSearch, out: &mut Outbox) {
        self.budget.note_search();
        if self.is_remote_search(&query.search) {
            return self.search_remote(query, out);
        }
        let token = self.reads.next_read();
        match self.journal.search(query.search.plan().request(token)) {
            Some(done) => self.search_finished(query, done, out),
            None => self.reads.started(token, ReadFor::Offset(Box::new(query))),
        }
    }

    /// Handles the result of a journal search.
    pub(super) fn search_finished(
        &mut self,
        query: PendingSearch,
        done: ReadDone,
        out: &mut Outbox,
    ) {
        // The journal skips the records that have moved to the object store during its search.
        if self.is_remote_search(&query.search) {
            return self.search(query, out);
        }
        match done.result {
            Ok(slices) => self.look_into(query, slices.first()),
            Err(error) => {
                let error = (self.partitions).read_error(query.search.plan().stream, error);
                self.finish_query(query.place, Err(error), out);
            }
        }
    }

    /// Queues the batch that a search has found for `continue_searches`.
    pub(super) fn look_into(&mut self, query: PendingSearch, found: Option<&Slice>) {
        let bytes_max = self.partitions.decompressed_bytes_max().as_usize();
        let batch = query.search.plan().look_into_within(found, bytes_max);
        self.long_searches.push_back(LongSearch { query, batch });
    }

    /// Continues the searches within batches until the turn's budget is spent. The search that
    /// exhausts it moves to the back of the queue, unless memory allows only one decoder.
    pub(super) fn continue_searches(&mut self, out: &mut Outbox) {
        while self.budget.searched > 0
            && let Some(mut first) = self.long_searches.pop_front()
        {
            let Some(found) = first.batch.step(&mut self.budget.searched) else {
                if self.partitions.decompressed_bytes_max() < BATCH_BYTES_MAX {
                    return self.long_searches.push_front(first);
                }
                return self.long_searches.push_back(first);
            };
            let LongSearch { mut query, batch } = first;
            let Some(found) = query.search.advance(&batch, found) else {
                self.budget.note_repeated_search();
                self.search(query, out);
                continue;
            };
            self.finish_query(query.place, Ok(found), out);
        }
    }
}
