//! One transactional id: who has it, what its transaction wrote to, and the rules by which that
//! changes. Source: Kafka's `TransactionCoordinator` and `TransactionMetadata`.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ask::{BeginAsk, Place, Producer};
use super::error::TxnError;
use crate::base::WallMs;

const EPOCH_MAX: i16 = Producer::EPOCH_MAX;

/// The states of a transaction, as Kafka names and numbers them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// No transaction has begun.
    Empty,
    Ongoing,
    /// It was decided, and partitions are being told.
    PrepareCommit,
    PrepareAbort,
    /// All partitions know.
    CompleteCommit,
    CompleteAbort,
}

impl State {
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// How it ends, while partitions are being told.
    pub fn decision(self) -> Option<bool> {
        match self {
            Self::PrepareCommit => Some(true),
            Self::PrepareAbort => Some(false),
            Self::Empty | Self::Ongoing | Self::CompleteCommit | Self::CompleteAbort => None,
        }
    }
}

/// What is known of a transactional id, as its record has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Transaction {
    pub producer: Producer,
    /// The producer's epoch before, if the same client went on with a new one: it may ask again. -1
    /// otherwise.
    pub last_epoch: i16,
    /// The id that the same client had before its epochs were used up; -1: none.
    pub last_id: i64,
    /// The id that it goes on with when this transaction is complete, as its epochs are used up;
    /// -1: the one that it has.
    pub next_id: i64,
    /// The last end of a transaction bumped the epoch by one, for the same client to go on with.
    pub is_renewed: bool,
    pub timeout_ms: i32,
    pub state: State,
    pub places: BTreeSet<Place>,
    pub updated: WallMs,
    /// When its last transaction began; None: this producer has begun none.
    pub since: Option<WallMs>,
    /// Who has the id, in words for the operator.
    pub client: Arc<str>,
}

/// What a question leads to, if it is not refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Nothing changes, and the answer is yes.
    Known,
    Becomes(Transaction),
    /// The transaction under way is aborted; then the question is asked again.
    First(Transaction),
    /// The last one still ends; then the question is asked again.
    Wait,
}

impl Transaction {
    /// An id that is new.
    pub fn new(ask: &BeginAsk, now: WallMs) -> Self {
        Self {
            producer: Producer {
                id: ask.fresh,
                epoch: 0,
            },
            last_epoch: -1,
            last_id: -1,
            next_id: -1,
            is_renewed: false,
            timeout_ms: ask.timeout_ms,
            state: State::Empty,
            places: BTreeSet::new(),
            updated: now,
            since: None,
            client: ask.client.clone(),
        }
    }

    /// InitProducerId: the caller has the id from now on, and whoever had it is shut out.
    pub fn begin(&self, ask: &BeginAsk, now: WallMs) -> Result<Verdict, TxnError> {
        let own = self.producer;
        // After its last epoch a client got a new id, and may not have heard of it.
        let is_own = |known: Producer| {
            known.id == own.id
                || known == self.successor()
                || known.id == self.last_id && known.epoch >= EPOCH_MAX
        };
        if ask.known.is_some_and(|known| !is_own(known)) {
            return Err(TxnError::Fenced);
        }
        match self.state {
            State::PrepareCommit | State::PrepareAbort => return Ok(Verdict::Wait),
            State::Ongoing if ask.known.is_none() => return Ok(Verdict::First(self.shut_out(now))),
            State::Ongoing => return Ok(Verdict::First(self.aborted_by_coordinator(now))),
            State::Empty | State::CompleteCommit | State::CompleteAbort => {}
        }
        let empty = Self {
            is_renewed: false,
            timeout_ms: ask.timeout_ms,
            state: State::Empty,
            places: BTreeSet::new(),
            updated: now,
            since: None,
            client: ask.client.clone(),
            ..self.clone()
        };
        let known = ask.known.map(|known| known.epoch);
        // An abort by the coordinator may have used the epoch that no producer is given.
        let is_latest =
            |known| known == own.epoch || own.epoch > EPOCH_MAX && known == self.last_epoch;
        if own.epoch >= EPOCH_MAX && known.is_none_or(is_latest) {
            return Ok(Verdict::Becomes(Self {
                producer: Producer {
                    id: ask.fresh,
                    epoch: 0,
                },
                last_epoch: known.unwrap_or(-1),
                last_id: own.id,
                ..empty
            }));
        }
        let (epoch, last_epoch) = match known {
            None => (own.epoch + 1, -1),
            Some(known) if known == own.epoch => (own.epoch + 1, own.epoch),
            // It asks again, as it did not hear the answer.
            Some(known) if known == self.last_epoch => (own.epoch, self.last_epoch),
            Some(_) => return Err(TxnError::Fenced),
        };
        Ok(Verdict::Becomes(Self {
            producer: Producer { epoch, ..own },
            last_epoch,
            ..empty
        }))
    }

    /// The transaction writes to these partitions, too. It begins with the first.
    pub fn add(
        &self,
        producer: Producer,
        places: &[Place],
        now: WallMs,
    ) -> Result<Verdict, TxnError> {
        if self.state.decision().is_some() && producer == self.successor() {
            return Ok(Verdict::Wait);
        }
        self.check(producer)?;
        let is_ongoing = match self.state {
            State::PrepareCommit | State::PrepareAbort => return Ok(Verdict::Wait),
            State::Ongoing => true,
            State::Empty | State::CompleteCommit | State::CompleteAbort => false,
        };
        if is_ongoing && places.iter().all(|place| self.places.contains(place)) {
            return Ok(Verdict::Known);
        }
        let mut next = self.clone();
        if !is_ongoing {
            next.places.clear();
            next.since = Some(now);
        }
        next.places.extend(places.iter().cloned());
        next.state = State::Ongoing;
        next.updated = now;
        Ok(Verdict::Becomes(next))
    }

    /// Whether the transaction has this partition.
    pub fn verify(&self, producer: Producer, place: &Place) -> Result<Verdict, TxnError> {
        self.check(producer)?;
        match self.state == State::Ongoing && self.places.contains(place) {
            true => Ok(Verdict::Known),
            false => Err(TxnError::InvalidState),
        }
    }

    /// EndTxn. Who did not hear the answer may ask again.
    pub fn end(&self, producer: Producer, commits: bool, now: WallMs) -> Result<Verdict, TxnError> {
        self.check(producer)?;
        match (self.state, commits) {
            (State::Ongoing, _) => Ok(Verdict::Becomes(self.decided(commits, now))),
            (State::CompleteCommit, true) | (State::CompleteAbort, false) => Ok(Verdict::Known),
            (State::PrepareCommit, true) | (State::PrepareAbort, false) => Ok(Verdict::Wait),
            _ => Err(TxnError::InvalidState),
        }
    }

    /// EndTxn of a client that goes on with the next epoch. One that asks again for want of an
    /// answer is known by its epoch: this end, or one that found nothing to end, has raised it.
    pub fn end_and_renew(
        &self,
        producer: Producer,
        commits: bool,
        fresh: i64,
        now: WallMs,
    ) -> Result<Verdict, TxnError> {
        let own = self.producer;
        let has_new_id = producer.id == self.last_id && producer.epoch == EPOCH_MAX;
        if producer.id != own.id && !(has_new_id && own.epoch == 0) {
            return Err(TxnError::InvalidMapping);
        }
        let is_current = producer == own;
        let is_repeated = match producer.id == own.id {
            true => i32::from(producer.epoch) + 1 == i32::from(own.epoch),
            false => has_new_id,
        };
        let is_known = match self.state {
            State::Empty | State::Ongoing => is_current,
            // The producer was told of the end before its markers were written, and may already
            // abort its next transaction.
            State::PrepareCommit | State::PrepareAbort => {
                is_repeated || producer == self.successor()
            }
            State::CompleteCommit | State::CompleteAbort => is_current || is_repeated,
        };
        if !is_known {
            return Err(TxnError::Fenced);
        }
        match (self.state, commits) {
            (State::Ongoing, _) => Ok(Verdict::Becomes(self.renewed(commits, fresh, now))),
            (State::PrepareCommit | State::PrepareAbort, _) => Ok(Verdict::Wait),
            // The coordinator aborted the transaction of the last epoch, and had no new id to give.
            (State::CompleteAbort, false) if is_repeated && own.epoch > EPOCH_MAX => {
                let last = Self {
                    producer,
                    ..self.clone()
                };
                Ok(Verdict::Becomes(last.renewed(false, fresh, now)))
            }
            (State::CompleteCommit, true) | (State::CompleteAbort, false) if is_repeated => {
                Ok(Verdict::Known)
            }
            // Its batches may have failed before any partition was added: what is under way of them
            // must not count for the next transaction.
            (State::Empty | State::CompleteCommit | State::CompleteAbort, false) if is_current => {
                let begun = Self {
                    since: Some(now),
                    ..self.clone()
                };
                Ok(Verdict::Becomes(begun.renewed(false, fresh, now)))
            }
            _ => Err(TxnError::InvalidState),
        }
    }

    /// Decided, and its markers carry the next epoch, with which its producer goes on.
    fn renewed(&self, commits: bool, fresh: i64, now: WallMs) -> Self {
        let Producer { id, epoch } = self.producer;
        Self {
            producer: Producer {
                id,
                epoch: epoch.saturating_add(1),
            },
            last_epoch: epoch,
            next_id: match self.producer.needs_fresh() {
                true => fresh,
                false => -1,
            },
            is_renewed: true,
            ..self.decided(commits, now)
        }
    }

    /// Aborts the transaction although no other producer has taken the id, as after a timeout. The
    /// epoch is bumped as if the producer had aborted, so it can continue with an abort (KIP-890)
    /// or with InitProducerId (KIP-360) under its old epoch. It cannot write or commit with that.
    pub fn aborted_by_coordinator(&self, now: WallMs) -> Self {
        self.renewed(false, -1, now)
    }

    /// Derives `last_epoch` from the other fields of a record that has been read.
    pub fn recall_last_epoch(&mut self) {
        let has_ended = !matches!(self.state, State::Empty | State::Ongoing);
        self.last_epoch = match self.producer.epoch {
            // The record of InitProducerId states it.
            _ if self.state == State::Empty => self.last_epoch,
            _ if !(self.is_renewed && has_ended) => -1,
            0 => EPOCH_MAX,
            epoch => epoch - 1,
        };
    }

    /// The producer as it goes on when all partitions know of the end.
    pub fn successor(&self) -> Producer {
        match self.next_id {
            -1 => self.producer,
            id => Producer { id, epoch: 0 },
        }
    }

    /// How long it may still take; negative: how long it is overdue.
    pub fn left_ms(&self, now: WallMs) -> i64 {
        i64::from(self.timeout_ms).saturating_sub(self.age_ms(now))
    }

    /// How long ago it began.
    pub fn age_ms(&self, now: WallMs) -> i64 {
        self.since.map_or(0, |since| now.0.saturating_sub(since.0))
    }

    pub fn is_overdue(&self, now: WallMs) -> bool {
        self.state == State::Ongoing && self.left_ms(now) <= 0
    }

    fn check(&self, producer: Producer) -> Result<(), TxnError> {
        if producer.id != self.producer.id {
            return Err(TxnError::InvalidMapping);
        }
        match producer.epoch == self.producer.epoch {
            true => Ok(()),
            false => Err(TxnError::Fenced),
        }
    }

    fn decided(&self, commits: bool, now: WallMs) -> Self {
        Self {
            state: match commits {
                true => State::PrepareCommit,
                false => State::PrepareAbort,
            },
            updated: now,
            is_renewed: false,
            ..self.clone()
        }
    }

    /// Aborts the transaction for a new producer, and fences the old one. The markers skip an
    /// epoch: the old producer would take the next one for the result of its own abort.
    fn shut_out(&self, now: WallMs) -> Self {
        let Producer { id, epoch } = self.producer;
        Self {
            producer: Producer {
                id,
                epoch: epoch.saturating_add(2),
            },
            last_epoch: -1,
            ..self.decided(false, now)
        }
    }

    /// Every partition knows of the decision.
    pub fn completed(&self, now: WallMs) -> Self {
        let has_new_id = self.next_id >= 0;
        Self {
            producer: self.successor(),
            last_id: match has_new_id {
                true => self.producer.id,
                false => self.last_id,
            },
            next_id: -1,
            state: match self.state {
                State::PrepareCommit => State::CompleteCommit,
                _ => State::CompleteAbort,
            },
            places: BTreeSet::new(),
            updated: now,
            ..self.clone()
        }
    }
}
