//! The guarantees of an acknowledgement in a run: replicas, `acks` and durability. They are read
//! from the broker, because an existing topic or the cluster's defaults may differ from the plan.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::admin::Admin;
use super::{LoadError, Plan};
use thalweg_client::admin::configs::number_of;
use thalweg_client::admin::durability::{self, FLUSH_MESSAGES, FLUSH_MS};
use thalweg_client::{RoutingTable, requests};
use thalweg_wire::messages::MetadataResponse;
use thalweg_wire::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};

/// The newest version that Kafka 2.4 supports.
const DESCRIBE_CONFIGS_VERSION: i16 = 2;
const MIN_IN_SYNC: &str = "min.insync.replicas";

/// The conditions under which the records of a run were acknowledged.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub struct Guarantees {
    /// The replication factor of the run's first topic.
    pub replicas: u16,
    /// The size of that topic's smallest ISR when the run began.
    pub in_sync_replicas: u16,
    /// The topic's `min.insync.replicas`. None if the broker does not describe it.
    pub min_in_sync_replicas: Option<i64>,
    /// The producers' `acks`: 1, or -1 for all.
    pub acks: i16,
    /// Whether the producers were idempotent.
    pub idempotent: bool,
    /// The durability that `flush_messages` and `flush_ms` imply.
    pub durability: Durability,
    /// The topic's `flush.messages`. None if it is unlimited or not described.
    pub flush_messages: Option<i64>,
    /// The topic's `flush.ms`. None if it is unlimited or not described.
    pub flush_ms: Option<i64>,
    /// Why a change of leader would have ended this replicated run. None if it would not.
    pub leaders_not_followed: Option<String>,
}

/// Whether a record is on disk when it is acknowledged, according to the topic's configuration.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Durability {
    /// `flush.messages` is set to 1, or is 1 by default and no `flush.ms` relaxes it.
    Flushed,
    /// A record may be acknowledged before it is flushed.
    Unflushed,
    /// The broker does not describe `flush.messages`.
    #[default]
    Unknown,
}

impl Guarantees {
    /// Derives the guarantees from the plan and the topic with its `configs`.
    fn new(
        plan: &Plan,
        topic: &MetadataResponse,
        configs: &[DescribeConfigsResourceResult],
    ) -> Self {
        let config = |name| number_of(configs, name);
        let limit = |name| config(name).filter(|it| *it != i64::MAX);
        let partitions = topic.topics.iter().flat_map(|it| &it.partitions);
        let in_sync = partitions.map(|it| it.isr_nodes.len() as u16).min();
        let obstacle = plan.obstacle_to_following();
        Self {
            replicas: replication_factor(topic).unwrap_or(plan.replicas),
            in_sync_replicas: in_sync.unwrap_or_default(),
            min_in_sync_replicas: config(MIN_IN_SYNC),
            acks: plan.acks,
            idempotent: plan.idempotent,
            durability: match durability::Durability::of(configs) {
                None => Durability::Unknown,
                Some(durability::Durability::Flushed) => Durability::Flushed,
                Some(durability::Durability::Relaxed) => Durability::Unflushed,
            },
            flush_messages: limit(FLUSH_MESSAGES),
            flush_ms: limit(FLUSH_MS),
            leaders_not_followed: obstacle.filter(|_| plan.is_replicated()).map(str::to_owned),
        }
    }
}

impl fmt::Display for Guarantees {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.replicas {
            1 => write!(f, "1 replica")?,
            count => write!(f, "{count} replicas")?,
        }
        if self.in_sync_replicas < self.replicas {
            write!(f, " (only {} in sync)", self.in_sync_replicas)?;
        }
        match (self.acks, self.min_in_sync_replicas) {
            (-1, Some(min)) => write!(f, ", acks=all, {MIN_IN_SYNC}={min}")?,
            (-1, None) => write!(f, ", acks=all")?,
            (acks, _) => write!(f, ", acks={acks}")?,
        }
        if self.idempotent {
            write!(f, ", idempotent")?;
        }
        match self.durability {
            Durability::Flushed => return write!(f, "; flushed before acknowledged"),
            Durability::Unknown => return write!(f, "; durability unknown"),
            Durability::Unflushed => write!(f, "; may be acknowledged before a flush")?,
        }
        let limits = [
            (FLUSH_MESSAGES, self.flush_messages),
            (FLUSH_MS, self.flush_ms),
        ];
        for (name, limit) in limits {
            if let Some(limit) = limit {
                write!(f, ", {name}={limit}")?;
            }
        }
        Ok(())
    }
}

impl Admin {
    /// Returns the replication factor to use if the user gave none: that of the plan's topic if it
    /// exists, otherwise the cluster's default.
    ///
    /// On a cluster this creates and deletes a topic named `probe`. A broker's
    /// `default.replication.factor` is not reliable, because Kafka applies the controller's.
    ///
    /// # Errors
    /// A request fails, or the cluster refuses to create or delete the topic.
    pub fn default_replicas(&mut self, plan: &Plan, probe: &str) -> Result<u16, LoadError> {
        let described = self.describe(plan, 0..1)?;
        if let Some(existing) = replication_factor(&described) {
            return Ok(existing);
        }
        if RoutingTable::of(&described).has_one_endpoint() {
            return Ok(1);
        }
        let probe = Plan {
            partitions: 1,
            ..Plan::new(plan.address, probe)
        };
        let created = match self.create_topics_with(&probe, None) {
            // Skip the deletion, which would time out as well.
            Err(error) if error.is_retriable() => return Err(error),
            created => created,
        };
        let described = created.and_then(|()| self.describe(&probe, 0..1));
        let deleted = self.delete_topics(&probe);
        let factor = replication_factor(&described?);
        deleted?;
        factor.ok_or(LoadError::Reply("a new topic without replicas"))
    }

    /// Describes some configs of `topics`. A broker that lacks or denies DescribeConfigs can still
    /// be measured, so that is no error.
    pub(super) fn topic_configs(
        &mut self,
        topics: &[&str],
        keys: &[&str],
    ) -> Result<Vec<DescribeConfigsResult>, LoadError> {
        let request = requests::topic_configs(topics.iter().copied(), keys);
        match self.call(&request, DESCRIBE_CONFIGS_VERSION) {
            Err(LoadError::Version { .. }) => Ok(Vec::new()),
            response => Ok(response?.results),
        }
    }

    /// Reads the guarantees of a plan whose topics exist.
    pub(super) fn guarantees(&mut self, plan: &Plan) -> Result<Guarantees, LoadError> {
        let topic = self.describe(plan, 0..1)?;
        let keys = [MIN_IN_SYNC, FLUSH_MESSAGES, FLUSH_MS];
        let results = self.topic_configs(&[&plan.topic_name(0)], &keys)?;
        let configs = results.first().map_or(&[][..], |it| &it.configs);
        Ok(Guarantees::new(plan, &topic, configs))
    }
}

/// Returns the smallest replica count of any partition, or `None` if the topic does not exist.
fn replication_factor(described: &MetadataResponse) -> Option<u16> {
    let partitions = described.topics.iter().flat_map(|it| &it.partitions);
    let fewest = partitions.map(|it| it.replica_nodes.len() as u16).min();
    fewest.filter(|it| *it > 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_wire::messages::metadata_response::{
        MetadataResponsePartition, MetadataResponseTopic,
    };

    /// Returns the report line for a topic with three replicas, `in_sync` of them in the ISR.
    /// All `configs` have this ConfigSource.
    fn line(acks: i16, in_sync: i32, source: i8, configs: &[(&str, i64)]) -> String {
        let plan = Plan {
            acks,
            ..Plan::new(([127, 0, 0, 1], 1).into(), "t")
        };
        let partition = MetadataResponsePartition::default()
            .with_replica_nodes((0..3).map(Into::into).collect())
            .with_isr_nodes((0..in_sync).map(Into::into).collect());
        let topic = MetadataResponseTopic::default().with_partitions(vec![partition]);
        let described = MetadataResponse::default().with_topics(vec![topic]);
        let configs = Vec::from_iter(configs.iter().map(|(name, value)| {
            DescribeConfigsResourceResult::default()
                .with_name(thalweg_client::text(name))
                .with_value(Some(thalweg_client::text(&value.to_string())))
                .with_config_source(source)
        }));
        Guarantees::new(&plan, &described, &configs).to_string()
    }

    #[test]
    fn replicas_and_durability_are_those_that_the_broker_describes() {
        let flushed = [(FLUSH_MESSAGES, 1), (FLUSH_MS, i64::MAX), (MIN_IN_SYNC, 2)];
        let page_cache = [(FLUSH_MESSAGES, i64::MAX), (FLUSH_MS, i64::MAX)];
        let by_time = [(FLUSH_MESSAGES, 1), (FLUSH_MS, 5)];
        let (set, default) = (1, 5);

        assert_eq!(
            line(-1, 3, default, &flushed),
            "3 replicas, acks=all, min.insync.replicas=2; flushed before acknowledged"
        );
        assert_eq!(
            line(1, 3, default, &page_cache),
            "3 replicas, acks=1; may be acknowledged before a flush"
        );
        assert_eq!(
            line(1, 3, set, &by_time),
            "3 replicas, acks=1; flushed before acknowledged"
        );
        assert_eq!(
            line(1, 3, default, &by_time),
            "3 replicas, acks=1; may be acknowledged before a flush, flush.messages=1, flush.ms=5"
        );
        assert_eq!(
            line(-1, 2, default, &[]),
            "3 replicas (only 2 in sync), acks=all; durability unknown"
        );
    }
}
