//! The target shard's part in a move: stores the copies in future replicas.
//!
//! The originals are deleted after the switch, and may be the only other copy. So each round is
//! read back from the device before it counts as stored.

use std::sync::Arc;

use super::protocol::{CopyPart, Job, MoveError, ShardMoveMessage};
use crate::config::ShardConfig;
use crate::partitions::ReplicaManager;
use crate::turn::Turn;
use thalweg_base::{ByteCount, ShardId, Span};
use thalweg_cluster::shard_moves::ShardMove;
use thalweg_journal::{Index, Journal, JournalError, ReadDone, ScrubRange, Sequence, StreamId};

/// The time between two checks for the flush of a round.
const FLUSH_CHECK_INTERVAL: Span = Span::millis(1);

#[derive(Debug)]
pub struct Target {
    job: Arc<Job>,
    /// The write group that ends a round, until the round is flushed and read back.
    last_group: Option<Sequence>,
    /// For each of the job's streams, the index below which it was read back.
    verified: Vec<Index>,
    /// The position in `verified` of the stream whose read is in flight.
    reading: Option<usize>,
}

impl Target {
    /// Creates the future replicas. Returns `None` while a former replica of one is still here.
    pub fn prepare(job: Arc<Job>, replicas: &mut ReplicaManager) -> Option<Self> {
        if job
            .streams
            .iter()
            .any(|it| replicas.partitions.contains(*it))
        {
            return None;
        }
        for stream in job.streams.iter().copied() {
            replicas
                .partitions
                .create_future(&mut replicas.journal, stream);
        }
        Some(Self {
            verified: vec![Index(0); job.streams.len()],
            job,
            last_group: None,
            reading: None,
        })
    }

    /// Stores a part of the copy. Returns true if it was the last.
    pub fn store(
        &mut self,
        job: &Arc<Job>,
        part: &CopyPart,
        replicas: &mut ReplicaManager,
        config: &ShardConfig,
        turn: &mut Turn,
    ) -> bool {
        if !Arc::ptr_eq(job, &self.job) {
            return false;
        }
        let (partitions, journal) = (&mut replicas.partitions, &mut replicas.journal);
        let result = match part {
            CopyPart::Size(bytes) => check_space(*bytes, &job.what, journal, config),
            // With a mark, records would now be deleted to free space for the producers.
            CopyPart::Entries { .. }
                if journal.bytes_to_mark().is_some() && journal.is_space_low() =>
            {
                Err(MoveError::NoSpace)
            }
            CopyPart::Entries {
                stream,
                start,
                slices,
            } => (partitions.append_to_future(journal, (*stream, *start), slices, turn.now))
                .map_err(MoveError::Log),
            CopyPart::States(states) => (states.iter())
                .try_for_each(|state| partitions.complete_future(journal, state))
                .map_err(MoveError::Log),
        };
        let (Ok(()), CopyPart::States(states)) = (result, part) else {
            self.respond(result, turn);
            return false;
        };
        journal.end_linger();
        self.last_group = Some(journal.newest_staged());
        self.on_timer(journal, turn);
        !states.is_empty()
    }

    /// Reads the round back once it is flushed, and then responds to the source.
    pub fn on_timer(&mut self, journal: &mut Journal, turn: &mut Turn) {
        let Some(group) = self.last_group.filter(|_| self.reading.is_none()) else {
            return;
        };
        if journal.failure().is_some() {
            self.end_round(Err(JournalError::Stopped), turn);
        } else if group > journal.flushed() {
            turn.wake_shard_moves_after(FLUSH_CHECK_INTERVAL);
        } else if let Some((position, range)) = self.next_unverified(journal) {
            self.reading = Some(position);
            if let Some(done) = journal.read_back(range) {
                turn.send_shard_move(turn.shard_id, ShardMoveMessage::ReadBack(done));
            }
        } else {
            self.end_round(Ok(()), turn);
        }
    }

    fn next_unverified(&self, journal: &Journal) -> Option<(usize, ScrubRange)> {
        let mut streams = self.job.streams.iter().copied().enumerate();
        streams.find_map(|(position, stream)| {
            let (first, until) = journal.range(stream)?;
            let from = first.max(self.verified[position]);
            let range = ScrubRange {
                stream,
                from,
                until,
            };
            (from < until).then_some((position, range))
        })
    }

    pub fn on_read_back(&mut self, done: ReadDone, journal: &mut Journal, turn: &mut Turn) {
        let Some(position) = self.reading.take() else {
            return;
        };
        match done.result.map(|it| it.last().map(|last| last.head.end())) {
            Ok(Some(end)) => {
                self.verified[position] = end;
                self.on_timer(journal, turn);
            }
            // The entries are being relocated.
            Ok(None) => _ = turn.wake_shard_moves_after(FLUSH_CHECK_INTERVAL),
            Err(error) => self.end_round(Err(error), turn),
        }
    }

    /// Returns the streams of the future replicas.
    pub fn streams(&self) -> &[StreamId] {
        &self.job.streams
    }

    /// Returns true while a read is in flight.
    pub fn is_reading(&self) -> bool {
        self.reading.is_some()
    }

    fn end_round(&mut self, result: Result<(), JournalError>, turn: &mut Turn) {
        self.last_group = None;
        self.respond(result.map_err(|it| MoveError::Log(it.into())), turn);
    }

    fn respond(&self, result: Result<(), MoveError>, turn: &mut Turn) {
        turn.send_shard_move(
            self.job.what.from,
            ShardMoveMessage::Stored(self.job.clone(), result),
        );
    }

    /// Gives up the future replicas to which the metadata has not switched.
    pub fn release(self, replicas: &mut ReplicaManager) {
        replicas.partitions.give_up_futures(&self.job.streams);
    }
}

/// Checks that a copy takes at most half of the space that is left before producers are refused,
/// and that it causes no deletion for `log.retention.disk.percent`.
///
/// Within one file system, a move frees as much as it takes, so it may exceed the mark meanwhile:
/// see `Shard::duplicate_bytes`. On another one, the partitions must fit below the mark.
fn check_space(
    bytes: ByteCount,
    what: &ShardMove,
    journal: &Journal,
    config: &ShardConfig,
) -> Result<(), MoveError> {
    let reserve = config.journal.reserve_bytes.0 + 2 * config.journal.segment_bytes.0;
    let usable = journal.disk_space().map_or(u64::MAX, |it| it.usable.0);
    let file_system = |shard: ShardId| config.file_systems[usize::from(shard.0)];
    let changes_disk = file_system(what.from) != file_system(what.to);
    if usable.saturating_sub(reserve) / 2 < bytes.0 {
        Err(MoveError::NoSpace)
    } else if changes_disk && journal.bytes_to_mark().is_some_and(|it| it.0 / 2 < bytes.0) {
        Err(MoveError::AboveMark)
    } else {
        Ok(())
    }
}
