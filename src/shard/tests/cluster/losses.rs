//! What one disk has lost, the other nodes have: it leads nobody astray, and gets it back.

use super::clients::Committer;
use super::scripted::{TOPIC, with_topic};
use super::{Cluster, NODES};
use crate::base::random::Random;
use crate::base::{NodeId, ShardId, Span};
use crate::cluster::{Metadata, Recovery};
use crate::groups::OFFSETS_TOPIC;
use crate::runtime::sim::Plant;
use crate::shard::clients::listeners::ListenState;
use crate::shard::tests::{creation, fetch_of, name, values_in};
use crate::wire::messages::create_topics_request::CreatableReplicaAssignment;
use crate::wire::messages::metadata_request::MetadataRequestTopic;
use crate::wire::messages::{BrokerId, DeleteTopicsRequest, MetadataRequest};

/// In a page: its group's header, and the batch that follows it.
const IN_HEADER: u64 = 20;
const IN_BATCH: u64 = 64 + 63;

impl Cluster {
    /// Everything that a consumer gets from the leader that this node names. None: not now.
    fn read_all(&mut self, asked: usize) -> Option<Vec<Vec<u8>>> {
        let leader = self.leader(asked, TOPIC, 0)?;
        let mut values = Vec::new();
        loop {
            let request = fetch_of(&[(TOPIC, 0, values.len() as i64)], 0, 0);
            let response = self.ask_within(Span::seconds(1), leader, &request, 11)?;
            let part = &response.responses[0].partitions[0];
            let more = values_in(part.records.as_ref());
            if part.error_code != 0 || more.is_empty() {
                return (part.error_code == 0).then_some(values);
            }
            values.extend(more);
        }
    }

    /// All nodes serve, and each knows so of the others. Their replicas need not be in sync.
    fn are_all_there(&mut self) -> bool {
        (0..NODES).all(|node| {
            let machine = self.net.world(node).machine(ShardId::ZERO);
            let listens =
                machine.is_some_and(|it| it.clients.listeners.state == ListenState::Listening);
            let known = self.metadata(node);
            let sees = |known: &Metadata| (0..NODES).all(|it| known.is_there(NodeId(it as u16)));
            listens && known.is_some_and(sees)
        })
    }

    /// The leader, the replicas and those in sync of a topic's first partition, as clients see it.
    fn describe(&mut self, node: usize, topic: &str) -> (i32, Vec<i32>, Vec<i32>) {
        let topic = MetadataRequestTopic::default().with_name(Some(name(topic)));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let response = self.ask(node, &request, 9);
        let partition = &response.topics[0].partitions[0];
        let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect();
        let (all, in_sync) = (&partition.replica_nodes, &partition.isr_nodes);
        (partition.leader_id.0, ids(all), ids(in_sync))
    }

    /// The power fails everywhere.
    fn black_out(&mut self) {
        for node in 0..NODES {
            self.cut_power(node);
            // A faulty disk was changed for a good one, with what was on it.
            self.net.world(node).disk(ShardId::ZERO).set_plant(None);
        }
        self.net.heal();
    }
}

/// Nobody is left who remembers what was committed.
#[test]
fn a_disk_that_ignores_flushes_decides_nothing_after_all_nodes_lost_their_power() {
    // It has many sectors: chance keeps hardly all of them.
    let long = "two ".repeat(5_000);
    let mut lost = 0;
    for victim in 0..NODES {
        for last in (0..NODES).filter(|node| *node != victim) {
            let (mut cluster, _) = with_topic((610 + 10 * victim + last) as u64);
            let stream = cluster.place(TOPIC, 0).stream;
            cluster.produce("one");
            cluster.pass(Span::seconds(1));
            let disk = cluster.net.world(victim).disk(ShardId::ZERO);
            disk.set_plant(Some(Plant::NoFlush));
            cluster.produce(&long);

            cluster.black_out();
            lost += usize::from(cluster.values_on_disk(victim, stream).len() < 2);
            let first = (0..NODES).filter(|node| *node != last);
            first.for_each(|node| cluster.boot(node));
            cluster.pass(Span::seconds(2));
            cluster.boot(last);
            cluster.until_whole();

            cluster.check_everywhere(&["one", &long]);
        }
    }
    assert!(lost > 0, "every flush was made by chance");
}

#[test]
fn a_disk_that_was_put_back_decides_nothing_after_all_nodes_lost_their_power() {
    for victim in 0..NODES {
        let (mut cluster, _) = with_topic(62);
        cluster.produce("one");
        cluster.pass(Span::seconds(1));
        let former = cluster.disk_now(victim);
        cluster.produce("two");
        cluster.produce("three");

        cluster.black_out();
        *cluster.net.world(victim).disk(ShardId::ZERO) = former;
        (0..NODES).for_each(|node| cluster.boot(node));
        cluster.until_whole();

        cluster.check_everywhere(&["one", "two", "three"]);
    }
}

/// Only the controller's heartbeat shows the loss. If no other node heard of it, the next
/// controller would go on counting the node as a voter, and would never admit it again.
#[test]
fn a_node_that_finds_its_metadata_rolled_back_tells_all_other_nodes() {
    let (mut cluster, _) = with_topic(63);
    let machine = cluster.net.world(0).machine(ShardId::ZERO);
    let controller = machine.and_then(|it| it.metadata.quorum.leader);
    let controller = usize::from(controller.expect("there is one").0);
    let (victim, other) = ((controller + 1) % NODES, (controller + 2) % NODES);
    let former = cluster.disk_now(victim);
    cluster.create_topic(controller, "later", 1);
    cluster.pass(Span::seconds(1));
    cluster.kill(victim);
    *cluster.net.world(victim).disk(ShardId::ZERO) = former;
    let sees_metadata = |cluster: &mut Cluster| {
        let machine = cluster.net.world(other).machine(ShardId::ZERO);
        let peers = &machine?.nodes.as_ref()?.peers;
        let contact = peers.contact(NodeId(victim as u16))?;
        contact.link.map(|_| contact.has_quorum)
    };
    cluster.until("the link ends", |it| sees_metadata(it).is_none());
    cluster.net.cut(victim, controller);
    cluster.boot(victim);
    cluster.until("the link is back", |it| sees_metadata(it) == Some(true));

    // The controller cannot get a majority for taking the vote away.
    cluster.net.cut_one_way(other, controller);
    cluster.net.mend(victim, controller);

    cluster.until("it has heard", |it| sees_metadata(it) == Some(false));
    cluster.kill(controller);
    cluster.net.heal();
    cluster.boot(controller);
    cluster.until_whole();
}

/// Their numbers for epochs and partitions fall back, and the third disk has used those that come
/// next. It stays apart, and loses nothing before somebody decides so.
#[test]
fn what_two_disks_have_forgotten_is_not_mixed_with_what_the_third_one_knows() {
    let (mut cluster, _) = with_topic(66);
    let stream = cluster.place(TOPIC, 0).stream;
    cluster.produce("one");
    cluster.pass(Span::seconds(1));
    let former = [0, 1].map(|node| cluster.disk_now(node));
    cluster.create_topic(0, "later", 3);
    for victim in 0..NODES {
        cluster.kill(victim);
        cluster.produce(&format!("without {victim}"));
        cluster.boot(victim);
        cluster.until_whole();
    }

    cluster.black_out();
    for (node, disk) in former.into_iter().enumerate() {
        *cluster.net.world(node).disk(ShardId::ZERO) = disk;
        cluster.boot(node);
    }
    cluster.pass(Span::seconds(8));
    cluster.create_topic(0, "newest", 3);
    cluster.produce("two");
    cluster.boot(2);
    cluster.pass(Span::seconds(5));

    let kept = cluster.values_on_disk(2, stream);
    assert!(kept.ends_with(&[b"without 2".to_vec()]), "{kept:?}");
    cluster.produce("three");
    cluster.kill(2);
    cluster.wipe(2);
    cluster.boot(2);
    cluster.until_whole();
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
fn records_that_one_disk_has_lost_are_read_from_the_others_and_come_back() {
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
                cluster.pass(Span::seconds(1));
            }
            cluster.kill(victim);
            let disk = cluster.net.world(victim).disk(ShardId::ZERO);
            assert!(disk.rot_page_of(b"the second", at));
            cluster.boot(victim);
            cluster.until_whole();

            let expected: Vec<Vec<u8>> = values.iter().map(|it| it.as_bytes().to_vec()).collect();
            cluster.until("all can be read", |cluster| {
                cluster.read_all(victim).as_ref() == Some(&expected)
            });
            cluster.pass(Span::seconds(2));
            cluster.until_whole();
            cluster.until("all can still be read", |cluster| {
                cluster.read_all(victim).as_ref() == Some(&expected)
            });
            if follows {
                // It is the next to lead, and finds out what it lacks.
                cluster.kill(leader);
                cluster.until("all can be read without the first leader", |cluster| {
                    let next = cluster.leader(victim, TOPIC, 0);
                    next != Some(leader) && cluster.read_all(victim).as_ref() == Some(&expected)
                });
                cluster.boot(leader);
                cluster.until_whole();
            }
            cluster.check_everywhere(&values);
        }
    }
}

/// Half a log of the quorum would be believed, and a lost vote given twice.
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
            cluster.pass(Span::seconds(1));
            cluster.kill(victim);
            let disk = cluster.net.world(victim).disk(ShardId::ZERO);
            assert!(disk.rot_page_of(what, at), "node {victim} has no such page");
            cluster.produce("two");

            cluster.boot(victim);
            cluster.until_whole();

            cluster.check_everywhere(&["one", "two"]);
            // It needs nothing of the damaged part any more.
            cluster.kill(victim);
            cluster.boot(victim);
            cluster.until_whole();
        }
    }
}

#[test]
fn groups_of_a_single_node_survive_it_once_it_is_the_first_of_three() {
    let mut cluster = Cluster::down(65, 1);
    cluster.boot_as(0, false);
    cluster.pass(Span::seconds(1));
    cluster.create_topic(0, TOPIC, 1);
    let mut committer = Committer::new(TOPIC, "a-group", Random::with_seed(65));
    let mut goes_on = |cluster: &mut Cluster| {
        let goal = committer.acked + 5;
        cluster.until("offsets are committed", |cluster| {
            committer.step(cluster);
            committer.acked >= goal
        });
    };
    goes_on(&mut cluster);
    cluster.kill(0);

    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until("the groups have replicas", |cluster| {
        let known = cluster.metadata(0);
        let topic = known.and_then(|known| known.topic(OFFSETS_TOPIC));
        topic.is_some_and(|topic| topic.partitions().all(|place| place.set.is_some()))
    });
    goes_on(&mut cluster);
    cluster.until_whole();
    cluster.kill(0);

    goes_on(&mut cluster);
}

/// The one topic is older than the cluster, the other was made in it.
#[test]
fn partitions_whose_only_replica_was_lost_have_no_leader_whatever_their_past() {
    let mut cluster = Cluster::down(67, 1);
    cluster.boot_as(0, false);
    cluster.pass(Span::seconds(1));
    cluster.create_topic(0, TOPIC, 1);
    cluster.produce("one");
    cluster.kill(0);
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_whole();
    cluster.produce("two");
    let mut request = creation("younger", -1, &[]);
    let here = CreatableReplicaAssignment::default().with_broker_ids(vec![0.into()]);
    request.topics[0].assignments = vec![here];
    assert_eq!(cluster.ask(0, &request, 7).topics[0].error_code, 0);
    let topics = [TOPIC, "younger"];

    cluster.kill(0);
    cluster.wipe(0);
    for _ in 0..2 {
        cluster.boot(0);
        cluster.until("it is back", |cluster| cluster.are_all_there());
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

    // The way out.
    cluster.boot(0);
    cluster.until("it is back", |cluster| cluster.are_all_there());
    let request = DeleteTopicsRequest::default()
        .with_topic_names(topics.map(name).to_vec())
        .with_timeout_ms(10_000);
    let response = cluster.ask(1, &request, 5);
    assert!(response.responses.iter().all(|it| it.error_code == 0));
    // Another node may not know of the deletion yet.
    cluster.create_topic(1, TOPIC, 1);
    cluster.produce("anew");
    cluster.until_whole();
    cluster.check_everywhere(&["anew"]);
}

/// Nodes 1 and 2 get empty disks, and node 0 has everything.
#[test]
fn one_disk_that_is_left_is_the_beginning_of_the_cluster_again() {
    let (mut cluster, _) = with_topic(67);
    let mut committer = Committer::new(TOPIC, "a-group", Random::with_seed(67));
    cluster.until("offsets are committed", |cluster| {
        committer.step(cluster);
        committer.acked >= 3
    });
    cluster.produce("one");
    cluster.produce("two");
    cluster.pass(Span::seconds(1));
    let former = cluster
        .metadata(0)
        .expect("it is up")
        .cluster_id()
        .to_owned();
    (0..NODES).for_each(|node| cluster.kill(node));
    let old = cluster.net.world(2).disk(ShardId::ZERO).copy_with_fate(3);
    (1..NODES).for_each(|node| cluster.wipe(node));
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.pass(Span::seconds(20));
    assert!(!cluster.is_whole(), "two empty nodes decide nothing");

    cluster.kill(0);
    let to = "another".to_owned();
    cluster.recovery = Some((
        0,
        Recovery {
            from: former,
            to,
            ..Recovery::default()
        },
    ));
    cluster.boot(0);

    cluster.until_whole();
    cluster.check_everywhere(&["one", "two"]);
    cluster.produce("three");
    let goal = committer.acked + 3;
    cluster.until("the group goes on", |cluster| {
        committer.step(cluster);
        committer.acked >= goal
    });
    // The order is still there, and has no effect any more.
    cluster.kill(0);
    cluster.produce("four");
    cluster.boot(0);
    cluster.until_whole();
    cluster.check_everywhere(&["one", "two", "three", "four"]);
    // A disk that was not lost after all belongs to the former cluster, and changes nothing.
    cluster.kill(2);
    *cluster.net.world(2).disk(ShardId::ZERO) = old;
    cluster.wiped[2] = 0;
    cluster.boot(2);
    cluster.pass(Span::seconds(5));
    cluster.produce("five");
    assert!(!cluster.metadata(0).expect("it is up").is_there(NodeId(2)));
}
