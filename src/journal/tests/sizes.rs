//! Tests of the sizes on which retention relies.

use super::folds::few_parts;
use super::world::World;
use crate::index::parts::Part;
use crate::{Slice, StreamId};

const STREAM: StreamId = StreamId(16);

impl World {
    /// Checks the sizes that count as exact against all of the stream's entries.
    pub fn check_sizes(&self, stream: StreamId, slices: &[Slice]) {
        for part in self.later_parts(stream).filter(|part| part.is_exact) {
            let position = |index| slices.partition_point(|it| it.head.first < index);
            let inside = &slices[position(part.first)..position(part.end)];
            let bytes: usize = inside.iter().map(|it| it.payload.len()).sum();
            assert_eq!(part.bytes, bytes as u64, "{stream:?} {part:?}");
        }
    }

    fn later_parts(&self, stream: StreamId) -> impl Iterator<Item = &Part> {
        let stream = self.journal.writer.catalog.streams.get(stream);
        stream.into_iter().flat_map(|it| &it.parts).skip(1)
    }

    fn estimated_parts(&self) -> usize {
        let open = self.journal.writer.open_segment();
        let sealed = self.later_parts(STREAM).filter(|it| it.segment != open);
        sealed.filter(|it| !it.is_exact).count()
    }
}

/// Appends entries of uneven sizes, fills about a segment with one of four other streams, and then
/// may truncate, leave segments to the cleaner, or crash.
fn change(world: &mut World) {
    for _ in 0..4 {
        let length = 1 << world.random.below(13);
        world.stage_retrying(STREAM.0, 1, length);
    }
    let other = 17 + world.random.below(4);
    for _ in 0..12 {
        world.stage_retrying(other, 1, 18_000);
    }
    world.settle();
    let end = world.end_of(STREAM.0) - world.random.below(14) as i64;
    match world.random.below(12) {
        0 | 1 => _ = world.truncate(STREAM.0, end.max(1)),
        2 | 3 => world.trim(other, world.end_of(other)),
        4 => world.crash_and_reopen(),
        5 => world.journal.recount(STREAM),
        _ => {}
    }
    world.journal.survey();
}

#[test]
fn no_history_inflates_the_counted_size_and_a_recount_leaves_no_estimate() {
    let mut estimated = 0;
    for seed in 0..24 {
        println!("seed {seed}");
        let mut world = World::with(seed, few_parts());
        for _ in 0..10 {
            (0..5).for_each(|_| change(&mut world));
            world.check_all();
        }
        estimated += world.estimated_parts();

        let is_counted = (0..10_000).any(|_| {
            world.journal.recount(STREAM);
            world.step();
            world.estimated_parts() == 0
        });

        assert!(is_counted);
        world.check_all();
    }
    assert!(estimated > 0, "no size was an estimate");
}
