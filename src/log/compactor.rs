//! Compaction, carried out: which partition comes next, and its round step by step. Reading and
//! staging are the journal's; what stays is decided on another thread (`compaction`).

use bytes::Bytes;

use super::compaction::{Room, Round, Task};
use super::key_reads::{Found, KeyReads};
use super::offset::Offset;
use super::partitions::Partitions;
use super::replicated::SetNumber;
use super::retention_clock::RetentionTime;
use crate::base::limits::COMPACTION_SEGMENT_WAIT;
use crate::base::{Span, Ticks};
use crate::journal::{Journal, ReadDone, RewriteRequest, Rewriting, Slice, StreamId};
use crate::wire::batch::{BatchHeader, Codec};

/// An errand ends behind 2 MiB of records. Compressed ones are taken to be eight times as long.
const WORK_BYTES: usize = 2 << 20;
const PACKED: usize = 8;
/// After a round was given up, for want of space, say.
const REST: Span = Span::seconds(60);
/// How long a checkpoint may take, without which what lies in an ended segment stays as it is.
const SETTLING: Span = Span::seconds(2);

/// Compacts one partition at a time.
#[derive(Debug, Default)]
pub struct Compactor {
    under_way: Option<UnderWay>,
    /// Those that come next; the last needs it most.
    due: Vec<StreamId>,
    /// A round has got somewhere since they were looked for: perhaps more is left to do.
    goes_on: bool,
    rests_until: Ticks,
    /// A segment was ended for them: so one round takes all that was there.
    ended: Option<Ended>,
    /// The next one may be ended then.
    ends_next: Ticks,
}

/// A segment that was ended before its time.
#[derive(Clone, Copy, Debug)]
struct Ended {
    segment: u32,
    /// It is not waited for any longer.
    until: Ticks,
}

#[derive(Debug)]
struct UnderWay {
    /// None while another thread works on it.
    round: Option<Box<Round>>,
    reads: KeyReads,
    /// What the next errand is to do.
    rest: Option<Job>,
    /// Up to where batches are made anew; None while keys are learned.
    reached: Option<Offset>,
}

/// Entries that are to be learned, or made anew.
#[derive(Debug, Default)]
struct Job {
    waiting: Vec<Slice>,
    /// None: keys are learned.
    made: Option<Vec<Slice>>,
}

/// Work for another thread.
pub struct Work {
    round: Box<Round>,
    job: Job,
}

/// What came of it. Entries may be left, as others want that thread, too.
#[derive(Debug)]
pub struct Worked {
    round: Box<Round>,
    job: Job,
}

impl Work {
    /// It takes some ten milliseconds, or one batch.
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
        match &mut job.made {
            Some(made) => made.extend(self.round.make_anew(slices)),
            None => self.round.learn(&slices),
        }
        Worked {
            round: self.round,
            job: self.job,
        }
    }
}

/// Bytes of records, about.
fn weight_of(batch: &Bytes) -> usize {
    let codec = BatchHeader::parse(batch).ok().and_then(|it| it.codec());
    match codec {
        None | Some(Codec::None) => batch.len(),
        Some(_) => batch.len() * PACKED,
    }
}

impl Compactor {
    /// Looks which partitions need it, every few seconds.
    pub fn look(
        &mut self,
        partitions: &mut Partitions,
        journal: &mut Journal,
        time: RetentionTime,
    ) {
        if self.under_way.is_none() && self.due.is_empty() && time.ticks >= self.rests_until {
            self.find(partitions, journal, time);
        }
    }

    fn find(&mut self, partitions: &mut Partitions, journal: &mut Journal, time: RetentionTime) {
        let (due, waits) = partitions.dirty(journal, time);
        self.due = due;
        if waits
            && time.ticks >= self.ends_next
            && let Some(segment) = journal.end_segment()
        {
            self.ends_next = time.ticks + COMPACTION_SEGMENT_WAIT;
            let until = time.ticks + SETTLING;
            self.ended = Some(Ended { segment, until });
        }
    }

    /// Begins with the one that needs it most, if none is under way. After a round it is looked at
    /// once which do. `has_all`: all replicas of the set are in sync. `room` is for one round.
    pub fn begin(
        &mut self,
        partitions: &mut Partitions,
        journal: &mut Journal,
        time: RetentionTime,
        has_all: &dyn Fn(SetNumber) -> bool,
        room: Room,
    ) {
        if self.under_way.is_some() {
            return;
        }
        if self.due.is_empty() && std::mem::take(&mut self.goes_on) {
            self.find(partitions, journal, time);
        }
        if self.is_settling(journal, time.ticks) {
            return;
        }
        while self.under_way.is_none()
            && let Some(stream) = self.due.pop()
        {
            let task = partitions.task(journal, stream, time, has_all, room);
            self.under_way = task.map(|task| UnderWay {
                reads: KeyReads::new(&task),
                round: Some(Box::new(Round::new(task, time.ticks))),
                rest: None,
                reached: None,
            });
        }
    }

    /// Returns the partition that is being compacted.
    #[cfg(test)]
    pub(crate) fn current(&self) -> Option<StreamId> {
        self.under_way.as_ref().map(|it| it.reads.stream)
    }

    /// The segment that was ended last may not be compacted yet.
    fn is_settling(&self, journal: &Journal, now: Ticks) -> bool {
        let ended = self.ended.filter(|ended| now < ended.until);
        ended.is_some_and(|ended| !journal.is_settled(ended.segment))
    }

    /// Partitions wait for the end of the last round, or of a segment.
    pub fn has_more(&self, journal: &Journal, now: Ticks) -> bool {
        self.under_way.is_none() && !self.due.is_empty() && !self.is_settling(journal, now)
    }

    /// Takes the round further: once in every turn. Some: this is to be done by another thread, and
    /// `worked` told. Returns the round, too, if it has ended.
    pub fn step(&mut self, journal: &mut Journal, now: Ticks) -> (Option<Work>, Option<Round>) {
        let Some(under) = &mut self.under_way else {
            return (None, None);
        };
        if under.rest.is_some() {
            return (under.work(), None);
        }
        let Some(reached) = under.reached else {
            return (self.learn(journal, now), None);
        };
        let Some(round) = &under.round else {
            return (None, None);
        };
        match journal.rewriting() {
            Rewriting::UnderWay => {}
            Rewriting::Entries(waiting) => {
                let made = Some(Vec::with_capacity(waiting.len()));
                under.rest = Some(Job { waiting, made });
                return (under.work(), None);
            }
            Rewriting::Done(end) => {
                let end = Offset::from(end);
                if end <= reached || end >= round.learned {
                    return (None, self.end(end.max(reached)));
                }
                under.reached = Some(end);
                journal.rewrite(request(&round.task, end));
            }
            Rewriting::GivenUp => self.give_up(now),
        }
        (None, None)
    }

    /// Batches were made anew up to `reached`. The next round begins there, so that it looks at
    /// those behind.
    fn end(&mut self, reached: Offset) -> Option<Round> {
        let mut round = self.under_way.take()?.round?;
        round.learned = round.learned.min(reached);
        self.goes_on |= round.learned > round.task.from;
        Some(*round)
    }

    fn give_up(&mut self, now: Ticks) {
        self.under_way = None;
        self.due.clear();
        self.goes_on = false;
        self.rests_until = now + REST;
    }

    /// Goes on with what was read, or begins to make batches anew.
    fn learn(&mut self, journal: &mut Journal, now: Ticks) -> Option<Work> {
        loop {
            let under = self.under_way.as_mut()?;
            if let Some(round) = under.round.as_ref().filter(|round| round.is_learned) {
                // A read that ended later would be taken for the next round's.
                if !under.reads.is_under_way() {
                    under.reached = Some(Offset(0));
                    journal.rewrite(request(&round.task, Offset(0)));
                }
                return None;
            }
            under.reads.go_on(journal);
            let round = under.round.as_mut()?;
            match under.reads.take()? {
                Found::Entries(waiting) => {
                    under.reads.go_on(journal);
                    under.rest = Some(Job {
                        waiting,
                        made: None,
                    });
                    return under.work();
                }
                Found::Lost(end) => round.pass(end),
                // Trimmed meanwhile, say. Without its keys nothing may be made anew.
                Found::Failed => {
                    self.give_up(now);
                    return None;
                }
            }
        }
    }

    /// A read of keys has ended; `step` goes on with them.
    pub fn read_ended(&mut self, done: ReadDone) {
        if let Some(under) = &mut self.under_way {
            under.reads.ended(done);
        }
    }

    /// Another thread has done its work.
    pub fn worked(&mut self, worked: Worked, journal: &mut Journal) {
        let Some(under) = &mut self.under_way else {
            return;
        };
        under.round = Some(worked.round);
        match worked.job {
            job if !job.waiting.is_empty() => under.rest = Some(job),
            Job {
                made: Some(made), ..
            } => journal.rewritten(made),
            Job { made: None, .. } => {}
        }
    }
}

impl UnderWay {
    fn work(&mut self) -> Option<Work> {
        let (round, job) = (self.round.take()?, self.rest.take());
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
#[path = "compaction_tests.rs"]
mod tests;
