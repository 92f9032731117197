//! Intended differences in dynamic broker configs (`scripts/dynamic_configs`).

use super::{Listed, listed};

const REFUSED_HERE: &[[&str; 3]] = &[
    ["responses[*].error_code", "0", "42"],
    ["responses[*].error_message", "null", "<some>"],
];
/// Both brokers reject the request: Kafka for any key, Thalweg because of this key.
const REFUSED_BY_BOTH: &[[&str; 3]] = &[["responses[0].error_code", "40", "42"]];

const UNKNOWN_LISTENER: &str =
    "a limit for an unknown listener has no effect: Kafka accepts and ignores it";
const NO_PLUGINS: &str = "Java plugins are not supported";
const NO_SECURITY: &str =
    "there is no security yet: a setting that protects nobody must not be accepted";

#[rustfmt::skip]
pub const LISTED: &[Listed] = &[
    listed("*AlterConfigs", &["dynamic/*, log.local.retention.ms=-1"], &[
        ["responses[*].error_code", "42", "0"],
        ["responses[*].error_message", "<some>", "null"],
    ],  "local limits are checked for each tiered topic, and not among the brokers' defaults"),
    listed("*AlterConfigs", &["dynamic/one, min.insync.replicas=1"], &[
        ["responses[1000].error_code", "40", "0"],
        ["responses[1000].error_message", "<some>", "null"],
    ],  "with ELR (KIP-966), Kafka makes this a cluster-wide config"),
    listed("AlterConfigs", &[
        "dynamic/all, background.threads=9",
        "dynamic/all, compression.*",
        "dynamic/all, listener.name.plaintext.max.*",
        "dynamic/all, listener.name.plaintext.num.*",
        "dynamic/all, log.*",
        "dynamic/all, max.connection*",
        "dynamic/all, message.max.bytes=5",
        "dynamic/all, num.*",
        "dynamic/all, producer.id.expiration.ms=5",
        "dynamic/all, remote.*",
        "dynamic/all, transaction.partition.verification.enable=false",
        "dynamic/all, unclean.leader.election.enable=true",
    ], &[
        ["responses[0].error_code", "40", "0"],
        ["responses[0].error_message", "<some>", "null"],
    ],  "eligible leader replicas make min.insync.replicas a config of Kafka's cluster, which the \
         old form would remove with all others"),

    // Keys that Thalweg rejects. Cluster-wide legacy AlterConfigs comes first, because Kafka
    // rejects every key there (see above).
    listed("AlterConfigs", &[
        "dynamic/all, listener.name.nosuch.*",
        "dynamic/all, listener.name.PLAINTEXT.*",
    ], REFUSED_BY_BOTH, UNKNOWN_LISTENER),
    listed("AlterConfigs", &["dynamic/all, metric.reporters="], REFUSED_BY_BOTH, NO_PLUGINS),
    listed("*AlterConfigs", &[
        "dynamic/one, listener.name.nosuch.*",
        "dynamic/one, listener.name.PLAINTEXT.*",
    ], REFUSED_HERE, UNKNOWN_LISTENER),
    listed("IncrementalAlterConfigs", &[
        "dynamic/all, listener.name.nosuch.*",
        "dynamic/all, listener.name.PLAINTEXT.*",
    ], REFUSED_HERE, UNKNOWN_LISTENER),
    listed("*AlterConfigs", &["dynamic/one, listener.name.plaintext.ssl.*"], REFUSED_HERE,
        NO_SECURITY),
    listed("*AlterConfigs", &["dynamic/one, listener.name.plaintext.listeners=x"], REFUSED_HERE,
        "not a key: Kafka accepts any name with this prefix and ignores unknown ones"),
    listed("*AlterConfigs", &["dynamic/one, listener.security.protocol.map=PLAINTEXT:PLAINTEXT"], &[
        ["responses[*].error_code", "42", "0"],
        ["responses[*].error_message", "<some>", "null"],
    ],  "there is no controller listener that must be in the map"),
    listed("*AlterConfigs", &["dynamic/one, metric.reporters="], REFUSED_HERE, NO_PLUGINS),
    listed("IncrementalAlterConfigs", &["dynamic/all, metric.reporters="], REFUSED_HERE,
        NO_PLUGINS),
    listed("*AlterConfigs", &["dynamic/one, sasl.*", "dynamic/one, ssl.*"], REFUSED_HERE,
        NO_SECURITY),
];
