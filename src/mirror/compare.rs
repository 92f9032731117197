//! Compares a range of one partition on both sides.
//!
//! The sides apply retention and compaction at different times. So one may lack what lies below its
//! log start, and the records that compaction may remove (see `keys`). What both have must be
//! equal.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::batches::{Batch, Reader};
use crate::client::Route;
use crate::keys::{ExtraValues, KeyShare};
use crate::network::Side;
use crate::partitions::{Bound, offset_of};
use crate::tasks::Context;
use thalweg_base::failure::Failure;
use thalweg_wire::batch::Record;

/// The most passes over a partition with many keys, which covers about 30 million of them.
const PASSES_MAX: u32 = 32;

/// One partition on both sides.
#[derive(Clone, Debug)]
pub struct Pair {
    pub source: Route,
    pub target: Route,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Difference {
    /// The sides have different records at this offset.
    Records(i64),
    /// Only this side has a record at the offset, and compaction does not explain that.
    OnlyOn(Side, i64),
}

/// What was compared, and the first difference.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    pub difference: Option<Difference>,
    /// The records that are equal on both sides.
    pub equal: u64,
    /// The records that one side has removed by compaction.
    pub compacted: u64,
    /// The offset of the first of those that the source still has.
    pub compacted_on_target: Option<i64>,
    /// The records of the target that lie below the source's log start.
    pub deleted_on_source: u64,
    /// The records of the source that lie below the target's log start.
    pub deleted_on_target: u64,
    /// The newest timestamp among those.
    pub newest_deleted_ms: i64,
    /// Whether the last record of the target so far is one that the source has compacted away.
    pub ends_unmatched: bool,
    /// Whether there were too many keys to check that compaction explains all of `compacted`.
    pub is_incomplete: bool,
}

/// The decisions of a comparison, which gets the batches of both sides in the order of offsets.
#[derive(Debug)]
pub struct Comparison {
    is_compacted: bool,
    /// The extra values of the source and of the target, if keys are checked.
    extra: Option<[ExtraValues; 2]>,
    /// The end of the last batch of either side.
    end: i64,
    pub outcome: Outcome,
}

/// The batches that both sides have at one offset, and their log start offsets.
pub struct Step {
    pub batches: [Option<Batch>; 2],
    pub log_starts: [i64; 2],
}

/// Reads both sides in the order of offsets.
pub struct Readers<'a> {
    context: Context<'a>,
    sides: [Reader<'a>; 2],
    /// See `Scope::retained_ms`.
    retained_ms: Option<i64>,
}

const SIDES: [Side; 2] = [Side::Source, Side::Target];

impl<'a> Readers<'a> {
    pub fn new(context: Context<'a>, pair: &Pair, offsets: Range<i64>, rate: Option<u64>) -> Self {
        let sides = [&pair.source, &pair.target].map(|route| {
            let mut reader = Reader::new(context, route.clone(), offsets.clone());
            reader.rate = rate;
            reader
        });
        Self {
            context,
            sides,
            retained_ms: None,
        }
    }

    pub async fn next(&mut self) -> Result<Option<Step>, Failure> {
        for reader in &mut self.sides {
            reader.fill().await?;
        }
        let heads = self.sides.iter().filter_map(Reader::peek);
        let Some(start) = heads.map(Batch::start).min() else {
            return Ok(None);
        };
        let batches = self.sides.each_mut().map(|reader| {
            let is_next = reader.peek().is_some_and(|it| it.start() == start);
            is_next.then(|| reader.pop()).flatten()
        });
        let mut log_starts = self.sides.each_ref().map(|reader| reader.log_start);
        if let (Some(batch), Some(retained_ms)) = (&batches[0], self.retained_ms)
            && self
                .context
                .net
                .wall_ms()
                .saturating_sub(batch.header.max_timestamp)
                < retained_ms
        {
            log_starts[1] = log_starts[1].min(log_starts[0]);
        }
        Ok(Some(Step {
            batches,
            log_starts,
        }))
    }
}

impl Comparison {
    /// Creates a comparison. With `keys`, it checks that compaction explains what it tolerates.
    pub fn new(is_compacted: bool, keys: Option<KeyShare>) -> Self {
        Self {
            is_compacted,
            extra: keys.map(|share| SIDES.map(|_| ExtraValues::new(share))),
            end: 0,
            outcome: Outcome::default(),
        }
    }

    /// Creates a comparison that finds a truncation. It tolerates gaps under any `cleanup.policy`,
    /// which may have changed. A truncated log has other batches at the same offsets instead.
    pub fn for_truncation() -> Self {
        Self::new(true, None)
    }

    pub fn on_step(&mut self, step: &Step) {
        if let Some(batch) = step.batches.iter().flatten().next() {
            // Compaction never moves the bounds of a batch.
            if batch.start() < std::mem::replace(&mut self.end, batch.end()) {
                return self.differ(Difference::Records(batch.start()));
            }
        }
        let needs_keys = self.extra.iter().flatten().any(|it| !it.is_empty());
        if let [Some(source), Some(target)] = &step.batches {
            let kind = |it: &Batch| (it.header.is_transactional(), it.header.is_control());
            let is_same_transaction = kind(source) == kind(target)
                && (!kind(source).0 || source.header.producer_id == target.header.producer_id);
            if source.end() != target.end() || !is_same_transaction {
                return self.differ(Difference::Records(source.start()));
            }
            let is_retained = step.log_starts.iter().all(|it| *it <= source.start());
            if source.equals(target) && (is_retained && !needs_keys || source.records().is_none()) {
                self.outcome.equal += source.header.count as u64;
                self.outcome.ends_unmatched = false;
                return;
            }
        }
        let mut by_offset = BTreeMap::<i64, [Option<Record>; 2]>::new();
        for (side, batch) in step.batches.iter().enumerate() {
            let Some(batch) = batch else { continue };
            if step.batches[1 - side].is_none() && batch.end() <= step.log_starts[1 - side] {
                self.note_deleted(side, batch.header.count as u64, batch.header.max_timestamp);
                continue;
            }
            let Some(records) = batch.records() else {
                return self.differ(Difference::Records(batch.start()));
            };
            for record in records
                .into_iter()
                .filter(|it| it.offset >= step.log_starts[side])
            {
                let offset = record.offset;
                by_offset.entry(offset).or_default()[side] = Some(record);
            }
        }
        for (offset, records) in by_offset {
            self.on_records(step, offset, &records);
        }
        for (extra, batch) in self.extra.iter_mut().flatten().zip(&step.batches) {
            batch.iter().for_each(|batch| extra.on_batch(batch));
        }
    }

    fn on_records(&mut self, step: &Step, offset: i64, records: &[Option<Record>; 2]) {
        let mut is_extra = false;
        match records {
            [Some(source), Some(target)] if source == target => {
                self.outcome.equal += 1;
                self.outcome.ends_unmatched = false;
            }
            [Some(_), Some(_)] | [None, None] => return self.differ(Difference::Records(offset)),
            [Some(record), None] | [None, Some(record)] => {
                let side = usize::from(records[0].is_none());
                if offset < step.log_starts[1 - side] {
                    self.note_deleted(side, 1, record.timestamp);
                } else if self.is_compacted {
                    is_extra = true;
                    self.outcome.compacted += 1;
                    match SIDES[side] {
                        Side::Source => _ = self.outcome.compacted_on_target.get_or_insert(offset),
                        Side::Target => self.outcome.ends_unmatched = true,
                    }
                } else {
                    return self.differ(Difference::OnlyOn(SIDES[side], offset));
                }
            }
        }
        for (side, extra) in self.extra.iter_mut().flatten().enumerate() {
            if let Some((batch, record)) = step.batches[side].as_ref().zip(records[side].as_ref()) {
                extra.on_record(batch, record, is_extra);
            }
        }
    }

    /// Counts records of one side that lie below the log start of the other.
    fn note_deleted(&mut self, side: usize, count: u64, timestamp: i64) {
        let outcome = &mut self.outcome;
        if SIDES[side] == Side::Target {
            outcome.deleted_on_source += count;
        } else {
            outcome.deleted_on_target += count;
            outcome.newest_deleted_ms = outcome.newest_deleted_ms.max(timestamp);
        }
    }

    fn differ(&mut self, difference: Difference) {
        self.outcome.difference.get_or_insert(difference);
    }

    /// Returns the offsets below `end` at which each side has a value that nothing explains.
    pub fn unexplained(&self, end: i64) -> [Vec<i64>; 2] {
        let extra = self.extra.as_ref();
        extra.map_or_else(Default::default, |it| {
            it.each_ref().map(|it| it.offsets_below(end))
        })
    }

    fn has_overflowed(&self) -> bool {
        self.extra.iter().flatten().any(|it| it.has_overflowed)
    }

    pub async fn read(&mut self, readers: &mut Readers<'_>) -> Result<(), Failure> {
        while self.outcome.difference.is_none()
            && let Some(step) = readers.next().await?
        {
            self.on_step(&step);
        }
        Ok(())
    }
}

/// What to compare in a whole partition.
#[derive(Clone, Copy, Debug)]
pub struct Scope {
    /// An offset that both sides have reached.
    pub end: i64,
    pub is_compacted: bool,
    /// Whether the source's later records are copied too, so that they may explain a value.
    pub is_growing: bool,
    pub rate: Option<u64>,
    /// The age below which compaction must explain a record that the target lacks, even below its
    /// log start. Retention moves that past the offsets which compaction has emptied.
    pub retained_ms: Option<i64>,
}

/// Compares all records of a partition, in several passes if it has many keys.
pub async fn compare_all(
    context: Context<'_>,
    pair: &Pair,
    scope: Scope,
) -> Result<Outcome, Failure> {
    let mut share = KeyShare::ALL;
    loop {
        let outcome = compare_keys(context, pair, scope, share).await?;
        share = match outcome.is_incomplete {
            _ if outcome.difference.is_some() => return Ok(outcome),
            true if share.count < PASSES_MAX => KeyShare {
                index: 0,
                count: share.count * 2,
            },
            false if share.index + 1 < share.count => KeyShare {
                index: share.index + 1,
                ..share
            },
            _ => return Ok(outcome),
        };
    }
}

async fn compare_keys(
    context: Context<'_>,
    pair: &Pair,
    scope: Scope,
    share: KeyShare,
) -> Result<Outcome, Failure> {
    let mut comparison = Comparison::new(scope.is_compacted, scope.is_compacted.then_some(share));
    let mut readers = Readers::new(context, pair, 0..scope.end, scope.rate);
    readers.retained_ms = scope.retained_ms;
    comparison.read(&mut readers).await?;
    let is_explained = comparison.unexplained(scope.end).iter().all(Vec::is_empty);
    if !is_explained && scope.is_growing {
        // A side may have compacted with records that were written during the comparison.
        let end = offset_of(&context, &pair.source, Bound::HighWatermark).await?;
        readers
            .sides
            .iter_mut()
            .for_each(|it| it.end = it.end.max(end));
        comparison.read(&mut readers).await?;
    }
    comparison.outcome.is_incomplete = comparison.has_overflowed();
    if comparison.outcome.difference.is_some() || comparison.outcome.is_incomplete {
        return Ok(comparison.outcome);
    }
    let routes = [&pair.source, &pair.target];
    for (side, offsets) in comparison.unexplained(scope.end).iter().enumerate() {
        // The other side's log start explains a value too, if it has moved past it meanwhile.
        let start = match offsets.is_empty() {
            true => continue,
            false if SIDES[side] == Side::Source && scope.retained_ms.is_some() => 0,
            false => offset_of(&context, routes[1 - side], Bound::LogStart).await?,
        };
        let offsets = &offsets[offsets.partition_point(|it| *it < start)..];
        if let Some(offset) = first_present(context, routes[side], offsets).await? {
            comparison.differ(Difference::OnlyOn(SIDES[side], offset));
        }
    }
    Ok(comparison.outcome)
}

/// Returns the first of `offsets` that still has a record. A side may have removed a value and its
/// tombstone since the value was read.
async fn first_present(
    context: Context<'_>,
    route: &Route,
    offsets: &[i64],
) -> Result<Option<i64>, Failure> {
    let (Some(first), Some(last)) = (offsets.first(), offsets.last()) else {
        return Ok(None);
    };
    let mut reader = Reader::new(context, route.clone(), *first..last + 1);
    while let Some(batch) = reader.next().await? {
        let mut present = batch.records().into_iter().flatten().map(|it| it.offset);
        let is_wanted = |it: &i64| *it >= reader.log_start && offsets.binary_search(it).is_ok();
        if let Some(offset) = present.find(is_wanted) {
            return Ok(Some(offset));
        }
    }
    Ok(None)
}

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Records(offset) => write!(f, "the records at offset {offset} differ"),
            Self::OnlyOn(side, offset) => {
                write!(f, "only {side} has the record at offset {offset}")
            }
        }
    }
}

#[cfg(test)]
mod tests;
