//! Metadata changes, which every shard applies in order to its copy and to its partitions.
//!
//! Creating 70,000 partitions at once blocks a core for 25 to 50 ms. So partitions are created,
//! configured and deleted in slices, one per turn, while later changes wait.
//!
//! Knows: the effect of each kind of change on partitions, configs and coordinators.
//! Must not know: requests, or how changes are decided.
//! May use: `config`, `clients`, `metadata`, `partitions`, `message`, `machine`.
//!
//! Start reading at `Shard::apply_changes`. A new effect of a change needs its counterpart in
//! `snapshot`.

mod cleanup_holds;
mod cleanup_pause;
mod former_replicas;
mod history;
mod moves;
mod snapshot;

use std::ops::Range;
use std::sync::Arc;

use crate::clients::quotas::QuotaConfig;
use crate::config::groups::EffectiveGroupConfig;
use crate::machine::Shard;
use crate::message::Message;
use crate::metadata::MetadataCopy;
use crate::metadata::topic_configs::TopicConfigs;
use crate::partitions::ReplicaManager;
use crate::turn::Progress;
use thalweg_admin::group_config::GroupValues;
use thalweg_base::limits::PARTITIONS_CHANGED_PER_TURN_MAX;
use thalweg_base::scale::Limit;
use thalweg_base::{ShardId, Span, Ticks};
use thalweg_cluster::{Change, ChangeKind, Metadata, PartitionLocation, Topic, TopicChange};
use thalweg_journal::JournalError;
use thalweg_log::LogError;
use thalweg_replication::ChangedSets;

impl Shard {
    /// Queues, applies and acknowledges metadata changes from shard 0.
    pub(crate) fn changes_received(&mut self, changes: Vec<Change>) {
        let at_once = self.metadata.changes.is_empty();
        self.metadata.changes.queue.extend(changes);
        if at_once {
            self.continue_changes();
        }
    }

    /// Applies one turn's slice of the queued metadata changes.
    pub(crate) fn continue_changes(&mut self) {
        self.apply_changes(Limit::PartitionsPerTurn.scaled(PARTITIONS_CHANGED_PER_TURN_MAX, 2));
    }

    /// Applies queued changes until they have touched `partitions` partitions.
    pub(crate) fn apply_changes(&mut self, mut partitions: usize) {
        if self.metadata.changes.is_empty() {
            return;
        }
        let mut applied = None;
        let mut changed = ChangedSets::since(self.metadata.image().map_or(0, Metadata::version));
        while partitions > 0
            && let Some(change) = self.metadata.changes.queue.front().cloned()
        {
            changed.add(&change);
            if self.apply_slice(&change, &mut partitions) == Progress::Partial {
                break;
            }
            applied = Some(change.version);
            self.metadata.changes.queue.pop_front();
            // Every change costs at least one unit of the budget.
            partitions = partitions.saturating_sub(1);
        }
        if let Some(version) = applied {
            self.sets_changed(&changed);
            self.configure_copies();
            self.configure_tiering();
            self.watch_disk();
            self.report_logs();
            self.store_history_position();
            self.turn.send(ShardId::ZERO, Message::Applied { version });
        }
    }

    /// Applies a change within the `partitions` budget.
    fn apply_slice(&mut self, change: &Change, partitions: &mut usize) -> Progress {
        let change = &self.metadata.localized(change);
        let ChangeKind::Topic { topic, what } = &change.kind else {
            self.apply_whole(change);
            if let ChangeKind::Moved { topic, .. } = &change.kind {
                // Its cost can grow with the size of the topic, however few partitions move.
                *partitions = partitions.saturating_sub(topic.partition_count() as usize);
            }
            return Progress::Complete;
        };
        // A topic is visible only while all of its partitions exist.
        let is_deletion = *what == TopicChange::Deleted;
        if is_deletion && self.metadata.changes.resume_at.is_none() {
            self.metadata.copy_change(change);
        }
        let first = match what {
            TopicChange::Grown { from } => *from,
            TopicChange::Created
            | TopicChange::Configured
            | TopicChange::Replicated
            | TopicChange::Deleted => 0,
        };
        let from = self.metadata.changes.resume_at.unwrap_or(first);
        let until = from.saturating_add(u32::try_from(*partitions).unwrap_or(u32::MAX));
        self.replicas.change_partitions(
            &self.metadata,
            self.id,
            self.turn.now.ticks,
            topic,
            *what,
            from..until,
        );
        let end = topic.partition_count();
        if until < end {
            self.metadata.changes.resume_at = Some(until);
            return Progress::Partial;
        }
        *partitions -= (end - from) as usize;
        self.metadata.changes.resume_at = None;
        if !is_deletion {
            self.metadata.copy_change(change);
        }
        if is_deletion {
            self.delete_copies_of_deleted_topics();
        }
        if *what == TopicChange::Configured {
            self.note_config_change();
        }
        self.replicas.note_in_history(self.id, topic, *what, first);
        let (image, turn) = (self.metadata.image(), &mut self.turn);
        (self.coordinators).on_topic_change(topic, *what, &self.replicas, image, turn);
        Progress::Complete
    }

    /// Applies a change other than a topic's, which needs no slices.
    fn apply_whole(&mut self, change: &Change) {
        if let ChangeKind::Membership(membership) = &change.kind {
            return self.apply_membership(change, membership);
        }
        if let ChangeKind::Moved { topic, sets } = &change.kind {
            let image = self.metadata.image();
            let before = image.and_then(|it| it.topic_by_id(topic.id)).cloned();
            self.metadata.copy_change(change);
            return self.move_partitions(before.as_deref(), topic, sets);
        }
        self.metadata.copy_change(change);
        match &change.kind {
            ChangeKind::LeadersElected { epoch } => self.replicas.partitions.begin_epoch(*epoch),
            ChangeKind::BrokerConfig { .. } => {
                self.listener_config_applied();
                self.broker_configs_changed();
                self.note_config_change();
            }
            ChangeKind::GroupConfig { group, .. } => self.configure_group(group),
            ChangeKind::Access(change) => self.access_changed(Some(change)),
            ChangeKind::Topic { .. }
            | ChangeKind::Moved { .. }
            | ChangeKind::ClusterNamed { .. }
            | ChangeKind::NodeRegistered { .. }
            | ChangeKind::ControllerEpoch { .. }
            | ChangeKind::QuorumMoved
            | ChangeKind::Tier(_)
            | ChangeKind::DiskCutoff { .. }
            | ChangeKind::Membership(_) => {}
            ChangeKind::Roster(_) => self.update_topic_defaults(),
            ChangeKind::ProducerIds { first, count } => {
                (self.replicas.topic_history).producer_ids_allocated(*first, *count);
            }
            ChangeKind::RetentionClock { at } => self.replicas.on_clock_persisted(*at, &self.turn),
        }
    }

    /// Applies the broker and group configs of newly received metadata, before partitions are
    /// opened.
    pub(crate) fn load_broker_configs(&mut self) {
        self.replace_topic_defaults();
        self.apply_broker_limits();
        let image = self.metadata.image().into_iter();
        let groups = image.flat_map(Metadata::configured_groups);
        let groups: Vec<Arc<str>> = groups.map(|(group, _)| group.clone()).collect();
        for group in &groups {
            self.configure_group(group);
        }
    }

    /// Applies a group's config overrides, regardless of the group's type and coordinator.
    fn configure_group(&mut self, group: &Arc<str>) {
        let set = self.metadata.image().map(|it| it.group_overrides(group));
        let broker = self.metadata.broker_config(&self.config);
        let set = set.filter(|set| !set.is_empty());
        let config =
            set.map(|set| EffectiveGroupConfig::of(&self.config, GroupValues { set, broker }));
        let (members, share) = config
            .map(|config| ((config.consumer, config.streams), config.share))
            .unzip();
        let rules = share.as_ref().map(|config| config.rules);
        self.coordinators
            .groups
            .state
            .groups
            .configure(group, members);
        self.coordinators.shares.state.configure(group, rules);
        self.share_partitions
            .configure(group, share, &mut self.turn);
    }

    /// Applies changed broker defaults to the topics that do not override them.
    ///
    /// Like Kafka, visits every topic and the partitions of those that change. This takes a few
    /// milliseconds for 100,000 partitions.
    pub(crate) fn broker_configs_changed(&mut self) {
        self.apply_broker_limits();
        self.update_topic_defaults();
    }

    /// Computes the defaults for topics, and returns the former ones.
    fn replace_topic_defaults(&mut self) -> TopicConfigs {
        let broker = self.metadata.broker_config(&self.config);
        let after = match self.metadata.image() {
            Some(image) => (self.metadata.topic_configs).updated(broker, self.config.node, image),
            None => TopicConfigs::new(broker),
        };
        let differing = &after.differing_brokers;
        let is_new = *differing != self.metadata.topic_configs.differing_brokers;
        if is_new && after.has_disagreement && self.id == ShardId::ZERO {
            thalweg_base::warn!(
                nodes = ?Vec::from_iter(differing.iter().map(|it| it.0)),
                "other brokers have other defaults for retention or cleanup.policy than this one, \
                 so all keep what any of them would keep: give them the same configuration"
            );
        }
        std::mem::replace(&mut self.metadata.topic_configs, after)
    }

    /// Reconfigures the partitions after a change of this broker's defaults, or of another's.
    pub(crate) fn update_topic_defaults(&mut self) {
        let before = self.replace_topic_defaults();
        let has_changed = !before.has_defaults_of(&self.metadata.topic_configs);
        let Some(metadata) = self.metadata.image.as_ref().filter(|_| has_changed) else {
            return;
        };
        for topic in metadata.topics() {
            let config = self.metadata.topic_configs.of(topic);
            if config == before.of(topic) {
                continue;
            }
            for location in topic.partitions().filter(|it| it.shard == self.id) {
                let epoch = self.metadata.epoch_of(location);
                let partitions = &mut self.replicas.partitions;
                partitions.configure(location.stream, epoch, config.clone());
            }
        }
    }

    /// Applies the broker-level connection quotas and producer id expiration.
    pub(crate) fn apply_broker_limits(&mut self) {
        let broker = self.metadata.broker_config(&self.config);
        let quotas = QuotaConfig::new(broker, &self.clients.listeners.addresses);
        let expiration = broker.number("producer.id.expiration.ms");
        let expiration = expiration.and_then(|time| u64::try_from(time).ok());
        self.clients.quotas.reconfigure(quotas);
        self.clients.admit_connections(&mut self.turn);
        if let Some(time) = expiration {
            self.replicas
                .partitions
                .expire_producers_after(Span::millis(time));
        }
    }
}

impl ReplicaManager {
    /// Applies a topic change to this shard's partitions in `range`.
    fn change_partitions(
        &mut self,
        metadata: &MetadataCopy,
        shard: ShardId,
        now: Ticks,
        topic: &Topic,
        what: TopicChange,
        range: Range<u32>,
    ) {
        let config = metadata.topic_configs.of(topic);

        let slice = topic.partitions_from(range.start);
        let slice = slice.take_while(|it| it.partition < range.end);
        for location in slice {
            let stream = location.stream;
            let is_affected = match what {
                // A former replica has left an empty stream, on any shard.
                TopicChange::Deleted => location.shard == shard || self.partitions.contains(stream),
                _ => location.shard == shard && metadata.holds(location),
            };
            if !is_affected {
                continue;
            }
            let epoch = metadata.epoch_of(location);

            match what {
                TopicChange::Created | TopicChange::Grown { .. } | TopicChange::Replicated => {
                    self.partitions.create(stream, epoch, config.clone());
                    self.created_at = Some(now);
                    if let Some(set) = location.set {
                        self.partitions.enter_set(stream, set);
                    }
                    self.journal.create_stream(stream, &self.partitions);
                }
                TopicChange::Configured => {
                    self.partitions.configure(stream, epoch, config.clone());
                }
                TopicChange::Deleted => self.delete_partition(topic, location),
            }
        }
    }

    /// Deletes a partition, deferred if the journal is busy. Startup completes a deletion that a
    /// crash interrupted.
    fn delete_partition(&mut self, topic: &Topic, location: PartitionLocation) {
        let (partitions, journal) = (&mut self.partitions, &mut self.journal);
        match partitions.delete(journal, location.stream) {
            Ok(()) | Err(LogError::UnknownPartition) => {}
            // The node is stopping, or has logged the failure of its disk.
            Err(LogError::Journal(JournalError::Stopped)) => {}
            Err(error) => thalweg_base::error!(
                ?error,
                topic = &*topic.name,
                partition = location.partition,
                "cannot delete the partition's records; the next start deletes them"
            ),
        }
    }

    /// Records a change in the topic history. Includes partitions that this node does not host,
    /// since it may get a replica later.
    fn note_in_history(&mut self, shard: ShardId, topic: &Topic, what: TopicChange, first: u32) {
        let history = &mut self.topic_history;
        match what {
            TopicChange::Created | TopicChange::Grown { .. } => {
                let local = topic.partitions_from(first).filter(|it| it.shard == shard);
                history.partitions_created(&topic.name, local.map(|it| it.stream));
            }
            TopicChange::Deleted => history.topic_deleted(&topic.name),
            TopicChange::Configured | TopicChange::Replicated => {}
        }
    }
}
