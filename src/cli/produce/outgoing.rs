//! What the sender needs to know about a record.

use super::input::Line;
use thalweg_wire::batch::NewRecord;

/// A record to be sent: a line of input, or a record of the console's API.
pub trait Outgoing {
    /// Returns how a message refers to the record.
    fn name(&self) -> String;

    /// Returns the timestamp, key and value.
    fn record(&self, now_ms: i64) -> NewRecord<'_>;

    /// Returns the record's own headers, which follow those of `--header`.
    fn headers(&self) -> &[(String, Option<Vec<u8>>)] {
        &[]
    }

    /// Returns the partition, if the record chooses one.
    fn partition(&self) -> Option<i32> {
        None
    }

    /// Receives the offset, if the leader has reported it.
    fn on_acknowledged(&self, _partition: i32, _offset: i64) {}
}

impl Outgoing for Line {
    fn name(&self) -> String {
        format!("line {}", self.number)
    }

    fn record(&self, now_ms: i64) -> NewRecord<'_> {
        NewRecord {
            timestamp: now_ms,
            key: self.key.as_deref(),
            value: Some(&self.value),
            headers: &[],
        }
    }
}
