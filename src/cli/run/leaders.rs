//! Finds the nodes that lead partitions.

use std::fmt;

use thalweg_client::RoutingTable;
use thalweg_cluster::check_topic_name;

use super::nodes::Access;
use crate::Failure;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Partition {
    pub topic: String,
    pub index: i32,
}

impl Partition {
    /// Parses `TOPIC:INDEX`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let parts = text.split_once(':');
        let Some((topic, Ok(index @ 0..))) = parts.map(|(topic, index)| (topic, index.parse()))
        else {
            return Err("write a topic and one of its partitions, such as orders:0".to_owned());
        };
        check_topic_name(topic).map_err(|error| error.to_string())?;
        let topic = topic.to_owned();
        Ok(Self { topic, index })
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{}", self.topic, self.index)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Leader {
    pub partition: Partition,
    pub node: u16,
    /// The id under which clients know the node.
    pub broker_id: i32,
}

impl fmt::Display for Leader {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "node {}, the leader of {}", self.node, self.partition)
    }
}

/// Lists the partitions that have a leader, ordered by name so that a seed repeats its choices.
/// Internal topics are left out: their many partitions would hide those that the command uses.
pub(super) fn list(access: &Access) -> Result<Vec<Leader>, Failure> {
    let mut client = access.connector.connect(&access.servers.join(","))?;
    let mut metadata = client.metadata(None)?;
    metadata.topics.retain(|topic| !topic.is_internal);
    let table = RoutingTable::of(&metadata);
    let partitions = table.topics.iter().flat_map(|(name, topic)| {
        (0..topic.partition_count()).map(move |index| Partition {
            topic: name.to_string(),
            index,
        })
    });
    let mut leaders = Vec::from_iter(partitions.filter_map(|it| leader_in(&table, access, &it)));
    leaders.sort_by_cached_key(|it| it.partition.to_string());
    Ok(leaders)
}

/// Returns the leader that all nodes name, since one node may not know of a change yet. The inner
/// error says that the partition does not exist, and the outer one may pass.
pub(super) fn find(
    access: &Access,
    partition: &Partition,
) -> Result<Result<Leader, Failure>, Failure> {
    let Partition { topic, index } = partition;
    let mut views = Vec::new();
    for server in &access.servers {
        // A request for this topic alone could create it.
        let table = RoutingTable::of(&access.connector.connect(server)?.metadata(None)?);
        let count = (table.topics.get(topic.as_str())).map(|it| it.partition_count());
        views.push((count, leader_in(&table, access, partition)));
    }
    views.dedup();
    let unknown = match &views[..] {
        [(_, Some(leader))] => return Ok(Ok(leader.clone())),
        [(None, _)] => format!("there is no topic {topic}; create it first, or with 'run --topic'"),
        [(Some(count), _)] if index >= count => {
            format!(
                "{topic} has no partition {index}; its last is {}",
                count - 1
            )
        }
        _ => return Err(Failure::try_again(format!("{partition} has no leader"))),
    };
    Ok(Err(Failure::failed(unknown)))
}

fn leader_in(table: &RoutingTable, access: &Access, partition: &Partition) -> Option<Leader> {
    let broker_id = table.leader(&partition.topic, partition.index)?;
    let address = table.brokers.get(&broker_id)?;
    let (node, _) = (1..).zip(&access.servers).find(|it| it.1 == address)?;
    Some(Leader {
        partition: partition.clone(),
        node,
        broker_id,
    })
}
