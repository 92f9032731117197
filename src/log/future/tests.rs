//! Tests of future replicas, and of their originals.

use super::*;
use crate::test_world::{P, World, batch, marker, produced, transactional};

/// Copies the records of `P` that a consumer can read, and its state, to a new shard.
fn copied(source: &mut World) -> World {
    let mut target = World::empty();
    let start = source.facts(P).log_start;
    let slices = source.read(start.0).expect("it is readable");
    let state = source.partitions.replica_state(P).expect("it exists");
    let (partitions, journal) = (&mut target.partitions, &mut target.journal);
    partitions.create_future(journal, P);
    let appended = partitions.append_to_future(journal, (P, start), &slices, target.now);
    assert_eq!(appended, Ok(()));
    assert_eq!(partitions.complete_future(journal, &state), Ok(()));
    target.flush();
    target
}

#[test]
fn a_copy_knows_producers_whose_records_are_deleted_even_after_a_crash() {
    let mut source = World::with(&[]);
    source.append(&produced(7, 0)).expect("appended");
    source.append(&batch(&[1, 2, 3])).expect("appended");
    source.append(&transactional(8, 4)).expect("appended");
    source.append(&marker(8, false, 5)).expect("appended");
    source.append(&transactional(9, 6)).expect("appended");
    source.flush();
    let inside_a_batch = source.end(P) - 5;
    source.trim(Some(inside_a_batch)).expect("trimmed");
    source.flush();

    let mut target = copied(&mut source);
    target.crash();

    let state = |world: &World| {
        let facts = world.facts(P);
        let transactions = world.partitions.find(P).map(|it| it.transactions.clone());
        (facts.log_start, facts.end, facts.producers, transactions)
    };
    assert_eq!(state(&target), state(&source));
    assert_eq!(target.entries(P), source.entries(P));
}

#[test]
fn a_future_replica_takes_no_append_until_it_is_promoted_and_outlasts_a_snapshot() {
    let mut source = World::with(&[]);
    source.append(&batch(&[1])).expect("appended");
    source.flush();
    let mut target = copied(&mut source);

    let early = target.append(&batch(&[2])).map(drop);
    target.partitions.give_up([P]);
    (target.partitions).empty_former_replicas(&mut target.journal, usize::MAX);
    target.partitions.promote_future(P);
    target.append(&batch(&[2])).expect("appended");
    target.flush();

    assert_eq!(early, Err(LogError::NotLeader));
    assert_eq!(target.high_watermark(P), 2);
}

#[test]
fn a_frozen_replica_does_not_change() {
    let mut world = World::with(&[]);
    world.append(&batch(&[1])).expect("appended");
    world.flush();

    world.partitions.set_copy_state(P, CopyState::Frozen);

    assert_eq!(
        world.append(&batch(&[2])).map(drop),
        Err(LogError::NotLeader)
    );
    assert_eq!(world.trim(None), Err(LogError::NotLeader));
    let (partitions, journal) = (&mut world.partitions, &mut world.journal);
    let truncated = partitions.truncate_to_leader(journal, P, (Offset(0), Offset(0)));
    assert!(truncated.is_err() && partitions.is_copy_valid(P));
}

#[test]
fn a_truncation_invalidates_a_copy_in_progress() {
    let mut world = World::with(&[]);
    world.append(&batch(&[1])).expect("appended");
    world.flush();
    let (partitions, journal) = (&mut world.partitions, &mut world.journal);
    partitions.enter_set(P, SetId(1));
    partitions.set_copy_state(P, CopyState::Copying);

    let truncated = partitions.truncate_to_leader(journal, P, (Offset(0), Offset(0)));

    assert!(truncated.is_ok() && !partitions.is_copy_valid(P));
}
