//! What this shard knows of the cluster, and on shard 0 the controller, which decides its changes.
//!
//! Knows: proposals and who waits for them, which shard has applied what, the configuration that
//! each topic has in force.
//! Must not know: clients, requests.
//! May use: `config`, `message`, `turn`, `timers`.
//!
//! Begin at `MetadataCopy`, then `Controller::propose`.

pub mod controller;
pub mod log_reports;
pub mod quorum_seen;
pub mod start_position;
pub mod topic_configs;

use std::collections::{BTreeSet, VecDeque};

use crate::admin::InForce;
use crate::base::{NodeId, ShardId, is_planted};
use crate::cluster::timeouts::Timeouts;
use crate::cluster::{Change, Metadata, PartitionPlace};
use crate::log::LeaderEpoch;
use crate::shard::config::ShardConfig;

use log_reports::LogReports;
use quorum_seen::QuorumSeen;
use topic_configs::TopicConfigs;

/// This shard's copy of the metadata, and what follows from it.
#[derive(Debug)]
pub struct MetadataCopy {
    node: NodeId,
    /// None until shard 0 has sent it.
    pub known: Option<Metadata>,
    /// One node of several begins with what its disk has, and others may have taken over what it
    /// led. False until it knows all that was decided up to its registration.
    pub is_current: bool,
    /// Changes that are not applied whole.
    pub changes: Unapplied,
    /// The effective configuration of topics, with the broker's defaults.
    pub topic_configs: TopicConfigs,
    /// Shards whose journals have failed: their partitions have no leader.
    pub failed: BTreeSet<ShardId>,
    /// Of several nodes.
    pub quorum: QuorumSeen,
    /// What this shard has told the controller of a cluster about its logs.
    pub log_reports: LogReports,
    /// The controller's timeouts, while this node leads the quorum.
    pub timeouts: Timeouts,
}

/// Changes that this shard has not applied whole.
#[derive(Debug, Default)]
pub struct Unapplied {
    pub queue: VecDeque<Change>,
    /// The first one has begun, and goes on with this partition of its topic.
    pub begun: Option<u32>,
}

impl Unapplied {
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }
}

impl MetadataCopy {
    pub fn new(known: Option<Metadata>, config: &ShardConfig) -> Self {
        Self {
            node: config.node,
            known,
            is_current: config.cluster.is_none(),
            changes: Unapplied::default(),
            topic_configs: TopicConfigs::new(InForce::fixed(&config.broker)),
            failed: BTreeSet::new(),
            quorum: QuorumSeen::default(),
            log_reports: LogReports::default(),
            timeouts: Timeouts::default(),
        }
    }

    pub fn known(&self) -> Option<&Metadata> {
        self.known.as_ref()
    }

    /// The version that it will have once everything received is applied.
    pub fn latest_version(&self) -> u64 {
        let last = self.changes.queue.back().map(|change| change.version);
        last.unwrap_or_else(|| self.known().map_or(0, Metadata::version))
    }

    /// The leader epoch of every partition.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        let epoch = self.known().map(Metadata::leader_epoch);
        epoch.unwrap_or_default()
    }

    /// The leader epoch of one partition.
    pub fn epoch_of(&self, place: PartitionPlace) -> LeaderEpoch {
        let leader = self.known().and_then(|known| known.leader_of(place));
        leader.map_or(self.leader_epoch(), |(_, epoch)| epoch)
    }

    /// True if this node leads the partition.
    pub fn is_led_here(&self, place: PartitionPlace) -> bool {
        if !self.is_current && !is_planted("a node leads before it is registered") {
            return false;
        }
        let Some(known) = self.known() else {
            return true;
        };
        let is_alone = place.set.is_none() && known.nodes().len() < 2;
        is_alone
            || known
                .leader_of(place)
                .is_some_and(|(node, _)| node == self.node)
    }

    /// True if another node may lead the partition by now, and this one would not know it.
    pub fn is_cut_off(&self, place: PartitionPlace) -> bool {
        self.quorum.is_cut_off() && self.is_shared(place)
    }

    /// True if the partition has more than one replica.
    pub fn is_shared(&self, place: PartitionPlace) -> bool {
        let set = || self.known()?.set(place.set?);
        set().is_some_and(|set| set.nodes.len() > 1)
    }

    /// True if this node has the partition.
    pub fn holds(&self, place: PartitionPlace) -> bool {
        let Some(known) = self.known() else {
            return true;
        };
        place.set.is_none() && known.nodes().len() < 2 || known.holds(self.node, place)
    }

    /// True if the shard's journal has failed: its partitions have no leader.
    pub fn is_leaderless(&self, shard: ShardId) -> bool {
        self.failed.contains(&shard)
    }

    /// The broker's effective configuration. `config` has its static part.
    pub fn in_force<'a>(&'a self, config: &'a ShardConfig) -> InForce<'a> {
        InForce::of(&config.broker, config.node, self.known())
    }
}
