//! The lookup of a group's start offset: by timestamp, for `share.auto.offset.reset=by_duration`,
//! or the log start offset of a tiered partition that is not loaded yet.

use crate::message::{
    AcquireError, ListOffsetsQuery, PartitionQuery, QueryPart, QueryResult, Results, ShardQuery,
};
use crate::partitions::ReplicaManager;
use crate::timers::{Token, TokenOwner};
use crate::turn::Turn;
use thalweg_log::{Isolation, LogError, Offset, OffsetFound, OffsetSpec};
use thalweg_shares::Saved;

use super::{COORDINATOR_WAIT, Key, SharePartitionManager, part_index};

impl SharePartitionManager {
    /// Queries the log for a group's start offset. The result goes to `on_start_offset`.
    pub(super) fn query_start_offset(&mut self, key: &Key, spec: OffsetSpec, turn: &mut Turn) {
        let token = turn.next_token(TokenOwner::SharePartitions);
        if let Some(state) = self.partitions.get_mut(key) {
            state.in_flight = Some(token);
        }
        self.requests.insert(token, key.clone());
        let query = PartitionQuery::Offset(ListOffsetsQuery {
            spec,
            isolation: Isolation::ReadUncommitted,
            claimed: None,
            is_journal_only: false,
        });
        let part = QueryPart {
            place: part_index(0),
            stream: key.1,
            query,
        };
        let request = ShardQuery {
            parts: vec![part],
            until: turn.now.ticks + COORDINATOR_WAIT,
        };
        turn.send_query(turn.shard_id, token, request);
    }

    /// Initializes a share partition with the start offset found in the log.
    pub fn on_start_offset(
        &mut self,
        token: Token,
        parts: Results<QueryResult>,
        replicas: &ReplicaManager,
        turn: &mut Turn,
    ) {
        let Some(key) = self.requests.remove(&token) else {
            return;
        };
        let Some(state) = self
            .partitions
            .get_mut(&key)
            .filter(|state| state.awaits(token))
        else {
            return;
        };
        let found = parts.into_iter().next().map(|(_, result)| result);
        let facts = replicas.partitions.facts(&replicas.journal, key.1);
        let result = match (found, facts) {
            (Some(Ok(QueryResult::Offset(OffsetFound { offset, .. }))), Some(facts)) => {
                // No record is that recent, so start at the high watermark.
                let start = if offset < 0 {
                    facts.high_watermark
                } else {
                    Offset(offset)
                };
                let empty = Saved {
                    start: -1,
                    runs: Vec::new(),
                };
                let rules = &self.config.of(&key.0).rules;
                state.open(state.state_epoch, empty, start, rules);
                Ok(())
            }
            (Some(Err(error)), _) => Err(AcquireError::Log(error)),
            _ => Err(AcquireError::Log(LogError::UnknownPartition)),
        };
        self.resume(&key, result, replicas, turn);
    }
}
