//! Tests of dead nodes with replicas that cannot move, and of running nodes with offline storage.

use std::sync::Arc;

use super::balancer::{Controller, DEAD_DELAY};
use super::dead_nodes::DEAD;
use super::planner::listed;
use crate::test_world::World;
use crate::{Command, Findings, Registration, Replicas};
use thalweg_base::{NodeId, ShardId};

/// Five nodes with an even topic of three replicas, and one partition for each of `lists`.
fn with_partitions(lists: &[&[u16]]) -> Controller {
    let mut world = World::new(5, 1);
    world.create("t", 60, Replicas::Factor(3), 2);
    if !lists.is_empty() {
        world.create("u", lists.len() as u32, listed(lists), 1);
    }
    let mut it = Controller::of(world);
    it.settings.excluded.insert("u".to_owned());
    it
}

fn set_offline(it: &mut Controller, node: NodeId, is_offline: bool) {
    let mut facts = Registration::clone(it.world.metadata.member(node).expect("it is known"));
    facts.troubled = Vec::from_iter(is_offline.then_some(ShardId::ZERO));
    let (facts, found) = (Arc::new(facts), Findings::default());
    it.world.apply(&Command::EnrollNode { node, facts, found });
}

#[test]
fn a_replica_that_cannot_move_stays_and_holds_back_no_other() {
    for (list, reason) in [
        (&[4][..], "the last copy"),
        (&[1, 2, 3, 4, 5], "no other node can take"),
    ] {
        let mut it = with_partitions(&[list]);

        it.world.fence(&[DEAD]);
        it.run(DEAD_DELAY + 30);

        assert_eq!((it.replicas()[3], it.dead()), (1, vec![4]), "{reason}");
        assert_eq!((it.moving(), it.rate()), (0, None), "{reason}");
        let text = it.status().text;
        assert!(
            text.contains("not fully") && text.contains(reason),
            "{text}"
        );
    }
}

#[test]
fn a_node_without_a_replica_that_can_move_is_not_listed_as_dead() {
    let mut world = World::new(4, 1);
    world.create("t", 4, Replicas::Factor(4), 2);
    let mut it = Controller::of(world);

    it.world.fence(&[DEAD]);

    assert_eq!((it.run(2 * DEAD_DELAY), it.dead()), (0, vec![]));
    assert!(it.status().text.contains("no other node can take"));
}

#[test]
fn the_remaining_replicas_hold_back_no_later_replacement_and_move_to_a_new_node() {
    let mut it = with_partitions(&[&[5], &[1, 2, 3, 4, 5]]);
    it.world.fence(&[DEAD]);
    it.run(DEAD_DELAY + 30);
    assert_eq!(it.replicas()[3], 1);

    it.world.join(1, None);
    it.run(30);
    it.world.fence(&[NodeId(5)]);
    it.run(DEAD_DELAY + 30);

    assert_eq!(it.dead(), [4, 5]);
    assert_eq!(it.replicas()[3..5], [0, 2]);
}

#[test]
fn a_node_with_offline_storage_is_replaced_after_the_delay_but_keeps_its_only_copies() {
    let mut it = with_partitions(&[&[4]]);
    set_offline(&mut it, DEAD, true);

    assert_eq!(it.run(DEAD_DELAY - 10), 0);
    assert!(it.status().text.contains("Unless node 4 recovers"));
    it.run(40);
    assert_eq!((it.replicas()[3], it.moving()), (1, 0));

    set_offline(&mut it, DEAD, false);
    it.run(1);
    assert!(it.dead().is_empty());
}

#[test]
fn offline_storage_holds_back_the_replacement_of_a_running_node_and_not_of_a_stopped_one() {
    let mut it = with_partitions(&[]);
    set_offline(&mut it, DEAD, true);
    set_offline(&mut it, NodeId(5), true);
    assert_eq!((it.run(2 * DEAD_DELAY), it.dead()), (0, vec![]));

    it.world.fence(&[DEAD]);
    it.run(DEAD_DELAY + 30);

    assert_eq!(it.dead(), [4]);
}
