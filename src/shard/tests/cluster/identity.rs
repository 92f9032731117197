//! Which process is a node: one that forgets that it has others, and a copy of its data directory.

use super::scripted::{TOPIC, with_topic};
use super::{Cluster, ELSEWHERE, NODES};
use crate::base::plant::plant;
use crate::base::{NodeId, ShardId, Span};
use crate::runtime::sim::logged;
use crate::shard::ShardError;
use crate::shard::peers::claim::REFUSED_MAX;

impl Cluster {
    fn process(&mut self, node: usize) -> Option<u64> {
        let known = self.metadata((node + 1) % NODES)?;
        let member = known.member(NodeId(node as u16))?;
        known
            .is_there(NodeId(node as u16))
            .then_some(member.process)
    }

    /// A process on what the node's disk has now, on another machine.
    fn start_copy(&mut self, node: usize) {
        let copy = self.disk_now(node);
        *self.net.world(ELSEWHERE).disk(ShardId::ZERO) = copy;
        let started = self.boot_at(ELSEWHERE, node, true);
        started.expect("a copy opens like the directory itself");
    }
}

#[test]
fn a_node_of_a_cluster_does_not_start_alone_and_loses_nothing_by_the_attempt() {
    let (mut cluster, _) = with_topic(101);
    cluster.produce("one");
    for node in 0..NODES {
        cluster.kill(node);

        let refused = cluster.boot_at(node, node, false);

        let words = refused.expect_err("it is one of several").to_string();
        let missing = "--peers 0@node-0:9192,1@node-1:9192,2@node-2:9192";
        assert!(words.contains(missing), "{words}");
        cluster.boot(node);
        cluster.until_whole();
    }
    cluster.check_everywhere(&["one"]);
}

/// As an earlier version let it.
#[test]
fn a_node_that_was_alone_since_goes_on_alone_and_does_not_bring_that_into_the_cluster() {
    let (mut cluster, _) = with_topic(102);
    cluster.kill(0);
    let bug = plant("a node of several starts alone");
    cluster.boot_as(0, false);
    cluster.pass(Span::seconds(1));
    drop(bug);
    cluster.create_topic(0, "alone", 1);
    cluster.kill(0);

    let refused = cluster.boot_at(0, 0, true);

    assert!(matches!(refused, Err(ShardError::Strayed)), "{refused:?}");
    cluster.boot_as(0, false);
    cluster.pass(Span::seconds(1));
    let known = cluster.metadata(0).expect("it is up");
    assert!(known.topic("alone").is_some());
    cluster.kill(0);
    cluster.wipe(0);
    cluster.boot(0);
    cluster.until_whole();
}

/// Somebody has tried it, and has thought better of it.
#[test]
fn a_node_that_no_other_has_joined_may_be_alone_again_and_begin_a_cluster_later() {
    let mut cluster = Cluster::down(103, 1);
    cluster.boot_as(1, false);
    cluster.pass(Span::seconds(1));
    cluster.create_topic(1, "first", 1);
    for is_one in [true, false, true, false] {
        cluster.kill(1);
        cluster.boot_as(1, is_one);
        cluster.until("it serves", |cluster| {
            cluster.leader(1, "first", 0) == Some(1)
        });
        cluster.pass(Span::seconds(1));
    }
    cluster.create_topic(1, TOPIC, 1);
    cluster.kill(1);

    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_whole();

    for topic in ["first", TOPIC] {
        assert_eq!(cluster.leader(0, topic, 0), Some(1), "{topic}");
    }
}

/// Starts a copy of the node beside it. True if the node keeps its place until the copy ends, or
/// has tried for long.
fn stays_beside_its_copy(node: usize) -> bool {
    let (mut cluster, _) = with_topic(104);
    cluster.produce("one");
    while cluster.quorum_leader() == node {
        // It would not put itself out.
        cluster.kill(node);
        cluster.boot(node);
        cluster.until_whole();
    }
    cluster.may_end.push(ELSEWHERE);
    let owner = cluster.process(node);
    cluster.start_copy(node);
    for step in 0..2 * REFUSED_MAX.0 / Span::millis(50).0 {
        if step % 16 == 7 {
            // As happens, and the copy may be the first to dial.
            let other = (node + 1 + step as usize / 16 % 2) % NODES;
            cluster.net.reset(node, other);
        }
        cluster.pass(Span::millis(50));
        if cluster.process(node) != owner {
            return false;
        }
    }
    // Nobody dials the last one's copy, which dials nobody.
    let has_ended = cluster.ended.contains_key(&ELSEWHERE);
    assert_eq!(has_ended, node + 1 < NODES);
    cluster.until_whole();
    cluster.produce("two");
    cluster.check_everywhere(&["one", "two"]);
    true
}

#[test]
fn a_copy_of_a_data_directory_never_takes_the_place_of_a_node_that_lives() {
    let bug = plant("any process is the node");
    assert!(!stays_beside_its_copy(0), "the story is too tame");
    drop(bug);

    for node in 0..NODES {
        assert!(stays_beside_its_copy(node), "node {node} was put out");
    }
}

#[test]
fn a_copy_that_runs_beside_its_node_is_logged() {
    let (mut cluster, _) = with_topic(104);
    cluster.may_end.push(ELSEWHERE);

    let lines = logged(|| {
        cluster.start_copy(0);
        cluster.pass(REFUSED_MAX);
    });

    let is_reported = |line: &String| line.contains("a second process wants to be this node");
    assert!(lines.iter().any(is_reported), "{lines:?}");
}

/// It knows neither of the two, and may hear the copy first.
#[test]
fn a_node_that_has_just_started_takes_no_copy_for_the_node_either() {
    for other in [1, 2] {
        let (mut cluster, _) = with_topic(105);
        cluster.may_end.push(ELSEWHERE);
        let owner = cluster.process(0);
        cluster.start_copy(0);
        cluster.pass(Span::seconds(1));

        cluster.kill(other);
        cluster.boot(other);
        cluster.until_whole();

        assert_eq!(cluster.process(0), owner);
        cluster.pass(Span(2 * REFUSED_MAX.0));
        assert!(
            cluster.ended.contains_key(&ELSEWHERE),
            "the copy still tries"
        );
        assert_eq!(cluster.process(0), owner);
    }
}
