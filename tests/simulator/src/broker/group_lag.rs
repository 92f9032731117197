//! Reads the lag of groups from a broker's reports.

use super::*;
use thalweg_base::activity::GroupActivity;

/// The time within which a lag must be right.
pub const ACCURATE_WITHIN: Span = Span::seconds(6);

/// The timestamp of `batch_of`.
pub const TIME: i64 = 1_760_000_000_000;

/// A topic, its lag in records, and the oldest timestamp less `TIME`.
pub type Lag<'a> = (&'a str, u64, Option<i64>);

pub fn lags(group: &GroupActivity) -> Vec<Lag<'_>> {
    let lags = group.lags.iter();
    lags.map(|it| (&*it.topic, it.records, it.oldest.map(|time| time.0 - TIME)))
        .collect()
}

/// Builds a Produce request of one record, with a timestamp relative to `TIME`.
pub fn record_at(topic: &str, partition: i32, time: i64) -> ProduceRequest {
    let batch = BatchBuilder::new().value(TIME + time, b"a value").build();
    produce_of(topic, partition, -1, batch)
}
