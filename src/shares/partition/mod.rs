//! What a group has done with the records of one partition: which are lent to whom, and which are
//! done with.

mod acquire;
mod throttle;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::config::ShareConfig;
use crate::base::Ticks;

pub type MemberId = Arc<str>;

/// A group's way through one partition. The leader of the partition has it.
///
/// Always: `runs` covers `start..end` without gaps, and its first run is not done with.
#[derive(Clone, Debug)]
pub struct SharePartition {
    /// Everything before it is done with.
    start: i64,
    /// Nobody has had anything from here on.
    end: i64,
    /// By first offset.
    runs: BTreeMap<i64, Run>,
    /// The last offset of each in-flight batch, by first offset. As in Kafka, an in-flight batch is
    /// a range of records that were first acquired together. Every available run lies in them.
    in_flight_batches: BTreeMap<i64, i64>,
    deliveries_max: i16,
    in_flight_max: i64,
    has_dead_letters: bool,
    may_renew: bool,
}

/// Neighbouring records of the same fate.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Run {
    last: i64,
    state: State,
    /// How often they were lent. 0 for what is done with, so that neighbours become one.
    deliveries: i16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    Available,
    Lent {
        to: MemberId,
        until: Ticks,
    },
    Accepted,
    /// Given up: a dead letter is to say so first.
    Dying(Cause),
    /// Rejected, delivered too often, or no record at all.
    Archived,
}

impl State {
    fn is_done(&self) -> bool {
        matches!(self, Self::Accepted | Self::Archived)
    }
}

/// Why a record is given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Rejected,
    /// Delivered as often as it may be.
    Exhausted,
}

/// Neighbouring records that are given up for the same reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dying {
    pub first: i64,
    pub last: i64,
    pub deliveries: i16,
    pub cause: Cause,
}

/// A batch of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogBatch {
    pub first: i64,
    pub last: i64,
    /// False: it is a transaction's marker, which nobody reads.
    pub is_shown: bool,
}

/// Who wants records.
#[derive(Clone, Debug)]
pub struct Taker {
    pub member: MemberId,
    /// The lock ends then.
    pub until: Ticks,
    /// No more batches are begun once there are so many records.
    pub records_max: usize,
    /// There are never more records than that: the rest of a batch stays for others.
    pub is_exact: bool,
    /// The client wants ranges of about this size.
    pub batch_size: usize,
}

/// Records that are lent now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acquired {
    pub first: i64,
    pub last: i64,
    /// This delivery included.
    pub deliveries: i16,
}

/// What a member says of records that it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    pub first: i64,
    pub last: i64,
    pub verdict: Verdict,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Accept,
    /// Somebody else may try.
    Release,
    /// Nobody is to try again.
    Reject,
    /// There is no record at this offset.
    Pass,
    /// The member keeps it until then.
    Renew(Ticks),
}

impl Verdict {
    pub fn is_renewal(self) -> bool {
        matches!(self, Self::Renew(_))
    }
}

/// The member does not have all of the records that it acknowledges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotHeld;

/// What is kept of a share partition, for its next leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    /// -1: nobody has decided yet where the group begins.
    pub start: i64,
    /// In order.
    pub runs: Vec<SavedRun>,
}

/// First and last offset, Kafka's number for the state, deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedRun(pub i64, pub i64, pub i8, pub i16);

impl Saved {
    /// How many offsets from `start` on are done with, before others that are not: Kafka's delivery
    /// complete count (KIP-1226).
    pub fn done(&self) -> i64 {
        let done = (self.runs.iter()).filter(|run| matches!(run.2, ACCEPTED | ARCHIVED));
        // A record of the log may say anything.
        let count = |run: &SavedRun| run.1.saturating_sub(run.0).saturating_add(1).max(0);
        done.map(count).fold(0, i64::saturating_add)
    }
}

const AVAILABLE: i8 = 0;
const ACCEPTED: i8 = 2;
/// Kafka's ARCHIVING.
const DYING: i8 = 3;
const ARCHIVED: i8 = 4;

impl SharePartition {
    /// Goes on from what was kept, which says where the group begins.
    pub fn new(saved: &Saved, config: &ShareConfig) -> Self {
        let mut own = Self {
            start: saved.start,
            end: saved.start,
            runs: BTreeMap::new(),
            in_flight_batches: BTreeMap::new(),
            deliveries_max: config.deliveries_max,
            in_flight_max: config.in_flight_max,
            has_dead_letters: config.has_dead_letters,
            may_renew: config.may_renew,
        };
        for SavedRun(first, last, state, deliveries) in &saved.runs {
            let (first, last) = ((*first).max(own.end), *last);
            if last < first {
                continue;
            }
            own.extend(first, State::Available);
            let (state, deliveries) = match *state {
                ACCEPTED => (State::Accepted, 0),
                ARCHIVED => (State::Archived, 0),
                DYING if *deliveries >= own.deliveries_max => {
                    (State::Dying(Cause::Exhausted), *deliveries)
                }
                DYING => (State::Dying(Cause::Rejected), *deliveries),
                _ => (State::Available, *deliveries),
            };
            own.extend(last + 1, state);
            if let Some(run) = own.runs.get_mut(&first) {
                run.deliveries = deliveries;
            }
        }
        // The original in-flight batches are not persisted. The runs take their place, as in Kafka.
        let runs = own.runs.iter();
        own.in_flight_batches = runs.map(|(first, run)| (*first, run.last)).collect();
        own.advance();
        own
    }

    /// The group's settings are others now. What was lent stays lent for as long as was said.
    pub fn configure(&mut self, config: &ShareConfig) {
        self.deliveries_max = config.deliveries_max;
        self.in_flight_max = config.in_flight_max;
        self.has_dead_letters = config.has_dead_letters;
        self.may_renew = config.may_renew;
    }

    /// The state to persist.
    pub fn saved(&self) -> Saved {
        self.assert_contiguous();
        let run = |(first, run): (&i64, &Run)| {
            let state = match run.state {
                // The next leader does not know who has it.
                State::Available | State::Lent { .. } => AVAILABLE,
                State::Accepted => ACCEPTED,
                State::Dying(_) => DYING,
                State::Archived => ARCHIVED,
            };
            SavedRun(*first, run.last, state, run.deliveries)
        };
        Saved {
            start: self.start,
            runs: self.runs.iter().map(run).collect(),
        }
    }

    /// The first offset that is not done with.
    pub fn start(&self) -> i64 {
        self.start
    }

    /// Where the next records for a member are to be read. None: too many are in flight, and none
    /// of them has come back.
    pub fn next(&self) -> Option<i64> {
        let mut runs = self.runs.iter();
        let free = runs.find(|(_, run)| run.state == State::Available);
        let has_room = self.end - self.start < self.in_flight_max;
        free.map(|(first, _)| *first)
            .or_else(|| has_room.then_some(self.end))
    }

    /// Takes note of what a member says of records that it has: of all, or of none if it does not
    /// have one of them.
    ///
    /// # Errors
    /// The lock has ended, or another member has the record, or nobody; or the group's members may
    /// not renew locks.
    pub fn acknowledge(&mut self, member: &str, acks: &[Ack]) -> Result<(), NotHeld> {
        let is_allowed = |ack: &Ack| self.may_renew || !ack.verdict.is_renewal();
        if !(acks.iter()).all(|ack| self.holds(member, ack) && is_allowed(ack)) {
            return Err(NotHeld);
        }
        for ack in acks {
            for first in self.cut_out(ack.first, ack.last) {
                match ack.verdict {
                    Verdict::Accept => self.end_lock(first, State::Accepted),
                    Verdict::Release => self.end_lock(first, State::Available),
                    Verdict::Reject => self.end_lock(first, State::Dying(Cause::Rejected)),
                    Verdict::Pass => self.end_lock(first, State::Archived),
                    Verdict::Renew(until) => self.renew(first, until),
                }
            }
        }
        self.join_neighbours();
        self.advance();
        Ok(())
    }

    fn renew(&mut self, first: i64, end: Ticks) {
        let state = self.runs.get_mut(&first).map(|run| &mut run.state);
        if let Some(State::Lent { until, .. }) = state {
            *until = end;
        }
    }

    fn holds(&self, member: &str, ack: &Ack) -> bool {
        // A client may say again what was taken already, or speak of what the log has deleted.
        let first = ack.first.max(self.start);
        if ack.last < first {
            return ack.first <= ack.last;
        }
        let is_inside = ack.last < self.end;
        let begins = self.runs.range(..=first).next_back();
        let begins = begins.map_or(first, |(begins, _)| *begins);
        let mut runs = self.runs.range(begins..=ack.last);
        let is_lent = |run: &Run| matches!(&run.state, State::Lent { to, .. } if **to == *member);
        is_inside && runs.all(|(_, run)| is_lent(run))
    }

    /// Takes back what a member has, for it is gone. True: it had something.
    pub fn give_back(&mut self, member: &str) -> bool {
        self.take_back(|to, _| **to == *member)
    }

    /// Takes back what was lent for long enough. True: there was something.
    pub fn expire(&mut self, now: Ticks) -> bool {
        self.take_back(|_, until| until <= now)
    }

    fn take_back(&mut self, is_due: impl Fn(&MemberId, Ticks) -> bool) -> bool {
        let is_due =
            |run: &Run| matches!(&run.state, State::Lent { to, until } if is_due(to, *until));
        let due = self.runs.iter().filter(|(_, run)| is_due(run));
        let due: Vec<i64> = due.map(|(first, _)| *first).collect();
        for first in &due {
            self.end_lock(*first, State::Available);
        }
        if !due.is_empty() {
            self.join_neighbours();
            self.advance();
        }
        !due.is_empty()
    }

    /// The next records of which a dead letter is to tell.
    pub fn dying(&self) -> Option<Dying> {
        self.runs.iter().find_map(|(first, run)| match run.state {
            State::Dying(cause) => Some(Dying {
                first: *first,
                last: run.last,
                deliveries: run.deliveries,
                cause,
            }),
            _ => None,
        })
    }

    /// Dead letters tell of these records, or never will: they are done with.
    pub fn bury(&mut self, first: i64, last: i64) {
        for first in self.cut_out(first.max(self.start), last) {
            if let Some(run) = self.runs.get_mut(&first)
                && matches!(run.state, State::Dying(_))
            {
                (run.state, run.deliveries) = (State::Archived, 0);
            }
        }
        self.join_neighbours();
        self.advance();
    }

    /// When the next lock ends.
    pub fn next_expiry(&self) -> Option<Ticks> {
        let locks = self.runs.values().filter_map(|run| match run.state {
            State::Lent { until, .. } => Some(until),
            _ => None,
        });
        locks.min()
    }

    /// The log begins here now: what was before is gone.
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

    /// A lent run comes back. Nobody gets what was delivered too often.
    fn end_lock(&mut self, first: i64, to: State) {
        let most = self.deliveries_max;
        let Some(run) = self.runs.get_mut(&first) else {
            return;
        };
        if !matches!(run.state, State::Lent { .. }) {
            return;
        }
        run.state = match to {
            State::Available if run.deliveries >= most => State::Dying(Cause::Exhausted),
            to => to,
        };
        if !self.has_dead_letters && matches!(run.state, State::Dying(_)) {
            run.state = State::Archived;
        }
        if run.state.is_done() {
            run.deliveries = 0;
        }
    }

    /// Offsets `from .. until` have no record for anybody. Those that are lent are acknowledged by
    /// who has them.
    fn archive(&mut self, from: i64, until: i64) {
        if until <= from.max(self.start) {
            return;
        }
        for first in self.cut_out(from, until - 1) {
            if let Some(run) = self.runs.get_mut(&first)
                && run.state == State::Available
            {
                (run.state, run.deliveries) = (State::Archived, 0);
            }
        }
        self.extend(until, State::Archived);
    }

    /// Runs reach up to `end` now.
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

    /// The runs that lie in `first ..= last`, after those at its ends were cut there.
    fn cut_out(&mut self, first: i64, last: i64) -> Vec<i64> {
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
            let behind = run.clone();
            run.last = at - 1;
            self.runs.insert(at, behind);
        }
    }

    fn join_neighbours(&mut self) {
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

    /// Forgets what is done with at the front.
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
