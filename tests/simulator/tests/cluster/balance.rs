//! Tests of automatic balancing, and of the emptying of cordoned nodes.

use bytes::Bytes;

use super::Cluster;
use super::reassignment::Clients;
use super::scripted::TOPIC;
use simulator::broker::{batch_of, create_topic_request, produce_of};
pub use simulator::cluster::balance::*;
use thalweg_base::{NodeId, Span};
use thalweg_cluster::balance::{BalanceRequest, BalanceResponse, ENABLE_KEY, Hold, RATE_KEY};
use thalweg_wire::codes::BALANCE;
use thalweg_wire::messages::ListPartitionReassignmentsRequest;

pub const DATA: &str = "data";
pub const PARTITIONS: u32 = 12;
pub const PARTITION_BYTES: u64 = 40_000;

/// Returns a cluster of `nodes` nodes and a spare machine, with two topics of two replicas.
fn filled(seed: u64, nodes: usize, configs: &[(&'static str, &str)]) -> Cluster {
    filled_with(seed, nodes, 2, configs)
}

/// Like `filled`, with this replication factor.
pub fn filled_with(
    seed: u64,
    nodes: usize,
    factor: i16,
    configs: &[(&'static str, &str)],
) -> Cluster {
    let mut cluster = Cluster::elastic(seed, &vec![2; nodes + 1], nodes);
    let configs = configs.iter().chain(&[(ENABLE_KEY, "true")]);
    (cluster.broker_configs).extend(configs.map(|(key, value)| (*key, value.to_string())));
    (0..nodes).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    for (name, partitions) in [(DATA, PARTITIONS as i32), (TOPIC, 2)] {
        let mut request = create_topic_request(name, partitions, &[]);
        request.topics[0].replication_factor = factor;
        cluster.create(&request).expect("it is new");
    }
    cluster.until_healthy();
    let value = [b'x'; PARTITION_BYTES as usize / 4];
    for partition in (0..4 * PARTITIONS).map(|count| count % PARTITIONS) {
        let leader = cluster.leader(0, DATA, partition).expect("it has one");
        let request = produce_of(DATA, partition as i32, -1, batch_of(&value));
        let response = cluster.call(leader, &request, 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    cluster
}

/// Node 0 is the controller, and node 3 the new one.
#[test]
fn a_node_that_joins_gets_its_share_under_load_while_any_node_dies() {
    for victim in [0, 2, 3] {
        let mut cluster = filled(8_000 + victim as u64, 3, &[(RATE_KEY, "100000")]);
        let mut clients = Clients::new(1);
        clients.make_progress(&mut cluster);

        cluster.join_next();
        cluster.until("moves begin", |it| it.held_by(3, DATA) > 0);
        cluster.kill(victim);
        clients.run_for(&mut cluster, Span::seconds(2));
        let hold = cluster.balance_report(1).hold;
        cluster.boot(victim);

        assert_eq!(hold, Some(Hold::Missing(NodeId(victim as u16))));
        let nodes = cluster.check_balanced(&mut clients).nodes;
        assert!(
            (0..4).all(|node| cluster.held_by(node, DATA) == 6),
            "{nodes:?}"
        );
        assert!(nodes.iter().all(|it| it.bytes >= 6 * PARTITION_BYTES));
        assert!(nodes.iter().all(|it| (3..=4).contains(&it.leaders)));
    }
}

#[test]
fn the_moves_of_the_controller_keep_to_their_rate() {
    let seconds = [PARTITION_BYTES / 4, 1_000 * PARTITION_BYTES].map(|rate| {
        let mut cluster = filled(8_010, 3, &[(RATE_KEY, &rate.to_string())]);
        cluster.join_next();
        let start = cluster.net.now();

        cluster.until("it is balanced", |it| it.balance_report(1).is_balanced());

        assert_eq!(cluster.held_by(3, DATA), 6);
        cluster.net.now().since(start).0 / Span::seconds(1).0
    });

    assert!(seconds[0] >= 4 && seconds[1] <= 2, "{seconds:?}");
}

#[test]
fn a_manual_placement_stands_until_an_operator_starts_the_balancer() {
    let mut cluster = filled(8_020, 3, &[(RATE_KEY, "40000")]);
    cluster.join_next();
    cluster.until("moves begin", |it| it.held_by(3, DATA) > 0);
    let lists = Vec::from_iter((0..PARTITIONS as i32).map(|it| (it, &[0, 1000][..])));

    cluster.add_replicas(DATA, &lists);
    cluster.advance(Span::seconds(10));

    assert_eq!(
        [0, 1, 2, 3].map(|it| cluster.held_by(it, DATA)),
        [12, 12, 0, 0]
    );
    let report = cluster.balance_report(2);
    assert!(matches!(report.hold, Some(Hold::Delay { .. })) && report.moves_left > 0);
    assert_eq!(
        cluster.balance(2, BalanceRequest::Start),
        BalanceResponse::Accepted
    );
    cluster.until("it is balanced", |it| it.balance_report(1).is_balanced());
    assert_eq!(cluster.held_by(3, DATA), 6);
}

/// The link to the controller delays the request beyond its timeout.
#[test]
fn a_start_that_has_missed_its_deadline_does_not_end_the_delay() {
    let mut cluster = filled(8_021, 3, &[]);
    cluster.join_next();
    let lists = Vec::from_iter((0..PARTITIONS as i32).map(|it| (it, &[0, 1000][..])));
    cluster.add_replicas(DATA, &lists);
    cluster.advance(Span::seconds(5));
    let controller = cluster.controller_node();
    let node = (controller + 1) % 3;

    cluster.net.cut(node, controller);
    let request = request_of(BalanceRequest::Start).with_timeout_ms(200);
    cluster.send_request(node, &request, 1);
    cluster.advance(Span::millis(400));
    cluster.net.heal();

    cluster.advance(Span::seconds(20));
    assert_eq!(cluster.held_by(3, DATA), 0);
}

#[test]
fn a_cordoned_node_is_emptied_without_a_client_after_the_controller_dies_and_can_return() {
    let mut cluster = filled(8_030, 4, &[(RATE_KEY, "40000")]);
    let mut clients = Clients::new(2);
    clients.make_progress(&mut cluster);

    cluster.balance(2, BalanceRequest::Cordon(NodeId(3)));
    clients.run_for(&mut cluster, Span::millis(300));
    cluster.kill(0);
    clients.run_for(&mut cluster, Span::seconds(2));
    assert!(cluster.held_by(3, DATA) > 0);
    cluster.boot(0);
    cluster.until("the node is empty", |cluster| {
        clients.step(cluster);
        cluster.held_by(3, DATA) + cluster.held_by(3, TOPIC) == 0
    });
    cluster.create_topic(1, "later", 12);

    assert_eq!(
        [DATA, TOPIC, "later"].map(|it| cluster.held_by(3, it)),
        [0; 3]
    );
    cluster.balance(1, BalanceRequest::Uncordon(NodeId(3)));
    cluster.check_balanced(&mut clients);
    assert_eq!(cluster.held_by(3, DATA), 6);
}

#[test]
fn the_api_that_only_reads_refuses_changes_and_malformed_requests() {
    let mut cluster = Cluster::formed(8_040);
    let cordon = tags_of(BalanceRequest::Cordon(NodeId(2)));

    for tags in [cordon, [(BALANCE, Bytes::from_static(b"{"))].into()] {
        let request = ListPartitionReassignmentsRequest::default().with_unknown_tagged_fields(tags);
        let response = response_in(&cluster.call(1, &request, 0).unknown_tagged_fields);

        assert!(matches!(response, BalanceResponse::Refused(_)));
    }
}
