//! Installs a metadata snapshot on a running shard.
//!
//! A node that has missed more changes than the quorum's leader keeps gets a snapshot instead. The
//! snapshot must have all the effects of the changes that it replaces, so they are
//! derived here from the difference between the old metadata and the new.

use crate::machine::{Exiting, Shard};
use thalweg_cluster::{Metadata, PartitionLocation, Topic, TopicChange};

impl Shard {
    /// Replaces the metadata of a shard that is serving.
    pub(crate) fn install_snapshot(&mut self, after: Metadata) -> Result<(), Exiting> {
        self.finish_changes();
        let before = self.metadata.replace(after).unwrap_or_default();
        let after = self.metadata.image.clone().unwrap_or_default();
        self.metadata.is_current = true;
        // The difference does not show a topic that was both created and deleted in between.
        self.replicas.topic_history.clear();
        self.reconfigure(&before, &after);
        self.create_partitions_of(&after);
        // Configures, moves and deletes partitions.
        self.open_partitions()?;
        self.configure_copies();
        self.note_config_change();
        self.update_coordinators(&before, &after);
        self.replicas_changed();
        self.report_logs();
        Ok(())
    }

    /// Applies the changes that are still queued: one that is half applied would be missing from
    /// the difference.
    fn finish_changes(&mut self) {
        while let Some(change) = self.metadata.changes.queue.pop_front() {
            let mut unlimited = usize::MAX;
            self.apply_slice(&change, &mut unlimited);
        }
    }

    /// Applies the configs of brokers and groups, users and ACLs, and the retention clock.
    fn reconfigure(&mut self, before: &Metadata, after: &Metadata) {
        self.listener_config_applied();
        self.load_broker_configs();
        if before.access() != after.access() {
            self.access_changed(None);
        }
        for (group, _) in before.configured_groups() {
            if after.group_overrides(group).is_empty() {
                self.configure_group(group);
            }
        }
        let clock = after.retention_clock();
        if let Some(at) = clock.filter(|_| clock != before.retention_clock()) {
            self.replicas.on_clock_persisted(at, &self.turn);
        }
    }

    /// Creates the partitions that are new on this shard. `open_partitions` alone would take them
    /// for lost if the journal has lost write groups.
    fn create_partitions_of(&mut self, metadata: &Metadata) {
        let (replicas, configs) = (&mut self.replicas, &self.metadata.topic_configs);
        let here = (self.config.node, self.id);
        for (stream, epoch, config) in metadata.partitions_of(here, |topic| configs.of(topic)) {
            if !replicas.partitions.contains(stream) {
                replicas.partitions.create(stream, epoch, config);
                replicas.journal.create_stream(stream, &replicas.partitions);
            }
        }
    }

    /// Unloads the partitions of internal topics whose leader epoch has changed, and reports topic
    /// changes. This node may lead a partition before and after, while another coordinated in
    /// between. `replicas_changed` loads it again.
    fn update_coordinators(&mut self, before: &Metadata, after: &Metadata) {
        let is_kept = |topic: &Topic, location: PartitionLocation| {
            let old = before.partition(&topic.name, location.partition);
            self.metadata.is_led_here(location)
                && old.and_then(|old| before.leader_of(old)) == after.leader_of(location)
        };
        let (coordinators, turn) = (&mut self.coordinators, &mut self.turn);
        coordinators.follow_leaders(after, is_kept, turn);
        for (topic, change) in topic_changes(before, after) {
            coordinators.on_topic_change(topic, change, &self.replicas, Some(after), turn);
        }
    }
}

/// Returns the deleted, new and grown topics. Topics are compared by id, and deletions come first:
/// a topic may have been created again under its name.
fn topic_changes<'a>(
    before: &'a Metadata,
    after: &'a Metadata,
) -> impl Iterator<Item = (&'a Topic, TopicChange)> {
    let deleted = before
        .topics()
        .filter(|it| after.topic_by_id(it.id).is_none());
    let added = after.topics().filter_map(|topic| {
        let what = match before.topic_by_id(topic.id).map(|it| it.partition_count()) {
            None => TopicChange::Created,
            Some(from) if from < topic.partition_count() => TopicChange::Grown { from },
            Some(_) => return None,
        };
        Some((&**topic, what))
    });
    deleted.map(|it| (&**it, TopicChange::Deleted)).chain(added)
}
