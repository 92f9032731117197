//! Tests of relaxed entries, which are acknowledged before their flush.

use super::world::World;
use thalweg_base::{Span, Ticks};
use thalweg_runtime::{DiskDone, DiskError, DiskOp};

/// Stages an entry, relaxed or not, and hands its group to the device.
fn stage(world: &mut World, relaxed: bool) {
    world.relaxed = relaxed;
    world.stage(16, 1, 500).expect("there is space");
    world.turn();
}

/// Completes all disk operations, including those that they trigger.
fn finish_all(world: &mut World) {
    while world.step() {}
}

/// Returns, for each write in flight, whether it is durable.
fn writes(world: &World) -> Vec<bool> {
    let durable = |op: &DiskOp| match op {
        DiskOp::Write { durable, .. } => Some(*durable),
        _ => None,
    };
    world.disk.in_flight.iter().filter_map(durable).collect()
}

fn settled(seed: u64) -> World {
    let mut world = World::new(seed);
    world.settle();
    world
}

#[test]
fn a_relaxed_group_is_written_plainly_and_not_flushed() {
    let mut world = settled(1);
    let before = (world.journal.flushed(), world.disk.flushes);

    stage(&mut world, true);
    assert_eq!(writes(&world), [false]);
    finish_all(&mut world);

    assert_eq!((world.journal.flushed(), world.disk.flushes), before);
    assert_eq!(world.journal.written().0, before.0.0 + 1);
}

#[test]
fn one_strict_entry_makes_its_group_a_durable_write() {
    let mut world = settled(2);
    for relaxed in [true, false, true] {
        world.relaxed = relaxed;
        world.stage(16, 1, 500).expect("there is space");
    }

    world.turn();

    assert_eq!(writes(&world), [true]);
}

#[test]
fn a_strict_group_after_a_relaxed_one_shares_one_flush_with_it() {
    let mut world = settled(3);
    let flushes = world.disk.flushes;
    stage(&mut world, true);
    finish_all(&mut world);
    let relaxed = world.journal.written();

    stage(&mut world, false);
    assert_eq!(writes(&world), [false], "one flush is for both");
    world.step();
    assert!(world.journal.written() > relaxed);
    assert!(world.journal.flushed() < relaxed);
    finish_all(&mut world);

    assert_eq!(world.disk.flushes, flushes + 1);
    assert_eq!(world.journal.flushed(), world.journal.written());
}

#[test]
fn a_relaxed_group_that_is_still_being_written_holds_a_strict_one_back() {
    let mut world = settled(4);
    stage(&mut world, true);
    stage(&mut world, false);
    assert_eq!(writes(&world), [false, false]);
    let before = world.journal.flushed();

    let strict = world.disk.in_flight.pop().expect("two writes");
    let relaxed = world.disk.in_flight.pop().expect("two writes");
    world.disk.in_flight.push(strict);
    world.step();

    assert_eq!(
        (world.journal.written(), world.journal.flushed()),
        (before, before)
    );
    world.disk.in_flight.push(relaxed);
    finish_all(&mut world);
    assert_eq!(world.journal.flushed().0, before.0 + 2);
}

#[test]
fn a_busy_journal_flushes_relaxed_groups_when_their_time_is_up() {
    let mut world = settled(5);
    let (flushes, start) = (world.disk.flushes, world.now.ticks);
    let mut flushed_at: Option<Ticks> = None;

    for _ in 0..10 {
        stage(&mut world, true);
        finish_all(&mut world);
        if world.disk.flushes > flushes {
            flushed_at.get_or_insert(world.now.ticks);
        }
        world.now.ticks = world.now.ticks + Span::millis(1);
    }

    // The entries have a `flush_within` of 5 ms.
    assert_eq!(flushed_at, Some(start + Span::millis(5)));
    assert!(world.disk.flushes <= flushes + 2, "not one for each");
}

#[test]
fn an_idle_journal_wakes_to_flush_and_then_seals() {
    let mut world = settled(6);
    stage(&mut world, true);
    finish_all(&mut world);
    let relaxed = world.journal.written();
    assert!(world.journal.wake_at().is_some());

    world.settle();

    assert!(world.journal.is_idle());
    assert_eq!(world.journal.flushed().0, relaxed.0 + 1, "the seal");
}

#[test]
fn a_clean_stop_flushes_without_waiting_for_the_deadline() {
    let mut world = settled(7);
    stage(&mut world, true);
    world.journal.close();

    finish_all(&mut world);

    assert!(world.journal.is_idle());
}

#[test]
fn a_write_that_succeeds_after_a_failed_flush_does_not_count() {
    let mut world = settled(8);
    let before = world.journal.flushed();
    stage(&mut world, false);
    stage(&mut world, false);
    let Some(DiskOp::Write {
        ticket, file, at, ..
    }) = world.disk.in_flight.pop()
    else {
        panic!("two writes are in flight: {:?}", world.disk.in_flight);
    };

    let error = DiskError {
        call: "flush",
        file,
        at,
        errno: 5,
    };
    let result = Err(error);
    world
        .journal
        .completed(world.now, DiskDone { ticket, result });
    finish_all(&mut world);

    assert!(world.journal.is_idle());
    assert_eq!(
        (world.journal.written(), world.journal.flushed()),
        (before, before)
    );
}
