//! The location of the coordinators, and the internal topics that store their state.

use std::collections::BTreeMap;

use crate::view::BrokerView;
use thalweg_base::ShardId;
use thalweg_cluster::{Command, MIN_ISR_KEY, Placement, Uuid};
use thalweg_groups::{GroupError, OFFSETS_TOPIC};
use thalweg_shares::SHARES_TOPIC;
use thalweg_txn::TRANSACTIONS_TOPIC;

impl BrokerView<'_> {
    /// Returns the shard and partition of an internal topic for `key`, if this node is its leader.
    pub fn local_coordinator(&self, topic: &str, key: &str) -> Result<(ShardId, u32), GroupError> {
        let location = self.metadata.coordinator_partition(topic, key);
        let location = location.ok_or(GroupError::NotCoordinator)?;
        if self.metadata.is_leaderless(location.shard) {
            return Err(GroupError::NotAvailable);
        }

        let is_sole = self.metadata.is_led_here(location)
            && !(self.may_be_deposed && self.metadata.is_shared(location));
        if !is_sole {
            return Err(GroupError::NotCoordinator);
        }
        // Only committed offsets are returned without a write, which a former leader cannot make.
        if let (Some(cluster), Some(set), OFFSETS_TOPIC) = (self.cluster, location.set, topic)
            && (cluster.fenced).may_still_answer(set, &cluster.peers, self.now.ticks)
        {
            return Err(GroupError::Loading);
        }
        Ok((location.shard, location.partition))
    }

    /// Returns each shard of this broker that has partitions of an internal topic, with one of its
    /// partitions.
    pub fn coordinator_shards(&self, topic: &str) -> Vec<(ShardId, u32)> {
        let topic = self.metadata.image().and_then(|it| it.topic(topic));
        let locations = topic.into_iter().flat_map(|topic| topic.partitions());
        // Another node may have more shards.
        let locations = locations.filter(|it| self.config.shards.contains(&it.shard));
        let locations = locations.filter(|it| self.is_same_broker(it.shard));
        let locations = locations.filter(|it| !self.metadata.is_leaderless(it.shard));
        let homes: BTreeMap<ShardId, u32> = locations.map(|it| (it.shard, it.partition)).collect();
        homes.into_iter().collect()
    }

    /// Builds the command that creates a coordinator's internal topic, with Kafka's configs.
    pub fn internal_topic_creation(&self, topic: &str, id: Uuid) -> Command {
        let (compression, partitions) = match topic {
            TRANSACTIONS_TOPIC => ("uncompressed", self.config.transactions.partitions),
            SHARES_TOPIC => ("producer", self.config.shares.partitions),
            _ => ("producer", self.config.groups.offsets_partitions),
        };
        let mut configs = super::overrides(&[
            ("cleanup.policy", "compact"),
            ("compression.type", compression),
            ("segment.bytes", "104857600"),
        ]);
        let min_isr = match topic {
            TRANSACTIONS_TOPIC => self.config.broker.number("transaction.state.log.min.isr"),
            SHARES_TOPIC => (self.config.broker).number("share.coordinator.state.topic.min.isr"),
            _ => None,
        };
        // Files for a single Kafka broker must set 1, which would weaken a cluster's default.
        let min_isr = min_isr.filter(|it| *it > 1);
        configs.extend(min_isr.map(|it| (MIN_ISR_KEY.to_owned(), it.to_string())));
        let placement = (self.placement_context()).map_or(Placement::Spread, |it| {
            it.default_placement_with(&configs, true)
        });
        Command::CreateTopic {
            name: topic.to_owned(),
            id,
            partitions,
            placement,
            configs,
        }
    }
}
