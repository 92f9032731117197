//! `thalweg topic replicate`: increases the replication factor of an existing topic.

use serde_json::json;

use thalweg_wire::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use thalweg_wire::messages::metadata_response::MetadataResponsePartition;
use thalweg_wire::messages::{AlterPartitionReassignmentsRequest, BrokerId, TopicName};

use super::arguments::{Broker, Output};
use super::client::{NEWEST, check, shown, text};
use super::config::{self, Resource};
use super::topic::{ADMIN_TIMEOUT, call_controller, metadata};
use super::{Failure, print_line};

/// Raises the topic's replication factor to `wanted`, or to the broker's default if `None`.
pub fn run(name: &str, wanted: Option<usize>, broker: &Broker) -> Result<(), Failure> {
    let reply = metadata(Some(name), broker)?;
    let mut brokers: Vec<i32> = reply.brokers.iter().map(|node| node.node_id.0).collect();
    brokers.sort_unstable();
    let mut partitions = Vec::new();
    for topic in reply.topics {
        check(topic.error_code, None, &shown(name))?;
        partitions.extend(topic.partitions);
    }
    partitions.sort_by_key(|partition| partition.partition_index);
    let count = match wanted {
        Some(count) => count,
        None => default_factor(&brokers, broker)?,
    };
    let current_max = partitions.iter().map(|it| it.replica_nodes.len()).max();
    if let Some(why) = refusal(
        count,
        current_max.unwrap_or(0),
        brokers.len(),
        wanted.is_some(),
    ) {
        return Err(Failure::failed(format!("{}: {why}", shown(name))));
    }
    let lacking = partitions
        .iter()
        .filter(|it| it.replica_nodes.len() < count);
    let assigned: Vec<ReassignablePartition> = lacking
        .map(|partition| {
            let (index, current) = (partition.partition_index, ids(&partition.replica_nodes));
            let replicas = extend_replicas(&current, &brokers, count, index as usize);
            let replicas = replicas.into_iter().map(BrokerId).collect();
            ReassignablePartition::default()
                .with_partition_index(index)
                .with_replicas(Some(replicas))
        })
        .collect();
    let changed = assigned.len();
    if changed > 0 {
        send(name, assigned, broker)?;
    }
    report(name, count, changed, &partitions, broker)
}

/// Returns the broker's `default.replication.factor`.
fn default_factor(brokers: &[i32], broker: &Broker) -> Result<usize, Failure> {
    let resource = Resource {
        topic: None,
        broker_id: brokers.first().copied(),
        all_brokers: false,
    };
    let configs = config::fetch_configs(&resource, broker)?;
    let mut values = configs.iter().filter_map(|config| {
        let is_match = &*config.name == "default.replication.factor";
        config.value.as_ref().filter(|_| is_match)?.parse().ok()
    });
    Ok(values.next().unwrap_or(1))
}

/// Returns why a topic with up to `current_max` replicas cannot have `count`, if it cannot.
fn refusal(count: usize, current_max: usize, nodes: usize, is_explicit: bool) -> Option<String> {
    if nodes == 1 && current_max <= 1 && count != 1 || nodes == 1 && !is_explicit {
        return Some(
            "the cluster has one node, and each replica needs a separate node; to grow it into a \
             cluster, restart it with --peers or --peer-address"
                .to_owned(),
        );
    }
    if count > nodes {
        return Some(format!(
            "{count} replicas need as many nodes, and only {nodes} are available"
        ));
    }
    (is_explicit && count < current_max).then(|| {
        format!("it has {current_max} replicas, and removing replicas is not supported yet")
    })
}

/// Extends a partition's replica list to `count`. For an unreplicated topic, also rotates the list
/// so that preferred leaders are spread across the nodes.
fn extend_replicas(current: &[i32], brokers: &[i32], count: usize, index: usize) -> Vec<i32> {
    let others = brokers.iter().filter(|id| !current.contains(id));
    let others: Vec<i32> = others.copied().collect();
    let added = count.saturating_sub(current.len()).min(others.len());
    let from = index / count.max(1);
    let next = (from..from + added).map(|position| others[position % others.len()]);
    let mut all: Vec<i32> = current.iter().copied().chain(next).collect();
    if current.len() == 1 {
        let turn = index % all.len();
        all.rotate_left(turn);
    }
    all
}

fn send(name: &str, assigned: Vec<ReassignablePartition>, broker: &Broker) -> Result<(), Failure> {
    let topic = ReassignableTopic::default()
        .with_name(TopicName(text(name)))
        .with_partitions(assigned);
    let request = AlterPartitionReassignmentsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(ADMIN_TIMEOUT.as_millis() as i32);
    let reply = call_controller(broker, &request, NEWEST, |reply| Some(reply.error_code))?;
    check(
        reply.error_code,
        reply.error_message.as_deref(),
        &shown(name),
    )?;
    let results = reply.responses.iter().flat_map(|topic| &topic.partitions);
    for result in results {
        let what = format!("partition {} of {}", result.partition_index, shown(name));
        check(result.error_code, result.error_message.as_deref(), &what)?;
    }
    Ok(())
}

fn report(
    name: &str,
    count: usize,
    changed: usize,
    partitions: &[MetadataResponsePartition],
    broker: &Broker,
) -> Result<(), Failure> {
    let is_behind = |it: &&MetadataResponsePartition| it.isr_nodes.len() < it.replica_nodes.len();
    let behind = partitions.iter().filter(is_behind).count();
    if broker.output == Output::Json {
        return print_line(json!({
            "replicated": name,
            "replicas": count,
            "partitions_changed": changed,
        }));
    }
    let next = format!("`thalweg topic describe {name}` shows which replicas are in sync.");
    match (changed, behind) {
        (0, 0) => print_line(format_args!("Topic {name} has {count} replicas already.")),
        (0, _) => print_line(format_args!(
            "Topic {name} has {count} replicas already, and {behind} of {} partitions are still \
             being copied: {next}",
            partitions.len()
        )),
        _ => print_line(format_args!(
            "Topic {name} gets {count} replicas. They are copied while it is in use: {next}"
        )),
    }
}

fn ids(nodes: &[BrokerId]) -> Vec<i32> {
    nodes.iter().map(|id| id.0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_keep_their_replicas_and_unreplicated_ones_get_spread_leaders() {
        let brokers = [1, 2, 3, 4];
        let alone = [0, 1, 2, 3].map(|index| extend_replicas(&[1], &brokers, 3, index));
        let pair = [0, 1, 2, 3].map(|index| extend_replicas(&[4, 1], &brokers, 3, index));

        assert_eq!(alone, [[1, 2, 3], [2, 3, 1], [3, 1, 2], [1, 3, 4]]);
        assert_eq!(pair, [[4, 1, 2], [4, 1, 2], [4, 1, 2], [4, 1, 3]]);
    }

    #[test]
    fn an_impossible_replication_factor_is_rejected_with_the_reason() {
        let check = |count, current_max, nodes, is_explicit| {
            refusal(count, current_max, nodes, is_explicit)
        };

        assert_eq!(check(3, 1, 3, true), None);
        assert_eq!(check(3, 3, 3, false), None);
        assert_eq!(check(1, 3, 3, false), None);
        for (refused, word) in [
            (check(3, 1, 1, true), "--peers"),
            (check(1, 1, 1, false), "--peers"),
            (check(3, 1, 2, false), "2 are available"),
            (check(2, 3, 3, true), "not supported"),
        ] {
            assert!(refused.expect("it is refused").contains(word), "{word}");
        }
    }
}
