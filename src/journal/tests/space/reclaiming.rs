//! Tests of how dead bytes are reclaimed: by pressure, when idle, and behind the replay.

use crate::tests::world::{World, settings};
use crate::{JournalError, Settings, SortSettings};
use thalweg_base::{ByteCount, Span};
use thalweg_runtime::DiskOp;

const SEGMENT: u64 = 1 << 20;
const KEPT: u64 = 16;
const DELETED: u64 = 17;
/// Entries that are too large to count as scattered.
const LENGTH: usize = 20_000;

/// Returns a journal that sorts, on a disk of `segments` segments, four of which are the reserve.
fn world(segment_bytes: u64, segments: u64) -> World {
    let settings = Settings {
        segment_bytes: ByteCount(segment_bytes),
        chunk_bytes: ByteCount(segment_bytes / 2),
        cache_bytes: ByteCount::mib(1),
        reserve_bytes: ByteCount(4 * segment_bytes),
        ..settings()
    };
    let mut world = World::with(1, settings);
    world.disk.capacity = Some(segments * segment_bytes + 8_192);
    world.tick_and_sort();
    world
}

/// Stages an entry as a producer does, which waits while the journal is busy. Returns false if the
/// disk is full.
fn produce(world: &mut World, stream: u64, length: usize) -> bool {
    for _ in 0..100_000 {
        match world.stage(stream, 1, length) {
            Ok(_) => return true,
            Err(JournalError::Busy) => assert!(world.step() || world.journal.rewrites_on()),
            Err(JournalError::Full) => return false,
            Err(error) => panic!("{error:?}"),
        }
    }
    panic!("the journal stays busy");
}

/// Writes `count` entries, `percent` of them to `DELETED`. Returns false if the disk is full.
fn mix(world: &mut World, count: u64, percent: u64) -> bool {
    (0..count).all(|number| {
        if number.is_multiple_of(10) {
            while world.step() {}
        }
        let is_deleted = number * percent % 100 < percent;
        produce(world, if is_deleted { DELETED } else { KEPT }, LENGTH)
    })
}

/// Lets time pass in which a producer writes a little.
fn stay_busy(world: &mut World) {
    for _ in 0..6 {
        produce(world, KEPT, LENGTH);
        world.tick_and_sort();
    }
}

/// Runs turns in which all other disk operations hang.
fn answer_only_space_queries(world: &mut World) {
    for _ in 0..10 {
        world.turn();
        (world.disk.in_flight).retain(|op| matches!(op, DiskOp::Space { .. }));
        if let Some(done) = world.disk.complete_one(&mut world.random) {
            world.journal.completed(world.now, done);
        }
    }
}

/// Returns the dead bytes of the sealed segments per retained byte.
fn dead_share(world: &World) -> f64 {
    world.journal.writer.sealed_dead_bytes() as f64 / world.journal.disk_usage().batches.0 as f64
}

#[test]
fn deleting_less_than_half_of_each_segment_frees_a_full_disk() {
    for restarts in [false, true] {
        let mut world = world(SEGMENT, 24);
        assert!(!mix(&mut world, 2_000, 30));
        let full = world.journal.disk_usage();

        world.drop_stream(DELETED);
        if restarts {
            world.restart_cold();
        }
        world.tick_and_sort();
        world.tick_and_sort();

        assert!(dead_share(&world) < 0.1, "{:?}", world.journal.disk_usage());
        assert!(mix(&mut world, full.batches.0 / 6 / LENGTH as u64, 0));
        world.crash_and_reopen();
    }
}

#[test]
fn without_sorting_the_cleaner_frees_a_full_disk() {
    let mut world = world(SEGMENT, 24);
    world.restart_cold();
    assert!(!mix(&mut world, 2_000, 40));

    world.drop_stream(DELETED);
    for _ in 0..100 {
        world.now.ticks = world.now.ticks + Span::seconds(1);
        world.journal.survey();
        world.settle();
    }

    assert!(mix(&mut world, 200, 0));
    assert_eq!(world.sorted(), []);
    world.crash_and_reopen();
}

#[test]
fn producers_wait_until_dead_bytes_are_below_a_tenth_before_they_are_refused() {
    let mut world = world(SEGMENT, 32);

    // No tick comes, so only the waiting producers start the sorter.
    while mix(&mut world, 50, 30) {
        world.trim(DELETED, world.end_of(DELETED));
    }

    let kept = world.end_of(KEPT) as u64 * LENGTH as u64;
    assert!(kept * 11 / 10 > (32 - 5 - 2) * SEGMENT, "{kept}");
    assert!(world.journal.is_full());
    world.check_all();
}

#[test]
fn producers_are_refused_when_reclaiming_takes_too_long() {
    let mut world = world(SEGMENT, 16);
    while !world.journal.lacks_space_for_rewrites() {
        mix(&mut world, 10, 30);
    }
    world.drop_stream(DELETED);
    answer_only_space_queries(&mut world);
    while world.stage(KEPT, 1, LENGTH).is_ok() {}
    answer_only_space_queries(&mut world);
    assert_eq!(world.stage(KEPT, 1, LENGTH), Err(JournalError::Busy));

    world.now.ticks = world.now.ticks + Span::seconds(1);
    answer_only_space_queries(&mut world);

    assert_eq!(world.stage(KEPT, 1, LENGTH), Err(JournalError::Full));
}

#[test]
fn with_half_of_the_disk_free_dead_bytes_are_copied_away_only_when_idle() {
    let mut world = world(SEGMENT, 100);
    mix(&mut world, 1_000, 40);
    world.drop_stream(DELETED);

    stay_busy(&mut world);
    assert_eq!(world.journal.sorter.counts.written_bytes, 0);
    world.sort_all();

    assert!(dead_share(&world) < 0.2, "{:?}", world.journal.disk_usage());
    world.check_all();
}

#[test]
fn the_deadest_segments_go_first_and_the_others_only_as_the_disk_fills() {
    let mut world = world(SEGMENT, 50);
    for percent in [20, 45, 20] {
        mix(&mut world, 400, percent);
    }
    world.drop_stream(DELETED);

    stay_busy(&mut world);
    assert_eq!(world.sorted(), []);
    world.disk.capacity = Some(world.disk.used() + 15 * SEGMENT);
    stay_busy(&mut world);
    let first: Vec<u32> = world.sorted().iter().map(|it| it.segment).collect();
    world.disk.capacity = Some(world.disk.used() + 6 * SEGMENT);
    stay_busy(&mut world);

    assert!(
        !first.is_empty() && first.iter().all(|it| (9..=17).contains(it)),
        "{first:?}"
    );
    assert!(world.sorted().len() > 12, "{:?}", world.sorted());
}

/// Equal shares of a folded part make a sparse segment look as dense as its neighbours.
#[test]
fn dead_bytes_that_folded_parts_hide_are_reclaimed() {
    let mut world = world(SEGMENT, 1_000);
    world.settings.parts_max = 4;
    world.restart_cold();
    for round in 0..24 {
        mix(&mut world, 49, [0, 0, 45][round % 3]);
        world.settle();
        world.journal.end_segment();
    }
    assert!(world.parts().1 > 0);

    world.drop_stream(DELETED);
    world.sort_all();

    assert!(dead_share(&world) <= 0.125, "{}", dead_share(&world));
    world.check_all();
}

#[test]
fn checkpoints_release_dead_segments_when_idle_after_a_start_and_on_a_full_disk() {
    let segment = SEGMENT / 4;
    for (is_full, restarts) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut world = world(segment, if is_full { 30 } else { 1_000 });
        // The states of these streams fill two segments, and take 16 rounds.
        world.journal.writer.checkpoints.streams_min = 1;
        // Waiting producers would start the checkpoints.
        world.journal.writer.may_sort = false;
        for stream in 100..3_500 {
            world.trim(stream, 1);
        }
        assert_eq!(mix(&mut world, 400, 100), !is_full);
        world.drop_stream(DELETED);
        world.settle();
        assert!(world.disk.used() > 16 * segment);

        if restarts {
            world.restart_cold();
        }
        world.sort_all();
        let groups = world.journal.writer.counts().groups;
        world.sort_all();

        assert!(
            world.disk.used() < 9 * segment,
            "{:?}",
            world.journal.segments()
        );
        assert_eq!(world.journal.writer.counts().groups, groups, "it has ended");
        assert!(mix(&mut world, 100, 0));
        world.crash_and_reopen();
    }
}

#[test]
fn a_long_delay_does_not_keep_the_files_of_segments_that_were_sealed_early() {
    let mut world = world(4 * SEGMENT, 1_000);
    let settings = SortSettings {
        is_enabled: true,
        delay: Span::seconds(3_600),
    };

    for _ in 0..20 {
        world.interleave(50, 40, 150);
        world.now.ticks = world.now.ticks + Span::seconds(5);
        world.journal.sort(settings, world.now);
        world.finish_sorting();
    }

    let segments = world.journal.segments();
    let unsorted = segments.iter().filter(|it| !it.sorted).count();
    assert!(segments.len() > 12 && unsorted <= 4, "{segments:?}");
}
