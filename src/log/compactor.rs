//! The compaction driver: picks the next partition and advances its round. The journal reads and
//! stages the batches, and a worker thread decides what to retain (`compaction`).

use std::collections::BTreeMap;

use bytes::Bytes;

use super::cleanable::Horizon;
use super::compaction::{MapCapacity, Round, Task};
use super::key_reads::{KeyRead, KeyReads};
use super::offset::Offset;
use super::partitions::Partitions;
use super::replicated::SetId;
use super::retention_clock::RetentionTime;
use thalweg_base::limits::COMPACTION_SEGMENT_WAIT;
use thalweg_base::{Span, Ticks};
use thalweg_journal::{Journal, ReadDone, RewriteRequest, Rewriting, Slice, StreamId};
use thalweg_wire::batch::{BatchHeader, Codec};

/// A worker job yields after 2 MiB of records. Compressed batches count as eight times their size.
const WORK_BYTES: usize = 2 << 20;
const COMPRESSION_RATIO: usize = 8;
/// The pause after a round was aborted, for example for lack of disk space.
const BACKOFF: Span = Span::seconds(60);
/// The pause between the rounds of a partition that has a batch which is too large to decompress.
const TOO_LARGE_BACKOFF: Span = Span::seconds(600);
/// How long to wait for the checkpoint that makes a rolled segment eligible for compaction.
const CHECKPOINT_WAIT: Span = Span::seconds(2);

/// Compacts one partition at a time.
#[derive(Debug, Default)]
pub struct Compactor {
    active: Option<ActiveRound>,
    /// The partitions waiting for compaction, most urgent last, each as the scan has found it.
    due: Vec<(StreamId, Horizon)>,
    scanned_at: Ticks,
    /// The time up to which the configs are known to be current, or `None` if they always are.
    confirmed_at: Option<Ticks>,
    /// Whether a round has made progress since the last scan, so that more work may be left.
    made_progress: bool,
    backoff_until: Ticks,
    /// Whether no round may start before the next `poll`.
    is_suspended: bool,
    /// The partitions in `TOO_LARGE_BACKOFF`, each with its end.
    paused: BTreeMap<StreamId, Ticks>,
    /// The segment last rolled early for the due partitions, so that one round covers all their
    /// records.
    rolled: Option<EarlyRoll>,
    /// The earliest time for the next early roll.
    next_roll: Ticks,
}

/// A segment that was rolled early for compaction.
#[derive(Clone, Copy, Debug)]
struct EarlyRoll {
    segment: u32,
    /// The deadline for waiting for the segment's checkpoint.
    until: Ticks,
}

#[derive(Debug)]
struct ActiveRound {
    /// The round, or `None` while the worker thread has it.
    round: Option<Box<Round>>,
    reads: KeyReads,
    /// The next job for the worker thread.
    next_job: Option<Job>,
    /// The offset up to which batches are rewritten, or `None` while the offset map is built.
    reached: Option<Offset>,
    /// Whether the round removes no further records, and ends as soon as it can.
    is_cancelled: bool,
}

/// Batches to add to the offset map, or to compact.
#[derive(Debug, Default)]
struct Job {
    waiting: Vec<Slice>,
    /// The compacted batches so far, or `None` if the job builds the offset map.
    output: Option<Vec<Slice>>,
}

/// A unit of compaction work for the worker thread.
pub struct Work {
    round: Box<Round>,
    job: Job,
}

/// The result of a `Work`. Batches may be left over, because the worker thread is shared.
#[derive(Debug)]
pub struct Worked {
    round: Box<Round>,
    job: Job,
}

impl Work {
    /// Processes batches for about 10 ms, but at least one.
    pub fn run(mut self) -> Worked {
        let job = &mut self.job;
        let mut weight = 0;
        let enough = job.waiting.iter().position(|slice| {
            weight += weight_of(&slice.payload);
            weight >= WORK_BYTES
        });
        let left = match enough {
            Some(last) => job.waiting.split_off(last + 1),
            None => Vec::new(),
        };
        let slices = std::mem::replace(&mut job.waiting, left);
        match &mut job.output {
            Some(output) => output.extend(self.round.compact(slices)),
            None => self.round.learn(&slices),
        }
        Worked {
            round: self.round,
            job: self.job,
        }
    }
}

/// Estimates a batch's decompressed size.
fn weight_of(batch: &Bytes) -> usize {
    let codec = BatchHeader::parse(batch).ok().and_then(|it| it.codec());
    match codec {
        None | Some(Codec::None) => batch.len(),
        Some(_) => batch.len() * COMPRESSION_RATIO,
    }
}

impl Compactor {
    /// Scans for partitions that need compaction. Call every few seconds.
    pub fn poll(
        &mut self,
        partitions: &mut Partitions,
        journal: &mut Journal,
        time: RetentionTime,
    ) {
        self.is_suspended = false;
        if self.active.is_none() && self.due.is_empty() && time.ticks >= self.backoff_until {
            self.find(partitions, journal, time);
        }
    }

    /// Starts no further round until the next `poll`.
    pub fn suspend(&mut self) {
        self.is_suspended = true;
        self.due.clear();
    }

    /// Makes rounds wait until `confirm` has passed the time of their scan. They then remove only
    /// what they could have removed at that time.
    pub fn require_confirmation(&mut self) {
        self.confirmed_at.get_or_insert_default();
    }

    /// Declares that the partitions' configs have every change that took effect before `at`.
    pub fn confirm(&mut self, at: Ticks) {
        self.confirmed_at = self.confirmed_at.map(|before| before.max(at));
    }

    /// Returns whether the due partitions wait for neither a confirmation nor a checkpoint.
    fn may_begin(&self, journal: &Journal, now: Ticks) -> bool {
        self.confirmed_at.is_none_or(|at| self.scanned_at < at) && !self.is_settling(journal, now)
    }

    fn find(&mut self, partitions: &mut Partitions, journal: &mut Journal, time: RetentionTime) {
        let (due, waits) = partitions.dirty(journal, time);
        self.paused.retain(|_, until| time.ticks < *until);
        let due = due.into_iter().filter(|it| !self.paused.contains_key(it));
        self.due = Vec::from_iter(due.filter_map(|stream| {
            let end = partitions.find(stream)?.last_stable_offset();
            Some((stream, Horizon { end, at: time.at }))
        }));
        self.scanned_at = time.ticks;
        if waits
            && time.ticks >= self.next_roll
            && let Some(segment) = journal.end_segment()
        {
            self.next_roll = time.ticks + COMPACTION_SEGMENT_WAIT;
            let until = time.ticks + CHECKPOINT_WAIT;
            self.rolled = Some(EarlyRoll { segment, until });
        }
    }

    /// Starts a round for the most urgent partition if none is running, rescanning right after a
    /// round that made progress. `has_full_isr` reports whether all replicas of a set are in the
    /// ISR.
    pub fn begin(
        &mut self,
        partitions: &mut Partitions,
        journal: &mut Journal,
        time: RetentionTime,
        has_full_isr: &dyn Fn(SetId) -> bool,
        capacity: MapCapacity,
    ) {
        if self.active.is_some() || self.is_suspended {
            return;
        }
        if self.due.is_empty() && std::mem::take(&mut self.made_progress) {
            self.find(partitions, journal, time);
        }
        if !self.may_begin(journal, time.ticks) {
            return;
        }
        while self.active.is_none()
            && let Some((stream, scanned)) = self.due.pop()
        {
            let horizon = self
                .confirmed_at
                .map_or(Horizon::whole_log(time.at), |_| scanned);
            let task = partitions.task(journal, stream, time, horizon, has_full_isr, capacity);
            self.active = task.map(|task| {
                let mut round = Box::new(Round::new(task, time.ticks));
                round.decompressed_bytes_max = partitions.decompression.bytes_max;
                ActiveRound {
                    reads: KeyReads::new(&round.task),
                    round: Some(round),
                    next_job: None,
                    reached: None,
                    is_cancelled: false,
                }
            });
        }
    }

    /// Returns the partition that is being compacted.
    pub fn current(&self) -> Option<StreamId> {
        self.active.as_ref().map(|it| it.reads.stream)
    }

    /// Returns whether the last segment rolled early is still waiting for its checkpoint.
    fn is_settling(&self, journal: &Journal, now: Ticks) -> bool {
        let ended = self.rolled.filter(|ended| now < ended.until);
        ended.is_some_and(|ended| !journal.is_settled(ended.segment))
    }

    /// Returns whether a due partition can start its round now.
    pub fn has_more(&self, journal: &Journal, now: Ticks) -> bool {
        self.active.is_none() && !self.due.is_empty() && self.may_begin(journal, now)
    }

    /// Cancels the round if its partition is no longer compacted, or has had records replaced: the
    /// offset map would remove the new records at those offsets. Call before each `step`.
    pub fn cancel_outdated_round(&mut self, partitions: &Partitions) {
        if let Some(active) = &mut self.active {
            let compacted = partitions.compacted.get(&active.reads.stream);
            active.is_cancelled |= compacted.is_none_or(|it| it.is_changed);
        }
    }

    /// Advances the round; call once per turn. Returns any work for the worker thread, whose result
    /// goes to `worked`, and the round if it has finished.
    #[inline]
    pub fn step(&mut self, journal: &mut Journal, now: Ticks) -> (Option<Work>, Option<Round>) {
        let Some(active) = &mut self.active else {
            return (None, None);
        };
        if active.next_job.is_some() {
            return (active.work(), None);
        }
        let Some(reached) = active.reached else {
            if !active.is_cancelled {
                return (self.build_map(journal, now), None);
            }
            // The next round would receive the result of a job or a read that is in flight.
            if active.round.is_none() || active.reads.is_in_flight() {
                return (None, None);
            }
            return (None, self.end(Offset(0), now));
        };
        let Some(round) = &active.round else {
            return (None, None);
        };
        match journal.rewriting() {
            Rewriting::InProgress => {}
            Rewriting::Entries(unchanged) if active.is_cancelled => journal.rewritten(unchanged),
            Rewriting::Done(_) if active.is_cancelled => return (None, self.end(Offset(0), now)),
            Rewriting::Entries(waiting) => {
                let output = Some(Vec::with_capacity(waiting.len()));
                active.next_job = Some(Job { waiting, output });
                return (active.work(), None);
            }
            Rewriting::Done(end) => {
                let end = Offset::from(end);
                if end <= reached || end >= round.learned {
                    return (None, self.end(end.max(reached), now));
                }
                active.reached = Some(end);
                journal.rewrite(request(&round.task, end));
            }
            Rewriting::Aborted => self.abort(now),
        }
        (None, None)
    }

    /// Finishes the round with batches rewritten up to `reached`, where the next round continues.
    fn end(&mut self, reached: Offset, now: Ticks) -> Option<Round> {
        let mut round = self.active.take()?.round?;
        round.learned = round.learned.min(reached);
        if round.too_large.is_some() {
            // The batch may have values that the dirty records delete. Those stay dirty, so that
            // their tombstones remain until a broker with more memory has applied them.
            round.learned = round.learned.min(round.task.from);
            let until = now + TOO_LARGE_BACKOFF;
            self.paused.insert(round.task.stream, until);
        }
        self.made_progress |= round.learned > round.task.from;
        Some(*round)
    }

    fn abort(&mut self, now: Ticks) {
        self.active = None;
        self.due.clear();
        self.made_progress = false;
        self.backoff_until = now + BACKOFF;
    }

    /// Continues building the offset map, and starts the rewrite once it is complete.
    fn build_map(&mut self, journal: &mut Journal, now: Ticks) -> Option<Work> {
        loop {
            let active = self.active.as_mut()?;
            if let Some(round) = active.round.as_ref().filter(|round| round.is_learned) {
                // Wait for the read in flight, or the next round would receive its result.
                if !active.reads.is_in_flight() {
                    active.reached = Some(Offset(0));
                    journal.rewrite(request(&round.task, Offset(0)));
                }
                return None;
            }
            active.reads.read_next(journal);
            let round = active.round.as_mut()?;
            match active.reads.take()? {
                KeyRead::Entries(waiting) => {
                    active.reads.read_next(journal);
                    active.next_job = Some(Job {
                        waiting,
                        output: None,
                    });
                    return active.work();
                }
                KeyRead::Lost(end) => round.pass(end),
                // For example, the log was trimmed. Compacting without these keys is not safe.
                KeyRead::Failed => {
                    self.abort(now);
                    return None;
                }
            }
        }
    }

    /// Accepts the result of a read for the offset map. The next `step` processes it.
    pub fn read_ended(&mut self, done: ReadDone) {
        if let Some(active) = &mut self.active {
            active.reads.ended(done);
        }
    }

    /// Accepts the worker thread's result.
    pub fn worked(&mut self, worked: Worked, journal: &mut Journal) {
        let Some(active) = &mut self.active else {
            return;
        };
        active.round = Some(worked.round);
        match worked.job {
            job if !job.waiting.is_empty() => active.next_job = Some(job),
            Job {
                output: Some(output),
                ..
            } => journal.rewritten(output),
            Job { output: None, .. } => {}
        }
    }
}

impl ActiveRound {
    fn work(&mut self) -> Option<Work> {
        let (round, job) = (self.round.take()?, self.next_job.take());
        match job {
            Some(job) => Some(Work { round, job }),
            None => {
                self.round = Some(round);
                None
            }
        }
    }
}

fn request(task: &Task, from: Offset) -> RewriteRequest {
    RewriteRequest {
        stream: task.stream,
        from: from.into(),
        until: task.until.into(),
    }
}

#[cfg(test)]
mod tests;
