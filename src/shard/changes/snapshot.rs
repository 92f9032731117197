//! Installs a metadata snapshot on a running shard.
//!
//! A node that has missed more changes than the quorum's leader keeps gets a snapshot instead. The
//! snapshot must have all the effects of the changes that it replaces, so they are
//! derived here from the difference between the old metadata and the new.

use crate::machine::{Exiting, Shard};
use thalweg_cluster::{Metadata, PartitionLocation, Topic, TopicChange};
use thalweg_groups::OFFSETS_TOPIC;
use thalweg_shares::SHARES_TOPIC;
use thalweg_txn::TRANSACTIONS_TOPIC;

impl Shard {
    /// Replaces the metadata of a shard that is serving.
    pub(crate) fn install_snapshot(&mut self, after: Metadata) -> Result<(), Exiting> {
        self.finish_changes();
        let before = self.metadata.known.replace(after.clone());
        let before = before.unwrap_or_default();
        self.metadata.is_current = true;
        // The difference does not show a topic that was both created and deleted in between.
        self.owner.topic_history.clear();
        self.reconfigure(&before, &after);
        self.create_partitions_of(&after);
        // Configures, moves and deletes partitions.
        self.open_partitions()?;
        self.unload_superseded_coordinators(&before, &after);
        self.notify_of_topics(&before, &after);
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

    /// Applies the configs of brokers and groups, and the retention clock.
    fn reconfigure(&mut self, before: &Metadata, after: &Metadata) {
        self.listener_config_applied();
        self.load_broker_configs();
        for (group, _) in before.configured_groups() {
            if after.group_overrides(group).is_empty() {
                self.configure_group(group);
            }
        }
        let clock = after.retention_clock();
        if let Some(at) = clock.filter(|_| clock != before.retention_clock()) {
            self.retention_clock_noted(at);
        }
    }

    /// Creates the partitions that are new on this shard. `open_partitions` alone would take them
    /// for lost if the journal has lost write groups.
    fn create_partitions_of(&mut self, metadata: &Metadata) {
        let (owner, configs) = (&mut self.owner, &self.metadata.topic_configs);
        let here = (self.config.node, self.id);
        for (stream, epoch, config) in metadata.partitions_of(here, |topic| configs.of(topic)) {
            if !owner.partitions.contains(stream) {
                owner.partitions.create(stream, epoch, config);
                owner.journal.create_stream(stream, &owner.partitions);
            }
        }
    }

    /// Unloads the partitions of internal topics whose leader epoch has changed. This node may lead
    /// them before and after, while another coordinated in between. `replicas_changed` loads them
    /// again.
    fn unload_superseded_coordinators(&mut self, before: &Metadata, after: &Metadata) {
        let is_kept = |topic: &Topic, place: PartitionLocation| {
            let old = before.partition(&topic.name, place.partition);
            self.metadata.is_led_here(place)
                && old.and_then(|old| before.leader_of(old)) == after.leader_of(place)
        };
        let turn = &mut self.turn;
        if let Some(topic) = after.topic(OFFSETS_TOPIC) {
            (self.coordinator).follow_leaders(topic, |place| is_kept(topic, place), turn);
        }
        if let Some(topic) = after.topic(TRANSACTIONS_TOPIC) {
            (self.transactions).follow_leaders(topic, |place| is_kept(topic, place), turn);
        }
        if let Some(topic) = after.topic(SHARES_TOPIC) {
            (self.shares).follow_leaders(topic, |place| is_kept(topic, place), turn);
        }
    }

    /// Tells the coordinators of deleted, new and grown topics. Topics are compared by id, and
    /// deletions come first: a topic may have been created again under its name.
    fn notify_of_topics(&mut self, before: &Metadata, after: &Metadata) {
        for topic in before.topics() {
            if after.topic_by_id(topic.id).is_none() {
                self.notify_coordinators(topic, TopicChange::Deleted, 0);
            }
        }
        for topic in after.topics() {
            match before.topic_by_id(topic.id).map(|it| it.partition_count()) {
                None => self.notify_coordinators(topic, TopicChange::Created, 0),
                Some(from) if from < topic.partition_count() => {
                    self.notify_coordinators(topic, TopicChange::Grown { from }, from);
                }
                Some(_) => {}
            }
        }
    }
}
