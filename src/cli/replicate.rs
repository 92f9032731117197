//! `thalweg topic replicate`: a topic with records gets more replicas.

use serde_json::json;

use crate::wire::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use crate::wire::messages::metadata_response::MetadataResponsePartition;
use crate::wire::messages::{AlterPartitionReassignmentsRequest, BrokerId, TopicName};

use super::arguments::{Broker, Output};
use super::client::{NEWEST, check, shown, text};
use super::config::{self, Resource};
use super::topic::{WAIT, ask_controller, metadata};
use super::{Failure, say};

/// `wanted`: how many replicas each partition is to have; None: as many as those of a new topic.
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
        None => usual(&brokers, broker)?,
    };
    let most = partitions.iter().map(|it| it.replica_nodes.len()).max();
    if let Some(why) = refusal(count, most.unwrap_or(0), brokers.len(), wanted.is_some()) {
        return Err(Failure::failed(format!("{}: {why}", shown(name))));
    }
    let lacking = partitions
        .iter()
        .filter(|it| it.replica_nodes.len() < count);
    let assigned: Vec<ReassignablePartition> = lacking
        .map(|partition| {
            let (index, own) = (partition.partition_index, ids(&partition.replica_nodes));
            let replicas = widened(&own, &brokers, count, index as usize);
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
    tell(name, count, changed, &partitions, broker)
}

/// Replicas of a new topic.
fn usual(brokers: &[i32], broker: &Broker) -> Result<usize, Failure> {
    let resource = Resource {
        topic: None,
        broker_id: brokers.first().copied(),
        all_brokers: false,
    };
    let configs = config::described(&resource, broker)?;
    let mut values = configs.iter().filter_map(|config| {
        let is_it = &*config.name == "default.replication.factor";
        config.value.as_ref().filter(|_| is_it)?.parse().ok()
    });
    Ok(values.next().unwrap_or(1))
}

/// Why a topic can not get this number of replicas. `most`: what its partitions have at most.
fn refusal(count: usize, most: usize, nodes: usize, is_asked: bool) -> Option<String> {
    if nodes == 1 && most <= 1 && count != 1 || nodes == 1 && !is_asked {
        return Some(
            "one node is there, and each replica needs a node of its own; a single node becomes \
             the first of several by a restart with --peers"
                .to_owned(),
        );
    }
    if count > nodes {
        return Some(format!(
            "{count} replicas need as many nodes, and {nodes} are there"
        ));
    }
    (is_asked && count < most).then(|| {
        format!("it has {most} replicas, and replicas can be added, but not taken away yet")
    })
}

/// The replicas that a partition has, and more. Where one node had all partitions alone, they are
/// led by all in turn from now on.
fn widened(own: &[i32], brokers: &[i32], count: usize, index: usize) -> Vec<i32> {
    let others = brokers.iter().filter(|id| !own.contains(id));
    let others: Vec<i32> = others.copied().collect();
    let added = count.saturating_sub(own.len()).min(others.len());
    let from = index / count.max(1);
    let next = (from..from + added).map(|place| others[place % others.len()]);
    let mut all: Vec<i32> = own.iter().copied().chain(next).collect();
    if own.len() == 1 {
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
        .with_timeout_ms(WAIT.as_millis() as i32);
    let reply = ask_controller(broker, &request, NEWEST, |reply| Some(reply.error_code))?;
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

fn tell(
    name: &str,
    count: usize,
    changed: usize,
    partitions: &[MetadataResponsePartition],
    broker: &Broker,
) -> Result<(), Failure> {
    let is_behind = |it: &&MetadataResponsePartition| it.isr_nodes.len() < it.replica_nodes.len();
    let behind = partitions.iter().filter(is_behind).count();
    if broker.output == Output::Json {
        return say(json!({
            "replicated": name,
            "replicas": count,
            "partitions_changed": changed,
        }));
    }
    let next = format!("`thalweg topic describe {name}` shows which replicas are in sync.");
    match (changed, behind) {
        (0, 0) => say(format_args!("Topic {name} has {count} replicas already.")),
        (0, _) => say(format_args!(
            "Topic {name} has {count} replicas already, and {behind} of {} partitions are still \
             being copied: {next}",
            partitions.len()
        )),
        _ => say(format_args!(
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
    fn partitions_keep_their_replicas_and_those_of_one_node_are_led_by_all_in_turn() {
        let brokers = [1, 2, 3, 4];
        let alone = [0, 1, 2, 3].map(|index| widened(&[1], &brokers, 3, index));
        let pair = [0, 1, 2, 3].map(|index| widened(&[4, 1], &brokers, 3, index));

        assert_eq!(alone, [[1, 2, 3], [2, 3, 1], [3, 1, 2], [1, 3, 4]]);
        assert_eq!(pair, [[4, 1, 2], [4, 1, 2], [4, 1, 2], [4, 1, 3]]);
    }

    #[test]
    fn what_can_not_be_is_refused_with_the_reason() {
        let says = |count, most, nodes, is_asked| refusal(count, most, nodes, is_asked);

        assert_eq!(says(3, 1, 3, true), None);
        assert_eq!(says(3, 3, 3, false), None);
        assert_eq!(says(1, 3, 3, false), None);
        for (refused, word) in [
            (says(3, 1, 1, true), "--peers"),
            (says(1, 1, 1, false), "--peers"),
            (says(3, 1, 2, false), "2 are there"),
            (says(2, 3, 3, true), "not taken away"),
        ] {
            assert!(refused.expect("it is refused").contains(word), "{word}");
        }
    }
}
