//! Queries about a partition's state, answered from memory or after a search of the journal; and
//! DeleteRecords, answered once it is durable.

mod faults;
mod follower_lag;

use std::collections::VecDeque;

use crate::message::{PartitionQuery, QueryPart, QueryResult, ShardQuery};
use crate::timers::Token;
use crate::turn::Turn;
use thalweg_base::limits::LONG_SEARCHES_MAX;
use thalweg_base::{Now, ShardId, Ticks};
use thalweg_journal::{Journal, JournalError};
use thalweg_log::{LogError, Offset};
use thalweg_wire::disk_use::DiskUse;

use super::ReplicaManager;
use super::acks::ReplyId;

pub use faults::FaultMonitor;
pub use follower_lag::LagTracker;

/// The maximum number of copies in one page of `PartitionQuery::ListSetAside`.
const LISTED_MAX: usize = 500;

/// A request's remaining queries, deferred because the journal was busy or the turn's budget spent.
#[derive(Debug)]
pub struct PendingQueries {
    reply: ReplyId,
    parts: VecDeque<QueryPart>,
    /// The request's deadline. A later deletion could include records that were acknowledged after
    /// its client gave up.
    until: Ticks,
}

impl ReplicaManager {
    /// Answers the queries in order. If the journal is too busy for a deletion, that and the
    /// queries after it are retried in the next turn.
    pub fn query(&mut self, from: ShardId, token: Token, request: ShardQuery, turn: &mut Turn) {
        let pending = PendingQueries {
            reply: (self.acks).open_query(from, token, request.parts.len(), request.until),
            parts: request.parts.into(),
            until: request.until,
        };
        // Queue behind earlier requests, which new queries could otherwise starve.
        if !self.pending_queries.is_empty() {
            self.has_more_to_answer = true;
            return self.pending_queries.push_back(pending);
        }
        if let Some(rest) = self.run_queries(pending, turn) {
            self.pending_queries.push_back(rest);
        }
    }

    /// Continues the deferred queries. An unfinished request moves to the back of the queue, so
    /// that a large one does not block the others.
    pub(super) fn retry_queries(&mut self, turn: &mut Turn) {
        for _ in 0..self.pending_queries.len() {
            if self.budget.queries == 0 {
                self.has_more_to_answer = true;
                return;
            }
            let Some(pending) = self.pending_queries.pop_front() else {
                return;
            };
            if let Some(rest) = self.run_queries(pending, turn) {
                self.pending_queries.push_back(rest);
            }
        }
    }

    /// Runs a request's queries within the turn's budget, and returns those that remain.
    fn run_queries(
        &mut self,
        mut pending: PendingQueries,
        turn: &mut Turn,
    ) -> Option<PendingQueries> {
        while let Some(part) = pending.parts.pop_front() {
            let searches =
                matches!(&part.query, PartitionQuery::Offset(request) if request.searches());
            let behind = self.long_searches.len() >= LONG_SEARCHES_MAX;
            if self.budget.queries == 0 || searches && behind {
                pending.parts.push_front(part);
                self.has_more_to_answer = true;
                return Some(pending);
            }
            self.budget.queries -= 1;
            if let PartitionQuery::Offset(request) = part.query {
                if self.may_be_deposed(turn.now.ticks) && self.partitions.is_shared(part.stream) {
                    let refused = Err(LogError::NotLeader);
                    (self.acks).add_query_result(pending.reply, part.place, refused, false);
                } else {
                    self.find_offset(
                        pending.reply,
                        pending.until,
                        &part,
                        request,
                        &mut turn.outbox,
                    );
                }
                continue;
            }
            if self.delete_tiered(pending.reply, &part, pending.until, &mut turn.outbox) {
                continue;
            }
            let (found, waits) = match turn.now.ticks < pending.until {
                true => self.run_query(&part, turn.now),
                false => (Err(LogError::TimedOut), false),
            };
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

    /// Runs one query. Returns its result, and whether that must be durable before it is sent.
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
            PartitionQuery::Facts => {
                let remote = self.tiering.remote_bytes(stream, partitions);
                let remote = remote.map(|known| known.map_or(-1, u64::cast_signed));
                (partitions.facts(&self.journal, stream))
                    .map(|facts| QueryResult::Facts(facts, self.journal.disk_space(), remote))
                    .ok_or_else(|| partitions.missing(stream))
            }
            PartitionQuery::ListSetAside => {
                let copies = partitions.set_aside_after(&self.journal, stream);
                Ok(QueryResult::SetAside {
                    copies: copies.take(LISTED_MAX).collect(),
                    has_former_replicas: !partitions.next_former_replicas(1).is_empty(),
                })
            }
            PartitionQuery::DiskUse(query) => Ok(QueryResult::DiskUse {
                used: disk_use_of(&self.journal),
                is_full: self.journal.is_full(),
                faults: Box::new(self.faults(query, now.ticks)),
                follower_lags: Box::new(self.follower_lag.report()),
            }),
            PartitionQuery::DeleteSetAside => {
                let token = Some(self.acks.next_token());
                let deleted = partitions.delete_set_aside(&mut self.journal, stream, token);
                return (
                    deleted.map(|()| QueryResult::LogStart(Offset(0))),
                    deleted.is_ok(),
                );
            }
            // An untiered partition has nothing to give up.
            PartitionQuery::Abandon(_) => (partitions.local_start(stream))
                .map(|_| QueryResult::LogStart(Offset(0)))
                .ok_or_else(|| partitions.missing(stream)),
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

/// Returns what a journal uses its disk for, in the form that the metrics and the commands share.
pub fn disk_use_of(journal: &Journal) -> DiskUse {
    let usage = journal.disk_usage();
    DiskUse::of([usage.batches, usage.index, usage.dead, usage.spare].map(|it| it.0))
}
