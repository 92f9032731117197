//! Warnings about long-running transactions, which block `read_committed` consumers.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;

use super::request::{Id, TopicPartition};
use super::transaction::Transaction;
use thalweg_base::WallMs;

/// The age at which an open transaction is logged, once. Most end within a second.
pub(super) const WARN_AFTER_MS: i64 = 10_000;
/// The maximum number of partitions named in a log line.
const PARTITIONS_LOGGED: usize = 5;

/// A long-running transaction that holds back the last stable offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LongTransaction {
    pub id: Id,
    /// A description of the client that owns the transactional id.
    pub client: Arc<str>,
    pub producer: i64,
    pub since: WallMs,
    pub seconds: i64,
    /// The first few partitions of the transaction, formatted for the log.
    pub partitions: String,
    /// Whether the transaction has timed out and is being aborted.
    pub is_over: bool,
}

impl LongTransaction {
    pub(super) fn new(id: &Id, transaction: &Transaction, now: WallMs) -> Self {
        let since = transaction.since.unwrap_or(now);
        Self {
            id: id.clone(),
            client: transaction.client.clone(),
            producer: transaction.producer.id,
            since,
            seconds: now.0.saturating_sub(since.0) / 1_000,
            partitions: format_partitions(&transaction.partitions),
            is_over: transaction.is_timed_out(now),
        }
    }

    pub(super) fn start_time(&self) -> Timestamp {
        Timestamp::from_millisecond(self.since.0).unwrap_or_default()
    }

    pub(super) fn message(&self) -> &'static str {
        if self.is_over {
            "a transaction exceeded its timeout and is being aborted: it blocked \
                 read_committed consumers"
        } else {
            "a long-running transaction is blocking read_committed consumers: 'thalweg \
                 transaction abort' would end it"
        }
    }
}

fn format_partitions(partitions: &BTreeSet<TopicPartition>) -> String {
    let shown = partitions.iter().take(PARTITIONS_LOGGED);
    let shown = shown.map(|(topic, partition)| format!("{topic}-{partition}"));
    let mut shown: Vec<String> = shown.collect();
    if partitions.len() > PARTITIONS_LOGGED {
        shown.push(format!("{} more", partitions.len() - PARTITIONS_LOGGED));
    }
    shown.join(", ")
}
