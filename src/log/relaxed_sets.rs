//! Replica sets whose records are committed by their copies in the write buffer, before the flush.

use std::collections::BTreeSet;

use super::partitions::Partitions;
use super::replicated::SetId;
use thalweg_journal::{CopyNumber, Sequence};

impl Partitions {
    pub fn set_relaxed_sets(&mut self, sets: BTreeSet<SetId>) {
        self.relaxed = sets;
    }

    pub fn is_relaxed(&self, set: SetId) -> bool {
        self.relaxed.contains(&set)
    }

    /// Returns the copy of the last relaxed batch that this shard has appended as a leader.
    pub fn last_led_copy(&self) -> CopyNumber {
        self.pending.last_led_copy
    }

    /// Returns whether a change in this write group or a later one waits for its followers' flush.
    pub fn awaits_flush_of(&self, group: Sequence) -> bool {
        group <= self.pending.last_led_uncopied
    }

    /// Marks the set's batches as committed up to this write buffer copy.
    pub fn commit_copies(&mut self, set: SetId, up_to: CopyNumber) {
        self.pending.commit_copies(set, up_to);
    }
}
