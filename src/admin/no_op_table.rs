//! Dynamic Kafka configs for components that this broker does not have. They can be set, and are
//! stored and reported, but have no effect.
//!
//! `metric.reporters` is rejected instead, because the plugin would never run.

use thalweg_log::config_table::ConfigKind::{Boolean, Double, Int, Long};
use thalweg_log::config_table::{ConfigKind, LONG_MAX};

use super::broker_key::{BrokerKey, key};

/// The no-op keys, sorted by name. Types, defaults and ranges match Apache Kafka 4.1.1.
pub const NO_OP_CONFIGS: &[BrokerKey] = &[
    no_op("background.threads", Int, "10")
        .at_least(1)
        .doc("Threads of Kafka for its files; cores decides here."),
    no_op("log.cleaner.backoff.ms", Long, "15000")
        .at_least(0)
        .doc("How long Kafka's cleaner sleeps when there is nothing to compact."),
    no_op("log.cleaner.io.buffer.load.factor", Double, "0.9")
        .doc("How full Kafka's cleaner lets log.cleaner.dedupe.buffer.size become."),
    no_op("log.cleaner.io.buffer.size", Int, "524288")
        .at_least(0)
        .doc("Memory in which Kafka's cleaner reads and writes."),
    no_op(
        "log.cleaner.io.max.bytes.per.second",
        Double,
        "1.7976931348623157E308",
    )
    .doc("How fast Kafka's cleaner may read and write."),
    no_op("log.cleaner.threads", Int, "1")
        .at_least(0)
        .doc("Threads of Kafka's cleaner; cores decides here."),
    no_op("num.recovery.threads.per.data.dir", Int, "2")
        .at_least(1)
        .doc("Threads of Kafka for a start and a stop; cores decides here."),
    no_op("num.replica.fetchers", Int, "1")
        .doc("Threads of Kafka for replication; one node has none."),
    no_op("remote.fetch.max.wait.ms", Int, "500")
        .at_least(1)
        .doc("How long a fetch waits for tiered storage."),
    no_op("remote.list.offsets.request.timeout.ms", Long, "30000")
        .at_least(1)
        .doc("How long a search by time waits for tiered storage."),
    no_op(
        "remote.log.index.file.cache.total.size.bytes",
        Long,
        "1073741824",
    )
    .at_least(1)
    .doc("Disk for indexes of tiered segments."),
    no_op("remote.log.manager.copier.thread.pool.size", Int, "10")
        .at_least(1)
        .doc("Threads of Kafka that copy to tiered storage."),
    no_op("remote.log.manager.expiration.thread.pool.size", Int, "10")
        .at_least(1)
        .doc("Threads of Kafka that delete from tiered storage."),
    no_op("remote.log.reader.threads", Int, "10")
        .at_least(1)
        .doc("Threads of Kafka that read from tiered storage."),
    no_op(
        "replica.alter.log.dirs.io.max.bytes.per.second",
        Long,
        LONG_MAX,
    )
    .at_least(0)
    .doc("How fast partitions may move between disks; here they stay."),
    no_op("transaction.partition.verification.enable", Boolean, "true").doc(
        "Whether a transaction's coordinator is asked before batches are appended. It always is.",
    ),
];

const fn no_op(name: &'static str, kind: ConfigKind, default: &'static str) -> BrokerKey {
    key(name, kind, default).dynamic().without_effect()
}
