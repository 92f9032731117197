//! The pause of retention and compaction after a loss of metadata, which may have included a
//! longer retention or another cleanup policy. Each shard stores its end, so that a restart does
//! not shorten it.

use crate::machine::Shard;
use thalweg_base::WallMs;
use thalweg_journal::{Index, Journal, StreamId};

/// The time that the operator has to repeat a lost change of a retention or a cleanup policy.
const CLEANUP_PAUSE_MS: i64 = 3_600_000;

impl Shard {
    pub(crate) fn pause_cleanup(&mut self) {
        let end = WallMs(self.turn.now.wall.0 + CLEANUP_PAUSE_MS);
        self.metadata.history.cleanup_resumes_at = Some(end);
        self.store_cleanup_pause();
    }

    /// Continues the pause of an earlier process. An end that a wrong clock has put far into the
    /// future pauses each process for no longer than a new pause would.
    pub(crate) fn load_cleanup_pause(&mut self) {
        let now = self.turn.now.wall;
        let end = stored_end(&self.replicas.journal).filter(|end| now < *end);
        let latest = WallMs(now.0 + CLEANUP_PAUSE_MS);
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

    /// Returns whether a pause that any node has begun still lasts. Partitions and their leaders
    /// move, so a pause holds on every shard of every node.
    pub(crate) fn is_cleanup_paused(&self) -> bool {
        let image = self.metadata.image().filter(|_| self.cluster.is_some());
        let members = image.into_iter().flat_map(|it| it.registrations());
        let ends = members.filter_map(|it| it.cleanup_resumes_at);
        let mut ends = ends.chain(self.metadata.history.cleanup_resumes_at);
        ends.any(|end| self.turn.now.wall < end)
    }
}

fn stored_end(journal: &Journal) -> Option<WallMs> {
    let (first, _) = journal.range(StreamId::CLEANUP_PAUSE)?;
    Some(WallMs(first.0))
}
