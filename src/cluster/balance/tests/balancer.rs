use std::collections::{BTreeMap, BTreeSet};

use super::planner::{MIB, listed};
use crate::balance::moves::{NODE_BYTES_MAX, NODE_MOVES_MAX};
use crate::balance::*;
use crate::roster::RosterCommand;
use crate::test_world::{World, kind};
use crate::{Command, MetadataVersion, Refusal, Replicas, snapshot};
use thalweg_base::{NodeId, Span, Ticks};

const DELAY: u64 = 300;
pub const DEAD_DELAY: u64 = 1_800;
pub const RATE: u64 = 64 * MIB;

/// A balancer with its metadata, and with leaders that report the same size for each partition.
pub struct Controller {
    pub world: World,
    pub balancer: Balancer,
    pub settings: Settings,
    placements: u64,
    pub now: Ticks,
    bytes: u64,
    pub free_bytes: Option<u64>,
    pub bytes_to_mark: Option<u64>,
    pub deletable_bytes: Option<u64>,
    /// Whether new replicas catch up.
    pub copies: bool,
}

impl Controller {
    pub fn of(world: World) -> Self {
        let mut controller = Self {
            world,
            balancer: Balancer::default(),
            settings: Settings {
                is_enabled: None,
                delay: Span::seconds(DELAY),
                dead_node_delay: Span::seconds(DEAD_DELAY),
                rate: RATE,
                excluded: BTreeSet::new(),
            },
            placements: 0,
            now: Ticks(0),
            bytes: 10 * MIB,
            free_bytes: None,
            bytes_to_mark: None,
            deletable_bytes: None,
            copies: true,
        };
        controller.run(1);
        controller
    }

    /// Three nodes with an even topic of two replicas.
    fn even() -> Self {
        let mut world = World::new(3, 1);
        world.create("t", 60, Replicas::Factor(2), 1);
        Self::of(world)
    }

    /// Four nodes, of which two have all replicas.
    fn uneven() -> Self {
        let mut world = World::new(4, 1);
        world.create("t", 40, listed(&[&[1, 2][..]; 40]), 1);
        Self::of(world)
    }

    pub fn call<T>(&mut self, call: impl FnOnce(&mut Balancer, Context<'_>) -> T) -> T {
        let context = Context {
            metadata: &self.world.metadata,
            settings: &self.settings,
            placements: self.placements,
            now: self.now,
        };
        call(&mut self.balancer, context)
    }

    /// Returns the number of commands that moved partitions.
    pub fn run(&mut self, seconds: u64) -> usize {
        let mut moves = 0;
        for _ in 0..seconds * 5 {
            self.now = self.now + Span::millis(200);
            for command in self.call(Balancer::tick) {
                moves += usize::from(command.is_placement());
                self.world.apply(&command);
            }
            let mut lists = None;
            while let Some((id, node, _)) = self.balancer.next_query(|| 7) {
                let lists = lists.get_or_insert_with(|| Vec::from_iter(self.world.lists()));
                let is_live = |node: &&NodeId| self.world.metadata.is_live(**node);
                let led = (lists.iter()).filter(|it| it.1.iter().find(is_live) == Some(&node));
                let sizes = led.map(|(stream, _)| (*stream, self.bytes)).collect();
                let page = SizePage {
                    sizes,
                    next: None,
                    free_bytes: self.free_bytes,
                    bytes_to_mark: self.bytes_to_mark,
                    deletable_bytes: self.deletable_bytes,
                };
                self.balancer.on_sizes(id, Some(page), self.now);
            }
            if self.copies && moves + self.moving() > 0 {
                self.world.advance_moves();
            }
        }
        moves
    }

    /// Runs until moves have begun and ended, and returns the seconds that this took.
    fn run_moves(&mut self) -> u64 {
        let mut seconds = 0;
        for is_moving in [true, false] {
            while self.rate().is_some() != is_moving {
                assert!(seconds < DELAY, "{:?}", self.replicas());
                self.run(1);
                seconds += 1;
            }
        }
        seconds
    }

    fn report(&mut self) -> Report {
        let mut number = None;
        for _ in 0..10 {
            match self.call(|it, context| it.report(context, number)) {
                BalanceResponse::Plan(report) => return *report,
                BalanceResponse::Planning(pending) => number = Some(pending),
                other => panic!("{other:?}"),
            }
            self.run(1);
        }
        panic!("no plan is made");
    }

    pub fn moving(&self) -> usize {
        let known = &self.world.metadata;
        let sets = known.sets().filter(|set| set.is_reassigning());
        sets.map(|set| known.set_load(set.id) as usize).sum()
    }

    /// Returns the most partitions that one node is sending or receiving.
    fn most_moving(&self) -> usize {
        let (known, mut counts) = (&self.world.metadata, BTreeMap::new());
        for set in known.sets().filter(|set| set.is_reassigning()) {
            for node in set.adding().into_iter().chain([set.former()[0]]) {
                *counts.entry(node).or_default() += known.set_load(set.id) as usize;
            }
        }
        counts.into_values().max().unwrap_or(0)
    }

    pub fn replicas(&self) -> Vec<usize> {
        let mut counts = BTreeMap::from_iter(self.world.metadata.nodes().map(|it| (it.0, 0)));
        for node in self.world.lists().into_values().flatten() {
            counts.entry(node).and_modify(|count| *count += 1);
        }
        counts.into_values().collect()
    }

    pub fn rate(&self) -> Option<u64> {
        self.world.metadata.roster().move_rate
    }

    pub fn cordon(&mut self, node: u16) {
        (self.world).apply(&Command::Balance(BalanceCommand::Cordon(NodeId(node))));
    }
}

#[test]
fn a_new_node_gets_its_share_at_once_and_an_even_cluster_is_not_changed() {
    let mut it = Controller::even();
    let version = it.world.metadata.version();
    it.run(2 * DELAY + 10);
    assert_eq!(it.world.metadata.version(), version);

    it.world.join(1, None);
    it.run(10);

    assert!(it.replicas().iter().all(|it| (28..=32).contains(it)));
    assert_eq!((it.rate(), it.moving()), (None, 0));
    assert!(it.report().is_balanced());
    assert_eq!(it.run(2 * DELAY), 0);
}

#[test]
fn no_node_leads_more_partitions_while_a_new_node_gets_its_share() {
    let mut world = World::new(3, 1);
    let lists: [&[u16]; 3] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];
    world.create("t", 48, listed(&lists.repeat(16)), 2);
    let mut it = Controller::of(world);
    let most_led = |world: &World| {
        let leaders = Vec::from_iter((0..48).map(|at| world.set("t", at).leader));
        let led = |node| leaders.iter().filter(|it| **it == Some(node)).count();
        (1..=4).map(NodeId).map(led).max()
    };

    it.world.join(1, None);
    it.copies = false;
    for _ in 0..20 {
        it.run(1);
        it.world.transfer_leaderships();
        assert!(most_led(&it.world) <= Some(16));
        it.world.advance_moves();
    }

    assert_eq!(most_led(&it.world), Some(12));
}

#[test]
fn a_node_gets_no_partition_that_its_disk_has_no_space_for() {
    for (free_gib, gets_replicas) in [(30, false), (300, true)] {
        let mut it = Controller::even();
        (it.bytes, it.free_bytes) = (50 << 30, Some(free_gib << 30));

        it.world.join(1, None);
        it.run(10);

        assert_eq!(it.replicas()[3] > 0, gets_replicas);
    }
}

#[test]
fn a_topic_that_is_excluded_during_its_moves_gets_no_further_ones() {
    let mut it = Controller::uneven();
    it.copies = false;
    it.call(Balancer::start);
    assert!(it.run(5) > 0);

    it.settings.excluded.insert("t".to_owned());
    it.copies = true;

    assert_eq!(it.run(30), 0);
}

#[test]
fn a_manual_placement_stands_for_the_delay_and_ends_a_run() {
    let mut it = Controller::uneven();
    assert_eq!(it.run(DELAY - 10), 0);
    it.placements += 1;
    assert_eq!(it.run(DELAY - 10), 0);
    let report = it.report();
    assert!(matches!(report.hold, Some(Hold::Delay { .. })) && report.moves_left > 8);

    it.copies = false;
    assert!(it.run(20) > 0);
    (it.placements, it.copies) = (2, true);

    assert_eq!((it.run(DELAY - 10), it.rate()), (0, None));
    assert!(it.run(30) > 0);
    assert!(it.report().is_balanced());
}

#[test]
fn nothing_moves_while_the_cluster_is_unhealthy_or_an_operator_moves_replicas() {
    let reassign = |it: &mut Controller| {
        let (id, replicas) = (it.world.id("t"), vec![Some(vec![NodeId(3), NodeId(1)])]);
        it.world.apply(&Command::Reassign {
            id,
            first: 0,
            replicas,
            kind: kind(1),
        });
    };
    let restart = |it: &mut Controller, node, level| {
        it.world.fence(&[NodeId(node)]);
        it.world.start_with(NodeId(node), |it| it.level = level);
    };
    type Fault<'a> = &'a dyn Fn(&mut Controller);
    let faults: [(Hold, Fault<'_>); 3] = [
        (Hold::Missing(NodeId(4)), &|it| it.world.fence(&[NodeId(4)])),
        (Hold::UnderReplicated, &|it| {
            restart(it, 2, crate::MetadataVersion::LATEST.level())
        }),
        (Hold::Moves, &reassign),
    ];
    for (hold, fault) in faults {
        let mut it = Controller::uneven();
        it.copies = false;

        fault(&mut it);
        it.call(Balancer::start);

        assert_eq!(it.run(DELAY + 10), 0, "{hold:?}");
        let report = it.report();
        assert_eq!((report.hold, report.is_balanced()), (Some(hold), false));
    }
}

#[test]
fn the_switch_stops_balancing_but_not_the_emptying_of_a_node() {
    let mut it = Controller::uneven();
    it.settings.is_enabled = Some(false);
    assert!(matches!(
        it.call(Balancer::start),
        BalanceResponse::Refused(_)
    ));
    it.world.join(1, None);
    assert_eq!(it.run(DELAY + 10), 0);
    assert!(it.report().moves_left > 0);

    it.cordon(2);
    it.run(10);
    assert_eq!((&it.replicas()[..2], it.rate()), (&[40, 0][..], None));

    it.settings.is_enabled = Some(true);
    it.run(10);
    assert_eq!(it.replicas()[1], 0);
    assert!(it.replicas()[0] <= 22, "{:?}", it.replicas());
}

#[test]
fn moves_are_bounded_also_under_a_new_controller_which_goes_on_at_once() {
    for (bytes, expected) in [(MIB, NODE_MOVES_MAX), (NODE_BYTES_MAX / 2, 2), (1 << 40, 1)] {
        let mut it = Controller::even();
        (it.bytes, it.copies) = (bytes, false);
        it.world.join(1, None);

        it.run(5);
        it.balancer = Balancer::default();
        it.run(5);
        assert_eq!((it.most_moving(), it.rate()), (expected, Some(RATE)));

        it.copies = true;
        it.run(20);
        assert!(it.replicas()[3] >= 27, "{:?}", it.replicas());
    }
}

#[test]
fn moves_to_a_node_whose_disk_fills_up_are_cancelled_unless_they_are_an_operators() {
    for (is_operators, has_new_controller) in [(false, false), (false, true), (true, false)] {
        let mut it = Controller::even();
        it.copies = false;
        it.world.join(1, None);
        it.run(3);
        it.placements += u64::from(is_operators);
        it.run(1);
        let (moving, incoming) = (it.moving(), it.replicas()[3]);
        assert!(incoming > 0 && moving >= incoming, "{moving}, {incoming}");

        let (full, process) = (NodeId(4), it.world.process(NodeId(4)));
        it.world.start_with(full, |facts| {
            (facts.process, facts.troubled) = (process, vec![thalweg_base::ShardId::ZERO]);
        });
        if has_new_controller {
            it.balancer = Balancer::default();
        }
        it.run(3);

        let left = if is_operators { incoming } else { 0 };
        assert_eq!(
            (it.moving(), it.replicas()[3]),
            (moving - incoming + left, left)
        );
    }
}

#[test]
fn the_rate_doubles_while_no_move_ends() {
    let mut it = Controller::even();
    it.copies = false;
    it.world.join(1, None);

    let rates = [25, 25, 25].map(|seconds| (it.run(seconds), it.rate()).1);

    assert_eq!(rates, [1, 2, 4].map(|times| Some(times * RATE)));
}

#[test]
fn emptying_waits_for_a_restart_and_then_replaces_a_new_replica_that_stays_down() {
    let mut it = Controller::uneven();
    it.copies = false;
    it.cordon(2);
    it.run(3);
    assert_eq!(it.moving(), NODE_MOVES_MAX);
    assert!(it.replicas()[2] > 0);

    it.world.fence(&[NodeId(3)]);
    it.world.fence(&[NodeId(2)]);
    it.copies = true;
    assert_eq!(it.run(20), 0);
    it.run(30);

    assert_eq!((it.replicas(), it.moving()), (vec![40, 0, 0, 40], 0));
    for command in [RosterCommand::Unregister, RosterCommand::FinishRemoval] {
        it.world.apply(&Command::Roster(NodeId(2), command));
    }
    assert!(it.world.metadata.roster().cordoned.is_empty());
}

#[test]
fn a_node_is_emptied_whichever_node_dies_at_whichever_time() {
    for (dead, seconds) in (1..=5).flat_map(|node| (0..4).map(move |it| (NodeId(node), it))) {
        let mut world = World::new(5, 1);
        world.create("t", 200, Replicas::Factor(3), 2);
        let mut it = Controller::of(world);
        it.cordon(1);
        it.run(seconds);

        it.world.fence(&[dead]);
        it.run(60);

        let left = (it.replicas()[0], it.moving());
        assert_eq!(left, (0, 0), "{dead:?} dies after {seconds} s");
    }
}

#[test]
fn an_unknown_node_and_the_last_one_cannot_be_cordoned() {
    let mut world = World::new(2, 1);
    let cordon = |node| Command::Balance(BalanceCommand::Cordon(NodeId(node)));
    world.apply(&cordon(1));

    for node in [2, 3] {
        let decided = world.metadata.decide(&cordon(node));
        assert!(matches!(decided, Err(Refusal::NotPossible { .. })));
    }
}

#[test]
fn an_upgraded_cluster_stores_nothing_new_until_an_operator_agrees() {
    let mut it = Controller::uneven();
    for level in [
        MetadataVersion::Elastic.level() - 1,
        crate::MetadataVersion::LATEST.level(),
    ] {
        it.world.fence(&[NodeId(4)]);
        it.world.start_with(NodeId(4), |it| it.level = level);
    }
    it.world.advance_moves();
    let restored = snapshot::from_bytes(&snapshot::to_bytes(&it.world.metadata));
    let restored = restored.expect("it is readable");
    assert_eq!(restored, it.world.metadata);

    it.run(2 * DELAY);
    assert_eq!(it.world.metadata.version(), restored.version());
    assert_eq!(it.report().hold, Some(Hold::Upgraded));

    it.settings.is_enabled = Some(true);
    assert!(it.run(10) > 0);
    assert!(!it.world.metadata.members.predates_balancer);
}

#[test]
fn a_cluster_of_350_nodes_empties_a_dead_node_and_fills_a_new_one() {
    let mut world = World::new(350, 1);
    for topic in 0..350 {
        world.create(&format!("t{topic}"), 400, Replicas::Factor(3), 2);
    }
    let mut it = Controller::of(world);
    let dead = NodeId(1);

    it.world.fence(&[dead]);
    it.cordon(dead.0);
    let emptying = it.run_moves();
    it.world.join(1, None);
    let filling = it.run_moves();

    println!("emptied in {emptying} s, filled in {filling} s");
    let mut leaders = [0; 351];
    for list in it.world.lists().values() {
        leaders[usize::from(list[0].0) - 1] += 1;
    }
    let replicas = it.replicas();
    assert_eq!((replicas[0], it.moving()), (0, 0));
    for (counts, share) in [(&replicas[1..], 1_200), (&leaders[1..], 400)] {
        let is_even = counts.iter().all(|it| it.abs_diff(share) <= share / 10);
        assert!(is_even, "{counts:?}");
    }
}
