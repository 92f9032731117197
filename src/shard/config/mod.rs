//! The startup configuration of a shard.
//!
//! Knows: listeners and their addresses, the broker ids that clients see, limits, the shards of a
//! data directory, per-group configs.
//! Must not know: runtime state.
//! May use: nothing else of `shard`.

pub mod address;
pub mod groups;
pub mod layout;
pub mod memory;
pub mod security;

pub mod manifest;

use std::collections::BTreeSet;
use std::sync::Arc;

use thalweg_admin::{BrokerConfig, InForce, Loggers, Site};
use thalweg_base::limits::{
    FETCH_BYTES_MAX, FETCH_SESSIONS_MAX, FRAME_BYTES_MAX, IDLE_WAIT, PARTITIONS_PER_TOPIC_MAX,
    REQUEST_MEMORY_BYTES, REQUEST_MEMORY_BYTES_MIN,
};
use thalweg_base::{ByteCount, NodeId, ShardId, Span, WallMs};
use thalweg_cluster::Placement;
use thalweg_cluster::history::HistoryPosition;
use thalweg_groups::{ConsumerConfig, GroupConfig, Migration, StreamsConfig};
use thalweg_journal::{Journal, Settings, SortSettings};
use thalweg_log::PartitionsSettings;
use thalweg_peers::ClusterConfig;
use thalweg_runtime::Watched;
use thalweg_shares::ShareConfig;
use thalweg_txn::TxnConfig;

use address::Addresses;
use layout::Layout;
use memory::MemoryLimits;
use security::SecurityConfig;

/// The value of `replica.selector.class` that sends consumers to a replica in their rack.
pub const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// The default data directory, as used in simulations.
const LOG_DIR: &str = "thalweg-data";

/// The configuration of one shard. Identical for all shards of a process, except for `journal`.
#[derive(Clone, Debug)]
pub struct ShardConfig {
    pub node: NodeId,
    /// The cluster id to store at the first start. Later starts use the one in the metadata.
    pub cluster_id: String,
    /// Every shard of the manifest, in order.
    pub shards: Vec<ShardId>,
    /// Whether shards were ever added, so that existing replicas are spread over them.
    pub has_added_shards: bool,
    /// Whether a new connection moves to the shard with the fewest. Scripted tests choose theirs.
    pub spreads_connections: bool,
    /// The absolute data directory of each shard, for DescribeLogDirs.
    pub log_dirs: Vec<String>,
    /// A number for each shard, which is the same for those on one file system.
    pub file_systems: Vec<u64>,
    /// The initial listeners and advertised addresses. `clients` tracks dynamic changes.
    pub addresses: Addresses,
    /// `listener.layout`: which broker ids clients see.
    pub layout: Layout,
    pub journal: Settings,
    pub partitions: PartitionsSettings,
    pub defaults: Defaults,
    pub connections: ConnectionLimits,
    /// The static configuration, by Kafka's names.
    pub broker: Arc<BrokerConfig>,
    /// The log levels of the process, shared by all shards.
    pub loggers: Arc<Watched<Loggers>>,
    /// When `thalweg doctor --accept-clock` last accepted the wall clock.
    pub clock_accepted: Option<WallMs>,
    pub groups: GroupConfig,
    pub transactions: TxnConfig,
    pub shares: ShareConfig,
    /// `request.memory.bytes`, per shard.
    pub request_memory: ByteCount,
    /// The cluster configuration, or `None` on a standalone node.
    pub cluster: Option<Arc<ClusterConfig>>,
    pub security: Arc<SecurityConfig>,
}

/// Broker-wide settings that apply where a request does not say otherwise.
#[derive(Clone, Copy, Debug)]
pub struct Defaults {
    /// `num.partitions`
    pub partitions: u32,
    /// `auto.create.topics.enable`
    pub auto_create_topics: bool,
    /// `delete.topic.enable`
    pub delete_topics: bool,
    /// `fetch.max.bytes`
    pub fetch_bytes_max: ByteCount,
    /// This shard's part of `max.incremental.fetch.session.cache.slots`.
    pub fetch_sessions: usize,
    /// The limits that follow from the memory. `ShardConfig::apply` keeps them.
    pub memory: MemoryLimits,
    /// The position that the operator has allowed the metadata to lack, if this shard has stored it
    /// (`thalweg cluster recover`). `ShardConfig::apply` keeps it.
    pub accepted_history: Option<HistoryPosition>,
    /// `Manifest::restored_below`, or 0. `ShardConfig::apply` keeps it.
    pub restored_below: i64,
    /// `Manifest::is_bucket_read_only`. `ShardConfig::apply` keeps it.
    pub is_bucket_read_only: bool,
}

/// Limits of each connection.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionLimits {
    /// `socket.request.max.bytes`
    pub frame_bytes_max: ByteCount,
    /// `connections.max.idle.ms`, or `None` for no limit.
    pub idle: Option<Span>,
}

impl Default for ConnectionLimits {
    fn default() -> Self {
        Self {
            frame_bytes_max: FRAME_BYTES_MAX,
            idle: Some(IDLE_WAIT),
        }
    }
}

impl Default for Defaults {
    fn default() -> Self {
        Self {
            partitions: 1,
            auto_create_topics: true,
            delete_topics: true,
            fetch_bytes_max: FETCH_BYTES_MAX,
            fetch_sessions: FETCH_SESSIONS_MAX,
            memory: MemoryLimits::MAX,
            accepted_history: None,
            restored_below: 0,
            is_bucket_read_only: false,
        }
    }
}

impl ShardConfig {
    /// Returns `broker.rack`, unless it is empty.
    pub(super) fn rack(&self) -> Option<&str> {
        self.broker
            .given("broker.rack")
            .filter(|rack| !rack.is_empty())
    }

    /// Returns whether `replica.selector.class` is Kafka's selector by rack (KIP-392).
    pub(super) fn selects_by_rack(&self) -> bool {
        self.broker.given("replica.selector.class") == Some(RACK_AWARE_SELECTOR)
    }

    /// Returns the number of shards in the data directory of `shard`.
    pub fn shards_beside(&self, shard: ShardId) -> usize {
        let directory = self.log_dirs.get(usize::from(shard.0));
        self.log_dirs
            .iter()
            .filter(|it| Some(*it) == directory)
            .count()
    }

    /// Returns a number that is the same for all shards in the data directory of `shard`.
    pub(super) fn device_of(&self, shard: ShardId) -> usize {
        let directory = self.log_dirs.get(usize::from(shard.0));
        let first = self.log_dirs.iter().position(|it| Some(it) == directory);
        first.unwrap_or(0)
    }

    /// Returns `device_of` for every shard, or nothing if all are in one data directory.
    pub(super) fn directory_numbers(&self) -> Vec<u16> {
        if self.shards_beside(ShardId::ZERO) == self.log_dirs.len() {
            return Vec::new();
        }
        Vec::from_iter(self.shards.iter().map(|it| self.device_of(*it) as u16))
    }

    /// Returns how to spread new partitions of this node over the shards that have not `failed`.
    pub(super) fn placement_without(&self, failed: &BTreeSet<ShardId>) -> Placement {
        let working = Vec::from_iter(
            self.shards
                .iter()
                .copied()
                .filter(|it| !failed.contains(it)),
        );
        if self.cluster.is_none() {
            let directories = self.directory_numbers();
            Placement::Local {
                working,
                directories,
            }
        } else if failed.is_empty() {
            Placement::Spread
        } else {
            Placement::Among(working)
        }
    }

    /// Creates a standalone configuration with Kafka's defaults.
    pub fn new(
        node: NodeId,
        cluster_id: String,
        shards: Vec<ShardId>,
        addresses: Addresses,
        journal: Settings,
    ) -> Self {
        Self {
            node,
            cluster_id,
            log_dirs: vec![LOG_DIR.to_owned(); shards.len()],
            file_systems: (0..shards.len() as u64).collect(),
            shards,
            has_added_shards: false,
            spreads_connections: false,
            addresses,
            layout: Layout::Node,
            journal,

            partitions: PartitionsSettings::default(),
            defaults: Defaults::default(),
            connections: ConnectionLimits::default(),
            broker: Arc::default(),
            loggers: Arc::default(),
            clock_accepted: None,
            groups: GroupConfig::default(),
            transactions: TxnConfig::default(),
            shares: ShareConfig::default(),
            request_memory: REQUEST_MEMORY_BYTES,
            cluster: None,
            security: Arc::default(),
        }
    }

    /// Returns the number of initial listeners, including the peer listener.
    pub fn listener_count(&self) -> usize {
        self.addresses.listeners.len() + usize::from(self.cluster.is_some())
    }

    /// Applies the static configuration of the broker.
    pub fn apply(&mut self, broker: Arc<BrokerConfig>) {
        let number = |name| optional::<u64>(&broker, name);
        let partitions = number("num.partitions").unwrap_or(1);
        self.defaults = Defaults {
            partitions: partitions.min(u64::from(PARTITIONS_PER_TOPIC_MAX)) as u32,
            auto_create_topics: broker.is_on("auto.create.topics.enable"),
            delete_topics: broker.is_on("delete.topic.enable"),
            fetch_bytes_max: number("fetch.max.bytes").map_or(FETCH_BYTES_MAX, |bytes| {
                ByteCount(bytes).min(FETCH_BYTES_MAX)
            }),
            ..self.defaults
        };
        let slots = number("max.incremental.fetch.session.cache.slots");
        if let Some(slots) = slots {
            let shards = self.shards.len().max(1);
            // A consumer has a session for each broker id, and all may land on a few shards.
            let min = FETCH_SESSIONS_MAX.min(slots as usize);
            self.defaults.fetch_sessions = (slots as usize).div_ceil(shards).max(min);
        }
        self.groups = group_config(&broker);
        self.connections = ConnectionLimits {
            frame_bytes_max: number("socket.request.max.bytes").map_or(FRAME_BYTES_MAX, |bytes| {
                ByteCount(bytes).min(FRAME_BYTES_MAX)
            }),
            // In Kafka a negative value means no limit.
            idle: number("connections.max.idle.ms").map(Span::millis),
        };
        self.layout = Layout::of(&broker);
        if let Some(time) = number("producer.id.expiration.ms") {
            self.partitions.producer_expiration = Span::millis(time);
        }
        if let Some(time) = number("log.retention.check.interval.ms") {
            self.partitions.retention_check = Span::millis(time);
        }
        if let Some(bytes) = number("index.cache.bytes") {
            self.journal.index_cache_bytes = ByteCount(bytes);
        }
        self.transactions = txn_config(&broker);
        self.shares = share_config(&broker);
        self.request_memory = self.request_memory_of(&broker);
        self.broker = broker;
    }

    /// Returns `request.memory.bytes`, or else this shard's share of `queued.max.request.bytes`, or
    /// else the current value; at least enough for one request.
    fn request_memory_of(&self, broker: &BrokerConfig) -> ByteCount {
        let number = |name| optional::<u64>(broker, name);
        let shards = self.shards.len().max(1) as u64;
        let is_set = broker.given("request.memory.bytes").is_some();
        let queued = number("queued.max.request.bytes").filter(|_| !is_set);
        let queued = queued.map(|bytes| bytes / shards);
        let bytes = queued.or(number("request.memory.bytes"));
        let bytes = bytes.map_or(self.request_memory, ByteCount);
        bytes.max(REQUEST_MEMORY_BYTES_MIN)
    }

    /// Returns this node's shards and defaults for placing new partitions.
    pub fn site(&self) -> Site<'_> {
        Site {
            node: self.node,
            shards: &self.shards,
            partitions: self.defaults.partitions,
            nodes: self.cluster.as_ref().map_or(1, |it| it.peers.len() as u16),
        }
    }
}

/// Returns a numeric config whose key has a default, and a range that fits `T`.
fn number<T: TryFrom<i64>>(broker: &BrokerConfig, name: &str) -> T {
    optional(broker, name).unwrap_or_else(|| panic!("{name} has no default, or too wide a range"))
}

/// Returns a numeric config, or `None` if it is unset or does not fit `T`.
fn optional<T: TryFrom<i64>>(broker: &BrokerConfig, name: &str) -> Option<T> {
    T::try_from(broker.number(name)?).ok()
}

/// Builds the sorter's settings. Until a node has registered, its cluster may turn out to run an
/// older release, which must still be able to open the journal.
pub(super) fn sort_settings(
    broker: InForce<'_>,
    journal: &Journal,
    is_registered: bool,
) -> SortSettings {
    let number = |key| broker.number(key).map_or(0, i64::unsigned_abs);
    SortSettings {
        is_enabled: number("journal.sort.enable") == 1
            && (is_registered || journal.has_format_of_sorting()),
        delay: Span::millis(number("journal.sort.delay.ms")),
    }
}

/// Returns the small write groups per second that the shards of a data directory may have.
pub(super) fn flush_budget(broker: InForce<'_>) -> Option<u64> {
    (broker.number("journal.flushes.per.second.max")).map(i64::unsigned_abs)
}

/// Builds the transaction coordinator's settings.
fn txn_config(broker: &BrokerConfig) -> TxnConfig {
    TxnConfig {
        partitions: number(broker, "transaction.state.log.num.partitions"),
        timeout_ms_max: number(broker, "transaction.max.timeout.ms"),
        expiration_ms: number(broker, "transactional.id.expiration.ms"),
    }
}

/// Builds the share group settings.
fn share_config(broker: &BrokerConfig) -> ShareConfig {
    // Each of these keys has a default and a range that fits the type.
    let time = |name| Span::millis(number(broker, name));
    ShareConfig {
        partitions: number(broker, "share.coordinator.state.topic.num.partitions"),
        session_timeout: time("group.share.session.timeout.ms"),
        heartbeat_interval_ms: number(broker, "group.share.heartbeat.interval.ms"),
        members_max: number(broker, "group.share.max.size"),
        lock: time("group.share.record.lock.duration.ms"),
        deliveries_max: number(broker, "group.share.delivery.count.limit"),
        in_flight_max: number(broker, "group.share.partition.max.record.locks"),
        has_dead_letters: false,
        may_renew: true,
    }
}

/// Builds the group coordinator's settings; `memory` is not configurable.
fn group_config(broker: &BrokerConfig) -> GroupConfig {
    let check_ms: i64 = number(broker, "offsets.retention.check.interval.ms");
    GroupConfig {
        offsets_partitions: number(broker, "offsets.topic.num.partitions"),
        initial_rebalance_delay_ms: number(broker, "group.initial.rebalance.delay.ms"),
        session_timeout_ms_min: number(broker, "group.min.session.timeout.ms"),
        session_timeout_ms_max: number(broker, "group.max.session.timeout.ms"),
        members_max: number(broker, "group.max.size"),
        metadata_bytes_max: number(broker, "offset.metadata.max.bytes"),
        offsets_retention_ms: number::<i64>(broker, "offsets.retention.minutes") * 60_000,
        retention_check_ms: u32::try_from(check_ms).unwrap_or(u32::MAX),
        memory: GroupConfig::default().memory,
        consumer: consumer_config(broker),
        streams: streams_config(broker),
    }
}

/// Builds the streams group settings.
fn streams_config(broker: &BrokerConfig) -> StreamsConfig {
    StreamsConfig {
        session_timeout_ms: number(broker, "group.streams.session.timeout.ms"),
        heartbeat_interval_ms: number(broker, "group.streams.heartbeat.interval.ms"),
        members_max: number(broker, "group.streams.max.size"),
        standby_replicas: number(broker, "group.streams.num.standby.replicas"),
        initial_delay_ms: number(broker, "group.streams.initial.rebalance.delay.ms"),
        assignment_interval_ms: number(broker, "group.streams.assignment.interval.ms"),
        task_offset_interval_ms: number(broker, "group.streams.task.offset.interval.ms"),
        acceptable_recovery_lag: number(broker, "group.streams.acceptable.recovery.lag"),
    }
}

/// Builds the consumer group settings.
fn consumer_config(broker: &BrokerConfig) -> ConsumerConfig {
    let defaults = GroupConfig::default().consumer;
    let assignors = broker.value_of("group.consumer.assignors");
    let assignors = assignors.filter(|names| !names.is_empty());
    let migration = broker.value_of("group.consumer.migration.policy");
    ConsumerConfig {
        session_timeout_ms: number(broker, "group.consumer.session.timeout.ms"),
        heartbeat_interval_ms: number(broker, "group.consumer.heartbeat.interval.ms"),
        members_max: number(broker, "group.consumer.max.size"),
        assignors: assignors.map_or(defaults.assignors, ConsumerConfig::assignors_of),
        migration: migration
            .and_then(Migration::named)
            .unwrap_or(defaults.migration),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_admin::broker_key::BrokerKey;

    #[test]
    fn the_defaults_of_the_keys_are_those_of_the_coordinators() {
        let broker = BrokerConfig::default();

        assert_eq!(group_config(&broker), GroupConfig::default());
        assert_eq!(txn_config(&broker), TxnConfig::default());
    }

    #[test]
    fn no_valid_value_is_too_wide_for_its_coordinator() {
        for value in [i64::MIN, -1, 0, 1 << 16, i32::MAX.into(), i64::MAX] {
            let mut broker = BrokerConfig::default();
            let accepted = BrokerKey::all().filter(|it| broker.set(it, &value.to_string()).is_ok());
            assert!(accepted.count() > 0);

            assert!(group_config(&broker).offsets_partitions > 0);
            assert!(txn_config(&broker).partitions > 0);
            assert!(share_config(&broker).partitions > 0);
        }
    }
}
