//! Answers DescribeTransactions and ListTransactions.

use super::ask::{Described, Filter, Id, Listed};
use super::coordinator::Transactions;
use super::error::TxnError;
use super::transaction::Transaction;
use crate::base::WallMs;

impl Transactions {
    pub(super) fn described(&self, id: &Id) -> Result<Box<Described>, TxnError> {
        let entry = self.entries.get(id).ok_or(TxnError::NotFound)?;
        let known = entry.transaction.as_ref().ok_or(TxnError::NotFound)?;
        Ok(Box::new(Described {
            state: known.state,
            producer: known.producer,
            timeout_ms: known.timeout_ms,
            since: known.since,
            places: known.places.iter().cloned().collect(),
            client: known.client.clone(),
        }))
    }

    pub(super) fn listed(&self, filter: &Filter, now: WallMs) -> Vec<Listed> {
        let lasts = |known: &Transaction, span: i64| {
            let since = known.since;
            since.is_some_and(|since| now.0.saturating_sub(since.0) > span)
        };
        let all = self.entries.iter();
        let listed = all.filter_map(|(id, entry)| {
            let known = entry.transaction.as_ref()?;
            let is_wanted = (filter.states.is_empty() || filter.states.contains(&known.state))
                && (filter.producers.is_empty() || filter.producers.contains(&known.producer.id))
                && filter.longer_than_ms.is_none_or(|span| lasts(known, span));
            is_wanted.then(|| Listed {
                id: id.clone(),
                producer: known.producer.id,
                state: known.state,
            })
        });
        listed.collect()
    }
}
