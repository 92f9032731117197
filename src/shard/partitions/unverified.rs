//! Batches of transactions that wait until a coordinator has said that they belong to one
//! (KIP-890).
//!
//! One that comes when its transaction has ended would open another that nobody ends, and consumers
//! of committed records would wait for it for ever. The first batch in each partition is asked
//! about; later ones belong to what is open there. Of newer clients the coordinator is asked to add
//! the partitions, all those of a request together, as each answer costs a write.
//!
//! The coordinator's response and its marker may travel on different links, so a "yes" can arrive
//! after the transaction has ended here. A marker therefore voids the verification of its
//! producer's waiting batches, as Kafka's verification guard does, and so does a new leader epoch.
//! Those batches are verified again.

use std::collections::VecDeque;

use crate::log::LogError;
use crate::shard::message::{Message, ProducePart, TxnMessage, Verification};
use crate::shard::timers::Token;
use crate::shard::turn::Turn;
use crate::txn::{Ask, Producer};

use super::Owner;
use super::produce::{Origin, PendingProduce};

/// Why a batch is not appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The coordinator can not be asked now.
    NoAnswer,
    /// The partition is not in the transaction, or there is none.
    NotOfIt,
    /// A later producer has the transactional id.
    Fenced,
    /// The transactional id is that of another producer.
    OfAnother,
}

impl Doubt {
    /// For another node.
    pub fn encode(result: Result<(), Self>) -> u8 {
        match result {
            Ok(()) => 0,
            Err(Self::NoAnswer) => 1,
            Err(Self::NotOfIt) => 2,
            Err(Self::Fenced) => 3,
            Err(Self::OfAnother) => 4,
        }
    }

    pub fn decode(answer: u8) -> Result<(), Self> {
        match answer {
            0 => Ok(()),
            2 => Err(Self::NotOfIt),
            3 => Err(Self::Fenced),
            4 => Err(Self::OfAnother),
            _ => Err(Self::NoAnswer),
        }
    }

    fn error(self, epoch: i16) -> LogError {
        match self {
            Self::NoAnswer => LogError::NotVerified,
            Self::NotOfIt => LogError::NotOfTransaction,
            Self::OfAnother => LogError::InvalidMapping,
            Self::Fenced => LogError::InvalidProducerEpoch {
                current: epoch.saturating_add(1),
                found: epoch,
            },
        }
    }
}

/// Requests whose next batch is asked about, and later ones of the same connections.
#[derive(Default)]
pub struct Unverified {
    asked: VecDeque<(Token, PendingProduce)>,
    behind: VecDeque<PendingProduce>,
}

impl Unverified {
    pub fn is_empty(&self) -> bool {
        self.asked.is_empty()
    }

    /// True if requests of this connection have to wait.
    pub fn has(&self, origin: Origin) -> bool {
        let mut asked = self.asked.iter();
        asked.any(|(_, pending)| pending.origin == origin)
    }

    pub fn wait(&mut self, pending: PendingProduce) {
        self.behind.push_back(pending);
    }

    /// All of them, in order.
    pub fn take(&mut self) -> impl Iterator<Item = PendingProduce> {
        let asked = std::mem::take(&mut self.asked);
        let behind = std::mem::take(&mut self.behind);
        asked.into_iter().map(|(_, it)| it).chain(behind)
    }
}

impl Owner {
    /// Whether the coordinator has to confirm the batch's transaction before it is appended.
    pub(super) fn needs_verification(&self, part: &ProducePart) -> bool {
        let Some(of) = &part.unverified else {
            return false;
        };
        let Producer { id, epoch } = producer_of(part);
        let leader_epoch = || self.partitions.leader_epoch(part.stream);
        !self.partitions.is_in_transaction(part.stream, id, epoch)
            && of.verification != Verification::Confirmed(leader_epoch())
    }

    /// Whether the batch would add its partition to a transaction (KIP-890), and is not the first
    /// one. Each such transaction has its own producer epoch, so its sequences start at 0. A fenced
    /// producer gets the fencing error instead.
    pub(super) fn skips_first_batch(&self, part: &ProducePart) -> bool {
        let Producer { id, epoch } = producer_of(part);
        part.unverified.as_ref().is_some_and(|of| of.joins)
            && part.batch.header.base_sequence > 0
            && self.needs_verification(part)
            && !self.partitions.is_fenced(part.stream, id, epoch)
    }

    /// Whether the batch's partition is added in one request with others of this producer.
    fn may_join(&self, part: &ProducePart, producer: Producer) -> bool {
        part.unverified.as_ref().is_some_and(|of| of.joins)
            && producer_of(part) == producer
            && self.needs_verification(part)
            && !self.skips_first_batch(part)
    }

    /// Asks the coordinator about the first batch of a request, which waits meanwhile.
    pub(super) fn request_verification(&mut self, mut pending: PendingProduce, turn: &mut Turn) {
        let first = pending.parts.front();
        let Some((part, of)) = first.and_then(|part| Some((part, part.unverified.as_ref()?)))
        else {
            return;
        };
        let (id, producer, joins) = (of.id.clone(), producer_of(part), of.joins);
        let (place, mut newest) = (of.place.clone(), part.stream);
        let mut places = Vec::new();
        for (index, part) in pending.parts.iter_mut().enumerate() {
            if (index == 0 || joins && self.may_join(part, producer))
                && let Some(of) = &mut part.unverified
            {
                let leader_epoch = self.partitions.leader_epoch(part.stream);
                of.verification = Verification::Requested(leader_epoch);
                places.push(of.place.clone());
                newest = newest.max(part.stream);
            }
        }
        let ask = Box::new(if joins {
            Ask::Add {
                id,
                producer,
                places,
            }
        } else {
            Ask::Verify {
                id,
                producer,
                place,
            }
        });
        let token = turn.next_token();
        turn.tell(
            turn.own,
            Message::Txn(TxnMessage::Verify { token, ask, newest }),
        );
        // The check belongs to the first batch, which the response may remove.
        pending.check = None;
        self.unverified.asked.push_back((token, pending));
    }

    /// If the appended batch is a marker: has its producer's waiting batches verified again.
    pub(super) fn void_verifications_if_marker(&mut self, appended: &ProducePart) {
        let marker = &appended.batch.header;
        if !marker.is_control() {
            return;
        }
        let Unverified { asked, behind } = &mut self.unverified;
        let waiting = (asked.iter_mut().map(|(_, pending)| pending))
            .chain(behind)
            .chain(&mut self.pending_produces)
            .chain(&mut self.long_checks);
        for part in waiting.flat_map(|pending| &mut pending.parts) {
            if part.stream == appended.stream
                && part.batch.header.producer_id == marker.producer_id
                && let Some(of) = &mut part.unverified
            {
                of.verification = Verification::Needed;
            }
        }
    }

    /// Handles the coordinator's response, if `token` is that of a verification. The request goes
    /// on, and later ones of its connection behind it.
    pub fn verified(&mut self, token: Token, result: Result<(), Doubt>, turn: &mut Turn) {
        let mut asked = self.unverified.asked.iter();
        let Some(place) = asked.position(|(own, _)| *own == token) else {
            return;
        };
        let Some((_, mut pending)) = self.unverified.asked.remove(place) else {
            return;
        };
        for mut part in std::mem::take(&mut pending.parts) {
            if let Some(of) = &mut part.unverified
                && let Verification::Requested(leader_epoch) = of.verification
            {
                if let Err(doubt) = result {
                    let error = doubt.error(part.batch.header.producer_epoch);
                    self.refuse(pending.reply, &part, error, turn.now.ticks);
                    continue;
                }
                of.verification = Verification::Confirmed(leader_epoch);
            }
            pending.parts.push_back(part);
        }
        let origin = pending.origin;
        let behind = std::mem::take(&mut self.unverified.behind);
        let (next, others) = behind.into_iter().partition(|it| it.origin == origin);
        self.unverified.behind = others;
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
