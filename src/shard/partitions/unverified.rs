//! Transaction verification (KIP-890): holds a transactional batch until the coordinator confirms
//! that its partition is in the transaction.
//!
//! A batch that arrives after its transaction has ended would open a hanging transaction, which
//! blocks `read_committed` consumers forever. Only the first batch in each partition is verified;
//! later ones join the open transaction. For newer clients the coordinator adds the partitions
//! instead, all those of a request at once, because each addition costs a write.
//!
//! The coordinator's response and its marker may travel on different links, so a confirmation can
//! arrive after the transaction has ended here. A marker therefore voids the verification of its
//! producer's waiting batches, as Kafka's verification guard does, and so does a new leader epoch.
//! Those batches are verified again.

use std::collections::VecDeque;

use crate::message::{Message, ProducePart, TxnMessage, Verification};
use crate::timers::{Token, TokenOwner};
use crate::turn::Turn;
use thalweg_log::LogError;
use thalweg_txn::{Producer, TxnRequest};

use super::ReplicaManager;
use super::produce::{Origin, PendingProduce};

/// The reason why transaction verification failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VerificationError {
    /// The coordinator is not available.
    Unavailable,
    /// The partition is not in the transaction, or no transaction is ongoing.
    NotInTransaction,
    /// A newer producer epoch has fenced this producer.
    Fenced,
    /// The transactional id maps to another producer id.
    InvalidMapping,
}

impl VerificationError {
    /// Encodes a verification result for the peer protocol.
    pub fn encode(result: Result<(), Self>) -> u8 {
        match result {
            Ok(()) => 0,
            Err(Self::Unavailable) => 1,
            Err(Self::NotInTransaction) => 2,
            Err(Self::Fenced) => 3,
            Err(Self::InvalidMapping) => 4,
        }
    }

    pub fn decode(code: u8) -> Result<(), Self> {
        match code {
            0 => Ok(()),
            2 => Err(Self::NotInTransaction),
            3 => Err(Self::Fenced),
            4 => Err(Self::InvalidMapping),
            _ => Err(Self::Unavailable),
        }
    }

    fn error(self, epoch: i16) -> LogError {
        match self {
            Self::Unavailable => LogError::NotVerified,
            Self::NotInTransaction => LogError::NotOfTransaction,
            Self::InvalidMapping => LogError::InvalidMapping,
            Self::Fenced => LogError::InvalidProducerEpoch {
                current: epoch.saturating_add(1),
                found: epoch,
            },
        }
    }
}

/// Requests whose next batch is being verified, and later requests of the same connections.
#[derive(Default)]
pub struct Unverified {
    in_flight: VecDeque<(Token, PendingProduce)>,
    queued: VecDeque<PendingProduce>,
}

impl Unverified {
    pub fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Returns true if requests of this connection have to wait.
    pub fn has(&self, origin: Origin) -> bool {
        let mut in_flight = self.in_flight.iter();
        in_flight.any(|(_, pending)| pending.origin == origin)
    }

    pub fn wait(&mut self, pending: PendingProduce) {
        self.queued.push_back(pending);
    }

    /// Removes and returns all waiting requests, in order.
    pub fn take(&mut self) -> impl Iterator<Item = PendingProduce> {
        let in_flight = std::mem::take(&mut self.in_flight);
        let queued = std::mem::take(&mut self.queued);
        in_flight.into_iter().map(|(_, it)| it).chain(queued)
    }
}

impl ReplicaManager {
    /// Returns true if the coordinator has to confirm the batch's transaction before it is
    /// appended.
    pub(super) fn needs_verification(&self, part: &ProducePart) -> bool {
        let Some(txn) = &part.unverified else {
            return false;
        };
        let Producer { id, epoch } = producer_of(part);
        let leader_epoch = || self.partitions.leader_epoch(part.stream);
        !self.partitions.is_in_transaction(part.stream, id, epoch)
            && txn.verification != Verification::Confirmed(leader_epoch())
    }

    /// Returns true if the batch would add its partition to a transaction (KIP-890), and is not the
    /// first one. Each such transaction has its own producer epoch, so its sequences start at 0. A
    /// fenced producer gets the fencing error instead.
    pub(super) fn skips_first_batch(&self, part: &ProducePart) -> bool {
        let Producer { id, epoch } = producer_of(part);
        part.unverified.as_ref().is_some_and(|txn| txn.joins)
            && part.batch.header.base_sequence > 0
            && self.needs_verification(part)
            && !self.partitions.is_fenced(part.stream, id, epoch)
    }

    /// Returns true if the batch's partition is added in one request with others of this producer.
    fn may_join(&self, part: &ProducePart, producer: Producer) -> bool {
        part.unverified.as_ref().is_some_and(|txn| txn.joins)
            && producer_of(part) == producer
            && self.needs_verification(part)
            && !self.skips_first_batch(part)
    }

    /// Sends a verification request for the first batch, and parks the Produce until the response.
    pub(super) fn request_verification(&mut self, mut pending: PendingProduce, turn: &mut Turn) {
        let first = pending.parts.front();
        let Some((part, txn)) = first.and_then(|part| Some((part, part.unverified.as_ref()?)))
        else {
            return;
        };
        let (id, producer, joins) = (txn.id.clone(), producer_of(part), txn.joins);
        let (partition, mut newest) = (txn.place.clone(), part.stream);
        let mut partitions = Vec::new();
        for (index, part) in pending.parts.iter_mut().enumerate() {
            if (index == 0 || joins && self.may_join(part, producer))
                && let Some(txn) = &mut part.unverified
            {
                let leader_epoch = self.partitions.leader_epoch(part.stream);
                txn.verification = Verification::Requested(leader_epoch);
                partitions.push(txn.place.clone());
                newest = newest.max(part.stream);
            }
        }
        let request = Box::new(if joins {
            TxnRequest::Add {
                id,
                producer,
                places: partitions,
            }
        } else {
            TxnRequest::Verify {
                id,
                producer,
                place: partition,
            }
        });
        let token = turn.next_token(TokenOwner::TxnVerification);
        turn.send(
            turn.shard_id,
            Message::Txn(TxnMessage::Verify {
                token,
                request,
                newest,
            }),
        );
        // The check belongs to the first batch, which the response may remove.
        pending.check = None;
        self.unverified.in_flight.push_back((token, pending));
    }

    /// Voids the verification of a producer's waiting batches if `appended` is its marker.
    pub(super) fn void_verifications_if_marker(&mut self, appended: &ProducePart) {
        let marker = &appended.batch.header;
        if !marker.is_control() {
            return;
        }
        let Unverified { in_flight, queued } = &mut self.unverified;
        let waiting = (in_flight.iter_mut().map(|(_, pending)| pending))
            .chain(queued)
            .chain(&mut self.pending_produces)
            .chain(&mut self.long_checks);
        for part in waiting.flat_map(|pending| &mut pending.parts) {
            if part.stream == appended.stream
                && part.batch.header.producer_id == marker.producer_id
                && let Some(txn) = &mut part.unverified
            {
                txn.verification = Verification::Needed;
            }
        }
    }

    /// Handles the coordinator's response if `token` belongs to a verification. Resumes the
    /// request, followed by the later ones of its connection.
    pub fn verified(
        &mut self,
        token: Token,
        result: Result<(), VerificationError>,
        turn: &mut Turn,
    ) {
        let mut in_flight = self.unverified.in_flight.iter();
        let Some(position) = in_flight.position(|(other, _)| *other == token) else {
            return;
        };
        let Some((_, mut pending)) = self.unverified.in_flight.remove(position) else {
            return;
        };
        for mut part in std::mem::take(&mut pending.parts) {
            if let Some(txn) = &mut part.unverified
                && let Verification::Requested(leader_epoch) = txn.verification
            {
                if let Err(failure) = result {
                    let error = failure.error(part.batch.header.producer_epoch);
                    self.refuse(pending.reply, &part, error, turn.now.ticks);
                    continue;
                }
                txn.verification = Verification::Confirmed(leader_epoch);
            }
            pending.parts.push_back(part);
        }
        let origin = pending.origin;
        let queued = std::mem::take(&mut self.unverified.queued);
        let (next, others) = queued.into_iter().partition(|it| it.origin == origin);
        self.unverified.queued = others;
        let next: VecDeque<PendingProduce> = next;
        next.into_iter()
            .rev()
            .for_each(|it| self.pending_produces.push_front(it));
        self.pending_produces.push_front(pending);
        self.retry_produces(turn);
    }
}

fn producer_of(part: &ProducePart) -> Producer {
    Producer {
        id: part.batch.header.producer_id,
        epoch: part.batch.header.producer_epoch,
    }
}
