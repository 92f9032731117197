//! Tests of the plan and the switch of moves between the shards of a node.

use super::*;
use crate::test_world::World;
use crate::{Command, Placement, Replicas};
use thalweg_log::Overrides;

const NODE: NodeId = NodeId(1);
const NO_LIMITS: ShardPlanLimits<'static> = ShardPlanLimits {
    is_excluded: &|_| false,
    is_deferred: &|_| false,
    partitions_max: usize::MAX,
    evens_shards: true,
    relocation: None,
};

fn register(world: &mut World, node: NodeId, shards: u16) {
    let shards = (0..shards).map(ShardId).collect();
    world.apply(&Command::RegisterNode { node, shards });
}

/// Returns a standalone node that had `shards.0` shards for these topics, and now has `shards.1`.
fn standalone(shards: (u16, u16), topics: &[u32]) -> World {
    // Every topic may then use all shards. `width` has the tests of narrow ones.
    thalweg_base::scale::mark_test_thread();
    let mut world = World::default();
    register(&mut world, NODE, shards.0);
    for (number, partitions) in (0..).zip(topics) {
        world.apply(&Command::CreateTopic {
            name: format!("t{number}"),
            id: Uuid::from_u128(100 + number),
            partitions: *partitions,
            placement: Placement::Spread,
            configs: Overrides::new(),
        });
    }
    register(&mut world, NODE, shards.1);
    world
}

fn next_switch(world: &World, node: NodeId) -> Option<ShardSwitch> {
    match world.metadata.plan_shard_move(node, &NO_LIMITS) {
        ShardPlan::Move(what, _) => world.metadata.shard_switch(&what),
        ShardPlan::Even | ShardPlan::Blocked => None,
    }
}

/// Makes all planned moves, and returns how many replicas have moved.
fn spread(world: &mut World, node: NodeId) -> usize {
    let mut moved = 0;
    while let Some(switch) = next_switch(world, node) {
        moved += switch.what.partitions.len();
        world.apply(&Command::SwitchShard(switch));
    }
    moved
}

/// Counts the replicas of a topic on each shard of a node, or only those that it leads.
fn counts(world: &World, node: NodeId, topic: &str, only_led: bool) -> Vec<u32> {
    let known = &world.metadata;
    let mut counts = vec![0; known.shard_count(node)];
    for place in known.topic(topic).expect("it exists").partitions() {
        if !only_led || known.leader_of(place).is_some_and(|it| it.0 == node) {
            counts[usize::from(known.shard_on(node, place).0)] += 1;
        }
    }
    counts
}

#[test]
fn every_topic_of_a_standalone_node_is_spread_with_the_fewest_moves() {
    let mut world = standalone((1, 4), &[12, 8, 4]);
    let epoch = world.metadata.leader_epoch();

    assert_eq!(spread(&mut world, NODE), 18);

    let counts = ["t0", "t1", "t2"].map(|topic| counts(&world, NODE, topic, false));
    assert_eq!(counts, [[3; 4], [2; 4], [1; 4]]);
    assert_eq!(world.metadata.leader_epoch(), epoch);
    assert_eq!(world.metadata.sets().count(), 0);
}

#[test]
fn moves_end_with_even_shards_for_any_sizes() {
    for (before, after) in [(1, 2), (2, 3), (3, 8), (8, 9), (2, 64)] {
        for topics in [&[1][..], &[1; 9], &[7, 2, 30], &[1_000, 3]] {
            let mut world = standalone((before, after), topics);

            spread(&mut world, NODE);

            let loads = Vec::from_iter((0..after).map(|it| world.metadata.load(ShardId(it))));
            let spread = loads.iter().max().zip(loads.iter().min());
            let is_even = |(max, min): (&u32, &u32)| max - min <= (max / 20).max(1);
            assert!(spread.is_some_and(is_even), "{topics:?}: {loads:?}");
        }
    }
}

#[test]
fn nodes_that_grow_in_turn_end_with_direct_links_and_even_leaders() {
    thalweg_base::scale::mark_test_thread();
    let mut world = World::new(3, 2);
    world.create("t", 24, Replicas::Factor(3), 2);

    for node in (1..=3).map(NodeId) {
        register(&mut world, node, 4);
        assert_eq!(spread(&mut world, node), 12);
    }

    for node in (1..=3).map(NodeId) {
        assert_eq!(counts(&world, node, "t", false), [6; 4]);
        let led = counts(&world, node, "t", true);
        assert!(led.iter().all(|it| (1..=3).contains(it)), "{led:?}");
    }
    let mut sets = world.metadata.sets_with_partitions();
    assert!(sets.all(|set| set.has_full_isr() && !set.has_mixed_shards()));
}

#[test]
fn excluded_and_deferred_partitions_stay() {
    let known = standalone((1, 2), &[4]).metadata;
    let plan = |limits| known.plan_shard_move(NODE, &limits);

    let excluded = plan(ShardPlanLimits {
        is_excluded: &|_| true,
        ..NO_LIMITS
    });
    let deferred = plan(ShardPlanLimits {
        is_deferred: &|_| true,
        ..NO_LIMITS
    });

    assert_eq!((excluded, deferred), (ShardPlan::Even, ShardPlan::Blocked));
}

#[test]
fn a_switch_is_refused_after_a_change_of_its_set_or_a_restart_and_when_it_is_repeated() {
    crate::test_world::widen_topics();
    let changes: [fn(&mut World, &ShardSwitch); 3] = [
        |world, _| world.fence(&[NodeId(3)]),
        |world, _| {
            world.fence(&[NODE]);
            world.start(NODE);
        },
        |world, switch| world.apply(&Command::SwitchShard(switch.clone())),
    ];
    for change in changes {
        let mut world = World::new(3, 1);
        world.create("t", 6, Replicas::Factor(3), 2);
        register(&mut world, NODE, 2);
        let switch = next_switch(&world, NODE).expect("the shards are uneven");

        change(&mut world, &switch);

        let decided = world.metadata.decide(&Command::SwitchShard(switch));
        assert_eq!(decided, Err(Refusal::Outdated));
    }
}
