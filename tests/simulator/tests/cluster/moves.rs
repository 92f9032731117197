//! Tests of reassignments that remove replicas.

use super::clients::Committer;
use super::reassignment::{Clients, reassignment_of};
use super::replicas::panic_message;
use super::scripted::TOPIC;
use super::snapshots::reconnect_behind_the_log;
use super::transactions::{self, Transactor, are_ended};
use super::{Cluster, Reply};
use simulator::broker::configs::{self, SET, edit_of};
use simulator::broker::{batch_of, create_topic_request, fetch_of, produce_of};
pub use simulator::cluster::moves::*;
use thalweg_base::plant::plant;
use thalweg_base::random::Random;
use thalweg_base::scale::scale_down;
use thalweg_base::{ByteCount, NodeId, ShardId, Span};
use thalweg_groups::OFFSETS_TOPIC;
use thalweg_runtime::sim::LinkSpeed;
use thalweg_txn::TRANSACTIONS_TOPIC;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;
use thalweg_wire::messages::*;

const NOT_LEADER: i16 = ErrorCode::NotLeaderOrFollower.code();

/// Returns a healthy cluster of this size, with two partitions of `TOPIC` on `replicas`.
pub fn cluster_with(
    seed: u64,
    size: usize,
    replicas: &[usize],
    configs: &[(&str, &str)],
) -> Cluster {
    let mut cluster = Cluster::down_of(seed, &vec![1; size]);
    cluster.journal.segment_bytes = ByteCount::kib(256);
    cluster.journal.chunk_bytes = ByteCount::kib(64);
    cluster.journal.reserve_bytes = cluster.journal.segment_bytes;
    for key in [
        "offsets.topic.num.partitions",
        "transaction.state.log.num.partitions",
    ] {
        cluster.broker_configs.push((key, "2".to_owned()));
    }
    (0..size).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    let ids: Vec<BrokerId> = brokers(replicas).into_iter().map(BrokerId).collect();
    let assignment = |index| {
        CreatableReplicaAssignment::default()
            .with_partition_index(index)
            .with_broker_ids(ids.clone())
    };
    let mut request = create_topic_request(TOPIC, -1, configs);
    request.topics[0].assignments = vec![assignment(0), assignment(1)];
    cluster.create(&request).expect("it is new");
    cluster.until_healthy();
    cluster
}

/// Waits for the end of a move under load. Asserts that exactly `nodes` have all records.
#[track_caller]
fn check_moved(cluster: &mut Cluster, clients: &mut Clients, nodes: &[usize]) {
    cluster.until("the move ends", |cluster| {
        clients.step(cluster);
        cluster.is_on(TOPIC, nodes)
    });
    clients.make_progress(cluster);
    cluster.until_healthy();
    clients.check_on(cluster, nodes);
    cluster.until("no former replica is left", |it| !it.has_former_replica());
    assert_eq!(cluster.first_reassignment(), None);
}

/// Moves a topic under load, and kills `victim` after `wait`.
fn check_kill(victim: usize, wait: Span, configs: &[(&str, &str)]) {
    let seed = 5_200 + victim as u64;
    let mut cluster = cluster_with(seed, 5, &[0, 1, 2], configs);
    let mut clients = Clients::new(seed);
    clients.make_progress(&mut cluster);

    cluster.reassign_all(TOPIC, Some(&[3, 4, 2]));
    clients.run_for(&mut cluster, wait);
    cluster.kill(victim);
    clients.run_for(&mut cluster, Span::millis(700));
    cluster.boot(victim);

    check_moved(&mut cluster, &mut clients, &[3, 4, 2]);
}

/// Node 0 is the controller, and the former leader.
#[test]
fn a_topic_moves_while_it_is_in_use_and_any_node_dies() {
    for victim in 0..5 {
        for wait in [0, 15, 60] {
            check_kill(victim, Span::millis(wait), &[]);
        }
    }
}

#[test]
fn a_relaxed_topic_moves_while_any_node_dies() {
    for victim in 0..5 {
        check_kill(victim, Span::millis(15), &[("flush.messages", "1000000")]);
    }
}

#[test]
fn a_replica_that_is_dropped_early_is_noticed() {
    let run = || {
        let mut cluster = cluster_with(5_210, 3, &[1], &[]);
        let mut clients = Clients::new(1);
        clients.make_progress(&mut cluster);
        cluster.net.cut(1, 2);
        cluster.reassign_all(TOPIC, Some(&[2]));
        cluster.advance(Span::millis(500));
        cluster.net.heal();
        cluster.until("the move ends", |cluster| cluster.is_on(TOPIC, &[2]));
        let stream = cluster.place(TOPIC, 0).stream;
        let found = cluster.on_disk(2, stream);
        assert!(found.len() >= 5, "records are lost: {found:?}");
    };
    run();

    let _planted = plant("a replica dropped early");
    let found = panic_message(run).unwrap_or_else(|| "it is not noticed".to_owned());

    assert!(found.contains("records are lost"), "{found}");
}

#[test]
fn a_throttled_move_is_listed_and_can_be_cancelled_or_redirected() {
    let mut cluster = cluster_with(5_211, 5, &[1, 0], &[]);
    cluster.fill(1, 200);
    cluster.throttle("10000");

    cluster.reassign_all(TOPIC, Some(&[2, 0]));
    cluster.advance(Span::seconds(2));
    let listed = cluster.first_reassignment();
    let cancel = reassignment_of(TOPIC, &[(0, &[])]).topics[0].clone();
    let partitions = vec![cancel.partitions[0].clone().with_replicas(None)];
    let request = AlterPartitionReassignmentsRequest::default()
        .with_topics(vec![cancel.with_partitions(partitions)]);
    let mut cancel = || cluster.call(0, &request, 1).responses[0].partitions[0].error_code;
    let codes = [cancel(), cancel()];

    let lists = [&[2, 0, 1][..], &[2], &[1]].map(brokers);
    assert_eq!(listed, Some(lists));
    assert_eq!(codes, [0, ErrorCode::NoReassignmentInProgress.code()]);
    assert_eq!(cluster.set_of(TOPIC, 0).nodes, [1, 0].map(NodeId));

    cluster.reassign_all(TOPIC, Some(&[3, 0]));
    cluster.advance(Span::seconds(1));
    cluster.reassign_all(TOPIC, Some(&[4]));
    cluster.throttle("100000000");
    cluster.until("the move ends", |cluster| cluster.is_on(TOPIC, &[4]));

    let stream = cluster.place(TOPIC, 0).stream;
    assert_eq!(cluster.on_disk(4, stream).len(), 200);
    cluster.until("no former replica is left", |it| !it.has_former_replica());
}

#[test]
fn a_cancellation_after_the_handover_moves_the_partitions_back() {
    let mut cluster = cluster_with(5_212, 5, &[1, 0], &[]);
    let mut clients = Clients::new(2);
    cluster.kill(4);
    cluster.reassign_all(TOPIC, Some(&[2, 4]));
    cluster.until("an added replica leads", |cluster| {
        clients.step(cluster);
        cluster.leader(0, TOPIC, 0) == Some(2)
    });
    clients.make_progress(&mut cluster);

    cluster.reassign_all(TOPIC, None);
    cluster.boot(4);

    check_moved(&mut cluster, &mut clients, &[1, 0]);
}

#[test]
fn a_moved_replica_frees_its_disk_space_without_a_restart_and_its_sets_are_deleted() {
    let mut cluster = cluster_with(5_213, 3, &[1], &[]);
    cluster.fill(1, 1_000);
    let used = |cluster: &mut Cluster| cluster.net.world(1).disk(ShardId::ZERO).used().0;
    let before = used(&mut cluster);

    cluster.move_all(TOPIC, &[2]);
    cluster.advance(Span::seconds(90));

    let after = used(&mut cluster);
    assert!(
        before > 10_000_000 && after < before / 3,
        "{before} -> {after}"
    );
    let known = cluster.metadata(1).expect("it is up");
    assert!(known.sets().all(|set| !set.is_reassigning()));
    assert!(known.sets().all(|set| set.nodes != [NodeId(1)]));
}

/// The old leader learns of the handover and of its removal at once, from a snapshot.
#[test]
fn requests_that_wait_on_a_removed_leader_are_answered() {
    scale_down(Some(true));
    let mut cluster = cluster_with(5_214, 3, &[1, 2], &[("min.insync.replicas", "1")]);
    cluster.fill(1, 2);
    cluster.isolate(1);
    let produce = produce_of(TOPIC, 0, -1, batch_of(b"late")).with_timeout_ms(600_000);
    let produce = cluster.send_request(1, &produce, 9).expect("it is up");
    let fetch = fetch_of(&[(TOPIC, 0, 2)], 25_000, 1);
    let fetch = cluster.send_request(1, &fetch, 11).expect("it is up");
    let start = cluster.net.now();

    cluster.move_all(TOPIC, &[2, 0]);
    cluster.net.reset(1, 2);
    reconnect_behind_the_log(&mut cluster, 1, 0);
    cluster.until("the replica is deleted", |it| !it.has_former_replica());
    // The responses take some time to arrive.
    cluster.advance(Span::millis(50));

    assert!(cluster.net.now().since(start) < Span::seconds(20));
    let (Reply::Received(produced), Reply::Received(fetched)) = (
        cluster.reply::<ProduceRequest>(produce),
        cluster.reply::<FetchRequest>(fetch),
    ) else {
        panic!("a request still waits");
    };
    assert_eq!(
        produced.responses[0].partition_responses[0].error_code,
        NOT_LEADER
    );
    assert_eq!(fetched.responses[0].partitions[0].error_code, NOT_LEADER);
}

/// The follower acknowledges nothing for the set that the partitions have left.
#[test]
fn a_move_that_keeps_the_leader_fails_no_waiting_produce() {
    let mut cluster = cluster_with(5_215, 4, &[0, 1, 3], &[]);
    // The quorum decides without node 3, while the record waits for it.
    cluster.net.world(3).pause(Span::millis(300));
    let request = produce_of(TOPIC, 0, -1, batch_of(b"one"));
    let sent = cluster.send_request(0, &request, 9).expect("it listens");
    cluster.advance(Span::millis(20));

    cluster.reassign_all(TOPIC, Some(&[0, 2, 3]));

    assert!(matches!(
        cluster.reply::<ProduceRequest>(sent),
        Reply::Pending
    ));
    let mut code = None;
    cluster.until("it is answered", |cluster| {
        if let Reply::Received(it) = cluster.reply::<ProduceRequest>(sent) {
            code = Some(it.responses[0].partition_responses[0].error_code);
        }
        code.is_some()
    });
    assert_eq!(code, Some(0));
}

#[test]
fn a_leader_with_old_metadata_commits_nothing_that_the_target_lacks() {
    let mut cluster = cluster_with(5_215, 5, &[1, 2, 3], &[]);
    let mut clients = Clients::new(3);
    clients.make_progress(&mut cluster);
    let slow = LinkSpeed {
        delay: Span::millis(600),
        ..LinkSpeed::default()
    };
    cluster.net.set_link(0, 1, slow);

    cluster.reassign_all(TOPIC, Some(&[2]));

    check_moved(&mut cluster, &mut clients, &[2]);
}

#[test]
fn a_replica_moves_away_and_back_while_its_node_runs_restarts_or_sleeps() {
    for (is_down_while_away, is_down_at_return) in [(false, false), (true, false), (true, true)] {
        let configs = [("min.insync.replicas", "1")];
        let mut cluster = cluster_with(5_216, 3, &[1, 0], &configs);
        let mut clients = Clients::new(4);
        clients.make_progress(&mut cluster);
        if is_down_while_away {
            cluster.kill(1);
        }
        cluster.move_all(TOPIC, &[0, 2]);
        clients.make_progress(&mut cluster);
        if is_down_while_away && !is_down_at_return {
            cluster.boot(1);
            check_moved(&mut cluster, &mut clients, &[0, 2]);
        }

        cluster.reassign_all(TOPIC, Some(&[1]));
        if is_down_at_return {
            cluster.boot(1);
        }

        check_moved(&mut cluster, &mut clients, &[1]);
        cluster.kill(1);
        cluster.boot(1);
        check_moved(&mut cluster, &mut clients, &[1]);
    }
}

#[test]
fn transactions_and_committed_offsets_survive_moves_of_their_topics_and_coordinators() {
    let mut cluster = cluster_with(5_218, 5, &[0, 1, 2], &[]);
    cluster.create_topic(0, transactions::TOPIC, transactions::PARTITIONS);
    let mut transactor = Transactor::new(Random::with_seed(5), true);
    let mut committer = Committer::new(TOPIC, "a-group", Random::with_seed(6));
    let mut work = |cluster: &mut Cluster| {
        let goals = (transactor.ended() + 3, committer.acked + 3);
        cluster.until("the clients make progress", |cluster| {
            transactor.step(cluster);
            committer.step(cluster);
            transactor.ended() >= goals.0 && committer.acked >= goals.1
        });
    };
    work(&mut cluster);

    for nodes in [&[3, 4][..], &[1], &[2, 0, 4]] {
        let topics = [transactions::TOPIC, OFFSETS_TOPIC, TRANSACTIONS_TOPIC];
        for topic in topics {
            cluster.reassign_all(topic, Some(nodes));
        }
        work(&mut cluster);
        cluster.until("all moves end", |it| {
            topics.iter().all(|topic| it.is_on(topic, nodes))
        });
        work(&mut cluster);
    }

    cluster.until("the last transaction ends", |cluster| {
        transactor.is_idle() || {
            transactor.step(cluster);
            false
        }
    });
    cluster.until("all markers are written", are_ended);
    assert!(!transactor.check(&mut cluster).is_empty());
    cluster.until_healthy();
    cluster.check_replicas();
}

/// Checks that a commit which fails as `change` gives its partition another set, and which is
/// committed in the new one, is also what the coordinator serves. The replicas are then `nodes`.
fn check_coordinator_agrees_with_its_log(change: impl Fn(&mut Cluster), nodes: &[usize]) {
    let mut cluster = cluster_with(5_219, 5, &[0], &[]);
    let mut committer = Committer::new(TOPIC, "a-group", Random::with_seed(7));
    committer.commit_up_to(&mut cluster, 1);
    cluster.move_all(OFFSETS_TOPIC, &[1, 2, 3]);
    cluster.advance(Span::millis(200));
    cluster.net.cut_one_way(2, 1);
    let commit = cluster
        .send_request(1, &commit_of(77), 7)
        .expect("it is up");
    cluster.advance(Span::millis(20));

    change(&mut cluster);
    cluster.advance(Span::millis(30));
    let Reply::Received(response) = cluster.reply::<OffsetCommitRequest>(commit) else {
        panic!("the commit still waits");
    };
    let code = response.topics[0].partitions[0].error_code;
    assert_eq!(code, ErrorCode::NotCoordinator.code());
    cluster.net.heal();
    cluster.until("the move ends", |it| it.is_on(OFFSETS_TOPIC, nodes));
    let served = committed_offset(&mut cluster);
    cluster.move_all(OFFSETS_TOPIC, &[4]);

    assert_eq!(served, committed_offset(&mut cluster));
}

#[test]
fn a_coordinator_that_keeps_its_partition_through_a_move_agrees_with_its_log() {
    let reassign = |cluster: &mut Cluster| cluster.reassign_all(OFFSETS_TOPIC, Some(&[1, 2, 4]));

    check_coordinator_agrees_with_its_log(reassign, &[1, 2, 4]);
}

#[test]
fn a_coordinator_agrees_with_its_log_after_a_change_of_the_min_isr() {
    let lower = |cluster: &mut Cluster| {
        let edits = [("min.insync.replicas", SET, Some("1"))];
        let request = edit_of(configs::TOPIC, OFFSETS_TOPIC, &edits);
        assert_eq!(cluster.call(0, &request, 1).responses[0].error_code, 0);
    };

    check_coordinator_agrees_with_its_log(lower, &[1, 2, 3]);
}

fn commit_of(offset: i64) -> OffsetCommitRequest {
    use offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(simulator::broker::name(TOPIC))
        .with_partitions(vec![partition]);
    OffsetCommitRequest::default()
        .with_group_id(GroupId(simulator::broker::text("a-group")))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic])
}

fn committed_offset(cluster: &mut Cluster) -> i64 {
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(simulator::broker::text("a-group")))
        .with_topics(None);
    let response = cluster.call_coordinator((0, "a-group"), &request, 5, |it| it.error_code);
    response.topics[0].partitions[0].committed_offset
}

#[test]
fn the_partitions_of_a_former_single_node_can_leave_it() {
    let mut cluster = Cluster::down(5_220, 1);
    cluster.boot_as(0, false);
    cluster.advance(Span::seconds(1));
    cluster.create_topic(0, TOPIC, 2);
    let mut clients = Clients::new(8);
    clients.make_progress(&mut cluster);
    cluster.kill(0);
    (0..3).for_each(|node| cluster.boot(node));
    cluster.until_healthy();

    cluster.reassign_all(TOPIC, Some(&[2, 1]));

    check_moved(&mut cluster, &mut clients, &[2, 1]);
    cluster.kill(0);
    clients.make_progress(&mut cluster);
    cluster.boot(0);
    check_moved(&mut cluster, &mut clients, &[2, 1]);
}
