//! Tests of replica sets on nodes with different shard counts, which replicate over relayed links.

use std::collections::BTreeSet;

use super::Cluster;
use super::clients::Committer;
use super::reassignment::Clients;
use super::scripted::TOPIC;
use super::snapshots::reconnect_behind_the_log;
use super::transactions::{self, Transactor};
use simulator::broker::create_topic_request;
use thalweg_base::random::Random;
use thalweg_base::scale::scale_down;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_cluster::NodeShard;

fn formed(seed: u64, shards: &[u16]) -> Cluster {
    let mut cluster = Cluster::down_of(seed, shards);
    for key in [
        "offsets.topic.num.partitions",
        "transaction.state.log.num.partitions",
    ] {
        cluster.broker_configs.push((key, "8".to_owned()));
    }
    (0..shards.len()).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster
}

/// Returns the shards that have a replica of `TOPIC`.
fn used_shards(cluster: &mut Cluster) -> BTreeSet<NodeShard> {
    let known = cluster.metadata(0).expect("it is up");
    let places = known.topic(TOPIC).expect("it exists").partitions();
    let sets = places.filter_map(|place| known.set(place.set?));
    sets.flat_map(|set| set.replicas()).collect()
}

#[test]
fn all_shards_of_unequal_nodes_replicate_and_fail_over() {
    let mut cluster = formed(431, &[1, 4, 2]);
    // The next topic then begins on shards that the other nodes lack.
    cluster.create_topic(0, "first", 5);
    cluster.create_topic(0, TOPIC, 14);
    assert_eq!(used_shards(&mut cluster).len(), 7);
    let mut clients = Clients::new(431);
    let mut committer = Committer::new(TOPIC, "a-group", Random::with_seed(431));

    for node in 0..3 {
        clients.make_progress(&mut cluster);
        cluster.kill(node);
        // A node that starts without a disk, and one that finds its replicas there.
        if node != 1 {
            cluster.wipe(node);
        }
        clients.make_progress(&mut cluster);
        committer.commit_up_to(&mut cluster, node as i64 + 1);
        cluster.boot(node);
        cluster.until_healthy();
    }

    clients.check_on(&mut cluster, &[0, 1, 2]);
    cluster.check_replicas();
}

#[test]
fn transactions_span_shards_that_have_no_connection_of_their_own() {
    let mut cluster = formed(432, &[6, 1, 1]);
    cluster.create_topic(0, "first", 3);
    cluster.create_topic(0, transactions::TOPIC, transactions::PARTITIONS);
    let mut client = Transactor::new(Random::with_seed(432), false);

    cluster.until("transactions end", |cluster| {
        client.step(cluster);
        client.ended() >= 5 && client.is_idle()
    });
    cluster.advance(Span::millis(200));

    assert!(cluster.place(transactions::TOPIC, 0).shard > ShardId::ZERO);
    assert!(!client.check(&mut cluster).is_empty());
    cluster.check_replicas();
}

#[test]
fn a_shard_with_only_relayed_links_hands_over_its_leaderships_before_it_stops() {
    let mut cluster = formed(433, &[3, 1, 1]);
    cluster.create_topic(0, "first", 3);
    cluster.create_topic(0, TOPIC, 2);
    let mut clients = Clients::new(433);
    clients.make_progress(&mut cluster);

    cluster.stop(0);
    cluster.advance(Span::millis(1));

    let shard = cluster.net.world(0).machine(ShardId(2)).expect("it runs");
    assert!(shard.parts().lifecycle.stopping.is_none());
    clients.make_progress(&mut cluster);
    clients.check_on(&mut cluster, &[1, 2]);
}

#[test]
fn a_single_node_grows_onto_smaller_nodes_and_leaves_its_partitions_to_them() {
    let mut cluster = Cluster::down_with(434, [3, 1, 2]);
    cluster.boot_as(0, false);
    cluster.advance(Span::seconds(1));
    cluster.create_topic(0, "first", 1);
    cluster.create_topic(0, TOPIC, 2);
    let mut clients = Clients::new(434);
    clients.make_progress(&mut cluster);
    cluster.kill(0);
    (0..3).for_each(|node| cluster.boot(node));
    cluster.until_healthy();

    cluster.move_all(TOPIC, &[1, 2]);

    clients.make_progress(&mut cluster);
    clients.check_on(&mut cluster, &[1, 2]);
    assert_eq!(used_shards(&mut cluster).len(), 3);
    cluster.until("the old replicas are gone", |it| !it.has_former_replica());
}

/// The node learns of both moves at once: from its disk and the log, or from a snapshot.
#[test]
fn a_replica_returns_to_another_shard_of_a_node_that_has_missed_its_removal() {
    for is_running in [false, true] {
        scale_down(Some(true));
        let mut cluster = formed(435, &[1, 1, 1, 4]);
        let mut request = create_topic_request(TOPIC, 2, &[]);
        request.topics[0].replication_factor = 1;
        cluster.create(&request).expect("it is new");
        cluster.move_all(TOPIC, &[0, 1, 3]);
        let mut clients = Clients::new(435);
        clients.make_progress(&mut cluster);
        let before = used_shards(&mut cluster);
        match is_running {
            true => cluster.isolate(3),
            false => cluster.kill(3),
        }
        cluster.until("it is fenced", |it| {
            !it.metadata(0).is_some_and(|it| it.is_live(NodeId(3)))
        });

        cluster.move_all(TOPIC, &[0, 1, 2]);
        // This topic takes the shards that the first has left.
        cluster.create_topic(0, "other", 2);
        cluster.reassign_all("other", Some(&[0, 1, 3]));
        cluster.reassign_all(TOPIC, Some(&[0, 1, 3]));
        match is_running {
            true => _ = reconnect_behind_the_log(&mut cluster, 3, 0),
            false => cluster.boot(3),
        }

        cluster.until("the move ends", |it| it.is_on(TOPIC, &[0, 1, 3]));
        assert_ne!(used_shards(&mut cluster), before);
        clients.make_progress(&mut cluster);
        clients.check_on(&mut cluster, &[0, 1, 3]);
        cluster.until("the old replicas are gone", |it| !it.has_former_replica());
    }
}

#[test]
fn a_smaller_machine_replaces_a_node_and_gets_all_its_replicas() {
    let mut cluster = formed(436, &[3, 3, 3]);
    cluster.create_topic(0, "first", 7);
    cluster.create_topic(0, TOPIC, 2);
    let mut clients = Clients::new(436);
    clients.make_progress(&mut cluster);
    cluster.kill(2);
    cluster.wipe(2);

    cluster.net.world(2).set_shards(1);
    cluster.boot(2);

    cluster.until("all replicas are in sync", |cluster| {
        let known = cluster.metadata(0).expect("it is up");
        let mut sets = known.sets_with_partitions();
        known.shard_count(NodeId(2)) == 1 && sets.all(|set| set.has_full_isr())
    });
    clients.make_progress(&mut cluster);
    clients.check_on(&mut cluster, &[0, 1, 2]);
}

/// The sweep for unused sets would take 30 to 60 s.
#[test]
fn no_replica_set_waits_for_a_shard_that_a_smaller_machine_lacks() {
    let mut cluster = formed(437, &[2, 2, 2]);
    cluster.create_topic(0, TOPIC, 6);
    let known = cluster.metadata(0).expect("it is up");
    let missing = known.sets().filter(|set| set.is_on(NodeId(2), ShardId(1)));
    let are_used = BTreeSet::from_iter(missing.map(|set| known.set_load(set.id) > 0));
    assert_eq!(are_used, [false, true].into());
    cluster.kill(2);
    cluster.wipe(2);

    cluster.net.world(2).set_shards(1);
    cluster.boot(2);
    cluster.advance(Span::seconds(5));

    assert!(cluster.is_healthy(), "{}", cluster.state(0));
    let known = cluster.metadata(0).expect("it is up");
    assert_eq!(known.shard_count(NodeId(2)), 1);
}
