//! When the recent records of partitions became readable, by the broker's own clock.
//!
//! A partition is followed from its first read on, so one without consumers costs nothing. Its
//! history gets coarser with age.

use std::num::NonZeroU32;

use crate::message::Readable;
use thalweg_base::{IdMap, Span, Ticks};
use thalweg_journal::StreamId;
use thalweg_log::{Offset, Partitions, ReadPlan};

/// The partitions that a shard follows, and the marks of each: 1.5 MiB in all.
const COMMIT_PARTITIONS_MAX: usize = 1_024;
const COMMIT_MARKS_MAX: usize = 64;
/// How long a partition keeps its place without a read, while others lack one.
const IDLE_WAIT: Span = Span::seconds(60);
/// The sampled commits that wait for the next report.
const SAMPLES_MAX: usize = 256;
/// The time after which a sampled batch is taken for lost.
const SAMPLE_WAIT: Span = Span::seconds(30);

/// A batch whose producer does not wait for the commit, and the time until that.
#[derive(Clone, Copy, Debug)]
pub struct CommitSample {
    pub stream: StreamId,
    pub records: u64,
    pub took: Span,
}

/// The commit times of a shard's partitions. It exists only if metrics have a reader.
#[derive(Debug, Default)]
pub struct CommitTimes {
    partitions: IdMap<StreamId, History>,
    next_eviction_at: Ticks,
    /// The sampled batch that is not committed yet, with its offset and its arrival.
    awaited: Option<(CommitSample, Offset, Ticks)>,
    pub samples: Vec<CommitSample>,
}

#[derive(Debug)]
struct History {
    /// The offset at which the first mark begins.
    start: Offset,
    marks: Vec<Mark>,
    read_at: Ticks,
}

/// The records from the previous mark's end on became readable evenly from `first` to `last`.
#[derive(Clone, Copy, Debug)]
struct Mark {
    end: Offset,
    first: Ticks,
    last: Ticks,
}

impl CommitTimes {
    /// Samples a batch with acks of 0 or 1, unless another is awaited.
    pub fn on_appended(&mut self, stream: StreamId, offset: Offset, records: u64, now: Ticks) {
        let is_free = self.awaited.is_none_or(|it| now.since(it.2) > SAMPLE_WAIT);
        if is_free && self.samples.len() < SAMPLES_MAX {
            let took = Span(0);
            let sample = CommitSample {
                stream,
                records,
                took,
            };
            self.awaited = Some((sample, offset, now));
        }
    }

    /// Notes that the high watermarks of `streams` have advanced.
    #[inline]
    pub fn on_advanced(&mut self, streams: &[StreamId], log: &Partitions, now: Ticks) {
        if let Some((sample, offset, arrived)) = self.awaited
            && log.high_watermark(sample.stream) > Some(offset)
        {
            let took = now.since(arrived);
            self.samples.push(CommitSample { took, ..sample });
            self.awaited = None;
        }
        if self.partitions.is_empty() {
            return;
        }
        for stream in streams {
            if let Some(history) = self.partitions.get_mut(stream)
                && let Some(end) = log.high_watermark(*stream)
            {
                history.advance(end, now);
            }
        }
    }

    /// Returns when the records of a read that ends at `end` became readable, if that is known.
    pub fn on_read(&mut self, plan: &ReadPlan, end: Offset, now: Ticks) -> Option<Readable> {
        let Some(history) = self.partitions.get_mut(&plan.stream) else {
            self.follow(plan.stream, plan.high_watermark, now);
            return None;
        };
        history.read_at = now;
        history.readable(plan.from, end)
    }

    #[cold]
    fn follow(&mut self, stream: StreamId, start: Offset, now: Ticks) {
        if self.next_eviction_at <= now {
            (self.partitions).retain(|_, it| now.since(it.read_at) < IDLE_WAIT);
            self.next_eviction_at = now + IDLE_WAIT;
        }
        if self.partitions.len() < COMMIT_PARTITIONS_MAX && start >= Offset(0) {
            self.partitions.insert(stream, History::new(start, now));
        }
    }
}

impl History {
    fn new(start: Offset, now: Ticks) -> Self {
        Self {
            start,
            marks: Vec::new(),
            read_at: now,
        }
    }

    fn end(&self) -> Offset {
        self.marks.last().map_or(self.start, |mark| mark.end)
    }

    fn advance(&mut self, end: Offset, now: Ticks) {
        if end < self.end() {
            // The log was truncated.
            *self = Self::new(end, now);
        } else if end > self.end() {
            if self.marks.len() == COMMIT_MARKS_MAX {
                self.merge(now);
            }
            let (first, last) = (now, now);
            self.marks.push(Mark { end, first, last });
        }
    }

    /// Merges marks that together last at most half of their age, and drops the oldest if that
    /// does not free a quarter.
    #[cold]
    fn merge(&mut self, now: Ticks) {
        self.marks.dedup_by(|later, earlier| {
            let is_close = later.last.since(earlier.first).0 <= now.since(later.last).0 / 2;
            if is_close {
                (earlier.end, earlier.last) = (later.end, later.last);
            }
            is_close
        });
        let excess = self.marks.len().saturating_sub(COMMIT_MARKS_MAX / 4 * 3);
        if let Some(dropped) = self.marks.drain(..excess).next_back() {
            self.start = dropped.end;
        }
    }

    fn readable(&self, from: Offset, until: Offset) -> Option<Readable> {
        if from < self.start || until > self.end() || until <= from {
            return None;
        }
        let (mut first, mut sum) = (Ticks(0), 0.0);
        // Most reads are at the end.
        for (index, mark) in self.marks.iter().enumerate().rev() {
            let start = index.checked_sub(1).map(|it| self.marks[it].end);
            let start = start.unwrap_or(self.start);
            let (low, high) = (from.max(start), until.min(mark.end));
            if low < high {
                let step = mark.last.since(mark.first).0 as f64 / (mark.end.0 - start.0) as f64;
                let time_of = |at: Offset| mark.first.0 as f64 + step * (at.0 - start.0) as f64;
                sum += time_of(low).midpoint(time_of(high)) * (high.0 - low.0) as f64;
                first = Ticks(time_of(low) as u64);
            }
            if start <= from {
                break;
            }
        }
        let records = NonZeroU32::new(u32::try_from(until.0 - from.0).ok()?)?;
        let mean = Ticks((sum / f64::from(records.get())) as u64);
        Some(Readable {
            records,
            first,
            mean,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: i64) -> Ticks {
        Ticks(0) + Span::millis(millis as u64)
    }

    #[test]
    fn a_bounded_history_gives_the_mean_age_within_a_tenth_for_an_hour() {
        let (mut history, end) = (History::new(Offset(0), at(0)), 3_600_000);

        for millis in (10..=end).step_by(10) {
            history.advance(Offset(millis), at(millis));
            assert!(history.marks.len() <= COMMIT_MARKS_MAX);
        }

        for behind in [500, 8_000, 200_000, end] {
            let readable = history.readable(Offset(end - behind), Offset(end));
            let mean = at(end).since(readable.expect("it is known").mean).0 as i64 / 1_000_000;
            assert!((mean - behind / 2).abs() <= behind / 20, "{behind}: {mean}");
        }
    }

    #[test]
    fn records_before_the_history_or_a_truncation_have_no_time() {
        let mut history = History::new(Offset(10), at(0));
        history.advance(Offset(20), at(5));
        let first = |history: &History, from| {
            let readable = history.readable(Offset(from), Offset(15));
            readable.map(|it| it.first)
        };
        assert_eq!([9, 10].map(|it| first(&history, it)), [None, Some(at(5))]);

        history.advance(Offset(15), at(9));

        assert_eq!(first(&history, 10), None);
    }
}
