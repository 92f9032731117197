//! The broker under test: shards over the simulated driver.

use thalweg_base::{ByteCount, NodeId, ReadingValue, ShardId};
use thalweg_journal::Settings;
use thalweg_runtime::{Machine, sim};
use thalweg_shard::{Addresses, Shard, ShardConfig, ShardError};

pub type World = sim::World<Shard>;

/// The reason the simulated broker failed to boot.
pub type Failure = sim::BootFailure<ShardError>;

/// Returns journal settings small enough to fill, seal and clean segments in a few simulated
/// seconds.
pub fn journal(segment: ByteCount, cache: ByteCount) -> Settings {
    Settings {
        segment_bytes: segment,
        chunk_bytes: ByteCount::kib(128),
        cache_bytes: cache,
        index_cache_bytes: ByteCount::kib(128),
        reserve_bytes: segment,
        parts_max: 6,
        incarnation: 1,
    }
}

pub fn config(shards: u16, journal: Settings) -> ShardConfig {
    let addresses = Addresses::of_one("localhost", 9092);
    let shards = (0..shards).map(ShardId).collect();
    ShardConfig::new(
        NodeId(1),
        "simulated-cluster".into(),
        shards,
        addresses,
        journal,
    )
}

pub fn boot(
    world: &mut World,
    cores: usize,
    dies_at: Option<(ShardId, u64)>,
    config: &ShardConfig,
) -> Result<(), Failure> {
    world.boot(cores, dies_at, |boot| Shard::open(boot, config.clone()))
}

/// Returns a counter or gauge of each of the `shards` that is running.
pub fn metric_by_shard(world: &World, shards: u16, name: &str) -> Vec<u64> {
    let value = |shard: &Shard| {
        let mut readings = Vec::new();
        shard.readings(&mut readings);
        let reading = readings.iter().find(|it| it.metric.name == name);
        match reading.map(|it| &it.value) {
            Some(ReadingValue::Whole(value)) => *value,
            other => panic!("{name} is {other:?}"),
        }
    };
    let running = (0..shards).filter_map(|shard| world.machine(ShardId(shard)));
    running.map(value).collect()
}
