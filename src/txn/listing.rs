//! DescribeTransactions and ListTransactions handling.

use super::coordinator::Transactions;
use super::error::TxnError;
use super::request::{Described, Filter, Id, Listed};
use super::transaction::Transaction;
use thalweg_base::WallMs;

impl Transactions {
    pub(super) fn described(&self, id: &Id) -> Result<Box<Described>, TxnError> {
        let entry = self.entries.get(id).ok_or(TxnError::NotFound)?;
        let txn = entry.transaction.as_ref().ok_or(TxnError::NotFound)?;
        Ok(Box::new(Described {
            state: txn.state,
            producer: txn.producer,
            timeout_ms: txn.timeout_ms,
            since: txn.since,
            places: txn.partitions.iter().cloned().collect(),
            client: txn.client.clone(),
        }))
    }

    pub(super) fn listed(&self, filter: &Filter, now: WallMs) -> Vec<Listed> {
        let lasts = |txn: &Transaction, span: i64| {
            let since = txn.since;
            since.is_some_and(|since| now.0.saturating_sub(since.0) > span)
        };
        let all = self.entries.iter();
        let listed = all.filter_map(|(id, entry)| {
            let txn = entry.transaction.as_ref()?;
            let is_wanted = (filter.states.is_empty() || filter.states.contains(&txn.state))
                && (filter.producers.is_empty() || filter.producers.contains(&txn.producer.id))
                && filter.longer_than_ms.is_none_or(|span| lasts(txn, span));
            is_wanted.then(|| Listed {
                id: id.clone(),
                producer: txn.producer.id,
                state: txn.state,
            })
        });
        listed.collect()
    }
}
