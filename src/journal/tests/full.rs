//! Tests of a full disk, gradual space reclamation, and the free-space reserve.

use super::world::{World, settings};
use crate::{JournalError, Settings};
use thalweg_base::{ByteCount, Span};

const SEGMENT: u64 = 256 << 10;
/// The free-space reserve, in segments.
const RESERVE: u64 = 4;
/// Entries of 2,000 bytes that are staged at a time: enough for little of a group to be padding.
const TOGETHER: usize = 16;

fn world(seed: u64, segments: u64) -> World {
    let settings = Settings {
        cache_bytes: ByteCount::kib(128),
        reserve_bytes: ByteCount(RESERVE * SEGMENT),
        ..settings()
    };
    assert_eq!(settings.segment_bytes.0, SEGMENT);
    let mut world = World::with(seed, settings);
    world.disk.capacity = Some(segments * SEGMENT + 8_192);
    world
}

/// Stages entries until the disk is full and returns their number. `stream_of` picks each one's
/// stream.
fn fill(world: &mut World, stream_of: impl Fn(usize) -> u64) -> usize {
    let mut taken = 0;
    for _ in 0..100_000 {
        match world.stage(stream_of(taken), 1, 2_000) {
            Ok(_) => taken += 1,
            Err(JournalError::Busy) => {
                world.step();
            }
            Err(error) => {
                assert_eq!(error, JournalError::Full);
                return taken;
            }
        }
        if taken.is_multiple_of(TOGETHER) {
            world.step();
        }
    }
    panic!("the disk is never full");
}

/// Trims one entry at a time, which uses space and frees none, until a file is allocated from the
/// reserve. Returns the number of trims.
fn reach_reserve(world: &mut World, stream: u64) -> i64 {
    let used = world.disk.used();
    for first in 1..100 {
        world.trim(stream, first);
        world.settle();
        if world.disk.used() > used {
            return first;
        }
    }
    panic!("the reserve is not touched");
}

/// Advances time, so that the journal checks free space again.
fn pass_a_second(world: &mut World) {
    world.now.ticks = world.now.ticks + Span::seconds(1);
    world.settle();
}

/// Waits until the journal accepts an entry.
fn wait_for_space(world: &mut World) {
    for _ in 0..500 {
        pass_a_second(world);
        if world.stage(17, 1, 2_000).is_ok() {
            return;
        }
    }
    panic!("the disk stays full, though most of it is trimmed");
}

#[test]
fn a_journal_is_full_from_the_first_refusal_until_there_is_another_segment() {
    let mut world = world(5, 16);
    assert!(!world.journal.is_full());

    fill(&mut world, |_| 17);
    assert!(world.journal.is_full());
    pass_a_second(&mut world);
    assert!(world.journal.is_full(), "nothing was trimmed");
    world.disk.capacity = None;
    pass_a_second(&mut world);

    assert!(!world.journal.is_full());
    assert!(world.stage(17, 1, 2_000).is_ok());
    assert!(!world.journal.is_full());
}

/// Each segment holds some live data, so none is freed without cleaning.
#[test]
fn a_full_disk_is_cleaned_time_and_again() {
    let mut world = world(1, 16);

    for round in 0..5 {
        let taken = fill(&mut world, |number| match number % 16 {
            0 => 16,
            _ => 17,
        });
        assert!(taken > 60, "round {round}: {taken} entries");
        let end = world.end_of(17);
        world.trim(17, end);
        wait_for_space(&mut world);
    }

    assert!(world.journal.cleaner.relocated_bytes > 0);
    world.check_all();
}

#[test]
fn freed_files_replenish_the_reserve_first() {
    let mut world = world(2, 10);
    // Stream 20 fills the first segment, 21 most of the second, and 22 everything after the third.
    fill(&mut world, |number| 20 + (number as u64 / 125).min(2));
    let trimmed = reach_reserve(&mut world, 22);
    for first in trimmed + 1..trimmed + 6 {
        world.trim(22, first);
        world.settle();
    }

    let end = world.end_of(20);
    world.trim(20, end);
    world.settle();
    pass_a_second(&mut world);
    assert_eq!(world.stage(22, 1, 2_000).err(), Some(JournalError::Full));

    let end = world.end_of(21);
    world.trim(21, end);
    world.settle();
    pass_a_second(&mut world);
    assert!(world.stage(22, 1, 2_000).is_ok());
}

#[test]
fn a_restart_does_not_open_the_reserve_to_producers() {
    let mut world = world(3, 10);
    fill(&mut world, |_| 16);
    reach_reserve(&mut world, 16);

    world.reopen().expect("a journal opens");

    let taken = fill(&mut world, |_| 16);
    assert!(taken < 10, "{taken} entries");
}
