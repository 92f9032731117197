//! The division of the machine's or the cgroup's memory among the broker's buffers and caches.

use thalweg_admin::BrokerConfig;
use thalweg_base::limits::{
    FRAME_BYTES_MAX, GROUP_MEMORY_BYTES, INDEX_CACHE_BYTES, REQUEST_MEMORY_BYTES,
    REQUEST_MEMORY_BYTES_MIN, REQUEST_MEMORY_PART,
};
use thalweg_base::{ByteCount, Metric, Reading};
use thalweg_shard::ShardConfig;

use super::{Failure, config_file};

static BUDGET: Metric = Metric::gauge(
    "thalweg_memory_budget_bytes",
    "The parts into which the memory of the machine or cgroup is divided.",
);

/// The memory that is not divided: for the program, TLS and the console, and for each shard's
/// connections, sessions and groups.
const PROCESS_BYTES: ByteCount = ByteCount::mib(64);
const SHARD_BYTES: ByteCount = ByteCount::mib(16);

/// What a shard needs under load. Its cache must hold 32 MiB of unwritten batches and 8 MiB that
/// were read from disk.
const SHARD_BYTES_MIN: ByteCount = ByteCount::mib(96);

/// The memory below which a broker does not start.
pub const MEMORY_BYTES_MIN: ByteCount = ByteCount(PROCESS_BYTES.0 + SHARD_BYTES_MIN.0);

/// The most free blocks that a shard keeps, and the default `log.cleaner.dedupe.buffer.size`.
const IDLE_BYTES_MAX: ByteCount = ByteCount::mib(128);
const COMPACTION_BYTES_MAX: ByteCount = ByteCount::mib(128);

/// With less than 2 GiB, the kernel takes 64 KiB of unsent bytes per connection instead of 4 MiB.
const FULL_SOCKET_BUFFERS_FROM: ByteCount = ByteCount::mib(2 << 10);
const UNSENT_SOCKET_BYTES: u32 = 64 << 10;

const INDEX_KEY: &str = "index.cache.bytes";
const COMPACTION_KEY: &str = "log.cleaner.dedupe.buffer.size";
const FRAME_KEY: &str = "socket.request.max.bytes";

/// The limits that follow from the memory. With 2 GiB per shard, all but the cache are at their
/// maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget {
    total: ByteCount,
    shards: u64,
    /// The cache of all shards, including the batches that are not written yet.
    pub cache: ByteCount,
    /// The key maps of all shards.
    compaction: ByteCount,
    /// `request.memory.bytes` of one shard. Its responses may take one and a half times as much.
    requests: ByteCount,
    /// The index cache of one shard.
    indexes: ByteCount,
    /// The free blocks of one shard.
    idle: ByteCount,
}

impl MemoryBudget {
    /// Divides `total` among `shards` shards. A size that `broker` sets is taken as it is.
    pub fn new(total: ByteCount, shards: usize, broker: &BrokerConfig) -> Self {
        let (total, shards) = (total.max(MEMORY_BYTES_MIN), shards.max(1) as u64);
        // More shards than `shards_max` must not take the memory of the other parts.
        let fixed = PROCESS_BYTES.0 + SHARD_BYTES.0 * shards.min(shards_max(total) as u64);
        // The shares below add up to 90 % of this.
        let divided = total.0.min(total.0.saturating_sub(fixed) / 9 * 10);
        let given = |key| {
            let bytes = broker.given(key).and(broker.number(key))?;
            u64::try_from(bytes).ok().map(ByteCount)
        };
        let queued = given("queued.max.request.bytes").map(|it| ByteCount(it.0 / shards));
        let requests = given("request.memory.bytes").or(queued);
        let share = ByteCount(divided / REQUEST_MEMORY_PART / shards).min(REQUEST_MEMORY_BYTES);
        let sixteenth = ByteCount(divided / 16);
        let of_shard = ByteCount(sixteenth.0 / shards);
        Self {
            total,
            shards,
            cache: given("cache.bytes").unwrap_or(ByteCount(divided / 10 * 4)),
            compaction: given(COMPACTION_KEY).unwrap_or(sixteenth.min(COMPACTION_BYTES_MAX)),
            requests: requests.map_or(share, |it| it.max(REQUEST_MEMORY_BYTES_MIN)),
            indexes: given(INDEX_KEY).unwrap_or(of_shard.min(INDEX_CACHE_BYTES)),
            idle: of_shard.min(IDLE_BYTES_MAX),
        }
    }

    /// Returns each part's name and its bytes over all shards.
    fn parts(&self) -> Vec<(&'static str, u64)> {
        let all = |bytes: ByteCount| bytes.0.saturating_mul(self.shards);
        let mut parts = vec![
            ("cache", self.cache.0),
            ("requests", all(self.requests)),
            ("responses", (all(self.requests) / 2).saturating_mul(3)),
            ("indexes", all(self.indexes)),
            ("compaction", self.compaction.0),
            ("free_buffers", all(self.idle)),
        ];
        let left = |left: u64, part: &(&str, u64)| left.saturating_sub(part.1);
        let other = parts.iter().fold(self.total.0, left);
        parts.push(("other", other));
        parts
    }

    pub fn readings(&self) -> Vec<Reading> {
        let reading = |(part, bytes): (&str, u64)| Reading::whole(&BUDGET, bytes).of("part", part);
        self.parts().into_iter().map(reading).collect()
    }

    /// Returns a warning if the broker has too many shards, or sizes that are set too high.
    pub fn note(&self) -> Option<String> {
        let (total, shards) = (self.total, self.shards);
        let problem = if shards > shards_max(total) as u64 {
            let needed = ByteCount(PROCESS_BYTES.0 + shards * SHARD_BYTES_MIN.0);
            format!("{shards} shards need {needed} of memory, and there are {total}")
        } else if self.parts().contains(&("other", 0)) {
            format!("the sizes that are set leave nothing of the {total} of memory")
        } else {
            return None;
        };
        Some(format!("{problem}: the broker may be killed under load"))
    }

    /// Sets the keys whose defaults do not fit, so that DescribeConfigs shows the values in force.
    pub fn lower_defaults(&self, broker: &mut BrokerConfig) {
        // The oldest request that is being received may exceed the request memory.
        let frame = ByteCount(self.total.0 / REQUEST_MEMORY_PART);
        for (key, bytes, default) in [
            (INDEX_KEY, self.indexes, INDEX_CACHE_BYTES),
            (COMPACTION_KEY, self.compaction, COMPACTION_BYTES_MAX),
            (FRAME_KEY, frame, FRAME_BYTES_MAX),
        ] {
            if bytes < default && broker.given(key).is_none() {
                let bytes = bytes.max(ByteCount::mib(1));
                let set = config_file::set(broker, key, &bytes.0.to_string());
                set.expect("each of these keys takes 1 MiB up to its default");
            }
        }
    }

    /// Sets a shard's limits that have no key, or whose key does not allow so small a value.
    pub fn limit_shard(&self, config: &mut ShardConfig) {
        config.request_memory = self.requests;
        let groups = ByteCount(self.total.0 / REQUEST_MEMORY_PART / self.shards);
        config.groups.memory = groups.min(GROUP_MEMORY_BYTES);
    }

    /// Sets the limits of the driver.
    pub fn limit_buffers(&self) {
        thalweg_runtime::limit_idle_blocks(self.idle);
        if self.total < FULL_SOCKET_BUFFERS_FROM {
            thalweg_runtime::limit_unsent_socket_bytes(UNSENT_SOCKET_BYTES);
        }
    }
}

/// Returns how many shards fit into `memory` under load.
fn shards_max(memory: ByteCount) -> usize {
    (memory.0.saturating_sub(PROCESS_BYTES.0) / SHARD_BYTES_MIN.0).max(1) as usize
}

/// Refuses a start with less than `MEMORY_BYTES_MIN`. A `memory` of 0 is unknown.
pub fn check_minimum(memory: ByteCount) -> Result<(), Failure> {
    if memory.0 == 0 || memory >= MEMORY_BYTES_MIN {
        return Ok(());
    }
    Err(Failure::unavailable(format!(
        "this machine or its cgroup has {memory} of memory, and a broker needs at least \
         {MEMORY_BYTES_MIN}: raise the limit (docker run --memory; resources.limits.memory in \
         Kubernetes; MemoryMax in a systemd unit)"
    )))
}

/// Returns the cores whose shards fit into `memory`, with a note, if those are fewer than `cores`.
pub fn fewer_cores(cores: usize, memory: ByteCount, notes: &mut Vec<String>) -> Option<u16> {
    let max = u16::try_from(shards_max(memory)).ok();
    let max = max.filter(|max| usize::from(*max) < cores)?;
    notes.push(format!(
        "there are {memory} of memory: {max} of {cores} cores are used"
    ));
    Some(max)
}

#[cfg(test)]
#[path = "memory_tests.rs"]
mod tests;
