//! Tests of transient and permanent media errors.

use super::world::World;
use crate::{Index, JournalError, StreamId};
use thalweg_base::Span;
use thalweg_base::limits::LOST_GROUP_INDEXES;
use thalweg_runtime::FileId;

const UNIT: u64 = 4096;

/// Stages and flushes one entry without a seal after it. Returns its payload.
fn flush_one(world: &mut World, stream: u64) -> Vec<u8> {
    let placed = world.stage_retrying(stream, 1, 5_000);
    while world.journal.flushed() < placed.group {
        world.step();
    }
    world.staged.last().expect("just staged").payload.clone()
}

/// Returns a position in the header, the payload and the table of the group that holds only
/// `payload`.
fn positions(world: &World, payload: &[u8]) -> (FileId, [u64; 3]) {
    let (file, at) = world.disk.locate(&payload[..64]);
    let header = at / UNIT * UNIT;
    (
        file,
        [header + 20, at + 700, at + payload.len() as u64 + 50],
    )
}

#[test]
fn a_flushed_tail_group_that_is_misread_once_is_not_truncated() {
    for which in 0..3 {
        for times in 1..=2 {
            let mut world = World::new(11);
            flush_one(&mut world, 20);
            let last = flush_one(&mut world, 20);
            let (file, positions) = positions(&world, &last);

            world.disk.in_flight.clear();
            world.disk.misread = Some((file, positions[which], times));
            world.reopen().expect("it opens");

            assert_eq!(world.end_of(20), 2, "place {which}, {times} times");
            assert!(world.journal.damage().is_empty());
            world.check_all();
        }
    }
}

#[test]
fn a_tail_group_with_a_transient_read_error_is_not_truncated() {
    let mut world = World::new(12);
    flush_one(&mut world, 20);
    let last = flush_one(&mut world, 20);
    let (file, [header, ..]) = positions(&world, &last);

    world.disk.unreadable = vec![(file, header, 2)];
    world.reopen().expect("it opens");

    assert_eq!(world.end_of(20), 2);
}

#[test]
fn an_unreadable_block_loses_only_its_group() {
    // The unit of the header and table's start, or a later one, of payload only.
    for offset in [0, UNIT + 100] {
        let mut world = World::new(13);
        flush_one(&mut world, 20);
        let payload = flush_one(&mut world, 20);
        flush_one(&mut world, 20);
        world.settle();
        let (file, [header, ..]) = positions(&world, &payload);

        world.disk.unreadable = vec![(file, header / UNIT * UNIT + offset, u32::MAX)];
        world.reopen().expect("it opens");

        assert_eq!(world.journal.damage().len(), 1, "at {offset}");
        assert_eq!(world.end_of(20), 3);
        for (index, good) in [(0, true), (1, false), (2, true)] {
            let read = world.read(StreamId(20), index, 3, 1);
            assert_eq!(
                read.is_ok(),
                good,
                "entry {index}, damage at {offset}: {read:?}"
            );
        }
    }
}

/// The footer directly follows the last group, so one bad region can destroy both.
#[test]
fn a_bad_footer_after_a_bad_group_does_not_let_recovery_reuse_indexes() {
    let mut world = World::new(23);
    world.journal.writer.checkpoints.streams_min = 1;
    let streams: Vec<u64> = (20..1_520).collect();
    for stream in &streams {
        flush_one(&mut world, *stream);
    }
    world.settle();
    let replay_from = world.journal.writer.checkpoints.replay_from;
    let mut replayed = world.journal.writer.catalog.segments.range(replay_from..);
    let (number, segment) = replayed.next().expect("a segment that a start replays");
    let footer = u64::from(segment.footer.expect("it is sealed").at);
    assert!(world.journal.segments().len() > 3, "{number} is an old one");
    let file = segment.file;

    // Overwriting repairs corrupt bytes. The second restart comes before the loss is checkpointed,
    // when the segment already has a new footer in place of the old one.
    for at in [footer - 2 * UNIT + 20, footer + 200] {
        world.disk.corrupt(file, at);
    }
    world.reopen_knowing(None).expect("a journal opens");
    world.settle();
    for start in 0..3 {
        let opened = world.reopen_knowing(Some(&streams));
        opened.expect("a journal opens");
        let ends: Vec<i64> = streams.iter().map(|it| world.end_of(*it)).collect();
        let raised = ends.iter().filter(|end| **end >= LOST_GROUP_INDEXES);
        assert!(ends.iter().all(|end| *end >= 1), "start {start}: {ends:?}");
        assert!(raised.count() > 0, "start {start}: the group had entries");
        world.settle();
    }
}

/// A group that cannot be read is not known to be torn.
#[test]
fn an_unreadable_flushed_tail_group_is_lost_and_its_indexes_are_not_reused() {
    // The unit of its header, or that of its table.
    for offset in [0, UNIT] {
        let mut world = World::new(24);
        flush_one(&mut world, 20);
        let last = flush_one(&mut world, 20);
        let (file, [header, ..]) = positions(&world, &last);

        world.disk.in_flight.clear();
        world.disk.unreadable = vec![(file, header / UNIT * UNIT + offset, u32::MAX)];
        for start in 0..3 {
            world.reopen().expect("it opens");

            let end = 1 + LOST_GROUP_INDEXES;
            assert_eq!(world.end_of(20), end, "refused at {offset}, start {start}");
            assert!(world.read(StreamId(20), 0, 1, 1).is_ok());
            assert!(world.read(StreamId(20), 1, 2, 1).is_err());
            world.settle();
        }
    }
}

#[test]
fn no_footer_overwrites_a_last_group_that_is_temporarily_unreadable() {
    let mut world = World::new(26);
    flush_one(&mut world, 20);
    let last = flush_one(&mut world, 20);
    let (file, [header, ..]) = positions(&world, &last);

    world.disk.in_flight.clear();
    world.disk.unreadable = vec![(file, header / UNIT * UNIT, u32::MAX)];
    world.reopen_knowing(None).expect("it opens");
    assert_eq!(world.journal.damage().len(), 1);
    world.settle();
    world.disk.unreadable.clear();
    world.reopen().expect("it opens");

    assert!(world.journal.damage().is_empty());
    assert_eq!(world.end_of(20), 2);
    world.check_all();
}

/// The log continues elsewhere and must not reuse the sequences of groups that may become readable.
#[test]
fn groups_that_become_readable_again_displace_no_newer_ones() {
    for newer in [1, 5] {
        let mut world = World::new(25);
        flush_one(&mut world, 20);
        let tail: Vec<Vec<u8>> = (0..4).map(|_| flush_one(&mut world, 20)).collect();
        let headers = tail.iter().map(|payload| {
            let (file, [header, ..]) = positions(&world, payload);
            (file, header / UNIT * UNIT, u32::MAX)
        });
        let headers = headers.collect();
        world.disk.in_flight.clear();
        world.disk.unreadable = headers;
        world.reopen().expect("it opens");
        for _ in 0..newer {
            flush_one(&mut world, 21);
        }
        world.disk.in_flight.clear();
        world.disk.unreadable.clear();

        world.reopen().expect("it opens");

        assert!(world.end_of(20) >= 5, "{}", world.end_of(20));
        assert!(world.end_of(21) >= newer);
        for index in 0..newer {
            let read = world.read(StreamId(21), index, index + 1, 1);
            assert!(read.is_ok(), "{index} of {newer}: {read:?}");
        }
    }
}

/// Returns the indexes of the unreadable entries of stream 20.
fn unreadable(world: &mut World) -> Vec<i64> {
    let end = world.end_of(20);
    let fails = |index: &i64| world.read(StreamId(20), *index, end, 1).is_err();
    (0..end).filter(fails).collect()
}

#[test]
fn a_write_misdirected_into_the_prepared_file_loses_only_its_group() {
    let mut world = World::new(19);
    flush_one(&mut world, 20);
    let payload = flush_one(&mut world, 20);
    flush_one(&mut world, 20);
    world.settle();
    let (file, [header, ..]) = positions(&world, &payload);
    let ready = FileId(file.0 + 1);

    world.disk.misdirect(file, ready, header / UNIT * UNIT);
    world.reopen().expect("it opens");

    assert_eq!(world.journal.damage().len(), 1);
    assert_eq!(world.end_of(20), 3);
    assert_eq!(unreadable(&mut world), [1]);
}

#[test]
fn a_write_misdirected_over_another_segments_first_group_loses_only_those_two() {
    let mut world = World::new(20);
    let first = flush_one(&mut world, 20);
    while world.journal.segments().len() < 2 {
        flush_one(&mut world, 20);
    }
    let rolled = world.end_of(20);
    for _ in 0..5 {
        flush_one(&mut world, 20);
    }
    world.settle();
    let (older, _) = positions(&world, &first);
    let newer = world.journal.segments()[1].file;
    assert_ne!(older, newer);

    world.disk.misdirect(newer, older, 0);
    world.reopen().expect("it opens");

    let lost = unreadable(&mut world);
    assert_eq!(world.end_of(20), rolled + 5);
    assert!(rolled > 20, "{rolled} entries in the first segment");
    assert!(lost.len() <= 4, "unreadable of {}: {lost:?}", rolled + 5);
    assert!(!world.journal.damage().is_empty());
}

#[test]
fn reading_a_lost_range_reports_where_the_stream_resumes() {
    let mut world = World::new(14);
    flush_one(&mut world, 20);
    let payload = flush_one(&mut world, 20);
    flush_one(&mut world, 20);
    world.settle();
    let (file, [header, ..]) = positions(&world, &payload);
    world.disk.corrupt(file, header);
    world.reopen().expect("it opens");

    let before = world.read(StreamId(20), 0, 3, 1 << 20).expect("it reads");
    let at = world.read(StreamId(20), 1, 3, 1 << 20);
    let after = world.read(StreamId(20), 2, 3, 1 << 20).expect("it reads");

    assert_eq!((before.len(), after.len()), (1, 1));
    let Err(JournalError::Lost { first, end, .. }) = at else {
        panic!("a gap was read as {at:?}");
    };
    assert_eq!((first.0, end.0), (1, 2));
}

#[test]
fn indexes_that_a_lost_group_may_have_held_are_never_reused() {
    let mut world = World::new(15);
    flush_one(&mut world, 20);
    flush_one(&mut world, 21);
    let payload = flush_one(&mut world, 20);
    flush_one(&mut world, 22);
    world.settle();
    let (file, [header, ..]) = positions(&world, &payload);
    world.disk.corrupt(file, header);

    for _ in 0..3 {
        world.reopen().expect("it opens");
        // Only the last entry of 22 proves that it lost none.
        let ends = [20, 21, 22].map(|stream| world.end_of(stream));
        assert_eq!(ends, [1 + LOST_GROUP_INDEXES, 1 + LOST_GROUP_INDEXES, 1]);
        let read = world.read(StreamId(20), 1, 1 + LOST_GROUP_INDEXES, 1);
        assert!(matches!(read, Err(JournalError::Lost { .. })), "{read:?}");
        world.settle();
    }
    world.stage_retrying(20, 1, 100);
    world.settle();
    world.reopen().expect("it opens");

    assert_eq!(world.end_of(20), 2 + LOST_GROUP_INDEXES);
    let read = world.read(
        StreamId(20),
        1 + LOST_GROUP_INDEXES,
        2 + LOST_GROUP_INDEXES,
        1,
    );
    assert_eq!(read.map(|slices| slices.len()), Ok(1));
}

/// The older checkpoint predates the loss, and the bad one's row seems to prove that nothing was
/// lost.
#[test]
fn a_bad_checkpoint_after_a_loss_does_not_let_indexes_be_reused() {
    let mut world = World::new(27);
    flush_one(&mut world, 20);
    // The next segment begins with a checkpoint of each stream.
    fill_segments(&mut world, 21, 1);
    flush_one(&mut world, 20);
    let payload = flush_one(&mut world, 20);
    flush_one(&mut world, 21);
    world.settle();
    let (file, [header, ..]) = positions(&world, &payload);
    world.disk.corrupt(file, header);
    world.reopen().expect("it opens");
    let end = 2 + LOST_GROUP_INDEXES;
    assert_eq!(world.end_of(20), end);
    world.settle();
    flush_one(&mut world, 21);
    world.settle();

    // This snapshot appears only in the payload of the stream's newest checkpoint.
    let snapshot = world.caller.streams[&StreamId(20)].digest.to_le_bytes();
    let (file, at) = world.disk.locate(&snapshot);
    world.disk.corrupt(file, at);
    world.reopen().expect("it opens");

    assert_eq!(world.replayed.restored, 2, "both streams have a checkpoint");
    assert_eq!(world.end_of(20), end);
    assert_eq!(world.caller.streams[&StreamId(20)].end, end);
}

/// Stages entries until the journal has rolled `count` times.
fn fill_segments(world: &mut World, stream: u64, count: u32) {
    let newest = |world: &World| world.journal.segments().last().map(|it| it.number);
    let (first, mut turns) = (newest(world), 0);
    while newest(world) < first.map(|first| first + count) {
        world.stage_retrying(stream, 1, 3_000);
        world.step();
        turns += 1;
        assert!(turns < 10_000, "no segment ends");
    }
    world.settle();
}

#[test]
fn a_loss_stays_visible_until_the_caller_has_reconciled_its_streams() {
    let mut world = World::new(22);
    let payload = flush_one(&mut world, 20);
    flush_one(&mut world, 21);
    world.settle();
    let (file, [header, ..]) = positions(&world, &payload);
    world.disk.corrupt(file, header);

    world.reopen_knowing(None).expect("it opens");
    fill_segments(&mut world, 21, 3);
    world.reopen_knowing(Some(&[20, 21])).expect("it opens");
    let reported = world.caller.streams[&StreamId(20)].end;
    fill_segments(&mut world, 21, 3);
    // Checkpoints now hide the loss and record the advanced stream ends.
    world.reopen_knowing(Some(&[20, 21, 22])).expect("it opens");

    assert_eq!(reported, LOST_GROUP_INDEXES);
    assert!(world.journal.damage().is_empty());
    let ends = [20, 22].map(|stream| world.end_of(stream));
    assert_eq!(ends, [LOST_GROUP_INDEXES, 0]);
}

#[test]
fn a_stream_that_lost_its_first_entries_still_begins_with_them() {
    let mut world = World::new(21);
    let payload = flush_one(&mut world, 20);
    flush_one(&mut world, 20);
    flush_one(&mut world, 21);
    world.settle();
    let (file, [header, ..]) = positions(&world, &payload);
    world.disk.corrupt(file, header);

    for start in 0..3 {
        world.reopen().expect("it opens");
        let ranges = [20, 21].map(|stream| world.journal.range(StreamId(stream)));
        let begun = |end| Some((Index(0), Index(end)));
        assert_eq!(ranges, [begun(2), begun(1)], "start {start}");
        let reported = world.caller.streams[&StreamId(20)].clone();
        assert_eq!((reported.first, reported.end), (0, 2), "start {start}");
        let read = world.read(StreamId(20), 0, 2, 1 << 20);
        let Err(JournalError::Lost { first, end, .. }) = read else {
            panic!("what is lost was read as {read:?}");
        };
        assert_eq!((first.0, end.0), (0, 1), "start {start}");
        let damage = world.journal.damage();
        assert_eq!(damage.len(), 1, "start {start}");
        // Later restarts restore the stream from the checkpoints written after the damage.
        let named = [(StreamId(20), Index(0), Index(1))];
        assert!(start > 0 || damage[0].streams == named, "{damage:?}");
        world.settle();
    }
    world.trim(20, 1);
    world.settle();
    world.reopen().expect("it opens");

    let range = world.journal.range(StreamId(20));
    assert_eq!(range, Some((Index(1), Index(2))));
    let read = world.read(StreamId(20), 1, 2, 1 << 20);
    assert_eq!(read.map(|slices| slices.len()), Ok(1));
}

#[test]
fn stream_ends_advanced_by_a_loss_are_saved_before_a_footer_hides_the_loss() {
    for sealed in 1..6 {
        let mut world = World::new(18);
        for stream in 20..29 {
            flush_one(&mut world, stream);
        }
        let payload = flush_one(&mut world, 20);
        flush_one(&mut world, 40);
        world.settle();
        let (file, [header, ..]) = positions(&world, &payload);
        world.disk.corrupt(file, header);

        for start in 0..3 {
            world.reopen().expect("it opens");
            world.journal.writer.checkpoints.streams_min = 1;
            let ends: Vec<i64> = (20..29).map(|stream| world.end_of(stream)).collect();
            assert_eq!(
                ends,
                [1 + LOST_GROUP_INDEXES; 9],
                "start {start}, {sealed} segments"
            );
            fill_segments(&mut world, 40, sealed);
        }
    }
}

#[test]
fn one_unreadable_slot_of_the_superblock_is_survived_and_two_are_not() {
    let mut world = World::new(16);
    for _ in 0..400 {
        world.stage_retrying(20, 1, 3_000);
        world.step();
    }
    world.settle();
    world.journal.close();
    world.settle();
    for slot in 0..2 {
        world.disk.unreadable = vec![(FileId(0), slot * UNIT, u32::MAX)];
        world.reopen().expect("one slot is enough");
        assert_eq!(world.end_of(20), 400);
        world.settle();
    }

    world.disk.unreadable = vec![(FileId(0), 0, u32::MAX), (FileId(0), UNIT, u32::MAX)];
    let refused = world.reopen();

    assert!(
        matches!(refused, Err(JournalError::Device(_))),
        "{refused:?}"
    );
}

#[test]
fn a_cold_read_that_is_wrong_once_is_repeated() {
    let mut world = World::new(17);
    let payload = flush_one(&mut world, 20);
    world.settle();
    world.reopen().expect("it opens");
    world.now.ticks = world.now.ticks + Span::seconds(1);
    let (file, [_, inside, _]) = positions(&world, &payload);

    world.disk.misread = Some((file, inside, 2));
    let read = world.read(StreamId(20), 0, 1, 1).expect("it reads");
    assert_eq!(read[0].payload, payload);

    world.disk.misread = Some((file, inside, u32::MAX));
    let read = world.read(StreamId(20), 0, 1, 1);
    assert!(matches!(read, Err(JournalError::Lost { .. })), "{read:?}");
}
