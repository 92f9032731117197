//! Dispatches a request to its `Transaction` state transition, and builds the response.

use super::error::TxnError;
use super::request::{EpochPolicy, TxnRequest, TxnResponse};
use super::transaction::{Transaction, Transition};
use thalweg_base::WallMs;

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
            next.last_id = txn.producer.id;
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
