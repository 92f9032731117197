//! Ties a shard's records to the history of the metadata that has given it their partitions.
//!
//! The metadata identifies records only by their stream id and leader epoch, which another history
//! uses again (`thalweg_cluster::history`), and its configs decide which of them are deleted. So
//! each shard stores the position of the metadata whenever one of these has changed. A node whose
//! metadata is damaged accepts only a snapshot that has passed the position of shard 0, and every
//! shard opens its partitions only with metadata that has passed its own.
//!
//! There are two exceptions: the operator has accepted the metadata for exactly this position, or a
//! single node knows that it has lost the last changes of its own history.

use crate::machine::Shard;
use thalweg_base::{ShardId, is_planted};
use thalweg_cluster::history::HistoryPosition;

impl Shard {
    /// Stores the position of the metadata if that is due. If the journal is busy, the next tick
    /// does. The partitions must be open, or a foreign position could replace their own.
    pub(crate) fn store_history_position(&mut self) {
        // With the new position stored, a restart would no longer see the need for a pause.
        if !self.store_cleanup_pause() {
            return;
        }
        // A shard opens its partitions when its metadata becomes current, and exits if that fails.
        let is_open = self.metadata.is_current && self.lifecycle.exit_code.is_none();
        let Some(image) = self.metadata.image().filter(|_| is_open) else {
            return;
        };
        // Another shard may still refuse the start, and the right directory of shard 0 may return.
        let has_started = self.lifecycle.has_started
            || self.lifecycle.stopping.is_some() && is_planted("a failed start counts as a start");
        let is_due = !self.is_single()
            || self.metadata.history.is_replaced_early
            || has_started && image.topic_count() > 0;
        let numbers = Some(image.assigned_numbers());
        if is_due
            && self.metadata.history.numbers_at_stored_position != numbers
            && let Some(position) = image.history_position()
            && !is_planted("records are not tied to a history")
            && position.store_in(&mut self.replicas.journal).is_ok()
        {
            self.metadata.history.numbers_at_stored_position = numbers;
        }
    }

    /// Makes the position due, because the retention or the cleanup policy may have changed.
    pub(super) fn note_config_change(&mut self) {
        self.metadata.history.numbers_at_stored_position = None;
    }

    /// Returns true if this shard of a single node may be older than the others: it has missed a
    /// start, or another shard has paused the cleanup because the metadata lacks changes.
    pub(crate) fn may_be_restored(&self) -> bool {
        let history = &self.metadata.history;
        let opened = self.metadata.image().zip(history.position_at_open);
        let has_missed_start = opened.is_some_and(|(image, at)| image.has_epoch_since(at));
        self.is_single() && (has_missed_start || history.cleanup_resumes_at.is_some())
    }

    /// Returns true, and logs why the node cannot start, if the metadata has another history than
    /// this shard's records. If the shard may open them all the same, it pauses their cleanup.
    pub(crate) fn has_other_history(&mut self) -> bool {
        let stored = HistoryPosition::stored_in(&self.replicas.journal);
        self.metadata.history.position_at_open = stored;
        let (Some(image), Some(stored)) = (self.metadata.image(), stored) else {
            return false;
        };
        if !image.lacks(stored) {
            return false;
        }
        let order = (self.config.cluster.as_ref()).and_then(|it| it.recovery.as_ref());
        let is_recovered = order.is_some_and(|order| order.to == image.cluster_id())
            && !stored.may_be_of(image.cluster_name());
        let (is_single, partitions) = (self.is_single(), &self.replicas.partitions);
        let is_empty = partitions.count() + partitions.set_aside_count() == 0;
        // Shard 0 has the metadata in the same journal, so only damage can separate the two.
        let is_tail_lost =
            is_single && (self.metadata.history.is_tail_lost || self.id == ShardId::ZERO);
        let may_accept = is_single || is_recovered;
        let is_accepted = may_accept && self.config.defaults.accepted_history == Some(stored);
        if !is_empty && !is_tail_lost && !is_accepted {
            report_other_history(self.id, may_accept);
            return true;
        }
        self.metadata.history.is_replaced_early = is_empty || is_tail_lost;
        if !is_empty {
            self.pause_cleanup();
            self.broadcast_cleanup_pause();
            thalweg_base::warn!(
                shard = %self.id,
                "the metadata lacks changes that this shard had applied, so retention and \
                 compaction pause on all nodes for an hour: check the configs of the topics"
            );
        }
        false
    }
}

fn report_other_history(shard: ShardId, may_accept: bool) {
    match may_accept {
        true => thalweg_base::error!(
            shard = %shard,
            "this shard holds records of metadata with another history: the directories of the \
             shards are from different times. Nothing was deleted; the broker stops. Put the right \
             directories back, or restore all from one backup. To go on with these, copy them and \
             run 'thalweg cluster recover --data-dir DIR --accept-metadata'"
        ),
        false => thalweg_base::error!(
            shard = %shard,
            "this shard holds records of a cluster with another history: the other nodes have \
             created a new cluster, or were put back to an older state. Nothing was deleted; the \
             broker stops. Keep this data directory elsewhere, and start the node on an empty one; \
             or restore all directories of all nodes from one backup"
        ),
    }
}
