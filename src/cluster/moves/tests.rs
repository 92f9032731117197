use super::*;
use crate::test_world::{World, kind};
use crate::{MIN_ISR_KEY, Replicas, snapshot};
use thalweg_base::random::Random;
use thalweg_log::Overrides;

fn nodes(ids: &[u16]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

/// Builds five nodes, and the topic `t` with one partition on these and a min ISR of up to two.
fn world(replicas: &[u16]) -> World {
    let mut world = World::new(5, 1);
    let minimum = replicas.len().min(2) as u16;
    world.create("t", 1, Replicas::Listed(vec![nodes(replicas)]), minimum);
    world
}

impl World {
    fn reassign(&mut self, target: Option<&[u16]>) -> Result<(), Refusal> {
        let command = Command::Reassign {
            id: self.id("t"),
            first: 0,
            replicas: vec![target.map(nodes)],
            kind: kind(2),
        };
        self.metadata.apply(&command).map(drop)
    }

    fn move_to(&mut self, target: &[u16]) {
        self.reassign(Some(target)).expect("it is possible");
    }

    /// Adds these nodes to the ISR where that is possible, and elects the preferred leader.
    fn catch_up(&mut self, ids: &[u16]) {
        for node in nodes(ids) {
            let set = self.set("t", 0);
            let _ = self.metadata.apply(&Command::EnterInSync {
                set: set.id,
                version: set.version,
                node,
                process: self.process(node),
            });
        }
        self.transfer_leaderships();
    }

    fn complete(&mut self) -> Result<(), Refusal> {
        let commands = self.metadata.move_completions(&self.set("t", 0));
        self.metadata.apply(&commands[0]).map(drop)
    }
}

#[test]
fn a_replica_is_removed_only_when_the_whole_target_is_in_the_isr_and_leads() {
    let mut world = world(&[1, 2, 3]);

    world.move_to(&[4, 5, 3]);
    let wide = world.set("t", 0);
    let at_first = world.complete();
    world.catch_up(&[4]);
    let without_one = world.complete();
    world.catch_up(&[5]);
    world.complete().expect("the target is ready");

    assert_eq!(wide.nodes, nodes(&[4, 5, 3, 1, 2]));
    assert_eq!(
        (wide.adding(), wide.removing()),
        (nodes(&[4, 5]), nodes(&[1, 2]))
    );
    assert_eq!(
        [at_first, without_one],
        [const { Err(Refusal::Outdated) }; 2]
    );
    let set = world.set("t", 0);
    assert_eq!((&set.nodes, &set.in_sync), (&nodes(&[4, 5, 3]), &set.nodes));
    assert_eq!((set.leader, set.is_reassigning()), (Some(NodeId(4)), false));
    assert!(set.epoch > wide.epoch);
    assert!(world.metadata.unused_sets(&[]).contains(&wide.id));
}

#[test]
fn a_completion_is_refused_if_the_isr_has_changed_since_its_request() {
    let mut world = world(&[1, 2, 3]);
    world.move_to(&[1, 2, 4]);
    world.catch_up(&[4]);
    let requested = world.metadata.move_completions(&world.set("t", 0));

    world.fence(&[NodeId(4)]);
    world.start(NodeId(4));
    world.catch_up(&[4]);

    assert_eq!(world.metadata.apply(&requested[0]), Err(Refusal::Outdated));
}

#[test]
fn a_move_away_from_a_dead_node_completes_and_one_to_it_waits() {
    for (target, completes) in [([1, 2, 4], true), ([1, 3, 4], false)] {
        let mut world = world(&[1, 2, 3]);
        world.fence(&[NodeId(3)]);

        world.move_to(&target);
        world.catch_up(&[3, 4]);

        assert_eq!(world.complete().is_ok(), completes, "{target:?}");
    }
}

#[test]
fn the_former_min_isr_applies_until_the_target_is_in_sync() {
    for (former, target, minimums) in [
        (&[1, 2, 3][..], &[3][..], [2, 1]),
        (&[1], &[2], [1, 1]),
        (&[1], &[2, 3], [1, 2]),
    ] {
        let mut world = world(former);

        world.move_to(target);
        let during = world.set("t", 0).min_isr();
        assert_eq!(world.metadata.min_isr_changes(2), []);
        world.catch_up(target);
        world.complete().expect("the target is ready");

        assert_eq!([during, world.set("t", 0).min_isr()], minimums);
        assert_eq!(world.metadata.min_isr_changes(2), []);
    }
}

#[test]
fn a_cancellation_restores_the_former_replicas_in_their_order() {
    for target in [&[4, 1, 2][..], &[2, 3], &[2, 4, 1, 3], &[3, 1, 2, 4]] {
        let mut world = world(&[3, 1, 2]);
        world.move_to(target);

        world.reassign(None).expect("it is in progress");

        let set = world.set("t", 0);
        assert_eq!((&set.nodes, set.min_isr()), (&nodes(&[3, 1, 2]), 2));
        assert_eq!(world.reassign(None), Err(Refusal::Unchanged), "{target:?}");
    }
}

#[test]
fn a_cancellation_keeps_an_added_replica_of_the_isr_until_the_former_ones_are_ready() {
    let mut world = world(&[1]);
    world.move_to(&[2]);
    world.catch_up(&[2]);
    world.fence(&[NodeId(1)]);

    world.reassign(None).expect("it is in progress");
    let (waiting, too_early) = (world.set("t", 0), world.complete());
    world.start(NodeId(1));
    world.catch_up(&[1]);
    world.complete().expect("the target is ready");

    assert_eq!(
        (waiting.leader, waiting.removing()),
        (Some(NodeId(2)), nodes(&[2]))
    );
    assert_eq!(too_early, Err(Refusal::Outdated));
    assert_eq!(world.set("t", 0).nodes, nodes(&[1]));
}

#[test]
fn an_incomplete_copy_of_the_only_in_sync_replica_stays_until_the_completion() {
    for target in [[1, 2], [1, 4]] {
        let mut world = world(&[1, 2]);
        world.fence(&[NodeId(2)]);
        world.move_to(&[1, 3]);

        world.move_to(&target);
        let waiting = world.set("t", 0);
        world.start(NodeId(2));
        world.catch_up(&target);
        world.complete().expect("the target is ready");

        assert!(waiting.removing().contains(&NodeId(3)));
        assert_eq!(world.set("t", 0).nodes, nodes(&target));
    }
}

#[test]
fn a_new_target_drops_only_the_added_replicas_that_have_not_caught_up() {
    let mut world = world(&[1, 2]);
    world.move_to(&[3, 4]);
    world.catch_up(&[4]);

    world.move_to(&[5, 1]);

    let set = world.set("t", 0);
    assert_eq!(
        (&set.nodes, set.former()),
        (&nodes(&[5, 1, 4, 2]), nodes(&[1, 2]))
    );
}

#[test]
fn a_move_survives_a_snapshot_and_a_change_of_min_isr_and_takes_no_new_topic() {
    let mut world = world(&[1, 2, 3]);
    world.move_to(&[1, 2]);
    let moving = world.set("t", 0).moving.clone();

    world.create("u", 1, Replicas::Listed(vec![nodes(&[1, 2, 3])]), 2);
    world.apply(&Command::AlterConfig {
        ends_pause: None,
        id: world.id("t"),
        configs: Overrides::from([(MIN_ISR_KEY.to_owned(), "3".to_owned())]),
        minimum: None,
    });

    let copy = snapshot::from_bytes(&snapshot::to_bytes(&world.metadata));
    assert_eq!(copy.as_ref(), Ok(&world.metadata));
    assert_eq!(
        (&world.set("t", 0).moving, world.set("t", 0).min_isr()),
        (&moving, 3)
    );
    assert_eq!(world.set("u", 0).moving, None);
}

/// `Metadata::decide` asserts the invariants of each set.
#[test]
fn no_sequence_of_reassignments_removes_a_complete_replica_before_a_completion() {
    for seed in 0..300 {
        let mut random = Random::with_seed(seed);
        let mut world = world(&[1, 2, 3]);
        for _ in 0..60 {
            let (before, node) = (world.set("t", 0), 1 + random.below(5) as u16);
            let step = random.below(7);
            match step {
                0 => {
                    let others = (1..=5).filter(|it| *it != node && random.one_in(3));
                    let target: Vec<u16> = [node].into_iter().chain(others).collect();
                    let _ = world.reassign(Some(&target));
                }
                1 => _ = world.reassign(None),
                2 => _ = world.complete(),
                _ if !world.metadata.is_live(NodeId(node)) => world.start(NodeId(node)),
                3 => world.fence(&[NodeId(node)]),
                _ => world.catch_up(&[node]),
            }

            let set = world.set("t", 0);
            let mut removed = without(&before.nodes, &set.nodes).into_iter();
            let is_completion = step == 2 && set.nodes.iter().all(|it| before.is_in_sync(*it));
            assert!(
                is_completion || removed.all(|node| !before.may_lead(node)),
                "{seed}: {before:?} -> {set:?}"
            );
            assert!(
                usize::from(set.min_isr()) <= set.nodes.len(),
                "{seed}: {set:?}"
            );
        }
    }
}
