//! Tests of nodes with different shard counts in a cluster from before the balancer. Until its
//! operator turns that on, a node's extra shards have no link to a smaller node. `mixed_shards`
//! tests the time after it.

use std::collections::BTreeSet;

use super::clients::{Committer, Producer};
use super::scripted::TOPIC;
use super::transactions::{self, Transactor};
use super::{Cluster, NODES};
use simulator::broker::create_topic_request;
use thalweg_base::random::Random;
use thalweg_base::{ShardId, Span};
use thalweg_cluster::MetadataVersion;
use thalweg_wire::codes::SHARDS_NEEDED;
use thalweg_wire::messages::{DescribeClusterRequest, ListGroupsRequest};

const PARTITIONS: i32 = 6;

fn formed(seed: u64, shards: [u16; NODES]) -> Cluster {
    let mut cluster = Cluster::down_with(seed, shards);
    cluster.deployment.older_version = Some(MetadataVersion::Elastic.level() - 1);
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster
}

#[test]
fn unequal_nodes_replicate_and_fail_over_on_the_shards_they_all_have() {
    let mut cluster = formed(421, [3, 2, 4]);
    cluster.create_topic(0, TOPIC, PARTITIONS);
    let producer = |it: i32| Producer::new(TOPIC, it, Random::with_seed(it as u64));
    let mut producers: Vec<Producer> = (0..PARTITIONS).map(producer).collect();
    let mut committer = Committer::new(TOPIC, "a-group", Random::with_seed(421));
    let mut goal = 0;
    let mut write = |cluster: &mut Cluster| {
        goal += 3;
        cluster.until("all clients make progress", |cluster| {
            let behind = producers.iter_mut().filter(|it| it.acked < goal);
            behind.for_each(|it| it.step(cluster));
            if committer.acked < i64::from(goal) {
                committer.step(cluster);
            }
            producers.iter().all(|it| it.acked == goal) && committer.acked == i64::from(goal)
        });
    };

    write(&mut cluster);
    for node in 0..NODES {
        cluster.kill(node);
        cluster.wipe(node);
        write(&mut cluster);
        cluster.boot(node);
        cluster.until_healthy();
    }

    cluster.check_replicas();
    let mut shards = BTreeSet::new();
    for producer in &producers {
        let place = cluster.place(TOPIC, producer.partition() as u32);
        let values: Vec<Vec<u8>> = (0..goal).map(|number| producer.value(number)).collect();
        assert_eq!(cluster.values_on_disk(0, place.stream), values);
        shards.insert(place.shard);
    }
    assert_eq!(shards, [ShardId(0), ShardId(1)].into());
}

/// A single node with two shards is joined by two with one.
#[test]
fn a_node_with_too_few_shards_serves_list_groups_and_is_reported() {
    let mut cluster = Cluster::down_with(424, [2, 1, 1]);
    cluster.deployment.older_version = Some(MetadataVersion::Elastic.level() - 1);
    cluster.boot_as(0, false);
    cluster.advance(Span::seconds(1));
    cluster.create_topic(0, TOPIC, PARTITIONS);
    Committer::new(TOPIC, "a-group", Random::with_seed(424)).commit_up_to(&mut cluster, 1);
    cluster.kill(0);

    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.advance(Span::seconds(3));

    let listed = cluster.call(2, &ListGroupsRequest::default(), 4);
    assert_eq!((listed.error_code, listed.groups.len()), (0, 0));
    let request = DescribeClusterRequest::default().with_endpoint_type(1);
    let brokers = cluster.call(0, &request, 1).brokers.into_iter();
    let needed = brokers.map(|it| it.unknown_tagged_fields.get(&SHARDS_NEEDED).cloned());
    let needed: Vec<_> = needed.map(|it| it.map(Vec::from)).collect();
    assert_eq!(needed, [None, Some(vec![0, 2]), Some(vec![0, 2])]);
}

/// Any shard may accept a connection, so a shard that reaches the wrong one dials again.
#[test]
fn a_shard_does_not_busy_dial_a_shard_that_the_peer_lacks() {
    let idle_turns = |shards| {
        let mut cluster = formed(422, shards);
        cluster.advance(Span::seconds(1));
        let before = cluster.net.world(0).turns;
        cluster.advance(Span::seconds(1));
        cluster.net.world(0).turns - before
    };

    let (equal, unequal) = (idle_turns([2, 2, 2]), idle_turns([2, 1, 1]));

    assert!(unequal < 3 * equal, "{unequal} turns, and {equal}");
}

/// A partition leader reaches the coordinator, on whichever node, over its shard's link.
#[test]
fn transactions_reach_partitions_that_have_fewer_replicas_than_there_are_nodes() {
    for (shards, factor) in [([2, 2, 1], 1), ([2, 1, 2], 2), ([1, 2, 2], 1)] {
        let mut cluster = formed(423, shards);
        let mut topic = create_topic_request(transactions::TOPIC, transactions::PARTITIONS, &[]);
        topic.topics[0].replication_factor = factor;
        let mut client = Transactor::new(Random::with_seed(423), false);
        // Load the shard that all nodes have, so that placement would prefer another.
        cluster.create_topic(0, TOPIC, PARTITIONS);
        assert_eq!(cluster.call(0, &topic, 7).topics[0].error_code, 0);

        cluster.until("transactions end", |cluster| {
            client.step(cluster);
            client.ended() >= 5 && client.is_idle()
        });
        cluster.advance(Span::millis(200));

        assert!(!client.check(&mut cluster).is_empty());
    }
}
