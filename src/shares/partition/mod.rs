//! The delivery state of one partition's records for one share group (KIP-932).

mod acquire;
mod throttle;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::config::ShareConfig;
use thalweg_base::Ticks;

pub type MemberId = Arc<str>;

/// A group's in-flight records in one partition, held by the partition leader.
///
/// Invariant: `runs` covers `start..end` without gaps, and the first run is neither accepted nor
/// archived.
#[derive(Clone, Debug)]
pub struct SharePartition {
    /// The share-partition start offset (SPSO). All earlier records are accepted or archived.
    start: i64,
    /// The exclusive end of the in-flight records. No later record has been acquired.
    end: i64,
    /// The in-flight records, keyed by each run's first offset.
    runs: BTreeMap<i64, Run>,
    /// The last offset of each in-flight batch, by first offset. As in Kafka, an in-flight batch is
    /// a range of records that were first acquired together. Every available run lies in them.
    in_flight_batches: BTreeMap<i64, i64>,
    config: ShareConfig,
}

/// Consecutive records with the same state and delivery count.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Run {
    last: i64,
    state: State,
    /// The delivery count. Reset to 0 once delivery is complete, so that adjacent runs merge.
    deliveries: i16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    Available,
    Acquired {
        to: MemberId,
        until: Ticks,
    },
    Accepted,
    /// Waiting for a dead letter to be written before being archived.
    Archiving(Cause),
    /// Rejected, over the delivery count limit, or a gap in the log.
    Archived,
}

impl State {
    fn is_done(&self) -> bool {
        matches!(self, Self::Accepted | Self::Archived)
    }
}

/// The reason that a record is dead-lettered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Rejected,
    /// The delivery count limit was reached.
    Exhausted,
}

/// Consecutive records that await a dead letter for the same cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArchivingRange {
    pub first: i64,
    pub last: i64,
    pub deliveries: i16,
    pub cause: Cause,
}

/// The offset range of a record batch in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogBatch {
    pub first: i64,
    pub last: i64,
    /// Whether the batch is deliverable. False for transaction markers and aborted records.
    pub is_shown: bool,
}

/// The member that acquires records, and its limits.
#[derive(Clone, Debug)]
pub struct Acquirer {
    pub member: MemberId,
    /// The time at which the acquisition lock expires.
    pub until: Ticks,
    /// The record count after which no further batch is started.
    pub records_max: usize,
    /// Whether `records_max` is strict, even if that splits a batch.
    pub is_exact: bool,
    /// The client's preferred number of records per acquired range.
    pub batch_size: usize,
}

/// A range of records acquired for a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acquired {
    pub first: i64,
    pub last: i64,
    /// The delivery count, including this delivery.
    pub deliveries: i16,
}

/// A member's acknowledgement of a range of acquired records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    pub first: i64,
    pub last: i64,
    pub verdict: AckType,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckType {
    Accept,
    /// Makes the record available for redelivery.
    Release,
    /// Marks the record as unprocessable, so that it is not redelivered.
    Reject,
    /// There is no record at this offset.
    Gap,
    /// Extends the acquisition lock until the given time.
    Renew(Ticks),
}

impl AckType {
    pub fn is_renewal(self) -> bool {
        matches!(self, Self::Renew(_))
    }
}

/// The error for acknowledging records that the member has not acquired (INVALID_RECORD_STATE).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotHeld;

/// The persistent state of a share partition, from which the next leader resumes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    /// The start offset, or -1 if it is not initialized yet.
    pub start: i64,
    /// The state batches, in offset order.
    pub runs: Vec<SavedRun>,
}

/// A state batch: first offset, last offset, Kafka's delivery state code, and delivery count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedRun(pub i64, pub i64, pub i8, pub i16);

impl Saved {
    /// Returns the delivery complete count: the accepted or archived offsets from `start` on
    /// (KIP-1226).
    pub fn done(&self) -> i64 {
        let done = (self.runs.iter()).filter(|run| matches!(run.2, ACCEPTED | ARCHIVED));
        // Saturate, because values read from the log are untrusted.
        let count = |run: &SavedRun| run.1.saturating_sub(run.0).saturating_add(1).max(0);
        done.map(count).fold(0, i64::saturating_add)
    }

    /// Returns the ranges of offsets that `done` counts.
    pub fn finished(&self) -> impl Iterator<Item = std::ops::Range<i64>> {
        let done = (self.runs.iter()).filter(|run| matches!(run.2, ACCEPTED | ARCHIVED));
        done.map(|run| run.0..run.1.saturating_add(1))
    }
}

const AVAILABLE: i8 = 0;
const ACCEPTED: i8 = 2;
const ARCHIVING: i8 = 3;
const ARCHIVED: i8 = 4;

impl SharePartition {
    /// Restores a share partition from persisted state, whose start offset must be initialized.
    pub fn new(saved: &Saved, config: &ShareConfig) -> Self {
        let mut partition = Self {
            start: saved.start,
            end: saved.start,
            runs: BTreeMap::new(),
            in_flight_batches: BTreeMap::new(),
            config: *config,
        };
        for SavedRun(first, last, state, deliveries) in &saved.runs {
            let (first, last) = ((*first).max(partition.end), *last);
            if last < first {
                continue;
            }
            partition.extend(first, State::Available);
            let (state, deliveries) = match *state {
                ACCEPTED => (State::Accepted, 0),
                ARCHIVED => (State::Archived, 0),
                ARCHIVING if *deliveries >= partition.config.deliveries_max => {
                    (State::Archiving(Cause::Exhausted), *deliveries)
                }
                ARCHIVING => (State::Archiving(Cause::Rejected), *deliveries),
                _ => (State::Available, *deliveries),
            };
            partition.extend(last + 1, state);
            if let Some(run) = partition.runs.get_mut(&first) {
                run.deliveries = deliveries;
            }
        }
        // The original in-flight batches are not persisted. The runs take their place, as in Kafka.
        let runs = partition.runs.iter();
        partition.in_flight_batches = runs.map(|(first, run)| (*first, run.last)).collect();
        partition.advance();
        partition
    }

    /// Applies new settings. Existing acquisition locks keep their deadlines.
    pub fn configure(&mut self, config: &ShareConfig) {
        self.config = *config;
    }

    /// Returns the state to persist.
    pub fn saved(&self) -> Saved {
        self.assert_contiguous();
        let run = |(first, run): (&i64, &Run)| {
            let state = match run.state {
                // Acquisition locks do not survive a leader change.
                State::Available | State::Acquired { .. } => AVAILABLE,
                State::Accepted => ACCEPTED,
                State::Archiving(_) => ARCHIVING,
                State::Archived => ARCHIVED,
            };
            SavedRun(*first, run.last, state, run.deliveries)
        };
        Saved {
            start: self.start,
            runs: self.runs.iter().map(run).collect(),
        }
    }

    /// Returns the share-partition start offset.
    pub fn start(&self) -> i64 {
        self.start
    }

    /// Returns the next fetch offset, or `None` if the in-flight limit is reached and no record is
    /// available for redelivery.
    pub fn next(&self) -> Option<i64> {
        let mut runs = self.runs.iter();
        let free = runs.find(|(_, run)| run.state == State::Available);
        let has_capacity = self.end - self.start < self.config.in_flight_max;
        free.map(|(first, _)| *first)
            .or_else(|| has_capacity.then_some(self.end))
    }

    /// Applies a member's acknowledgements atomically: all or none.
    ///
    /// # Errors
    /// The member does not hold the acquisition lock of every record, or it renews a lock although
    /// the group forbids that.
    pub fn acknowledge(&mut self, member: &str, acks: &[Ack]) -> Result<(), NotHeld> {
        let is_allowed = |ack: &Ack| self.config.may_renew || !ack.verdict.is_renewal();
        if !(acks.iter()).all(|ack| self.holds(member, ack) && is_allowed(ack)) {
            return Err(NotHeld);
        }
        for ack in acks {
            for first in self.split_range(ack.first, ack.last) {
                match ack.verdict {
                    AckType::Accept => self.end_lock(first, State::Accepted),
                    AckType::Release => self.end_lock(first, State::Available),
                    AckType::Reject => self.end_lock(first, State::Archiving(Cause::Rejected)),
                    AckType::Gap => self.end_lock(first, State::Archived),
                    AckType::Renew(until) => self.renew(first, until),
                }
            }
        }
        self.merge_adjacent();
        self.advance();
        Ok(())
    }

    fn renew(&mut self, first: i64, end: Ticks) {
        let state = self.runs.get_mut(&first).map(|run| &mut run.state);
        if let Some(State::Acquired { until, .. }) = state {
            *until = end;
        }
    }

    fn holds(&self, member: &str, ack: &Ack) -> bool {
        // Ignore offsets below the start offset, which are already acknowledged or deleted.
        let first = ack.first.max(self.start);
        if ack.last < first {
            return ack.first <= ack.last;
        }
        let is_inside = ack.last < self.end;
        let begins = self.runs.range(..=first).next_back();
        let begins = begins.map_or(first, |(begins, _)| *begins);
        let mut runs = self.runs.range(begins..=ack.last);
        let is_held =
            |run: &Run| matches!(&run.state, State::Acquired { to, .. } if **to == *member);
        is_inside && runs.all(|(_, run)| is_held(run))
    }

    /// Releases all records acquired by a member. Returns true if there were any.
    pub fn release_member(&mut self, member: &str) -> bool {
        self.release_if(|to, _| **to == *member)
    }

    /// Releases records whose acquisition locks have expired. Returns true if there were any.
    pub fn expire(&mut self, now: Ticks) -> bool {
        self.release_if(|_, until| until <= now)
    }

    fn release_if(&mut self, is_due: impl Fn(&MemberId, Ticks) -> bool) -> bool {
        let is_due =
            |run: &Run| matches!(&run.state, State::Acquired { to, until } if is_due(to, *until));
        let due = self.runs.iter().filter(|(_, run)| is_due(run));
        let due: Vec<i64> = due.map(|(first, _)| *first).collect();
        for first in &due {
            self.end_lock(*first, State::Available);
        }
        if !due.is_empty() {
            self.merge_adjacent();
            self.advance();
        }
        !due.is_empty()
    }

    /// Returns the first range of records that awaits a dead letter.
    pub fn next_archiving(&self) -> Option<ArchivingRange> {
        self.runs.iter().find_map(|(first, run)| match run.state {
            State::Archiving(cause) => Some(ArchivingRange {
                first: *first,
                last: run.last,
                deliveries: run.deliveries,
                cause,
            }),
            _ => None,
        })
    }

    /// Archives records whose dead letters were written or dropped.
    pub fn finish_archiving(&mut self, first: i64, last: i64) {
        for first in self.split_range(first.max(self.start), last) {
            if let Some(run) = self.runs.get_mut(&first)
                && matches!(run.state, State::Archiving(_))
            {
                (run.state, run.deliveries) = (State::Archived, 0);
            }
        }
        self.merge_adjacent();
        self.advance();
    }

    /// Returns the earliest acquisition lock deadline.
    pub fn next_expiry(&self) -> Option<Ticks> {
        let locks = self.runs.values().filter_map(|run| match run.state {
            State::Acquired { until, .. } => Some(until),
            _ => None,
        });
        locks.min()
    }

    /// Advances the start offset to the log start offset. Returns true if it moved.
    pub fn trim(&mut self, log_start: i64) -> bool {
        if log_start <= self.start {
            return false;
        }
        self.split(log_start);
        self.runs = self.runs.split_off(&log_start);
        self.start = log_start;
        self.end = self.end.max(log_start);
        self.advance();
        true
    }

    /// Moves an acquired run to state `to`. A run at the delivery count limit is not made
    /// available.
    fn end_lock(&mut self, first: i64, to: State) {
        let limit = self.config.deliveries_max;
        let Some(run) = self.runs.get_mut(&first) else {
            return;
        };
        if !matches!(run.state, State::Acquired { .. }) {
            return;
        }
        run.state = match to {
            State::Available if run.deliveries >= limit => State::Archiving(Cause::Exhausted),
            to => to,
        };
        if !self.config.has_dead_letters && matches!(run.state, State::Archiving(_)) {
            run.state = State::Archived;
        }
        if run.state.is_done() {
            run.deliveries = 0;
        }
    }

    /// Archives `from..until`, which has no deliverable records. Acquired offsets are left for
    /// their holder to acknowledge.
    fn archive(&mut self, from: i64, until: i64) {
        if until <= from.max(self.start) {
            return;
        }
        for first in self.split_range(from, until - 1) {
            if let Some(run) = self.runs.get_mut(&first)
                && run.state == State::Available
            {
                (run.state, run.deliveries) = (State::Archived, 0);
            }
        }
        self.extend(until, State::Archived);
    }

    /// Extends the in-flight range to `end` with a run in `state`.
    fn extend(&mut self, end: i64, state: State) {
        if end > self.end {
            let run = Run {
                last: end - 1,
                state,
                deliveries: 0,
            };
            self.runs.insert(self.end, run);
            self.end = end;
        }
    }

    /// Splits runs at the bounds of `first..=last`, and returns the first offsets of those inside.
    fn split_range(&mut self, first: i64, last: i64) -> Vec<i64> {
        if last < first {
            return Vec::new();
        }
        self.split(first);
        self.split(last + 1);
        self.runs.range(first..=last).map(|(at, _)| *at).collect()
    }

    fn split(&mut self, at: i64) {
        if let Some((_, run)) = self.runs.range_mut(..at).next_back()
            && run.last >= at
        {
            let tail = run.clone();
            run.last = at - 1;
            self.runs.insert(at, tail);
        }
    }

    fn merge_adjacent(&mut self) {
        let mut joined: Option<(i64, Run)> = None;
        for (first, run) in std::mem::take(&mut self.runs) {
            match &mut joined {
                Some((_, before))
                    if before.state == run.state && before.deliveries == run.deliveries =>
                {
                    before.last = run.last;
                }
                _ => {
                    let before = joined.replace((first, run));
                    self.runs.extend(before);
                }
            }
        }
        self.runs.extend(joined);
    }

    /// Advances the start offset past accepted and archived runs.
    fn advance(&mut self) {
        while let Some(first) = self
            .runs
            .first_entry()
            .filter(|run| run.get().state.is_done())
        {
            let next = first.remove().last + 1;
            assert!(
                self.start < next,
                "start {} goes back to {next}",
                self.start
            );
            self.start = next;
        }
        while let Some(batch) = self.in_flight_batches.first_entry()
            && *batch.get() < self.start
        {
            batch.remove();
        }
        let first = self.runs.keys().next().copied();
        assert!(
            self.start <= self.end,
            "start {} > end {}",
            self.start,
            self.end
        );
        assert_eq!(
            first.unwrap_or(self.end),
            self.start,
            "the first run begins elsewhere"
        );
    }

    /// Asserts that the runs cover `start..end` in order and without gaps, and that the start
    /// offset has passed every finished run at the front.
    fn assert_contiguous(&self) {
        let mut next = self.start;
        for (first, run) in &self.runs {
            assert_eq!(*first, next, "a gap or an overlap before {run:?}");
            assert!(*first <= run.last, "an empty run at {first}: {run:?}");
            next = run.last + 1;
        }
        assert_eq!(next, self.end, "the last run ends elsewhere");
        let front = self.runs.values().next();
        assert!(front.is_none_or(|run| !run.state.is_done()), "{front:?}");
    }
}

fn size(first: i64, last: i64) -> usize {
    usize::try_from(last - first + 1).unwrap_or(0)
}
