//! Zeroes are written ahead of the records of new files, and never on them.

use crate::requests::Settings;
use thalweg_base::ByteCount;
use thalweg_runtime::DiskOp;

use super::world::{World, settings};

const STREAM: u64 = 16;

/// Returns whether `op` is a zeroing write. A write group is never all zeroes.
fn is_zeroes(op: &DiskOp) -> bool {
    matches!(op, DiskOp::Write { data, .. } if data.iter().all(|byte| *byte == 0))
}

/// Removes the zeroing writes in flight from the device, to delay only them.
fn hold_zeroes(world: &mut World) -> Vec<DiskOp> {
    let all = std::mem::take(&mut world.disk.in_flight);
    let (zeroes, others) = all.into_iter().partition(is_zeroes);
    world.disk.in_flight = others;
    zeroes
}

/// Stages entries until a zeroing write is in flight.
fn until_zeroes(world: &mut World) {
    for _ in 0..10_000 {
        world.stage_retrying(STREAM, 1, 3_000);
        world.turn();
        loop {
            if world.disk.in_flight.iter().any(is_zeroes) {
                return;
            }
            if !world.step() {
                break;
            }
        }
    }
    panic!("nothing was zeroed");
}

#[test]
fn zeroing_in_flight_during_a_power_cut_damages_no_record() {
    for seed in 0..50 {
        let mut world = World::new(seed);
        for number in 0..seed {
            world.stage_retrying(STREAM + number % 3, 1, 3_000);
            world.step();
        }
        until_zeroes(&mut world);
        // Enough to reach the range being zeroed.
        for _ in 0..20 {
            world.stage_retrying(STREAM, 1, 3_000);
            world.turn();
        }
        world.crash_and_reopen();
        world.check_all();
    }
}

/// The device is never idle, and completes zeroing and group writes in any order.
#[test]
fn zeroing_alongside_group_writes_damages_no_record() {
    let settings = Settings {
        segment_bytes: ByteCount::mib(8),
        ..settings()
    };
    for seed in 0..50 {
        let mut world = World::with(seed, settings);
        let mut steps = 0;
        for _ in 0..200 + seed {
            world.stage_retrying(STREAM, 1, 1_000);
            world.turn();
            steps += world
                .disk
                .in_flight
                .iter()
                .filter(|op| is_zeroes(op))
                .count();
            world.stage_retrying(STREAM, 1, 1_000);
            let ended = world.disk.complete_one(&mut world.random).expect("a group");
            world.journal.completed(world.now, ended);
        }
        assert!(steps > 20, "the device was idle, or got no zeroes: {steps}");

        world.crash_and_reopen();
    }
}

#[test]
fn writes_that_overlap_zeroing_in_flight_wait_for_it() {
    let mut world = World::new(2);
    until_zeroes(&mut world);
    let flushed = world.journal.flushed();

    let held = hold_zeroes(&mut world);
    for _ in 0..20 {
        world.stage(STREAM, 1, 3_000).expect("space");
        world.turn();
    }
    while world.step() {}
    let behind = world.journal.staged().0 - world.journal.flushed().0;
    assert!(behind > 1, "all was written: {behind}");

    world.disk.in_flight.extend(held);
    world.settle();

    assert!(world.journal.flushed() > flushed);
    world.check_all();
}

#[test]
fn a_failed_zeroing_write_does_not_fail_the_journal() {
    let mut world = World::new(3);
    until_zeroes(&mut world);
    let held = hold_zeroes(&mut world);
    let others = std::mem::replace(&mut world.disk.in_flight, held);
    world.disk.write_error = true;
    let failed = world.disk.complete_one(&mut world.random).expect("zeroes");
    assert!(failed.result.is_err());
    world.disk.in_flight.extend(others);
    world.journal.completed(world.now, failed);

    assert_eq!(world.journal.failure(), None);
    world.stage(STREAM, 1, 100).expect("the journal goes on");
    world.settle();
    world.check_all();
}
