//! The ledger: records the acknowledged batches and verifies reads against them.
//!
//! A reader must see each record of a stream exactly once, in the order of their positions, at the
//! acknowledged offset. Unacknowledged records may or may not be present.

use std::collections::HashSet;
use std::ops::Range;

use thalweg_base::IdMap;

pub use batch_log::{BatchLog, StoredBatch};
pub use merge::Deliveries;

/// Maximum number of example violations in a verdict.
const EXAMPLES_MAX: usize = 8;
/// Maximum number of gaps tracked per stream; further gaps are not counted.
const GAPS_MAX: usize = 10_000;

/// The acknowledged batches of each stream, in the order of their positions.
#[derive(Debug, Default)]
pub struct Ledger {
    pub streams: IdMap<u32, BatchLog>,
    /// The batches of aborted transactions, which no reader may see.
    pub aborted: IdMap<u32, BatchLog>,
    /// Each partition's log start offset; retention deleted earlier records. Empty without
    /// retention.
    pub log_starts: Vec<i64>,
}

impl Ledger {
    /// Returns the ledger restricted to the `wanted` partitions, out of `all` in total.
    pub fn of_partitions(&self, wanted: impl Iterator<Item = u32>, all: u32) -> Self {
        let wanted: HashSet<u32> = wanted.collect();
        let select = |logs: &IdMap<u32, BatchLog>| {
            let logs = logs
                .iter()
                .filter(|(stream, _)| wanted.contains(&(*stream % all)));
            logs.map(|(stream, batches)| (*stream, batches.clone()))
                .collect()
        };
        Self {
            streams: select(&self.streams),
            aborted: select(&self.aborted),
            log_starts: Vec::new(),
        }
    }

    /// Returns the number of records in each of `all` partitions.
    pub fn partition_records(&self, all: u32) -> Vec<u64> {
        let mut records = vec![0; all as usize];
        for (stream, batches) in &self.streams {
            records[(stream % all) as usize] += batches.iter().map(|it| it.count).sum::<u64>();
        }
        records
    }

    fn has_expired(&self, stream: u32, offset: i64) -> bool {
        let partition = (stream as usize).checked_rem(self.log_starts.len());
        partition.is_some_and(|it| offset < self.log_starts[it])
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
    /// Records whose bytes differ from those sent, or whose transaction was aborted.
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
    streams: IdMap<u32, StreamHistory>,
    /// The batches' base offsets as read, to compare with the acknowledged ones.
    offsets: IdMap<u32, BatchLog>,
    /// The batches that the broker listed as aborted.
    skipped: IdMap<u32, BatchLog>,
    /// The number of records of other writers.
    pub foreign: u64,
}

#[derive(Debug, Default)]
struct StreamHistory {
    next: u64,
    gaps: Vec<Range<u64>>,
}

impl ReadHistory {
    /// Records the offset at which a batch of `stream` was read.
    pub fn batch_at(&mut self, stream: u32, batch: StoredBatch) {
        self.offsets.entry(stream).or_default().push(batch);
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

    /// Records that the broker listed a batch as aborted. It leaves no gap, of which a run would
    /// have more than are tracked.
    pub fn skip(&mut self, stream: u32, batch: StoredBatch) {
        self.records(RecordRange {
            stream,
            first: batch.first,
            count: batch.count,
        });
        self.verdict.read -= batch.count;
        self.skipped.entry(stream).or_default().push(batch);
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
        let streams = self.absorb_batches(other);
        self.streams.extend(streams);
    }

    /// Adds all of `other` but the positions that it has read, and returns those.
    fn absorb_batches(&mut self, other: Self) -> IdMap<u32, StreamHistory> {
        self.verdict.absorb(other.verdict);
        self.foreign += other.foreign;
        for (logs, more) in [
            (&mut self.offsets, other.offsets),
            (&mut self.skipped, other.skipped),
        ] {
            for (stream, batches) in more {
                let log = logs.entry(stream).or_default();
                batches.iter().for_each(|it| log.push(it));
            }
        }
        other.streams
    }

    /// Verifies the reads against `ledger`. If `complete`, the reader reached the end, so all
    /// unread acknowledged records count as lost.
    pub fn verify(mut self, ledger: &Ledger, complete: bool) -> Verdict {
        let mut verdict = std::mem::take(&mut self.verdict);
        for (stream, batches) in &ledger.streams {
            let acked = Vec::from_iter(batches.iter());
            verdict.acknowledged += acked.iter().map(|it| it.count).sum::<u64>();
            let aborted = Vec::from_iter(batches_of(&ledger.aborted, *stream));
            for skipped in batches_of(&self.skipped, *stream) {
                count_gap(
                    ledger,
                    &acked,
                    *stream,
                    &(skipped.first..skipped.end()),
                    &mut verdict,
                );
            }
            for read in batches_of(&self.offsets, *stream) {
                if batches_from(&aborted, read.first)
                    .first()
                    .is_some_and(|it| it.first < read.end())
                {
                    verdict.corrupt += read.count;
                    verdict
                        .example(|| format!("{read:?} of stream {stream} was aborted, but read"));
                    continue;
                }
                check_offset(&acked, *stream, read, &mut verdict);
            }
            let nothing = StreamHistory::default();
            let reading = self.streams.get(stream).unwrap_or(&nothing);
            let tail = complete.then_some(reading.next..u64::MAX);
            for gap in reading.gaps.iter().chain(&tail) {
                count_gap(ledger, &acked, *stream, gap, &mut verdict);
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

fn batches_of(logs: &IdMap<u32, BatchLog>, stream: u32) -> impl Iterator<Item = StoredBatch> {
    logs.get(&stream).into_iter().flat_map(BatchLog::iter)
}

/// Returns the batches from the first one that ends after `position`.
fn batches_from(acked: &[StoredBatch], position: u64) -> &[StoredBatch] {
    &acked[acked.partition_point(|it| it.end() <= position)..]
}

fn check_offset(acked: &[StoredBatch], stream: u32, read: StoredBatch, verdict: &mut Verdict) {
    let batch = batches_from(acked, read.first).first();
    let Some(batch) = batch.filter(|it| it.first <= read.first) else {
        verdict.unpromised += read.count;
        return;
    };
    let offset = batch.offset + (read.first - batch.first) as i64;
    if offset != read.offset {
        verdict.misplaced += 1;
        verdict.example(|| format!("{read:?} of stream {stream} was acknowledged at {offset}"));
    }
}

fn count_gap(
    ledger: &Ledger,
    acked: &[StoredBatch],
    stream: u32,
    gap: &Range<u64>,
    verdict: &mut Verdict,
) {
    let batches = batches_from(acked, gap.start).iter();
    for batch in batches.take_while(|it| it.first < gap.end) {
        let at = batch.first.max(gap.start);
        let missing = batch.end().min(gap.end) - at;
        let offset = batch.offset;
        if ledger.has_expired(stream, offset) {
            verdict.expired += missing;
        } else {
            verdict.lost += missing;
            verdict.example(|| {
                format!("record {at} of stream {stream}, acknowledged near offset {offset}: lost")
            });
        }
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

mod batch_log;
mod merge;

#[cfg(test)]
mod tests;
