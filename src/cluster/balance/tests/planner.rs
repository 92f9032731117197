use std::collections::{BTreeMap, BTreeSet};

use crate::balance::planner::{Plan, Planner};
use crate::balance::sizes::Sizes;
use crate::balance::survey::Goal;
use crate::balance::*;
use crate::test_world::{World, kind};
use crate::{Command, Refusal, Replicas};
use thalweg_base::random::Random;
use thalweg_base::{NodeId, ShardId};

pub const MIB: u64 = 1 << 20;

impl World {
    /// Adds a live node with the next id.
    pub(crate) fn join(&mut self, shards: u16, rack: Option<&str>) -> NodeId {
        let node = NodeId(self.metadata.nodes().len() as u16 + 1);
        let all = (0..shards).map(ShardId).collect();
        self.apply(&Command::RegisterNode { node, shards: all });
        self.start_with(node, |facts| {
            facts.journals = vec![1; shards.into()];
            facts.rack = rack.map(str::to_owned);
        });
        node
    }

    /// Lets all live replicas catch up, and completes the moves that can be completed.
    pub(crate) fn advance_moves(&mut self) {
        let sets = Vec::from_iter(self.metadata.sets_with_partitions().cloned());
        for set in &sets {
            for node in set.nodes.iter().copied().filter(|it| !set.is_in_sync(*it)) {
                let _ = self.metadata.apply(&Command::EnterInSync {
                    set: set.id,
                    version: self.metadata.set(set.id).expect("it is used").version,
                    node,
                    process: self.process(node),
                });
            }
        }
        self.transfer_leaderships();
        for set in sets.iter().filter(|set| set.moving.is_some()) {
            let set = self.metadata.set(set.id).expect("none is deleted");
            for command in self.metadata.move_completions(set) {
                let _ = self.metadata.apply(&command);
            }
        }
    }

    /// Returns the target list of every partition, with its stream id.
    pub(crate) fn lists(&self) -> BTreeMap<u64, Vec<NodeId>> {
        let places = self.metadata.topics().flat_map(|topic| topic.partitions());
        let list = |place| self.metadata.target_of(place).to_vec();
        places.map(|it| (it.stream.0, list(it))).collect()
    }

    fn carry_out(&mut self, plan: &Plan) {
        for it in &plan.moves {
            self.apply(&Command::Reassign {
                id: it.id,
                first: it.partition,
                replicas: vec![Some(it.to.clone())],
                kind: kind(1),
            });
        }
        self.advance_moves();
    }

    fn sizes(&self, mut size: impl FnMut(&str) -> u64) -> Sizes {
        let mut sizes = Sizes::default();
        for topic in self.metadata.topics() {
            (topic.partitions()).for_each(|it| sizes.insert(it.stream, size(&topic.name)));
        }
        sizes
    }

    /// Returns a plan, and the number of slices that it took.
    fn plan_for(&self, sizes: &Sizes, goal: Goal) -> (Plan, usize) {
        let mut planner = Planner::new(&self.metadata, sizes.clone(), goal);
        let plan = |slices| Some((planner.advance(&self.metadata)?, slices));
        (1..100_000).find_map(plan).expect("planning ends")
    }

    fn plan(&self, sizes: &Sizes) -> Plan {
        let excluded = BTreeSet::new();
        self.plan_for(sizes, Goal::Balance { excluded }).0
    }

    /// Carries out plans until one is empty. Returns that one, and the number of moves.
    fn balance(&mut self, sizes: &Sizes) -> (Plan, usize) {
        let mut moves = 0;
        for _ in 0..6 {
            let plan = self.plan(sizes);
            if plan.moves.is_empty() {
                return (plan, moves);
            }
            moves += plan.moves.len();
            self.carry_out(&plan);
        }
        panic!("the plans do not converge: {:?}", self.plan(sizes));
    }

    /// Returns the sum of the squared replica counts of a list's racks.
    fn crowding(&self, list: &[NodeId]) -> usize {
        let rack = |node: &NodeId| &self.metadata.member(*node).expect("it is known").rack;
        let near = |node| list.iter().filter(|it| rack(it) == rack(node)).count();
        list.iter().map(near).sum()
    }
}

fn of_racks(racks: &str) -> World {
    let mut world = World::default();
    for rack in racks.chars() {
        world.join(1, Some(&rack.to_string()));
    }
    world
}

pub fn listed(lists: &[&[u16]]) -> Replicas {
    let list = |list: &&[u16]| list.iter().copied().map(NodeId).collect();
    Replicas::Listed(lists.iter().map(list).collect())
}

/// Asserts that each node's load for its size is within 10 % of the mean.
#[track_caller]
fn check_even(nodes: &[NodeLoad], load: fn(&NodeLoad) -> u64) {
    let shards: usize = nodes.iter().map(|it| it.shards).sum();
    let mean = nodes.iter().map(load).sum::<u64>() as f64 / shards as f64;
    let is_even = |it: &NodeLoad| (load(it) as f64 / it.shards as f64 - mean).abs() <= mean * 0.1;
    assert!(nodes.iter().all(is_even), "{nodes:#?}");
}

#[test]
fn new_nodes_get_their_share_by_size_with_few_copies_and_few_lists() {
    let mut world = World::new(3, 2);
    world.create("data", 120, Replicas::Factor(3), 2);
    world.create("idle", 100, Replicas::Factor(3), 2);
    for shards in [2, 2, 4] {
        world.join(shards, None);
    }
    let mut random = Random::with_seed(1);
    let sizes = world.sizes(|name| u64::from(name == "data") * (50 + random.below(100)) * MIB);
    let copied: u64 = (world.plan(&sizes).moves.iter().map(|it| it.copied_bytes())).sum();

    let (even, _) = world.balance(&sizes);

    check_even(&even.nodes, |it| it.bytes);
    check_even(&even.nodes, |it| it.replicas);
    check_even(&even.nodes, |it| it.leaders);
    let needed: u64 = even.nodes[3..].iter().map(|it| it.bytes).sum();
    assert!(copied <= needed + needed / 10, "{copied} for {needed}");
    let lists = BTreeSet::from_iter(world.lists().into_values()).len();
    assert!(lists <= 50, "{lists} of 120 possible lists");
    let mut led = [0; 7];
    (0..120).for_each(|at| led[usize::from(world.set("data", at).nodes[0].0)] += 1);
    assert!(led[1..].iter().all(|count| *count >= 12), "{led:?}");
}

#[test]
fn a_cluster_as_placement_leaves_it_needs_no_move() {
    for (nodes, shards) in [(3, 1), (4, 2), (7, 4)] {
        let mut world = World::new(nodes, shards);
        world.create("t", 96 * u32::from(nodes), Replicas::Factor(3), 2);
        let mut random = Random::with_seed(2);

        let plan = world.plan(&world.sizes(|_| (80 + random.below(40)) * MIB));

        assert_eq!(plan.moves, [], "{nodes} nodes");
    }
}

#[test]
fn leaders_are_spread_without_any_copy_also_through_a_third_node() {
    let mut same = World::new(3, 1);
    same.create("t", 12, listed(&[&[1, 2, 3][..]; 12]), 2);
    // Node 1 leads too many and node 3 too few, but they share no partition.
    let mut ring = World::new(4, 1);
    let lists = [
        [1, 2],
        [1, 2],
        [1, 4],
        [4, 1],
        [2, 3],
        [2, 3],
        [4, 3],
        [3, 4],
    ];
    ring.create("t", 8, listed(&lists.each_ref().map(|it| &it[..])), 1);

    for mut world in [same, ring] {
        let sizes = world.sizes(|_| 10 * MIB);
        let plan = world.plan(&sizes);
        let (even, _) = world.balance(&sizes);

        assert!(plan.moves.iter().all(|it| it.copied_bytes() == 0));
        check_even(&even.nodes, |it| it.leaders);
    }
}

#[test]
fn replicas_are_exchanged_where_no_single_move_helps() {
    let mut world = World::new(2, 1);
    world.create("large", 2, listed(&[&[1], &[1]]), 1);
    world.create("small", 2, listed(&[&[2], &[2]]), 1);
    let sizes = world.sizes(|name| if name == "large" { 100 * MIB } else { 70 * MIB });

    let (even, moves) = world.balance(&sizes);

    assert_eq!((even.nodes[0].bytes, moves), (170 * MIB, 2));
}

#[test]
fn replicas_that_share_a_rack_needlessly_are_spread() {
    let mut world = of_racks("aaabbbccc");
    world.create("t", 3, listed(&[&[1, 2, 3], &[4, 5, 6], &[7, 8, 9]]), 2);
    let sizes = world.sizes(|_| MIB);

    let plan = world.plan(&sizes);
    world.balance(&sizes);

    assert!(plan.moves.iter().all(|it| it.reason == Reason::Racks));
    assert!(world.lists().values().all(|it| world.crowding(it) == 3));
}

#[test]
fn excluded_topics_and_nodes_without_disk_space_are_left_alone() {
    let mut world = World::new(2, 1);
    world.create("fixed", 8, listed(&[&[1][..]; 8]), 1);
    world.create("free", 8, listed(&[&[1][..]; 8]), 1);
    let full = world.join(1, None);
    let process = world.process(full);
    world.start_with(full, |it| (it.process, it.room) = (process, Some(3)));
    let excluded = BTreeSet::from(["fixed".to_owned()]);

    let (plan, _) = world.plan_for(&world.sizes(|_| MIB), Goal::Balance { excluded });

    assert_eq!(plan.moves.len(), 8);
    let is_expected = |it: &PlannedMove| &*it.topic == "free" && it.to == [NodeId(2)];
    assert!(plan.moves.iter().all(is_expected), "{plan:?}");
}

/// Draws nodes of any size and rack, and topics of any factor that ignore both.
fn random_world(random: &mut Random) -> World {
    let (mut world, racks) = (World::default(), 1 + random.below(4));
    let (nodes, shards_max) = (2 + random.below(7), 1 + random.below(2) * 7);
    for _ in 0..nodes {
        let shards = 1 + random.below(shards_max) as u16;
        world.join(shards, Some(&random.below(racks).to_string()));
    }
    for topic in 0..=random.below(3) {
        let (factor, count) = (1 + random.below(nodes.min(3)), 1 + random.below(25));
        let list = |_| {
            let mut all = Vec::from_iter((1..=nodes as u16).map(NodeId));
            let draw = |_| all.remove(random.below(all.len().min(3) as u64) as usize);
            (0..factor).map(draw).collect()
        };
        let lists = Replicas::Listed((0..count).map(list).collect());
        world.create(&format!("t{topic}"), count as u32, lists, 1);
    }
    world
}

#[test]
fn random_clusters_converge_keep_their_racks_and_do_not_follow_sizes_back_and_forth() {
    for seed in 0..200 {
        let mut random = Random::with_seed(seed);
        let mut world = random_world(&mut random);
        let before = world.lists();
        let bytes = Vec::from_iter(
            before
                .iter()
                .map(|_| (random.below(30) * MIB) << random.below(6)),
        );
        let mut sizes = |world: &World, noise: u64| {
            let mut bytes = bytes.iter();
            world.sizes(|_| bytes.next().expect("one each") / 100 * (100 + random.below(noise)))
        };

        let exact = sizes(&world, 1);
        world.balance(&exact);

        for (stream, list) in world.lists() {
            assert_eq!(list.len(), before[&stream].len(), "seed {seed}");
            let is_spread = world.crowding(&list) <= world.crowding(&before[&stream]);
            assert!(is_spread, "seed {seed}: {list:?}");
        }
        let noisy = [(); 4].map(|()| sizes(&world, 3));
        let mut cycle = |_| noisy.iter().map(|it| world.balance(it).1).sum::<usize>();
        assert!((0..8).any(|it| cycle(it) == 0), "seed {seed}");
    }
}

#[test]
fn a_cordoned_node_is_emptied_within_its_rack_and_gets_no_new_topic() {
    let mut world = of_racks("aaabc");
    world.create("t", 30, Replicas::Factor(3), 2);
    world.apply(&Command::Balance(BalanceCommand::Cordon(NodeId(1))));
    let sizes = world.sizes(|_| MIB);

    world.carry_out(&world.plan_for(&sizes, Goal::Empty).0);
    let loads = world.plan(&sizes).nodes;
    world.create("new", 30, Replicas::Factor(3), 2);

    assert_eq!(
        Vec::from_iter(loads[..3].iter().map(|it| it.replicas)),
        [0, 15, 15]
    );
    let is_fit = |it: &Vec<NodeId>| !it.contains(&NodeId(1)) && world.crowding(it) == 3;
    assert!(world.lists().values().all(is_fit));
    let (replicas, kind) = (Replicas::Factor(5), kind(1));
    let refused = world
        .metadata
        .decide(&Command::PrepareSets { replicas, kind });
    assert_eq!(refused, Err(Refusal::TooFewNodes { found: 5, live: 4 }));
}

#[test]
fn a_large_cluster_is_planned_in_slices_and_a_new_node_needs_few_new_lists() {
    let mut world = World::new(350, 1);
    for topic in 0..10 {
        world.create(&format!("t{topic}"), 14_000, Replicas::Factor(3), 2);
    }
    let sizes = world.sizes(|_| 100 * MIB);
    let goal = || {
        let excluded = BTreeSet::new();
        Goal::Balance { excluded }
    };

    let (even, even_slices) = world.plan_for(&sizes, goal());
    world.join(1, None);
    let (plan, slices) = world.plan_for(&sizes, goal());

    assert_eq!(even.moves, []);
    assert!((40..80).contains(&even_slices), "{even_slices}");
    assert!(slices < 400, "{slices}");
    let copies = plan.moves.iter().flat_map(PlannedMove::added);
    assert!(
        (1_130..1_260).contains(&copies.count()),
        "{}",
        plan.moves.len()
    );
    let lists = BTreeSet::from_iter(plan.moves.iter().map(|it| &it.to));
    assert!(lists.len() < 100, "{}", lists.len());
    let topics = BTreeSet::from_iter(plan.moves.iter().map(|it| &it.topic));
    assert_eq!(topics.len(), 10);
}
