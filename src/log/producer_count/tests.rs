use super::*;
use crate::error::LogError;
use crate::retention_clock::RetentionTime;
use crate::test_world::{P, World, produced, transactional};
use thalweg_base::WallMs;

/// The producer with an open transaction, and with the oldest offset.
const IN_TRANSACTION: i64 = 1_000;

fn with_producers(mut world: World, count: i64) -> World {
    let batches = (0..count).map(|id| produced(id, 0));
    for batch in std::iter::once(transactional(IN_TRANSACTION, 5)).chain(batches) {
        world.append(&batch).expect("appended");
    }
    world.flush();
    world
}

fn check_retention_after(world: &mut World, span: Span) {
    world.now.ticks = world.now.ticks + span;
    let time = RetentionTime {
        at: WallMs(0),
        held_back_ms: 0,
        ticks: world.now.ticks,
    };
    let removed = world.partitions.retain(&mut world.journal, time, 10);
    assert_eq!(removed, Ok(0));
}

fn is_known(world: &World, producer: i64) -> bool {
    world.partitions.knows_producer(P, producer, 0)
}

#[test]
fn the_memory_limit_evicts_only_idle_producers_without_an_open_transaction() {
    let mut world = World::with(&[]);
    world.partitions.limit_producers(1);
    let mut world = with_producers(world, 100);

    check_retention_after(&mut world, Span::seconds(3_000));
    assert_eq!(world.facts(P).producers, 101);
    let (retry, _) = world.append(&produced(0, 0)).expect("it is a duplicate");
    assert!(retry.duplicate);
    world.append(&produced(7, 3)).expect("appended");
    check_retention_after(&mut world, Span::seconds(600));

    assert!(is_known(&world, IN_TRANSACTION) && is_known(&world, 7));
    assert_eq!(world.partitions.producer_count.total, 2);
    let (idle, oldest) = (99, 0);
    let evicted = world.partitions.evicted_producers();
    assert_eq!(evicted, EvictedProducers { idle, oldest });
}

#[test]
fn idle_producers_are_evicted_without_retention() {
    let mut world = with_producers(World::with(&[]), 10);
    world.partitions.limit_producers(1);

    let later = world.now.ticks + Span::seconds(3_601);
    world.partitions.expire_producers(later, 10);

    assert_eq!(world.partitions.evicted_producers().idle, 10);
}

#[test]
fn below_the_memory_limit_idle_producers_stay_until_they_expire() {
    let mut world = with_producers(World::with(&[]), 10);

    check_retention_after(&mut world, Span::seconds(80_000));

    assert_eq!(world.partitions.producer_count.total, 11);
}

#[test]
fn the_fixed_limit_evicts_and_counts_the_oldest_producers_without_an_open_transaction() {
    let mut world = World::with(&[]);
    world.partitions.producer_count.total = PRODUCERS_PER_SHARD;
    let count = PRODUCERS_PER_PARTITION_MIN;

    let world = with_producers(world, count as i64);

    assert!(is_known(&world, IN_TRANSACTION) && !is_known(&world, 0));
    assert!(is_known(&world, count as i64 - 1));
    let (kept, counted) = (world.facts(P).producers, world.partitions.producer_count);
    assert_eq!(counted.total, PRODUCERS_PER_SHARD + kept);
    assert_eq!(counted.evicted.oldest, (count + 1 - kept) as u64);
}

#[test]
fn new_idempotent_producers_are_refused_while_active_ones_use_up_the_memory() {
    let mut world = World::with(&[]);
    world.partitions.limit_producers(5);
    world.partitions.refuse_producers_from(10);
    let mut world = with_producers(world, 9);

    let refused = world.append(&produced(9, 0)).err();

    assert_eq!(refused, Some(LogError::TooManyProducers));
    assert_eq!(world.facts(P).producers, 10);
    world.append(&produced(0, 3)).expect("it is known");
    world.append(&transactional(2_000, 5)).expect("appended");
    world.flush();
    check_retention_after(&mut world, RETRY_SPAN);
    world.append(&produced(9, 0)).expect("memory is free again");
}

#[test]
fn a_start_raises_the_limit_only_for_far_more_producers_than_it_allows() {
    for (limit, expected) in [(100, 0), (50, 125)] {
        let mut world = with_producers(World::with(&[]), 99);
        let mut count = ProducerCount {
            refused_from: limit,
            ..ProducerCount::default()
        };

        count.loaded(0, world.partitions.found_at_recovery(P));

        assert_eq!((count.total, count.raised), (100, expected));
    }
}
