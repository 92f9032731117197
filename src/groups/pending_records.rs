//! Records that are applied in memory but not yet written. Consumer and streams groups change only
//! through records, which take effect before they are durable.

use super::records::Change;

/// One group's records that are waiting to be written.
#[derive(Debug, Default)]
pub struct PendingRecords {
    changes: Vec<Change>,
    /// Whether a write failed, so that the next one must contain the full group state.
    needs_snapshot: bool,
}

impl PendingRecords {
    /// Queues a change for the next write.
    pub fn push(&mut self, change: Change) {
        self.changes.push(change);
    }

    /// Schedules a full rewrite after a failed write. Tombstones are requeued, so that a removed
    /// member does not reappear after a restart.
    pub fn on_write_failed(&mut self, change: Change) {
        self.needs_snapshot = true;
        if change.is_tombstone() {
            self.changes.push(change);
        }
    }

    /// Takes the changes to write. After a failed write, these are the tombstones plus
    /// `snapshot()`.
    pub fn take(&mut self, snapshot: impl FnOnce() -> Vec<Change>) -> Vec<Change> {
        let mut changes = std::mem::take(&mut self.changes);
        if std::mem::take(&mut self.needs_snapshot) {
            changes.retain(Change::is_tombstone);
            changes.extend(snapshot());
        }
        changes
    }
}
