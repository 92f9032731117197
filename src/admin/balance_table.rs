//! The broker config keys of automatic balancing. Kafka has none of them.

use thalweg_base::Span;
use thalweg_cluster::balance::{DELAY_KEY, ENABLE_KEY, EXCLUDED_KEY, RATE_KEY, Settings};
use thalweg_log::config_table::Bounds::Between;
use thalweg_log::config_table::ConfigKind::{Boolean, List, Long};

use super::broker_key::{BrokerKey, key};
use super::in_force::InForce;

/// The keys, sorted by name.
pub(super) const BALANCE_CONFIGS: &[BrokerKey] = &[
    key(
        DELAY_KEY,
        Long,
        "How long a cluster must be healthy, and without manual placements, before each check of \
         its balance.",
    )
    .default("300000")
    .bounds(Between(100, 1 << 40))
    .dynamic(),
    key(
        ENABLE_KEY,
        Boolean,
        "The controller moves leaders and replicas until the nodes are evenly loaded.",
    )
    .default("true")
    .dynamic(),
    key(
        EXCLUDED_KEY,
        List,
        "Topics whose replicas and leaders balancing leaves where they are.",
    )
    .default("")
    .dynamic(),
    key(
        RATE_KEY,
        Long,
        "Bytes a second that a node receives for balancing, or from a node that is being emptied.",
    )
    .default("33554432")
    .bounds(Between(1, i64::MAX))
    .dynamic(),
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
            rate: number(RATE_KEY),
            excluded: excluded.map(str::to_owned).collect(),
        }
    }
}
