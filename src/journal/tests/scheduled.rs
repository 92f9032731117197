//! A producer beside a reader that drains a backlog, on a device that serves requests in order.

use std::collections::VecDeque;

use super::world::{World, settings};
use crate::{Index, ReadRequest, ReadToken, Settings, StreamId};
use thalweg_base::limits::BACKGROUND_BYTES_MAX;
use thalweg_base::{ByteCount, Span};
use thalweg_runtime::DiskOp;

const BACKLOG: u64 = 16;
const PRODUCED: u64 = 17;
const ENTRIES: usize = 400;
const LENGTH: usize = 60_000;

/// Returns how long the modelled device takes for one operation: a fixed 100 us, plus the time to
/// transfer `bytes` at 1 GB/s.
fn service(bytes: u64) -> Span {
    Span(Span::micros(100).0 + bytes)
}

fn with_backlog() -> World {
    let settings = Settings {
        segment_bytes: ByteCount::mib(32),
        chunk_bytes: ByteCount::mib(2),
        ..settings()
    };
    let mut world = World::with(1, settings);
    for _ in 0..ENTRIES {
        world.stage_retrying(BACKLOG, 1, LENGTH);
        world.step();
    }
    world.settle();
    world.reopen().expect("it opens");
    world.settle();
    world
}

/// Reads the backlog while a producer sends one entry after the other. Returns the producer's
/// longest wait.
fn longest_wait() -> Span {
    let mut world = with_backlog();
    let read = world.journal.read(ReadRequest {
        token: ReadToken(1),
        stream: StreamId(BACKLOG),
        from: Index(0),
        until: Index(ENTRIES as i64),
        bytes_max: ByteCount::mib(64),
        first_whole: true,
        entries_max: ENTRIES,
    });
    assert!(read.is_none(), "the backlog is in memory");
    let (mut device, mut longest) = (VecDeque::new(), Span(0));
    while world.finished.is_empty() {
        let (placed, began) = (world.stage_retrying(PRODUCED, 1, LENGTH), world.now.ticks);
        while world.journal.flushed() < placed.group {
            world.turn();
            device.extend(world.disk.in_flight.drain(..));
            let op = device.pop_front().expect("the group is in flight");
            let bytes = match &op {
                DiskOp::Write { data, .. } => data.len() as u64,
                DiskOp::Read { length, .. } => length.0,
                _ => 0,
            };
            world.now.ticks = world.now.ticks + service(bytes);
            world.disk.in_flight.push(op);
            let done = world.disk.complete_one(&mut world.random).expect("one");
            world.journal.completed(world.now, done);
        }
        longest = longest.max(world.now.ticks.since(began));
    }
    let slices = world.finished[0].result.as_ref().expect("it is read");
    let staged = world.staged.iter().map(|staged| &staged.payload[..]);
    let payloads = slices.iter().map(|slice| &slice.payload[..]);
    assert!(payloads.eq(staged.take(ENTRIES)), "the bytes differ");
    longest
}

#[test]
fn a_group_waits_for_no_more_than_the_limit_of_background_bytes() {
    let longest = longest_wait();

    // The limit may be spent on several reads, each with its fixed cost.
    let allowed = service(64 << 10).0 + 2 * service(4 * BACKGROUND_BYTES_MAX.0).0;
    assert!(longest <= Span(allowed), "{longest:?}");
}
