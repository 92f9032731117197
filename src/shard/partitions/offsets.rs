//! ListOffsets: known offsets, and searches of the journal by timestamp.
//!
//! The search ends within a batch, whose records may have to be decompressed: as many a turn as
//! `Budget` allows.

use crate::journal::{ReadDone, StreamId};
use crate::log::{Isolation, OffsetPlan, OffsetSpec, RecordSearch, SearchPlan};
use crate::shard::message::{OffsetAsk, Outbox, QueryPart, QueryResult};

use super::Owner;
use super::acks::ReplyId;
use super::reads::ReadFor;

/// A search within a batch that goes on in the next turn.
pub(super) struct LongSearch {
    reply: ReplyId,
    index: usize,
    search: RecordSearch,
}

impl Owner {
    /// Where a partition of this shard ends for clients; None if that is not known.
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
        ask: OffsetAsk,
        out: &mut Outbox,
    ) {
        let OffsetAsk {
            spec,
            isolation,
            claimed,
        } = ask;
        let plan = self
            .partitions
            .plan_offset(part.stream, spec, isolation, claimed);
        let found = match plan {
            Ok(OffsetPlan::Search(plan)) => {
                let index = self.acks.add_search(reply, part.place);
                return self.search((reply, index), plan, out);
            }
            Ok(OffsetPlan::Known(found)) => Ok(QueryResult::Offset(found)),
            Err(error) => Err(error),
        };
        self.acks.add_query_result(reply, part.place, found, false);
    }

    fn search(&mut self, (reply, index): (ReplyId, usize), plan: SearchPlan, out: &mut Outbox) {
        let token = self.reads.next_read();
        self.budget.note_search();
        match self.journal.search(plan.request(token)) {
            Some(done) => self.search_finished((reply, index), plan, done, out),
            None => {
                let purpose = ReadFor::Offset { reply, index, plan };
                self.reads.started(token, purpose);
            }
        }
    }

    pub(super) fn search_finished(
        &mut self,
        (reply, index): (ReplyId, usize),
        plan: SearchPlan,
        done: ReadDone,
        out: &mut Outbox,
    ) {
        let translate = |error| self.partitions.read_error(plan.stream, error);
        match done.result.map_err(translate) {
            Ok(slices) => {
                let search = plan.look_into(slices.first());
                self.long_searches.push_back(LongSearch {
                    reply,
                    index,
                    search,
                });
                self.continue_searches(out);
            }
            Err(error) => self.acks.search_finished(reply, index, Err(error), out),
        }
    }

    /// Goes on with searches within batches, as far as the turn's budget goes. The one that has
    /// used it up goes to the end.
    pub(super) fn continue_searches(&mut self, out: &mut Outbox) {
        while self.budget.searched > 0
            && let Some(mut first) = self.long_searches.pop_front()
        {
            let Some(found) = first.search.step(&mut self.budget.searched) else {
                return self.long_searches.push_back(first);
            };
            if let Some(plan) = first.search.behind() {
                self.search((first.reply, first.index), plan, out);
                continue;
            }
            let found = Ok(QueryResult::Offset(found));
            self.acks
                .search_finished(first.reply, first.index, found, out);
        }
    }
}
