//! Tests of nodes that join, change their address or are removed, and of the choice of voters.

use super::clients::Committer;
use super::elastic::Joiner;
use super::scripted::TOPIC;
use super::{Cluster, Reply};
use simulator::broker::{create_topic_request, text};
pub use simulator::cluster::roster::*;
use thalweg_base::liveness::REJECTED_MAX;
use thalweg_base::plant::plant;
use thalweg_base::random::Random;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_cluster::quorum::Change;
use thalweg_groups::OFFSETS_TOPIC;
use thalweg_runtime::sim::logged;
use thalweg_shard::JoinProgress;
use thalweg_shard::testing::EXIT_REMOVED;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::*;

const MACHINES: usize = 7;

/// Returns a healthy cluster of `nodes` nodes with two shards each, and further empty machines.
fn formed(seed: u64, nodes: usize) -> Cluster {
    let mut cluster = Cluster::elastic(seed, &[2; MACHINES], nodes);
    (0..nodes).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    // Other shards learn of the voters with the next tick.
    cluster.advance(Span::millis(200));
    cluster
}

#[test]
fn nodes_join_without_a_restart_of_the_others_and_restart_without_a_list() {
    let mut cluster = formed(601, 3);

    cluster.join_next();
    cluster.join_next();
    cluster.until_voters(0, &[0, 1, 2, 3, 4]);
    cluster.create_assigned(&[0, 3, 4]);
    cluster.produce("one");
    (0..5).for_each(|node| cluster.kill(node));
    (0..5).for_each(|node| cluster.boot(node));

    cluster.until_healthy();
    let stream = cluster.place(TOPIC, 0).stream;
    assert_eq!(cluster.values_on_disk(4, stream), [b"one"]);
}

#[test]
fn machines_that_join_at_once_through_different_nodes_get_different_ids() {
    let mut cluster = formed(602, 3);
    let mut joiners = [3, 4, 5].map(|machine| (Joiner::new(&cluster, machine, None), None));

    cluster.until("all are admitted", |cluster| {
        for (seed, (joiner, id)) in joiners.iter_mut().enumerate() {
            if id.is_none()
                && let Some(JoinProgress::Admitted(node)) = joiner.poll(cluster, seed)
            {
                *id = Some(node.0);
            }
        }
        joiners.iter().all(|(_, id)| id.is_some())
    });

    let mut ids = joiners.map(|(_, id)| id);
    ids.sort_unstable();
    assert_eq!(ids, [3, 4, 5].map(Some));
}

#[test]
fn a_joined_node_founds_no_cluster_and_is_found_although_it_knows_no_node() {
    let mut cluster = formed(603, 3);
    assert_eq!(
        cluster.request_id(3, None),
        JoinProgress::Admitted(NodeId(3))
    );
    cluster.deployment.introduced.clear();
    cluster.nodes = 4;
    (0..3).for_each(|node| cluster.kill(node));

    cluster.boot(3);
    cluster.advance(Span::seconds(5));

    assert!(cluster.quorum_of(3).is_none());
    (0..3).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
}

#[test]
fn a_cluster_of_one_gets_the_defaults_and_internal_replicas_of_three_as_nodes_join() {
    let mut cluster = formed(604, 1);
    cluster.create_topic(0, TOPIC, 1);
    let mut committer = Committer::new(TOPIC, "group", Random::with_seed(1));
    let mut commit = |cluster: &mut Cluster| {
        let before = committer.acked;
        cluster.until("a group commits", |cluster| {
            committer.step(cluster);
            committer.acked > before
        });
    };
    commit(&mut cluster);

    cluster.join_next();
    cluster.join_next();
    cluster.until_healthy();
    cluster.until("the joins are complete", |cluster| {
        cluster.metadata(0).is_some_and(|it| it.roster().is_empty())
    });
    cluster.until_healthy();
    cluster.create_topic(0, "later", 1);

    for topic in [OFFSETS_TOPIC, "later"] {
        let set = cluster.place(topic, 0).set.expect("it is replicated");
        let set = cluster
            .metadata(0)
            .and_then(|it| it.set(set))
            .expect("a set");
        assert_eq!((set.nodes.len(), set.min_isr()), (3, 2), "{topic}");
    }
    cluster.kill(0);
    commit(&mut cluster);
}

#[test]
fn any_node_returns_under_a_new_address_without_a_restart_of_the_others() {
    let mut cluster = formed(605, 3);
    cluster.create_topic(0, TOPIC, 4);

    for node in [2, 0, 1, 2] {
        cluster.move_node(node);
        cluster.until_settled();
        cluster.produce("value");
    }

    cluster.check_everywhere(&["value"; 4]);
}

#[test]
fn two_nodes_that_move_at_once_find_each_other_through_the_third() {
    let mut cluster = formed(606, 3);
    cluster.create_topic(0, TOPIC, 4);

    cluster.move_node(0);
    cluster.move_node(2);
    cluster.until_settled();

    cluster.kill(1);
    cluster.produce("the two are a majority");
}

#[test]
fn two_nodes_that_move_at_once_find_each_other_through_a_third_with_an_empty_disk() {
    let mut cluster = formed(606, 3);
    cluster.create_topic(0, TOPIC, 1);
    cluster.produce("one");
    (0..3).for_each(|node| cluster.kill(node));

    cluster.wipe(1);
    cluster.readdress(0);
    cluster.readdress(2);
    (0..3).for_each(|node| cluster.boot(node));

    cluster.until_settled();
    cluster.check_everywhere(&["one"]);
}

#[test]
fn an_empty_machine_replaces_a_node_under_a_new_address() {
    let mut cluster = formed(607, 3);
    cluster.create_topic(0, TOPIC, 1);
    cluster.produce("one");
    cluster.kill(2);
    cluster.wipe(2);
    cluster.readdress(2);

    assert_eq!(
        cluster.request_id(2, Some(2)),
        JoinProgress::Admitted(NodeId(2))
    );
    cluster.boot(2);

    cluster.until_settled();
    cluster.check_everywhere(&["one"]);
}

#[test]
fn a_node_with_a_new_address_finds_a_controller_that_has_joined_in_its_absence() {
    for is_wiped in [false, true] {
        let mut cluster = formed(640, 3);
        cluster.kill(0);
        cluster.join_next();
        cluster.until_voters(3, &[1, 2, 3]);
        cluster.until("the new node is the controller", |cluster| {
            for node in [1, 2] {
                let shard = cluster.net.world(node).machine_mut(ShardId::ZERO);
                let quorum = shard.and_then(|it| it.parts_mut().controller?.quorum());
                if let Some(quorum) = quorum.filter(|it| it.leads()) {
                    quorum.hand_over(NodeId(3));
                }
            }
            cluster.quorum_of(3).is_some_and(|it| it.leads())
        });
        if is_wiped {
            cluster.wipe(0);
        }

        cluster.readdress(0);
        cluster.boot(0);

        cluster.until_settled();
    }
}

#[test]
fn a_copy_at_another_address_exits_and_never_replaces_its_running_node() {
    const COPY: usize = 3;
    for node in 0..3 {
        let mut cluster = Cluster::elastic(608, &[1; 4], 3);
        (0..3).for_each(|node| cluster.boot(node));
        cluster.until_healthy();
        let member = |it: &mut Cluster| it.metadata(0)?.member(NodeId(node as u16)).cloned();
        let before = member(&mut cluster);
        *cluster.net.world(COPY).disk(ShardId::ZERO) = cluster.snapshot_disk(node);
        cluster.may_exit.push(COPY);

        cluster.boot_at(COPY, node, true).expect("a copy opens");
        cluster.advance(Span(2 * REJECTED_MAX.0));

        assert!(cluster.exit_codes.contains_key(&COPY), "node {node}");
        assert_eq!(member(&mut cluster), before);
    }
}

#[test]
fn a_node_with_replicas_is_not_unregistered() {
    let mut cluster = formed(609, 3);
    cluster.create_assigned(&[0, 2]);

    let (code, message) = cluster.unregister(1, 2);

    assert_eq!(code, ErrorCode::InvalidRequest.code());
    assert!(message.contains("replicas of a-topic-0"), "{message}");
    let unknown = cluster.unregister(1, 5).0;
    assert_eq!(unknown, ErrorCode::BrokerIdNotRegistered.code());
    assert_eq!(cluster.voters(0), [0, 1, 2]);
}

/// Removes the controller, through itself. Returns whether the rest then survives a failure.
fn survives_removal_of_controller() -> bool {
    let mut cluster = formed(610, 4);
    let removed = cluster.controller_node();

    assert_eq!(cluster.unregister(removed, removed).0, 0);

    cluster.advance(Span::seconds(3));
    assert_eq!(cluster.exit_codes.get(&removed), Some(&EXIT_REMOVED));
    let voters = cluster
        .voters((removed + 1) % 4)
        .into_iter()
        .map(usize::from);
    let rest: Vec<usize> = voters.filter(|node| *node != removed).collect();
    cluster.kill(rest[0]);
    cluster.advance(Span::seconds(3));
    let request = create_topic_request(TOPIC, 1, &[]);
    let response = cluster.call_within(Span::seconds(5), rest[1], &request, 7);
    response.is_some_and(|it| it.topics[0].error_code == 0)
}

#[test]
fn a_removed_controller_hands_over_and_a_learner_gets_its_vote() {
    assert!(survives_removal_of_controller());

    let _planted = plant("a removed node votes");
    assert!(!survives_removal_of_controller());
}

#[test]
fn a_node_that_was_removed_while_down_is_refused_by_name_and_exits() {
    for node in [0, 3] {
        let mut cluster = formed(611, 4);
        cluster.kill(node);
        assert_eq!(cluster.unregister(1, node).0, 0);
        cluster.advance(Span::seconds(1));

        let lines = logged(|| {
            cluster.boot(node);
            cluster.until("it exits", |cluster| !cluster.is_up(node));
        });

        for words in [
            "is refused: it was removed",
            "was removed from the cluster, so",
        ] {
            let words = format!("node {node} {words}");
            assert!(lines.iter().any(|it| it.contains(&words)), "{lines:#?}");
        }
        let quorum = cluster.quorum_of(1).expect("it is up");
        assert!(!quorum.voters().contains(NodeId(node as u16)));
        let replicas = quorum.metadata().sets().flat_map(|set| &set.nodes);
        assert_eq!(replicas.filter(|it| usize::from(it.0) == node).count(), 0);
        let again = cluster.request_id(4, Some(node));
        assert_eq!(again, JoinProgress::Admitted(NodeId(node as u16)));
    }
}

/// Removes a running voter while another is down. Returns whether the quorum still commits.
fn commits_during_removal_beside_a_dead_voter() -> bool {
    let mut cluster = formed(612, 3);
    let leader = cluster.controller_node();
    let [removed, dead] = [1, 2].map(|step| (leader + step) % 3);
    cluster.may_exit.push(removed);
    cluster.kill(dead);
    cluster.advance(Span::seconds(2));
    let sent = cluster.send_request(leader, &unregistration(removed), 0);
    cluster.advance(Span::seconds(3));
    if cluster.quorum_of(leader).is_some_and(|it| !it.leads()) {
        return false;
    }
    cluster.boot(dead);
    cluster.advance(Span::seconds(3));
    let reply = cluster.reply::<UnregisterBrokerRequest>(sent.expect("it listens"));
    matches!(reply, Reply::Received(response) if response.error_code == 0)
}

#[test]
fn a_removal_waits_while_it_would_cost_the_majority() {
    assert!(commits_during_removal_beside_a_dead_voter());
}

#[test]
fn five_of_seven_nodes_vote_and_a_learner_replaces_a_dead_voter() {
    let mut cluster = formed(613, 7);
    cluster.advance(Span::seconds(2));
    let voters = cluster.voters(0);
    assert_eq!(voters.len(), 5);

    for dead in &voters[2..] {
        cluster.kill(usize::from(*dead));
        cluster.advance(Span::seconds(5));
    }

    let at = usize::from(voters[0]);
    let left = cluster.voters(at);
    assert!(left.len() == 5 && !left.contains(&voters[2]), "{left:?}");
    cluster.create_topic(at, TOPIC, 1);
}

#[test]
fn seven_voters_of_an_earlier_release_stay_voters() {
    let mut cluster = Cluster::down_of(614, &[1; 7]);
    (0..7).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    // An earlier release gave a vote to every node.
    for node in (0..7).map(NodeId) {
        cluster.until("the node votes", |cluster| {
            let controller = cluster.controller_node();
            let shard = cluster.net.world(controller).machine_mut(ShardId::ZERO);
            let quorum = shard.and_then(|it| it.parts_mut().controller?.quorum());
            let quorum = quorum.expect("it is up");
            let votes = quorum.voters().voters.contains(&node);
            if !votes && !quorum.is_changing_voters() {
                quorum.change_voters(Change::Voter(node));
            }
            votes && !quorum.is_changing_voters()
        });
    }
    cluster.until_voters(0, &[0, 1, 2, 3, 4, 5, 6]);

    for node in 0..7 {
        cluster.kill(node);
        cluster.boot(node);
        cluster.until_healthy();
    }

    assert_eq!(cluster.voters(0).len(), 7);
    assert!(cluster.metadata(0).is_some_and(|it| it.roster().is_empty()));
}

#[test]
fn a_removed_vote_goes_to_a_learner_and_returns_only_on_request() {
    let mut cluster = formed(615, 4);
    let voter = usize::from(cluster.voters(0)[1]);
    let remove = RemoveRaftVoterRequest::default().with_voter_id(broker(voter));
    let remove = remove.with_cluster_id(None);
    let add = AddRaftVoterRequest::default().with_voter_id(broker(voter));
    let foreign = add.clone().with_cluster_id(Some(text("another")));
    let add = add.with_cluster_id(None);

    assert_eq!(cluster.call(0, &remove, 0).error_code, 0);
    cluster.join_next();
    cluster.advance(Span::seconds(3));

    let voters = cluster.voters(0);
    assert!(voters.len() == 3 && !voters.contains(&(voter as u16)));
    let codes = [
        cluster.call(0, &remove, 0).error_code,
        cluster.call(0, &foreign, 0).error_code,
        cluster.call(0, &add, 0).error_code,
        cluster.call(0, &add, 0).error_code,
    ];
    let expected = [
        ErrorCode::VoterNotFound,
        ErrorCode::InconsistentClusterId,
        ErrorCode::None,
        ErrorCode::DuplicateVoter,
    ];
    assert_eq!(codes, expected.map(ErrorCode::code));
    cluster.until_voters(0, &[0, 1, 2, 3, 4]);
}

#[test]
fn the_only_voter_and_founder_is_removed_after_another_node_votes() {
    let mut cluster = formed(616, 2);

    assert_eq!(cluster.unregister(1, 0).0, 0);

    assert_eq!(cluster.voters(1), [1]);
    cluster.kill(1);
    cluster.boot(1);
    cluster.advance(Span::seconds(2));
    cluster.create_topic(1, TOPIC, 1);
    cluster.produce("one");
}

#[test]
fn the_last_node_of_a_cluster_does_not_start_without_its_peer_port() {
    let mut cluster = formed(617, 2);
    assert_eq!(cluster.unregister(1, 0).0, 0);
    cluster.create_topic(1, TOPIC, 1);
    // After a snapshot, the Raft log no longer names the other node.
    for number in 0..1_000 {
        cluster.create_topic(1, &format!("{number:0>200}"), 1);
    }
    cluster.kill(1);

    let refused = cluster.boot_at(1, 1, false);

    let message = refused.expect_err("it has replica sets").to_string();
    assert!(message.contains("--peer-address node-1:9192"), "{message}");
    cluster.boot(1);
    cluster.advance(Span::seconds(2));
    cluster.produce("one");
}
