//! Tests in which joins, removals, moves and the loss of disks meet.

use super::Cluster;
use super::reassignment::reassignment_of;
use super::roster::unregistration;
use super::scripted::TOPIC;
use simulator::broker::create_topic_request;
use thalweg_base::{NodeId, Span};
use thalweg_cluster::Recovery;
use thalweg_cluster::lineage::JoinRefusal;

fn formed(seed: u64, shards: &[u16], listed: usize) -> Cluster {
    let mut cluster = Cluster::elastic(seed, shards, listed);
    (0..listed).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.advance(Span::millis(200));
    cluster
}

fn cluster_id(cluster: &mut Cluster, node: usize) -> Option<String> {
    Some(cluster.metadata(node)?.cluster_id().to_owned())
}

#[test]
fn a_node_returns_after_all_nodes_that_it_knew_were_replaced() {
    for sleeper in [0, 3] {
        let mut cluster = formed(701, &[2; 7], 4);
        cluster.kill(sleeper);
        (0..3).for_each(|_| cluster.join_next());
        for node in (0..4).filter(|node| *node != sleeper) {
            assert_eq!(cluster.unregister(4, node).0, 0);
            cluster.advance(Span::seconds(3));
        }

        cluster.boot(sleeper);

        cluster.until("it is live", |cluster| {
            let known = cluster.metadata(sleeper);
            known.is_some_and(|it| it.is_live(NodeId(sleeper as u16)))
        });
        cluster.advance(Span::seconds(1));
        cluster.create_topic(sleeper, TOPIC, 2);
    }
}

#[test]
fn listed_nodes_that_are_wiped_together_rejoin_the_nodes_that_have_joined() {
    for down_ms in [0, 700, 3_100] {
        let mut cluster = formed(702, &[1; 5], 2);
        (0..3).for_each(|_| cluster.join_next());
        cluster.until_healthy();
        let before = cluster_id(&mut cluster, 4);
        (0..2).for_each(|node| cluster.kill(node));
        (0..2).for_each(|node| cluster.wipe(node));
        cluster.advance(Span::millis(down_ms));

        (0..2).for_each(|node| cluster.boot(node));
        cluster.advance(Span::seconds(10));

        assert_eq!(cluster_id(&mut cluster, 0), before, "{down_ms}");
    }
}

#[test]
fn a_wiped_first_node_without_a_list_rejoins_the_nodes_that_have_joined() {
    let mut cluster = formed(705, &[1; 3], 1);
    (0..2).for_each(|_| cluster.join_next());
    cluster.until_healthy();
    cluster.create_topic(0, TOPIC, 1);
    cluster.produce("one");
    cluster.kill(0);
    cluster.wipe(0);

    cluster.boot(0);

    cluster.until_healthy();
    cluster.check_everywhere(&["one"]);
}

#[test]
fn a_cluster_recovers_from_a_node_that_is_not_listed() {
    let mut cluster = formed(703, &[1; 4], 3);
    cluster.join_next();
    cluster.create_assigned(&[0, 1, 3]);
    cluster.produce("one");
    let from = cluster_id(&mut cluster, 3).expect("it is up");
    (0..4).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.wipe(node));
    let to = "another".to_owned();
    let order = Recovery {
        from,
        to,
        ..Recovery::default()
    };
    cluster.recovery = Some((3, order));

    cluster.boot(3);
    cluster.advance(Span::millis(3_200));
    (0..3).for_each(|node| cluster.boot(node));
    cluster.advance(Span::seconds(10));

    assert_eq!(cluster_id(&mut cluster, 0).as_deref(), Some("another"));
}

#[test]
fn a_removal_and_a_move_to_the_same_node_never_both_succeed() {
    for wait in [0, 8, 20, 60] {
        let mut cluster = formed(704, &[1; 4], 4);
        cluster.create_assigned(&[0, 1]);
        cluster.produce("one");
        cluster.may_exit.push(2);
        cluster.send_request(1, &unregistration(2), 0);
        cluster.advance(Span::millis(wait));
        let request = reassignment_of(TOPIC, &[(0, &[NodeId(2).broker_id()])]);
        let code = cluster.call(0, &request, 1).responses[0].partitions[0].error_code;
        cluster.advance(Span::seconds(3));

        let holder = if code == 0 { 2 } else { 0 };
        assert_eq!(cluster.is_up(2), code == 0);
        cluster.produce("two");
        let stream = cluster.place(TOPIC, 0).stream;
        assert_eq!(cluster.values_on_disk(holder, stream), [b"one", b"two"]);
    }
}

#[test]
fn a_survivor_with_a_partition_that_moved_to_it_does_not_join_one_that_missed_the_move() {
    let mut cluster = formed(707, &[1; 5], 5);
    cluster.create_assigned(&[2, 3]);
    cluster.until_healthy();
    cluster.produce("one");
    let from = cluster_id(&mut cluster, 3).expect("it is up");
    let older = cluster.quorum_of(1).expect("it is up").end();
    cluster.kill(1);
    cluster.move_all(TOPIC, &[0, 3]);
    let stream = cluster.place(TOPIC, 0).stream;
    let newer = cluster.quorum_of(0).expect("it is up").end();
    [0, 2, 3, 4].into_iter().for_each(|node| cluster.kill(node));
    (2..5).for_each(|node| cluster.wipe(node));

    let [of_older, to] = [older, newer].map(|end| end.recovered_id(&from, 7));

    let refusal = JoinRefusal::Newer(older);
    assert_eq!(newer.check_join(&from, &of_older), Err(refusal));
    assert_eq!(older.check_join(&from, &to), Ok(()));
    let order = Recovery {
        from,
        to,
        ..Recovery::default()
    };
    cluster.boot_recovered(order, [0, 1]);
    cluster.advance(Span::seconds(5));
    assert_eq!(cluster.values_on_disk(0, stream), [b"one"]);
}

/// Requests a move through node 3, which misses the result. The operator then reverses the move.
/// Returns true if the partition is on its first nodes after node 3 has returned.
fn reversal_stays() -> bool {
    let mut cluster = Cluster::elastic(708, &[1; 4], 4);
    (0..4).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.create_assigned(&[0, 1]);
    cluster.until_healthy();
    let target = [0, 2].map(|node| NodeId(node).broker_id());
    for other in 0..3 {
        cluster.net.cut(other, 3);
    }
    cluster.send_request(3, &reassignment_of(TOPIC, &[(0, &target)]), 1);
    cluster.move_all(TOPIC, &[0, 2]);
    cluster.move_all(TOPIC, &[0, 1]);
    (0..3).for_each(|other| cluster.net.reset(other, 3));

    cluster.net.heal();
    cluster.advance(Span::seconds(4));

    cluster.until_healthy();
    cluster.is_on(TOPIC, &[0, 1])
}

#[test]
fn a_reassignment_that_is_sent_again_does_not_undo_a_later_one() {
    assert!(reversal_stays());
}

/// Returns the default replication of a node that has joined one other, after a third machine got
/// an id and never started.
fn replication_beside_a_reserved_id() -> Option<(usize, u16)> {
    let mut cluster = formed(709, &[1; 3], 1);
    for node in [2, 1] {
        cluster.request_id(node, Some(node));
        cluster.advance(Span::millis(200));
    }
    cluster.nodes = 2;
    cluster.boot(1);
    cluster.until_healthy();
    cluster.advance(Span::millis(200));
    cluster.call(1, &create_topic_request(TOPIC, 1, &[]), 7);
    cluster.replication_of(1, TOPIC)
}

#[test]
fn a_joined_node_does_not_count_an_id_that_is_only_reserved() {
    assert_eq!(replication_beside_a_reserved_id(), Some((2, 1)));
}
