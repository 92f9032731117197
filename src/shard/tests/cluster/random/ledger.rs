//! What clients have sent and what they were told, to compare with what is read.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::cluster::Uuid;
use crate::wire::batch::{BatchBuilder, NewRecord};

/// Every value begins with this and with its record's number, as `DIGITS` decimal digits.
pub const VALUE_PREFIX: &[u8] = b"<record ";
const DIGITS: usize = 7;

/// A partition. A topic that is created again has another id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionId {
    pub topic: Uuid,
    pub index: i32,
}

/// The index of a record in `Ledger::records`. A producer sends its records in this order.
pub type RecordId = usize;

#[derive(Clone, Debug)]
pub struct Record {
    pub partition: PartitionId,
    pub producer: usize,
    /// The index in `Ledger::transactions`.
    pub transaction: Option<usize>,
    /// The offset at which it was acknowledged, or the lowest possible one if it was not told.
    pub acknowledged: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transaction {
    /// No commit was requested: its records must never be read as committed.
    NotCommitted,
    /// A commit was requested and not confirmed: all of its records count, or none.
    CommitRequested,
    Committed,
}

#[derive(Debug, Default)]
pub struct Partition {
    pub topic: String,
    pub is_compacted: bool,
    /// A deletion of the topic was requested, so nothing is promised of it any more.
    pub may_be_deleted: bool,
    /// Every record that was acknowledged or read, by offset.
    pub records: BTreeMap<i64, RecordId>,
    /// The highest offset below which a DeleteRecords was requested, and confirmed.
    pub deletion_requested: i64,
    pub deletion_confirmed: i64,
}

#[derive(Debug, Default)]
pub struct Ledger {
    pub partitions: BTreeMap<PartitionId, Partition>,
    pub records: Vec<Record>,
    pub transactions: Vec<Transaction>,
}

impl Ledger {
    /// The partitions of which no deletion was requested.
    pub fn live(&self) -> Vec<PartitionId> {
        let all = self.partitions.iter();
        let live = all.filter(|(_, partition)| !partition.may_be_deleted);
        live.map(|(id, _)| *id).collect()
    }

    pub fn is_live(&self, id: PartitionId) -> bool {
        !self.partitions[&id].may_be_deleted
    }

    /// The partition as Kafka's tools name it.
    pub fn name(&self, id: PartitionId) -> String {
        format!("{}-{}", self.partitions[&id].topic, id.index)
    }
}

/// The key of a record. There are few, so that compaction has work.
pub fn key_of(record: RecordId) -> u8 {
    (record % 5) as u8
}

/// The bytes with which the value of a record begins.
pub fn label_of(record: RecordId) -> Vec<u8> {
    [VALUE_PREFIX, format!("{record:0DIGITS$}").as_bytes()].concat()
}

/// The record whose value begins with these bytes.
pub fn record_in(value: &[u8]) -> Option<RecordId> {
    let digits = value.strip_prefix(VALUE_PREFIX)?.get(..DIGITS)?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// Completes a batch with these records, each with the size of its value.
pub fn batch_of(mut builder: BatchBuilder, records: &[(RecordId, usize)]) -> Bytes {
    for (record, bytes) in records {
        let mut value = label_of(*record);
        value.resize(value.len().max(*bytes), b'.');
        builder.push(NewRecord {
            timestamp: 1_760_000_000_000,
            key: Some(&[key_of(*record)]),
            value: Some(&value),
            headers: &[],
        });
    }
    builder.build()
}
