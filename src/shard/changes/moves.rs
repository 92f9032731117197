//! Applies the moves of partitions between replica sets, which may add or remove this node.

use crate::machine::Shard;
use thalweg_cluster::{PartitionLocation, ReplicaSet, Topic};
use thalweg_journal::StreamId;

impl Shard {
    /// Moves a topic's partitions to new replica sets or shards. This is not sliced, because
    /// between slices the leader would accept records for a set that it does not know yet.
    pub(super) fn move_partitions(
        &mut self,
        before: Option<&Topic>,
        topic: &Topic,
        sets: &[ReplicaSet],
    ) {
        // If the journal is busy, `empty_former_replicas` tries again on the next tick.
        let _ = self.store_switch_count();
        if topic.is_internal() {
            self.unload_coordinators_of(sets);
        }
        let config = self.metadata.topic_configs.of(topic);
        let (partitions, journal) = (&mut self.replicas.partitions, &mut self.replicas.journal);
        let mut removed = Vec::new();
        let moved: Vec<_> = match before.filter(|it| it.overrides == topic.overrides) {
            Some(before) => topic
                .moved_since(before)
                .map(|(_, location)| location)
                .collect(),
            None => topic.partitions().collect(),
        };
        for location in moved {
            let stream = location.stream;
            let is_here = location.shard == self.id && self.metadata.holds(location);
            if !is_here && (!partitions.contains(stream) || partitions.is_future(stream)) {
                continue;
            }
            // A min ISR change may come with other config changes.
            partitions.configure(stream, self.metadata.epoch_of(location), config.clone());
            if !is_here {
                removed.push(stream);
                continue;
            }
            if location.set.is_none() && partitions.is_future(stream) {
                partitions.promote_future(stream);
                self.replicas.moved_in_at = Some(self.turn.now.ticks);
            }
            let Some(set) = sets.iter().find(|set| Some(set.id) == location.set) else {
                continue;
            };
            if !partitions.contains(stream) {
                partitions.create(stream, set.epoch, config.clone());
                journal.create_stream(stream, partitions);
                (self.replicas.topic_history).partitions_created(&topic.name, [stream].into_iter());
            }
            partitions.change_set(stream, set.id);
        }
        self.give_up_replicas(removed);
    }

    /// Unloads the partitions of these sets, which have a new epoch. The writes that wait in them
    /// fail, and may be committed all the same. `replicas_changed` loads them again.
    fn unload_coordinators_of(&mut self, sets: &[ReplicaSet]) {
        let Some(image) = self.metadata.image() else {
            return;
        };
        let is_kept = |_: &Topic, location: PartitionLocation| {
            self.metadata.is_led_here(location)
                && sets.iter().all(|set| Some(set.id) != location.set)
        };
        let has_unloaded = (self.coordinators).follow_leaders(image, is_kept, &mut self.turn);
        if has_unloaded && let Some(lag) = &mut self.lag {
            lag.on_coordinator_moved(&mut self.turn);
        }
    }

    /// Answers the requests that wait for replicas which this node no longer has, and starts to
    /// delete their records.
    pub(crate) fn give_up_replicas(&mut self, mut streams: Vec<StreamId>) {
        streams.retain(|stream| self.replicas.partitions.contains(*stream));
        if !streams.is_empty() {
            let tokens = self.replicas.partitions.give_up(streams);
            self.replicas.depose(tokens, &mut self.turn.outbox);
            self.empty_former_replicas();
        }
    }

    /// Requests the completion of moves, and deletes records that are left over from earlier ones.
    /// Runs on each peer tick.
    pub(crate) fn advance_moves(&mut self) {
        self.empty_former_replicas();
        self.report_set_aside();
        self.store_history_position();
        let image = self.metadata.image.as_ref();
        if let (Some(cluster), Some(image)) = (&mut self.cluster, image) {
            let (storage, now) = (&mut self.replicas.storage(), self.turn.now.ticks);
            let commands = cluster.replicator.complete_moves(image, storage, now);
            self.propose_detached(commands);
        }
    }
}
