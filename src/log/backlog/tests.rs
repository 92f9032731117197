use super::*;
use crate::test_world::{P, World, batch, marker, transactional};
use thalweg_wire::batch::{BatchBuilder, check_produced};

fn query(world: &mut World, offset: i64, is_repeated: bool) -> Backlog {
    let query = BacklogQuery {
        stream: P,
        offset: Offset(offset),
        is_repeated,
    };
    let backlog = world.partitions.backlog(&mut world.journal, query);
    backlog.expect("the partition is led")
}

/// Returns the number of records from `offset` on, and the timestamp of the first.
fn lag(world: &mut World, offset: i64) -> (Option<i64>, Option<i64>) {
    let backlog = query(world, offset, false);
    let records = backlog.records_end.map(|end| end.0 - backlog.start.0);
    (records, backlog.oldest.map(|time| time.0))
}

#[test]
fn a_backlog_lies_between_the_log_start_and_the_high_watermark() {
    let mut world = World::with(&[]);
    for times in [&[10, 11][..], &[20], &[30, 32, 31]] {
        world.append(&batch(times)).expect("it is appended");
    }
    world.flush();
    world.append(&batch(&[40])).expect("it is appended");

    assert_eq!(lag(&mut world, 0), (Some(6), Some(10)));
    assert_eq!(lag(&mut world, 2), (Some(4), Some(20)));
    assert_eq!(lag(&mut world, 4), (Some(2), Some(30)));
    assert_eq!(lag(&mut world, 6), (Some(0), None));
    assert_eq!(lag(&mut world, 99), (Some(0), None));

    world.trim(Some(2)).expect("it is trimmed");
    world.flush();
    assert_eq!(lag(&mut world, 0), (Some(5), Some(20)));
}

#[test]
fn markers_give_no_timestamp_and_do_not_count_at_the_end() {
    let mut world = World::with(&[]);
    let (first, second) = (transactional(1, 10), transactional(2, 30));
    for batch in [first, marker(1, true, 20), second, marker(2, true, 40)] {
        world.append(&batch).expect("it is appended");
    }
    world.flush();

    assert_eq!(lag(&mut world, 0), (Some(3), Some(10)));
    assert_eq!(lag(&mut world, 1), (Some(2), Some(30)));
    assert_eq!(lag(&mut world, 3), (Some(0), None));

    for _ in 0..LAG_TRAILING_ROWS_MAX {
        world.append(&marker(2, false, 50)).expect("it is appended");
    }
    world.flush();
    assert_eq!(lag(&mut world, 3), (Some(0), None));
}

#[test]
fn an_index_and_a_header_that_are_not_in_memory_are_loaded_for_a_new_query_only() {
    let mut world = World::with(&[]);
    for time in 100..200 {
        let first = BatchBuilder::new().value(time, &[7; 20_000]);
        let bytes = first.value(time + 3_600_000, b"an hour later").build();
        let batch = check_produced(&bytes).expect("a valid batch");
        world.append(&batch).expect("it is appended");
        world.flush();
    }
    let before = query(&mut world, 6, false);
    world.crash();
    world.create(P, &[]);

    for is_repeated in [true, true, false] {
        let backlog = query(&mut world, 6, is_repeated);
        assert_eq!((backlog.oldest, backlog.is_complete()), (None, false));
        assert_eq!(backlog.or_earlier(before), before);
        (0..10).for_each(|_| world.step());
    }

    assert_eq!(lag(&mut world, 6), (Some(194), Some(103)));
    assert!(world.journal.take_finished().is_empty());
}

#[test]
fn an_earlier_answer_is_not_used_for_other_batches() {
    let earlier = Backlog {
        epoch: LeaderEpoch(1),
        log_start: Offset(1),
        held_by: None,
        start: Offset(3),
        end: Offset(9),
        records_end: Some(Offset(8)),
        oldest: Some(WallMs(50)),
    };
    let filled = |epoch, start, end, records_end: Option<i64>| {
        let backlog = Backlog {
            epoch: LeaderEpoch(epoch),
            start: Offset(start),
            end: Offset(end),
            records_end: records_end.map(Offset),
            oldest: None,
            ..earlier
        };
        let backlog = backlog.or_earlier(earlier);
        (backlog.records_end, backlog.oldest)
    };

    assert_eq!(filled(1, 3, 9, None), (Some(Offset(8)), Some(WallMs(50))));
    assert_eq!(filled(1, 3, 10, None), (None, Some(WallMs(50))));
    assert_eq!(filled(1, 3, 9, Some(3)), (Some(Offset(3)), None));
    assert_eq!(filled(1, 4, 9, None), (None, None));
    assert_eq!(filled(2, 3, 9, None), (None, None));
}

#[test]
fn aborted_batches_count_like_markers_and_open_ones_name_their_producer() {
    let mut world = World::with(&[]);
    for batch in [batch(&[5]), transactional(1, 10), transactional(2, 20)] {
        world.append(&batch).expect("it is appended");
    }
    world.flush();
    let held_by = |world: &mut World| [0, 1, 2].map(|offset| query(world, offset, false).held_by);
    assert_eq!(lag(&mut world, 1), (Some(2), Some(10)));
    assert_eq!(held_by(&mut world), [None, Some(1), Some(1)]);

    world.append(&marker(1, false, 30)).expect("it is appended");
    assert_eq!(lag(&mut world, 1), (Some(2), Some(10)), "not durable yet");
    world.flush();
    assert_eq!(lag(&mut world, 1), (Some(2), Some(20)));
    assert_eq!(held_by(&mut world), [None, Some(2), Some(2)]);

    world.append(&marker(2, false, 40)).expect("it is appended");
    world.flush();
    assert_eq!(lag(&mut world, 0), (Some(1), Some(5)));
    assert_eq!(lag(&mut world, 1), (Some(0), None));
    assert_eq!(held_by(&mut world), [None; 3]);
}

#[test]
fn a_partition_counts_as_changed_until_its_high_watermark_has_reached_its_end() {
    let mut world = World::with(&[]);
    let (mut since, ticks, wall) = (Default::default(), thalweg_base::Ticks(0), WallMs(1));
    let mut changed_by_query = |world: &mut World| {
        let now = thalweg_base::Now { ticks, wall };
        since = world.journal.changed_since(since, 9, now).next;
        query(world, 0, false);
        world.journal.changed_since(since, 9, now).streams
    };

    world.append(&batch(&[10])).expect("it is appended");
    assert_eq!(changed_by_query(&mut world), Some(vec![P]));
    world.flush();
    assert_eq!(changed_by_query(&mut world), Some(vec![]));
}

#[test]
fn an_extended_answer_equals_a_new_one() {
    let (mut extended, mut random) = (0, thalweg_base::random::Random::with_seed(1));
    for _ in 0..20 {
        let (mut world, mut earlier) = (World::with(&[]), Vec::<Backlog>::new());
        for step in 0..14 {
            let producer = step - random.below(3) as i64;
            // A producer's batch or marker may be refused, which is as good as any other step.
            let _ = match random.below(7) {
                0 => world.trim(Some(step / 3)).map(drop),
                1 | 2 => world.append(&transactional(step, step)).map(drop),
                3 | 4 => (world.append(&marker(producer.max(0), step % 2 == 0, step))).map(drop),
                _ => world.append(&batch(&[step, step])).map(drop),
            };
            world.flush();

            let current: Vec<_> = (0..20).map(|it| query(&mut world, it, false)).collect();
            for (earlier, expected) in earlier.iter().zip(&current) {
                for found in current.iter().filter_map(|it| earlier.extended_to(*it)) {
                    assert_eq!(found, *expected);
                    extended += 1;
                }
            }
            earlier = current;
        }
    }
    assert!(extended > 1_000, "{extended}");
}
