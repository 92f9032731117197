//! The broker config keys of automatic balancing and demotion. Kafka has none of them.

use thalweg_base::Span;
use thalweg_cluster::AUTO_DEMOTE_KEY;
use thalweg_cluster::balance::{
    DEAD_NODE_KEY, DELAY_KEY, ENABLE_KEY, EXCLUDED_KEY, RATE_KEY, Settings,
};
use thalweg_log::config_table::Bounds::Between;
use thalweg_log::config_table::ConfigKind::{Boolean, List, Long};

use super::broker_key::{BrokerKey, key};
use super::in_force::InForce;

/// The keys, sorted by name.
pub(super) const BALANCE_CONFIGS: &[BrokerKey] = &[
    key(DEAD_NODE_KEY, Long, "1800000").not_in_kafka()
        .bounds(Between(100, 1 << 40))
        .dynamic()
        .doc(
            "How long a node must be the only one that is down before its replicas move to others.",
        ),
    key(DELAY_KEY, Long, "300000").not_in_kafka()
        .bounds(Between(100, 1 << 40))
        .dynamic()
        .doc(
            "How long a cluster must be healthy, and without manual placements, before each check \
             of its balance.",
        ),
    key(ENABLE_KEY, Boolean, "true").not_in_kafka().dynamic().doc(
        "The controller moves leaders and replicas until the nodes are evenly loaded, and \
             replaces dead nodes.",
    ),
    key(EXCLUDED_KEY, List, "").not_in_kafka()
        .dynamic()
        .doc("Topics whose replicas and leaders balancing leaves where they are."),
    key(RATE_KEY, Long, "33554432").not_in_kafka().at_least(1).dynamic().doc(
        "Bytes a second that a node receives for balancing, or for a node that is being emptied or \
         replaced.",
    ),
    key(AUTO_DEMOTE_KEY, Boolean, "true").not_in_kafka().dynamic().doc(
        "The controller demotes one node that is much slower than the others, until it is well.",
    ),
];

impl InForce<'_> {
    /// Returns the settings of the balancer.
    pub fn balance_settings(self) -> Settings {
        let number = |name| self.number(name).map_or(0, i64::unsigned_abs);
        let excluded = self.value_of(EXCLUDED_KEY).unwrap_or_default().split(',');
        let excluded = excluded.map(str::trim).filter(|name| !name.is_empty());
        Settings {
            is_enabled: self.set(ENABLE_KEY).next().map(|_| number(ENABLE_KEY) == 1),
            delay: Span::millis(number(DELAY_KEY)),
            dead_node_delay: Span::millis(number(DEAD_NODE_KEY)),
            rate: number(RATE_KEY),
            excluded: excluded.map(str::to_owned).collect(),
        }
    }
}
