use super::*;
use crate::replicated::SetId;
use crate::test_world::{P, World, batch, config, fetch_from};
use thalweg_journal::Sequence;
use thalweg_wire::batch::{BatchBuilder, BatchHeader, Codec, check_produced};

/// Returns a partition with four durable batches: offsets 0..2, 2..5, 5..6 and 6..8.
fn world() -> World {
    let mut world = World::with(&[]);
    for times in [&[10, 20][..], &[15, 40, 30], &[40], &[25, 26]] {
        world.append(&batch(times)).expect("appended");
    }
    world.flush();
    world
}

fn time(world: &mut World, time: i64) -> (i64, i64) {
    let found = world.list(OffsetSpec::Time(time));
    (found.offset, found.time)
}

#[test]
fn a_fetch_inside_a_batch_returns_the_whole_batch_and_what_follows() {
    let mut world = world();

    let slices = world.read(3).expect("read");

    let bases: Vec<i64> = slices.iter().map(|slice| slice.head.first.0).collect();
    assert_eq!(bases, [2, 5, 6]);
    let header = BatchHeader::parse(&slices[0].payload).expect("a batch");
    assert_eq!((header.base_offset, header.leader_epoch), (2, 0));
    assert!(
        slices
            .iter()
            .all(|slice| check_produced(&slice.payload).is_ok())
    );
}

#[test]
fn a_fetch_between_the_high_watermark_and_the_log_end_is_empty_but_no_error() {
    let mut world = world();
    world.append(&batch(&[50])).expect("appended");

    assert!(world.read(8).expect("read").is_empty());
    assert!(world.read(9).expect("read").is_empty());
    let (start, end) = (Offset(0), Offset(8));
    let refused = world.read(10).map(|_| ());
    assert_eq!(refused, Err(LogError::OffsetOutOfRange { start, end }));
    assert_eq!(world.read(7).expect("read").len(), 1);
}

#[test]
fn a_fetch_below_the_log_start_offset_is_out_of_range() {
    let mut world = world();
    world.trim(Some(3)).expect("trimmed");

    let (start, end) = (Offset(3), Offset(8));
    let refused = world.read(2).map(|_| ());
    assert_eq!(refused, Err(LogError::OffsetOutOfRange { start, end }));
    assert_eq!(world.read(3).expect("read").len(), 3);
}

#[test]
fn the_leader_epoch_of_a_client_is_checked_when_it_sends_one() {
    let mut world = world();
    let current = LeaderEpoch(4);
    world.partitions.configure(P, current, config(&[]));
    let plan = |epoch| {
        let leader_epoch = Some(LeaderEpoch(epoch));
        let params = FetchParams {
            leader_epoch,
            ..fetch_from(0)
        };
        world
            .partitions
            .plan_read(P, &params)
            .map(|plan| plan.leader_epoch)
    };

    assert_eq!(plan(3), Err(LogError::FencedLeaderEpoch { current }));
    assert_eq!(plan(4), Ok(current));
    assert_eq!(plan(5), Err(LogError::UnknownLeaderEpoch { current }));
}

#[test]
fn the_ends_of_a_partition_are_listed() {
    let mut world = world();
    world.trim(Some(3)).expect("trimmed");
    world.append(&batch(&[1])).expect("appended");

    assert_eq!(world.list(OffsetSpec::Latest).offset, 8);
    assert_eq!(world.list(OffsetSpec::Earliest).offset, 3);
    assert_eq!(world.list(OffsetSpec::EarliestLocal).offset, 3);
    assert_eq!(world.list(OffsetSpec::LatestTiered), OffsetFound::NONE);
}

#[test]
fn a_new_leader_lists_no_end_offset_until_it_knows_the_high_watermark() {
    let mut world = world();
    let set = SetId(1);
    world.partitions.enter_set(P, set);
    let tokens = world
        .partitions
        .begin_set_epoch(set, LeaderEpoch(1), Sequence(7));
    assert!(tokens.is_empty(), "{tokens:?}");
    let list = |world: &World, spec| {
        let isolation = Isolation::ReadUncommitted;
        let plan = world.partitions.plan_offset(P, spec, isolation, None);
        plan.map(|plan| matches!(plan, OffsetPlan::Known(found) if found.offset == 0))
    };

    assert_eq!(list(&world, OffsetSpec::Latest), Err(LogError::EndNotKnown));
    assert_eq!(
        list(&world, OffsetSpec::Time(1)),
        Err(LogError::EndNotKnown)
    );
    assert_eq!(list(&world, OffsetSpec::Earliest), Ok(true));

    world.partitions.commit_set(set, Sequence(7));
    world.flush();

    assert_eq!(world.list(OffsetSpec::Latest).offset, 8);
}

#[test]
fn a_time_finds_the_first_record_at_or_after_it_within_its_batch() {
    let mut world = world();

    assert_eq!(time(&mut world, 0), (0, 10));
    assert_eq!(time(&mut world, 10), (0, 10));
    assert_eq!(time(&mut world, 11), (1, 20));
    assert_eq!(time(&mut world, 21), (3, 40));
    assert_eq!(time(&mut world, 40), (3, 40));
    assert_eq!(time(&mut world, 41), (-1, -1));
}

#[test]
fn a_search_continues_past_a_batch_whose_matching_records_are_deleted() {
    let mut world = World::with(&[]);
    for times in [&[300, 100, 100][..], &[200]] {
        world.append(&batch(times)).expect("appended");
    }
    world.flush();
    world.trim(Some(1)).expect("trimmed");

    assert_eq!(time(&mut world, 100), (1, 100));
    assert_eq!(time(&mut world, 150), (3, 200));
    assert_eq!(time(&mut world, 250), (-1, -1));
}

#[test]
fn the_largest_time_finds_the_first_record_that_has_it() {
    let mut world = world();

    let found = world.list(OffsetSpec::MaxTimestamp);

    assert_eq!((found.offset, found.time), (3, 40));
    let mut empty = World::with(&[]);
    assert_eq!(empty.list(OffsetSpec::MaxTimestamp), OffsetFound::NONE);
    assert_eq!(empty.list(OffsetSpec::Time(0)), OffsetFound::NONE);
}

#[test]
fn under_read_committed_the_largest_time_has_no_offset_while_its_record_is_not_stable() {
    for (time, expected) in [(39, (3, 40)), (40, (3, 40)), (41, (-1, -1))] {
        let mut world = world();
        let open = BatchBuilder::new().producer(1, 0, 0).transactional();
        let open = check_produced(&open.value(5, b"open").build()).expect("valid");
        world.append(&open).expect("appended");
        world.append(&batch(&[time])).expect("appended");
        world.flush();

        let found = world.list_with(OffsetSpec::MaxTimestamp, Isolation::ReadCommitted);

        assert_eq!((found.offset, found.time), expected, "{time}");
        assert_eq!(world.list(OffsetSpec::MaxTimestamp).time, time.max(40));
    }
}

#[test]
fn a_time_is_found_inside_compressed_batches_too() {
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let mut world = World::with(&[]);
        let builder = BatchBuilder::new().codec(codec);
        let bytes = builder.value(5, b"a").value(9, b"b").value(7, b"c").build();
        world
            .append(&check_produced(&bytes).expect("valid"))
            .expect("appended");
        world.flush();

        assert_eq!(time(&mut world, 6), (1, 9), "{codec:?}");
    }
}

#[test]
fn under_append_times_every_record_has_its_batches_time() {
    let mut world = World::with(&[("message.timestamp.type", "LogAppendTime")]);
    let stamp = world.now.wall.0;
    let (appended, _) = world.append(&batch(&[1, 2, 3])).expect("appended");
    world.flush();

    assert_eq!(appended.log_append_time, stamp);
    assert_eq!(time(&mut world, stamp), (0, stamp));
    assert_eq!(time(&mut world, stamp + 1), (-1, -1));
}

fn found_in(plan: &SearchPlan, slice: &Slice) -> i64 {
    let found = plan.look_into(Some(slice)).step(&mut 1_000);
    found.expect("all of it was looked at").offset
}

#[test]
fn a_search_within_a_batch_goes_on_where_it_was_interrupted() {
    let values = (0..1_000).fold(BatchBuilder::new().codec(Codec::Zstd), |batch, time| {
        batch.value(time, b"value")
    });
    let mut world = world();
    let mut slice = world.read(2).expect("read").swap_remove(0);
    slice.payload = values.build();
    slice.head.time_max = 999;
    let plan = SearchPlan {
        stream: P,
        log_start: Offset(0),
        until: Offset(1_000),
        time: Some(900),
    };

    let mut search = plan.look_into(Some(&slice));
    let mut steps = 1;
    let found = loop {
        let mut bytes = 1_000;
        match search.step(&mut bytes) {
            Some(found) => break found,
            None => assert_eq!(bytes, 0),
        }
        steps += 1;
    };

    assert_eq!((found.offset, found.time), (900, 900));
    assert!(steps > 5, "{steps}");
}

#[test]
fn a_search_in_an_unparsable_batch_returns_its_first_offset() {
    let mut world = world();
    let mut slice = world.read(2).expect("read").swap_remove(0);
    slice.payload = slice.payload.slice(..62);
    let plan = SearchPlan {
        stream: P,
        log_start: Offset(0),
        until: Offset(8),
        time: Some(21),
    };

    assert_eq!(found_in(&plan, &slice), 2);
    slice.payload = slice.payload.slice(..5);
    assert_eq!(found_in(&plan, &slice), 2);
}

#[test]
fn a_new_leader_reports_no_false_truncation_while_its_high_watermark_lags() {
    let mut world = world();
    let set = SetId(1);
    world.partitions.enter_set(P, set);

    world
        .partitions
        .begin_set_epoch(set, LeaderEpoch(1), Sequence(7));

    let end = world.partitions.epoch_end(P, None, LeaderEpoch(0));
    assert_eq!(end, Ok((LeaderEpoch(0), Offset(8))));
}

#[test]
fn an_epoch_ends_where_the_next_one_began_to_write() {
    let mut world = world();
    world.partitions.configure(P, LeaderEpoch(3), config(&[]));
    let end = |world: &World, epoch| {
        let found = world.partitions.epoch_end(P, None, LeaderEpoch(epoch));
        found.map(|(epoch, offset)| (epoch.0, offset.0))
    };

    assert_eq!(end(&world, 0), Ok((0, 8)));
    assert_eq!(end(&world, 2), Ok((0, 8)));
    assert_eq!(end(&world, 3), Ok((3, 8)));
    assert_eq!(end(&world, 4), Ok((-1, -1)));
    world.append(&batch(&[1])).expect("appended");
    world.flush();
    assert_eq!(end(&world, 0), Ok((0, 8)));
    assert_eq!(end(&world, 3), Ok((3, 9)));
    world.crash();
    assert_eq!(end(&world, 2), Ok((0, 8)));
}
