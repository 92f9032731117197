//! Counts the rounds of a cold replay: the disk reads that it waits for, one after the other.

use super::world::{World, settings};
use crate::{Index, ReadRequest, ReadToken, Settings, StreamId};
use thalweg_base::ByteCount;

const STREAMS: u64 = 16;
/// The stream of a producer beside the replay.
const OTHER: u64 = 16 + STREAMS;

/// Returns a journal with sorted files that have 100 KiB of each stream, and empty caches.
fn sorted_journal(index_cache_mib: u64) -> World {
    let settings = Settings {
        segment_bytes: ByteCount::mib(2),
        index_cache_bytes: ByteCount::mib(index_cache_mib),
        ..settings()
    };
    let mut world = World::with(1, settings);
    world.interleave(STREAMS, 3_000, 400);
    world.sort_all();
    world.restart_cold();
    world
}

/// Reads the sorted part of some streams as a consumer does, and returns the rounds.
fn replay(world: &mut World, streams: u64, has_producer: bool) -> usize {
    let mut positions = Vec::from_iter((16..16 + streams).map(|it| (StreamId(it), Index(0))));
    let (until, mut rounds) = (Index(2_400), 0);
    while !positions.is_empty() {
        for (stream, from) in &positions {
            let done = world.journal.read(ReadRequest {
                token: ReadToken(stream.0),
                stream: *stream,
                from: *from,
                until,
                bytes_max: ByteCount::mib(1),
                first_whole: true,
                entries_max: 2_000,
            });
            world.finished.extend(done);
        }
        while world.finished.len() < positions.len() {
            if has_producer {
                world.stage_retrying(OTHER, 1, 100);
            }
            world.turn();
            rounds += usize::from(world.finished.len() < positions.len());
            while let Some(done) = world.disk.complete_one(&mut world.random) {
                world.journal.completed(world.now, done);
            }
        }
        let ends = world.finished.drain(..).map(|done| {
            let slices = done.result.expect("it succeeds");
            (
                StreamId(done.token.0),
                slices.last().expect("some").head.end(),
            )
        });
        positions = ends.filter(|it| it.1 < until).collect();
    }
    rounds
}

#[test]
fn a_replay_waits_for_the_indexes_of_several_files_at_once() {
    let mut world = sorted_journal(16);
    let files = world.sorted().len();

    let alone = replay(&mut world, 1, false);
    world.restart_cold();
    let beside = replay(&mut world, 8, true);

    // A file has two dependent reads of its index, and one of its records.
    assert!(
        files >= 10 && alone <= 9,
        "{alone} rounds for {files} files"
    );
    assert!(beside <= 24, "{beside} rounds for {files} files");
}

#[test]
fn the_read_ahead_reads_no_more_than_the_replay_needs_with_a_small_cache_of_pages() {
    let bytes = [16, 1].map(|mib| {
        let mut world = sorted_journal(mib);
        replay(&mut world, STREAMS, false);
        world.disk.read_bytes as f64 / (STREAMS * 2_400 * 400) as f64
    });

    assert!(bytes.iter().all(|it| *it < 1.4), "{bytes:?}");
}
