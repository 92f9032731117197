//! Tests of segment files that are missing or damaged at one start, and are put back afterwards.

use bytes::Bytes;

use super::world::World;
use crate::entry::Sequence;
use crate::format::buffered::CopyHeader;
use crate::format::group::{Kind, Row};
use crate::write::checkpoint::Round;
use crate::{Index, JournalError, StreamId, incarnation_in};
use thalweg_base::{ByteCount, Position, Span};
use thalweg_runtime::{Directory, FileId};

const STREAM: u64 = 20;

/// Files outside the journal's directory, with their contents.
type Away = Vec<(FileId, Bytes)>;

/// Appends 3,000-byte entries, of which about 60 fill a segment.
fn fill(world: &mut World, stream: u64, entries: u64) {
    for _ in 0..entries {
        world.stage_retrying(stream, 1, 3_000);
        world.step();
    }
    world.settle();
}

/// Returns a stopped journal of four segments, whose last entries follow its newest table.
fn four_segments(is_closed: bool) -> World {
    let mut world = World::new(1);
    // Without seals between the entries, so that no segment is sparse enough to be cleaned.
    while world.journal.segments().len() < 4 {
        world.stage_retrying(STREAM, 1, 3_000);
        world.step();
    }
    world.settle();
    for _ in 0..8 {
        fill(&mut world, STREAM, 1);
    }
    if is_closed {
        world.close();
    }
    let numbers = Vec::from_iter(world.journal.segments().iter().map(|it| it.number));
    assert_eq!(numbers, [1, 2, 3, 4]);
    world
}

fn contents_of(world: &mut World, file: FileId) -> Option<Bytes> {
    let length = ByteCount(2 * world.settings.segment_bytes.0);
    Some(world.disk.read(file, Position(0), length).ok()?.freeze())
}

/// Removes the files of `segments`, and with `with_spares` also those that hold no segment.
fn take_away(world: &mut World, segments: &[u32], with_spares: bool) -> Away {
    let (known, mut away) = (world.journal.segments(), Away::new());
    for found in world.disk.list().expect("a list").into_iter().skip(1) {
        let segment = known.iter().find(|it| it.file == found.file);
        if segment.is_some_and(|it| segments.contains(&it.number)) {
            away.push((found.file, contents_of(world, found.file).expect("listed")));
        } else if segment.is_some() || !with_spares {
            continue;
        }
        world.disk.remove(found.file).expect("it can be removed");
    }
    away
}

fn put_back(world: &mut World, away: &Away) {
    for (file, bytes) in away {
        assert!(contents_of(world, *file).is_none(), "{file:?} was reused");
        let written = world.disk.write(*file, Position(0), bytes);
        written.and_then(|()| world.disk.flush(*file)).expect("ok");
    }
}

/// Opens the journal as a shard does whose start succeeds.
fn start(world: &mut World) {
    world.reopen().expect("it opens");
    world.journal.note_missing_segments().expect("it is stored");
    world.settle();
}

/// Checks that the files stay as they are while segments are filled and freed, over restarts.
fn check_kept(world: &mut World, away: &Away) {
    for stream in 30..33 {
        start(world);
        fill(world, stream, 200);
        world.trim(stream, world.end_of(stream));
        world.trim(STREAM, world.end_of(STREAM));
        for _ in 0..10 {
            world.now.ticks = world.now.ticks + Span::seconds(3_600);
            world.settle();
        }
        for (file, bytes) in away {
            let is_kept = contents_of(world, *file).is_some_and(|it| it == *bytes);
            assert!(is_kept, "{file:?} is overwritten or deleted");
        }
    }
}

/// Runs `check` for each way in which the newest segment is missing, after a stop and a kill.
fn for_each_missing_tail(check: impl Fn(&mut World, &Away)) {
    for segments in [&[4][..], &[3, 4], &[2, 4], &[1, 4], &[1, 2, 3, 4]] {
        for (is_closed, with_spares) in [(true, true), (true, false), (false, true), (false, false)]
        {
            println!("{segments:?}, closed {is_closed}, with spares {with_spares}");
            let mut world = four_segments(is_closed);
            let away = take_away(&mut world, segments, with_spares);
            check(&mut world, &away);
        }
    }
}

#[test]
fn the_last_segments_are_kept_if_they_return_after_a_start_without_them() {
    for_each_missing_tail(|world, away| {
        start(world);
        assert!(!world.journal.damage().is_empty());
        fill(world, 21, 100);
        start(world);
        fill(world, 21, 100);

        put_back(world, away);

        start(world);
        assert_eq!(world.read_range(StreamId(21), 0, 200).len(), 200);
        // The read has left a window in flight, which the next process must not get.
        world.settle();
        check_kept(world, away);
    });
}

#[test]
fn missing_last_segments_are_reported_until_a_start_succeeds() {
    for_each_missing_tail(|world, away| {
        let end = world.end_of(STREAM);
        for _ in 0..2 {
            world.reopen_knowing(None).expect("it opens");
        }

        world.reopen_knowing(Some(&[STREAM])).expect("it opens");

        assert!(!world.journal.damage().is_empty());
        assert!(world.end_of(STREAM) > end, "an index would be reused");
        world.journal.note_missing_segments().expect("it is stored");
        world.settle();
        put_back(world, away);
        check_kept(world, away);
    });
}

#[test]
fn the_last_segments_are_served_if_they_return_after_a_start_that_failed() {
    for is_closed in [false, true] {
        for_each_missing_tail(|world, away| {
            let end = world.end_of(STREAM);
            world.reopen_knowing(None).expect("it opens");
            if is_closed {
                world.close();
            }

            put_back(world, away);

            for _ in 0..2 {
                start(world);
                assert_eq!(world.journal.damage(), []);
                assert_eq!(world.end_of(STREAM), end);
                world.check_all();
            }
        });
    }
}

#[test]
fn a_returned_segment_and_newer_groups_with_its_sequences_are_both_kept() {
    let mut world = four_segments(false);
    let away = take_away(&mut world, &[4], false);
    world.reopen_knowing(None).expect("it opens");
    fill(&mut world, 21, 3);

    put_back(&mut world, &away);

    start(&mut world);
    assert_eq!(world.read_range(StreamId(21), 0, 3).len(), 3);
    world.settle();
    check_kept(&mut world, &away);
}

#[test]
fn a_crash_in_a_start_without_the_last_segments_loses_none_of_them() {
    for writes in 0..8 {
        let mut world = four_segments(false);
        let away = take_away(&mut world, &[3, 4], true);
        let crash = |world: &mut World| {
            world.disk.boot_writes_left = Some(writes);
            let _ = world.reopen_knowing(None);
            world.disk.boot_writes_left = None;
            world.disk.crash(&mut world.random);
        };

        crash(&mut world);
        put_back(&mut world, &away);
        crash(&mut world);

        start(&mut world);
        assert_eq!(world.journal.damage(), [], "after {writes} writes");
        world.check_all();
    }
}

/// The start cannot know of this segment, and so uses its number again.
#[test]
fn a_returned_segment_that_nothing_referred_to_displaces_no_newer_one() {
    let mut world = World::new(2);
    // Fake a checkpoint in progress, so that no superblock is written.
    world.journal.writer.checkpoints.round = Round::Superblock { replay_from: 1 };
    let fill_into_second = |world: &mut World, stream, more| {
        while world.journal.segments().len() < 2 {
            fill(world, stream, 1);
        }
        (0..more).for_each(|_| fill(world, stream, 1));
    };
    fill_into_second(&mut world, STREAM, 20);
    let mut away = take_away(&mut world, &[2], true);
    away[0].0 = FileId(50);
    start(&mut world);
    fill_into_second(&mut world, 21, 2);
    let end = world.end_of(21);

    put_back(&mut world, &away);

    start(&mut world);
    assert_eq!(world.end_of(21), end);
    world.trim(21, end);
    check_kept(&mut world, &away);
}

#[test]
fn the_superblock_of_an_earlier_clean_stop_hides_no_later_entry() {
    let mut world = four_segments(true);
    let outdated = contents_of(&mut world, FileId(0)).expect("it exists");
    start(&mut world);
    fill(&mut world, STREAM, 2);
    let end = world.end_of(STREAM);
    world.disk.remove(FileId(0)).expect("it can be removed");
    put_back(&mut world, &vec![(FileId(0), outdated)]);

    start(&mut world);

    assert!(!world.journal.was_closed());
    assert_eq!(world.end_of(STREAM), end);
    world.check_all();
}

#[test]
fn the_incarnation_is_read_from_either_slot_of_the_superblock() {
    let mut world = four_segments(true);
    let mut found = Vec::new();

    for at in [20, 4096 + 20, 20] {
        world.disk.corrupt(FileId(0), at);
        let bytes = contents_of(&mut world, FileId(0)).expect("it exists");
        found.push(incarnation_in(&bytes));
    }

    let stored = Some(world.settings.incarnation);
    assert_eq!(found, [stored, None, stored]);
}

/// Returns the file of a segment, with its contents.
fn copy_of(world: &mut World, segment: u32) -> (FileId, Bytes) {
    let file = world.journal.writer.catalog.segments[&segment].file;
    (file, contents_of(world, file).expect("it exists"))
}

fn overwrite(world: &mut World, file: FileId, at: usize, bytes: &Bytes) {
    let written = world.disk.write(file, Position(at as u64), bytes);
    written.and_then(|()| world.disk.flush(file)).expect("ok");
}

/// Zeroes the last groups of segment 4. Returns its file as it was.
fn zero_tail(world: &mut World) -> (FileId, Bytes) {
    let (file, bytes) = copy_of(world, 4);
    let at = world.journal.writer.horizon().at as usize - (32 << 10);
    overwrite(world, file, at, &vec![0; 32 << 10].into());
    (file, bytes)
}

#[test]
fn a_repaired_file_is_kept_under_any_name_even_after_its_segment_was_freed() {
    for (is_freed, name) in [
        (false, None),
        (true, None),
        (false, Some(50)),
        (true, Some(50)),
    ] {
        let mut world = four_segments(true);
        let (file, bytes) = zero_tail(&mut world);
        start(&mut world);
        if is_freed {
            check_kept(&mut world, &Away::new());
        }

        let file = name.map_or(file, FileId);
        overwrite(&mut world, file, 0, &bytes);

        check_kept(&mut world, &vec![(file, bytes)]);
    }
}

#[test]
fn a_repaired_file_is_kept_if_its_damage_looked_like_a_torn_tail() {
    let mut world = four_segments(false);
    let (file, bytes) = zero_tail(&mut world);
    start(&mut world);
    assert_eq!(world.journal.damage(), []);
    fill(&mut world, 21, 70);

    overwrite(&mut world, file, 0, &bytes);

    check_kept(&mut world, &vec![(file, bytes)]);
}

#[test]
fn the_name_of_a_blank_segment_file_is_not_reused() {
    for segment in [2, 4] {
        let mut world = four_segments(true);
        let (file, bytes) = copy_of(&mut world, segment);
        overwrite(&mut world, file, 0, &vec![0; bytes.len()].into());

        for _ in 0..2 {
            start(&mut world);
            fill(&mut world, 21, 200);

            assert!(world.journal.segments().iter().all(|it| it.file != file));
        }
    }
}

#[test]
fn a_renamed_segment_file_is_served() {
    let mut world = four_segments(true);
    let mut away = take_away(&mut world, &[2], false);
    away[0].0 = FileId(50);
    put_back(&mut world, &away);

    start(&mut world);

    assert_eq!(world.journal.damage(), []);
    world.check_all();
}

/// Returns the first segment file after the fourth, of a journal that has run on for a while.
fn later_segment(is_closed: bool) -> Away {
    let mut world = four_segments(is_closed);
    start(&mut world);
    fill(&mut world, STREAM, 150);
    vec![(FileId(50), copy_of(&mut world, 5).1)]
}

#[test]
fn a_closed_journal_is_refused_with_a_later_segment_that_does_not_continue_it() {
    let mut world = four_segments(true);
    put_back(&mut world, &later_segment(true));

    let opened = world.reopen();

    assert_eq!(opened, Err(JournalError::Foreign { file: FileId(50) }));
    world.disk.remove(FileId(50)).expect("it exists");
    start(&mut world);
    world.check_all();
}

#[test]
fn flushed_groups_of_another_history_are_no_torn_tail() {
    let (mut world, later) = (four_segments(false), later_segment(false));
    start(&mut world);
    start(&mut world);

    put_back(&mut world, &later);

    assert_eq!(
        world.reopen(),
        Err(JournalError::Foreign { file: FileId(50) })
    );
}

#[test]
fn checkpoints_of_another_history_free_no_segment_that_they_do_not_know() {
    let (mut world, mut other) = (four_segments(false), four_segments(false));
    fill(&mut world, 21, 130);
    (0..200).for_each(|_| fill(&mut other, STREAM, 1));
    let fifth = vec![copy_of(&mut world, 5)];
    let newest = other.journal.writer.open_segment();

    put_back(
        &mut world,
        &vec![(FileId(50), copy_of(&mut other, newest).1)],
    );

    start(&mut world);
    world.drop_stream(21);
    world.settle();
    check_kept(&mut world, &fifth);
}

#[test]
fn the_write_buffer_is_kept_if_a_start_has_missed_it_or_the_newest_segment() {
    for (is_late, is_noticed) in [(true, true), (false, true), (false, false)] {
        let mut world = four_segments(false);
        let writer = &world.journal.writer;
        // Only the copy refers to the write group of a segment whose loss is not noticed.
        let last = Sequence(writer.written().0 + u64::from(!is_noticed));
        let copy = CopyHeader {
            session: writer.superblock.session,
            number: 1,
            group: Sequence(last.0 + 1),
            requires: last,
            previous_group: last,
            row: Row::bare(Kind::Entry, StreamId(STREAM), Index(world.end_of(STREAM))),
        };
        let mut bytes = copy.encode(world.settings.incarnation).to_vec();
        bytes.resize(4096, 0);
        let bytes = Bytes::from(bytes);

        if is_late {
            start(&mut world);
            fill(&mut world, STREAM, 70);
        } else if is_noticed {
            take_away(&mut world, &[4], false);
        }
        overwrite(&mut world, FileId::WRITE_BUFFER, 0, &bytes);

        let kept = FileId::kept_write_buffer(copy.session);
        check_kept(&mut world, &vec![(kept, bytes)]);
    }
}

#[test]
fn a_returned_segment_is_kept_with_an_outdated_superblock_or_without_one() {
    for (is_outdated, name) in [
        (true, None),
        (true, Some(50)),
        (false, None),
        (false, Some(50)),
    ] {
        let mut world = four_segments(true);
        let outdated = contents_of(&mut world, FileId(0)).expect("it exists");
        world.disk.remove(FileId(0)).expect("it exists");
        let mut away = take_away(&mut world, &[2], false);
        away[0].0 = name.map_or(away[0].0, FileId);
        start(&mut world);

        put_back(&mut world, &away);
        world.disk.remove(FileId(0)).expect("it exists");
        if is_outdated {
            put_back(&mut world, &vec![(FileId(0), outdated)]);
        }

        check_kept(&mut world, &away);
    }
}

#[test]
fn an_added_file_is_kept_although_a_segment_with_its_number_was_freed() {
    let mut world = four_segments(true);
    let added = vec![(FileId(50), copy_of(&mut world, 2).1)];
    check_kept(&mut world, &Away::new());

    put_back(&mut world, &added);

    check_kept(&mut world, &added);
    assert_eq!(world.journal.writer.catalog.quarantined.len(), 1);
}

#[test]
fn the_write_buffers_of_other_journals_are_kept() {
    let (mut world, mut kept) = (four_segments(false), Away::new());
    let copy = CopyHeader {
        session: 1,
        number: 1,
        group: Sequence(1),
        requires: Sequence(0),
        previous_group: Sequence(0),
        row: Row {
            count: 1,
            length: 1,
            body_sum: thalweg_base::crc::crc32c(&[0]),
            ..Row::bare(Kind::Entry, StreamId(STREAM), Index(0))
        },
    };

    for number in 0..2 {
        let incarnation = !world.settings.incarnation ^ u64::from(number);
        let mut bytes = copy.encode(incarnation).to_vec();
        bytes.resize(4096, 0);
        let bytes = Bytes::from(bytes);
        overwrite(&mut world, FileId::WRITE_BUFFER, 0, &bytes);
        start(&mut world);
        kept.push((FileId::kept_write_buffer(number), bytes));
    }

    check_kept(&mut world, &kept);
}
