//! The ledger: records the acknowledged batches and verifies reads against them.
//!
//! A record's position in its stream is `batch number * records per batch + index`. A reader must
//! see each record exactly once, in that order, at the acknowledged offset. Unacknowledged records
//! may or may not be present.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

/// The offset recorded for a batch that was rejected or never acknowledged.
pub const NOT_ACKNOWLEDGED: i64 = -1;
/// Maximum number of example violations in a verdict.
const EXAMPLES_MAX: usize = 8;
/// Maximum number of gaps tracked per stream; further gaps are not counted.
const GAPS_MAX: usize = 10_000;

/// The acknowledged base offset of each batch, by stream and batch number.
#[derive(Debug, Default)]
pub struct Ledger {
    pub batch_records: u64,
    pub streams: HashMap<u32, Vec<i64>>,
    /// Each partition's log start offset; retention deleted earlier records. Empty without
    /// retention.
    pub log_starts: Vec<i64>,
}

impl Ledger {
    pub fn acknowledged_records(&self) -> u64 {
        let offsets = self.streams.values().flatten();
        offsets.filter(|it| **it != NOT_ACKNOWLEDGED).count() as u64 * self.batch_records
    }

    /// Returns the ledger restricted to the `wanted` partitions, out of `all` in total.
    pub fn of_partitions(&self, wanted: impl Iterator<Item = u32>, all: u32) -> Self {
        let wanted: HashSet<u32> = wanted.collect();
        let streams = self
            .streams
            .iter()
            .filter(|(stream, _)| wanted.contains(&(*stream % all)));
        let streams = streams
            .map(|(stream, batches)| (*stream, batches.clone()))
            .collect();
        Self {
            batch_records: self.batch_records,
            streams,
            log_starts: Vec::new(),
        }
    }

    fn has_expired(&self, stream: u32, offset: i64) -> bool {
        let partition = (stream as usize).checked_rem(self.log_starts.len());
        partition.is_some_and(|it| offset < self.log_starts[it])
    }

    fn offset_of(&self, stream: u32, number: u64) -> i64 {
        let batches = self.streams.get(&stream);
        let offset = batches.and_then(|batches| batches.get(number as usize));
        offset.copied().unwrap_or(NOT_ACKNOWLEDGED)
    }
}

/// The result of verifying reads against the ledger. Counts are in records.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
pub struct Verdict {
    pub acknowledged: u64,
    #[serde(rename = "read_back")]
    pub read: u64,
    /// Records that were acknowledged but not read.
    pub lost: u64,
    /// Records that were read more than once.
    pub duplicated: u64,
    /// Records that were read after a later record of their stream.
    pub reordered: u64,
    /// Records whose bytes differ from those sent.
    pub corrupt: u64,
    /// Records read at an offset other than the acknowledged one, in the wrong partition, or after
    /// a gap.
    pub misplaced: u64,
    /// Records deleted by retention. Not a violation.
    pub expired: u64,
    /// Records that were read but never acknowledged. Not a violation.
    pub unpromised: u64,
    pub examples: Vec<String>,
}

impl Verdict {
    pub fn holds(&self) -> bool {
        let wrong = [
            self.lost,
            self.duplicated,
            self.reordered,
            self.corrupt,
            self.misplaced,
        ];
        wrong == [0; 5]
    }

    fn example(&mut self, text: impl FnOnce() -> String) {
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(text());
        }
    }

    /// Adds the violations that another reader of the same records found.
    pub fn add_wrongs(&mut self, other: Self) {
        let (read, expired, unpromised) = (self.read, self.expired, self.unpromised);
        self.absorb(other);
        (self.read, self.expired, self.unpromised) = (read, expired, unpromised);
    }

    fn absorb(&mut self, other: Self) {
        self.read += other.read;
        self.lost += other.lost;
        self.duplicated += other.duplicated;
        self.reordered += other.reordered;
        self.corrupt += other.corrupt;
        self.misplaced += other.misplaced;
        self.expired += other.expired;
        self.unpromised += other.unpromised;
        let free = EXAMPLES_MAX.saturating_sub(self.examples.len());
        self.examples.extend(other.examples.into_iter().take(free));
    }
}

/// A range of consecutive records read from one stream.
#[derive(Clone, Copy, Debug)]
pub struct RecordRange {
    pub stream: u32,
    pub first: u64,
    pub count: u64,
}

/// The records that one consumer has read, and the violations seen so far.
#[derive(Debug, Default)]
pub struct ReadHistory {
    verdict: Verdict,
    streams: HashMap<u32, StreamHistory>,
    /// The batches' base offsets as read, to compare with the acknowledged ones.
    offsets: Vec<ReadBatch>,
}

#[derive(Debug, Default)]
struct StreamHistory {
    next: u64,
    gaps: Vec<Range<u64>>,
}

#[derive(Clone, Copy, Debug)]
struct ReadBatch {
    stream: u32,
    number: u64,
    offset: i64,
}

impl ReadHistory {
    /// Records that batch `number` of `stream` was read at base offset `offset`.
    pub fn batch_at(&mut self, stream: u32, number: u64, offset: i64) {
        self.offsets.push(ReadBatch {
            stream,
            number,
            offset,
        });
    }

    /// Returns the position of the next expected record in `stream`.
    pub fn next(&self, stream: u32) -> u64 {
        self.streams.get(&stream).map_or(0, |it| it.next)
    }

    pub fn records(&mut self, seen: RecordRange) {
        self.verdict.read += seen.count;
        let stream = self.streams.entry(seen.stream).or_default();
        let end = seen.first + seen.count;
        if seen.first > stream.next && stream.gaps.len() < GAPS_MAX {
            stream.gaps.push(stream.next..seen.first);
        }
        for position in seen.first..end.min(stream.next) {
            let (count, what) = if fill_gap(&mut stream.gaps, position) {
                (&mut self.verdict.reordered, "came after later ones")
            } else {
                (&mut self.verdict.duplicated, "came again")
            };
            *count += 1;
            self.verdict
                .example(|| format!("record {position} of stream {} {what}", seen.stream));
        }
        stream.next = stream.next.max(end);
    }

    pub fn corrupt(&mut self, count: u64, partition: u32, offset: i64) {
        self.verdict.corrupt += count;
        self.verdict
            .example(|| format!("partition {partition}, offset {offset}: not what was sent"));
    }

    pub fn misplaced(&mut self, partition: u32, offset: i64, expected: i64) {
        self.verdict.misplaced += 1;
        self.verdict
            .example(|| format!("partition {partition}: offset {offset} where {expected} was due"));
    }

    /// Moves the selected streams to a new history. Merge it back with `absorb` before verifying.
    pub fn split_off(&mut self, is_moved: impl Fn(u32) -> bool) -> Self {
        Self {
            streams: self.streams.extract_if(|it, _| is_moved(*it)).collect(),
            ..Self::default()
        }
    }

    pub fn absorb(&mut self, other: Self) {
        self.verdict.absorb(other.verdict);
        self.streams.extend(other.streams);
        self.offsets.extend(other.offsets);
    }

    /// Verifies the reads against `ledger`. If `complete`, the reader reached the end, so all
    /// unread acknowledged records count as lost.
    pub fn verify(mut self, ledger: &Ledger, complete: bool) -> Verdict {
        let mut verdict = std::mem::take(&mut self.verdict);
        verdict.acknowledged = ledger.acknowledged_records();
        for batch in &self.offsets {
            let acked = ledger.offset_of(batch.stream, batch.number);
            if acked == NOT_ACKNOWLEDGED {
                verdict.unpromised += ledger.batch_records;
            } else if acked != batch.offset {
                verdict.misplaced += 1;
                verdict.example(|| format!("{batch:?} was acknowledged at offset {acked}"));
            }
        }
        for (stream, batches) in &ledger.streams {
            let nothing = StreamHistory::default();
            let reading = self.streams.get(stream).unwrap_or(&nothing);
            let end = batches.len() as u64 * ledger.batch_records;
            let tail = reading.next..if complete { end } else { reading.next };
            for gap in reading.gaps.iter().chain([&tail]) {
                count_gap(ledger, *stream, gap, &mut verdict);
            }
        }
        for stream in self
            .streams
            .keys()
            .filter(|it| !ledger.streams.contains_key(it))
        {
            verdict.corrupt += 1;
            verdict.example(|| format!("stream {stream} belongs to no producer"));
        }
        verdict
    }
}

fn count_gap(ledger: &Ledger, stream: u32, gap: &Range<u64>, verdict: &mut Verdict) {
    let mut at = gap.start;
    while at < gap.end {
        let number = at / ledger.batch_records;
        let batch_end = gap.end.min((number + 1) * ledger.batch_records);
        let offset = ledger.offset_of(stream, number);
        if offset != NOT_ACKNOWLEDGED && ledger.has_expired(stream, offset) {
            verdict.expired += batch_end - at;
        } else if offset != NOT_ACKNOWLEDGED {
            verdict.lost += batch_end - at;
            verdict.example(|| {
                format!("record {at} of stream {stream}, acknowledged near offset {offset}: lost")
            });
        }
        at = batch_end;
    }
}

/// Removes `position` from the gap that contains it. Returns false if no gap does.
fn fill_gap(gaps: &mut Vec<Range<u64>>, position: u64) -> bool {
    let Some(at) = gaps.iter().position(|gap| gap.contains(&position)) else {
        return false;
    };
    let gap = gaps.swap_remove(at);
    let parts = [gap.start..position, position + 1..gap.end];
    gaps.extend(parts.into_iter().filter(|part| !part.is_empty()));
    true
}

mod merge;

#[cfg(test)]
mod tests;
