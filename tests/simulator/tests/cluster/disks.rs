//! Tests of full, failed and hung disks: leadership moves to in-sync replicas, and no acknowledged
//! record is lost.

use super::scripted::{TOPIC, with_topic};
use super::{Cluster, NODES};
use simulator::broker::{batch_of, fetch_of, produce_of, values_in};
pub use simulator::cluster::disks::*;
use thalweg_base::{ByteCount, NodeId, ShardId, Span};
use thalweg_runtime::sim::DiskFaults;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::InitProducerIdRequest;

/// A disk whose I/O takes half an hour on average.
const HANGS: DiskFaults = DiskFaults {
    latency_max: Span::seconds(3_600),
    ..DiskFaults::NONE
};
const FAILS: DiskFaults = DiskFaults {
    write_error: 1,
    ..DiskFaults::NONE
};

#[test]
fn a_leader_with_a_full_disk_hands_off_leadership_until_space_is_freed() {
    let (mut cluster, leader) = with_topic(41);
    cluster.fill_disk(leader);

    let mut acked = cluster.write_until_offline(leader);
    cluster.until_deposed(leader);
    assert_eq!(cluster.described_offline_nodes(), [leader]);
    let epoch = cluster.epoch(leader);
    for number in 0..20 {
        cluster.produce(&format!("meanwhile {number}"));
        acked.push(format!("meanwhile {number}"));
        cluster.advance(Span::seconds(1));
    }
    assert_eq!(cluster.epoch(leader), epoch, "leadership has flapped");
    cluster.set_faults(leader, 0, DiskFaults::NONE);
    cluster.until_healthy();

    assert!(!cluster.is_known_offline(leader));
    cluster.until("it leads again", |cluster| {
        cluster.leader(0, TOPIC, 0) == Some(leader)
    });
    cluster.produce("last");
    acked.push("last".to_owned());
    cluster.until_healthy();
    cluster.check_acked_stored(&acked);
}

#[test]
fn a_follower_with_a_full_disk_does_not_block_producers() {
    let (mut cluster, leader) = with_topic(42);
    let (victim, epoch) = ((leader + 1) % NODES, cluster.epoch(leader));
    cluster.fill_disk(victim);

    let mut acked = Vec::new();
    while !cluster.is_known_offline(victim) || acked.len() < 30 {
        let value = format!("{}{}", acked.len(), ".".repeat(LARGE));
        let before = cluster.net.now();
        cluster.produce(&value);
        let waited = cluster.net.now().since(before);
        assert!(waited < Span::millis(500), "{waited:?}");
        acked.push(value);
    }
    assert_eq!(cluster.epoch(leader), epoch, "another leads");
    cluster.set_faults(victim, 0, DiskFaults::NONE);
    cluster.until_healthy();

    cluster.check_acked_stored(&acked);
}

#[test]
fn a_cluster_with_all_disks_full_keeps_its_leaders_and_serves_consumers() {
    let (mut cluster, leader) = with_topic(43);

    let mut acked = cluster.fill_all_disks(ByteCount(0));
    let (epoch, last) = (cluster.epoch(leader), cluster.leader(0, TOPIC, 0));
    let last = last.expect("there is one");
    cluster.advance(Span::seconds(60));
    assert_eq!(cluster.epoch(leader), epoch, "leadership has flapped");
    let request = fetch_of(&[(TOPIC, 0, 0)], 0, 0);
    let response = cluster.call(last, &request, 11);
    let part = &response.responses[0].partitions[0];
    assert_eq!(values_in(part.records.as_ref())[0], acked[0].as_bytes());

    (0..NODES).for_each(|node| cluster.set_faults(node, 0, DiskFaults::NONE));
    cluster.produce("space is free");
    acked.push("space is free".to_owned());
    cluster.until_healthy();
    cluster.check_acked_stored(&acked);
}

/// Runs once with the hung disk on the controller, and once on another node.
#[test]
fn a_leader_with_a_hung_disk_is_replaced_and_learns_the_new_leader() {
    for is_controller in [true, false] {
        let (mut cluster, _) = with_topic(44);
        let controller = cluster.controller_node();
        let victim = if is_controller {
            controller
        } else {
            (controller + 1) % NODES
        };
        let name = cluster.topic_led_by(victim);
        let request = produce_of(&name, 0, -1, batch_of(b"one"));
        let response = cluster.call(victim, &request, 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        cluster.set_faults(victim, 0, HANGS);

        // The waiting producer gets an error.
        let request = produce_of(&name, 0, -1, batch_of(b"two"));
        let response = cluster.call_within(Span::seconds(3), victim, &request, 9);
        let code = response.expect("an answer").responses[0].partition_responses[0].error_code;
        assert_eq!(code, ErrorCode::NotLeaderOrFollower.code());
        let leader = cluster.leader(victim, &name, 0).expect("it knows");
        assert_ne!(leader, victim);
        // The new leader may be the last to learn of its election.
        cluster.until("the new leader accepts writes", |cluster| {
            let response = cluster.call(leader, &request, 9);
            response.responses[0].partition_responses[0].error_code == 0
        });

        let stream = cluster.place(&name, 0).stream;
        cluster.kill(victim);
        cluster.set_faults(victim, 0, DiskFaults::NONE);
        cluster.boot(victim);
        cluster.until_healthy();
        let values = cluster.values_on_disk(victim, stream);
        assert_eq!(values.first(), Some(&b"one".to_vec()));
        assert_eq!(values.last(), Some(&b"two".to_vec()));
    }
}

#[test]
fn a_follower_with_a_hung_disk_delays_producers_only_once() {
    let (mut cluster, leader) = with_topic(45);
    let victim = (leader + 1) % NODES;
    cluster.produce("one");
    cluster.set_faults(victim, 0, HANGS);

    cluster.produce("two");
    cluster.until("the storage is offline", |cluster| {
        cluster.is_known_offline(victim)
    });
    let epoch = cluster.epoch(leader);
    let before = cluster.net.now();
    cluster.produce("three");

    assert!(cluster.net.now().since(before) < Span::millis(500));
    assert_eq!(cluster.epoch(leader), epoch);
    cluster.kill(victim);
    cluster.set_faults(victim, 0, DiskFaults::NONE);
    cluster.boot(victim);
    cluster.until_healthy();
    cluster.check_acked_stored(&["one", "two", "three"].map(str::to_owned));
}

/// The process exits because it cannot write metadata, and the others take over immediately.
#[test]
fn a_node_whose_disk_fails_exits_and_others_lead() {
    for follows in [false, true] {
        let (mut cluster, leader) = with_topic(46);
        let victim = if follows {
            (leader + 1) % NODES
        } else {
            leader
        };
        cluster.produce("one");
        cluster.may_exit = vec![victim];
        cluster.set_faults(victim, 0, FAILS);

        let before = cluster.net.now();
        cluster.produce("two");
        assert!(cluster.net.now().since(before) < Span::seconds(3));
        cluster.until("the process ends", |cluster| !cluster.is_up(victim));
        assert_eq!(
            cluster.exit_codes[&victim],
            thalweg_shard::testing::EXIT_STORAGE
        );
        cluster.set_faults(victim, 0, DiskFaults::NONE);
        cluster.boot(victim);
        cluster.until_healthy();

        cluster.check_acked_stored(&["one", "two"].map(str::to_owned));
    }
}

#[test]
fn a_failed_disk_moves_only_the_leaderships_of_its_shard() {
    let mut cluster = Cluster::start_with(47, 2);
    cluster.until_healthy();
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
            cluster.call_within(Span::millis(200), leader, &request, 9);
        }
        led(cluster, 1) == 0
    });

    assert_eq!(led(&mut cluster, 0), 2);
    for partition in 0..12 {
        let leader = cluster.leader(0, TOPIC, partition).expect("it is led");
        let request = produce_of(TOPIC, partition as i32, -1, batch_of(b"after"));
        let response = cluster.call(leader, &request, 9);
        let code = response.responses[0].partition_responses[0].error_code;
        assert_eq!(code, 0, "partition {partition}");
    }
}

#[test]
fn a_node_without_a_vote_or_a_replica_reports_that_its_disk_hangs() {
    let mut cluster = Cluster::down_of(6_743, &[1; 6]);
    (0..cluster.nodes).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.advance(Span::seconds(30));
    let voters = cluster.voters(0);
    let observer = (0..6).find(|node| !voters.contains(node));
    let observer = observer.expect("there are at most five voters");
    let voter = usize::from(voters[0]);

    cluster.set_faults(usize::from(observer), 0, HANGS);
    let request = InitProducerIdRequest::default().with_transactional_id(None);
    cluster.send_request(voter, &request, 4);

    cluster.until("the hung disk is registered", |it| {
        let known = it.metadata(voter);
        known.is_some_and(|it| it.is_storage_offline(NodeId(observer), ShardId::ZERO))
    });
}
