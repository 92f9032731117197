//! The work of a turn does not grow with the number of segments.

use super::world::World;
use crate::index::scan::SEGMENTS_PER_TURN;
use crate::{ScrubSettings, SortSettings};
use thalweg_base::Span;

const KEPT: u64 = 16;
const TRIMMED: u64 = 17;

fn segments(world: &World) -> usize {
    world.journal.writer.catalog.segments.len()
}

/// Fills `count` more segments with `stream`, and with a few bytes of another stream each.
fn fill(world: &mut World, stream: u64, count: usize) {
    let wanted = segments(world) + count;
    while segments(world) < wanted {
        world.stage_retrying(stream, 1, 100_000);
        world.stage_retrying(stream + 100, 1, 20);
        world.settle();
    }
}

/// Does what a shard does in a tick, and then runs only the turns that the journal requests.
/// Returns the most segments that were visited in the tick or in a turn.
fn tick(world: &mut World) -> usize {
    let scanned = |world: &mut World| std::mem::take(&mut world.journal.writer.catalog.scanned);
    let sorting = SortSettings {
        is_enabled: false,
        delay: Span(0),
    };
    let scrubbing = ScrubSettings {
        interval: Span::seconds(50),
        bytes_per_second_max: 1 << 30,
    };
    scanned(world);
    world.now.ticks = world.now.ticks + Span::seconds(5);
    world.journal.sort(sorting, world.now);
    world.journal.scrub(scrubbing, world.now);
    world.journal.survey();
    let mut max = scanned(world);
    for _ in 0..100_000 {
        world.turn();
        max = max.max(scanned(world));
        match world.disk.complete_one(&mut world.random) {
            Some(done) => world.journal.completed(world.now, done),
            None if world.journal.rewrites_on() || world.journal.has_unchecked_reads() => {}
            None => return max,
        }
    }
    panic!("the journal does not become idle");
}

#[test]
fn a_turn_visits_as_many_segments_in_a_large_journal_as_in_a_small_one() {
    let mut world = World::new(1);
    for _ in 0..2 {
        fill(&mut world, KEPT, 3 * SEGMENTS_PER_TURN);
        tick(&mut world);
        let scrubbed = world.journal.scrub.read_bytes;
        world.journal.writer.catalog.sweep_due = true;

        let in_a_turn = tick(&mut world);
        (0..6_400).for_each(|_| world.turn());

        // The cleaner, the sweep, the sorter and the scrub have one scan each.
        assert_eq!(in_a_turn, 4 * SEGMENTS_PER_TURN);
        let catalog = &world.journal.writer.catalog;
        assert!(catalog.scanned <= 6_400, "{}", catalog.scanned);
        let stored: u64 = catalog.segments.values().map(|it| it.live_bytes).sum();
        let scrubbed = world.journal.scrub.read_bytes - scrubbed;
        assert!(scrubbed.abs_diff(stored / 10) < 1 << 20, "{scrubbed}");
    }
}

#[test]
fn one_tick_frees_sparse_segments_behind_several_slices_of_dense_ones() {
    let mut world = World::new(1);
    fill(&mut world, KEPT, 3 * SEGMENTS_PER_TURN);
    fill(&mut world, TRIMMED, 10);
    fill(&mut world, KEPT, 3);
    let before = segments(&world);
    world.trim(TRIMMED, world.end_of(TRIMMED));

    tick(&mut world);

    assert!(segments(&world) <= before - 8, "{}", segments(&world));
    world.check_counts();
}

#[test]
fn a_long_run_of_sparse_segments_is_cleaned_in_slices() {
    let mut world = World::new(1);
    fill(&mut world, TRIMMED, 3 * SEGMENTS_PER_TURN);
    fill(&mut world, KEPT, 3);
    world.trim(TRIMMED, world.end_of(TRIMMED));
    world.journal.survey();

    let mut victims_max = 0;
    while world.step() || world.journal.rewrites_on() || world.journal.has_unchecked_reads() {
        let catalog = &world.journal.writer.catalog;
        let victims = catalog.cleaned.clone();
        let victims = victims.map_or(0, |range| catalog.segments.range(range).count());
        victims_max = victims_max.max(victims);
    }

    assert_eq!(victims_max, SEGMENTS_PER_TURN);
    assert!(segments(&world) < 20, "{}", segments(&world));
    world.check_all();
}
