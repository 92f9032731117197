//! Applies the rule of `Transaction` that belongs to a request, and builds the response.

use super::ask::{Answer, Ask, Then};
use super::error::TxnError;
use super::transaction::{Transaction, Verdict};
use crate::base::WallMs;

/// What an id without any record becomes.
pub(super) fn first(ask: &Ask, now: WallMs) -> Result<Verdict, TxnError> {
    match ask {
        Ask::Begin(ask) => Ok(Verdict::Becomes(Transaction::new(ask, now))),
        _ => Err(TxnError::InvalidMapping),
    }
}

pub(super) fn judge(known: &Transaction, ask: &Ask, now: WallMs) -> Result<Verdict, TxnError> {
    match ask {
        Ask::Begin(ask) => known.begin(ask, now),
        Ask::Add {
            producer, places, ..
        } => known.add(*producer, places, now),
        Ask::Verify {
            producer, place, ..
        } => known.verify(*producer, place),
        Ask::End {
            producer,
            commits,
            then,
            ..
        } => match then {
            Then::SameEpoch => known.end(*producer, *commits, now),
            Then::NextEpoch { fresh } => known.end_and_renew(*producer, *commits, *fresh, now),
        },
        Ask::Describe { .. } | Ask::List(_) => Ok(Verdict::Known),
    }
}

/// The answer to who got what it asked for.
pub(super) fn accepted(ask: &Ask, own: &Transaction) -> Answer {
    match ask {
        Ask::Begin(_) => Answer::Begun(Ok(own.producer)),
        Ask::End { .. } => Answer::Ended(Ok(own.successor())),
        _ => Answer::Done(Ok(())),
    }
}
