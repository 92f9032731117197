use super::*;
use crate::members::membership;
use crate::test_world::World;
use crate::timeouts::Timeouts;
use crate::{Command, Registration, Replicas, snapshot};
use thalweg_base::random::Random;
use thalweg_base::{Span, Ticks};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);

/// Creates a topic with two partitions in one replica set on A, B and C.
fn with_topic(minimum: u16) -> World {
    let mut world = World::new(3, 1);
    world.create("t", 2, Replicas::Listed(vec![vec![A, B, C]]), minimum);
    for node in [A, B, C] {
        world.flushed.insert((node, ShardId(0)), 1 << 40);
        report(&mut world, node, (0, 0));
    }
    world
}

fn leader(world: &World) -> Option<NodeId> {
    world.set("t", 0).leader
}

fn report(world: &mut World, node: NodeId, end: (i32, u64)) {
    world.report(node, &world.set("t", 0), end);
}

fn start_rolled_back(world: &mut World, node: NodeId) {
    *world.flushed.entry((node, ShardId(0))).or_insert(1) -= 1;
    world.start(node);
}

fn wiped(facts: &mut Registration) {
    facts.journals = vec![facts.process << 8];
}

/// Fences C, B and A in that order, which leaves A and B in the ELR.
fn stopped_in_turn() -> World {
    let mut world = with_topic(2);
    [C, B, A].into_iter().for_each(|node| world.fence(&[node]));
    world
}

#[test]
fn a_rolled_back_replica_waits_for_the_complete_one() {
    let mut world = stopped_in_turn();

    start_rolled_back(&mut world, A);
    world.start(C);
    report(&mut world, A, (1, 5));
    report(&mut world, C, (1, 9));

    assert_eq!(leader(&world), None);
    let mut timeouts = Timeouts::default();
    for at in [Ticks(0), Ticks(0) + Span::seconds(3_600)] {
        assert_eq!(timeouts.overdue_election(&world.metadata, at), None);
    }
    let copy = snapshot::from_bytes(&snapshot::to_bytes(&world.metadata));
    assert_eq!(copy.as_ref(), Ok(&world.metadata));
    world.start(B);
    report(&mut world, B, (1, 9));
    assert_eq!(leader(&world), Some(B));
}

#[test]
fn a_rollback_concerns_the_sets_of_one_shard_only() {
    crate::test_world::widen_topics();
    let mut world = World::new(3, 2);
    world.create("t", 2, Replicas::Listed(vec![vec![A, B]; 2]), 2);
    let report_both = |world: &mut World, flushed: [u64; 2]| {
        for set in [0, 1].map(|partition| world.set("t", partition)) {
            let group = flushed[usize::from(set.shard.0)];
            world.flushed.insert((A, set.shard), group);
            world.report(A, &set, (1, 1));
        }
    };
    report_both(&mut world, [7, 7]);
    world.fence(&[A, B]);

    world.start(A);
    report_both(&mut world, [7, 6]);

    let sets = [0, 1].map(|partition| world.set("t", partition));
    let found = sets.map(|set| (set.shard.0, set.may_lead(A)));
    assert_eq!(found, [(0, true), (1, false)]);
}

#[test]
fn the_longest_log_leads_when_only_suspect_replicas_are_left() {
    for (end_of_c, expected) in [(3, A), (5, A), (9, C)] {
        let mut world = stopped_in_turn();
        start_rolled_back(&mut world, A);
        world.start_with(B, wiped);
        report(&mut world, A, (1, 5));
        report(&mut world, B, (0, 0));
        assert_eq!(leader(&world), None, "C may have more");

        world.start(C);
        report(&mut world, C, (1, end_of_c));

        assert_eq!(leader(&world), Some(expected));
    }
}

#[test]
fn the_only_replica_leads_after_a_rollback() {
    let mut world = World::new(3, 1);
    world.create("t", 1, Replicas::Listed(vec![vec![A]]), 1);
    world.fence(&[A]);

    start_rolled_back(&mut world, A);

    assert_eq!(leader(&world), Some(A));
}

#[test]
fn restarted_replicas_compare_their_logs_and_equal_ones_form_the_isr() {
    let mut world = with_topic(1);
    world.fence(&[A, B, C]);
    [A, B, C].into_iter().for_each(|node| world.start(node));

    report(&mut world, A, (1, 50));
    report(&mut world, C, (2, 9));
    assert_eq!(leader(&world), None);
    report(&mut world, B, (2, 9));

    assert_eq!(leader(&world), Some(B));
    assert_eq!(world.set("t", 0).in_sync, [B, C]);
}

#[test]
fn a_replica_that_lacks_only_a_deletion_of_records_neither_leads_nor_enters_the_isr() {
    let mut world = with_topic(2);
    world.fence(&[A, B, C]);
    [A, B, C].into_iter().for_each(|node| world.start(node));
    let mut set = ReplicaSet::clone(&world.set("t", 0));
    let log = |starts| LogEnd {
        partitions: 2,
        epoch: LeaderEpoch(1),
        offsets: 33,
        starts,
    };
    set.candidates.logs = vec![(A, log(0)), (B, log(13)), (C, log(13))];

    set.elect(LeaderEpoch(9), |_| true);

    assert_eq!((set.leader, set.in_sync), (Some(B), vec![B, C]));
}

#[test]
fn a_replica_that_crashed_leads_alone_after_five_seconds() {
    let mut world = stopped_in_turn();
    world.start(A);
    report(&mut world, A, (1, 5));
    let mut timeouts = Timeouts::default();
    let mut at = |ms| timeouts.overdue_election(&world.metadata, Ticks(0) + Span::millis(ms));

    let (early, due) = ([at(0), at(4_999)], at(5_000));

    assert_eq!(early, [None, None]);
    world.apply(&due.expect("the wait is over"));
    assert_eq!(leader(&world), Some(A));
    assert!(world.set("t", 0).may_lead(B), "nothing is committed yet");
}

#[test]
fn the_wait_for_eligible_replicas_starts_again_when_a_node_returns_but_is_bounded() {
    let mut world = stopped_in_turn();
    world.start(A);
    report(&mut world, A, (1, 5));
    let mut timeouts = Timeouts::default();

    let elected_at = (0..60).find(|second| {
        match second % 2 {
            0 => world.start(C),
            _ => world.fence(&[C]),
        }
        let now = Ticks(0) + Span::seconds(*second);
        timeouts.overdue_election(&world.metadata, now).is_some()
    });

    assert_eq!(elected_at, Some(20));
}

#[test]
fn a_replica_that_was_only_fenced_leads_at_once() {
    let mut world = stopped_in_turn();
    let process = world.process(B);

    world.start_with(B, |facts| facts.process = process);

    assert_eq!(leader(&world), Some(B));
}

#[test]
fn an_unclean_election_takes_the_longest_log_and_only_the_named_partition() {
    let mut world = with_topic(1);
    [C, B, A].into_iter().for_each(|node| world.fence(&[node]));
    let candidate = |world: &World| {
        let place = world.metadata.partition("t", 0).expect("it exists");
        world.metadata.unclean_candidate(place)
    };
    assert_eq!(candidate(&world), Err(NoCandidate::AllOffline));
    [B, C].into_iter().for_each(|node| world.start(node));
    report(&mut world, B, (1, 4));
    assert_eq!(candidate(&world), Err(NoCandidate::ReportMissing));
    report(&mut world, C, (1, 6));

    let (id, partitions) = (world.id("t"), vec![0]);
    world.apply(&Command::ElectUnclean { id, partitions });

    let [elected, other] = [0, 1].map(|partition| world.set("t", partition));
    assert_eq!((elected.leader, elected.may_lead(A)), (Some(C), false));
    assert_eq!((other.leader, other.may_lead(A)), (None, true));
    assert!(elected.epoch > other.epoch);
    assert_eq!(candidate(&world), Err(NoCandidate::HasLeader));
}

#[test]
#[should_panic(expected = "the leader is not in the ISR")]
fn a_decision_that_breaks_an_invariant_is_never_logged() {
    let world = with_topic(2);
    let mut set = ReplicaSet::clone(&world.set("t", 0));
    set.in_sync.retain(|node| *node != A);
    set.version += 1;

    world
        .metadata
        .assert_invariants(&membership(None, vec![set]));
}

/// `decide` asserts the invariants at every step.
#[test]
fn any_history_keeps_the_invariants_and_ends_with_a_leader_unless_all_is_lost() {
    for seed in 0..200 {
        let mut random = Random::with_seed(seed);
        let mut world = with_topic(1 + random.below(3) as u16);
        (0..60).for_each(|_| random_step(&mut world, &mut random));

        for node in [A, B, C] {
            if !world.metadata.is_live(node) {
                world.start(node);
            }
        }
        for (partition, node) in [0, 1]
            .into_iter()
            .flat_map(|it| [(it, A), (it, B), (it, C)])
        {
            world.report(node, &world.set("t", partition), (1, random.below(3)));
        }

        for set in [0, 1].map(|partition| world.set("t", partition)) {
            assert_ne!(set.leader.is_some(), set.is_lost(), "seed {seed}: {set:?}");
        }
    }
}

fn random_step(world: &mut World, random: &mut Random) {
    let node = [A, B, C][random.below(3) as usize];
    let partition = random.below(2) as u32;
    let (found, id) = (world.set("t", partition), world.id("t"));
    let (set, version, epoch) = (found.id, found.version, found.epoch);
    let command = match (world.metadata.is_live(node), random.below(9)) {
        (false, 0) => return world.start_with(node, wiped),
        (false, 1) => return start_rolled_back(world, node),
        (false, _) => return world.start(node),
        (true, 0 | 1) => return world.fence(&[node]),
        (true, 2) => return world.report(node, &found, (1, random.below(3))),
        (true, 3) if found.leader.is_some() => Command::EnterInSync {
            set,
            version,
            node,
            process: world.process(node),
        },
        (true, 4) => Command::LeaveInSync {
            set,
            version,
            node,
            has_lost: random.one_in(2),
        },
        (true, 5) => Command::DistrustLeader {
            set,
            epoch,
            by: node,
        },
        (true, 6) => Command::ElectUnclean {
            id,
            partitions: vec![partition],
        },
        (true, 7) => Command::ApplyMinimum {
            id,
            configured: 1 + random.below(3) as u16,
        },
        (true, _) => Command::ElectReported { overdue: vec![set] },
    };
    drop(world.metadata.apply(&command));
}
