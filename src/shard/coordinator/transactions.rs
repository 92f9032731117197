//! The transaction coordinator of a shard: performs the writes, sends the replies and the markers
//! that `txn` decides.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::{IdMap, ShardId, Span, WallMs};
use crate::cluster::{PartitionPlace, Topic};
use crate::log::LogError;
use crate::shard::message::{FetchedPart, Message, Place, TxnMessage};
use crate::shard::partitions::Owner;
use crate::shard::timers::{Timer, Token};
use crate::shard::turn::Turn;
use crate::txn::ask::Id;
use crate::txn::{
    Ask, Caller, Effects, Mark, TRANSACTIONS_TOPIC, Transactions, TxnConfig, TxnError, Write,
    WriteId,
};
use crate::wire::batch::BatchBuilder;

use super::alarm::Alarm;
use super::append;
use super::loader::{Found, Loader};

/// What became of a marker; true: it need not be sent again. A partition that is gone, or whose
/// producer has gone on, has nothing to learn.
pub fn is_settled(result: Result<(), LogError>) -> bool {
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
    marks: BTreeMap<Token, Mark>,
    /// What they end, and where. None is sent twice at a time: the second might end the next
    /// transaction.
    marking: BTreeSet<(Id, crate::txn::ask::Place)>,
    alarm: Alarm,
}

impl TransactionCoordinator {
    pub fn new(config: TxnConfig) -> Self {
        Self {
            transactions: Transactions::new(config),
            log: Loader::new(TRANSACTIONS_TOPIC, Timer::TransactionLoad),
            writes: IdMap::default(),
            marks: BTreeMap::new(),
            marking: BTreeSet::new(),
            alarm: Alarm::new(Timer::Transactions),
        }
    }

    /// A question about an id of this shard, from any shard. `is_shared`: the id's partition has
    /// replicas on other nodes.
    pub fn asked(
        &mut self,
        (from, token, place): (ShardId, Token, Place),
        (partition, is_shared): (u32, bool),
        ask: Ask,
        turn: &mut Turn,
    ) {
        let caller = Caller {
            shard: from,
            token: token.0,
            part: place.0,
        };
        self.act(turn, |own, turn, out| {
            own.set_shared(partition, is_shared);
            own.ask(caller, partition, ask, turn.now, out);
        });
    }

    /// Lets the coordinator decide something, and performs it.
    fn act(
        &mut self,
        turn: &mut Turn,
        decide: impl FnOnce(&mut Transactions, &mut Turn, &mut Effects),
    ) {
        let mut effects = Effects::default();
        decide(&mut self.transactions, turn, &mut effects);
        effects.tell();
        for mark in &effects.marks {
            self.transactions.assert_decided(mark);
        }
        for write in effects.writes {
            self.write(write, turn);
        }
        for mark in effects.marks {
            if self.marking.insert((mark.id.clone(), mark.place.clone())) {
                let token = turn.next_token();
                let sent = Box::new(mark.clone());
                self.marks.insert(token, mark);
                turn.tell(
                    turn.own,
                    Message::Txn(TxnMessage::Mark { token, mark: sent }),
                );
            }
        }
        for (caller, answer) in effects.answers {
            let message = TxnMessage::Answer {
                token: Token(caller.token),
                place: Place(caller.part),
                answer: Box::new(answer),
            };
            turn.tell(caller.shard, Message::Txn(message));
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
            None => self.written(write.id, Err(TxnError::NotCoordinator), turn),
        }
    }

    /// An append is durable, or has failed. False: it was none of this coordinator.
    pub fn appended(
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
            self.written(write, result, turn);
            return true;
        }
        self.marked(token, is_settled(result), turn)
    }

    /// The marker is durable, or there is nowhere to write it, or (false) it is to be sent again.
    pub fn marked(&mut self, token: Token, is_done: bool, turn: &mut Turn) -> bool {
        let Some(mark) = self.marks.remove(&token) else {
            return false;
        };
        self.marking.remove(&(mark.id.clone(), mark.place.clone()));
        if is_done {
            self.act(turn, |own, turn, out| own.marked(&mark, turn.now, out));
        }
        true
    }

    fn written(&mut self, write: WriteId, result: Result<(), TxnError>, turn: &mut Turn) {
        self.act(turn, |own, turn, out| {
            own.written(write, result, turn.now, out);
        });
    }

    /// Sends markers again, and ends transactions over their time.
    pub fn wake(&mut self, turn: &mut Turn) {
        if !self.alarm.rings(turn.now.ticks) {
            return;
        }
        self.act(turn, |own, turn, out| own.wake(turn.now, out));
    }

    /// This shard has got partitions of `__transaction_state`.
    pub fn open(&mut self, topic: &Topic, first: u32, turn: &mut Turn) {
        for partition in self.log.open(topic, first, turn) {
            self.transactions.open(partition);
        }
    }

    /// Other nodes lead some of them, or no longer.
    pub fn follow_leaders(
        &mut self,
        topic: &Topic,
        is_led: impl Fn(PartitionPlace) -> bool,
        turn: &mut Turn,
    ) {
        let moved = self.log.follow_leaders(topic, is_led, turn);
        self.act(turn, |own, _, out| {
            moved
                .begun
                .iter()
                .for_each(|partition| own.open(*partition));
            moved
                .ended
                .iter()
                .for_each(|partition| own.close(*partition, out));
        });
    }

    /// Goes on with loading.
    pub fn load(&mut self, owner: &Owner, turn: &mut Turn) {
        for partition in self.log.load(owner, turn) {
            self.act(turn, |own, turn, out| own.loaded(partition, turn.now, out));
        }
    }

    /// True if `token` is that of a slice that is being read.
    pub fn awaits(&self, token: Token) -> bool {
        self.log.awaits(token)
    }

    pub fn slice_came(
        &mut self,
        token: Token,
        parts: Vec<(Place, Result<FetchedPart, LogError>)>,
        turn: &mut Turn,
    ) {
        let Some(slice) = self.log.slice_came(token, parts, turn) else {
            return;
        };
        let (transactions, partition) = (&mut self.transactions, slice.partition);
        self.log.replay(&slice, |found| match found {
            Found::Record { key, value, .. } => transactions.replay(partition, &key, value),
            Found::End(_) => false,
        });
    }

    /// How long the oldest transaction has taken that is not over.
    pub fn oldest_age(&self, wall: WallMs) -> Span {
        let age = self
            .transactions
            .oldest()
            .map_or(0, |since| wall.0 - since.0);
        Span::millis(u64::try_from(age).unwrap_or(0))
    }

    /// Periodic work: forgets old ids.
    pub fn tick(&mut self, wall: WallMs, turn: &mut Turn) {
        self.act(turn, |own, _, out| own.tick(wall, out));
    }
}
