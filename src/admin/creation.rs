//! CreateTopics: validates one requested topic and converts it to a metadata command.

use std::collections::BTreeMap;

use thalweg_base::Quoted;
use thalweg_cluster::{Command, Placement, Uuid};
use thalweg_log::Overrides;
use thalweg_wire::messages::BrokerId;
use thalweg_wire::messages::create_topics_request::CreatableTopic;

use super::error::AdminError;
use super::placement::Site;
use super::replicas::{PlacementContext, listed};

/// The topic name that Kafka reserves for its metadata log.
pub const METADATA_TOPIC: &str = "__cluster_metadata";

/// Builds the command that creates `topic` with `id`. `cluster` is `None` on a single node.
pub fn creation(
    topic: &CreatableTopic,
    id: Uuid,
    site: Site<'_>,
    cluster: Option<PlacementContext<'_>>,
) -> Result<Command, AdminError> {
    if topic.name.as_str() == METADATA_TOPIC {
        let message = format!("{METADATA_TOPIC} is an internal topic and cannot be created");
        return Err(AdminError::Request(message));
    }
    let configs = configs(topic)?;
    let (partitions, placement) = match (topic.assignments.is_empty(), cluster) {
        (true, None) => (partition_count(topic, site)?, Placement::Spread),
        (false, None) => {
            let shards = assigned(topic, |brokers| site.replica(brokers))?;
            (shards.len() as u32, site.placement(shards))
        }
        (true, Some(cluster)) => {
            let count = partition_count(topic, site)?;
            (
                count,
                cluster.placement(cluster.requested_replicas(topic), &configs, false),
            )
        }
        (false, Some(cluster)) => {
            let nodes = assigned(topic, |brokers| cluster.resolve_nodes(brokers))?;
            let count = nodes.len() as u32;
            (count, cluster.placement(listed(nodes)?, &configs, false))
        }
    };
    Ok(Command::CreateTopic {
        name: topic.name.to_string(),
        id,
        partitions,
        placement,
        configs,
    })
}

fn partition_count(topic: &CreatableTopic, site: Site<'_>) -> Result<u32, AdminError> {
    match topic.replication_factor {
        -1 => {}
        factor if factor > 0 && factor.unsigned_abs() <= site.nodes => {}
        factor if factor > 1 => {
            return Err(AdminError::ReplicationFactor(format!(
                "replication factor {factor} is larger than the number of nodes, which is {}; \
                 two replicas never share a process",
                site.nodes
            )));
        }
        factor => {
            return Err(AdminError::ReplicationFactor(format!(
                "replication factor {factor}: it is at least 1, or -1 for the default"
            )));
        }
    }
    match (topic.num_partitions, u32::try_from(topic.num_partitions)) {
        (-1, _) => Ok(site.partitions),
        (_, Ok(count)) if count > 0 => Ok(count),
        (count, _) => Err(AdminError::Partitions(format!(
            "{count} partitions: a topic has at least 1, or -1 for the default"
        ))),
    }
}

/// Validates a manual assignment and maps each partition's replicas through `resolve`, in order.
fn assigned<T>(
    topic: &CreatableTopic,
    resolve: impl Fn(&[BrokerId]) -> Result<T, AdminError>,
) -> Result<Vec<T>, AdminError> {
    if topic.num_partitions != -1 || topic.replication_factor != -1 {
        let message =
            "with assignments, the number of partitions and the replication factor are -1";
        return Err(AdminError::Request(message.to_owned()));
    }
    let mut assignments = BTreeMap::<i32, T>::new();
    for assignment in &topic.assignments {
        let replicas = resolve(&assignment.broker_ids)?;
        let index = assignment.partition_index;
        if assignments.insert(index, replicas).is_some() {
            let message = format!("partition {index} is assigned more than once");
            return Err(AdminError::Assignment(message));
        }
    }
    if !assignments.keys().copied().eq(0..assignments.len() as i32) {
        let message = "partitions are numbered 0, 1, 2 and so on, without gaps";
        return Err(AdminError::Assignment(message.to_owned()));
    }
    Ok(assignments.into_values().collect())
}

/// Collects the topic's config overrides. As in Kafka, the last of duplicate keys wins.
fn configs(topic: &CreatableTopic) -> Result<Overrides, AdminError> {
    let mut configs = Overrides::new();
    for config in &topic.configs {
        let Some(value) = &config.value else {
            let name = Quoted(&config.name);
            let message = format!("config {name} has no value; leave it out for the default");
            return Err(AdminError::Config(message));
        };
        configs.insert(config.name.to_string(), value.to_string());
    }
    Ok(configs)
}
