//! Tests of the journal's account of its disk.

use crate::DiskUsage;
use crate::tests::world::{World, settings};

/// Checks the usage of an idle journal against its files and its streams, and returns it.
fn check_usage(world: &World) -> DiskUsage {
    let (usage, catalog) = (world.journal.disk_usage(), &world.journal.writer.catalog);
    let batches: u64 = catalog.streams.all().map(|stream| stream.bytes()).sum();
    assert_eq!(usage.total().0, world.disk.used(), "{usage:?}");
    assert_eq!(usage.batches.0, batches, "{usage:?}");
    assert_eq!(catalog.totals, catalog.count_totals());
    usage
}

#[test]
fn the_usage_adds_up_to_the_files_through_sorting_deletion_and_a_restart() {
    // These files are small, so their runs and their half-empty pages count for much.
    let index_bytes = 50..90;
    let mut world = World::new(1);
    let segment = settings().segment_bytes.0;
    world.settle();
    assert!(check_usage(&world).spare.0 > segment * 19 / 10);

    world.interleave(40, 200, 300);
    world.settle();
    check_usage(&world);
    world.sort_all();
    let sorted = check_usage(&world);
    assert_eq!(sorted.batches.0, 8_000 * 300);
    assert!(
        index_bytes.contains(&(sorted.index.0 / 8_000)),
        "{sorted:?}"
    );
    assert!(sorted.dead.0 < sorted.batches.0 / 3, "{sorted:?}");

    (16..26).for_each(|stream| world.drop_stream(stream));
    world.truncate(30, 150);
    world.settle();
    let deleted = check_usage(&world);
    let freed = 2_000 * (294 + index_bytes.start);
    assert!(deleted.dead.0 > sorted.dead.0 + freed, "{deleted:?}");

    world.restart_cold();
    world.settle();
    assert_eq!(check_usage(&world).batches, deleted.batches);
    (26..50).for_each(|stream| world.trim(stream, world.end_of(stream)));
    for _ in 0..6 {
        world.tick_and_sort();
        check_usage(&world);
    }
}

#[test]
fn a_quarantined_file_counts_as_dead() {
    let mut world = World::new(2);
    world.interleave(12, 250, 260);
    world.sort_all();
    let header = world.sorted()[1];
    for at in header.positions() {
        world.disk.corrupt(header.file, at.0);
    }

    world.restart_cold();
    world.settle();

    let usage = world.journal.disk_usage();
    assert_eq!(usage.total().0, world.disk.used(), "{usage:?}");
    assert!(usage.dead.0 >= header.length.into(), "{usage:?}");
}
