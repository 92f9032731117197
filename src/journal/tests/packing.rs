//! The cache keeps small write groups without their padding.

use super::world::{World, settings};
use crate::Settings;
use thalweg_base::ByteCount;
use thalweg_base::random::Random;

fn world_with_cache(seed: u64, cache_bytes: ByteCount) -> World {
    let settings = Settings {
        cache_bytes,
        ..settings()
    };
    World::with(seed, settings)
}

/// Writes one entry in a group of its own.
fn write_group(world: &mut World, stream: u64, length: usize) {
    world.stage_retrying(stream, 1, length);
    while world.step() {}
}

#[test]
fn small_groups_of_twice_the_cache_on_disk_reach_consumers_and_followers_from_memory() {
    let mut world = world_with_cache(1, ByteCount::mib(1));
    let before = world.journal.sealed();

    (0..512).for_each(|_| write_group(&mut world, 16, 100));

    let cached = world.journal.writer.cache.bytes();
    assert!(cached < 512 * 4096 / 4, "{cached}");
    let groups = world.journal.sealed_after(before).expect("in memory");
    assert!(groups.len() >= 512);
    assert_eq!(groups.flat_map(|group| group.entries()).count(), 512);
    world.check_all();
    assert_eq!(world.journal.reads.misses, 0);
}

#[test]
fn groups_with_little_padding_are_not_copied() {
    let mut world = world_with_cache(2, ByteCount::mib(1));
    let before = world.journal.sealed();
    let address = |world: &World| {
        let groups = world.journal.sealed_after(before).expect("in memory");
        let first = groups.flat_map(|group| group.entries()).next();
        first.expect("an entry").payload().as_ptr()
    };
    write_group(&mut world, 16, 15_000);
    let written_from = address(&world);

    (0..12).for_each(|_| write_group(&mut world, 16, 15_000));

    assert_eq!(address(&world), written_from);
}

#[test]
fn groups_of_any_size_are_read_as_written_while_they_are_packed_and_evicted() {
    let mut random = Random::for_fuzz("packing");
    for kib in [16, 100, 400] {
        let mut world = world_with_cache(random.next_u64(), ByteCount::kib(kib));
        for _ in 0..300 {
            let length_max = if random.one_in(10) { 70_000 } else { 2_000 };
            let length = 20 + random.below(length_max) as usize;
            write_group(&mut world, 16 + random.below(3), length);

            assert!(world.journal.writer.cache.bytes() <= kib << 10);
            if random.one_in(40) {
                world.check_all();
            }
        }
    }
}
