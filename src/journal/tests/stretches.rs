//! Compares reads of stretches with plain reads, beside damage, trims, truncations and rewrites.

use super::rewriting::rewrite;
use super::world::{World, settings};
use crate::{Index, JournalError, ReadRequest, ReadToken, Settings, Slice, StreamId};
use thalweg_base::ByteCount;

const STREAMS: std::ops::Range<u64> = 16..22;

/// What a read has returned: the end of its indexes and its bytes, or the start of a lost range.
type Outcome = Result<(Index, Vec<u8>), Index>;

/// Returns a journal with sorted files, some of whose entries have been removed.
fn cached_world(seed: u64) -> World {
    let settings = Settings {
        segment_bytes: ByteCount::mib(2),
        index_cache_bytes: ByteCount::kib([64, 8 << 10][seed as usize % 2]),
        ..settings()
    };
    let mut world = World::with(seed, settings);
    // A rewrite shortens the entries that it keeps to 700 bytes.
    let rewrites = seed.is_multiple_of(3);
    let (length_min, rounds) = if rewrites { (700, 1_200) } else { (20, 3_000) };
    for round in 0..rounds {
        for stream in STREAMS {
            let (count, extra) = (1 + world.random.below(3), world.random.below(200));
            world.stage_retrying(stream, count as u32, length_min + extra as usize);
        }
        if world.random.one_in(400) {
            let stream = STREAMS.start + 1 + world.random.below(3);
            let end = world.history[&StreamId(stream)].iter().nth_back(20);
            let end = end.map_or(0, |head| head.first.0);
            world.settle();
            world.truncate(stream, end);
        }
        if round % 20 == 0 {
            world.settle();
        }
    }
    world.settle();
    if rewrites {
        let turns = world.random.below(200) as usize;
        rewrite(&mut world, turns);
        world.restart_cold();
    }
    world.sort_all();
    let first = world.random.below(1_000) as i64;
    world.trim(STREAMS.end - 1, first);
    world
}

fn sorted_world(seed: u64) -> World {
    let mut world = cached_world(seed);
    world.restart_cold();
    world
}

fn damage(world: &mut World) {
    for header in world.sorted() {
        let [front, back] = header.footers();
        let start = front.page_at(front.pages());
        let at = u64::from(start) + world.random.below(u64::from(back.at - start));
        match world.random.below(4) {
            0 => world.disk.unreadable.push((header.file, at, u32::MAX)),
            _ => world.disk.corrupt(header.file, at),
        }
    }
}

fn draw_request(world: &mut World) -> ReadRequest {
    let stream = StreamId(STREAMS.start + world.random.below(STREAMS.end - STREAMS.start));
    let (first, end) = world.journal.range(stream).expect("it exists");
    let random = &mut world.random;
    let from = first.0 + random.below((end.0 - first.0) as u64) as i64;
    let bytes_max = 1 << (10 + random.below(12));
    ReadRequest {
        token: ReadToken(1),
        stream,
        from: Index(from),
        until: Index(end.0.min(from + 1 + random.below(6_000) as i64)),
        bytes_max: ByteCount(random.below(bytes_max)),
        first_whole: !random.one_in(4),
        entries_max: [3, 100, 2_000][random.below(3) as usize],
    }
}

fn outcome_of(result: &Result<Vec<Slice>, JournalError>, from: Index) -> Outcome {
    match result {
        Ok(slices) => {
            let payloads = slices.iter().filter(|it| !it.head.is_hole());
            let end = payloads
                .clone()
                .next_back()
                .map_or(from, |it| it.head.end());
            Ok((end, payloads.flat_map(|it| it.payload.to_vec()).collect()))
        }
        Err(JournalError::Lost { first, .. }) => Err(*first),
        Err(error) => panic!("{error:?}"),
    }
}

/// Repeats plain reads until they have the indexes below `until`, or meet damage.
fn read_plainly(world: &mut World, stream: StreamId, from: Index, until: Index) -> Outcome {
    let (mut end, mut bytes) = (from, Vec::new());
    loop {
        let result = world.read(stream, end.0, until.0, u64::MAX);
        let (next, more) = outcome_of(&result, end)?;
        if more.is_empty() {
            return Ok((end, bytes));
        }
        bytes.extend(more);
        end = next;
    }
}

/// Checks one read of stretches. Returns whether it has merged entries, and whether it has failed.
fn check(world: &mut World, request: ReadRequest, seed: u64) -> (bool, bool) {
    let done = world.journal.read_stretches(request);
    let result = world.finish(request.token, done);
    let done = world.journal.read(request);
    let plain = outcome_of(&world.finish(request.token, done), request.from);
    let found = outcome_of(&result, request.from);
    let (Ok((end, bytes)), Ok(slices)) = (&found, &result) else {
        assert_eq!(found, plain, "seed {seed}: {request:?}");
        return (false, true);
    };

    let expected = read_plainly(world, request.stream, request.from, *end);
    assert!(found == expected, "seed {seed}: {request:?}");
    let is_plain_empty = plain.is_ok_and(|(_, bytes)| bytes.is_empty());
    assert_eq!(bytes.is_empty(), is_plain_empty, "seed {seed}: {request:?}");
    assert!(*end <= request.until, "seed {seed}: {request:?}");
    let mut lengths = slices
        .iter()
        .map(|it| it.payload.len())
        .filter(|it| *it > 0);
    let first_length = lengths.next().unwrap_or(0);
    assert!(first_length < 1_000, "seed {seed}: the first is one entry");
    let is_only_first = request.first_whole && bytes.len() == first_length;
    let fits = bytes.len() as u64 <= request.bytes_max.0;
    assert!(fits || is_only_first, "seed {seed}: {request:?}");
    (lengths.any(|it| it >= 1_000), false)
}

#[test]
fn stretches_have_the_same_bytes_and_errors_as_plain_reads() {
    let (mut merged, mut failed) = (0, 0);
    for seed in 0..9 {
        let mut world = sorted_world(seed);
        damage(&mut world);
        for _ in 0..60 {
            let mut request = draw_request(&mut world);
            merged += usize::from(check(&mut world, request, seed).0);

            // A consumer that goes on reaches the damage, if there is any.
            let (stream, from, until) = (request.stream, request.from, request.until);
            if let Err(lost) = read_plainly(&mut world, stream, from, until) {
                (request.from, request.first_whole) = (lost, true);
                failed += usize::from(check(&mut world, request, seed).1);
            }
        }
    }

    assert!(merged > 100 && failed > 20, "{merged}, {failed}");
}

#[test]
fn stretches_from_the_cache_have_the_same_bytes_as_plain_reads() {
    for seed in [1, 2] {
        let mut world = cached_world(seed);
        world.disk.reads = 0;

        let mut merged = 0;
        for _ in 0..100 {
            let request = draw_request(&mut world);
            merged += usize::from(check(&mut world, request, seed).0);
        }

        assert!(merged > 20, "{merged}");
        assert_eq!(world.disk.reads, 0);
    }
}

fn from_the_start(world: &World, entries_max: usize) -> ReadRequest {
    ReadRequest {
        token: ReadToken(1),
        stream: StreamId(20),
        from: Index(0),
        until: Index(world.end_of(20)),
        bytes_max: ByteCount::mib(1),
        first_whole: true,
        entries_max,
    }
}

#[test]
fn a_read_takes_sixteen_times_as_many_entries_in_stretches() {
    let mut world = sorted_world(1);
    let request = from_the_start(&world, 50);

    let done = world.journal.read_stretches(request);
    let slices = world.finish(request.token, done).expect("it reads");

    let end = slices[slices.len() - 1].head.end();
    let heads = &world.history[&request.stream];
    let entries = heads.partition_point(|head| head.end() <= end);
    assert_eq!(slices.len(), 2);
    assert!((750..=800).contains(&entries), "{entries}");
}

#[test]
fn a_stretch_ends_directly_before_a_damaged_entry() {
    let mut world = sorted_world(1);
    let request = from_the_start(&world, 2_000);
    let mut staged = world.staged.iter().filter(|it| it.stream == request.stream);
    let entry = staged.nth(300).expect("it exists").clone();
    let file = world.sorted()[0].file;
    let at = world.disk.locate_in(file, &entry.payload);
    world.disk.corrupt(file, at.expect("it is in that file"));

    let done = world.journal.read_stretches(request);
    let slices = world.finish(request.token, done).expect("it reads");

    assert_eq!(slices[slices.len() - 1].head.end(), Index(entry.first));
}

#[test]
fn a_truncation_during_the_read_removes_the_stretch_that_it_reaches() {
    for steps in 0..6 {
        let mut world = sorted_world(1);
        let request = from_the_start(&world, 2_000);
        let end = world.history[&request.stream][300].first;

        assert!(world.journal.read_stretches(request).is_none());
        for _ in 0..steps {
            world.step();
        }
        if !world.finished.is_empty() {
            assert!(steps > 1, "the read takes several steps");
            return;
        }
        world.truncate(request.stream.0, end.0);

        let slices = world.finish(request.token, None).expect("it reads");
        assert!(slices.iter().all(|it| it.head.end() <= end), "{steps}");
    }
}
