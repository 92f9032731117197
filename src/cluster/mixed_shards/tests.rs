use super::*;
use crate::test_world::{World, kind};
use crate::{MetadataVersion, Replicas, snapshot};
use thalweg_base::random::Random;

/// Creates the nodes 1, 2 and so on, with these numbers of shards.
fn world_of(sizes: &[u16]) -> World {
    let mut world = World::default();
    for (node, shards) in (1..).map(NodeId).zip(sizes) {
        world.add(node, *shards);
    }
    world
}

/// Returns the number of partitions of `t` that each shard leads, and that it has.
fn loads(world: &World) -> BTreeMap<NodeShard, [u32; 2]> {
    let mut loads = BTreeMap::<NodeShard, [u32; 2]>::new();
    for partition in 0..world.metadata.partition_count() {
        for (index, replica) in world.set("t", partition).replicas().enumerate() {
            let [led, all] = loads.entry(replica).or_default();
            (*led, *all) = (*led + u32::from(index == 0), *all + 1);
        }
    }
    loads
}

fn move_all(world: &mut World, target: &[u16]) {
    let target = Some(target.iter().copied().map(NodeId).collect());
    world.apply(&Command::Reassign {
        id: world.id("t"),
        first: 0,
        replicas: vec![target; world.metadata.partition_count() as usize],
        kind: kind(1),
    });
}

#[test]
fn a_node_of_2_shards_and_nodes_of_64_get_partitions_by_their_sizes() {
    let mut world = world_of(&[2, 64, 64, 64, 64]);

    world.create("t", 258 * 8, Replicas::Factor(3), 2);

    let loads = loads(&world);
    assert_eq!(loads.len(), 258, "every shard is used");
    assert!(loads.values().all(|[led, _]| *led == 8), "{loads:?}");
    for (node, shards) in world.metadata.nodes() {
        let replicas = loads
            .iter()
            .filter(|it| it.0.node == node)
            .map(|it| it.1[1]);
        let per_shard = f64::from(replicas.sum::<u32>()) / shards.len() as f64;
        assert!(
            (per_shard / 24.0 - 1.0).abs() < 0.1,
            "{node:?}: {per_shard}"
        );
    }
}

#[test]
fn every_layout_has_distinct_nodes_existing_shards_and_equal_numbers_on_equal_nodes() {
    // Every topic may then use all shards.
    thalweg_base::scale::mark_test_thread();
    for seed in 0..100 {
        let mut random = Random::with_seed(seed);
        let nodes = 2 + random.below(6);
        let sizes = Vec::from_iter((0..nodes).map(|_| 1 << random.below(4)));
        let (mut world, factor) = (world_of(&sizes), 1 + random.below(nodes.min(4)) as u16);
        let shards = u32::from(sizes.iter().sum::<u16>());

        world.create("t", shards * 12, Replicas::Factor(factor), 1);

        let (known, loads) = (&world.metadata, loads(&world));
        assert_eq!(loads.len(), shards as usize, "seed {seed}");
        assert!(loads.values().all(|[led, _]| *led == 12), "seed {seed}");
        for set in known.sets() {
            assert_eq!(set.violation(), None);
            let mut by_size = BTreeMap::new();
            for NodeShard { node, shard } in set.replicas() {
                let first = by_size.entry(known.shard_count(node)).or_insert(shard);
                assert_eq!(*first, shard, "seed {seed}: {set:?}");
            }
        }
    }
}

#[test]
fn unequal_nodes_keep_replicas_in_different_racks() {
    let mut world = world_of(&[1, 8, 2, 4, 8, 1]);
    for node in (1..=6).map(NodeId) {
        world.fence(&[node]);
        world.start_with(node, |it| it.rack = Some((node.0 % 3).to_string()));
    }

    world.create("t", 96, Replicas::Factor(3), 2);

    let racks = |set: &Arc<ReplicaSet>| BTreeSet::from_iter(set.nodes.iter().map(|it| it.0 % 3));
    assert!(world.metadata.sets().all(|set| racks(set).len() == 3));
}

#[test]
fn moved_partitions_spread_over_a_larger_node_and_fit_on_a_smaller_one() {
    thalweg_base::scale::mark_test_thread();
    let mut world = world_of(&[4]);
    world.create("t", 16, Replicas::Factor(1), 1);
    for (node, shards) in [(2, 8), (3, 1), (4, 8)] {
        world.add(NodeId(node), shards);
    }

    move_all(&mut world, &[2, 3, 4]);

    let loads = loads(&world);
    let on = |node| {
        Vec::from_iter(
            loads
                .iter()
                .filter(|it| it.0.node.0 == node)
                .map(|it| it.1[1]),
        )
    };
    assert_eq!([1, 2, 3].map(on), [vec![4; 4], vec![2; 8], vec![16]]);
    let mut sets = world.metadata.sets_with_partitions();
    assert!(sets.all(|set| set.shard_on(NodeId(2)) == set.shard_on(NodeId(4))));
    let copy = snapshot::from_bytes(&snapshot::to_bytes(&world.metadata));
    assert_eq!(copy.as_ref(), Ok(&world.metadata));
}

#[test]
fn partitions_from_before_all_nodes_got_more_cores_use_them_once_they_move() {
    crate::test_world::widen_topics();
    let mut world = world_of(&[1, 1]);
    world.create("t", 200, Replicas::Factor(2), 1);
    for node in [1, 2].map(NodeId) {
        let shards = (0..4).map(ShardId).collect();
        world.apply(&Command::RegisterNode { node, shards });
    }
    world.add(NodeId(3), 4);

    move_all(&mut world, &[3, 1]);

    let loads = world.metadata.shard_loads(NodeId(3));
    assert!(loads.iter().all(|it| (40..75).contains(it)), "{loads:?}");
}

#[test]
fn a_copy_that_follows_the_changes_has_the_shards_of_its_node() {
    let mut world = world_of(&[1, 4, 2]);
    world.create("t", 14, Replicas::Factor(2), 1);
    let (node, id) = (NodeId(3), world.id("t"));
    let mut copy = world.metadata.clone();
    copy.localize(node);

    let moved = world.metadata.apply(&Command::Reassign {
        id,
        first: 0,
        replicas: vec![Some(vec![NodeId(2), node]); 14],
        kind: kind(1),
    });
    copy.apply_change(&copy.localized_change(&moved.expect("it is possible"), node));

    let shards = |known: &Metadata| {
        let places = known.topic("t").expect("it exists").partitions();
        Vec::from_iter(places.map(|place| place.shard))
    };
    let expected = Vec::from_iter((0..14).map(|it| world.set("t", it).shard_on(node)));
    assert_eq!(shards(&copy), expected);
    assert_ne!(shards(&world.metadata), expected);
    world.metadata.localize(node);
    assert_eq!(copy, world.metadata);
}

#[test]
fn an_upgraded_cluster_mixes_shards_only_once_its_operator_has_turned_balancing_on() {
    let mut world = world_of(&[4, 2, 4]);
    for level in [
        MetadataVersion::Elastic.level() - 1,
        MetadataVersion::LATEST.level(),
    ] {
        world.fence(&[NodeId(3)]);
        world.start_with(NodeId(3), |it| it.level = level);
    }
    let is_mixed = |world: &World| world.metadata.sets().any(|set| set.has_mixed_shards());

    world.create("before", 24, Replicas::Factor(3), 2);
    assert!(!is_mixed(&world));
    world.apply(&Command::AlterBrokerConfig {
        scope: BrokerScope::Cluster,
        configs: [(ENABLE_KEY.to_owned(), "true".to_owned())].into(),
    });
    world.create("after", 24, Replicas::Factor(3), 2);

    assert!(is_mixed(&world));
}

#[test]
fn a_smaller_replacement_gets_the_replicas_of_the_missing_shards_outside_the_isr() {
    crate::test_world::widen_topics();
    let (mut world, node) = (world_of(&[4, 4, 4]), NodeId(1));
    world.create("t", 24, Replicas::Factor(3), 2);
    world.fence(&[node]);
    let shards = vec![ShardId(0), ShardId(1)];
    world.apply(&Command::RegisterNode { node, shards });
    assert_eq!(world.metadata.shard_replacements(), []);
    world.start_with(node, |it| it.journals = vec![2; 2]);

    (world.metadata.shard_replacements().iter()).for_each(|it| world.apply(it));

    let loads = loads(&world).into_iter().filter(|it| it.0.node == node);
    assert_eq!(Vec::from_iter(loads.map(|it| it.1[1])), [12, 12]);
    let known = &world.metadata;
    assert!(known.sets_with_partitions().all(|set| !set.may_lead(node)));
    assert_eq!(known.shard_replacements(), []);
}
