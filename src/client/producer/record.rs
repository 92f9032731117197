//! A record to be produced.

use std::cell::Cell;

/// A header's name and its value, which may be null.
pub type Header = (String, Option<Vec<u8>>);

/// A record for `Producer::send`.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ProducerRecord {
    /// Identifies the record in error messages, after `ProducerConfig::record_noun`.
    pub number: u64,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<Header>,
    /// If `None`, the key's hash selects the partition, as in Kafka's default partitioner.
    pub partition: Option<i32>,
    /// Milliseconds since the Unix epoch. If `None`, the time of sending.
    pub timestamp_ms: Option<i64>,
    pub(super) written: Cell<Option<(i32, i64)>>,
}

impl ProducerRecord {
    pub fn new(number: u64, key: Option<Vec<u8>>, value: Option<Vec<u8>>) -> Self {
        Self {
            number,
            key,
            value,
            ..Self::default()
        }
    }

    /// Returns the partition and the offset, once the leader has reported them.
    pub fn written(&self) -> Option<(i32, i64)> {
        self.written.get()
    }
}
