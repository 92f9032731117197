//! The topic configs that follow the source, and those that make a topic a copy.

use std::sync::Arc;

use crate::partitions::Results;
use crate::routing::{Client, Topology};
use crate::tasks::some_of;
use crate::tiering::{STORE_ENABLED, Tiering};
use thalweg_base::Quoted;
use thalweg_base::failure::{Cause, Failure};
use thalweg_client::nonblocking::admin::Setting;
use thalweg_wire::ErrorCode;
use thalweg_wire::mirror::{MIRROR_STATE, MirrorState};

pub use thalweg_client::nonblocking::admin::{Configs, NewTopic};

/// The broker config that limits the size of an append.
pub const REQUEST_LIMIT: &str = "socket.request.max.bytes";

/// The keys whose effective values are copied, so that a broker-wide default of the source holds on
/// the target too.
const COPIED: [&str; 14] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
];
/// The configs with which a backup deletes no record, whatever the source does.
const BACKUP: [(&str, &str); 3] = [
    ("cleanup.policy", "delete"),
    ("retention.bytes", "-1"),
    ("retention.ms", "-1"),
];
/// The retention of a copy until its promotion, with which only the source's log start deletes
/// records. The size tells it from a backup.
const SUSPENDED: [(&str, &str); 2] = [("retention.bytes", NEVER), ("retention.ms", "-1")];
const NEVER: &str = "9223372036854775807";
/// The key that Kafka 3.6 has split into a limit before and one after the broker's time (KIP-937).
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_LIMITS: [&str; 2] = [
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
];
/// The keys that belong to a cluster's replication, which the target decides for itself.
const OF_THE_CLUSTER: [&str; 6] = [
    MIRROR_STATE,
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
    "min.insync.replicas",
    "shard.count",
    "unclean.leader.election.enable",
];

/// The configs of a topic that matter to the mirror.
#[derive(Clone, Debug, Default)]
pub struct Described {
    /// The effective values of the copied keys.
    pub values: Configs,
    pub state: MirrorState,
    pub tiering: Tiering,
    /// The keys that are set on the topic and are not copied.
    others: Vec<String>,
    /// Describes each value that was replaced, because the target would refuse it.
    replaced: Vec<String>,
}

impl Described {
    /// Builds the description from each key, its value, and whether the topic sets it.
    pub fn of(entries: &[Setting<'_>]) -> Self {
        let mut described = Self::default();
        for &(key, value, is_set) in entries {
            described.tiering.read(key, value);
            if COPIED.contains(&key) {
                let nearest = nearest_value(key, value);
                let remark = nearest.map(|it| format!("{key}={value} becomes {}", Quoted(it)));
                described.replaced.extend(remark);
                let value = nearest.unwrap_or(value);
                described.values.insert(key.to_owned(), value.to_owned());
            } else if key == MIRROR_STATE {
                // A state of a later release is neither copied to nor taken for writable.
                described.state = MirrorState::of_name(value).unwrap_or(MirrorState::ReadOnly);
            } else if is_set && key != TIMESTAMP_DIFFERENCE && !OF_THE_CLUSTER.contains(&key) {
                described.others.push(key.to_owned());
            }
        }
        let tiering = &described.tiering;
        described.others.retain(|key| !tiering.passes_on(key));
        for &(_, difference, _) in entries.iter().filter(|it| it.0 == TIMESTAMP_DIFFERENCE) {
            for key in TIMESTAMP_LIMITS {
                let limit = described.values.entry(key.to_owned()).or_default();
                if limit.parse().unwrap_or(i64::MAX) == i64::MAX {
                    difference.clone_into(limit);
                }
            }
        }
        described
    }

    /// Describes the configs that a copy of the topic `name` does not get as they are.
    pub fn remarks(&self, name: &str) -> Vec<String> {
        let mut remarks = Vec::from_iter(self.replaced.iter().map(|it| format!("{name}: {it}")));
        if !self.others.is_empty() {
            let keys = some_of(&self.others);
            remarks.push(format!("{name}: these configs are not copied: {keys}"));
        }
        remarks
    }

    /// Returns these configs as a copy has them until its promotion.
    pub fn suspended(&self) -> Self {
        let mut copy = self.clone();
        copy.values
            .extend(SUSPENDED.map(|(key, value)| (key.into(), value.into())));
        copy
    }

    /// Returns the values that `suspended` replaces.
    pub fn retention_values(&self) -> Configs {
        let mut values = self.values.clone();
        values.retain(|key, _| SUSPENDED.iter().any(|it| it.0 == key));
        values
    }

    pub fn is_compacted(&self) -> bool {
        self.has_policy("compact")
    }

    /// Returns whether the topic has the configs of a backup.
    pub fn is_backup(&self) -> bool {
        backup_configs().all(|(key, value)| self.values.get(&key) == Some(&value))
    }

    pub fn has_policy(&self, policy: &str) -> bool {
        let policies = self.values.get("cleanup.policy");
        policies.is_some_and(|it| it.contains(policy))
    }

    pub fn number(&self, key: &str) -> Option<i64> {
        self.values.get(key)?.parse().ok()
    }

    /// Returns a retention key's value, if the topic deletes records by it.
    pub fn retention(&self, key: &str) -> Option<i64> {
        self.number(key)
            .filter(|it| (0..i64::MAX).contains(it) && self.has_policy("delete"))
    }

    /// Returns for how long only compaction removes records, if the topic is compacted.
    pub fn only_compacted_for_ms(&self) -> Option<i64> {
        self.is_compacted()
            .then(|| self.retention("retention.ms").unwrap_or(i64::MAX))
    }

    /// Returns the configs with which a copy of this topic is created.
    pub fn for_new_copy(&self, keep: bool) -> Configs {
        let mut configs = self.suspended().values;
        configs.extend(backup_configs().filter(|_| keep));
        configs
    }

    /// Returns the values that the `target` must change to equal this topic.
    pub fn changes_for(&self, target: &Self, keep: bool) -> Configs {
        let differs = |(key, value): &(&String, &String)| {
            let is_equal = target.values.get(*key).is_some_and(|it| is_same(it, value));
            !is_equal && (!keep || BACKUP.iter().all(|it| it.0 != *key))
        };
        let changed = self.values.iter().filter(differs);
        changed.map(|(key, it)| (key.clone(), it.clone())).collect()
    }
}

/// Returns whether these are the configs of a topic whose retention a mirror has suspended.
pub fn is_suspended(configs: &Configs) -> bool {
    let is_set = |(key, value)| configs.get(key).is_some_and(|it| it == value);
    SUSPENDED.into_iter().all(is_set)
}

/// Returns the replacement for a value of Kafka 3 or Redpanda that Kafka 4 and Thalweg refuse.
fn nearest_value(key: &str, value: &str) -> Option<&'static str> {
    match (key, value.parse::<i128>()) {
        ("cleanup.policy", _) if value == "none" => Some(""),
        ("compression.type", _) if value == "none" => Some("producer"),
        ("min.cleanable.dirty.ratio", _) if value.starts_with('-') => Some("0"),
        ("delete.retention.ms" | "max.compaction.lag.ms" | "segment.ms", Ok(..0)) => Some(NEVER),
        ("retention.ms", Ok(..-1)) => Some("-1"),
        ("segment.bytes", Ok(..1_048_576)) => Some("1048576"),
        ("segment.bytes" | "max.message.bytes", Ok(2_147_483_648..)) => Some("2147483647"),
        (_, Ok(number)) if number > i64::MAX.into() => Some(NEVER),
        _ => None,
    }
}

pub fn backup_configs() -> impl Iterator<Item = (String, String)> {
    BACKUP
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
}

/// Compares two values, which the sides may format differently.
fn is_same(left: &str, right: &str) -> bool {
    let items = |list: &str| {
        let mut items = Vec::from_iter(list.split(',').map(|it| it.trim().to_owned()));
        items.sort_unstable();
        items
    };
    match (
        left.parse::<i64>(),
        left.parse::<f64>(),
        right.parse::<f64>(),
    ) {
        (Ok(left), _, _) if right.parse::<i64>().is_ok() => right.parse() == Ok(left),
        (_, Ok(left), Ok(right)) => left == right,
        _ => items(left) == items(right),
    }
}

/// The configs of the target's brokers that matter to the mirror, as far as they can be read.
#[derive(Clone, Copy, Debug)]
pub struct BrokerConfigs {
    /// The size of the largest request that the cluster accepts.
    pub request_bytes_max: Option<usize>,
    pub has_store: bool,
}

impl BrokerConfigs {
    pub async fn read(client: &Client<'_>, topology: &Topology) -> Self {
        let keys = [REQUEST_LIMIT, STORE_ENABLED];
        let configs = client.broker_configs(topology, &keys).await;
        let configs = configs.unwrap_or_default();
        Self {
            request_bytes_max: configs.get(REQUEST_LIMIT).and_then(|it| it.parse().ok()),
            has_store: configs.get(STORE_ENABLED).is_some_and(|it| it == "true"),
        }
    }
}

pub fn with_state(mut configs: Configs, state: MirrorState) -> Configs {
    configs.insert(MIRROR_STATE.to_owned(), state.name().to_owned());
    configs
}

/// Sets `mirror.state` of topics.
pub async fn set_state(
    client: &mut Client<'_>,
    topics: &[Arc<str>],
    state: MirrorState,
) -> Result<(), Failure> {
    let configs = with_state(Configs::new(), state);
    let changes = Vec::from_iter(topics.iter().map(|name| (name.clone(), configs.clone())));
    client.alter_configs(&changes).await?.into_iter().collect()
}

/// Creates topics in the state `mirroring`, with the target's default replication factor.
pub async fn create_topics(
    client: &mut Client<'_>,
    topics: &[NewTopic],
    validate_only: bool,
) -> Result<Results<()>, Failure> {
    let copies = topics.iter().map(|topic| NewTopic {
        configs: with_state(topic.configs.clone(), MirrorState::Mirroring),
        ..topic.clone()
    });
    let copies = Vec::from_iter(copies);
    let mut results = client.create_topics(&copies, validate_only).await?;
    for failure in results.iter_mut().filter_map(|it| it.as_mut().err()) {
        let is_invalid = failure.cause == Cause::Broker(ErrorCode::InvalidConfig.code());
        if is_invalid && failure.message.contains(MIRROR_STATE) {
            failure.message +=
                "; the target must be a Thalweg cluster whose nodes all have `thalweg mirror`";
        }
    }
    Ok(results)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(entries: &[(&'static str, &'static str, bool)]) -> Described {
        Described::of(entries)
    }

    #[test]
    fn broker_wide_retention_is_copied_and_flush_settings_are_only_reported() {
        let source = described(&[
            ("retention.ms", "2592000000", false),
            ("flush.messages", "1000", true),
            ("flush.ms", NEVER, false),
            ("min.insync.replicas", "3", true),
        ]);

        let changes = source.changes_for(&described(&[("retention.ms", "1", false)]), false);

        assert_eq!(
            Vec::from_iter(changes),
            [("retention.ms".into(), "2592000000".into())]
        );
        assert_eq!(source.others, ["flush.messages"]);
    }

    #[test]
    fn a_backup_gets_neither_the_retention_nor_the_compaction_of_its_source() {
        let source = described(&[
            ("retention.ms", "5", true),
            ("cleanup.policy", "compact", true),
        ]);

        assert_eq!(
            source.for_new_copy(true),
            Configs::from_iter(backup_configs())
        );
        assert!(source.changes_for(&Described::default(), true).is_empty());
    }

    #[test]
    fn the_timestamp_difference_of_old_brokers_becomes_both_limits() {
        let [after, before] = TIMESTAMP_LIMITS;
        let source = described(&[(TIMESTAMP_DIFFERENCE, "9", true), (after, "5", true)]);

        assert_eq!(
            (&*source.values[after], &*source.values[before]),
            ("5", "9")
        );
        assert!(source.others.is_empty());
    }

    #[test]
    fn a_value_that_the_target_would_refuse_becomes_the_nearest_one_with_a_remark() {
        for (key, value, expected) in [
            ("segment.bytes", "1000000", "1048576"),
            ("segment.bytes", "1048576", "1048576"),
            ("segment.bytes", "4294967296", "2147483647"),
            ("delete.retention.ms", "-1", NEVER),
            ("delete.retention.ms", "0", "0"),
            ("segment.ms", "-1", NEVER),
            ("retention.ms", "-2", "-1"),
            ("retention.bytes", "18446744073709551615", NEVER),
            ("min.cleanable.dirty.ratio", "-1", "0"),
            ("cleanup.policy", "none", ""),
            ("compression.type", "none", "producer"),
        ] {
            let source = described(&[(key, value, false)]);

            assert_eq!(source.values[key], expected);
            assert_eq!(source.remarks("t").is_empty(), value == expected);
        }
    }

    #[test]
    fn values_are_equal_whatever_their_format() {
        assert!(is_same("delete,compact", "compact, delete") && is_same("1.0E-4", "0.0001"));
        assert!(is_same("1", "1.0") && !is_same(NEVER, "9223372036854775806"));
    }
}
