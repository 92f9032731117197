//! Compares a range of one partition on both sides.
//!
//! The sides apply retention and compaction at different times. So one may lack what lies below its
//! log start, and the records that compaction may remove (see `keys`). What both have must be
//! equal.

mod passes;

use std::collections::BTreeMap;
use std::ops::Range;

use crate::batches::{Batch, Reader};
use crate::client::Route;
use crate::gap_marker::GapMarker;
use crate::keys::{DeletedValues, KeyShare, LastRecords};
use crate::network::Side;
use crate::tasks::Context;
use thalweg_base::failure::Failure;
use thalweg_wire::batch::Record;

pub use passes::{Scope, compare_all};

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
    /// The value at this offset is live on the target, and has a tombstone on the source.
    Deleted(i64),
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
    /// The values that only the source has, and only the target, if keys are checked.
    extra: Option<[LastRecords; 2]>,
    /// The source's tombstones, if keys are checked.
    tombstones: Option<LastRecords>,
    /// Whether the target lacks one of those, or may have it in a transaction that it has aborted.
    may_lack_tombstone: bool,
    /// The end of the last batch of either side.
    end: i64,
    pub outcome: Outcome,
}

/// The batches that both sides have at one offset, and their log start offsets.
#[derive(Clone)]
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
            extra: keys.map(|share| SIDES.map(|_| LastRecords::new(share))),
            tombstones: keys.map(LastRecords::new),
            may_lack_tombstone: false,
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
        let is_shared = || matches!(&step.batches, [Some(old), Some(new)] if old.equals(new));
        let is_gap_marker = |it: &mut Batch| GapMarker::of(it).is_some() && !is_shared();
        let mut copied = step.clone();
        let [_, on_target] = copied
            .batches
            .each_mut()
            .map(|it| it.take_if(is_gap_marker));
        self.compare_batches(&copied);
        self.outcome.ends_unmatched |= on_target.is_some();
        self.may_lack_tombstone |= on_target.is_some();
        for (extra, batch) in self.extra.iter_mut().flatten().zip(&step.batches) {
            batch.iter().for_each(|batch| extra.on_batch(batch));
        }
        if let (Some(tombstones), Some(batch)) = (&mut self.tombstones, &step.batches[0]) {
            for record in batch.records().into_iter().flatten() {
                tombstones.on_record(batch, &record, record.value.is_none());
            }
            tombstones.on_batch(batch);
        }
    }

    fn compare_batches(&mut self, step: &Step) {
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
                    is_extra = record.value.is_some();
                    self.may_lack_tombstone |= !is_extra && SIDES[side] == Side::Source;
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

    /// Returns a search that needs the target's log once more, unless that has all tombstones.
    pub fn deleted_values(&self) -> Option<DeletedValues<'_>> {
        let tombstones = self.tombstones.as_ref().filter(|it| !it.is_empty());
        tombstones
            .filter(|_| self.may_lack_tombstone)
            .map(DeletedValues::new)
    }

    fn has_overflowed(&self) -> bool {
        let tombstones = self.tombstones.iter().filter(|_| self.may_lack_tombstone);
        self.extra
            .iter()
            .flatten()
            .chain(tombstones)
            .any(|it| it.has_overflowed)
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

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Records(offset) => write!(f, "the records at offset {offset} differ"),
            Self::OnlyOn(side, offset) => {
                write!(f, "only {side} has the record at offset {offset}")
            }
            Self::Deleted(offset) => {
                write!(f, "only the source has deleted the key at offset {offset}")
            }
        }
    }
}

#[cfg(test)]
mod tests;
