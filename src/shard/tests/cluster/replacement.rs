//! Tests in which joins, removals, moves and the loss of disks meet.

use super::Cluster;
use super::reassignment::reassignment_of;
use super::roster::unregistration;
use super::scripted::TOPIC;
use thalweg_base::{NodeId, Span};
use thalweg_cluster::Recovery;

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
