//! Rebuilding a partition's leader epochs, producers and transactions after rows were lost.
//!
//! That state is a function of the rows in the log. If recovery misses some, what it derives from
//! later rows is wrong: without an abort marker, the producer's next commit would publish the
//! aborted records. So a copy of the state as it was before the first missing row is kept, and
//! saved in checkpoints. It is advanced row by row as the rows are repaired, and replaces the
//! partition's state once it reaches the log's end. Until then the partition serves no client.

use super::damage::RepairStatus;
use super::error::LogError;
use super::offset::Offset;
use super::partitions::{Partitions, partition_at};
use super::producer_expiry::LastWrite;
use super::replicated::SetId;
use thalweg_journal::{Journal, Slice, StreamId};

impl Partitions {
    /// Returns whether a replicated partition must not serve clients, because its log end offset,
    /// or its producer and transaction state, is unknown until a repair.
    pub fn is_incomplete(&self, stream: StreamId) -> bool {
        self.damage.is_tracked && self.damage.is_incomplete(stream) && self.is_shared(stream)
    }

    /// Checks that the partition may serve clients.
    ///
    /// # Errors
    /// `NotLeader`, which clients retry, if the partition `is_incomplete`.
    pub(super) fn check_complete(&self, stream: StreamId) -> Result<(), LogError> {
        if self.is_incomplete(stream) {
            return Err(LogError::NotLeader);
        }
        Ok(())
    }

    /// Returns whether a partition of the set is incomplete. Its leader epochs may be wrong, so
    /// followers must not truncate by them.
    pub fn has_incomplete(&self, set: SetId) -> bool {
        let damage = &self.damage;
        let mut streams = damage.lost_tails.keys().chain(damage.rebuilds.keys());
        streams.any(|stream| self.set_of(*stream) == Some(set))
    }

    /// Starts a rebuild from the current state, which covers the rows below `from`, unless one is
    /// running.
    pub(super) fn start_rebuild(&mut self, stream: StreamId, from: Offset) {
        let is_due = self.damage.is_tracked && !self.damage.rebuilds.contains_key(&stream);
        let Some(partition) = self.find(stream).filter(|_| is_due) else {
            return;
        };
        let mut state = Box::new(partition.clone());
        (state.end, state.local_start) = (from, partition.local_start.min(from));
        state.epochs.truncate(from);
        self.damage.rebuilds.insert(stream, state);
    }

    /// Returns the offsets whose rows the rebuild needs next, or `None` if there is no rebuild, it
    /// has just finished, or it waits for a repair.
    pub fn rows_to_replay(
        &mut self,
        journal: &mut Journal,
        stream: StreamId,
    ) -> Option<(Offset, Offset)> {
        let partition = self.find(stream)?;
        let (start, end) = (partition.local_start, partition.end);
        loop {
            let state = self.damage.rebuilds.get_mut(&stream)?;
            state.start_at(start);
            let from = state.end;
            if from >= end {
                self.finish_rebuild(stream);
                // A coordinator loads the partition after this, and reads the markers itself.
                self.find_mut(stream)?.settle_transactions(&mut Vec::new());
                journal.save_state(stream, self);
                return None;
            }
            let missing = self.damaged_at(stream, from).filter(|it| it.row.is_none());
            let Some(missing) = missing else {
                return Some((from, self.next_damage(stream, from).unwrap_or(end)));
            };
            if missing.status != RepairStatus::Gap {
                return None;
            }
            self.damage.rebuilds.get_mut(&stream)?.end = missing.end;
        }
    }

    /// Advances the rebuild by the rows that `rows_to_replay` asked for.
    pub fn replay_rows(&mut self, stream: StreamId, rows: &[Slice]) {
        let Some(state) = self.damage.rebuilds.get_mut(&stream) else {
            return;
        };
        let at = LastWrite::Unknown(self.started);
        let started = self.producer_clock.wall_time(at);
        for head in rows.iter().map(|row| &row.head) {
            if (head.first..head.end()).contains(&state.end.into()) {
                self.producer_count.copy(state, head, at, started);
            }
        }
    }

    /// Replaces the partition's state with the rebuilt one, which has reached the log's end.
    pub(super) fn finish_rebuild(&mut self, stream: StreamId) {
        let state = self.damage.rebuilds.remove(&stream);
        let (Some(mut state), Ok(slot)) = (state, self.slot(stream)) else {
            return;
        };
        let partition = partition_at(&mut self.slots, slot);
        assert!(
            state.end >= partition.end,
            "a rebuild ends early: {state:?} {partition:?}"
        );
        state.trim(partition.local_start);
        let producers = partition.producers.len();
        partition.epochs = state.epochs;
        partition.producers = state.producers;
        partition.transactions = state.transactions;
        self.producer_count.changed(producers, partition);
    }
}
