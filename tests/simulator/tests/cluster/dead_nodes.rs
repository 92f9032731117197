//! Tests of the replacement of a node that stays down.

use super::Cluster;
use super::balance::{DATA, PARTITION_BYTES, PARTITIONS, filled_with};
use super::cleanup_defaults::holds;
use super::planted::check;
use super::reassignment::Clients;
use super::scripted::TOPIC;
use simulator::broker::{batch_of, create_topic_request, produce_of};
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_cluster::Metadata;
use thalweg_cluster::balance::{DEAD_NODE_KEY, RATE_KEY};
use thalweg_runtime::sim::DiskFaults;

const DELAY: Span = Span::seconds(5);
/// A rate at which a node receives two partitions a second.
const SLOW: &str = "80000";

/// Returns a cluster whose topics have three replicas.
fn filled(seed: u64, nodes: usize, rate: &str) -> Cluster {
    filled_with(seed, nodes, 3, &[(DEAD_NODE_KEY, "5000"), (RATE_KEY, rate)])
}

/// Returns the newest metadata of any node.
fn known(cluster: &mut Cluster) -> Metadata {
    let all = (0..cluster.nodes).filter_map(|node| cluster.metadata(node).cloned());
    all.max_by_key(Metadata::version).expect("a node is up")
}

/// Returns the replicas of all partitions, with those that are being added.
fn lists(cluster: &mut Cluster) -> Vec<Vec<NodeId>> {
    let known = known(cluster);
    let places = known.topics().flat_map(|topic| topic.partitions());
    let sets = places.filter_map(|place| known.set(place.set?));
    sets.map(|set| set.nodes.clone()).collect()
}

fn held_by(cluster: &mut Cluster, node: usize) -> usize {
    let is_held = |list: &&Vec<NodeId>| list.contains(&NodeId(node as u16));
    lists(cluster).iter().filter(is_held).count()
}

fn has_dead_node(cluster: &mut Cluster) -> bool {
    !known(cluster).roster().dead.is_empty()
}

#[test]
fn any_two_of_four_nodes_can_die_one_after_the_other() {
    let pairs = (0..4).flat_map(|first| (0..4).map(move |second| (first, second)));
    for (seed, (first, second)) in (8_100..).zip(pairs.filter(|it| it.0 != it.1)) {
        let mut cluster = filled(seed, 4, "64000000");
        // Only the replacement may hand the vote on within the test's timeout.
        thalweg_base::scale::scale_down(Some(false));
        let mut clients = Clients::new(seed);
        clients.make_progress(&mut cluster);

        cluster.kill(first);
        cluster.until("it is replaced", |cluster| {
            clients.step(cluster);
            let voters = cluster.voters(second);
            held_by(cluster, first) == 0 && voters.len() == 3 && !voters.contains(&(first as u16))
        });
        cluster.kill(second);

        clients.make_progress(&mut cluster);
        let others = Vec::from_iter((0..4).filter(|it| ![first, second].contains(it)));
        clients.check_on(&mut cluster, &others);
        thalweg_base::scale::scale_down(None);
    }
}

#[test]
fn three_of_five_nodes_can_die_one_after_the_other_beside_an_unreplicated_topic() {
    let mut cluster = filled(8_115, 5, "64000000");
    let mut request = create_topic_request("scratch", 5, &[]);
    request.topics[0].replication_factor = 1;
    cluster.create(&request).expect("it is new");
    let mut clients = Clients::new(8_115);
    clients.make_progress(&mut cluster);

    for node in [4, 3] {
        cluster.kill(node);
        cluster.until("it has only its unreplicated partition", |cluster| {
            clients.step(cluster);
            held_by(cluster, node) == 1 && cluster.voters(0).len() == node
        });
    }
    cluster.kill(2);

    clients.make_progress(&mut cluster);
    clients.check_on(&mut cluster, &[0, 1]);
    (2..5).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.until("all vote again", |it| it.voters(0).len() == 5);
}

#[test]
fn a_running_node_is_replaced_if_its_second_disk_has_failed_or_hangs() {
    let failing = DiskFaults {
        write_error: 1,
        ..DiskFaults::NONE
    };
    let hanging = DiskFaults {
        latency_max: Span::seconds(360_000),
        ..DiskFaults::NONE
    };
    for (seed, faults) in [(8_116, failing), (8_117, hanging)] {
        let mut cluster = filled(seed, 4, "64000000");
        let mut clients = Clients::new(seed);
        clients.make_progress(&mut cluster);

        cluster.set_faults(3, 1, faults);
        for partition in 0..PARTITIONS {
            let leader = cluster.leader(0, DATA, partition).expect("it has one");
            let request = produce_of(DATA, partition as i32, -1, batch_of(b"x"));
            cluster.call_within(Span::millis(100), leader, &request, 9);
        }
        cluster.until("it is replaced", |cluster| {
            clients.step(cluster);
            held_by(cluster, 3) == 0
        });
        cluster.advance(Span::seconds(12));

        let known = known(&mut cluster);
        assert!(known.is_live(NodeId(3)) && known.is_storage_offline(NodeId(3), ShardId(1)));
        assert!(known.sets_with_partitions().all(|it| it.in_sync.len() == 3));
        // The connections land on both shards.
        (0..8).for_each(|_| assert_eq!(holds(&mut cluster, 3), [""; 0]));
        cluster.kill(3);
        cluster.clear_disk_faults(3);
        cluster.boot(3);
        cluster.until("the cordon ends", |it| !has_dead_node(it));
        cluster.until_healthy();
        clients.make_progress(&mut cluster);
        clients.check_on_replicas(&mut cluster);
    }
}

#[test]
fn a_replacement_waits_for_the_delay_and_keeps_to_the_rate() {
    let seconds = [PARTITION_BYTES / 4, 1_000 * PARTITION_BYTES].map(|rate| {
        let mut cluster = filled(8_120, 4, &rate.to_string());
        let before = lists(&mut cluster);
        cluster.kill(3);
        cluster.advance(DELAY);
        assert_eq!(lists(&mut cluster), before);
        let start = cluster.net.now();

        cluster.until("it is replaced", |it| held_by(it, 3) == 0);

        cluster.net.now().since(start).0 / Span::seconds(1).0
    });

    assert!(seconds[0] >= 7 && seconds[1] <= 3, "{seconds:?}");
}

#[derive(Clone, Copy, Debug)]
enum Return {
    Intact,
    Empty,
    UnderNewController,
}

#[test]
fn a_node_returns_at_any_step_also_empty_or_under_a_new_controller() {
    type Step = fn(&mut Cluster, usize) -> bool;
    let steps: [Step; 5] = [
        |it, _| !known(it).is_live(NodeId(3)),
        |it, _| has_dead_node(it),
        |it, _| lists(it).iter().any(|list| list.len() == 4),
        |it, before| held_by(it, 3) < before,
        |it, _| held_by(it, 3) == 0,
    ];
    let kinds = [Return::Intact, Return::Empty, Return::UnderNewController];
    let cases = steps.iter().flat_map(|step| kinds.map(|kind| (step, kind)));
    for (seed, (is_reached, kind)) in (8_130..).zip(cases) {
        let mut cluster = filled(seed, 4, SLOW);
        let (mut clients, before) = (Clients::new(seed), held_by(&mut cluster, 3));
        clients.make_progress(&mut cluster);
        cluster.kill(3);
        cluster.until("the step is reached", |cluster| {
            clients.step(cluster);
            is_reached(cluster, before)
        });

        match kind {
            Return::Intact => {}
            Return::Empty => cluster.wipe(3),
            Return::UnderNewController => {
                let controller = cluster.controller_node();
                cluster.kill(controller);
                cluster.boot(controller);
            }
        }
        cluster.boot(3);

        cluster.until("the cordon and the moves end", |cluster| {
            clients.step(cluster);
            let are_moved = lists(cluster).iter().all(|list| list.len() == 3);
            are_moved && cluster.is_healthy() && known(cluster).roster().is_empty()
        });
        clients.make_progress(&mut cluster);
        clients.check_on_replicas(&mut cluster);
        cluster.until("no former replica is left", |it| !it.has_former_replica());
        for partition in 0..PARTITIONS {
            let stream = cluster.place(DATA, partition).stream;
            for node in cluster.set_of(DATA, partition).nodes {
                let values = cluster.values_on_disk(node.0.into(), stream);
                assert_eq!(values.len(), 4, "seed {seed}, {kind:?}");
            }
        }
    }
}

#[test]
fn a_replaced_node_keeps_its_records_while_their_new_replicas_are_down() {
    // The sixth node takes the dead node's vote, so that the quorum outlives both replicas.
    let mut cluster = filled_with(8_150, 6, 2, &[(DEAD_NODE_KEY, "1000")]);
    let stream = cluster.place(DATA, 0).stream;
    let dead = usize::from(cluster.set_of(DATA, 0).nodes[1].0);
    cluster.kill(dead);
    cluster.until("it is replaced", |it| {
        held_by(it, dead) == 0 && it.voters((dead + 1) % 6).len() == 5
    });
    let known = known(&mut cluster);
    let set = known.partition(DATA, 0).and_then(|it| known.set(it.set?));
    let replicas = Vec::from_iter(
        set.iter()
            .flat_map(|it| &it.nodes)
            .map(|it| usize::from(it.0)),
    );

    replicas.iter().for_each(|node| cluster.kill(*node));
    cluster.boot(dead);
    cluster.until("it serves", |it| it.serves(dead));
    cluster.advance(Span::seconds(10));

    let bytes = |cluster: &mut Cluster| {
        let shards = cluster.shards(dead);
        let world = cluster.net.world(dead);
        let shards = shards.into_iter().filter_map(|it| world.machine(it));
        let bytes = shards.map(|it| it.parts().replicas.journal.stream_bytes(stream).0);
        bytes.sum::<u64>()
    };
    assert!(bytes(&mut cluster) >= PARTITION_BYTES);
    replicas.iter().for_each(|node| cluster.boot(*node));
    cluster.until("they are deleted", |it| bytes(it) == 0);
}

/// Some node is down for most of four delays.
#[test]
fn a_rolling_restart_moves_nothing() {
    let mut cluster = filled(8_160, 4, SLOW);
    let before = lists(&mut cluster);

    for node in 0..4 {
        cluster.stop(node);
        cluster.until("it has stopped", |it| !it.is_up(node));
        cluster.advance(Span::seconds(4));
        cluster.boot(node);
        cluster.until_healthy();
    }

    assert_eq!(lists(&mut cluster), before);
}

#[test]
fn a_lost_rack_moves_nothing_although_its_nodes_return_one_by_one() {
    check("a lost rack is replaced", [false, true], || {
        let mut cluster = Cluster::down_of(8_170, &[1; 6]);
        let configs = [("auto.balance.enable", "true"), (DEAD_NODE_KEY, "5000")];
        (cluster.broker_configs).extend(configs.map(|(key, it)| (key, it.to_owned())));
        for (node, rack) in ["a", "b", "c", "a", "b", "c"].into_iter().enumerate() {
            cluster.node_configs.push((node, "broker.rack", rack));
            cluster.boot(node);
        }
        cluster.until_healthy();
        cluster.create_topic(0, TOPIC, 12);
        cluster.until_healthy();
        let before = lists(&mut cluster);

        [2, 5].into_iter().for_each(|node| cluster.kill(node));
        cluster.advance(Span(4 * DELAY.0));
        for node in [2, 5] {
            cluster.boot(node);
            cluster.advance(Span::seconds(3));
        }

        lists(&mut cluster) != before
    });
}

#[test]
fn a_cluster_that_was_off_for_a_day_moves_nothing_while_its_nodes_start() {
    let mut cluster = filled(8_180, 5, SLOW);
    let before = lists(&mut cluster);
    cluster.kill(4);
    cluster.until_fenced(4);
    (0..4).for_each(|node| cluster.kill(node));
    (0..5).for_each(|node| cluster.net.world(node).jump_wall_clock(86_400_000));

    for node in 0..5 {
        cluster.boot(node);
        cluster.advance(Span::seconds(4));
    }

    cluster.until_healthy();
    assert_eq!(lists(&mut cluster), before);
}
