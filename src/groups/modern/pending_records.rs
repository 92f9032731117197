//! Records that are applied in memory but not yet written. Consumer and streams groups change only
//! through records, which take effect before they are durable.

use crate::records::Change;

/// One group's records that are waiting to be written.
#[derive(Debug, Default)]
pub struct PendingRecords {
    changes: Vec<Change>,
    /// Whether a write failed, so that the next one must contain the full group state.
    needs_snapshot: bool,
    /// Whether any record of the group is durable, so that it may be listed.
    pub has_durable: bool,
}

impl PendingRecords {
    /// Queues a change for the next write.
    pub fn push(&mut self, change: Change) {
        self.changes.push(change);
    }

    /// Completes a write, and schedules a full rewrite if it failed. Tombstones are requeued, so
    /// that a removed member does not reappear after a restart.
    pub fn on_written(&mut self, change: &Change, is_durable: bool) {
        self.has_durable |= is_durable;
        self.needs_snapshot |= !is_durable;
        if !is_durable && change.is_tombstone() {
            self.changes.push(change.clone());
        }
    }

    /// Takes the changes to write, and whether the full group state must be written.
    pub fn take(&mut self) -> (Vec<Change>, bool) {
        let needs_snapshot = std::mem::take(&mut self.needs_snapshot);
        (std::mem::take(&mut self.changes), needs_snapshot)
    }
}
