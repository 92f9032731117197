//! The target shard's part in a move: stores the copies in future replicas.

use std::sync::Arc;

use super::protocol::{CopyPart, Job, MoveError, ShardMoveMessage};
use crate::config::ShardConfig;
use crate::partitions::Owner;
use crate::turn::Turn;
use thalweg_base::{ByteCount, Span, is_planted};
use thalweg_journal::{Journal, JournalError, Sequence};

/// The time between two checks for the flush of a round.
const FLUSH_CHECK_INTERVAL: Span = Span::millis(1);

#[derive(Debug)]
pub struct Target {
    job: Arc<Job>,
    /// The write group that ends a round, until it is flushed.
    last_group: Option<Sequence>,
}

impl Target {
    /// Creates the future replicas. Returns `None` while a former replica of one is still here.
    pub fn prepare(job: Arc<Job>, owner: &mut Owner) -> Option<Self> {
        if job.streams.iter().any(|it| owner.partitions.contains(*it)) {
            return None;
        }
        for stream in job.streams.iter().copied() {
            owner.partitions.create_future(&mut owner.journal, stream);
        }
        let last_group = None;
        Some(Self { job, last_group })
    }

    /// Stores a part of the copy. Returns true if it was the last.
    pub fn store(
        &mut self,
        job: &Arc<Job>,
        part: &CopyPart,
        (owner, config): (&mut Owner, &ShardConfig),
        turn: &mut Turn,
    ) -> bool {
        if !Arc::ptr_eq(job, &self.job) {
            return false;
        }
        let (partitions, journal) = (&mut owner.partitions, &mut owner.journal);
        let result = match part {
            CopyPart::Size(bytes) => check_space(*bytes, journal, config),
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

    /// Responds to the source once a round is flushed.
    pub fn on_timer(&mut self, journal: &Journal, turn: &mut Turn) {
        let Some(group) = self.last_group.take() else {
            return;
        };
        if journal.failure().is_some() {
            self.respond(Err(MoveError::Log(JournalError::Stopped.into())), turn);
        } else if group <= journal.flushed() || is_planted("a shard switches before the flush") {
            self.respond(Ok(()), turn);
        } else {
            self.last_group = Some(group);
            turn.wake_shard_moves_after(FLUSH_CHECK_INTERVAL);
        }
    }

    fn respond(&self, result: Result<(), MoveError>, turn: &mut Turn) {
        turn.send_shard_move(
            self.job.what.from,
            ShardMoveMessage::Stored(self.job.clone(), result),
        );
    }

    /// Gives up the future replicas to which the metadata has not switched.
    pub fn release(self, owner: &mut Owner) {
        owner.partitions.give_up_futures(&self.job.streams);
    }
}

/// Checks that a copy takes at most half of the space that is left before producers are refused.
fn check_space(bytes: ByteCount, journal: &Journal, config: &ShardConfig) -> Result<(), MoveError> {
    let reserve = config.journal.reserve_bytes.0 + 2 * config.journal.segment_bytes.0;
    let usable = journal.disk_space().map_or(u64::MAX, |it| it.usable.0);
    match usable.saturating_sub(reserve) / 2 >= bytes.0 {
        true => Ok(()),
        false => Err(MoveError::NoSpace),
    }
}
