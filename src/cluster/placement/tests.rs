use super::*;
use crate::test_world::{World, kind};
use crate::timeouts::Timeouts;
use crate::{Command, snapshot};
use thalweg_base::{Span, Ticks};

/// Counts a topic's partitions per node, in the role that `nodes_of` selects.
fn counts(world: &World, topic: &str, nodes_of: impl Fn(&ReplicaSet) -> Vec<NodeId>) -> Vec<u32> {
    let mut counts = vec![0; world.metadata.nodes().len()];
    let found = world.metadata.topic(topic).expect("it exists");
    for partition in 0..found.partition_count() {
        for node in nodes_of(&world.set(topic, partition)) {
            counts[usize::from(node.0) - 1] += 1;
        }
    }
    counts
}

fn leaders(set: &ReplicaSet) -> Vec<NodeId> {
    set.leader.into_iter().collect()
}

/// Creates a topic while node 4 is fenced, then restarts the node.
fn after_a_restart(nodes: u16, shards: u16) -> World {
    let mut world = World::new(nodes, shards);
    world.fence(&[NodeId(4)]);
    world.create("meanwhile", 1, Replicas::Factor(3), 2);
    world.start(NodeId(4));
    world
}

#[test]
fn sets_made_while_a_node_was_away_do_not_skew_later_topics() {
    for (nodes, shards) in [(4, 1), (5, 2), (7, 1), (7, 3), (12, 8)] {
        let mut world = after_a_restart(nodes, shards);

        world.create("t", u32::from(nodes) * 96, Replicas::Factor(3), 2);

        let held = counts(&world, "t", |set| set.nodes.clone());
        let nodes = usize::from(nodes);
        assert_eq!(counts(&world, "t", leaders), vec![96; nodes], "{shards}");
        assert_eq!(held, vec![3 * 96; nodes], "{shards}");
    }
}

#[test]
fn the_load_of_a_dead_node_spreads_over_several_others() {
    let narrow = [(3, 1, 2), (3, 2, 2), (3, 32, 2), (7, 1, 4), (7, 6, 2)];
    for (nodes, shards, successors) in narrow.into_iter().chain([(7, 6, 6)]) {
        if successors == 6 {
            crate::test_world::widen_topics();
        }
        let mut world = World::new(nodes, shards);
        world.create("t", u32::from(nodes) * 24, Replicas::Factor(3), 2);

        world.fence(&[NodeId(1)]);

        let mut gains = counts(&world, "t", leaders);
        gains.retain(|led| *led > 24);
        let expected = vec![24 + 24 / successors; successors as usize];
        assert_eq!(gains, expected, "{nodes} nodes of {shards} shards");
    }
}

#[test]
fn a_set_is_deleted_when_two_sweeps_find_it_unused_and_unusual() {
    let mut world = after_a_restart(5, 1);
    let (replicas, usual) = (Replicas::Factor(3), [(3, kind(2))]);
    let kind = kind(2);
    world.apply(&Command::PrepareSets { replicas, kind });
    let used = world.set("meanwhile", 0);
    let unused = world.metadata.unused_sets(&usual);
    let mut timeouts = Timeouts::default();
    let mut at = |time| timeouts.sweep(&world.metadata, &usual, Ticks(0) + Span::seconds(time));

    let (early, due) = ([at(0), at(29)], at(30));
    world.apply(&due.expect("some sets are unused"));

    assert_eq!(early, [None, None]);
    let known = &world.metadata;
    assert!(unused.iter().all(|set| known.set(*set).is_none()));
    let mut left = BTreeSet::from_iter(known.current_layout(3).expect("there are five nodes"));
    left.insert(used.replicas().collect());
    assert_eq!(known.sets().count(), left.len());
    let copy = snapshot::from_bytes(&snapshot::to_bytes(known));
    assert_eq!(copy.as_ref(), Ok(known));
    let sets = vec![used.id];
    let refused = known.decide(&Command::DeleteSets { sets });
    assert_eq!(refused, Err(Refusal::Unchanged));
}

/// Creates a cluster in which node `n` is in the rack `n % racks`.
fn in_racks(nodes: u16, shards: u16, racks: u16) -> World {
    let mut world = World::new(nodes, shards);
    for node in (1..=nodes).map(NodeId) {
        world.fence(&[node]);
        world.start_with(node, |it| it.rack = Some((node.0 % racks).to_string()));
    }
    world
}

#[test]
fn a_small_topic_is_spread_evenly_whichever_node_started_last() {
    for (shards, last) in [1, 2]
        .into_iter()
        .flat_map(|it| (0..=4).map(move |last| (it, last)))
    {
        let mut world = in_racks(4, shards, 2);
        if last > 0 {
            world.fence(&[NodeId(last)]);
            let (replicas, kind) = (Replicas::Factor(2), kind(1));
            world.apply(&Command::PrepareSets { replicas, kind });
            world.start_with(NodeId(last), |it| it.rack = Some((last % 2).to_string()));
        }

        world.create("t", 8, Replicas::Factor(2), 1);

        let held = counts(&world, "t", |set| set.nodes.clone());
        assert_eq!(held, [4; 4], "{shards} shards, node {last}");
    }
}

fn racks_of(set: &ReplicaSet, racks: u16) -> usize {
    BTreeSet::from_iter(set.nodes.iter().map(|node| node.0 % racks)).len()
}

#[test]
fn sets_made_while_a_rack_was_down_get_no_partitions_after_it_has_returned() {
    let mut world = in_racks(6, 2, 3);
    let rack = [NodeId(3), NodeId(6)];
    world.fence(&rack);
    world.create("meanwhile", 8, Replicas::Factor(3), 2);
    for node in rack {
        world.start_with(node, |it| it.rack = Some("0".to_owned()));
    }

    world.create("t", 48, Replicas::Factor(3), 2);

    assert!((0..8).all(|it| racks_of(&world.set("meanwhile", it), 3) == 2));
    assert!((0..48).all(|it| racks_of(&world.set("t", it), 3) == 3));
    assert_eq!(counts(&world, "t", leaders), [8; 6]);
}

#[test]
fn a_cluster_of_350_nodes_has_two_sets_per_shard_and_spreads_a_dead_nodes_load() {
    let mut world = in_racks(350, 8, 7);
    world.create("t", 350 * 8, Replicas::Factor(3), 2);
    assert_eq!(counts(&world, "t", leaders), [8; 350]);

    world.fence(&[NodeId(1)]);

    assert_eq!(world.metadata.sets().count(), 2 * 350 * 8);
    assert!(world.metadata.sets().all(|set| racks_of(set, 7) == 3));
    assert_eq!(counts(&world, "t", leaders).into_iter().max(), Some(12));
    let held = counts(&world, "t", |set| set.nodes.clone());
    // The nodes differ from the mean by one set, which has four partitions.
    assert!(held.iter().all(|it| (20..=28).contains(it)), "{held:?}");
}

/// Replaces the disk of a node, which loses the partitions that only it had.
fn replace_disk(world: &mut World, node: NodeId) {
    world.fence(&[node]);
    world.start_with(node, |facts| facts.journals = vec![facts.process << 8]);
}

#[test]
fn a_new_topic_gets_a_leader_although_the_set_of_its_replicas_is_lost() {
    for replicas in [Replicas::Listed(vec![vec![NodeId(1)]]), Replicas::Factor(1)] {
        let mut world = World::new(1, 1);
        world.create("old", 1, replicas.clone(), 1);
        replace_disk(&mut world, NodeId(1));

        world.create("new", 1, replicas, 1);

        assert!(world.set("old", 0).is_lost());
        assert_eq!(world.set("new", 0).leader, Some(NodeId(1)));
    }
}

#[test]
fn new_partitions_and_moves_enter_no_set_that_waits_for_its_election() {
    let [a, b] = [NodeId(1), NodeId(2)];
    let (mut world, replicas) = (World::new(2, 1), Replicas::Listed(vec![vec![a, b]]));
    world.create("old", 1, replicas.clone(), 1);
    world.create("moved", 1, Replicas::Listed(vec![vec![b]]), 1);
    [b, a].into_iter().for_each(|node| world.fence(&[node]));
    let grow = Command::CreatePartitions {
        id: world.id("old"),
        total: 2,
        placement: Placement::Replicated {
            replicas,
            kind: kind(1),
        },
    };
    let while_all_are_down = world.metadata.decide(&grow);
    world.start(b);

    world.apply(
        &world
            .metadata
            .missing_sets(&grow)
            .expect("the set has no leader"),
    );
    world.apply(&grow);
    world.apply(&Command::Reassign {
        id: world.id("moved"),
        first: 0,
        replicas: vec![Some(vec![a, b])],
        kind: kind(1),
    });

    assert!(matches!(
        while_all_are_down,
        Err(Refusal::InvalidReplicas { .. })
    ));
    let sets = [("old", 0), ("old", 1), ("moved", 0)].map(|it| world.set(it.0, it.1).leader);
    assert_eq!(sets, [None, Some(b), Some(b)]);
}

#[test]
fn the_set_that_replaces_a_lost_one_of_the_layout_is_prepared_once_and_kept() {
    let mut world = World::new(1, 1);
    world.create("old", 1, Replicas::Factor(1), 1);
    replace_disk(&mut world, NodeId(1));
    let prepare = Command::PrepareSets {
        replicas: Replicas::Factor(1),
        kind: kind(1),
    };

    world.apply(&prepare);

    assert_eq!(world.metadata.decide(&prepare), Err(Refusal::Unchanged));
    assert!(world.metadata.unused_sets(&[(1, kind(1))]).is_empty());
}

#[test]
fn an_unreplicated_topic_gets_no_new_partition_on_a_lost_shard() {
    crate::test_world::widen_topics();
    let (mut world, id) = (World::new(2, 2), crate::Uuid::from_u128(7));
    world.apply(&Command::CreateTopic {
        name: "t".to_owned(),
        id,
        partitions: 2,
        placement: Placement::Spread,
        configs: Default::default(),
    });
    world.fence(&[NodeId(1)]);
    world.start_with(NodeId(1), |facts| facts.journals[0] += 1);

    world.apply(&Command::CreatePartitions {
        id,
        total: 4,
        placement: Placement::Spread,
    });

    let topic = world.metadata.topic("t").expect("it exists");
    let lost = topic
        .partitions()
        .map(|place| world.metadata.is_lost(place));
    assert!(lost.eq([true, false, false, false]));
}
