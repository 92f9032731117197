use super::balancer::{Controller, DEAD_DELAY, RATE};
use super::planner::MIB;
use crate::balance::*;
use crate::roster::RosterCommand;
use crate::test_world::World;
use crate::{Command, MetadataVersion, Refusal, Replicas, snapshot};
use thalweg_base::{NodeId, Span};

pub const DEAD: NodeId = NodeId(4);

impl Controller {
    /// These nodes with an even topic of three replicas. Node 4 has just died.
    fn with_dead_node(nodes: u16) -> Self {
        let mut world = World::new(nodes, 1);
        world.create("t", 60, Replicas::Factor(3), 2);
        let mut it = Self::of(world);
        it.world.fence(&[DEAD]);
        it
    }

    /// Like `with_dead_node`, with the first moves in progress.
    fn replacing(nodes: u16) -> Self {
        let mut it = Self::with_dead_node(nodes);
        it.copies = false;
        assert!(it.run(DEAD_DELAY + 3) > 0);
        it
    }

    pub fn dead(&self) -> Vec<u16> {
        let dead = &self.world.metadata.roster().dead;
        dead.iter().map(|node| node.0).collect()
    }

    /// Returns the status of node 4, as `cluster status` requests it.
    pub fn status(&mut self) -> DownNode {
        let BalanceResponse::Plan(report) = self.call(|it, at| it.report(at, Some(0))) else {
            panic!("the status waits for a plan");
        };
        let mut nodes = report.down_nodes.into_iter();
        nodes.find(|it| it.node == DEAD).expect("it is down")
    }
}

#[test]
fn a_dead_node_is_emptied_after_the_delay_at_the_balancers_rate_and_is_not_removed() {
    let mut it = Controller::with_dead_node(4);

    assert_eq!(it.run(DEAD_DELAY - 10), 0);
    let waiting = it.status();
    it.copies = false;
    it.run(13);
    let (moving, rate) = (it.status(), it.rate());
    it.copies = true;
    it.run(30);

    assert_eq!(waiting.seconds_left, Some(10));
    assert!(waiting.text.contains("other nodes in 10 s"), "{waiting:?}");
    assert_eq!((&*moving.state, rate), ("moving", Some(RATE)));
    assert_eq!((it.replicas(), it.rate()), (vec![60, 60, 60, 0], None));
    assert!(it.status().text.contains("'thalweg cluster remove-node 4'"));
    let restored = snapshot::from_bytes(&snapshot::to_bytes(&it.world.metadata));
    assert_eq!(restored.as_ref(), Ok(&it.world.metadata));
}

#[test]
fn the_new_replicas_stay_in_the_rack_of_the_dead_node() {
    let mut world = World::default();
    for rack in ["a", "b", "c", "a", "b", "c"] {
        world.join(1, Some(rack));
    }
    world.create("t", 60, Replicas::Factor(3), 2);
    let mut it = Controller::of(world);

    it.world.fence(&[DEAD]);
    it.run(DEAD_DELAY + 30);

    assert_eq!((it.replicas()[0], it.replicas()[3]), (60, 0));
}

#[test]
fn nothing_moves_while_a_condition_fails_and_the_status_names_it() {
    type Change<'a> = &'a dyn Fn(&mut Controller);
    let restart = |it: &mut Controller, level: u16| {
        it.world.fence(&[NodeId(5)]);
        (it.world).start_with(NodeId(5), |it| it.level = level);
    };
    let cases: [(&str, Change<'_>); 4] = [
        ("another node is down", &|it| it.world.fence(&[NodeId(5)])),
        ("disk space", &|it| it.free_bytes = Some(100 * MIB)),
        ("balance --on", &|it| it.settings.is_enabled = Some(false)),
        ("rule out a downgrade", &|it| {
            restart(it, MetadataVersion::Elastic.level() - 1);
            restart(it, MetadataVersion::LATEST.level());
        }),
    ];
    for (reason, change) in cases {
        let mut world = World::new(5, 1);
        world.create("t", 60, Replicas::Factor(3), 2);
        let mut it = Controller::of(world);
        change(&mut it);
        it.world.fence(&[DEAD]);

        assert_eq!((it.run(2 * DEAD_DELAY), it.dead()), (0, vec![]), "{reason}");
        let DownNode { state, text, .. } = it.status();
        assert!(state == "blocked" && text.contains(reason), "{text}");
    }
}

#[test]
fn the_replacement_starts_once_the_replicas_fit() {
    let mut it = Controller::with_dead_node(4);
    // Each of the other nodes lacks 15 partitions of 10 MiB, and a plan takes half of the space.
    it.free_bytes = Some(299 * MIB);
    assert_eq!(it.run(DEAD_DELAY + 5), 0);

    it.free_bytes = Some(300 * MIB);
    it.run(60);

    assert_eq!(it.replicas(), [60, 60, 60, 0]);
}

#[test]
fn a_new_controller_counts_the_moves_in_progress_against_the_free_space() {
    let mut it = Controller::replacing(4);

    (it.balancer, it.free_bytes) = (Balancer::default(), Some(299 * MIB));

    assert_eq!((it.run(5), it.dead()), (0, vec![]));
}

#[test]
fn a_long_replacement_stops_if_other_writes_fill_the_disks() {
    let mut it = Controller::replacing(4);

    it.free_bytes = Some(0);
    it.run(300);
    it.copies = true;

    assert_eq!((it.run(60), &*it.status().state), (0, "blocked"));
    assert!(it.replicas()[3] > 0);
}

#[test]
fn a_raised_delay_also_holds_a_replacement_that_waits_for_space() {
    let mut it = Controller::with_dead_node(4);
    it.free_bytes = Some(0);
    it.run(DEAD_DELAY + 5);

    (it.free_bytes, it.settings.dead_node_delay) = (None, Span::seconds(2 * DEAD_DELAY));

    assert_eq!(it.run(60), 0);
}

#[test]
fn the_delay_counts_only_while_one_controller_sees_the_node_as_the_only_one_down() {
    let mut it = Controller::with_dead_node(5);
    it.run(100);

    it.world.fence(&[NodeId(5)]);
    it.run(2 * DEAD_DELAY);
    it.world.start(NodeId(5));
    it.now = it.now + Span::seconds(86_400);
    it.run(10);
    let left = it.status().seconds_left;
    it.balancer = Balancer::default();

    assert_eq!(left, Some(DEAD_DELAY - 110));
    assert_eq!(it.status().seconds_left, Some(DEAD_DELAY));
}

#[test]
fn a_node_that_returns_gets_the_whole_delay_again() {
    let mut it = Controller::with_dead_node(4);
    it.run(DEAD_DELAY - 10);

    it.world.start(DEAD);
    it.run(1);
    it.world.fence(&[DEAD]);

    assert_eq!(it.run(DEAD_DELAY - 10), 0);
}

#[test]
fn a_new_controller_continues_at_once() {
    let mut it = Controller::replacing(4);

    (it.balancer, it.copies) = (Balancer::default(), true);
    it.run(30);

    assert_eq!(it.replicas()[3], 0);
}

#[test]
fn no_move_starts_while_a_second_node_is_down_or_the_switch_is_off() {
    for is_switch in [false, true] {
        let mut it = Controller::replacing(6);
        match is_switch {
            true => it.settings.is_enabled = Some(false),
            false => it.world.fence(&[NodeId(5)]),
        }
        it.copies = true;
        assert_eq!((it.run(100), it.dead(), it.rate()), (0, vec![], None));

        match is_switch {
            true => it.settings.is_enabled = None,
            false => it.world.start(NodeId(5)),
        }
        it.run(30);

        assert_eq!((it.replicas()[3], it.moving()), (0, 0));
    }
}

#[test]
fn a_return_ends_the_controllers_cordon_and_never_the_operators() {
    // The operator cordons the node before the delay ends, during the moves, after them, or never.
    for cordons_at in 0..4 {
        let mut it = Controller::with_dead_node(4);
        for (step, seconds) in [1, DEAD_DELAY + 2, 30].into_iter().enumerate() {
            it.copies = step == 2;
            it.run(seconds);
            if step == cordons_at {
                it.cordon(DEAD.0);
            }
        }

        it.world.start(DEAD);
        it.run(DEAD_DELAY);

        let is_cordoned = cordons_at < 3;
        assert!(it.dead().is_empty());
        assert_eq!(it.world.metadata.takes_replicas(DEAD), !is_cordoned);
        assert_eq!(it.replicas()[3] == 0, is_cordoned);
    }
}

#[test]
fn a_replaced_node_does_not_prevent_the_next_replacement_and_can_be_removed() {
    let mut it = Controller::with_dead_node(5);
    it.run(DEAD_DELAY + 30);

    it.world.fence(&[NodeId(5)]);
    it.run(DEAD_DELAY + 30);
    for command in [RosterCommand::Unregister, RosterCommand::FinishRemoval] {
        it.world.apply(&Command::Roster(DEAD, command));
    }

    assert_eq!((it.replicas(), it.dead()), (vec![60, 60, 60, 0], vec![5]));
}

#[test]
fn a_node_that_died_before_its_upgrade_is_replaced_and_a_live_node_never() {
    let mut it = Controller::with_dead_node(4);
    (it.world).start_with(DEAD, |it| it.level = MetadataVersion::FaultModel.level());
    let cordon = Command::Balance(BalanceCommand::CordonDead(DEAD));
    let decided = it.world.metadata.decide(&cordon);
    assert!(matches!(decided, Err(Refusal::Outdated)));

    it.world.fence(&[DEAD]);
    it.run(DEAD_DELAY + 30);

    assert_eq!(it.replicas()[3], 0);
}
