//! Queries about a partition's state, answered from memory or after a search of the journal; and
//! DeleteRecords, answered once it is durable.

use std::collections::VecDeque;

use crate::base::limits::LONG_SEARCHES_MAX;
use crate::base::{Now, ShardId};
use crate::journal::JournalError;
use crate::log::LogError;
use crate::shard::message::{PartitionQuery, QueryAsk, QueryPart, QueryResult};
use crate::shard::timers::Token;
use crate::shard::turn::Turn;

use super::Owner;
use super::acks::ReplyId;

/// The pending queries of one request: the journal was too busy for the first of them, or the turn
/// has answered enough.
#[derive(Debug)]
pub struct PendingQueries {
    reply: ReplyId,
    parts: VecDeque<QueryPart>,
}

impl Owner {
    /// Answers the queries in order. If the journal is too busy for a deletion, that and the
    /// queries after it are retried in the next turn.
    pub fn query(&mut self, asked: (ShardId, Token), ask: QueryAsk, turn: &mut Turn) {
        let pending = PendingQueries {
            reply: self.acks.open_query(asked, ask.parts.len(), ask.until),
            parts: ask.parts.into(),
        };
        // Who came before goes first: else new queries could take all of every turn.
        if !self.pending_queries.is_empty() {
            self.has_more_to_answer = true;
            return self.pending_queries.push_back(pending);
        }
        if let Some(rest) = self.answer(pending, turn) {
            self.pending_queries.push_back(rest);
        }
    }

    /// Goes on with what the journal was too busy for, and with what the last turn had no time for.
    /// A request that is not done goes to the end, so that a long one does not hold up the others.
    pub(super) fn retry_queries(&mut self, turn: &mut Turn) {
        self.has_more_to_answer = false;
        for _ in 0..self.pending_queries.len() {
            if self.budget.queries == 0 {
                self.has_more_to_answer = true;
                return;
            }
            let Some(pending) = self.pending_queries.pop_front() else {
                return;
            };
            if let Some(rest) = self.answer(pending, turn) {
                self.pending_queries.push_back(rest);
            }
        }
    }

    /// Returns what is left for later.
    fn answer(&mut self, mut pending: PendingQueries, turn: &mut Turn) -> Option<PendingQueries> {
        while let Some(part) = pending.parts.pop_front() {
            let searches = matches!(&part.query, PartitionQuery::Offset(ask) if ask.searches());
            let behind = self.long_searches.len() >= LONG_SEARCHES_MAX;
            if self.budget.queries == 0 || searches && behind {
                pending.parts.push_front(part);
                self.has_more_to_answer = true;
                return Some(pending);
            }
            self.budget.queries -= 1;
            if let PartitionQuery::Offset(ask) = part.query {
                if self.may_be_deposed(turn.now.ticks) && self.partitions.is_shared(part.stream) {
                    let refused = Err(LogError::NotLeader);
                    (self.acks).add_query_result(pending.reply, part.place, refused, false);
                } else {
                    self.find_offset(pending.reply, &part, ask, &mut turn.outbox);
                }
                continue;
            }
            let (found, waits) = self.run_query(&part, turn.now);
            if let Err(LogError::Journal(JournalError::Busy)) = found {
                pending.parts.push_front(part);
                return Some(pending);
            }
            self.acks
                .add_query_result(pending.reply, part.place, found, waits);
        }
        self.acks.close(pending.reply, &mut turn.outbox);
        None
    }

    /// The result, and whether it must become durable before it is sent.
    fn run_query(&mut self, part: &QueryPart, now: Now) -> (Result<QueryResult, LogError>, bool) {
        let (partitions, stream) = (&mut self.partitions, part.stream);
        let found = match part.query {
            PartitionQuery::EpochEnd { claimed, epoch } => partitions
                .epoch_end(stream, claimed, epoch)
                .map(|(epoch, end)| QueryResult::EpochEnd(epoch, end)),
            PartitionQuery::Offset(_) => unreachable!("an offset may have to be searched for"),
            PartitionQuery::Producers => partitions
                .producers(stream, now)
                .map(QueryResult::Producers),
            PartitionQuery::Facts => partitions
                .facts(&self.journal, stream)
                .map(|facts| QueryResult::Facts(facts, self.journal.disk_space()))
                .ok_or(LogError::UnknownPartition),
            PartitionQuery::DeleteRecords { before } => {
                let token = self.acks.next_token();
                let deleted = partitions.delete_records(&mut self.journal, stream, before, token);
                let waits = deleted.is_ok_and(|deleted| !deleted.settled);
                return (
                    deleted.map(|deleted| QueryResult::LogStart(deleted.log_start)),
                    waits,
                );
            }
        };
        (found, false)
    }
}
