//! Tests of what is reported and still served when segment files or checkpoints are lost, or
//! belong to another journal.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::world::{World, settings};
use crate::write::checkpoint::Round;
use crate::{Index, JournalError, Settings, StreamId};
use thalweg_base::{Position, Span};
use thalweg_runtime::{Directory, FileId};

const FIRST_STREAM: u64 = 20;

/// The segment of each entry, by stream and index.
type Locations = BTreeMap<(StreamId, i64), u32>;

/// Appends 3,000-byte entries round-robin to `streams` streams. About 80 fill a segment.
fn fill(world: &mut World, streams: u64, entries: u64) {
    for number in 0..entries {
        world.stage_retrying(FIRST_STREAM + number % streams, 1, 3_000);
        world.step();
    }
    world.settle();
}

fn locations(world: &World) -> Locations {
    let place = |stream: StreamId, first: i64| {
        let stream = world
            .journal
            .writer
            .catalog
            .streams
            .get(stream)
            .expect("it is known");
        let part = stream.part_at(Index(first)).expect("it is kept");
        stream.parts[part].segment
    };
    let staged = world.staged.iter();
    let locations = staged.map(|it| ((it.stream, it.first), place(it.stream, it.first)));
    locations.collect()
}

/// Deletes a segment's file and reopens the journal.
fn lose(world: &mut World, segment: u32) -> FileId {
    let file = world.journal.writer.catalog.segments[&segment].file;
    world.disk.remove(file).expect("it can be removed");
    world.reopen().expect("a journal opens without a segment");
    file
}

/// Checks that reads fail for exactly the entries of the lost segment.
fn check_served(world: &mut World, locations: &Locations, lost: u32) {
    for ((stream, first), segment) in locations {
        let end = world.end_of(stream.0);
        let read = world.read(*stream, *first, end, 1);
        match read {
            Ok(slices) => {
                let found = slices.first().map(|slice| slice.head.first.0);
                assert_eq!(found, Some(*first), "{stream:?}");
                assert_ne!(*segment, lost, "{stream:?} {first} is gone");
            }
            Err(error) => {
                let is_lost = matches!(error, JournalError::Lost { .. });
                assert!(is_lost, "{stream:?} {first}: {error:?}");
                assert_eq!(*segment, lost, "{stream:?} {first} is refused");
            }
        }
    }
}

/// Checks that all entries of the lost segment are reported as damage.
fn check_reported(world: &World, locations: &Locations, lost: u32) {
    let damage = world.journal.damage();
    let mut gone = locations.iter().filter(|(_, segment)| **segment == lost);
    let is_reported = |stream: StreamId, first: i64| {
        let mut reported = damage.iter().flat_map(|damage| &damage.streams);
        reported.any(|(of, from, to)| *of == stream && from.0 <= first && first < to.0)
    };
    let unreported = gone.find(|((stream, first), _)| !is_reported(*stream, *first));
    assert_eq!(unreported, None, "{damage:?}");
}

#[test]
fn a_missing_segment_outside_the_replay_range_is_reported_with_its_entries() {
    let mut world = World::with(1, settings());
    fill(&mut world, 10, 800);
    let locations = locations(&world);
    let first = world.journal.segments()[0].first;
    assert!(world.journal.writer.checkpoints.replay_from > 1);

    for start in 0..2 {
        let file = match start {
            0 => lose(&mut world, 1),
            _ => {
                world.reopen().expect("it opens");
                FileId(0)
            }
        };
        let damage = world.journal.damage();
        let reported: Vec<_> = damage.iter().map(|it| (it.gone, it.file)).collect();
        match start {
            0 => {
                assert_eq!(reported, [(true, file)]);
                assert_eq!(damage[0].first, first);
                check_reported(&world, &locations, 1);
            }
            // The checkpoints written after the damage no longer refer to the segment.
            _ => assert!(reported.is_empty(), "{reported:?}"),
        }
        check_served(&mut world, &locations, 1);
        world.check_counts();
        world.settle();
    }
}

#[test]
fn a_missing_segment_in_the_replay_range_is_reported_and_no_index_is_reused() {
    let mut world = World::with(2, settings());
    world.journal.writer.checkpoints.streams_min = 1;
    fill(&mut world, 20, 2_000);
    let locations = locations(&world);
    let ends: Vec<i64> = (20..40).map(|stream| world.end_of(stream)).collect();
    let needed = world.journal.writer.checkpoints.replay_from;
    let segments = &world.journal.writer.catalog.segments;
    assert!(needed > 1 && segments[&needed].footer.is_some());
    assert!(segments[&needed].saved > 0);

    let file = lose(&mut world, needed);

    let damage = world.journal.damage();
    let reported: Vec<_> = damage.iter().map(|it| (it.gone, it.file)).collect();
    assert_eq!(reported, [(true, file)]);
    check_reported(&world, &locations, needed);
    for start in 0..2 {
        let found: Vec<i64> = (20..40).map(|stream| world.end_of(stream)).collect();
        assert_eq!(found, ends, "start {start}");
        check_served(&mut world, &locations, needed);
        world.settle();
        world.reopen().expect("it opens");
    }
}

#[test]
fn a_missing_segment_that_no_table_lists_is_reported() {
    let mut world = World::with(3, settings());
    // Fake a checkpoint in progress, so that none starts and no table is ever written.
    world.journal.writer.checkpoints.round = Round::Superblock { replay_from: 1 };
    fill(&mut world, 10, 800);
    let locations = locations(&world);

    lose(&mut world, 3);

    assert_eq!(world.journal.damage().len(), 1);
    check_reported(&world, &locations, 3);
    check_served(&mut world, &locations, 3);
}

/// With more streams than a turn takes, a round of checkpoints fills several groups, of which the
/// last holds the table.
#[test]
fn a_lost_group_of_checkpoints_costs_no_entry_that_lies_elsewhere() {
    let mut world = World::with(4, settings());
    fill(&mut world, 600, 1_300);
    // Roll, so that the whole round fits into one segment.
    world.journal.end_segment().expect("another is ready");
    world.journal.writer.checkpoints.schedule_full();
    world.settle();
    let (segment, table_at) = world.journal.writer.superblock.table.expect("a table");
    let open = world.journal.segments().pop().expect("a segment");
    assert_eq!(open.number, segment);
    let check = world.journal.check_segment(&mut world.disk, &open);
    let groups = check.expect("it is whole").groups;
    let states = groups
        .iter()
        .rev()
        .find(|(at, _)| at.0 < u64::from(table_at));
    let (states, _) = states.expect("a group of states");
    let elsewhere: Locations = locations(&world)
        .into_iter()
        .filter(|(_, place)| *place != segment)
        .collect();

    world.disk.corrupt(open.file, states.0 + 20);
    for _ in 0..2 {
        world.reopen().expect("it opens");
        check_served(&mut world, &elsewhere, segment);
        world.settle();
        check_served(&mut world, &elsewhere, segment);
    }
}

fn contents_of(world: &mut World, file: FileId) -> Option<Bytes> {
    let length = world.settings.segment_bytes;
    let block = world.disk.read(file, Position(0), length).ok()?;
    Some(block.freeze())
}

/// Returns a world with records whose journal has another incarnation than `settings()`.
fn other_journal() -> World {
    let incarnation = settings().incarnation + 1;
    let mut world = World::with(
        5,
        Settings {
            incarnation,
            ..settings()
        },
    );
    fill(&mut world, 2, 100);
    world
}

#[test]
fn a_segment_of_another_journal_is_neither_overwritten_nor_deleted() {
    let mut other = other_journal();
    let file = other.journal.segments()[0].file;
    let segment = contents_of(&mut other, file).expect("it exists");
    for is_closed in [false, true] {
        let (mut world, stray) = (World::with(6, settings()), FileId(50));
        fill(&mut world, 2, 100);
        if is_closed {
            world.close();
        }
        world
            .disk
            .write(stray, Position(0), &segment)
            .expect("it fits");

        world.reopen().expect("it has segments of its own");
        fill(&mut world, 2, 400);
        world.now.ticks = world.now.ticks + Span::seconds(3_600);
        world.settle();

        assert!(contents_of(&mut world, stray).is_some_and(|it| it == segment));
        assert!(world.journal.damage().is_empty());
    }
}

#[test]
fn the_directory_of_another_journal_is_refused_with_and_without_its_superblock() {
    let mut world = other_journal();
    let first = world.journal.segments()[0].file;
    let original = std::mem::replace(&mut world.settings, settings());

    let with_superblock = world.reopen();
    world.disk.remove(FileId(0)).expect("it exists");
    let without_superblock = world.reopen();

    assert_eq!(
        with_superblock,
        Err(JournalError::Foreign { file: FileId(0) })
    );
    assert_eq!(
        without_superblock,
        Err(JournalError::Foreign { file: first })
    );
    world.settings = original;
    world.reopen().expect("its own journal opens it");
    assert_eq!(world.end_of(FIRST_STREAM), 50);
}
