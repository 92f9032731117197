//! Nodes whose disks are full, fail, or answer nothing: their partitions are led by others, who
//! have everything, and nothing that was acknowledged is lost.

use super::clients::node_of;
use super::scripted::{TOPIC, with_topic};
use super::{Cluster, NODES, PATIENCE};
use crate::base::{ByteCount, NodeId, ShardId, Span};
use crate::log::LeaderEpoch;
use crate::runtime::sim::DiskFaults;
use crate::shard::tests::{batch_of, fetch_of, produce_of, values_in};
use crate::wire::ErrorCode;
use crate::wire::codes::DISK_IN_TROUBLE;
use crate::wire::messages::DescribeClusterRequest;

/// Answers come after half an hour on average.
const HANGS: DiskFaults = DiskFaults {
    latency_max: Span::seconds(3_600),
    ..DiskFaults::NONE
};
const FAILS: DiskFaults = DiskFaults {
    write_error: 1,
    ..DiskFaults::NONE
};
/// So few of them fill the segments that a disk without any space has left.
const LARGE: usize = 900_000;

impl Cluster {
    pub fn set_faults(&mut self, node: usize, shard: u16, faults: DiskFaults) {
        let disk = self.net.world(node).disk(ShardId(shard));
        disk.set_faults(faults);
    }

    /// No further file finds room.
    fn fill_disk(&mut self, node: usize) {
        let disk = self.net.world(node).disk(ShardId::ZERO);
        let capacity = ByteCount(disk.used().0);
        disk.set_faults(DiskFaults {
            capacity,
            ..DiskFaults::NONE
        });
    }

    /// What the node's disks are asked from now on goes well.
    pub fn mend_disks(&mut self, node: usize) {
        let disks = self.net.world(node).disks();
        disks.for_each(|disk| disk.set_faults(DiskFaults::NONE));
    }

    /// True if all nodes have heard that this one's journal takes nothing.
    fn is_known_troubled(&mut self, node: usize) -> bool {
        (0..NODES).all(|own| {
            let known = self.metadata(own);
            known.is_some_and(|known| known.is_troubled(NodeId(node as u16), ShardId::ZERO))
        })
    }

    /// Writes large records until a node's disk is full. Returns what was acknowledged.
    #[track_caller]
    fn write_until_troubled(&mut self, node: usize) -> Vec<String> {
        let mut acked = Vec::new();
        while !self.is_known_troubled(node) {
            assert!(acked.len() < 100, "the disk is never full");
            let value = format!("{}{}", acked.len(), ".".repeat(LARGE));
            self.produce(&value);
            acked.push(value);
        }
        acked
    }

    /// The nodes whose disks take nothing, as tools hear it.
    fn told_of_disks(&mut self) -> Vec<usize> {
        let request = DescribeClusterRequest::default().with_endpoint_type(1);
        let reply = self.ask(0, &request, 1);
        let brokers = reply.brokers.iter();
        let told = brokers.filter(|it| it.unknown_tagged_fields.contains_key(&DISK_IN_TROUBLE));
        told.map(|broker| node_of(&broker.host)).collect()
    }

    fn epoch(&mut self, node: usize) -> LeaderEpoch {
        let place = self.place(TOPIC, 0);
        let known = self.metadata(node).expect("it is up");
        known.leader_of(place).expect("there is a leader").1
    }

    /// Another node leads than this one, and this one says so, too.
    #[track_caller]
    fn until_deposed(&mut self, node: usize) {
        self.until("all know another leader", |cluster| {
            (0..NODES).all(|own| {
                let leader = cluster.leader(own, TOPIC, 0);
                leader.is_some_and(|leader| leader != node)
            })
        });
        let answer = self.produce_within(PATIENCE, node, "too late");
        assert_eq!(answer, Some(ErrorCode::NotLeaderOrFollower.code()));
    }

    /// Every replica has the same, and in it what was acknowledged, in order. What was refused may
    /// be there, too: who waited for a deposed leader has asked again.
    #[track_caller]
    fn check_kept(&mut self, acked: &[String]) {
        let stream = self.place(TOPIC, 0).stream;
        let first = self.values_on_disk(0, stream);
        for node in 1..NODES {
            assert!(self.values_on_disk(node, stream) == first, "node {node}");
        }
        let mut found = first.iter();
        for value in acked {
            let is_there = found.any(|it| it == value.as_bytes());
            assert!(is_there, "{} is lost", &value[..value.len().min(9)]);
        }
    }
}

#[test]
fn a_leader_with_a_full_disk_gives_its_partitions_away_until_there_is_room() {
    let (mut cluster, leader) = with_topic(41);
    cluster.fill_disk(leader);

    let mut acked = cluster.write_until_troubled(leader);
    cluster.until_deposed(leader);
    assert_eq!(cluster.told_of_disks(), [leader]);
    let epoch = cluster.epoch(leader);
    for number in 0..20 {
        cluster.produce(&format!("meanwhile {number}"));
        acked.push(format!("meanwhile {number}"));
        cluster.pass(Span::seconds(1));
    }
    assert_eq!(cluster.epoch(leader), epoch, "leadership went to and fro");
    cluster.set_faults(leader, 0, DiskFaults::NONE);
    cluster.until_whole();

    assert!(!cluster.is_known_troubled(leader));
    cluster.until("it leads again", |cluster| {
        cluster.leader(0, TOPIC, 0) == Some(leader)
    });
    cluster.produce("last");
    acked.push("last".to_owned());
    cluster.until_whole();
    cluster.check_kept(&acked);
}

#[test]
fn a_follower_with_a_full_disk_holds_nobody_up() {
    let (mut cluster, leader) = with_topic(42);
    let (victim, epoch) = ((leader + 1) % NODES, cluster.epoch(leader));
    cluster.fill_disk(victim);

    let mut acked = Vec::new();
    while !cluster.is_known_troubled(victim) || acked.len() < 30 {
        let value = format!("{}{}", acked.len(), ".".repeat(LARGE));
        let before = cluster.net.now();
        cluster.produce(&value);
        let waited = cluster.net.now().since(before);
        assert!(waited < Span::millis(500), "{waited:?}");
        acked.push(value);
    }
    assert_eq!(cluster.epoch(leader), epoch, "another leads");
    cluster.set_faults(victim, 0, DiskFaults::NONE);
    cluster.until_whole();

    cluster.check_kept(&acked);
}

#[test]
fn a_cluster_with_full_disks_everywhere_stays_as_it_is_and_serves_readers() {
    let (mut cluster, leader) = with_topic(43);
    (0..NODES).for_each(|node| cluster.fill_disk(node));

    let mut acked = Vec::new();
    while !(0..NODES).all(|node| cluster.is_known_troubled(node)) {
        let value = format!("{}{}", acked.len(), ".".repeat(LARGE));
        let leader = cluster.leader(0, TOPIC, 0).expect("there is one");
        if cluster.produce_within(Span::seconds(1), leader, &value) == Some(0) {
            acked.push(value);
            continue;
        }
        // With too few replicas in sync, only who trusts the leader still fills its disk.
        let trusting = produce_of(TOPIC, 0, 1, batch_of(value.as_bytes()));
        cluster.ask_within(Span::seconds(1), leader, &trusting, 9);
    }
    let (epoch, last) = (cluster.epoch(leader), cluster.leader(0, TOPIC, 0));
    let last = last.expect("there is one");
    cluster.pass(Span::seconds(60));
    assert_eq!(cluster.epoch(leader), epoch, "leadership went to and fro");
    let request = fetch_of(&[(TOPIC, 0, 0)], 0, 0);
    let response = cluster.ask(last, &request, 11);
    let part = &response.responses[0].partitions[0];
    assert_eq!(values_in(part.records.as_ref())[0], acked[0].as_bytes());

    (0..NODES).for_each(|node| cluster.set_faults(node, 0, DiskFaults::NONE));
    cluster.produce("there is room");
    acked.push("there is room".to_owned());
    cluster.until_whole();
    cluster.check_kept(&acked);
}

/// Whether it leads the metadata, too, or another does.
#[test]
fn a_leader_whose_disk_answers_nothing_is_replaced_and_says_by_whom() {
    for leads_metadata in [true, false] {
        let (mut cluster, _) = with_topic(44);
        let quorum = cluster.quorum_leader();
        let victim = if leads_metadata {
            quorum
        } else {
            (quorum + 1) % NODES
        };
        let name = cluster.topic_led_by(victim);
        let request = produce_of(&name, 0, -1, batch_of(b"one"));
        let response = cluster.ask(victim, &request, 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        cluster.set_faults(victim, 0, HANGS);

        // Who waits for it is told.
        let request = produce_of(&name, 0, -1, batch_of(b"two"));
        let response = cluster.ask_within(Span::seconds(3), victim, &request, 9);
        let answer = response.expect("an answer").responses[0].partition_responses[0].error_code;
        assert_eq!(answer, ErrorCode::NotLeaderOrFollower.code());
        let leader = cluster.leader(victim, &name, 0).expect("it knows");
        assert_ne!(leader, victim);
        // That one may hear of it last.
        cluster.until("it goes on there", |cluster| {
            let response = cluster.ask(leader, &request, 9);
            response.responses[0].partition_responses[0].error_code == 0
        });

        let stream = cluster.place(&name, 0).stream;
        cluster.kill(victim);
        cluster.set_faults(victim, 0, DiskFaults::NONE);
        cluster.boot(victim);
        cluster.until_whole();
        let values = cluster.values_on_disk(victim, stream);
        assert_eq!(values.first(), Some(&b"one".to_vec()));
        assert_eq!(values.last(), Some(&b"two".to_vec()));
    }
}

#[test]
fn a_follower_whose_disk_answers_nothing_is_waited_for_once() {
    let (mut cluster, leader) = with_topic(45);
    let victim = (leader + 1) % NODES;
    cluster.produce("one");
    cluster.set_faults(victim, 0, HANGS);

    cluster.produce("two");
    cluster.until("it says so", |cluster| cluster.is_known_troubled(victim));
    let epoch = cluster.epoch(leader);
    let before = cluster.net.now();
    cluster.produce("three");

    assert!(cluster.net.now().since(before) < Span::millis(500));
    assert_eq!(cluster.epoch(leader), epoch);
    cluster.kill(victim);
    cluster.set_faults(victim, 0, DiskFaults::NONE);
    cluster.boot(victim);
    cluster.until_whole();
    cluster.check_kept(&["one", "two", "three"].map(str::to_owned));
}

/// The process ends, as it can decide nothing any more: the others go on at once.
#[test]
fn a_node_whose_disk_fails_ends_and_others_lead() {
    for follows in [false, true] {
        let (mut cluster, leader) = with_topic(46);
        let victim = if follows {
            (leader + 1) % NODES
        } else {
            leader
        };
        cluster.produce("one");
        cluster.may_end = vec![victim];
        cluster.set_faults(victim, 0, FAILS);

        let before = cluster.net.now();
        cluster.produce("two");
        assert!(cluster.net.now().since(before) < Span::seconds(3));
        cluster.until("the process ends", |cluster| !cluster.is_up(victim));
        assert_eq!(cluster.ended[&victim], crate::shard::stop::EXIT_STORAGE);
        cluster.set_faults(victim, 0, DiskFaults::NONE);
        cluster.boot(victim);
        cluster.until_whole();

        cluster.check_kept(&["one", "two"].map(str::to_owned));
    }
}

/// The node lives on with its other shard, and leads there.
#[test]
fn one_shard_with_a_failed_disk_gives_its_partitions_away_and_the_other_keeps_its_own() {
    let mut cluster = Cluster::start_with(47, 2);
    cluster.until_whole();
    cluster.create_topic(0, TOPIC, 12);
    let led = |cluster: &mut Cluster, shard: u16| {
        let known = cluster.metadata(0).expect("it is up");
        let places = known
            .topic(TOPIC)
            .into_iter()
            .flat_map(|it| it.partitions());
        let leaders = places.filter(|place| place.shard == ShardId(shard));
        let leaders = leaders.filter_map(|place| known.leader_of(place));
        leaders.filter(|(node, _)| *node == NodeId(1)).count()
    };
    assert_eq!([led(&mut cluster, 0), led(&mut cluster, 1)], [2, 2]);

    cluster.set_faults(1, 1, FAILS);
    cluster.until("the shard leads nothing", |cluster| {
        for partition in 0..12 {
            let leader = cluster.leader(0, TOPIC, partition).expect("it is led");
            let request = produce_of(TOPIC, partition as i32, -1, batch_of(b"a value"));
            cluster.ask_within(Span::millis(200), leader, &request, 9);
        }
        led(cluster, 1) == 0
    });

    assert_eq!(led(&mut cluster, 0), 2);
    for partition in 0..12 {
        let leader = cluster.leader(0, TOPIC, partition).expect("it is led");
        let request = produce_of(TOPIC, partition as i32, -1, batch_of(b"after"));
        let response = cluster.ask(leader, &request, 9);
        let answer = response.responses[0].partition_responses[0].error_code;
        assert_eq!(answer, 0, "partition {partition}");
    }
}
