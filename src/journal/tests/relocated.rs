//! Tests of recovery from a crash during relocation, when some of the copies are unreadable.

use super::world::{Staged, World, settings};
use crate::{Index, Settings, StreamId};
use thalweg_base::ByteCount;
use thalweg_runtime::FileId;

const UNIT: u64 = 4096;
/// The number of relocated entries: two groups of copies, and few enough to trigger cleaning.
const ENTRIES: usize = 240;
const ENTRY_BYTES: usize = 300;

/// Returns entries of four streams that the cleaner has relocated, and the file of the copies. The
/// old segment still exists, and the journal has not seen the writes complete.
fn relocated(seed: u64) -> (World, Vec<Staged>, FileId) {
    let settings = Settings {
        segment_bytes: ByteCount::mib(1),
        ..settings()
    };
    let mut world = World::with(seed, settings);
    for number in 0..ENTRIES as u64 {
        world.stage_retrying(20 + number % 4, 1, ENTRY_BYTES);
    }
    let kept = world.staged.clone();
    let mut turns = 0;
    while world.journal.cleaner.relocated_bytes < (ENTRIES * ENTRY_BYTES) as u64 {
        world.stage_retrying(99, 1, 9_000);
        let end = world.end_of(99);
        world.trim(99, end);
        world.step();
        turns += 1;
        assert!(turns < 10_000, "nothing is relocated");
    }
    world.turn();
    while world.disk.complete_one(&mut world.random).is_some() {}
    let catalog = &world.journal.writer.catalog;
    let stream = catalog.streams.get(StreamId(20)).expect("it has entries");
    let file = catalog.segments[&stream.parts[0].segment].file;
    (world, kept, file)
}

fn check(world: &mut World, kept: &[Staged], what: &str) {
    for staged in kept {
        let read = world.read(staged.stream, staged.first, staged.first + 1, 1);
        let read = read.unwrap_or_else(|error| {
            panic!("{what}: {:?} {}: {error:?}", staged.stream, staged.first)
        });
        assert_eq!(read.len(), 1, "{what}");
        assert_eq!(read[0].head.first, Index(staged.first), "{what}");
        assert_eq!(read[0].payload, staged.payload, "{what}");
    }
}

/// Makes the block that holds `copy` unreadable, and returns its position.
fn make_unreadable(world: &mut World, file: FileId, copy: &Staged) -> u64 {
    let at = world.disk.locate_in(file, &copy.payload);
    let unit = at.expect("it was relocated there") / UNIT * UNIT;
    world.disk.unreadable = vec![(file, unit, u32::MAX)];
    unit
}

#[test]
fn an_unreadable_copy_does_not_replace_its_original() {
    for victim in (0..ENTRIES).step_by(12) {
        let (mut world, kept, file) = relocated(victim as u64);
        let unit = make_unreadable(&mut world, file, &kept[victim]);

        for start in 0..3 {
            world.reopen().expect("a journal opens");
            let what = format!("copy {victim} at {unit}, start {start}");
            assert!(start > 0 || !world.journal.damage().is_empty(), "{what}");
            check(&mut world, &kept, &what);
            world.settle();
            check(&mut world, &kept, &what);
        }
    }
}

/// The original is relocated again, and the first copy may or may not become readable later.
#[test]
fn a_second_relocation_loses_nothing_whether_or_not_the_first_copy_reappears() {
    for victim in (0..ENTRIES).step_by(12) {
        for comes_back in [true, false] {
            let (mut world, kept, file) = relocated(victim as u64);
            let unit = make_unreadable(&mut world, file, &kept[victim]);
            let what = format!("copy {victim} at {unit}, comes back: {comes_back}");
            // No checkpoint is written until the caller has reconciled its streams.
            world.reopen_knowing(None).expect("a journal opens");
            let mut turns = 0;
            while world.journal.cleaner.relocated_bytes == 0 {
                world.stage_retrying(99, 1, 3_000);
                world.step();
                turns += 1;
                assert!(turns < 1_000, "{what}: nothing is relocated again");
            }
            if comes_back {
                let behind = world.stage_retrying(99, 1, 3_000);
                while world.journal.flushed() < behind.group {
                    world.step();
                }
                world.disk.in_flight.clear();
                world.disk.unreadable.clear();
            } else {
                let journal = &mut world.journal;
                journal.reconcile(&mut std::iter::empty(), &mut world.caller);
                journal.accept_damage();
                world.settle();
            }

            for _ in 0..3 {
                world.reopen().expect("a journal opens");
                check(&mut world, &kept, &what);
                world.settle();
            }
        }
    }
}
