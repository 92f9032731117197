//! Retention of applied Raft entries in memory, for lagging followers.

use thalweg_base::scale::Limit;

/// A follower that lags by more entries than this gets a snapshot.
const ENTRIES_KEPT: u64 = 10_000;
/// How long the entries after a snapshot are exempt from `ENTRIES_KEPT`: about a second.
const SNAPSHOT_TICKS: u32 = 20;

/// Retains the entries after a snapshot while a follower catches up. A follower that installs a
/// snapshot cannot know which of its proposals were committed, and resends them all. If the new
/// entries pushed it out of the log, it would need another snapshot, indefinitely.
#[derive(Debug, Default)]
pub struct Retention {
    snapshot_index: u64,
    ticks_left: u32,
}

impl Retention {
    pub fn on_snapshot(&mut self, index: u64) {
        (self.snapshot_index, self.ticks_left) = (index, SNAPSHOT_TICKS);
    }

    pub fn tick(&mut self) {
        self.ticks_left = self.ticks_left.saturating_sub(1);
    }

    /// Returns the last entry that may be discarded.
    pub fn discardable(&self, applied: u64) -> u64 {
        let old = applied.saturating_sub(Limit::RaftEntries.scaled(ENTRIES_KEPT, 4));
        if self.ticks_left > 0 {
            old.min(self.snapshot_index)
        } else {
            old
        }
    }
}
