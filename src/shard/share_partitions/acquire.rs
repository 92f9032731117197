//! Reads records from the log and acquires them for a share group member.

use crate::message::{AcquireError, FetchPart, FetchedPart, Message, Results, ShardFetch, Wait};
use crate::partitions::ReplicaManager;
use crate::timers::{Token, TokenOwner};
use crate::turn::Turn;
use thalweg_base::limits::SHARE_READ_BYTES;
use thalweg_journal::Slice;
use thalweg_log::{Aborted, FetchParams, LogError, Offset};
use thalweg_shares::{Acquired, Acquirer, LogBatch};
use thalweg_wire::batch::BatchHeader;

use super::pending_fetch::{PendingFetch, Stage};
use super::{Caller, SharePartitionManager, part_index};
use thalweg_base::ByteCount;

/// The wait condition of a share fetch: any new record ends it.
const WAIT: Wait = Wait {
    bytes_min: ByteCount(1),
    alone: false,
};

impl SharePartitionManager {
    /// Starts reading at each partition's next available offset, if there is one.
    pub(super) fn read(
        &mut self,
        caller: Caller,
        fetch: &mut PendingFetch,
        replicas: &ReplicaManager,
        turn: &mut Turn,
    ) {
        if fetch.read.is_some() {
            return;
        }
        fetch.releases = self.releases(&fetch.keys());
        if fetch.request.records_max == 0 {
            return;
        }
        let bytes_max = fetch.request.bytes_max.min(SHARE_READ_BYTES);
        let isolation = self.config.of(&fetch.request.group).isolation;
        let mut parts = Vec::new();
        for (index, part) in fetch.request.parts.iter().enumerate() {
            let state = self.partitions.get_mut(&fetch.key(index));
            let facts = replicas.partitions.facts(&replicas.journal, part.stream);
            let found = state.and_then(|it| it.partition()).zip(facts);
            let (Some((partition, facts)), None) = (found, &fetch.replies[index].failed) else {
                continue;
            };
            if let Some(start) = replicas.known_log_start(part.stream) {
                partition.trim(start.0);
            }
            // The offset can exceed the log end if unflushed records were lost.
            let from = partition.next().filter(|from| *from <= facts.end.0);
            parts.extend(from.map(|from| FetchPart {
                place: part_index(index),
                stream: part.stream,
                ask: FetchParams {
                    from: Offset(from),
                    leader_epoch: None,
                    isolation,
                    bytes_max,
                    first_whole: true,
                },
            }));
        }
        if parts.is_empty() {
            return;
        }
        let request = ShardFetch {
            parts,
            bytes_max,
            wait: fetch.request.waits.then_some(WAIT),
            watch: None,
            is_tailing: false,
            allows_followers: false,
            is_journal_only: false,
            takes_stretches: false,
        };
        let token = turn.next_token(TokenOwner::SharePartitions);
        fetch.read = Some(token);
        self.reads.insert(token, caller);
        turn.send_fetch(turn.shard_id, token, request);
    }

    /// Acquires records from a completed log read and advances the fetch.
    pub fn on_records_read(
        &mut self,
        token: Token,
        parts: Results<FetchedPart>,
        waits: bool,
        replicas: &ReplicaManager,
        turn: &mut Turn,
    ) {
        let Some(caller) = self.reads.get(&token).copied() else {
            if waits {
                turn.send(turn.shard_id, Message::Unwatch { token });
            }
            return;
        };
        let Some(mut fetch) = self.fetches.remove(&caller) else {
            return self.end_read(Some(token), turn);
        };
        let mut has_moved = false;
        for (part_index, result) in parts {
            has_moved |= self.acquire_records(&mut fetch, part_index.0 as usize, result, turn);
        }
        if !waits {
            self.reads.remove(&token);
            fetch.read = None;
        }
        let has_any = fetch.replies.iter().any(|reply| !reply.acquired.is_empty());
        // Read again if the batches had no deliverable records or other members acquired them
        // first.
        if has_any || !has_moved {
            fetch.stage = Stage::Persisting;
        } else {
            let read = fetch.read.take();
            self.end_read(read, turn);
        }
        self.fetches.insert(caller, fetch);
        self.advance(caller, replicas, turn);
    }

    /// Wakes a waiting fetch after new records arrived in the log. Its read may still wait for the
    /// disk, so the token stays valid until the fetch responds.
    pub fn on_log_advanced(&mut self, token: Token, turn: &mut Turn) {
        let Some(caller) = self.reads.get(&token).copied() else {
            return;
        };
        match self.fetches.get_mut(&caller) {
            Some(fetch) => fetch.is_woken = true,
            None => self.wake_member(caller, turn),
        }
    }

    /// Acquires the share records read from one partition, through `SharePartition::acquire`.
    /// Returns true if the next fetch offset has moved, so that another read may find more.
    fn acquire_records(
        &mut self,
        fetch: &mut PendingFetch,
        index: usize,
        result: Result<FetchedPart, LogError>,
        turn: &mut Turn,
    ) -> bool {
        let key = fetch.key(index);
        let state = self.partitions.get_mut(&key);
        let Some(partition) = state.and_then(|state| state.partition()) else {
            return false;
        };
        let fetched = match result {
            Ok(fetched) => fetched,
            // The log start offset advanced during the read.
            Err(LogError::OffsetOutOfRange { start, .. }) if partition.trim(start.0) => {
                return true;
            }
            Err(error) => {
                fetch.replies[index].failed = Some(AcquireError::Log(error));
                return false;
            }
        };
        let taken = fetch.replies.iter().flat_map(|reply| &reply.acquired);
        let taken: i64 = taken.map(|one| one.last - one.first + 1).sum();
        let acquirer = Acquirer {
            member: fetch.request.member.clone(),
            until: turn.now.ticks + self.config.of(&fetch.request.group).rules.lock,
            records_max: fetch.request.records_max.saturating_sub(taken as usize),
            is_exact: fetch.request.is_exact,
            batch_size: fetch.request.batch_size,
        };
        let from = fetched.plan.from.0;
        let acquired = partition.acquire(from, &batches_of(&fetched), &acquirer);
        let has_moved = !fetched.batches.is_empty() && partition.next() != Some(from);
        if acquired.is_empty() {
            self.persist_start(&key, turn)
        } else {
            self.alarm.set(Some(acquirer.until), turn)
        }
        let reply = &mut fetch.replies[index];
        let delivered = fetched.batches.into_iter();
        let delivered = delivered.filter(|batch| has_any(batch, &acquired));
        reply.batches = delivered.map(|batch| batch.payload).collect();
        reply.acquired = acquired;
        has_moved
    }
}

fn has_any(batch: &Slice, acquired: &[Acquired]) -> bool {
    let (first, end) = (batch.head.first.0, batch.head.end().0);
    let mut acquired = acquired.iter();
    acquired.any(|range| range.first < end && first <= range.last)
}

/// Returns the batches' offset ranges, flagging control and aborted batches as not deliverable.
fn batches_of(fetched: &FetchedPart) -> Vec<LogBatch> {
    let batches = fetched.batches.iter().map(|batch| LogBatch {
        first: batch.head.first.0,
        last: batch.head.end().0 - 1,
        is_shown: BatchHeader::parse(&batch.payload)
            .map_or(true, |header| is_deliverable(&header, &fetched.aborted)),
    });
    batches.collect()
}

fn is_deliverable(header: &BatchHeader, aborted: &[Aborted]) -> bool {
    let first = Offset(header.base_offset);
    let is_of = |one: &Aborted| {
        one.producer == header.producer_id && one.first <= first && first < one.last
    };
    !(header.is_control() || header.is_transactional() && aborted.iter().any(is_of))
}
