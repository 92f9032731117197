//! The metadata and state transitions of one transactional id. Source: Kafka's
//! `TransactionCoordinator` and `TransactionMetadata`.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::error::TxnError;
use super::request::{InitProducerId, Producer, TopicPartition};
use thalweg_base::WallMs;
use thalweg_base::scale::Limit;

const EPOCH_MAX: i16 = Producer::EPOCH_MAX;

/// The states of a transaction, as Kafka names and numbers them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// No transaction has begun.
    Empty,
    Ongoing,
    /// The decision is made, and markers are being written.
    PrepareCommit,
    PrepareAbort,
    /// All markers are written.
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

    /// Returns `Some(true)` in PrepareCommit, `Some(false)` in PrepareAbort, and otherwise `None`.
    pub fn decision(self) -> Option<bool> {
        match self {
            Self::PrepareCommit => Some(true),
            Self::PrepareAbort => Some(false),
            Self::Empty | Self::Ongoing | Self::CompleteCommit | Self::CompleteAbort => None,
        }
    }
}

/// The persistent state of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Transaction {
    pub producer: Producer,
    /// The epoch before the last bump, to recognize a retried request (KIP-360), or -1.
    pub last_epoch: i16,
    /// The producer id that the current one has replaced, or -1.
    pub last_id: i64,
    /// The producer id to switch to on completion if the epoch is exhausted, or -1.
    pub next_id: i64,
    /// Whether the last commit or abort bumped the epoch for the same producer (KIP-890).
    pub is_bumped: bool,
    pub timeout_ms: i32,
    pub state: State,
    pub partitions: BTreeSet<TopicPartition>,
    pub updated: WallMs,
    /// The start time of the latest transaction, or `None` if this producer has started none.
    pub since: Option<WallMs>,
    /// A description of the client that owns the transactional id, for operators.
    pub client: Arc<str>,
}

/// The effect of a valid request on a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Transition {
    /// The request succeeds without a state change.
    Unchanged,
    To(Transaction),
    /// The ongoing transaction is aborted, and then the request is processed again.
    AbortFirst(Transaction),
    /// The request is queued until the previous transaction completes.
    Wait,
}

impl Transaction {
    /// Creates the state of a new transactional id.
    pub fn new(request: &InitProducerId, now: WallMs) -> Self {
        Self {
            producer: Producer {
                id: request.fresh,
                // With small limits, a few transactions use up the epochs of the first producer id.
                epoch: Limit::ProducerEpochs.scaled(0, EPOCH_MAX - 2),
            },
            last_epoch: -1,
            last_id: -1,
            next_id: -1,
            is_bumped: false,
            timeout_ms: request.timeout_ms,
            state: State::Empty,
            partitions: BTreeSet::new(),
            updated: now,
            since: None,
            client: request.client.clone(),
        }
    }

    /// Handles InitProducerId: gives the id to the caller and fences the previous producer.
    pub fn init_producer_id(
        &self,
        request: &InitProducerId,
        now: WallMs,
    ) -> Result<Transition, TxnError> {
        let current = self.producer;
        if request
            .known
            .is_some_and(|claimed| !self.is_same_client(claimed))
        {
            return Err(TxnError::Fenced);
        }
        match self.state {
            State::PrepareCommit | State::PrepareAbort => return Ok(Transition::Wait),
            State::Ongoing if request.known.is_none() => {
                return Ok(Transition::AbortFirst(self.fenced(now)));
            }
            State::Ongoing => return Ok(Transition::AbortFirst(self.aborted_by_coordinator(now))),
            State::Empty | State::CompleteCommit | State::CompleteAbort => {}
        }
        let empty = Self {
            is_bumped: false,
            timeout_ms: request.timeout_ms,
            state: State::Empty,
            partitions: BTreeSet::new(),
            updated: now,
            since: None,
            client: request.client.clone(),
            ..self.clone()
        };
        let claimed = request.known.map(|claimed| claimed.epoch);
        // An abort by the coordinator may have used the epoch that no producer is given.
        let is_latest = |claimed| {
            claimed == current.epoch || current.epoch > EPOCH_MAX && claimed == self.last_epoch
        };
        if current.epoch >= EPOCH_MAX && claimed.is_none_or(is_latest) {
            return Ok(Transition::To(Self {
                producer: Producer {
                    id: request.fresh,
                    epoch: 0,
                },
                last_epoch: claimed.unwrap_or(-1),
                last_id: current.id,
                ..empty
            }));
        }
        let (epoch, last_epoch) = match claimed {
            None => (current.epoch + 1, -1),
            Some(claimed) if claimed == current.epoch => (current.epoch + 1, current.epoch),
            // A retry after a lost response.
            Some(claimed) if claimed == self.last_epoch => (current.epoch, self.last_epoch),
            Some(_) => return Err(TxnError::Fenced),
        };
        Ok(Transition::To(Self {
            producer: Producer { epoch, ..current },
            last_epoch,
            ..empty
        }))
    }

    /// Returns true if `claimed` was given to the current owner of the transactional id. A client
    /// whose epoch was exhausted may have missed the response with its new producer id.
    fn is_same_client(&self, claimed: Producer) -> bool {
        claimed.id == self.producer.id
            || claimed == self.next_producer()
            || claimed.id == self.last_id && claimed.epoch >= EPOCH_MAX
    }

    /// Adds partitions to the transaction, starting one if none is ongoing.
    pub fn add(
        &self,
        producer: Producer,
        partitions: &[TopicPartition],
        now: WallMs,
    ) -> Result<Transition, TxnError> {
        if self.state.decision().is_some() && producer == self.next_producer() {
            return Ok(Transition::Wait);
        }
        self.check(producer)?;
        let is_ongoing = match self.state {
            State::PrepareCommit | State::PrepareAbort => return Ok(Transition::Wait),
            State::Ongoing => true,
            State::Empty | State::CompleteCommit | State::CompleteAbort => false,
        };
        if is_ongoing
            && partitions
                .iter()
                .all(|partition| self.partitions.contains(partition))
        {
            return Ok(Transition::Unchanged);
        }
        let mut next = self.clone();
        if !is_ongoing {
            next.partitions.clear();
            next.since = Some(now);
        }
        next.partitions.extend(partitions.iter().cloned());
        next.state = State::Ongoing;
        next.updated = now;
        Ok(Transition::To(next))
    }

    /// Verifies that the ongoing transaction includes the partition.
    pub fn verify(
        &self,
        producer: Producer,
        partition: &TopicPartition,
    ) -> Result<Transition, TxnError> {
        self.check(producer)?;
        if self.state == State::Ongoing && self.partitions.contains(partition) {
            Ok(Transition::Unchanged)
        } else {
            Err(TxnError::InvalidState)
        }
    }

    /// Handles EndTxn without an epoch bump. Retries are idempotent.
    pub fn end(
        &self,
        producer: Producer,
        commits: bool,
        now: WallMs,
    ) -> Result<Transition, TxnError> {
        self.check(producer)?;
        match (self.state, commits) {
            (State::Ongoing, _) => Ok(Transition::To(self.prepared(commits, now))),
            (State::CompleteCommit, true) | (State::CompleteAbort, false) => {
                Ok(Transition::Unchanged)
            }
            (State::PrepareCommit, true) | (State::PrepareAbort, false) => Ok(Transition::Wait),
            _ => Err(TxnError::InvalidState),
        }
    }

    /// Handles EndTxn with an epoch bump (KIP-890). A retry is recognized by carrying the epoch
    /// from before the bump.
    pub fn end_and_bump(
        &self,
        producer: Producer,
        commits: bool,
        new_id: i64,
        now: WallMs,
    ) -> Result<Transition, TxnError> {
        let current = self.producer;
        let has_new_id = producer.id == self.last_id && producer.epoch == EPOCH_MAX;
        // The response to the last EndTxn may have named a new id, which is not current yet.
        let is_next = producer == self.next_producer();
        if producer.id != current.id && !is_next && !(has_new_id && current.epoch == 0) {
            return Err(self.error_for_other_id());
        }
        let is_current = producer == current;
        let is_retry = if producer.id == current.id {
            i32::from(producer.epoch) + 1 == i32::from(current.epoch)
        } else {
            has_new_id
        };
        let is_known = match self.state {
            State::Empty | State::Ongoing => is_current,
            // EndTxn is acknowledged before the markers are written, so the producer may already be
            // aborting its next transaction.
            State::PrepareCommit | State::PrepareAbort => is_retry || is_next,
            State::CompleteCommit | State::CompleteAbort => is_current || is_retry,
        };
        if !is_known {
            return Err(TxnError::Fenced);
        }
        match (self.state, commits) {
            (State::Ongoing, _) => Ok(Transition::To(
                self.prepared_with_bump(commits, new_id, now),
            )),
            (State::PrepareCommit | State::PrepareAbort, _) => Ok(Transition::Wait),
            // The coordinator aborted the transaction of the last epoch, and had no new id to give.
            (State::CompleteAbort, false) if is_retry && current.epoch > EPOCH_MAX => {
                let last = Self {
                    producer,
                    ..self.clone()
                };
                Ok(Transition::To(last.prepared_with_bump(false, new_id, now)))
            }
            (State::CompleteCommit, true) | (State::CompleteAbort, false) if is_retry => {
                Ok(Transition::Unchanged)
            }
            // The producer's batches may have failed before any partition was added. Bump the epoch
            // so that those still in flight cannot join the next transaction.
            (State::Empty | State::CompleteCommit | State::CompleteAbort, false) if is_current => {
                let begun = Self {
                    since: Some(now),
                    ..self.clone()
                };
                Ok(Transition::To(begun.prepared_with_bump(false, new_id, now)))
            }
            _ => Err(TxnError::InvalidState),
        }
    }

    /// Returns the prepared state with a bumped epoch, used by the markers and the next
    /// transaction.
    fn prepared_with_bump(&self, commits: bool, new_id: i64, now: WallMs) -> Self {
        let Producer { id, epoch } = self.producer;
        Self {
            producer: Producer {
                id,
                epoch: epoch.saturating_add(1),
            },
            last_epoch: epoch,
            next_id: if self.producer.is_epoch_exhausted() {
                new_id
            } else {
                -1
            },
            is_bumped: true,
            ..self.prepared(commits, now)
        }
    }

    /// Aborts the transaction although no other producer has taken the id, as after a timeout. The
    /// epoch is bumped as if the producer had aborted, so it can continue with an abort (KIP-890)
    /// or with InitProducerId (KIP-360) under its old epoch. It cannot write or commit with that.
    pub fn aborted_by_coordinator(&self, now: WallMs) -> Self {
        self.prepared_with_bump(false, -1, now)
    }

    /// Derives `last_epoch` from the other fields of a record that has been read.
    pub fn derive_last_epoch(&mut self) {
        let has_ended = !matches!(self.state, State::Empty | State::Ongoing);
        self.last_epoch = match self.producer.epoch {
            // The record written by InitProducerId stores it explicitly.
            _ if self.state == State::Empty => self.last_epoch,
            _ if !(self.is_bumped && has_ended) => -1,
            0 => EPOCH_MAX,
            epoch => epoch - 1,
        };
    }

    /// Returns the producer id and epoch that apply once the transaction completes.
    pub fn next_producer(&self) -> Producer {
        match self.next_id {
            -1 => self.producer,
            id => Producer { id, epoch: 0 },
        }
    }

    /// Returns the time until the transaction times out, negative if it already has.
    pub fn left_ms(&self, now: WallMs) -> i64 {
        i64::from(self.timeout_ms).saturating_sub(self.age_ms(now))
    }

    /// Returns the time since the transaction started.
    pub fn age_ms(&self, now: WallMs) -> i64 {
        self.since.map_or(0, |since| now.0.saturating_sub(since.0))
    }

    pub fn is_timed_out(&self, now: WallMs) -> bool {
        self.state == State::Ongoing && self.left_ms(now) <= 0
    }

    /// Returns the error for a producer id that is not the current one. After a replacement it is
    /// that for an old epoch, which Flink expects when it repeats a commit. Only the last replaced
    /// id is stored, so every other id may be an earlier one.
    fn error_for_other_id(&self) -> TxnError {
        if self.last_id >= 0 {
            TxnError::Fenced
        } else {
            TxnError::InvalidMapping
        }
    }

    fn check(&self, producer: Producer) -> Result<(), TxnError> {
        if producer.id != self.producer.id {
            return Err(self.error_for_other_id());
        }
        if producer.epoch == self.producer.epoch {
            Ok(())
        } else {
            Err(TxnError::Fenced)
        }
    }

    fn prepared(&self, commits: bool, now: WallMs) -> Self {
        Self {
            state: if commits {
                State::PrepareCommit
            } else {
                State::PrepareAbort
            },
            updated: now,
            is_bumped: false,
            ..self.clone()
        }
    }

    /// Aborts the transaction for a new producer, and fences the old one. The markers skip an
    /// epoch: the old producer would take the next one for the result of its own abort.
    fn fenced(&self, now: WallMs) -> Self {
        let Producer { id, epoch } = self.producer;
        Self {
            producer: Producer {
                id,
                epoch: epoch.saturating_add(2),
            },
            last_epoch: -1,
            ..self.prepared(false, now)
        }
    }

    /// Returns the state after all markers are written.
    pub fn completed(&self, now: WallMs) -> Self {
        let has_new_id = self.next_id >= 0;
        Self {
            producer: self.next_producer(),
            last_id: if has_new_id {
                self.producer.id
            } else {
                self.last_id
            },
            next_id: -1,
            state: match self.state {
                State::PrepareCommit => State::CompleteCommit,
                _ => State::CompleteAbort,
            },
            partitions: BTreeSet::new(),
            updated: now,
            ..self.clone()
        }
    }
}
