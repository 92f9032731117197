//! The division of the machine's or the cgroup's memory among the broker's buffers and caches.
//!
//! "State of clients" in `src/docs/operations.md` has the main limits that result. These are the
//! others, in 256 MiB and in 1 GiB with two shards:
//!
//! | state | 256 MiB | 1 GiB | beyond the limit |
//! |---|---|---|---|
//! | partitions in fetch sessions | 6,500 | 19,000 | fetches get no session |
//! | partitions in waiting fetches | 13,000 | 39,000 | fetches return at once |
//! | partitions in share sessions | 3,400 | 9,000 | SHARE_SESSION_LIMIT_REACHED |
//! | share groups | 170 | 420 | GROUP_MAX_SIZE_REACHED |
//! | offsets in large groups | 50,000 | 120,000 | INVALID_COMMIT_OFFSET_SIZE |
//! | SCRAM credentials or quotas | 8,500 | 29,000 | INVALID_REQUEST |
//! | groups with configs | 4,000 | 16,000 | INVALID_REQUEST |
//! | aborted transactions, per partition | 170,000 | 700,000 | POLICY_VIOLATION |
//! | topics with a history in the console | 100 | 250 | it begins when they are viewed |
//!
//! Stored state is always loaded, also beyond its limit, as after a failover. The limits on groups,
//! transactional ids and producers then rise, and the others do not.

use std::sync::OnceLock;

use thalweg_admin::BrokerConfig;
use thalweg_base::failure::Failure;
use thalweg_base::limits::{
    BATCH_BYTES_MAX, CACHE_FLOOR_BYTES, COLD_FLOOR_BYTES, GROUP_MEMORY_BYTES, REQUEST_MEMORY_BYTES,
    REQUEST_MEMORY_BYTES_MIN, REQUEST_MEMORY_PART,
};
use thalweg_base::{ByteCount, Metric, Reading};
use thalweg_runtime::IDLE_BYTES_MAX;
use thalweg_shard::{MemoryLimits, ShardConfig};

use crate::config_file;

static BUDGET: Metric = Metric::gauge(
    "thalweg_memory_budget_bytes",
    "The parts into which the memory of the machine or cgroup is divided, over all shards.",
)
.by(&["part"]);

/// The least memory of the part `other`: for the program, and for what exceeds an estimate.
const PROGRAM_BYTES: ByteCount = ByteCount::mib(32);

/// The least memory for the state that clients create, and what each shard adds to it. A shard adds
/// more than the minimum from a quarter of the memory that it does not need.
const STATE_BYTES: ByteCount = ByteCount::mib(32);
const SHARD_STATE_BYTES_MIN: ByteCount = ByteCount::mib(16);
const SHARD_STATE_BYTES_MAX: ByteCount = ByteCount::mib(64);

/// The first 64 MiB of state are divided by other shares than the rest. A broker in 256 MiB has
/// about that much, and needs more of it for connections.
const SMALL_STATE_BYTES: ByteCount = ByteCount::mib(64);

/// A kind of that state: its name in the metrics, and its shares in 32nds, of `SMALL_STATE_BYTES`
/// and of all further memory.
type StatePart = (&'static str, u64, u64);
const CONNECTIONS: StatePart = ("connections", 13, 9);
const SESSIONS: StatePart = ("sessions", 3, 2);
const GROUPS: StatePart = ("groups", 6, 6);
const TRANSACTIONS: StatePart = ("transactions", 2, 2);
const PRODUCERS: StatePart = ("producers", 2, 5);
const PARTITIONS: StatePart = ("partitions", 4, 7);
const CONSOLE: StatePart = ("console", 2, 1);
const STATE_PARTS: [StatePart; 7] = [
    CONNECTIONS,
    SESSIONS,
    GROUPS,
    TRANSACTIONS,
    PRODUCERS,
    PARTITIONS,
    CONSOLE,
];

/// The memory of a partition in a fetch or its session, in a share session, and of a producer's
/// state in one partition, each with the unused capacity of its table.
const FETCHED_PARTITION_BYTES: u64 = 256;
const SHARE_PARTITION_BYTES: u64 = 512;
const PRODUCER_BYTES: u64 = 192;

/// What producer states may take of the part `other`, since they are many and small.
const OTHER_PRODUCER_BYTES: ByteCount = ByteCount::mib(16);

/// Users, ACLs and quotas may take 1/32 of the memory, of the part `other` too: most brokers have
/// few, and a part of their own would lower all other limits.
const ACCESS_PART: u64 = 32;

/// Configs may likewise take 1/64, and aborted transactions 1/32.
const CONFIGS_PART: u64 = 64;
const ABORTED_PART: u64 = 32;

/// The memory of an aborted transaction in one partition, with the unused capacity of its list.
const ABORTED_BYTES: u64 = 48;

/// What the process needs beside its shards.
const PROCESS_BYTES: ByteCount = ByteCount(PROGRAM_BYTES.0 + STATE_BYTES.0);

/// What a shard needs under load. Its cache must hold 32 MiB of unwritten batches and 8 MiB that
/// were read from disk.
const SHARD_BYTES_MIN: ByteCount = ByteCount::mib(96);

/// The memory for each core that a broker uses by default. Under the load of the step `memory_cap`
/// in 256 MiB, two shards peaked at 209 to 253 MiB, and one stayed near 190.
const DEFAULT_SHARD_BYTES: ByteCount = ByteCount::mib(128);

/// The memory below which a broker does not start.
pub const MEMORY_BYTES_MIN: ByteCount = ByteCount(PROCESS_BYTES.0 + SHARD_BYTES_MIN.0);

/// With less than this for the shares, buffers get less than theirs: see `transient_bytes`.
const FULL_SHARES_FROM: ByteCount = ByteCount::mib(512);

/// With less than 2 GiB, the kernel takes 64 KiB of unsent bytes per connection instead of 4 MiB.
const FULL_SOCKET_BUFFERS_FROM: ByteCount = ByteCount::mib(2 << 10);
const UNSENT_SOCKET_BYTES: u32 = 64 << 10;

/// With less than 768 MiB, receive buffers stay at the size with which the kernel begins. Making
/// them smaller would drop data that a peer has already been allowed to send.
const GROWING_RECEIVE_BUFFERS_FROM: ByteCount = ByteCount::mib(768);
const RECEIVE_SOCKET_BYTES: ByteCount = ByteCount::kib(64);

/// With less than 2 GiB, a decompressed batch may take 1/32 of a shard's memory. Recompression and
/// compaction each need up to four times as much, and run once per core at a time.
const FULL_DECOMPRESSION_FROM: ByteCount = ByteCount::mib(2 << 10);
const DECOMPRESSED_PART: u64 = 32;
const DECOMPRESSED_BYTES_MIN: ByteCount = ByteCount::mib(4);

/// The limit on decompression of the broker in this process, for its console.
static DECOMPRESSED_BYTES: OnceLock<ByteCount> = OnceLock::new();

const INDEX_KEY: &str = "index.cache.bytes";
const COMPACTION_KEY: &str = "log.cleaner.dedupe.buffer.size";
const FRAME_KEY: &str = "socket.request.max.bytes";

/// The limits that follow from the memory. All of them can be reached at once.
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
    /// The memory of all `STATE_PARTS`.
    state: ByteCount,
    /// What the default cache of one shard gives up under memory pressure. State may use it.
    spare: ByteCount,
}

impl MemoryBudget {
    /// Divides `total` among `shards` shards. A size that `broker` sets is taken as it is.
    pub fn new(total: ByteCount, shards: usize, broker: &BrokerConfig) -> Self {
        let (total, shards) = (total.max(MEMORY_BYTES_MIN), shards.max(1) as u64);
        // More shards than `shards_max` must not take the memory of the other parts.
        let counted = shards.min(shards_max(total) as u64);
        let surplus = total.0 - PROCESS_BYTES.0 - SHARD_BYTES_MIN.0 * counted;
        let of_shards = SHARD_STATE_BYTES_MIN.0 * counted + surplus / 4;
        let state = STATE_BYTES.0 + of_shards.min(SHARD_STATE_BYTES_MAX.0 * counted);
        let fixed = PROGRAM_BYTES.0 + state;
        // The shares below add up to 90 % of this.
        let divided = total.0.min(total.0.saturating_sub(fixed) / 9 * 10);
        let given = |key| {
            let bytes = broker.given(key).and(broker.number(key))?;
            u64::try_from(bytes).ok().map(ByteCount)
        };
        let queued = given("queued.max.request.bytes").map(|it| ByteCount(it.0 / shards));
        let requests = given("request.memory.bytes").or(queued);
        let buffers = divided - transient_bytes(divided);
        let share = ByteCount(buffers / REQUEST_MEMORY_PART / shards).min(REQUEST_MEMORY_BYTES);
        let sixteenth = ByteCount(divided / 16);
        let of_shard = ByteCount(sixteenth.0 / shards);
        let cache = ByteCount(divided / 10 * 4);
        let floors = CACHE_FLOOR_BYTES.0 + COLD_FLOOR_BYTES.0;
        let spare = (cache.0 / shards).saturating_sub(floors);
        Self {
            total,
            shards,
            cache: given("cache.bytes").unwrap_or(cache),
            compaction: given(COMPACTION_KEY).unwrap_or(sixteenth.min(default_of(COMPACTION_KEY))),
            requests: requests.map_or(share, |it| it.max(REQUEST_MEMORY_BYTES_MIN)),
            indexes: given(INDEX_KEY).unwrap_or(of_shard.min(default_of(INDEX_KEY))),
            idle: ByteCount((buffers / 16 / shards).min(IDLE_BYTES_MAX as u64)),
            state: ByteCount(state),
            spare: ByteCount(spare),
        }
    }

    fn bytes_of(&self, part: StatePart) -> u64 {
        share_of(self.state.0, part)
    }

    /// Returns the memory of a part in all shards, with its share of what the cache gives up.
    fn available(&self, part: StatePart) -> u64 {
        share_of(self.state.0 + self.spare.0 * self.shards, part)
    }

    /// Returns the memory that the console's history may take.
    pub fn history(&self) -> ByteCount {
        ByteCount(self.available(CONSOLE))
    }

    /// Returns the limits on the state of each shard.
    fn limits(&self) -> MemoryLimits {
        let max = MemoryLimits::MAX;
        let of_shard = |part| self.available(part) / self.shards;
        let sessions = of_shard(SESSIONS);
        // Groups that grow take twice their limit. In a small broker, that counts against `other`.
        let small = share_of(self.state.0.min(SMALL_STATE_BYTES.0), GROUPS);
        let groups = (self.available(GROUPS) + small) / 2 / self.shards;
        let producers = of_shard(PRODUCERS) + OTHER_PRODUCER_BYTES.0 / self.shards;
        let aborted = self.total.0 / ABORTED_PART / self.shards;
        let count = |bytes: u64, each: u64, max: usize| max.min((bytes / each) as usize);
        let waiting = count(
            sessions / 2,
            FETCHED_PARTITION_BYTES,
            max.waiting_partitions,
        );
        MemoryLimits {
            connections: ByteCount(self.available(CONNECTIONS)),
            topics: ByteCount(self.available(PARTITIONS)),
            access: ByteCount(self.total.0 / ACCESS_PART),
            configs: ByteCount(self.total.0 / CONFIGS_PART),
            session_partitions: count(
                sessions / 4,
                FETCHED_PARTITION_BYTES,
                max.session_partitions,
            ),
            waiting_partitions: waiting,
            small_fetch_partitions: max.small_fetch_partitions.min(waiting / 64),
            share_partitions: count(sessions / 4, SHARE_PARTITION_BYTES, max.share_partitions),
            groups: ByteCount(groups),
            share_groups: ByteCount(groups / 8),
            // A transactional id takes about twice its estimate.
            transactions: ByteCount(of_shard(TRANSACTIONS) / 2).min(max.transactions),
            producers: count(producers, PRODUCER_BYTES, max.producers),
            aborted_transactions: count(aborted, ABORTED_BYTES, max.aborted_transactions),
            converted: ByteCount(self.requests.0 / 4 + self.spare.0).min(max.converted),
            decompressed: self.decompressed(),
        }
    }

    fn decompressed(&self) -> ByteCount {
        if self.total >= FULL_DECOMPRESSION_FROM {
            return BATCH_BYTES_MAX;
        }
        let share = (self.total.0 / self.shards / DECOMPRESSED_PART).max(DECOMPRESSED_BYTES_MIN.0);
        // An eighth is added, because a machine reports a little less than its nominal memory.
        ByteCount(1 << (share + share / 8).ilog2()).min(BATCH_BYTES_MAX)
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
        parts.extend(STATE_PARTS.map(|part| (part.0, self.bytes_of(part))));
        let left = |left: u64, part: &(&str, u64)| left.saturating_sub(part.1);
        let other = parts.iter().fold(self.total.0, left);
        parts.push(("other", other));
        parts
    }

    pub fn readings(&self) -> Vec<Reading> {
        let reading = |(part, bytes): (&str, u64)| BUDGET.whole(part, bytes);
        self.parts().into_iter().map(reading).collect()
    }

    /// Returns a warning if the broker has too many shards, or sizes that are set too high.
    pub fn note(&self) -> Option<String> {
        let (total, shards) = (self.total, self.shards);
        let problem = if shards > default_shards_max(total) {
            let needed = ByteCount(PROCESS_BYTES.0 + shards * DEFAULT_SHARD_BYTES.0);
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
        for (key, bytes) in [
            (INDEX_KEY, self.indexes),
            (COMPACTION_KEY, self.compaction),
            (FRAME_KEY, frame),
        ] {
            if bytes < default_of(key) && broker.given(key).is_none() {
                let bytes = bytes.max(ByteCount::mib(1));
                let set = config_file::set(broker, key, &bytes.0.to_string());
                set.expect("each of these keys takes 1 MiB up to its default");
            }
        }
    }

    /// Sets a shard's limits that have no key, or whose key does not allow so small a value.
    pub fn limit_shard(&self, config: &mut ShardConfig) {
        config.request_memory = self.requests;
        let limits = self.limits();
        // New groups are refused below half of this estimate, so existing ones can still grow.
        config.groups.memory = limits.groups.min(GROUP_MEMORY_BYTES);
        config.defaults.memory = limits;
    }

    /// Sets the limits of the driver and of the console's record reader.
    pub fn limit_buffers(&self) {
        DECOMPRESSED_BYTES.get_or_init(|| self.limits().decompressed);
        thalweg_runtime::limit_idle_blocks(self.idle);
        if self.total < FULL_SOCKET_BUFFERS_FROM {
            thalweg_runtime::limit_unsent_socket_bytes(UNSENT_SOCKET_BYTES);
        }
        if self.total < GROWING_RECEIVE_BUFFERS_FROM {
            thalweg_runtime::limit_receive_socket_bytes(RECEIVE_SOCKET_BYTES);
        }
    }
}

/// Returns the share of one kind in `state` bytes.
fn share_of(state: u64, (_, first, further): StatePart) -> u64 {
    let small = state.min(SMALL_STATE_BYTES.0);
    small / 32 * first + (state - small) / 32 * further
}

/// Returns the part of `divided` from which requests, responses and free buffers get no share.
/// While a response is read from disk and copied, it takes several times its size, and each shard
/// may exceed its limits by a large batch. With more memory, the part `other` covers that.
fn transient_bytes(divided: u64) -> u64 {
    (FULL_SHARES_FROM.0.saturating_sub(divided) / 4).min(divided / 2)
}

/// Returns the limit on the decompressed size of a stored batch in this process.
pub fn decompressed_bytes_max(batch: &[u8]) -> usize {
    let max = DECOMPRESSED_BYTES.get().unwrap_or(&BATCH_BYTES_MAX);
    thalweg_log::stored_bytes_max(batch, max.as_usize())
}

/// Returns the default of a key that is a size.
fn default_of(key: &str) -> ByteCount {
    let bytes = BrokerConfig::default().number(key);
    ByteCount(bytes.expect("the key has a default").unsigned_abs())
}

/// Returns how many shards fit into `memory` under load.
fn shards_max(memory: ByteCount) -> usize {
    (memory.0.saturating_sub(PROCESS_BYTES.0) / SHARD_BYTES_MIN.0).max(1) as usize
}

/// Returns how many shards fit into `memory` with every limit reached.
fn default_shards_max(memory: ByteCount) -> u64 {
    (memory.0.saturating_sub(PROCESS_BYTES.0) / DEFAULT_SHARD_BYTES.0).max(1)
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
    let max = u16::try_from(default_shards_max(memory)).ok();
    let max = max.filter(|max| usize::from(*max) < cores)?;
    notes.push(format!(
        "there are {memory} of memory: {max} of {cores} cores are used"
    ));
    Some(max)
}

#[cfg(test)]
mod tests;
