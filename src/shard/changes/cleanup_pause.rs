//! The pause of retention and compaction after a loss of metadata, which may have included a
//! longer retention or another cleanup policy. Each shard of each node stores its end, so that
//! neither a restart nor the loss of the node that began it shortens it.

use crate::machine::Shard;
use crate::message::Message;
use thalweg_base::WallMs;
use thalweg_journal::{Index, Journal, StreamId};

/// The time that the operator has to repeat a lost change of a retention or a cleanup policy.
const CLEANUP_PAUSE_MS: i64 = 3_600_000;

impl Shard {
    /// Begins a pause. It counts from the persisted time if the wall clock is behind that.
    pub(crate) fn pause_cleanup(&mut self) {
        let persisted = self.metadata.image().and_then(|it| it.retention_clock());
        let start = self.turn.now.wall.max(persisted.unwrap_or(WallMs(0)));
        self.pause_cleanup_until(WallMs(start.0 + CLEANUP_PAUSE_MS));
    }

    pub(crate) fn pause_cleanup_until(&mut self, end: WallMs) {
        let history = &mut self.metadata.history;
        history.cleanup_resumes_at = history.cleanup_resumes_at.max(Some(end));
        self.store_cleanup_pause();
    }

    /// Sends this shard's pause to the others, which may have been added since it began.
    pub(crate) fn broadcast_cleanup_pause(&mut self) {
        if let Some(end) = self.metadata.history.cleanup_resumes_at {
            self.turn.broadcast(|| Message::PauseCleanup { end });
        }
    }

    /// Copies the pauses of other nodes, whose registrations end with their removal or a new disk.
    /// An end that a wrong clock has put far into the future is not copied.
    pub(crate) fn copy_registered_pauses(&mut self) {
        let plausible = self.certain_time()..=self.end_of_new_pause();
        let ends = self.registered_pauses();
        if let Some(end) = ends.filter(|end| plausible.contains(end)).max() {
            self.pause_cleanup_until(end);
        }
    }

    /// Continues the pause of an earlier process. An end that a wrong clock has put far into the
    /// future pauses each process for no longer than a new pause would.
    pub(crate) fn load_cleanup_pause(&mut self) {
        let end = stored_end(&self.replicas.journal);
        let latest = self.end_of_new_pause();
        self.metadata.history.cleanup_resumes_at = end.map(|end| end.min(latest));
    }

    /// Stages the end of the pause, unless the journal has it. Returns false if it is busy.
    pub(super) fn store_cleanup_pause(&mut self) -> bool {
        let journal = &mut self.replicas.journal;
        self.metadata.history.cleanup_resumes_at.is_none_or(|end| {
            stored_end(journal) >= Some(end)
                || journal.trim(StreamId::CLEANUP_PAUSE, Index(end.0)).is_ok()
        })
    }

    /// Returns the end of the pause that any node has begun, if it still lasts. Partitions and
    /// their leaders move, so a pause holds on every shard of every node.
    pub(crate) fn cleanup_pause_end(&self) -> Option<WallMs> {
        let local = self.metadata.history.cleanup_resumes_at;
        let end = self.registered_pauses().chain(local).max();
        end.filter(|end| self.certain_time() < *end)
    }

    /// Returns the wall time without an unconfirmed jump, which would end a pause early.
    fn certain_time(&self) -> WallMs {
        let (clock, now) = (self.replicas.retention.clock, self.turn.now);
        clock.map_or(WallMs(0), |it| it.reached(now.ticks).min(now.wall))
    }

    fn registered_pauses(&self) -> impl Iterator<Item = WallMs> {
        let image = self.metadata.image().filter(|_| self.cluster.is_some());
        let members = image.into_iter().flat_map(|it| it.registrations());
        members.filter_map(|it| it.cleanup_resumes_at)
    }

    fn end_of_new_pause(&self) -> WallMs {
        WallMs(self.turn.now.wall.0 + CLEANUP_PAUSE_MS)
    }
}

fn stored_end(journal: &Journal) -> Option<WallMs> {
    let (first, _) = journal.range(StreamId::CLEANUP_PAUSE)?;
    Some(WallMs(first.0))
}
