//! Lists, describes and aborts transactions.
//!
//! Coordinators report the transactions they know; `hanging` finds those that no coordinator knows.

mod hanging;

use std::collections::BTreeMap;

use super::Admin;
use crate::coordinator::KeyType;
use crate::{Coordinator, Failure, NEWEST, shown, text};
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::describe_transactions_response::TransactionState;
use thalweg_wire::messages::{
    DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest, TransactionalId,
};

pub use hanging::HANGING;

/// Thalweg's tagged field in DescribeTransactions that names the client of a transactional id.
pub const CLIENT_TAG: i32 = 10_000;
/// The transaction timeout that InitProducerId requires. The next producer with this id overrides
/// it.
const TIMEOUT_MS: i32 = 60_000;

/// The state of a transactional id, or a hanging transaction that has no id.
pub struct TransactionInfo {
    pub id: Option<String>,
    pub state: String,
    /// The client using the id. Empty unless the broker is Thalweg.
    pub client: String,
    pub producer: (i64, i16),
    pub timeout_ms: i32,
    /// The transaction's start time in milliseconds since the Unix epoch, if one has started.
    pub start_time_ms: Option<i64>,
    pub partitions: Vec<(String, i32)>,
    /// The first offset of a hanging transaction.
    pub start_offset: Option<i64>,
}

impl TransactionInfo {
    pub fn is_open(&self) -> bool {
        matches!(
            self.state.as_str(),
            "Ongoing" | "PrepareCommit" | "PrepareAbort" | HANGING
        )
    }

    /// Returns whether `later` describes this ongoing transaction, or its abort, which bumps the
    /// epoch once.
    fn is_continued_by(&self, later: &Self) -> bool {
        let (id, epoch) = self.producer;
        match later.state.as_str() {
            "Ongoing" => {
                later.producer == self.producer && later.start_time_ms == self.start_time_ms
            }
            "PrepareEpochFence" | "PrepareAbort" | "CompleteAbort" => {
                later.producer.0 == id && later.producer.1 <= epoch.saturating_add(1)
            }
            _ => false,
        }
    }
}

impl Admin {
    /// Returns all transactional ids, followed by the hanging transactions.
    pub fn list_transactions(&self) -> Result<Vec<TransactionInfo>, Failure> {
        // List open transactions both before and after querying the coordinators, so that one that
        // is just starting or ending is not mistaken for hanging.
        let open = hanging::open(self)?;
        let mut found = self.coordinated()?;
        let mut unknown = hanging::unknown(open, &found);
        if !unknown.is_empty() {
            let still_open = hanging::open(self)?;
            unknown.retain(|one| still_open.contains(one));
        }
        found.extend(unknown.into_iter().map(TransactionInfo::from));
        Ok(found)
    }

    pub fn describe_transaction(&self, id: &str) -> Result<TransactionInfo, Failure> {
        described(&mut self.coordinator(KeyType::Transaction, id)?, id)
    }

    /// Aborts the open transaction by sending InitProducerId, which also fences its producer.
    pub fn abort_transaction(&self, id: &str) -> Result<TransactionInfo, Failure> {
        let mut coordinator = self.coordinator(KeyType::Transaction, id)?;
        let found = described(&mut coordinator, id)?;
        if found.state != "Ongoing" {
            return Err(Failure::failed(format!(
                "{} has no transaction that could be aborted: its state is {}",
                shown(id),
                found.state
            )));
        }
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text(id))))
            .with_transaction_timeout_ms(TIMEOUT_MS);
        self.connector.with_retries(|| {
            // The request names no transaction, so a late retry would abort a newer one.
            if !found.is_continued_by(&described(&mut coordinator, id)?) {
                return Err(Failure::failed(format!(
                    "the transaction of {} has ended meanwhile, and may have been committed",
                    shown(id)
                )));
            }
            let reply = coordinator.call_once(&request, NEWEST, |reply| reply.error_code)?;
            self.check(reply.error_code, None, &shown(id))
        })?;
        Ok(found)
    }

    /// Returns the transactions known to any coordinator.
    fn coordinated(&self) -> Result<Vec<TransactionInfo>, Failure> {
        let request = ListTransactionsRequest::default();
        let mut found = BTreeMap::new();
        let connector = self.connector.clone();
        for result in connector.call_each(&self.servers, &request, |reply| reply.error_code)? {
            let (mut client, reply) = result?;
            let states = reply.transaction_states.into_iter();
            let ids: Vec<TransactionalId> = states.map(|it| it.transactional_id).collect();
            let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
            let (_, reply) = client.call(&request)?;
            // Skip ids that have expired or moved to another coordinator.
            let states = reply.transaction_states.into_iter();
            let states = states.filter(|it| it.error_code == 0).map(read);
            found.extend(states.map(|one| (one.id.clone(), one)));
        }
        Ok(found.into_values().collect())
    }
}

fn described(coordinator: &mut Coordinator, id: &str) -> Result<TransactionInfo, Failure> {
    let ids = vec![TransactionalId(text(id))];
    let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
    let reply = coordinator.call(&request, NEWEST, |reply| {
        let first = reply.transaction_states.first();
        first.map_or(0, |state| state.error_code)
    })?;
    let state = reply.transaction_states.into_iter().next();
    let unknown = ErrorCode::TransactionalIdNotFound.code();
    let Some(state) = state.filter(|state| state.error_code != unknown) else {
        return Err(Failure::not_found(format!(
            "transactional id {}; 'thalweg transaction list --all' shows the \
             existing ids",
            shown(id)
        )));
    };
    coordinator.check(state.error_code, None, &shown(id))?;
    Ok(read(state))
}

fn read(state: TransactionState) -> TransactionInfo {
    let client = state.unknown_tagged_fields.get(&CLIENT_TAG);
    let topics = state.topics.into_iter().flat_map(|topic| {
        let name = topic.topic.0.to_string();
        let partitions = topic.partitions.into_iter();
        partitions.map(move |partition| (name.clone(), partition))
    });
    let mut partitions: Vec<(String, i32)> = topics.collect();
    partitions.sort();
    TransactionInfo {
        id: Some(state.transactional_id.0.to_string()),
        state: state.transaction_state.to_string(),
        client: client.map_or_else(String::new, |it| String::from_utf8_lossy(it).into_owned()),
        producer: (state.producer_id.0, state.producer_epoch),
        timeout_ms: state.transaction_timeout_ms,
        start_time_ms: (state.transaction_start_time_ms >= 0)
            .then_some(state.transaction_start_time_ms),
        partitions,
        start_offset: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_abort_is_repeated_only_for_the_same_transaction() {
        let info = |state, epoch, start| {
            let state = TransactionState::default().with_transaction_state(text(state));
            let state = state.with_producer_epoch(epoch);
            read(state.with_transaction_start_time_ms(start))
        };
        for (later, expected) in [
            (info("Ongoing", 3, 10), true),
            (info("CompleteAbort", 4, -1), true),
            (info("Ongoing", 3, 11), false),
            (info("CompleteCommit", 3, 10), false),
            (info("Empty", 5, -1), false),
            (info("CompleteAbort", 5, -1), false),
        ] {
            assert_eq!(info("Ongoing", 3, 10).is_continued_by(&later), expected);
        }
    }
}
