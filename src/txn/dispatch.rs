//! Dispatches a request to its `Transaction` state transition, and builds the response.

use super::error::TxnError;
use super::request::{EpochPolicy, Producer, TxnRequest, TxnResponse};
use super::transaction::{Transaction, Transition};
use thalweg_base::WallMs;
use thalweg_base::random::Random;

/// The number of epochs among which `transition_after_load` chooses.
const EPOCH_CHOICES: u64 = 1_024;

/// Returns the transition for a transactional id that has no record yet.
pub(super) fn initial_transition(
    request: &TxnRequest,
    now: WallMs,
) -> Result<Transition, TxnError> {
    match request {
        TxnRequest::Begin(request) => Ok(Transition::To(Transaction::new(request, now))),
        _ => Err(TxnError::InvalidMapping),
    }
}

pub(super) fn next_transition(
    txn: &Transaction,
    request: &TxnRequest,
    now: WallMs,
) -> Result<Transition, TxnError> {
    match request {
        TxnRequest::Begin(request) => txn.init_producer_id(request, now),
        TxnRequest::Add {
            producer, places, ..
        } => txn.add(*producer, places, now),
        TxnRequest::Verify {
            producer, place, ..
        } => txn.verify(*producer, place),
        TxnRequest::End {
            producer,
            commits,
            then,
            ..
        } => match then {
            EpochPolicy::SameEpoch => txn.end(*producer, *commits, now),
            EpochPolicy::NextEpoch { fresh } => txn.end_and_bump(*producer, *commits, *fresh, now),
        },
        TxnRequest::Describe { .. } | TxnRequest::List(_) => Ok(Transition::Unchanged),
    }
}

/// Like `next_transition`, until the first new producer after the log was loaded. Nothing shows
/// whether the volume was rolled back, in which case a running producer may have the next epoch.
/// So the new one gets a random later epoch, which fences the other. It keeps the producer id.
pub(super) fn transition_after_load(
    txn: &Transaction,
    request: &TxnRequest,
    now: WallMs,
) -> Result<Transition, TxnError> {
    match (request, next_transition(txn, request, now)?) {
        (TxnRequest::Begin(init), Transition::To(mut next))
            if next.has_new_producer() && next.producer.id == txn.producer.id =>
        {
            // Two continuations of a backup allocate different producer ids.
            let skipped = Random::with_seed(init.fresh.unsigned_abs()).below(EPOCH_CHOICES) as i16;
            next.producer.epoch = next.producer.epoch.saturating_add(skipped);
            match next.producer.epoch <= Producer::EPOCH_MAX {
                true => Ok(Transition::To(next)),
                false => transition_after_loss(txn, request, now),
            }
        }
        (_, transition) => Ok(transition),
    }
}

/// Like `next_transition`, for a producer id whose later epochs the log may have lost. A new
/// producer gets a new id, because in a used epoch its batches would be acknowledged as duplicates.
pub(super) fn transition_after_loss(
    txn: &Transaction,
    request: &TxnRequest,
    now: WallMs,
) -> Result<Transition, TxnError> {
    match (request, next_transition(txn, request, now)?) {
        (TxnRequest::Begin(request), Transition::To(_)) if request.known.is_none() => {
            let mut next = Transaction::new(request, now);
            // Flink stops aborting old transactions at the first id whose epoch is 0, as unused.
            next.producer.epoch += 1;
            Ok(Transition::To(next))
        }
        (_, transition) => Ok(transition),
    }
}

/// Builds the response to a successful request.
pub(super) fn success_response(request: &TxnRequest, txn: &Transaction) -> TxnResponse {
    match request {
        TxnRequest::Begin(_) => TxnResponse::Begun(Ok(txn.producer)),
        TxnRequest::End { .. } => TxnResponse::Ended(Ok(txn.next_producer())),
        _ => TxnResponse::Done(Ok(())),
    }
}
