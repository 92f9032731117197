//! The removal of former replicas, and the records that are set aside for lack of proof that they
//! may go. `thalweg_log` decides; this file gives it the metadata, and logs what it keeps.

use std::collections::{BTreeMap, BTreeSet};

use crate::clients::listeners::ListenState;
use crate::machine::Shard;
use thalweg_base::is_planted;
use thalweg_base::limits::PARTITIONS_CHANGED_PER_TURN_MAX;
use thalweg_cluster::{Metadata, PartitionLocation};
use thalweg_journal::StreamId;
use thalweg_log::OtherReplicas;

/// The maximum number of partitions that one log message names.
const NAMED_MAX: usize = 10;

impl Shard {
    /// Deletes the records of former replicas, as far as that is proven to be safe.
    ///
    /// A single node first completes its start, which fails if one of them is the only copy
    /// (`shard_moves::switch_count`). A cluster member waits until its metadata is current, because
    /// a later change may say that the partition has lost its other replicas.
    pub(crate) fn empty_former_replicas(&mut self) {
        let is_starting = self.clients.listeners.state == ListenState::Starting;
        let must_wait = match self.is_single() {
            true => is_starting || self.lifecycle.stopping.is_some(),
            false => self.replicas.may_be_stale || !self.metadata.changes.is_empty(),
        };
        if must_wait || self.store_switch_count().is_err() {
            return;
        }
        let (partitions, journal) = (&mut self.replicas.partitions, &mut self.replicas.journal);
        let streams = partitions.next_former_replicas(PARTITIONS_CHANGED_PER_TURN_MAX);
        let Some(image) = self.metadata.image().filter(|_| !streams.is_empty()) else {
            return;
        };
        let located = image.locate(&streams);
        let linked = &self.metadata.quorum.linked;
        let local_process = self.config.cluster.as_ref().map(|it| it.process);
        let is_running = |node, process| {
            node == self.config.node && local_process.is_none_or(|it| it == process)
                || linked.contains(&(node, process))
                || is_planted("a leader runs until it is fenced")
        };
        let others_at = |location: PartitionLocation| {
            let is_local = self.metadata.holds(location);
            // A partition without a set has never left the founder, according to this metadata.
            if self.shard_moves.lacking.contains(&location.stream)
                || location.set.is_none() && !is_local
            {
                OtherReplicas::Lost
            } else if is_local && self.metadata.failed.contains(&location.shard)
                || self.shard_moves.leftovers.contains_key(&location.stream)
            {
                OtherReplicas::Offline
            } else {
                image.other_replicas(location, self.config.node, is_running)
            }
        };
        let others = BTreeMap::from_iter(located.map(|(_, it)| (it.stream, others_at(it))));
        // The deletion of a topic, which is applied in slices, removes its former replicas.
        let others_of = |stream| *others.get(&stream).unwrap_or(&OtherReplicas::Offline);
        if partitions.remove_former_replicas(journal, PARTITIONS_CHANGED_PER_TURN_MAX, others_of)
            > 0
        {
            self.metadata.log_reports.note_truncation(journal);
        }
        (self.shard_moves.lacking).retain(|stream| partitions.contains(*stream));
    }

    /// Logs the partitions whose records have begun to be set aside. Runs on each tick.
    pub(crate) fn report_set_aside(&mut self) {
        let streams = BTreeSet::from_iter(self.replicas.partitions.take_set_aside());
        if let Some(image) = self.metadata.image().filter(|_| !streams.is_empty()) {
            thalweg_base::warn!(
                partitions = names(image, &streams),
                "this node must remove records that no other replica is known to have, so it sets \
                 them aside; restore or delete them with 'thalweg cluster set-aside'"
            );
        }
    }

    /// Logs the copies that this shard has found at its start.
    pub(crate) fn report_kept_copies(&self) {
        let streams = self.replicas.partitions.originals_of_copies();
        if let Some(image) = self.metadata.image().filter(|_| !streams.is_empty()) {
            thalweg_base::warn!(
                partitions = names(image, &streams),
                "this node has records that are set aside; restore or delete them with 'thalweg \
                 cluster set-aside'"
            );
        }
    }

    /// Deletes the copies whose topics were deleted. If the journal is full, the next start does.
    pub(crate) fn delete_copies_of_deleted_topics(&mut self) {
        let mut deleted = self.replicas.partitions.originals_of_copies();
        let Some(image) = self.metadata.image().filter(|_| !deleted.is_empty()) else {
            return;
        };
        for stream in Vec::from_iter(image.locate(&deleted).map(|(_, location)| location.stream)) {
            deleted.remove(&stream);
        }
        let (partitions, journal) = (&mut self.replicas.partitions, &mut self.replicas.journal);
        for copy in Vec::from_iter(deleted.iter().flat_map(|it| partitions.copies_of(*it))) {
            let _ = partitions.delete(journal, copy);
        }
    }

    /// Gives the copies the present retention of their topics.
    pub(crate) fn configure_copies(&mut self) {
        let streams = self.replicas.partitions.originals_of_copies();
        let image = self.metadata.image().filter(|_| !streams.is_empty());
        for (topic, location) in image.into_iter().flat_map(|it| it.locate(&streams)) {
            let config = self.metadata.topic_configs.of(topic);
            (self.replicas.partitions).configure_copies(location.stream, &config);
        }
    }
}

/// Formats the names of the first partitions, and the number of the others.
fn names(metadata: &Metadata, streams: &BTreeSet<StreamId>) -> String {
    let named = metadata.locate(streams).take(NAMED_MAX);
    let mut names =
        Vec::from_iter(named.map(|(it, location)| format!("{}-{}", it.name, location.partition)));
    if streams.len() > names.len() {
        names.push(format!("{} more", streams.len() - names.len()));
    }
    names.join(", ")
}
