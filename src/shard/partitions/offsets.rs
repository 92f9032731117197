//! ListOffsets: known offsets, and journal searches by timestamp.
//!
//! A search ends by scanning one batch, which may need decompression. `Budget` limits the bytes
//! scanned per turn.

use crate::message::{ListOffsetsQuery, Outbox, QueryPart, QueryResult};
use thalweg_base::limits::BATCH_BYTES_MAX;
use thalweg_journal::{ReadDone, StreamId};
use thalweg_log::{Isolation, OffsetPlan, OffsetSpec, RecordSearch};

use super::ReplicaManager;
use super::acks::ReplyId;
use super::reads::{PendingSearch, ReadFor};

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

    /// Answers a query whose offset is known, and searches the journal for any other.
    pub(super) fn find_offset(
        &mut self,
        reply: ReplyId,
        part: &QueryPart,
        request: ListOffsetsQuery,
        out: &mut Outbox,
    ) {
        let ListOffsetsQuery {
            spec,
            isolation,
            claimed,
        } = request;
        let plan = self
            .partitions
            .plan_offset(part.stream, spec, isolation, claimed);
        let found = match plan {
            Ok(OffsetPlan::Search(plan)) => {
                let query = PendingSearch {
                    reply,
                    index: self.acks.add_search(reply, part.place),
                    search: self.partitions.start_search(plan),
                };
                self.search(query, out);
                return self.continue_searches(out);
            }
            Ok(OffsetPlan::Known(found)) => Ok(QueryResult::Offset(found)),
            Err(error) => Err(error),
        };
        self.acks.add_query_result(reply, part.place, found, false);
    }

    fn search(&mut self, query: PendingSearch, out: &mut Outbox) {
        let token = self.reads.next_read();
        self.budget.note_search();
        match self.journal.search(query.search.plan().request(token)) {
            Some(done) => self.search_finished(query, done, out),
            None => self.reads.started(token, ReadFor::Offset(Box::new(query))),
        }
    }

    /// Queues the batch that the journal has found for `continue_searches`.
    pub(super) fn search_finished(
        &mut self,
        query: PendingSearch,
        done: ReadDone,
        out: &mut Outbox,
    ) {
        let plan = query.search.plan();
        match done.result {
            Ok(slices) => {
                let bytes_max = self.partitions.decompressed_bytes_max().as_usize();
                let batch = plan.look_into_within(slices.first(), bytes_max);
                self.long_searches.push_back(LongSearch { query, batch });
            }
            Err(error) => {
                let error = self.partitions.read_error(plan.stream, error);
                self.acks
                    .search_finished(query.reply, query.index, Err(error), out);
            }
        }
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
            let found = Ok(QueryResult::Offset(found));
            self.acks
                .search_finished(query.reply, query.index, found, out);
        }
    }
}
