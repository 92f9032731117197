use super::*;
use crate::test_world::{P, World, batch, config};
use crate::{LeaderEpoch, OffsetSpec};
use thalweg_base::Ticks;
use thalweg_journal::StreamId;

const HOUR_MS: i64 = 3_600_000;

/// The default `log.retention.check.interval.ms`.
const ROUND: Span = Span::seconds(300);

/// Lets the grace period pass, then applies retention at the time `wall`.
fn retain(world: &mut World, wall: i64) -> u64 {
    let mut removed = 0;
    for _ in 0..2 {
        removed += check_once(world, 0);
        world.now.ticks = world.now.ticks + ROUND;
    }
    removed + check_once(world, wall)
}

/// Runs one retention check at the time `wall`.
fn check_once(world: &mut World, wall: i64) -> u64 {
    let time = RetentionTime {
        at: WallMs(wall),
        held_back_ms: 0,
        ticks: world.now.ticks,
    };
    let removed = world.partitions.retain(&mut world.journal, time, 10);
    removed.expect("retention runs")
}

/// Returns a partition with `batches` batches of 30 KB, whose timestamps count up from 0.
fn filled(overrides: &[(&str, &str)], batches: i64) -> World {
    let mut world = World::with(overrides);
    for n in 0..batches {
        let big = thalweg_wire::batch::BatchBuilder::new().value(n, &[0; 30_000]);
        let big = thalweg_wire::batch::check_produced(&big.build()).expect("valid");
        world.append(&big).expect("appended");
        world.flush();
    }
    world
}

#[test]
fn a_sealed_extent_is_deleted_once_all_its_records_have_expired() {
    let mut world = filled(&[("retention.ms", "1000")], 20);
    let (extent, sealed) = world.journal.oldest_extent(P).expect("an extent");
    assert!(sealed && extent.end.0 < 19, "{extent:?}");

    assert_eq!(retain(&mut world, extent.time_max + 1_000), 0);
    let removed = retain(&mut world, extent.time_max + 1_001);

    assert_eq!(removed, extent.end.0 as u64);
    assert_eq!(world.facts(P).log_start, Offset(extent.end.0));
    world.flush();
    world.crash();
    assert_eq!(world.facts(P).log_start, Offset(extent.end.0));
}

#[test]
fn the_newest_extent_also_expires_and_offsets_continue() {
    let mut world = filled(&[("retention.ms", "1000")], 20);

    assert_eq!(retain(&mut world, 1_020), 20);

    assert_eq!((world.facts(P).log_start, world.end(P)), (Offset(20), 20));
    world.append(&batch(&[5])).expect("appended");
    assert_eq!(world.end(P), 21);
}

#[test]
fn a_record_an_hour_is_kept_for_its_hour_though_the_segment_never_fills() {
    let kept = [("retention.ms", "3600000")];
    let mut world = World::with(&kept);
    for hour in 0..50 {
        world.append(&batch(&[hour * HOUR_MS])).expect("appended");
        world.flush();

        retain(&mut world, hour * HOUR_MS + 1);

        assert_eq!(world.facts(P).log_start, Offset(hour));
        assert_eq!(world.read(hour).map(|slices| slices.len()), Ok(1));
    }
    world.flush();
    world.crash();
    world.partitions.configure(P, LeaderEpoch(0), config(&kept));
    assert_eq!(world.facts(P).log_start, Offset(49));
    world.append(&batch(&[50 * HOUR_MS])).expect("appended");
    world.flush();
    assert_eq!(retain(&mut world, 50 * HOUR_MS + 1), 1);
}

#[test]
fn old_records_before_young_ones_are_kept_until_they_are_visible() {
    let mut world = World::with(&[("retention.ms", "1000")]);
    world.append(&batch(&[5])).expect("appended");
    world.flush();
    world.append(&batch(&[6])).expect("appended");
    world.append(&batch(&[HOUR_MS])).expect("appended");

    assert_eq!(retain(&mut world, HOUR_MS), 1);
    world.flush();
    assert_eq!(retain(&mut world, HOUR_MS), 1);
    assert_eq!(retain(&mut world, HOUR_MS), 0);
}

#[test]
fn size_retention_deletes_the_oldest_extents_while_enough_bytes_remain() {
    let keep = 300_000;
    let mut world = filled(
        &[
            ("retention.bytes", &keep.to_string()),
            ("retention.ms", "-1"),
        ],
        40,
    );
    let before = world.facts(P).bytes.0;

    assert!(retain(&mut world, i64::MAX) > 0);

    let after = world.facts(P).bytes.0;
    assert!(after < before && after >= keep, "{before} -> {after}");
    let (oldest, _) = world.journal.oldest_extent(P).expect("an extent");
    assert!(after - oldest.bytes.0 < keep);
}

#[test]
fn records_above_the_high_watermark_are_never_deleted() {
    let mut world = World::with(&[("retention.ms", "1")]);
    world.append(&batch(&[5])).expect("appended");

    assert_eq!(retain(&mut world, HOUR_MS), 0);
    world.flush();
    assert_eq!(retain(&mut world, HOUR_MS), 1);
}

#[test]
fn retention_waits_for_its_confirmation_and_ignores_the_bytes_appended_meanwhile() {
    let configs = [("retention.bytes", "300000"), ("retention.ms", "-1")];
    let expected = retain(&mut filled(&configs, 40), 0);
    let mut world = filled(&configs, 40);
    let time = RetentionClock::started(None, None, world.now).read(world.now);
    let selected = (world.partitions).select_for_retention(&mut world.journal, time, 10);
    for _ in 0..40 {
        world.append(&batch(&[5; 1_000])).expect("appended");
        world.flush();
    }

    let removed = [time.ticks, time.ticks + Span(1)]
        .map(|at| world.partitions.retain_selected(&mut world.journal, at));

    assert_eq!((selected, removed), (Ok(()), [Ok(0), Ok(expected)]));
    assert!(retain(&mut world, 0) > 0);
}

#[test]
fn unlimited_retention_and_compacted_topics_delete_nothing() {
    for kept in [("retention.ms", "-1"), ("cleanup.policy", "compact")] {
        let mut world = World::with(&[]);
        world.append(&batch(&[5])).expect("appended");
        world.flush();
        world
            .partitions
            .configure(P, LeaderEpoch(0), config(&[kept]));

        assert_eq!(retain(&mut world, i64::MAX), 0, "{kept:?}");
    }
}

#[test]
fn a_compact_and_delete_topic_applies_time_and_size_retention() {
    let with = |key, value| {
        let mut world = filled(&[], 20);
        let configured = config(&[("cleanup.policy", "compact,delete"), (key, value)]);
        world.partitions.configure(P, LeaderEpoch(0), configured);
        world
    };

    let mut old = with("retention.ms", "1000");
    assert_eq!((retain(&mut old, 1_000), retain(&mut old, 1_020)), (0, 20));
    assert!(retain(&mut with("retention.bytes", "1"), 0) > 0);
}

#[test]
fn retention_eventually_visits_every_partition() {
    let mut world = World::with(&[("retention.ms", "1")]);
    for n in 30..60 {
        world.create(StreamId(n), &[("retention.ms", "1")]);
        world
            .append_to(StreamId(n), &batch(&[5]))
            .expect("appended");
    }
    world.flush();

    let mut removed = 0;
    for _ in 0..8 {
        removed += check_once(&mut world, HOUR_MS);
        world.now.ticks = world.now.ticks + ROUND;
    }

    assert_eq!(removed, 30);
}

#[test]
fn records_with_old_timestamps_are_kept_for_one_to_two_grace_periods() {
    // The grace period is the smaller of retention.ms and the check interval.
    for (kept_ms, wait) in [("86400000", ROUND), ("20000", Span::seconds(20))] {
        let mut world = World::with(&[("retention.ms", kept_ms)]);
        let (wall, mut came) = (world.now.wall.0, world.now.ticks);
        for _ in 0..3 {
            world.append(&batch(&[5, 6])).expect("appended");
            world.flush();
            came = world.now.ticks;
            let mut stayed = Span(0);
            while check_once(&mut world, wall) == 0 {
                world.now.ticks = world.now.ticks + Span::seconds(5);
                stayed = world.now.ticks.since(came);
                assert!(stayed <= Span(2 * wait.0 + 10_000_000_000), "{stayed:?}");
            }
            assert!(stayed >= wait, "{stayed:?}");
        }
        assert!(came > Ticks(0));
    }
}

#[test]
fn after_a_restart_only_recent_records_get_a_new_grace_period() {
    let mut world = World::with(&[]);
    for epoch in 1..4 {
        world.partitions.begin_epoch(LeaderEpoch(epoch));
        world.append(&batch(&[5])).expect("appended");
        world.flush();
        world.crash();
    }
    let wall = world.now.wall.0;

    world.partitions.found_old(LeaderEpoch(3));

    assert_eq!(check_once(&mut world, wall), 2);
    assert_eq!(check_once(&mut world, wall), 0);
    world.now.ticks = world.now.ticks + ROUND;
    assert_eq!(check_once(&mut world, wall), 1);
}

#[test]
fn size_retention_and_delete_records_have_no_grace_period() {
    let mut world = filled(&[("retention.bytes", "300000")], 40);
    assert!(check_once(&mut world, 0) > 0);

    assert_eq!(world.trim(None), Ok(Offset(40)));
}

#[test]
fn partitions_with_short_retention_are_checked_more_often() {
    let mut world = World::with(&[]);
    for n in 30..1_030 {
        world.create(StreamId(n), &[]);
    }
    let wall = world.now.wall.0;
    world
        .partitions
        .configure(P, LeaderEpoch(0), config(&[("retention.ms", "10000")]));
    world.append(&batch(&[5])).expect("appended");
    world.flush();

    let mut removed = 0;
    for _ in 0..5 {
        removed += check_once(&mut world, wall);
        world.now.ticks = world.now.ticks + Span::seconds(5);
    }

    assert_eq!(removed, 1);
    // Raising the retention returns the partition to the normal schedule.
    world.partitions.configure(P, LeaderEpoch(0), config(&[]));
    check_once(&mut world, wall);
    assert!(world.partitions.short_retention.is_empty());
}

#[test]
fn records_without_timestamps_expire_by_append_time() {
    let mut world = World::with(&[("retention.ms", "1000")]);
    world.append(&batch(&[-1, -1])).expect("appended");
    world.flush();
    let came = world.now.wall.0;

    assert_eq!(retain(&mut world, came + 1_000), 0);
    assert_eq!(retain(&mut world, came + 1_001), 2);
}

/// Returns a partition with one batch per value, the first of which is lost to corruption.
fn without_its_first(values: &[&[u8]]) -> World {
    let mut world = World::with(&[]);
    for value in values {
        let batch = thalweg_wire::batch::BatchBuilder::new().value(1, value);
        let batch = thalweg_wire::batch::check_produced(&batch.build()).expect("valid");
        world.append(&batch).expect("appended");
        world.flush();
    }
    let in_header = 20;
    assert!(world.disk.rot_page_of(values[0], in_header));
    world.crash();
    world
}

#[test]
fn only_retention_and_delete_records_advance_the_log_start_past_lost_records() {
    const YEAR_MS: i64 = 8_760 * HOUR_MS;
    let ways: [fn(&mut World); 2] = [
        |world| assert_eq!(world.trim(Some(1)), Ok(Offset(1))),
        |world| assert_eq!(retain(world, YEAR_MS), 3),
    ];
    for (way, start) in ways.into_iter().zip([1, 3]) {
        let mut world = without_its_first(&[b"the first", b"the second", b"the third"]);
        for _ in 0..3 {
            let read = world.read(0);
            let Err(LogError::Journal(JournalError::Lost { first, end, .. })) = read else {
                panic!("what is lost was read as {read:?}");
            };
            assert_eq!((first.0, end.0), (0, 1));
            assert_eq!(world.list(OffsetSpec::Earliest).offset, 0);
            assert_eq!(world.read(1).map(|slices| slices.len()), Ok(2));
            world.flush();
            world.crash();
        }

        way(&mut world);
        world.flush();
        world.crash();

        assert_eq!(world.facts(P).log_start, Offset(start));
        assert_eq!(world.list(OffsetSpec::Earliest).offset, start);
        let left = world.read(start).map(|slices| slices.len() as i64);
        assert_eq!(left, Ok(3 - start));
    }
}

/// A follower's clock and segments may differ, so the leader decides what is deleted.
#[test]
fn only_the_leader_applies_retention() {
    let set = crate::SetId(1);
    let mut world = filled(&[("retention.ms", "1000")], 20);
    world.partitions.enter_set(P, set);
    let end = thalweg_journal::Sequence(u64::MAX);
    world.partitions.commit_set(set, end);
    world.settle();

    assert_eq!(retain(&mut world, 5_000), 0);
    world.partitions.lead_set(set, true);
    assert_eq!(retain(&mut world, 5_000), 20);
}
