//! The source shard's part in a move: copies its replicas in rounds, and proposes the switch.
//!
//! The first round copies the existing records, at a limited rate. Each further round copies those
//! that have arrived during the one before. A round ends when the target has flushed it and read it
//! back. After a small round the replicas are frozen, and a last one follows.

use std::sync::Arc;

use super::protocol::{CopyPart, Job, MoveError, ShardMoveMessage};
use crate::message::Outcome;
use crate::partitions::{COPY_READ, ReplicaManager};
use crate::turn::Turn;
use thalweg_admin::InForce;
use thalweg_base::scale::Limit;
use thalweg_base::{ByteCount, Span, Ticks, is_planted};
use thalweg_cluster::shard_moves::ShardSwitch;
use thalweg_cluster::{Metadata, Refusal};
use thalweg_journal::{JournalError, ReadDone, ReadRequest, StreamId};
use thalweg_log::{CopyState, LogError, Offset};

/// Partitions move together only up to this size, because none is compacted until all have moved.
const BATCH_BYTES_MAX: u64 = 4 << 30;
/// The replicas are frozen after a round of at most this size, so the last one is short.
const SMALL_ROUND_BYTES: u64 = 8 << 20;
/// A move is abandoned if the producers outpace this many rounds.
const ROUNDS_MAX: u32 = 32;
/// The time between two attempts while the target's journal is busy, or a partition is being
/// compacted, and between two checks of the metadata for the switch.
const RETRY_INTERVAL: Span = Span::millis(2);
/// A move is abandoned if the target takes longer than this for the last round.
const FREEZE_MAX: Span = Span::seconds(1);
/// The time after which a switch that was refused, but is still possible, is proposed again.
const PROPOSAL_INTERVAL: Span = Span::millis(100);

/// The parts of the shard that a move uses.
pub struct Context<'a> {
    pub replicas: &'a mut ReplicaManager,
    pub metadata: &'a Metadata,
    pub config: InForce<'a>,
    pub turn: &'a mut Turn,
}

/// What the shard is to do after an event.
pub enum Step {
    Wait,
    Propose(ShardSwitch),
    End(Result<(), MoveError>),
}

/// The offsets of a partition that are left to copy in this round.
#[derive(Debug)]
struct Remainder {
    stream: StreamId,
    from: Offset,
    until: Offset,
}

#[derive(Debug)]
enum Phase {
    Paused {
        until: Ticks,
    },
    Reading,
    /// The target is storing the entries up to `end`, which have `bytes` bytes.
    Storing {
        end: Offset,
        bytes: u64,
    },
    /// The target is flushing the round, or checking its space before the first.
    Flushing,
    /// The switch is proposed. `retry_at` is set after a refusal.
    Switching {
        check_at: Ticks,
        retry_at: Option<Ticks>,
    },
}

#[derive(Debug)]
pub struct Source {
    job: Arc<Job>,
    phase: Phase,
    remainders: Vec<Remainder>,
    /// The index of the partition that is being copied.
    current: usize,
    /// The number of rounds that have begun.
    rounds: u32,
    round_bytes: u64,
    is_round_flushed: bool,
    /// The switch for the state in which the replicas were frozen, and the last round's deadline.
    frozen: Option<(ShardSwitch, Ticks)>,
}

impl Source {
    pub fn new(job: Arc<Job>, replicas: &mut ReplicaManager) -> Self {
        let remainder = |stream: &StreamId| Remainder {
            stream: *stream,
            from: Offset(0),
            until: Offset(0),
        };
        let source = Self {
            remainders: job.streams.iter().map(remainder).collect(),
            current: job.streams.len(),
            job,
            phase: Phase::Flushing,
            rounds: 0,
            round_bytes: 0,
            is_round_flushed: false,
            frozen: None,
        };
        source.set_copy_state(replicas, CopyState::Copying);
        source
    }

    /// Sends the target the size of the partitions.
    pub fn start(&mut self, at: &mut Context<'_>) -> Step {
        let streams = self.job.streams.iter();
        let bytes = streams
            .map(|it| at.replicas.journal.stream_bytes(*it).0)
            .sum();
        if bytes > BATCH_BYTES_MAX && self.job.streams.len() > 1 {
            return Step::End(Err(MoveError::TooLarge));
        }
        self.send(CopyPart::Size(ByteCount(bytes)), at)
    }

    /// Returns the streams of the replicas, once they are frozen.
    pub fn frozen_streams(&self) -> Option<&[StreamId]> {
        self.frozen.as_ref().map(|_| &self.job.streams[..])
    }

    fn is_overdue(&self, now: Ticks) -> bool {
        self.frozen.as_ref().is_some_and(|it| it.1 <= now)
    }

    /// Lets the replicas that are still here be written and compacted again.
    pub fn end(&self, replicas: &mut ReplicaManager) {
        self.set_copy_state(replicas, CopyState::None);
    }

    fn set_copy_state(&self, replicas: &mut ReplicaManager, state: CopyState) {
        for stream in &self.job.streams {
            replicas.partitions.set_copy_state(*stream, state);
        }
    }

    pub fn on_timer(&mut self, at: &mut Context<'_>) -> Step {
        let now = at.turn.now.ticks;
        match self.phase {
            // A read is awaited in any case, or the next move would take it for its own.
            Phase::Paused { .. } | Phase::Storing { .. } | Phase::Flushing
                if self.is_overdue(now) =>
            {
                Step::End(Err(MoveError::TooSlow))
            }
            Phase::Paused { until } if until <= now => self.copy(at),
            Phase::Switching { check_at, retry_at } if check_at <= now => {
                self.check_switch(retry_at, at)
            }
            _ => Step::Wait,
        }
    }

    /// Starts the next read, or has the target flush the round.
    fn copy(&mut self, at: &mut Context<'_>) -> Step {
        let is_valid = |stream: &StreamId| at.replicas.partitions.is_copy_valid(*stream);
        let switch = at.metadata.shard_switch(&self.job.what);
        let Some(switch) = switch.filter(|_| self.job.streams.iter().all(is_valid)) else {
            return Step::End(Err(MoveError::Obsolete));
        };
        let settings = at.config.balance_settings();
        if settings.excluded.contains(&*self.job.topic_name) || settings.is_enabled == Some(false) {
            return Step::End(Err(MoveError::Stopped));
        }
        // A round of compaction changes the state together with records that may be copied already.
        if (at.replicas.compactor.current()).is_some_and(|it| self.job.streams.contains(&it)) {
            return self.pause(RETRY_INTERVAL, at);
        }
        loop {
            while let Some(rest) = self.remainders.get_mut(self.current) {
                rest.from = rest.from.max(log_range(at.replicas, rest.stream).0);
                if rest.from < rest.until {
                    return self.read(at);
                }
                self.current += 1;
            }
            if !std::mem::take(&mut self.is_round_flushed) {
                return self.end_round(at);
            }
            if let Err(error) = self.begin_round(&switch, at) {
                return Step::End(Err(error));
            }
        }
    }

    fn begin_round(&mut self, switch: &ShardSwitch, at: &mut Context<'_>) -> Result<(), MoveError> {
        let replicas = &mut *at.replicas;
        if self.rounds == ROUNDS_MAX {
            return Err(MoveError::TooSlow);
        }
        if self.rounds > 0
            && self.round_bytes <= Limit::ShardMoveReads.scaled_in_tests(SMALL_ROUND_BYTES, 20_000)
        {
            self.frozen = Some((switch.clone(), at.turn.wake_shard_moves_after(FREEZE_MAX)));
            if !is_planted("a moving replica is not frozen") {
                self.set_copy_state(replicas, CopyState::Frozen);
            }
        }
        for rest in &mut self.remainders {
            rest.until = log_range(replicas, rest.stream).1;
        }
        (self.current, self.rounds, self.round_bytes) = (0, self.rounds + 1, 0);
        Ok(())
    }

    fn read(&mut self, at: &mut Context<'_>) -> Step {
        let rest = &self.remainders[self.current];
        self.phase = Phase::Reading;
        let done = at.replicas.journal.read(ReadRequest {
            token: COPY_READ,
            stream: rest.stream,
            from: rest.from.into(),
            until: rest.until.into(),
            bytes_max: ByteCount(Limit::ShardMoveReads.scaled_in_tests(256 << 10, 2_000)),
            first_whole: true,
            entries_max: Limit::ShardMoveReads.scaled_in_tests(4_096, 10),
        });
        match done {
            Some(done) if done.result.as_ref().is_ok_and(Vec::is_empty) => {
                Step::End(Err(MoveError::Obsolete))
            }
            Some(done) => self.on_read(done, at),
            None => Step::Wait,
        }
    }

    pub fn on_read(&mut self, done: ReadDone, at: &mut Context<'_>) -> Step {
        let Remainder { stream, from, .. } = self.remainders[self.current];
        let (start, _) = log_range(at.replicas, stream);
        let slices = match done.result {
            Ok(slices) if start <= from => slices,
            Err(error) if start <= from => return Step::End(Err(MoveError::Log(error.into()))),
            // Retention has deleted records meanwhile.
            _ => Vec::new(),
        };
        let Some(end) = slices.last().map(|last| last.head.end().into()) else {
            return self.pause(RETRY_INTERVAL, at);
        };
        if self.is_overdue(at.turn.now.ticks) {
            return Step::End(Err(MoveError::TooSlow));
        }
        let bytes = slices.iter().map(|it| it.payload.len() as u64).sum();
        self.phase = Phase::Storing { end, bytes };
        let part = CopyPart::Entries {
            stream,
            start,
            slices,
        };
        self.send(part, at)
    }

    fn end_round(&mut self, at: &mut Context<'_>) -> Step {
        let streams = self.job.streams.iter().filter(|_| self.frozen.is_some());
        let states = streams.filter_map(|it| at.replicas.partitions.replica_state(*it));
        let part = CopyPart::States(states.collect());
        self.phase = Phase::Flushing;
        self.send(part, at)
    }

    fn send(&self, part: CopyPart, at: &mut Context<'_>) -> Step {
        (at.turn).send_shard_move(
            self.job.what.to,
            ShardMoveMessage::Store(self.job.clone(), part),
        );
        Step::Wait
    }

    pub fn on_stored(
        &mut self,
        job: &Arc<Job>,
        result: Result<(), MoveError>,
        at: &mut Context<'_>,
    ) -> Step {
        match (result, &self.phase) {
            _ if !Arc::ptr_eq(job, &self.job) => Step::Wait,
            (Err(MoveError::Log(LogError::Journal(JournalError::Busy))), _) => {
                self.pause(RETRY_INTERVAL, at)
            }
            (Err(error), _) => Step::End(Err(error)),
            (Ok(()), &Phase::Storing { end, bytes }) => {
                self.remainders[self.current].from = end;
                self.round_bytes += bytes;
                if self.rounds > 1 {
                    return self.copy(at);
                }
                let rate = at.config.balance_settings().rate.max(1);
                self.pause(Span(bytes * 1_000_000_000 / rate), at)
            }
            (Ok(()), _) if self.frozen.is_some() => self.check_switch(Some(at.turn.now.ticks), at),
            (Ok(()), _) => {
                self.is_round_flushed = true;
                self.copy(at)
            }
        }
    }

    fn pause(&mut self, span: Span, at: &mut Context<'_>) -> Step {
        let until = at.turn.wake_shard_moves_after(span);
        self.phase = Phase::Paused { until };
        Step::Wait
    }

    /// Ends the move once the metadata shows the switch, or rules it out. Otherwise proposes it, if
    /// `retry_at` has come.
    fn check_switch(&mut self, retry_at: Option<Ticks>, at: &mut Context<'_>) -> Step {
        let what = &self.job.what;
        let switch = at.metadata.shard_switch(what);
        let frozen = self.frozen.as_ref().map(|it| &it.0);
        let Some(switch) = switch.filter(|it| Some(it) == frozen) else {
            let topic = at.metadata.topic_by_id(what.topic);
            let location = topic.and_then(|topic| topic.partition(what.partitions[0]));
            let is_moved =
                location.is_some_and(|it| at.metadata.shard_on(what.node, it) == what.to);
            return Step::End(if is_moved {
                Ok(())
            } else {
                Err(MoveError::Obsolete)
            });
        };
        let is_due = retry_at.is_some_and(|it| it <= at.turn.now.ticks);
        self.phase = Phase::Switching {
            check_at: at.turn.wake_shard_moves_after(RETRY_INTERVAL),
            retry_at: retry_at.filter(|_| !is_due),
        };
        if is_due {
            Step::Propose(switch)
        } else {
            Step::Wait
        }
    }

    /// Handles the outcome of a proposal. In a cluster a refusal proves nothing, because it may be
    /// that of a resent proposal whose first copy was committed.
    pub fn on_decided(
        &mut self,
        outcomes: &[Outcome],
        is_standalone: bool,
        at: &mut Context<'_>,
    ) -> Step {
        match (&mut self.phase, outcomes) {
            (Phase::Switching { .. }, [Err(Refusal::Journal(JournalError::Full))])
                if is_standalone =>
            {
                return Step::End(Err(MoveError::NoSpace));
            }
            (Phase::Switching { retry_at, .. }, [Err(_)]) => {
                *retry_at = Some(at.turn.now.ticks + PROPOSAL_INTERVAL);
            }
            _ => {}
        }
        Step::Wait
    }
}

/// Returns a partition's log start and end offsets, which are 0 if it was deleted.
fn log_range(replicas: &ReplicaManager, stream: StreamId) -> (Offset, Offset) {
    let facts = replicas.partitions.facts(&replicas.journal, stream);
    facts.map_or((Offset(0), Offset(0)), |it| (it.log_start, it.end))
}
