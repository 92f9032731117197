//! Passes a range of one partition on both sides to a `LogComparison`, and sums up its results.

mod passes;

use std::ops::Range;

use crate::batches::{Batch, Reader};
use crate::gap_marker::GapMarker;
use crate::network::Side;
use crate::routing::Route;
use crate::tasks::Context;
use thalweg_base::failure::Failure;
use thalweg_client::compare::{
    Absence, DeletedValues, Head, KeyShare, LogComparison, Logs, Observation,
};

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
    /// Whether the last record of the target so far is one that the source has compacted away.
    pub ends_unmatched: bool,
    /// Whether there were too many keys to check that compaction explains all of `compacted`.
    pub is_incomplete: bool,
}

/// A comparison, which gets the batches of both sides in the order of offsets.
#[derive(Debug)]
pub struct Comparison {
    logs: LogComparison,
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
            logs: LogComparison::new(Logs::SourceAndCopy, is_compacted, keys),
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
        let is_copied = |it: &&Batch| GapMarker::of(it).is_none() || is_shared();
        let heads = [0, 1].map(|log| Head {
            log,
            batch: step.batches[log].as_ref().filter(is_copied),
            log_start: step.log_starts[log],
        });
        let observe = &mut |it| self.outcome.observe(it);
        self.logs.compare(heads.to_vec(), observe);
        // The mirror's own marker may have aborted a transaction with a tombstone.
        let has_gap_marker = step.batches[1].is_some() && heads[1].batch.is_none();
        self.outcome.ends_unmatched |= has_gap_marker;
        self.logs.lacks_tombstone[1] |= has_gap_marker;
        for (log, batch) in step.batches.iter().enumerate() {
            batch.iter().for_each(|it| self.logs.follow(log, it));
        }
    }

    /// Returns the offsets below `end` at which each side has a value that nothing explains.
    pub fn unexplained(&self, end: i64) -> [Vec<i64>; 2] {
        [0, 1].map(|log| self.logs.unexplained(log, end))
    }

    /// Returns a search that needs the target's log once more, unless that has all tombstones.
    pub fn deleted_values(&self) -> Option<DeletedValues<'_>> {
        self.logs.deleted_values(1)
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

/// Compares a range for a truncation; see `Comparison::for_truncation`.
pub async fn compare_range(
    context: Context<'_>,
    pair: &Pair,
    offsets: Range<i64>,
) -> Result<Outcome, Failure> {
    let mut comparison = Comparison::for_truncation();
    let mut readers = Readers::new(context, pair, offsets, None);
    comparison.read(&mut readers).await?;
    Ok(comparison.outcome)
}

impl Outcome {
    fn observe(&mut self, observation: Observation) {
        match observation {
            Observation::Equal(records) => {
                self.equal += records;
                self.ends_unmatched = false;
            }
            Observation::Different(offsets, _) => self.differ(Difference::Records(offsets.start)),
            Observation::Absent {
                log,
                why,
                offsets,
                records,
            } => match (why, SIDES[log]) {
                (Absence::BelowLogStart, Side::Source) => self.deleted_on_source += records,
                (Absence::BelowLogStart, Side::Target) => self.deleted_on_target += records,
                (Absence::Compacted, Side::Source) => {
                    self.compacted += records;
                    self.ends_unmatched = true;
                }
                (Absence::Compacted, Side::Target) => {
                    self.compacted += records;
                    self.compacted_on_target.get_or_insert(offsets.start);
                }
                (Absence::Overlap(offset), _) => self.differ(Difference::Records(offset)),
                (Absence::Lost, _) => {
                    self.differ(Difference::OnlyOn(SIDES[1 - log], offsets.start))
                }
            },
        }
    }

    fn differ(&mut self, difference: Difference) {
        self.difference.get_or_insert(difference);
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
