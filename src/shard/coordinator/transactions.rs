//! The transaction coordinator of a shard: performs the writes of `txn`, and sends its responses
//! and transaction markers.

use std::collections::{BTreeMap, BTreeSet};

use crate::message::{Message, PartIndex, RequestId, TxnMessage};
use crate::timers::{Timer, Token, TokenOwner};
use crate::turn::Turn;
use thalweg_base::{ByteCount, Now, ShardId, Span, Ticks, WallMs};
use thalweg_cluster::Metadata;
use thalweg_log::LogError;
use thalweg_txn::request::Id;
use thalweg_txn::{
    Caller, Effects, TRANSACTIONS_TOPIC, Transactions, TxnConfig, TxnError, TxnMarker, TxnRequest,
    TxnResponse, WriteId,
};

use super::loader::{LogEntry, Undecodable};
use super::runtime::{Coordinator, StateMachine};

/// Returns true if a marker needs no retry: it was written, the partition was deleted, or the
/// producer already has a higher epoch.
pub fn is_marker_done(result: Result<(), LogError>) -> bool {
    matches!(
        result,
        Ok(()) | Err(LogError::UnknownPartition | LogError::InvalidProducerEpoch { .. })
    )
}

/// The transactional ids of this shard, and the partitions that store them.
pub type TransactionCoordinator = Coordinator<TxnState>;

/// The transactions and their markers in flight.
#[derive(Debug)]
pub struct TxnState {
    txns: Transactions,
    /// Markers that were sent and not confirmed.
    markers: BTreeMap<Token, TxnMarker>,
    /// Markers in flight, by transactional id and partition. A duplicate could end the next
    /// transaction.
    in_flight: BTreeSet<(Id, thalweg_txn::request::TopicPartition)>,
}

impl TransactionCoordinator {
    pub fn new(config: TxnConfig, memory: ByteCount, restored_below: i64) -> Self {
        let mut txns = Transactions::new(config);
        txns.memory = memory;
        txns.restored_below = restored_below;
        Self::with_state(TxnState {
            txns,
            markers: BTreeMap::new(),
            in_flight: BTreeSet::new(),
        })
    }

    /// Handles a request from any shard for a transactional id coordinated here. `is_replicated` is
    /// true if the id's partition has replicas on other nodes.
    pub fn on_request(
        &mut self,
        shard: ShardId,
        id: RequestId,
        partition: u32,
        is_replicated: bool,
        request: TxnRequest,
        turn: &mut Turn,
    ) {
        let (Token(token), PartIndex(part)) = id;
        let caller = Caller { shard, token, part };
        if self.log.damaged.contains(&partition) {
            self.note_loss(partition);
        }
        self.run(turn, |state, now, out| {
            state.txns.set_replicated(partition, is_replicated);
            state.txns.handle(caller, partition, request, now, out);
        });
    }

    /// Records that a partition of `__transaction_state` may have lost committed records.
    pub fn note_loss(&mut self, partition: u32) {
        self.state.txns.note_loss(partition);
    }

    /// Completes a marker write, which is retried unless `is_done`.
    pub fn on_marker_result(&mut self, token: Token, is_done: bool, turn: &mut Turn) {
        let Some(marker) = self.state.markers.remove(&token) else {
            return;
        };
        let key = (marker.id.clone(), marker.place.clone());
        self.state.in_flight.remove(&key);
        if is_done {
            self.run(turn, |state, now, out| {
                state.txns.on_marker_written(&marker, now, out)
            });
        }
    }

    /// Returns the age of the oldest incomplete transaction.
    pub fn oldest_age(&self, wall: WallMs) -> Span {
        let age = self.state.txns.oldest().map_or(0, |since| wall.0 - since.0);
        Span::millis(u64::try_from(age).unwrap_or(0))
    }

    /// Expires unused transactional ids. Called periodically.
    pub fn tick(&mut self, wall: WallMs, turn: &mut Turn) {
        self.run(turn, |state, _, out| state.txns.tick(wall, out));
    }
}

impl StateMachine for TxnState {
    const TOPIC: &str = TRANSACTIONS_TOPIC;
    const LOAD_TIMER: Timer = Timer::TransactionLoad;
    const WAKE_TIMER: Timer = Timer::Transactions;
    const TOKEN_OWNER: TokenOwner = TokenOwner::TxnCoordinator;
    type Effects = Effects;

    fn open(&mut self, partition: u32) {
        self.txns.open(partition);
    }

    fn replay(&mut self, partition: u32, entry: LogEntry, _: Now) -> Result<(), Undecodable> {
        let LogEntry::Record { key, value, .. } = entry else {
            return Err(Undecodable);
        };
        let is_decoded = self.txns.replay(partition, &key, value);
        is_decoded.then_some(()).ok_or(Undecodable)
    }

    fn loaded(&mut self, partition: u32, _: Option<&Metadata>, now: Now, out: &mut Effects) {
        self.txns.loaded(partition, now, out);
    }

    fn close(&mut self, partition: u32, _: Now, out: &mut Effects) {
        self.txns.close(partition, out);
    }

    fn written(&mut self, id: u64, result: Result<(), LogError>, now: Now, out: &mut Effects) {
        let result = result.map_err(|error| match error {
            LogError::NotLeader | LogError::UnknownPartition => TxnError::NotCoordinator,
            _ => TxnError::NotAvailable,
        });
        self.txns.written(WriteId(id), result, now, out);
    }

    fn wake(&mut self, now: Now, out: &mut Effects) {
        self.txns.wake(now, out);
    }

    fn wake_at(&self) -> Option<Ticks> {
        self.txns.wake_at()
    }

    fn perform(coordinator: &mut Coordinator<Self>, effects: Effects, turn: &mut Turn) {
        effects.log_warnings();
        for (_, response) in &effects.answers {
            if matches!(response, TxnResponse::Begun(Err(TxnError::Full))) {
                super::log_memory_refusal(
                    "a new transactional id",
                    "lower transactional.id.expiration.ms",
                );
            }
        }
        for marker in &effects.marks {
            coordinator.state.txns.assert_decided(marker);
        }
        for write in effects.writes {
            let records = write.records.into_iter().map(|it| (it.key, it.value));
            coordinator.append(write.id.0, write.partition, records, None, turn);
        }
        let state = &mut coordinator.state;
        for marker in effects.marks {
            let key = (marker.id.clone(), marker.place.clone());
            if state.in_flight.insert(key) {
                let token = turn.next_token(TokenOwner::TxnMarker);
                state.markers.insert(token, marker.clone());
                let marker = Box::new(marker);
                let message = TxnMessage::WriteMarker { token, marker };
                turn.send(turn.shard_id, Message::Txn(message));
            }
        }
        for (caller, response) in effects.answers {
            let id = (Token(caller.token), PartIndex(caller.part));
            respond(caller.shard, id, response, turn);
        }
        coordinator.set_alarm(turn);
    }
}

pub fn respond(to: ShardId, id: RequestId, response: TxnResponse, turn: &mut Turn) {
    let message = TxnMessage::Response {
        token: id.0,
        place: id.1,
        response: Box::new(response),
    };
    turn.send(to, Message::Txn(message));
}
