//! Tests that a node whose disk has lost data causes no loss elsewhere, and recovers it from its
//! peers.

use super::clients::Committer;
use super::scripted::{TOPIC, with_topic};
use super::{Cluster, NODES};
use simulator::broker::{create_topic_request, name};
use thalweg_base::random::Random;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_cluster::Recovery;
use thalweg_groups::OFFSETS_TOPIC;
use thalweg_runtime::sim::Plant;
use thalweg_wire::messages::DeleteTopicsRequest;
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;

/// A byte position in a page's write group header. `IN_BATCH` is one in the batch after it.
const IN_HEADER: u64 = 20;
const IN_BATCH: u64 = 64 + 63;

/// No running process remembers what was committed.
#[test]
fn a_disk_that_ignores_flushes_causes_no_loss_in_a_power_cut_of_all_nodes() {
    // The value spans many sectors, so it is unlikely to survive unflushed.
    let long = "two ".repeat(5_000);
    let mut lost = 0;
    for victim in 0..NODES {
        for last in (0..NODES).filter(|node| *node != victim) {
            let (mut cluster, _) = with_topic((610 + 10 * victim + last) as u64);
            let stream = cluster.place(TOPIC, 0).stream;
            cluster.produce("one");
            cluster.advance(Span::seconds(1));
            let disk = cluster.net.world(victim).disk(ShardId::ZERO);
            disk.set_plant(Some(Plant::NoFlush));
            cluster.produce(&long);

            cluster.cut_all_power();
            lost += usize::from(cluster.values_on_disk(victim, stream).len() < 2);
            let first = (0..NODES).filter(|node| *node != last);
            first.for_each(|node| cluster.boot(node));
            cluster.advance(Span::seconds(2));
            cluster.boot(last);
            cluster.until_healthy();

            cluster.check_everywhere(&["one", &long]);
        }
    }
    assert!(lost > 0, "no unflushed write was lost");
}

#[test]
fn a_rolled_back_disk_causes_no_loss_in_a_power_cut_of_all_nodes() {
    for victim in 0..NODES {
        let (mut cluster, _) = with_topic(62);
        cluster.produce("one");
        cluster.advance(Span::seconds(1));
        let earlier = cluster.snapshot_disk(victim);
        cluster.produce("two");
        cluster.produce("three");

        cluster.cut_all_power();
        *cluster.net.world(victim).disk(ShardId::ZERO) = earlier;
        (0..NODES).for_each(|node| cluster.boot(node));
        cluster.until_healthy();

        cluster.check_everywhere(&["one", "two", "three"]);
    }
}

/// Only the controller's heartbeat reveals the loss. Unless the other nodes learn of it, the next
/// controller keeps counting the node as a voter, and never readmits it.
#[test]
fn a_node_that_finds_its_metadata_rolled_back_notifies_all_other_nodes() {
    let (mut cluster, _) = with_topic(63);
    let machine = cluster.net.world(0).machine(ShardId::ZERO);
    let controller = machine.and_then(|it| it.parts().metadata.quorum.leader);
    let controller = usize::from(controller.expect("there is one").0);
    let (victim, other) = ((controller + 1) % NODES, (controller + 2) % NODES);
    let earlier = cluster.snapshot_disk(victim);
    cluster.create_topic(controller, "later", 1);
    cluster.advance(Span::seconds(1));
    cluster.kill(victim);
    *cluster.net.world(victim).disk(ShardId::ZERO) = earlier;
    let sees_metadata = |cluster: &mut Cluster| {
        let machine = cluster.net.world(other).machine(ShardId::ZERO);
        let peers = &machine?.parts().cluster?.peers;
        let contact = peers.contact(NodeId(victim as u16))?;
        contact.link.map(|_| contact.has_quorum)
    };
    cluster.until("the link ends", |it| sees_metadata(it).is_none());
    cluster.net.cut(victim, controller);
    cluster.boot(victim);
    cluster.until("the link is back", |it| sees_metadata(it) == Some(true));

    // The controller cannot get a majority for removing the voter.
    cluster.net.cut_one_way(other, controller);
    cluster.net.heal_link(victim, controller);

    cluster.until("the peer is notified", |it| {
        sees_metadata(it) == Some(false)
    });
    cluster.kill(controller);
    cluster.net.heal();
    cluster.boot(controller);
    cluster.until_healthy();
}

/// The two nodes reuse epochs and stream ids that the third disk has already used. That node stays
/// out of the cluster and keeps its data until an operator wipes it.
#[test]
fn two_rolled_back_disks_are_not_merged_with_the_newer_third() {
    let (mut cluster, _) = with_topic(66);
    let stream = cluster.place(TOPIC, 0).stream;
    cluster.produce("one");
    cluster.advance(Span::seconds(1));
    let earlier = [0, 1].map(|node| cluster.snapshot_disk(node));
    cluster.create_topic(0, "later", 3);
    for victim in 0..NODES {
        cluster.kill(victim);
        cluster.produce(&format!("without {victim}"));
        cluster.boot(victim);
        cluster.until_healthy();
    }

    cluster.cut_all_power();
    for (node, disk) in earlier.into_iter().enumerate() {
        *cluster.net.world(node).disk(ShardId::ZERO) = disk;
        cluster.boot(node);
    }
    cluster.advance(Span::seconds(8));
    cluster.create_topic(0, "newest", 3);
    cluster.produce("two");
    cluster.boot(2);
    cluster.advance(Span::seconds(5));

    let kept = cluster.values_on_disk(2, stream);
    assert!(kept.ends_with(&[b"without 2".to_vec()]), "{kept:?}");
    cluster.produce("three");
    cluster.kill(2);
    cluster.wipe(2);
    cluster.boot(2);
    cluster.until_healthy();
    for topic in [TOPIC, "newest"] {
        let stream = cluster.place(topic, 0).stream;
        let [first, others @ ..] = [0, 1, 2].map(|node| cluster.on_disk(node, stream));
        assert!(
            others.iter().all(|other| *other == first),
            "{first:?} {others:?}"
        );
    }
}

#[test]
fn records_lost_on_one_disk_are_served_by_the_others_and_repaired() {
    for at in [IN_HEADER, IN_BATCH] {
        for follows in [false, true] {
            let (mut cluster, leader) = with_topic(63);
            let victim = if follows {
                (leader + 1) % NODES
            } else {
                leader
            };
            let values = ["one", "the second", "three"];
            for value in values {
                cluster.produce(value);
                cluster.advance(Span::seconds(1));
            }
            cluster.kill(victim);
            let disk = cluster.net.world(victim).disk(ShardId::ZERO);
            assert!(disk.rot_page_of(b"the second", at));
            cluster.boot(victim);
            cluster.until_healthy();

            let expected: Vec<Vec<u8>> = values.iter().map(|it| it.as_bytes().to_vec()).collect();
            cluster.until("all can be read", |cluster| {
                cluster.read_all(victim).as_ref() == Some(&expected)
            });
            cluster.advance(Span::seconds(2));
            cluster.until_healthy();
            cluster.until("all can still be read", |cluster| {
                cluster.read_all(victim).as_ref() == Some(&expected)
            });
            if follows {
                // The damaged follower leads next, and discovers its missing records.
                cluster.kill(leader);
                cluster.until("all can be read without the first leader", |cluster| {
                    let next = cluster.leader(victim, TOPIC, 0);
                    next != Some(leader) && cluster.read_all(victim).as_ref() == Some(&expected)
                });
                cluster.boot(leader);
                cluster.until_healthy();
            }
            cluster.check_everywhere(&values);
        }
    }
}

/// A partial Raft log would be trusted, and a lost vote could be cast twice.
#[test]
fn a_node_whose_metadata_is_damaged_gets_it_from_the_others() {
    for (what, at) in [
        (&b"\"cluster_id\""[..], IN_HEADER),
        (b"\"cluster_id\"", IN_BATCH),
        (b"a-topic", IN_HEADER),
        (b"a-topic", IN_BATCH),
    ] {
        for victim in 0..NODES {
            let (mut cluster, _) = with_topic(64);
            cluster.produce("one");
            cluster.advance(Span::seconds(1));
            cluster.kill(victim);
            let disk = cluster.net.world(victim).disk(ShardId::ZERO);
            assert!(disk.rot_page_of(what, at), "node {victim} has no such page");
            cluster.produce("two");

            cluster.boot(victim);
            cluster.until_healthy();

            cluster.check_everywhere(&["one", "two"]);
            // The next start no longer depends on the damaged part.
            cluster.kill(victim);
            cluster.boot(victim);
            cluster.until_healthy();
        }
    }
}

#[test]
fn committed_offsets_survive_the_first_node_after_it_grew_into_a_cluster() {
    let mut cluster = Cluster::down(65, 1);
    cluster.boot_as(0, false);
    cluster.advance(Span::seconds(1));
    cluster.create_topic(0, TOPIC, 1);
    let mut committer = Committer::new(TOPIC, "a-group", Random::with_seed(65));
    let mut commit_more = |cluster: &mut Cluster| {
        let goal = committer.acked + 5;
        cluster.until("offsets are committed", |cluster| {
            committer.step(cluster);
            committer.acked >= goal
        });
    };
    commit_more(&mut cluster);
    cluster.kill(0);

    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until("the groups have replicas", |cluster| {
        let metadata = cluster.metadata(0);
        let topic = metadata.and_then(|metadata| metadata.topic(OFFSETS_TOPIC));
        topic.is_some_and(|topic| topic.partitions().all(|place| place.set.is_some()))
    });
    commit_more(&mut cluster);
    cluster.until_healthy();
    cluster.kill(0);

    commit_more(&mut cluster);
}

/// One topic predates the cluster; the other was created in it.
#[test]
fn partitions_whose_only_replica_was_lost_have_no_leader() {
    let mut cluster = Cluster::down(67, 1);
    cluster.boot_as(0, false);
    cluster.advance(Span::seconds(1));
    cluster.create_topic(0, TOPIC, 1);
    cluster.produce("one");
    cluster.kill(0);
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.produce("two");
    let mut request = create_topic_request("younger", -1, &[]);
    let here = CreatableReplicaAssignment::default().with_broker_ids(vec![0.into()]);
    request.topics[0].assignments = vec![here];
    assert_eq!(cluster.call(0, &request, 7).topics[0].error_code, 0);
    let topics = [TOPIC, "younger"];

    cluster.kill(0);
    cluster.wipe(0);
    for _ in 0..2 {
        cluster.boot(0);
        cluster.until("it is back", |cluster| cluster.are_all_live());
        for (node, topic) in (0..NODES).flat_map(|node| topics.map(|topic| (node, topic))) {
            let seen = cluster.describe(node, topic);
            assert_eq!(seen, (-1, vec![0], vec![]), "{topic} on node {node}");
            assert_eq!(
                cluster.leader(node, topic, 0),
                None,
                "{topic} on node {node}"
            );
        }
        let refused = cluster.produce_within(Span::seconds(2), 0, "three");
        assert_ne!(refused, Some(0));
        cluster.kill(0);
    }

    // The remedy is to delete and recreate the topics.
    cluster.boot(0);
    cluster.until("it is back", |cluster| cluster.are_all_live());
    let request = DeleteTopicsRequest::default()
        .with_topic_names(topics.map(name).to_vec())
        .with_timeout_ms(10_000);
    let response = cluster.call(1, &request, 5);
    assert!(response.responses.iter().all(|it| it.error_code == 0));
    // Another node may not know of the deletion yet.
    cluster.create_topic(1, TOPIC, 1);
    // The producer is not idempotent, so a retry after a change of the leader would be stored too.
    cluster.until_healthy();
    cluster.produce("again");
    cluster.until_healthy();
    cluster.check_everywhere(&["again"]);
}

/// Nodes 1 and 2 get empty disks, and node 0 has everything.
#[test]
fn a_cluster_is_recovered_from_its_one_remaining_disk() {
    let (mut cluster, _) = with_topic(67);
    let mut committer = Committer::new(TOPIC, "a-group", Random::with_seed(67));
    cluster.until("offsets are committed", |cluster| {
        committer.step(cluster);
        committer.acked >= 3
    });
    cluster.produce("one");
    cluster.produce("two");
    cluster.advance(Span::seconds(1));
    let earlier = cluster
        .metadata(0)
        .expect("it is up")
        .cluster_id()
        .to_owned();
    (0..NODES).for_each(|node| cluster.kill(node));
    let old = cluster
        .net
        .world(2)
        .disk(ShardId::ZERO)
        .copy_with_crash_seed(3);
    (1..NODES).for_each(|node| cluster.wipe(node));
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.advance(Span::seconds(20));
    assert!(!cluster.is_healthy(), "two empty nodes form no quorum");

    cluster.kill(0);
    let recovery = Recovery {
        from: earlier,
        to: "another".to_owned(),
        ..Recovery::default()
    };
    cluster.recovery = Some((0, recovery));
    cluster.boot(0);

    cluster.until_healthy();
    cluster.check_everywhere(&["one", "two"]);
    cluster.produce("three");
    let goal = committer.acked + 3;
    cluster.until("the group commits again", |cluster| {
        committer.step(cluster);
        committer.acked >= goal
    });
    // The recovery option is still set, and has no further effect.
    cluster.kill(0);
    cluster.produce("four");
    cluster.boot(0);
    cluster.until_healthy();
    cluster.check_everywhere(&["one", "two", "three", "four"]);
    // A disk that was not lost after all belongs to the former cluster, and changes nothing.
    cluster.kill(2);
    *cluster.net.world(2).disk(ShardId::ZERO) = old;
    cluster.wiped[2] = 0;
    cluster.boot(2);
    cluster.advance(Span::seconds(5));
    cluster.produce("five");
    assert!(!cluster.metadata(0).expect("it is up").is_live(NodeId(2)));
}
