//! The broker config keys of retention by the size of the disk. Kafka has neither.

use thalweg_log::config_table::Bounds::Between;
use thalweg_log::config_table::ConfigKind::{Int, Long};

use super::broker_key::{BrokerKey, key};

pub const DISK_MIN_MS: &str = "log.retention.disk.min.ms";
pub const DISK_PERCENT: &str = "log.retention.disk.percent";

/// The keys, sorted by name.
pub(super) const DISK_CONFIGS: &[BrokerKey] = &[
    key(DISK_MIN_MS, Long, "600000")
        .not_in_kafka()
        .bounds(Between(0, 1 << 40))
        .dynamic()
        .doc("The age below which log.retention.disk.percent deletes no record."),
    key(DISK_PERCENT, Int, "-1")
        .not_in_kafka()
        .bounds(Between(-1, 99))
        .dynamic()
        .doc(
            "The use of a disk above which the oldest records of its topics are deleted. -1 and 0 \
             turn that off.",
        ),
];
