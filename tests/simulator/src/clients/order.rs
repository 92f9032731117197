//! Checks the order of all records that clients have seen in one partition.

use std::collections::BTreeMap;

use thalweg_base::Ticks;

/// A record at its offset. The ids of one `lane` grow in the order in which they were sent.
#[derive(Clone, Copy, Debug)]
pub struct Placed<Id, Lane> {
    pub offset: i64,
    pub id: Id,
    /// What keeps the record in order with others: an idempotent producer, or a connection.
    pub lane: Option<Lane>,
    /// A time at which the record had not been sent yet.
    pub created: Ticks,
    pub acknowledged: Option<Ticks>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disorder {
    /// The record is also at a lower offset.
    Duplicate,
    /// The record follows one that its lane has sent later.
    ProducerOrder,
    /// The record follows one that was created after it was acknowledged.
    RealTimeOrder,
}

/// Returns each violation with the offsets of its two records. `log` is sorted by offset.
pub fn violations<Id: Copy + Ord, Lane: Ord>(
    log: impl IntoIterator<Item = Placed<Id, Lane>>,
) -> Vec<(Disorder, i64, i64)> {
    let (mut offsets, mut last, mut found) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    let mut newest: Option<(Ticks, i64)> = None;
    for record in log {
        let offset = record.offset;
        if let Some(earlier) = offsets.insert(record.id, offset) {
            found.push((Disorder::Duplicate, earlier, offset));
            continue;
        }
        let before = (record.lane).and_then(|lane| last.insert(lane, (record.id, offset)));
        if let Some((_, earlier)) = before.filter(|(id, _)| *id > record.id) {
            found.push((Disorder::ProducerOrder, earlier, offset));
        }
        let is_later = |it: &(Ticks, i64)| record.acknowledged.is_some_and(|at| at < it.0);
        if let Some((_, earlier)) = newest.filter(is_later) {
            found.push((Disorder::RealTimeOrder, earlier, offset));
        }
        newest = newest.max(Some((record.created, offset)));
    }
    found
}
