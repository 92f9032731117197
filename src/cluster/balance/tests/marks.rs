//! Tests of moves to disks on which `log.retention.disk.percent` is set.

use super::balancer::{Controller, DEAD_DELAY};
use super::dead_nodes::DEAD;
use super::planner::{MIB, listed};
use crate::Replicas;
use crate::test_world::World;

/// These nodes with an even topic of 60 partitions, which have 10 MiB each.
fn even(nodes: u16) -> Controller {
    let mut world = World::new(nodes, 1);
    world.create("t", 60, Replicas::Factor(3), 2);
    Controller::of(world)
}

#[test]
fn a_new_node_gets_no_replica_that_does_not_fit_below_its_mark() {
    for (to_mark, replicas) in [(0, 0), (19, 0), (2_000, 43)] {
        let mut it = even(3);
        (it.bytes_to_mark, it.deletable_bytes) = (Some(to_mark * MIB), Some(2_000 * MIB));
        it.free_bytes = Some(3_000 * MIB);

        it.world.join(1, None);
        it.run(30);

        let found = it.replicas()[3];
        assert!((replicas..=replicas * 11 / 10).contains(&found), "{found}");
    }
}

#[test]
fn leaders_are_balanced_among_disks_at_their_marks() {
    let mut world = World::new(2, 1);
    world.create("t", 40, listed(&[&[1, 2][..]; 40]), 1);
    let mut it = Controller::of(world);
    it.bytes_to_mark = Some(0);

    assert!(it.run(400) > 0);
}

#[test]
fn a_node_is_emptied_onto_disks_at_their_marks_if_retention_can_make_the_space() {
    // Each of the other nodes lacks 150 MiB, and a plan takes half of the space.
    for (deletable, is_cordoned, left) in [(280, false, 0), (280, true, 0), (279, false, 45)] {
        let mut it = even(4);
        (it.free_bytes, it.bytes_to_mark) = (Some(20 * MIB), Some(0));
        it.deletable_bytes = Some(deletable * MIB);

        match is_cordoned {
            true => it.cordon(DEAD.0),
            false => it.world.fence(&[DEAD]),
        }
        it.run(DEAD_DELAY + 60);

        assert_eq!(it.replicas()[3], left, "{deletable} MiB");
    }
}
