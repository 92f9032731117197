//! Partitions with many leader epochs, and the scrub before a move completes.
//!
//! A follower keeps its records, and a move removes no replica that has the only good copy.

use super::Cluster;
use super::moves::cluster_with;
use super::scripted::TOPIC;
use simulator::broker::configs::{BROKER, SET, edit_of};
use simulator::broker::create_topic_request;
use thalweg_base::limits::TICK_WAIT;
use thalweg_base::plant::plant;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_wire::messages::BrokerId;
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;

const VALUE: &str = "a rare value";
const ONE_IS_ENOUGH: &[(&str, &str)] = &[("min.insync.replicas", "1")];
const SCRUB_RATE: u64 = 200_000;

fn stop(cluster: &mut Cluster, node: usize) {
    cluster.stop(node);
    cluster.until("the node stops", |cluster| !cluster.is_up(node));
}

/// Writes 1.2 MB. A restart replays only the last segments, and finds no damage before them.
fn fill(cluster: &mut Cluster) {
    (0..40).for_each(|_| cluster.produce(&"x".repeat(30_000)));
}

/// Creates this many topics of one partition on `nodes`, and returns their names.
fn create_others(cluster: &mut Cluster, count: usize, nodes: &[u16]) -> Vec<String> {
    let names = Vec::from_iter((0..count).map(|number| format!("other-{number}")));
    let ids = nodes.iter().map(|node| BrokerId(NodeId(*node).broker_id()));
    let assignment = CreatableReplicaAssignment::default().with_broker_ids(ids.collect());
    for name in &names {
        let mut request = create_topic_request(name, -1, ONE_IS_ENOUGH);
        request.topics[0].assignments = vec![assignment.clone()];
        cluster.create(&request).expect("it is new");
    }
    cluster.until_healthy();
    names
}

fn damage(cluster: &mut Cluster, node: usize) -> bool {
    let disk = cluster.net.world(node).disk(ShardId::ZERO);
    disk.rot_bytes(VALUE.as_bytes())
}

fn has_value(cluster: &mut Cluster, node: usize) -> bool {
    let stream = cluster.place(TOPIC, 0).stream;
    cluster.values_on_disk(node, stream).contains(&VALUE.into())
}

fn leader_epoch(cluster: &mut Cluster) -> i32 {
    let known = cluster.metadata(0).expect("it is up");
    let leader = known.partition(TOPIC, 0).and_then(|it| known.leader_of(it));
    leader.expect("it has a leader").1.0
}

/// Node 2 has the only good copy of a record, and is down while 40 topics enter the record's set
/// with the bug `while_down`. Returns true if it has the record after its return with `at_return`.
fn follower_keeps_the_record(while_down: &'static str, at_return: &'static str) -> bool {
    let mut cluster = cluster_with(6_700, 5, &[1, 2], ONE_IS_ENOUGH);
    let others = create_others(&mut cluster, 40, &[2, 1]);
    cluster.produce(VALUE);
    fill(&mut cluster);
    stop(&mut cluster, 2);
    stop(&mut cluster, 1);
    assert!(damage(&mut cluster, 1));
    cluster.boot(1);
    cluster.until("it leads", |it| it.leader(0, TOPIC, 0) == Some(1));
    let planted = plant(while_down);
    let before = leader_epoch(&mut cluster);
    for name in &others {
        cluster.reassign_all(name, Some(&[1, 2]));
        cluster.advance(Span::millis(20));
        cluster.produce("new");
    }
    assert!(leader_epoch(&mut cluster) >= before + 40);
    drop(planted);

    let _planted = plant(at_return);
    cluster.boot(2);
    cluster.until_healthy();

    has_value(&mut cluster, 2)
}

#[test]
fn a_follower_keeps_the_only_good_copy_after_many_leader_epochs() {
    let released = "only 32 epochs are kept";
    assert!(follower_keeps_the_record("", ""));
    assert!(follower_keeps_the_record(released, ""));
    // The follower copies its log again, after the leader has repaired its own.
    assert!(follower_keeps_the_record(
        released,
        "epochs are not restored"
    ));

    let unguarded = "epochs are not restored + unknown epochs count as different \
                     + records are removed without proof";
    assert!(!follower_keeps_the_record(released, unguarded));
}

fn limit_the_scrub(cluster: &mut Cluster) {
    let rate = SCRUB_RATE.to_string();
    let edits = [("log.scrub.max.bytes.per.second", SET, Some(&rate[..]))];
    let response = cluster.call(0, &edit_of(BROKER, "", &edits), 1);
    assert_eq!(response.responses[0].error_code, 0);
    // The shards apply it with their next tick.
    cluster.advance(Span(TICK_WAIT.0 + Span::millis(100).0));
}

/// Moves a topic from node 1 to node 2, whose copy of a record is damaged as soon as it is stored.
/// The record is written before the move, or during its scrub. Returns true if the record is left.
fn single_replica_keeps_the_record(is_written_late: bool) -> bool {
    let mut cluster = cluster_with(6_701, 3, &[1], &[]);
    limit_the_scrub(&mut cluster);
    if !is_written_late {
        cluster.produce(VALUE);
    }
    fill(&mut cluster);

    cluster.reassign_all(TOPIC, Some(&[2]));
    if is_written_late {
        cluster.until("it leads", |it| it.leader(0, TOPIC, 0) == Some(2));
        cluster.advance(Span::seconds(1));
        cluster.produce(VALUE);
    }
    cluster.until("the copy is damaged", |cluster| damage(cluster, 2));
    assert!(!cluster.is_on(TOPIC, &[2]), "the move has ended before");
    // The journal may store the record again from memory while node 2 catches up.
    cluster.until("node 2 leads", |cluster| {
        let leads = cluster.leader(0, TOPIC, 0) == Some(2);
        if !leads {
            damage(cluster, 2);
        }
        leads
    });
    cluster.until("the move ends", |cluster| cluster.is_on(TOPIC, &[2]));

    has_value(&mut cluster, 2)
}

#[test]
fn a_move_to_a_single_replica_repairs_damage_that_arises_in_the_new_copy() {
    for is_written_late in [false, true] {
        assert!(
            single_replica_keeps_the_record(is_written_late),
            "{is_written_late}"
        );
    }
}

/// Removes a replica of a topic with 1.2 MB. For ten seconds another topic joins that move each
/// second. Returns the time until the first topic has moved.
fn scrub_time() -> Span {
    let mut cluster = cluster_with(6_702, 3, &[1, 2], ONE_IS_ENOUGH);
    let others = create_others(&mut cluster, 10, &[1, 2]);
    limit_the_scrub(&mut cluster);
    fill(&mut cluster);
    let began = cluster.net.now();

    cluster.reassign_all(TOPIC, Some(&[1]));
    for name in &others {
        cluster.advance(Span::seconds(1));
        if cluster.is_on(TOPIC, &[1]) {
            break;
        }
        cluster.reassign_all(name, Some(&[1]));
        let sets = [TOPIC, name].map(|topic| cluster.place(topic, 0).set);
        let has_joined = sets[0] == sets[1];
        assert!(has_joined || cluster.is_on(TOPIC, &[1]), "{name}");
    }
    cluster.until("the move ends", |cluster| cluster.is_on(TOPIC, &[1]));

    cluster.net.now().since(began)
}

#[test]
fn the_scrub_of_a_move_keeps_to_its_rate_and_resumes_when_topics_join() {
    let seconds = 1_200_000 / SCRUB_RATE;
    let expected = Span::seconds(seconds)..Span::seconds(seconds + 3);
    let time = scrub_time();
    assert!(expected.contains(&time), "{time:?}");
}

#[test]
fn the_scrub_of_a_move_ends_although_records_arrive_faster_than_its_rate() {
    let mut cluster = cluster_with(6_703, 3, &[1, 2], ONE_IS_ENOUGH);
    limit_the_scrub(&mut cluster);
    (0..15).for_each(|_| cluster.produce(&"x".repeat(30_000)));

    cluster.reassign_all(TOPIC, Some(&[1]));

    let has_moved = (0..600).any(|_| {
        cluster.produce(&"x".repeat(30_000));
        cluster.advance(Span::millis(100));
        cluster.is_on(TOPIC, &[1])
    });
    assert!(has_moved);
}
