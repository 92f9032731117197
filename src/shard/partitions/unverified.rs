//! Batches of transactions that wait until a coordinator has said that they belong to one
//! (KIP-890).
//!
//! One that comes when its transaction has ended would open another that nobody ends, and consumers
//! of committed records would wait for it for ever. The first batch in each partition is asked
//! about; later ones belong to what is open there. Of newer clients the coordinator is asked to add
//! the partitions, all those of a request together, as each answer costs a write.
//!
//! If no coordinator answers, the batch is turned away and comes again, and so it is while too few
//! replicas are in sync. Those that were sent behind it must not be appended before: it would be
//! out of order for ever.

use std::collections::VecDeque;

use crate::base::limits::TURNED_AWAY_MAX;
use crate::journal::StreamId;
use crate::log::LogError;
use crate::shard::message::{Message, ProducePart, TxnMessage};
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
    /// The first batch of each producer and partition that was turned away: its sequence. The
    /// oldest comes first. Those of newer clients are not here: see `first_sequence`.
    turned_away: VecDeque<(StreamId, Producer, i32)>,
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

    /// The sequence with which the producer, or its transaction, begins here, if that is known.
    fn first_sequence(&self, part: &ProducePart) -> Option<i32> {
        match &part.unverified {
            // Each of its transactions has an epoch of its own.
            Some(of) if of.joins => Some(0),
            _ => Some(self.turned_away[self.find(part)?].2),
        }
    }

    fn find(&self, part: &ProducePart) -> Option<usize> {
        let mut all = self.turned_away.iter();
        all.position(|(stream, own, _)| (*stream, *own) == (part.stream, producer_of(part)))
    }

    /// Those behind this batch have to wait until it comes again.
    fn turn_away(&mut self, part: &ProducePart) {
        if self.first_sequence(part).is_some() {
            return;
        }
        if self.turned_away.len() == TURNED_AWAY_MAX {
            self.turned_away.pop_front();
        }
        let sequence = part.batch.header.base_sequence;
        (self.turned_away).push_back((part.stream, producer_of(part), sequence));
    }

    fn let_in(&mut self, part: &ProducePart) {
        if let Some(place) = self.find(part) {
            self.turned_away.remove(place);
        }
    }

    /// All of them, in order.
    pub fn take(&mut self) -> impl Iterator<Item = PendingProduce> {
        let asked = std::mem::take(&mut self.asked);
        let behind = std::mem::take(&mut self.behind);
        asked.into_iter().map(|(_, it)| it).chain(behind)
    }
}

impl Owner {
    /// Whether a coordinator is to be asked before the batch is appended.
    pub(super) fn is_in_doubt(&self, part: &ProducePart) -> bool {
        let header = &part.batch.header;
        let (producer, epoch) = (header.producer_id, header.producer_epoch);
        part.unverified.is_some()
            && !(self.partitions).is_in_transaction(part.stream, producer, epoch)
    }

    /// Whether the partition would take the batch, though one before it is still to come.
    fn may_pass(&self, part: &ProducePart) -> bool {
        let Producer { id, epoch } = producer_of(part);
        match &part.unverified {
            Some(_) => self.is_in_doubt(part),
            None if self.unverified.turned_away.is_empty() || id < 0 => false,
            None => !self.partitions.knows_producer(part.stream, id, epoch),
        }
    }

    /// The error of such a batch. Who was shut out is to hear that instead.
    fn passes_another(&self, part: &ProducePart) -> Option<LogError> {
        if !self.may_pass(part) {
            return None;
        }
        let Producer { id, epoch } = producer_of(part);
        let expected = self.unverified.first_sequence(part)?;
        let found = part.batch.header.base_sequence;
        let passes = found > expected && !self.partitions.is_fenced(part.stream, id, epoch);
        let error = LogError::OutOfOrderSequence { expected, found };
        passes.then(|| self.unless_unsure(error, part.stream))
    }

    /// Why a batch is not even looked at. `hindrance`: the partition can take none now.
    pub(super) fn refusal(
        &mut self,
        part: &ProducePart,
        hindrance: Option<LogError>,
    ) -> Option<LogError> {
        let Producer { id, epoch } = producer_of(part);
        if hindrance.is_some() {
            if id >= 0 && !self.partitions.knows_producer(part.stream, id, epoch) {
                self.unverified.turn_away(part);
            }
            return hindrance;
        }
        let refused = self.passes_another(part);
        if refused.is_none() && part.unverified.is_none() && self.may_pass(part) {
            self.unverified.let_in(part);
        }
        refused
    }

    /// Whether the part is asked about together with others of its producer.
    fn may_join(&self, part: &ProducePart, producer: Producer) -> bool {
        let of = part.unverified.as_ref();
        of.is_some_and(|of| of.joins)
            && producer_of(part) == producer
            && self.passes_another(part).is_none()
    }

    /// Asks about the first batch of a request, which waits meanwhile.
    pub(super) fn ask_about(&mut self, pending: PendingProduce, turn: &mut Turn) {
        let first = pending.parts.front();
        let Some((part, of)) = first.and_then(|part| Some((part, part.unverified.as_ref()?)))
        else {
            return;
        };
        let (id, producer) = (of.id.clone(), producer_of(part));
        let ask = match of.joins {
            true => {
                let parts = pending.parts.iter();
                let joining =
                    parts.filter(|it| self.may_join(it, producer) && self.is_in_doubt(it));
                let places = joining.filter_map(|it| Some(it.unverified.as_ref()?.place.clone()));
                let places = places.collect();
                Ask::Add {
                    id,
                    producer,
                    places,
                }
            }
            false => Ask::Verify {
                id,
                producer,
                place: of.place.clone(),
            },
        };
        let token = turn.next_token();
        let ask = Box::new(ask);
        turn.tell(turn.own, Message::Txn(TxnMessage::Verify { token, ask }));
        self.unverified.asked.push_back((token, pending));
    }

    /// The coordinator has answered, if `token` is that of such a question. The request goes on,
    /// and later ones of its connection behind it.
    pub fn verified(&mut self, token: Token, result: Result<(), Doubt>, turn: &mut Turn) {
        let mut asked = self.unverified.asked.iter();
        let Some(place) = asked.position(|(own, _)| *own == token) else {
            return;
        };
        let Some((_, mut pending)) = self.unverified.asked.remove(place) else {
            return;
        };
        let producer = pending.parts.front().map(producer_of);
        let mut is_first = true;
        let parts = std::mem::take(&mut pending.parts);
        for mut part in parts {
            let is_meant = producer.is_some_and(|producer| self.may_join(&part, producer));
            if !(std::mem::take(&mut is_first) || is_meant) {
                pending.parts.push_back(part);
                continue;
            }
            match result {
                Ok(()) => {
                    self.unverified.let_in(&part);
                    part.unverified = None;
                    pending.parts.push_back(part);
                }
                Err(doubt) => {
                    if doubt == Doubt::NoAnswer {
                        self.unverified.turn_away(&part);
                    }
                    let error = doubt.error(part.batch.header.producer_epoch);
                    (self.acks).add(pending.reply, part.place, Err(error), false);
                }
            }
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
