//! The ledger: what clients sent and what was acknowledged, to compare with what is read.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::operator::TOPIC_PREFIX;
use thalweg_base::Ticks;
use thalweg_cluster::Uuid;
use thalweg_wire::batch::{BatchBuilder, NewRecord};

/// The prefix of every record value. The record id follows as `DIGITS` decimal digits.
pub const VALUE_PREFIX: &[u8] = b"<record ";
const DIGITS: usize = 7;

/// A partition's identity. A recreated topic has another topic id.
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
    /// The record's transaction, as an index into `Ledger::transactions`.
    pub transaction: Option<usize>,
    pub created: Ticks,
    /// The record's acknowledged offset, or the lowest possible one if the response had none.
    pub acknowledged: Option<i64>,
    pub acknowledged_at: Option<Ticks>,
}

impl Record {
    /// Creates a record that belongs to no transaction, and to none of the numbered producers.
    pub fn new(partition: PartitionId, created: Ticks) -> Self {
        Self {
            partition,
            producer: usize::MAX,
            transaction: None,
            created,
            acknowledged: None,
            acknowledged_at: None,
        }
    }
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
    /// Whether the topic's deletion was requested, which voids all guarantees for it.
    pub may_be_deleted: bool,
    /// Every record that was acknowledged or read, by offset.
    pub records: BTreeMap<i64, RecordId>,
    /// The highest offset of any DeleteRecords request, confirmed or not.
    pub deletion_requested: i64,
    pub deletion_confirmed: i64,
    /// The batches that a producer may resend, by their first record, each with the lowest offset
    /// at which it may have been appended.
    pub unacknowledged: BTreeMap<RecordId, i64>,
}

#[derive(Debug, Default)]
pub struct Ledger {
    pub partitions: BTreeMap<PartitionId, Partition>,
    pub records: Vec<Record>,
    pub transactions: Vec<Transaction>,
}

impl Ledger {
    /// Returns the workload's partitions, without those whose topic's deletion has been requested.
    pub fn live(&self) -> Vec<PartitionId> {
        let all = self.partitions.iter();
        let live = all.filter(|(_, it)| !it.may_be_deleted && !it.topic.starts_with(TOPIC_PREFIX));
        live.map(|(id, _)| *id).collect()
    }

    pub fn is_live(&self, id: PartitionId) -> bool {
        !self.partitions[&id].may_be_deleted
    }

    /// Notes that the batch that begins with `record` was sent.
    pub fn note_sent(&mut self, record: RecordId) {
        let partition = self.partition_of(record);
        let end = partition.records.last_key_value().map_or(0, |it| it.0 + 1);
        partition.unacknowledged.entry(record).or_insert(end);
    }

    /// Notes that the batch that begins with `record` will not be sent again.
    pub fn note_completed(&mut self, record: RecordId) {
        self.partition_of(record).unacknowledged.remove(&record);
    }

    fn partition_of(&mut self, record: RecordId) -> &mut Partition {
        let id = self.records[record].partition;
        self.partitions.get_mut(&id).expect("it is known")
    }

    /// Formats a partition as `topic-index`.
    pub fn name(&self, id: PartitionId) -> String {
        format!("{}-{}", self.partitions[&id].topic, id.index)
    }
}

/// Returns a record's key. There are few distinct keys, so that compaction has work.
pub fn key_of(record: RecordId) -> u8 {
    (record % 5) as u8
}

/// Returns the bytes with which a record's value starts.
pub fn label_of(record: RecordId) -> Vec<u8> {
    [VALUE_PREFIX, format!("{record:0DIGITS$}").as_bytes()].concat()
}

/// Parses the record id from the start of a value.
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
