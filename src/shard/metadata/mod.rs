//! This shard's copy of the cluster metadata and, on shard 0, the controller.
//!
//! Knows: proposals and their senders, the version that each shard has applied, effective topic
//! configs.
//! Must not know: clients, requests.
//! May use: `config`, `message`, `turn`, `timers`.
//!
//! Start reading at `MetadataCopy`, then `Controller::propose`.

pub mod controller;
pub mod log_reports;
pub mod proposed_growth;
pub mod quorum_status;
pub mod start_position;
pub mod topic_configs;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::config::ShardConfig;
use thalweg_access::AccessState;
use thalweg_admin::InForce;
use thalweg_base::{NodeId, ShardId, Ticks, WallMs};
use thalweg_cluster::history::HistoryPosition;
use thalweg_cluster::timeouts::Timeouts;
use thalweg_cluster::{Change, Metadata, PartitionLocation};
use thalweg_groups::partition_of;
use thalweg_journal::StreamId;
use thalweg_log::{CompactionHold, LeaderEpoch};

use log_reports::LogReports;
use quorum_status::QuorumStatus;
use topic_configs::TopicConfigs;

/// This shard's copy of the metadata, and the state derived from it.
#[derive(Debug)]
pub struct MetadataCopy {
    node: NodeId,
    /// The shards that this node runs.
    shards: Vec<ShardId>,
    /// The metadata with this node's shards (`Metadata::localize`), or `None` until shard 0 has
    /// sent it.
    pub image: Option<Metadata>,
    /// Whether the metadata includes this node's registration. Until then, a cluster member has
    /// only the metadata from its disk, whose leaders may be stale.
    pub is_current: bool,
    /// The time of the last `Message::Confirmed`, or else the end of the start.
    pub confirmed_at: Ticks,
    /// The changes that are not fully applied.
    pub changes: Unapplied,
    /// The effective configuration of topics, with the broker's defaults.
    pub topic_configs: TopicConfigs,
    /// Shards whose journals have failed: their partitions have no leader.
    pub failed: BTreeSet<ShardId>,
    /// Shards whose disks are full, on a standalone node. A cluster has them in its metadata.
    pub full: BTreeSet<ShardId>,
    /// What holds back compaction on each shard of this node.
    pub compaction_holds: BTreeMap<ShardId, BTreeSet<CompactionHold>>,
    /// What keeps records from moving to the object store, on each shard of this node.
    pub tier_holds: BTreeMap<ShardId, thalweg_tier::Holds>,
    /// The status of the metadata quorum, in cluster mode.
    pub quorum: QuorumStatus,
    /// The state of this shard's log reports to the controller.
    pub log_reports: LogReports,
    /// The controller's timeouts, while this node leads the quorum.
    pub timeouts: Timeouts,
    /// How this shard's records relate to the history of the metadata.
    pub history: HistoryCheck,
    /// What `access` returns while there is no metadata: no user and no ACL.
    no_access: AccessState,
}

/// The state of `changes::history`.
#[derive(Debug, Default)]
pub struct HistoryCheck {
    /// `Metadata::assigned_numbers` when this process last stored the position of the metadata, or
    /// `None` if another change has made that due.
    pub numbers_at_stored_position: Option<(LeaderEpoch, StreamId)>,
    /// The position that was stored when the partitions were opened.
    pub position_at_open: Option<HistoryPosition>,
    /// Whether shard 0 of a single node has found that its last changes may be lost.
    pub is_tail_lost: bool,
    /// Whether the stored position is replaced without waiting for the end of the start.
    pub is_replaced_early: bool,
    /// The end of the pause of retention and compaction that this shard has begun or copied.
    pub cleanup_resumes_at: Option<WallMs>,
}

/// The metadata changes that this shard has not fully applied.
#[derive(Debug, Default)]
pub struct Unapplied {
    pub queue: VecDeque<Change>,
    /// The partition at which the first change resumes, if it is partly applied.
    pub resume_at: Option<u32>,
}

impl Unapplied {
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }
}

impl MetadataCopy {
    pub fn new(mut metadata: Option<Metadata>, config: &ShardConfig) -> Self {
        metadata.iter_mut().for_each(|it| it.localize(config.node));
        Self {
            node: config.node,
            shards: config.shards.clone(),
            image: metadata,
            is_current: config.cluster.is_none(),
            confirmed_at: Ticks(0),
            changes: Unapplied::default(),
            topic_configs: TopicConfigs::new(InForce::fixed(&config.broker)),
            failed: BTreeSet::new(),
            full: BTreeSet::new(),
            compaction_holds: BTreeMap::new(),
            tier_holds: BTreeMap::new(),
            quorum: QuorumStatus::default(),
            log_reports: LogReports::default(),
            timeouts: Timeouts::default(),
            history: HistoryCheck::default(),
            no_access: AccessState::default(),
        }
    }

    pub fn image(&self) -> Option<&Metadata> {
        self.image.as_ref()
    }

    /// Returns true if this node has the shard.
    pub fn runs_shard(&self, shard: ShardId) -> bool {
        self.shards.contains(&shard)
    }

    /// Returns the users, ACLs and client quotas.
    #[inline]
    pub fn access(&self) -> &AccessState {
        self.image().map_or(&self.no_access, Metadata::access)
    }

    /// Returns the version of the metadata after all queued changes are applied.
    pub fn latest_version(&self) -> u64 {
        let last = self.changes.queue.back().map(|change| change.version);
        last.unwrap_or_else(|| self.image().map_or(0, Metadata::version))
    }

    /// Returns the leader epoch shared by all unreplicated partitions.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        let epoch = self.image().map(Metadata::leader_epoch);
        epoch.unwrap_or_default()
    }

    /// Returns the leader epoch of one partition.
    pub fn epoch_of(&self, location: PartitionLocation) -> LeaderEpoch {
        let leader = self.image().and_then(|it| it.leader_of(location));
        leader.map_or(self.leader_epoch(), |(_, epoch)| epoch)
    }

    /// Returns whether this node leads the partition.
    pub fn is_led_here(&self, location: PartitionLocation) -> bool {
        if !self.is_current {
            return false;
        }
        let Some(image) = self.image() else {
            return true;
        };
        let is_alone = location.set.is_none() && image.nodes().len() < 2;
        is_alone
            || image
                .leader_of(location)
                .is_some_and(|(node, _)| node == self.node)
    }

    /// Returns whether the partition's leader may have changed unnoticed, because this node has
    /// lost the quorum.
    pub fn is_cut_off(&self, location: PartitionLocation) -> bool {
        self.quorum.is_cut_off() && self.is_shared(location)
    }

    /// Returns whether the partition has more than one replica.
    pub fn is_shared(&self, location: PartitionLocation) -> bool {
        let set = || self.image()?.set(location.set?);
        set().is_some_and(|set| set.nodes.len() > 1)
    }

    /// Returns whether this node hosts a replica of the partition.
    pub fn holds(&self, location: PartitionLocation) -> bool {
        let Some(image) = self.image() else {
            return true;
        };
        location.set.is_none() && image.nodes().len() < 2 || image.holds(self.node, location)
    }

    /// Returns whether the shard's journal has failed: its partitions have no leader.
    pub fn is_leaderless(&self, shard: ShardId) -> bool {
        self.failed.contains(&shard)
    }

    /// Returns the partition of an internal topic for `key`, or `None` if the topic does not exist
    /// yet.
    pub fn coordinator_partition(&self, topic: &str, key: &str) -> Option<PartitionLocation> {
        let topic = self.image()?.topic(topic)?;
        topic.partition(partition_of(key, topic.partition_count()))
    }

    /// Returns the broker's effective config, given the static part in `config`.
    pub fn broker_config<'a>(&'a self, config: &'a ShardConfig) -> InForce<'a> {
        InForce::of(&config.broker, config.node, self.image())
    }

    /// Replaces the whole metadata, and returns the former.
    pub fn replace(&mut self, mut metadata: Metadata) -> Option<Metadata> {
        metadata.localize(self.node);
        self.image.replace(metadata)
    }

    /// Returns the next change with this node's shards.
    pub fn localized(&self, change: &Change) -> Change {
        let localized = self
            .image()
            .map(|it| it.localized_change(change, self.node));
        localized.unwrap_or_else(|| change.clone())
    }

    pub fn copy_change(&mut self, change: &Change) {
        if let Some(metadata) = &mut self.image {
            metadata.apply_change(change);
        }
    }

    /// Returns true if this node stores the partition. A node that came back with too few shards is
    /// in replica sets without storing their partitions.
    pub fn has_replica(&self, location: PartitionLocation) -> bool {
        self.holds(location) && self.shards.contains(&location.shard)
    }
}
