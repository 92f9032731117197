//! Ties a shard's records to the history of the metadata that has given it their partitions.
//!
//! The metadata identifies records only by their stream id and leader epoch, which another history
//! uses again (`thalweg_cluster::history`). So each shard stores the position of the metadata
//! whenever the cluster has assigned such numbers. A node whose metadata is damaged accepts only a
//! snapshot that has passed the position of shard 0, and every shard opens its partitions only with
//! metadata that has passed its own.

use crate::machine::Shard;
use thalweg_base::is_planted;
use thalweg_cluster::history::HistoryPosition;

impl Shard {
    /// Stores the position of the metadata if that is due. If the journal is busy, the next peer
    /// tick does. The partitions must be open, or a foreign position could replace their own.
    pub(crate) fn store_history_position(&mut self) {
        // A shard opens its partitions when its metadata becomes current, and exits if that fails.
        let is_open = self.metadata.is_current && self.lifecycle.exit_code.is_none();
        let is_due = is_open && !self.is_single();
        let Some(known) = self.metadata.known().filter(|_| is_due) else {
            return;
        };
        let numbers = Some(known.assigned_numbers());
        if self.owner.numbers_at_stored_position != numbers
            && let Some(position) = known.history_position()
            && !is_planted("records are not tied to a history")
            && position.store_in(&mut self.owner.journal).is_ok()
        {
            self.owner.numbers_at_stored_position = numbers;
        }
    }

    /// Returns true, and logs why the node cannot start, if the metadata has another history than
    /// this shard's records.
    pub(crate) fn has_other_history(&self) -> bool {
        let stored = HistoryPosition::stored_in(&self.owner.journal);
        let (Some(known), Some(stored)) = (self.metadata.known(), stored) else {
            return false;
        };
        // With a recovery the operator has accepted the loss of the changes that shard 0 lacked.
        let order = (self.config.cluster.as_ref()).and_then(|it| it.recovery.as_ref());
        let is_recovered = order.is_some_and(|order| order.to == known.cluster_id())
            && !stored.may_be_of(known.cluster_name());
        let is_checked = !is_recovered && !self.is_single() && self.owner.partitions.count() > 0;
        let is_other = is_checked && known.lacks(stored);
        if is_other {
            thalweg_base::error!(
                shard = %self.id,
                "this shard holds records of a cluster with another history: the other nodes have \
                 created a new cluster, or were put back to an older state. Nothing was deleted; \
                 the broker stops. Keep this data directory elsewhere, and start the node on an \
                 empty one; or restore all directories of all nodes from one backup"
            );
        }
        is_other
    }
}
