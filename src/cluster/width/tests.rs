//! Tests of the shards on which topics are placed, and of the moves that change a width.

use super::*;
use crate::shard_moves::{ShardPlan, ShardPlanLimits};
use crate::test_world::World;
use crate::{Command, Placement, Replicas, SetKind};
use uuid::Uuid;

const FIRST: NodeId = NodeId(1);

/// A standalone node or a cluster, whose topics have three replicas.
struct Nodes {
    world: World,
    count: u16,
    has_added_shards: bool,
    /// `Registration::directories` of a standalone node.
    directories: Vec<u16>,
}

impl Nodes {
    fn new(count: u16, shards: u16) -> Self {
        let world = match count {
            1 => World::default(),
            _ => World::new(count, shards),
        };
        let mut nodes = Self {
            world,
            count,
            has_added_shards: false,
            directories: Vec::new(),
        };
        if count == 1 {
            nodes.resize(FIRST, shards);
        }
        nodes
    }

    fn resize(&mut self, node: NodeId, shards: u16) {
        let shards = (0..shards).map(ShardId).collect();
        self.world.apply(&Command::RegisterNode { node, shards });
    }

    fn all(&self) -> Vec<NodeId> {
        (1..=self.count).map(NodeId).collect()
    }

    fn placement(&self) -> Placement {
        let (replicas, kind) = (Replicas::Factor(3), kind());
        match self.count {
            1 => Placement::Local {
                working: (0..32).map(ShardId).collect(),
                directories: self.directories.clone(),
            },
            _ => Placement::Replicated { replicas, kind },
        }
    }

    fn apply(&mut self, command: &Command) {
        if let Some(sets) = self.world.metadata.missing_sets(command) {
            self.world.apply(&sets);
        }
        self.world.apply(command);
    }

    fn create(&mut self, name: &str, partitions: u32, width: Option<u16>) {
        self.apply(&Command::CreateTopic {
            name: name.to_owned(),
            id: Uuid::from_u128(100 + u128::from(self.world.metadata.version())),
            partitions,
            placement: self.placement(),
            configs: configs_of(width),
        });
    }

    fn set_width(&self, name: &str, width: u16) -> Command {
        Command::AlterConfig {
            id: self.world.id(name),
            ends_pause: None,
            configs: configs_of(Some(width)),
            minimum: None,
        }
    }

    /// Lets the nodes make their planned moves in turns, and returns the replicas that moved.
    fn settle(&mut self) -> usize {
        let (mut moved, mut relocations) = (0, vec![None; self.count.into()]);
        loop {
            let before = moved;
            for (node, relocation) in self.all().into_iter().zip(&mut relocations) {
                let limits = ShardPlanLimits {
                    is_excluded: &|_| false,
                    is_deferred: &|_| false,
                    partitions_max: 8,
                    evens_shards: self.has_added_shards,
                    relocation: *relocation,
                };
                let what = match self.world.metadata.plan_shard_move(node, &limits) {
                    ShardPlan::Move(what, next) => {
                        *relocation = next;
                        what
                    }
                    ShardPlan::Even => continue,
                    ShardPlan::Blocked => panic!("every replica can move"),
                };
                moved += what.partitions.len();
                let switch = self.world.metadata.shard_switch(&what).expect("it is new");
                self.world.apply(&Command::SwitchShard(switch));
            }
            assert!(moved < 10_000, "the moves do not end");
            if moved == before {
                return moved;
            }
        }
    }

    /// Returns the topic's replicas on each shard of a node that has any.
    fn counts(&self, node: NodeId, name: &str) -> Vec<(u16, usize)> {
        let known = &self.world.metadata;
        let all = known.topic(name).expect("it exists").partitions();
        let held = all.filter(|it| known.holds(node, *it));
        let mut shards = Vec::from_iter(held.map(|it| known.shard_on(node, it).0));
        shards.sort_unstable();
        let runs = shards.chunk_by(|a, b| a == b);
        runs.map(|it| (it[0], it.len())).collect()
    }

    fn widths(&self, name: &str) -> BTreeSet<usize> {
        BTreeSet::from_iter(self.all().into_iter().map(|it| self.counts(it, name).len()))
    }

    fn has_direct_links(&self) -> bool {
        let mut sets = self.world.metadata.sets_with_partitions();
        sets.all(|set| !set.has_mixed_shards())
    }
}

fn kind() -> SetKind {
    SetKind {
        min_in_sync: 2,
        is_internal: false,
    }
}

fn configs_of(width: Option<u16>) -> Overrides {
    Overrides::from_iter(width.map(|it| (SHARD_COUNT.to_owned(), it.to_string())))
}

#[test]
fn a_new_topic_has_a_shard_for_each_128_partitions_on_a_node_unless_it_sets_its_width() {
    // The widths are those on one, three and five nodes, where a node has 3/5 of the replicas.
    let cases = [
        (12, None, [1, 1, 1]),
        (128, None, [1, 1, 1]),
        (129, None, [2, 2, 1]),
        (5_000, None, [32, 32, 24]),
        (64, Some(0), [1, 1, 1]),
        (300, Some(1), [1, 1, 1]),
        (120, Some(8), [8, 8, 8]),
        (320, Some(500), [32, 32, 32]),
    ];
    for (partitions, key, widths) in cases {
        for (count, width) in [1, 3, 5].into_iter().zip(widths) {
            let mut nodes = Nodes::new(count, 32);

            nodes.create("t", partitions, key);

            assert_eq!(nodes.widths("t"), [width].into(), "{count}, {partitions}");
            assert_eq!(nodes.settle(), 0, "{count}, {partitions}");
        }
    }
}

#[test]
fn a_new_topic_has_a_shard_in_each_data_directory_unless_it_sets_its_width() {
    // Shards were moved, so that the directories have different numbers of them.
    let directories = vec![0, 0, 0, 0, 0, 5, 5, 7];
    for count in [1, 3] {
        let mut nodes = Nodes::new(count, 8);
        nodes.directories.clone_from(&directories);
        for node in nodes.all().into_iter().filter(|_| count > 1) {
            nodes.world.fence(&[node]);
            (nodes.world).start_with(node, |it| it.directories.clone_from(&directories));
        }

        let topics = [("a", None), ("b", None), ("narrow", Some(1))].map(|(name, width)| {
            nodes.create(name, 36, width);
            let shards = nodes.counts(FIRST, name).into_iter();
            Vec::from_iter(shards.map(|(shard, _)| directories[usize::from(shard)]))
        });

        assert_eq!(topics[..2], [[0, 5, 7]; 2], "{count} nodes");
        assert_eq!(topics[2].len(), 1, "{count} nodes");
    }
}

#[test]
fn different_topics_lie_on_different_shards_and_the_nodes_lead_as_many_partitions() {
    for (count, partitions) in [(1, 64), (3, 64), (3, 8), (5, 12), (3, 1)] {
        let mut nodes = Nodes::new(count, 32);

        (0..16).for_each(|it| nodes.create(&format!("t{it}"), partitions, None));

        let known = &nodes.world.metadata;
        let loads = (0..32).map(|it| known.load(ShardId(it)));
        let most = loads.max().expect("there are shards");
        assert!(most <= partitions + u32::from(count), "{most}");
        let leaders = known.topics().flat_map(|it| it.partitions());
        let leaders = Vec::from_iter(leaders.filter_map(|it| known.leader_of(it)));
        let led = |node| leaders.iter().filter(|it| it.0 == node).count();
        let led = BTreeSet::from_iter(nodes.all().into_iter().map(led));
        let spread = led.last().zip(led.first()).map(|(max, min)| max - min);
        assert!(count == 1 || spread <= Some(2), "{count}: {led:?}");
    }
}

#[test]
fn added_partitions_stay_on_the_topics_shards_until_they_are_due_another() {
    for count in [1, 3] {
        let mut nodes = Nodes::new(count, 8);
        nodes.create("t", 12, None);

        let widths = [128, 400].map(|total| {
            let (id, placement) = (nodes.world.id("t"), nodes.placement());
            nodes.apply(&Command::CreatePartitions {
                id,
                total,
                placement,
            });
            nodes.widths("t")
        });

        assert_eq!(widths, [[1].into(), [4].into()]);
    }
}

#[test]
fn a_listed_assignment_and_a_reassignment_keep_the_width() {
    let mut nodes = Nodes::new(4, 8);
    let lists = |last| vec![vec![FIRST, NodeId(2), NodeId(last)]; 64];
    (nodes.world).create("t", 64, Replicas::Listed(lists(3)), 2);

    nodes.apply(&Command::Reassign {
        id: nodes.world.id("t"),
        first: 0,
        replicas: lists(4).into_iter().map(Some).collect(),
        kind: kind(),
    });

    assert!(nodes.widths("t") == [1].into() && nodes.has_direct_links());
}

#[test]
fn moves_give_a_topic_the_width_that_it_sets_and_leave_other_topics_alone() {
    for count in [1, 3, 5] {
        let mut nodes = Nodes::new(count, 8);
        nodes.create("t", 60, None);
        nodes.create("other", 60, None);
        let other = nodes.counts(FIRST, "other");

        for width in [6, 3, 1, 8] {
            nodes.apply(&nodes.set_width("t", width));
            nodes.settle();

            assert_eq!(nodes.widths("t"), [width.into()].into(), "{count} nodes");
            let counts = BTreeSet::from_iter(nodes.counts(FIRST, "t").iter().map(|it| it.1));
            assert!(counts.last() <= counts.first().map(|it| 2 * it).as_ref());
            assert!(count == 5 || nodes.has_direct_links());
        }
        assert_eq!(nodes.counts(FIRST, "other"), other);
    }
}

#[test]
fn added_shards_get_whole_parts_of_topics_so_that_none_gets_wider() {
    for count in [1, 3] {
        let mut nodes = Nodes::new(count, 2);
        (0..4).for_each(|it| nodes.create(&format!("t{it}"), 192, None));

        (nodes.all().into_iter()).for_each(|node| nodes.resize(node, 8));
        nodes.has_added_shards = true;
        nodes.settle();

        let topics = [0, 1, 2, 3].map(|it| format!("t{it}"));
        assert!(topics.iter().all(|it| nodes.widths(it) == [2].into()));
        let all = topics.iter().flat_map(|it| nodes.counts(FIRST, it));
        assert_eq!(BTreeSet::from_iter(all.map(|it| it.0)).len(), 8);
        assert!(nodes.has_direct_links());
    }
}

#[test]
fn the_key_is_refused_for_an_internal_topic() {
    let (mut nodes, name) = (Nodes::new(1, 4), INTERNAL_TOPICS[0]);
    nodes.create(name, 4, None);

    let refused = nodes.world.metadata.decide(&nodes.set_width(name, 2));

    assert!(matches!(refused, Err(Refusal::NotPossible { why }) if why.contains("internal")));
}
