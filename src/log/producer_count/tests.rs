use super::*;
use crate::admit::encode_note;
use crate::error::LogError;
use crate::offset::{LeaderEpoch, Offset};
use crate::producers::ProducerBatch;
use crate::retention_clock::RetentionTime;
use crate::test_world::{P, World, marker, produced, transactional};
use thalweg_base::Ticks;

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
fn beyond_the_fixed_limits_a_retry_is_recognised_until_its_producer_is_idle() {
    let claim = |id| ProducerBatch {
        id,
        epoch: 0,
        base_sequence: 0,
        count: 1,
    };
    let many = PRODUCERS_PER_PARTITION as i64 + 500;
    for (others, producers) in [(0, many), (PRODUCERS_PER_SHARD, 200)] {
        let mut world = World::with(&[]);
        let partition = world.partitions.found_at_recovery(P);
        let mut count = ProducerCount {
            total: others,
            ..ProducerCount::default()
        };
        for id in 0..producers {
            let at = LastWrite::Unsaved(Ticks(0));
            partition.producers.note(&claim(id), Offset(id), -1, at);
            count.appended(id as usize, partition);
        }
        let day = Span::seconds(86_400);

        count.expire(partition, |_| Span::seconds(3_599), day);

        assert!(partition.producers.find_duplicate(&claim(0)).is_some());
        count.expire(partition, |_| RETRY_SPAN, day);
        assert_eq!((partition.producers.len(), count.total), (0, others));
    }
}

#[test]
fn a_full_partition_refuses_new_producers_and_markers_evict_none_that_has_written() {
    let mut world = World::with(&[]);
    world.partitions.producer_count.partition_max = 16;
    let mut world = with_producers(world, 15);

    for id in 2_000..2_100 {
        world.append(&marker(id, true, 5)).expect("appended");
    }

    for new in [produced(15, 0), transactional(2_099, 5)] {
        assert_eq!(world.append(&new).err(), Some(LogError::TooManyProducers));
    }
    assert!((0..15).all(|id| is_known(&world, id)));
    let kept = world.facts(P).producers;
    assert!(kept <= 18, "{kept}");
    assert_eq!(world.partitions.producer_count.total, kept);
    world.append(&produced(0, 3)).expect("it is known");
}

#[test]
fn a_copy_evicts_only_producers_with_old_timestamps_and_only_beyond_a_fixed_limit() {
    const NOW: WallMs = WallMs(10 * RETRY_MS as i64);
    let mut world = World::with(&[]);
    let partition = world.partitions.found_at_recovery(P);
    let (mut count, total) = (ProducerCount::default(), 2 * PRODUCERS_PER_PARTITION as i64);
    let mut header = produced(0, 0).header;

    for id in 0..total {
        header.producer_id = id;
        let head = EntryHead {
            stream: P,
            first: Offset(3 * id).into(),
            term: LeaderEpoch(0).into(),
            count: 3,
            length: 100,
            time_max: if id == 7 { NOW.0 - 1_000 } else { 5 },
            note: encode_note(&header, None),
        };
        count.copy(partition, &head, LastWrite::Unsaved(Ticks(0)), NOW);
    }

    let is_kept = |id| partition.producers.has_batch_of(id);
    assert!(is_kept(7) && !is_kept(8));
    assert!((total / 2..total).all(is_kept));
    assert!(partition.producers.len() <= PRODUCERS_PER_PARTITION / 16 * 17);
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
