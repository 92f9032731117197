//! Tests of truncating streams and appending different entries at the same indexes.

use super::world::{World, settings};
use crate::cleaning::phase::{Job, Merge, Phase};
use crate::format::superblock::SUPERBLOCK_FILE;
use crate::{Entry, Index, JournalError, ReadRequest, ReadToken, Settings, StreamId, Term};
use thalweg_base::ByteCount;
use thalweg_base::crc::crc32c;
use thalweg_runtime::DiskOp;

fn few_parts() -> Settings {
    Settings {
        cache_bytes: ByteCount::kib(128),
        index_cache_bytes: ByteCount::kib(64),
        parts_max: 6,
        ..settings()
    }
}

fn stage(world: &mut World, first: i64, term: i32) -> Result<(), JournalError> {
    let entry = Entry {
        stream: StreamId(16),
        first: Index(first),
        term: Term(term),
        count: 1,
        time_max: 0,
        note: [0; 16],
        head: &[],
        body: b"body",
        body_sum: crc32c(b"body"),
        flush_within: None,
    };
    world.journal.stage(&entry).map(|_| ())
}

/// Truncates the newest entries of a stream and appends others.
fn truncate_and_append(world: &mut World, stream: u64, entries: i64) {
    let end = world.end_of(stream);
    let first = world.journal.range(StreamId(stream)).expect("a range").0.0;
    // Every entry here covers two indexes.
    let from = (end - 2 * entries).max(first + (end - first) % 2);
    if from < end {
        world.truncate(stream, from);
    }
    for _ in 0..world.random.below(2 * entries as u64 + 1) {
        world.stage_retrying(stream, 2, 700);
    }
}

#[test]
fn entries_appended_after_a_truncation_replace_the_old_ones() {
    let mut world = World::new(1);
    for _ in 0..30 {
        world.stage_retrying(16, 2, 500);
        world.stage_retrying(17, 2, 500);
    }
    world.settle();

    world.truncate(16, 20);
    let ended = world.journal.range(StreamId(16));
    for _ in 0..5 {
        world.stage_retrying(16, 2, 600);
    }

    assert_eq!(ended, Some((Index(0), Index(20))));
    assert_eq!(world.end_of(16), 30);
    world.check_all();
    world.crash_and_reopen();
    world.stage_retrying(16, 2, 600);
    world.check_all();
    world.close();
    world.reopen().expect("a journal opens");
    world.check_all();
}

#[test]
fn a_stream_can_be_truncated_to_empty_and_appended_to_again() {
    let mut world = World::new(2);
    for _ in 0..300 {
        world.stage_retrying(16, 2, 3_000);
    }
    world.settle();

    world.truncate(16, 0);
    world.settle();

    assert_eq!(world.journal.stream_bytes(StreamId(16)), ByteCount(0));
    assert_eq!(world.journal.oldest_extent(StreamId(16)), None);
    world.stage_retrying(16, 2, 10);
    world.check_all();
    world.crash_and_reopen();
    assert_eq!(world.end_of(16), 2);
}

/// A follower truncates to its log start offset, which lies inside a part.
#[test]
fn truncating_at_the_first_index_frees_the_trimmed_front_of_its_part() {
    let mut world = World::new(2);
    for _ in 0..30 {
        world.stage_retrying(16, 2, 500);
    }
    world.trim(16, 20);
    world.settle();

    world.truncate(16, 20);

    assert_eq!(world.journal.stream_bytes(StreamId(16)), ByteCount(0));
    world.stage_retrying(16, 2, 10);
    world.check_all();
    world.crash_and_reopen();
    world.check_all();
}

#[test]
fn an_out_of_order_index_or_term_is_rejected() {
    let mut world = World::new(3);
    assert_eq!(stage(&mut world, 5, 1), Err(JournalError::OutOfRange));
    for first in 0..3 {
        stage(&mut world, first, 5 + first as i32).expect("it follows");
    }

    let wrong = [(2, 7), (4, 7), (3, 6), (i64::MIN, 7)];
    let refused = wrong.map(|(first, term)| stage(&mut world, first, term));

    assert_eq!(refused, [Err(JournalError::OutOfRange); 4]);
    for (stream, end) in [(16, 4), (16, -1), (17, 0)] {
        let cut = world.journal.truncate(StreamId(stream), Index(end));
        assert_eq!(cut, Err(JournalError::OutOfRange));
    }
}

#[test]
fn after_a_truncation_the_term_may_fall_to_that_of_the_last_remaining_entry() {
    let mut world = World::new(4);
    for (first, term) in [(0, 3), (1, 7), (2, 9)] {
        stage(&mut world, first, term).expect("it follows");
    }

    world
        .journal
        .truncate(StreamId(16), Index(1))
        .expect("a truncation");

    assert_eq!(stage(&mut world, 1, 2), Err(JournalError::OutOfRange));
    assert_eq!(stage(&mut world, 1, 5), Ok(()));
}

#[test]
fn the_first_truncation_raises_the_format_version_before_its_group_is_written() {
    let is_new = |op: &DiskOp| match op {
        DiskOp::Write { data, .. } => data.starts_with(b"TWG1\x02\0"),
        _ => false,
    };
    let raised = |world: &World| {
        world
            .disk
            .locate_in(SUPERBLOCK_FILE, b"TWS1\x02\0")
            .is_some()
    };
    let mut world = World::new(6);
    for _ in 0..3 {
        world.stage_retrying(16, 2, 500);
        while world.step() {
            assert!(
                !world.disk.in_flight.iter().any(is_new),
                "nothing was truncated"
            );
        }
    }
    assert!(!raised(&world));

    world.truncate(16, 2);
    let mut written = 0;
    while world.step() {
        let new = world.disk.in_flight.iter().filter(|op| is_new(op)).count();
        assert!(new == 0 || raised(&world), "an older version would open it");
        written += new;
    }

    assert!(written > 0);
    // With both superblock slots lost, the version comes from the groups.
    world.disk.corrupt(SUPERBLOCK_FILE, 9);
    world.disk.corrupt(SUPERBLOCK_FILE, 4096 + 9);
    world.reopen().expect("a journal opens");
    let newest = world.journal.writer.superblock;
    assert_eq!(newest.version, 2);
    assert_eq!(world.end_of(16), 2);
}

#[test]
fn a_read_in_flight_returns_no_truncated_entry() {
    let mut cut_short = 0;
    for steps in 0..8 {
        let mut world = World::with(5, few_parts());
        for _ in 0..400 {
            world.stage_retrying(16, 2, 2_000);
            world.step();
        }
        world.settle();
        let token = ReadToken(9);
        let done = world.journal.read(ReadRequest {
            token,
            stream: StreamId(16),
            from: Index(10),
            until: Index(40),
            bytes_max: ByteCount::mib(1),
            first_whole: true,
            entries_max: usize::MAX,
        });
        assert!(done.is_none(), "it must wait for the device");
        // The read waits for footer pages first, then for the payloads.
        for _ in 0..steps {
            world.step();
        }
        if world.finished.iter().any(|done| done.token == token) {
            break;
        }

        world.truncate(16, 20);
        world.stage_retrying(16, 2, 2_000);
        world.settle();

        let done = world.finished.iter().find(|done| done.token == token);
        let slices = done.expect("it ends").result.clone().expect("it reads");
        for slice in &slices {
            let mut staged = world.staged.iter();
            let known = staged.find(|it| it.first == slice.head.first.0);
            assert!(known.expect("it was truncated").payload == slice.payload);
        }
        cut_short += usize::from(slices.len() == 5);
    }
    assert!(cut_short > 0, "no read was that far");
}

/// Each stream has folded parts over some fifty segments.
#[test]
fn folded_parts_are_truncated_cleaned_and_read() {
    for seed in 0..3 {
        let mut world = World::with(seed, few_parts());
        for number in 0..8_000 {
            world.stage_retrying(16 + number % 40, 2, 1_500);
            if number % 10 == 9 {
                world.step();
            }
        }
        for stream in 16..36 {
            let entries = 1 + world.random.below(190) as i64;
            truncate_and_append(&mut world, stream, entries);
        }
        world.check_all();
        if seed % 2 == 0 {
            world.crash_and_reopen();
        }

        for stream in 36..56 {
            world.drop_stream(stream);
        }
        for _ in 0..3_000 {
            world.stage_retrying(16 + seed, 2, 900);
            world.step();
        }

        assert!(world.journal.cleaner.relocated_bytes > 0, "seed {seed}");
        assert_eq!(world.journal.cleaner.stuck, [0; 0], "seed {seed}");
        world.check_all();
        world.crash_and_reopen();
        world.check_all();
    }
}

/// A slow stream is relocated and merged while it is repeatedly truncated.
#[test]
fn relocation_does_not_resurrect_truncated_entries() {
    for seed in 0..3 {
        let mut world = World::with(seed, few_parts());
        world.journal.writer.checkpoints.streams_min = 1;
        let mut carried_bytes = 0;
        for number in 0..10_000 {
            world.stage_retrying(16, 1, 2_000);
            if number % 40 == 0 {
                world.stage_retrying(17, 2, 50);
            }
            world.step();
            if number % 100 == 99 {
                let end = world.end_of(16);
                world.trim(16, (end - 1_000).max(0));
            }
            if world.random.one_in(300) {
                let entries = 1 + world.random.below(60) as i64;
                truncate_and_append(&mut world, 17, entries);
            }
            if number % 2_500 == 2_499 {
                world.settle();
                carried_bytes += world.journal.cleaner.relocated_bytes;
                world.crash_and_reopen();
            }
        }

        assert!(carried_bytes > 0, "seed {seed}");
        world.check_all();
    }
}

/// Returns the merge that the cleaner is currently relocating, if any.
fn current_merge(world: &World) -> Option<Merge> {
    let job = match world.journal.cleaner.phase {
        Phase::Scanning(cursor) | Phase::Reading(cursor) | Phase::Staging(cursor) => cursor.job,
        Phase::Ending(job) => job,
        _ => return None,
    };
    match job {
        Job::Parts(merge) => Some(merge),
        Job::Victims(_) => None,
    }
}

#[test]
fn parts_truncated_during_a_merge_do_not_overwrite_later_entries() {
    let (mut truncations, mut world) = (0, World::with(8, few_parts()));
    world.journal.writer.checkpoints.streams_min = 1;
    for number in 0..40_000 {
        world.stage_retrying(16, 1, 2_000);
        if number % 40 == 0 {
            world.stage_retrying(17, 1, 50);
        }
        world.step();
        if number % 100 == 99 {
            let end = world.end_of(16);
            world.trim(16, (end - 1_000).max(0));
            let end = world.end_of(17);
            world.trim(17, (end - 400).max(0));
        }
        if let Some(merge) = current_merge(&world) {
            let kept = world.journal.range(StreamId(17)).expect("a range").0;
            world.truncate(17, merge.first.max(kept).0);
            while world.end_of(17) < merge.end.0 {
                world.stage_retrying(17, 1, 60);
            }
            world.check_all();
            truncations += 1;
        }
        if truncations == 3 {
            break;
        }
    }

    assert!(truncations > 0, "nothing was merged");
    world.crash_and_reopen();
    world.check_all();
}

#[test]
fn a_bad_footer_in_a_segment_with_truncations_loses_no_live_entry() {
    for bad in 0..5 {
        let mut world = World::with(7, few_parts());
        for number in 0..2_000 {
            world.stage_retrying(16 + number % 5, 2, 1_500);
            if number % 10 == 9 {
                world.step();
            }
            if number % 90 == 89 {
                let entries = 1 + world.random.below(30) as i64;
                truncate_and_append(&mut world, 16 + number / 90 % 5, entries);
            }
        }
        world.close();
        world.reopen().expect("a journal opens");
        let segments = world.journal.writer.catalog.segments.values();
        let places = segments.filter_map(|it| Some((it.file, it.footer?.at)));
        let places: Vec<_> = places.skip(bad).step_by(5).collect();
        assert!(!places.is_empty());
        for (file, at) in places {
            world.disk.corrupt(file, u64::from(at) + 300);
        }

        world.check_all();
    }
}

#[test]
fn truncated_bytes_do_not_count_for_retention() {
    for is_sealed in [false, true] {
        let mut world = World::new(3);
        let roll = |world: &mut World| {
            let open = world.journal.writer.open_segment();
            while world.journal.writer.open_segment() == open {
                world.stage_retrying(17, 2, 3_000);
            }
        };
        world.stage_retrying(16, 2, 100);
        roll(&mut world);
        world.stage_retrying(16, 100, 100);
        let kept = world.journal.bytes_after_oldest_extent(StreamId(16));
        world.stage_retrying(16, 2, 9_000);
        if is_sealed {
            roll(&mut world);
        }
        world.settle();
        world.crash_and_reopen();

        world.truncate(16, 102);

        let counted = world.journal.bytes_after_oldest_extent(StreamId(16));
        assert_eq!(counted, if is_sealed { ByteCount(0) } else { kept });
    }
}
