//! CreatePartitions: validates one topic's request and converts it to a metadata command.

use thalweg_cluster::{Command, Metadata, Placement};
use thalweg_wire::messages::create_partitions_request::CreatePartitionsTopic;

use super::error::AdminError;
use super::placement::Site;
use super::replicas::{PlacementContext, count, listed};

/// Builds the command that increases a topic's partition count. Shard 0 validates it again, since
/// requests can race. `cluster` is `None` on a single node.
pub fn growth(
    request: &CreatePartitionsTopic,
    metadata: &Metadata,
    site: Site<'_>,
    cluster: Option<PlacementContext<'_>>,
) -> Result<Command, AdminError> {
    let name = request.name.as_str();
    let no_topic = || AdminError::NoTopic(name.to_owned());
    let topic = metadata.topic(name).ok_or_else(no_topic)?;
    let current = topic.partition_count();
    let total = u32::try_from(request.count)
        .ok()
        .filter(|total| *total > current);
    let total = total.ok_or_else(|| {
        AdminError::Partitions(format!(
            "topic '{name}' has {current} partitions, and their number can only increase: {} is \
             not higher",
            request.count
        ))
    })?;
    let before = cluster.and_then(|cluster| Some((cluster, cluster.inherited(topic)?)));
    let (added, assigned) = ((total - current) as usize, request.assignments.as_ref());
    if let Some(found) = assigned.map(Vec::len).filter(|found| *found != added) {
        return Err(AdminError::Assignment(format!(
            "{added} partitions are to be added, but {found} are assigned"
        )));
    }
    let placement = match (assigned, before) {
        (None, None) => Placement::Spread,
        (None, Some((_, (replicas, kind)))) => Placement::Replicated { replicas, kind },
        (Some(assignments), Some((cluster, (current, kind)))) => {
            let nodes = assignments
                .iter()
                .map(|one| cluster.resolve_nodes(&one.broker_ids));
            let replicas = listed(nodes.collect::<Result<_, _>>()?)?;
            if count(&replicas) != count(&current) {
                let message = format!(
                    "the topic's partitions have {} replicas each",
                    count(&current)
                );
                return Err(AdminError::Assignment(message));
            }
            Placement::Replicated { replicas, kind }
        }
        (Some(assignments), None) => {
            let shards = assignments.iter().map(|one| site.replica(&one.broker_ids));
            site.placement(shards.collect::<Result<_, _>>()?)
        }
    };
    Ok(Command::CreatePartitions {
        id: topic.id,
        total,
        placement,
    })
}
