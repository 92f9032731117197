//! The transaction coordinator of a shard: performs the writes of `txn`, and sends its responses
//! and transaction markers.

use std::collections::{BTreeMap, BTreeSet};

use crate::message::{FetchedPart, Message, PartIndex, TxnMessage};
use crate::partitions::Owner;
use crate::timers::{Timer, Token};
use crate::turn::Turn;
use thalweg_base::{IdMap, ShardId, Span, WallMs};
use thalweg_cluster::{PartitionLocation, Topic};
use thalweg_log::LogError;
use thalweg_txn::request::Id;
use thalweg_txn::{
    Caller, Effects, TRANSACTIONS_TOPIC, Transactions, TxnConfig, TxnError, TxnMarker, TxnRequest,
    Write, WriteId,
};
use thalweg_wire::batch::BatchBuilder;

use super::alarm::Alarm;
use super::append;
use super::loader::{Loader, LogEntry};

/// Returns true if a marker needs no retry: it was written, the partition was deleted, or the
/// producer already has a higher epoch.
pub fn is_marker_done(result: Result<(), LogError>) -> bool {
    matches!(
        result,
        Ok(()) | Err(LogError::UnknownPartition | LogError::InvalidProducerEpoch { .. })
    )
}

/// The transactional ids of this shard, and the partitions that store them.
#[derive(Debug)]
pub struct TransactionCoordinator {
    transactions: Transactions,
    log: Loader,
    /// Records that are being appended.
    writes: IdMap<Token, WriteId>,
    /// Markers that were sent and not confirmed.
    markers: BTreeMap<Token, TxnMarker>,
    /// Markers in flight, by transactional id and partition. A duplicate could end the next
    /// transaction.
    in_flight: BTreeSet<(Id, thalweg_txn::request::TopicPartition)>,
    alarm: Alarm,
}

impl TransactionCoordinator {
    pub fn new(config: TxnConfig) -> Self {
        Self {
            transactions: Transactions::new(config),
            log: Loader::new(TRANSACTIONS_TOPIC, Timer::TransactionLoad),
            writes: IdMap::default(),
            markers: BTreeMap::new(),
            in_flight: BTreeSet::new(),
            alarm: Alarm::new(Timer::Transactions),
        }
    }

    /// Handles a request from any shard for a transactional id coordinated here. `is_replicated` is
    /// true if the id's partition has replicas on other nodes.
    pub fn on_request(
        &mut self,
        (from, token, place): (ShardId, Token, PartIndex),
        (partition, is_replicated): (u32, bool),
        request: TxnRequest,
        turn: &mut Turn,
    ) {
        let caller = Caller {
            shard: from,
            token: token.0,
            part: place.0,
        };
        self.run(turn, |txns, turn, out| {
            txns.set_replicated(partition, is_replicated);
            txns.handle(caller, partition, request, turn.now, out);
        });
    }

    /// Runs an operation on the state machine and performs its effects, including sending markers.
    fn run(
        &mut self,
        turn: &mut Turn,
        operation: impl FnOnce(&mut Transactions, &mut Turn, &mut Effects),
    ) {
        let mut effects = Effects::default();
        operation(&mut self.transactions, turn, &mut effects);
        effects.log_warnings();
        for marker in &effects.marks {
            self.transactions.assert_decided(marker);
        }
        for write in effects.writes {
            self.write(write, turn);
        }
        for marker in effects.marks {
            if self
                .in_flight
                .insert((marker.id.clone(), marker.place.clone()))
            {
                let token = turn.next_token();
                let sent = Box::new(marker.clone());
                self.markers.insert(token, marker);
                turn.send(
                    turn.shard_id,
                    Message::Txn(TxnMessage::WriteMarker {
                        token,
                        marker: sent,
                    }),
                );
            }
        }
        for (caller, response) in effects.answers {
            let message = TxnMessage::Response {
                token: Token(caller.token),
                place: PartIndex(caller.part),
                response: Box::new(response),
            };
            turn.send(caller.shard, Message::Txn(message));
        }
        self.alarm.set(self.transactions.wake_at(), turn);
    }

    fn write(&mut self, write: Write, turn: &mut Turn) {
        let records = write.records.iter();
        let records = records.map(|record| (&record.key, record.value.as_ref()));
        let stream = self.log.streams.get(&write.partition).copied();
        match stream.and_then(|stream| append(stream, BatchBuilder::new(), records, None, turn)) {
            Some(token) => {
                self.writes.insert(token, write.id);
            }
            None => self.on_written(write.id, Err(TxnError::NotCoordinator), turn),
        }
    }

    /// Completes an append of state or a marker. Returns false if `token` belongs to neither.
    pub fn on_appended(
        &mut self,
        token: Token,
        result: Result<(), LogError>,
        turn: &mut Turn,
    ) -> bool {
        if let Some(write) = self.writes.remove(&token) {
            let result = result.map_err(|error| match error {
                LogError::NotLeader | LogError::UnknownPartition => TxnError::NotCoordinator,
                _ => TxnError::NotAvailable,
            });
            self.on_written(write, result, turn);
            return true;
        }
        self.on_marker_result(token, is_marker_done(result), turn)
    }

    /// Completes a marker write, which is retried unless `is_done`. Returns false for an unknown
    /// token.
    pub fn on_marker_result(&mut self, token: Token, is_done: bool, turn: &mut Turn) -> bool {
        let Some(marker) = self.markers.remove(&token) else {
            return false;
        };
        self.in_flight
            .remove(&(marker.id.clone(), marker.place.clone()));
        if is_done {
            self.run(turn, |txns, turn, out| {
                txns.on_marker_written(&marker, turn.now, out)
            });
        }
        true
    }

    fn on_written(&mut self, write: WriteId, result: Result<(), TxnError>, turn: &mut Turn) {
        self.run(turn, |txns, turn, out| {
            txns.written(write, result, turn.now, out);
        });
    }

    /// Resends unconfirmed markers and aborts transactions that timed out.
    pub fn wake(&mut self, turn: &mut Turn) {
        if !self.alarm.take_due(turn.now.ticks) {
            return;
        }
        self.run(turn, |txns, turn, out| txns.wake(turn.now, out));
    }

    /// Starts loading this shard's partitions of `__transaction_state`.
    pub fn open(&mut self, topic: &Topic, first: u32, turn: &mut Turn) {
        for partition in self.log.open(topic, first, turn) {
            self.transactions.open(partition);
        }
    }

    /// Loads and unloads transactional ids after leadership changes in `__transaction_state`.
    pub fn follow_leaders(
        &mut self,
        topic: &Topic,
        is_led: impl Fn(PartitionLocation) -> bool,
        turn: &mut Turn,
    ) {
        let moved = self.log.follow_leaders(topic, is_led, turn);
        self.run(turn, |txns, _, out| {
            moved
                .gained
                .iter()
                .for_each(|partition| txns.open(*partition));
            moved
                .lost
                .iter()
                .for_each(|partition| txns.close(*partition, out));
        });
    }

    /// Continues loading, and activates the partitions that have finished.
    pub fn load(&mut self, owner: &Owner, turn: &mut Turn) {
        for partition in self.log.load(owner, turn) {
            self.run(turn, |txns, turn, out| {
                txns.loaded(partition, turn.now, out)
            });
        }
    }

    /// Returns true if `token` belongs to one of the loader's reads.
    pub fn awaits(&self, token: Token) -> bool {
        self.log.awaits(token)
    }

    pub fn on_slice_read(
        &mut self,
        token: Token,
        parts: Vec<(PartIndex, Result<FetchedPart, LogError>)>,
        turn: &mut Turn,
    ) {
        let Some(slice) = self.log.on_slice_read(token, parts, turn) else {
            return;
        };
        let (transactions, partition) = (&mut self.transactions, slice.partition);
        self.log.replay(&slice, |found| match found {
            LogEntry::Record { key, value, .. } => transactions.replay(partition, &key, value),
            LogEntry::Marker(_) => false,
        });
    }

    /// Returns the age of the oldest incomplete transaction.
    pub fn oldest_age(&self, wall: WallMs) -> Span {
        let age = self
            .transactions
            .oldest()
            .map_or(0, |since| wall.0 - since.0);
        Span::millis(u64::try_from(age).unwrap_or(0))
    }

    /// Expires unused transactional ids. Called periodically.
    pub fn tick(&mut self, wall: WallMs, turn: &mut Turn) {
        self.run(turn, |txns, _, out| txns.tick(wall, out));
    }
}
