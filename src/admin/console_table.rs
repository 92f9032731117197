//! The broker config keys of the web console, and of the login to metrics. Kafka has none of them.

use thalweg_log::config_table::ConfigKind::{Boolean, List, String};

use super::broker_key::{BrokerKey, key, optional};

/// The keys, sorted by name.
pub(super) const CONSOLE_CONFIGS: &[BrokerKey] = &[
    optional("console", String).not_in_kafka().doc(
        "Where the web console and its API are served: HOST:PORT, or `off`. Not set: \
         localhost:9592, or another port if that is taken.",
    ),
    key("console.allow.remote", Boolean, "false")
        .not_in_kafka()
        .doc("Allow the console on a non-local address although it lacks TLS or a login."),
    key("console.hosts", List, "")
        .not_in_kafka()
        .doc("Further host names by which browsers may reach the console."),
    key("console.read.only", Boolean, "false")
        .not_in_kafka()
        .doc("The console changes nothing, and produces no records."),
    key("metrics.login", Boolean, "false").not_in_kafka().doc(
        "/metrics and /slowest need HTTP Basic authentication, as a user with Describe on the \
         cluster.",
    ),
];
