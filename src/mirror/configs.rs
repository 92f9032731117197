//! The topic configs that follow the source, and the requests that create and change topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::network::Peer;
use crate::partitions::Results;
use crate::routing::{Client, Topology};
use crate::tasks::{Context, check_code, some_of};
use thalweg_base::Quoted;
use thalweg_base::failure::Failure;
use thalweg_client::admin::TopicCounts;
use thalweg_client::admin::configs::{BROKER, TOPIC, TOPIC_SOURCE};
use thalweg_client::requests;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::{CreateTopicsRequest, IncrementalAlterConfigsRequest};
use thalweg_wire::mirror::{MIRROR_STATE, MirrorState};

/// The broker config that limits the size of an append.
pub const REQUEST_LIMIT: &str = "socket.request.max.bytes";
/// The most topics in one request.
const TOPICS_PER_REQUEST: usize = 200;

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
const OF_THE_CLUSTER: [&str; 5] = [
    MIRROR_STATE,
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
    "min.insync.replicas",
    "unclean.leader.election.enable",
];

pub type Configs = BTreeMap<String, String>;

/// The configs of a topic that matter to the mirror.
#[derive(Clone, Debug, Default)]
pub struct Described {
    /// The effective values of the copied keys.
    pub values: Configs,
    pub state: MirrorState,
    /// The keys that are set on the topic and are not copied.
    others: Vec<String>,
    /// Describes each value that was replaced, because the target would refuse it.
    replaced: Vec<String>,
}

/// A topic to create in the state `mirroring`.
#[derive(Clone, Debug)]
pub struct NewTopic {
    pub name: Arc<str>,
    pub partitions: i32,
    pub configs: Configs,
}

impl Described {
    /// Builds the description from each key, its value, and whether the topic sets it.
    fn of<'a>(entries: impl Iterator<Item = (&'a str, &'a str, bool)> + Clone) -> Self {
        let mut described = Self::default();
        for (key, value, is_set) in entries.clone() {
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
        for (_, difference, _) in entries.filter(|it| it.0 == TIMESTAMP_DIFFERENCE) {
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

/// Returns the results of a response in the order of the request's names.
fn in_order<'a, T>(
    names: impl Iterator<Item = &'a str>,
    results: impl Iterator<Item = (String, Result<T, Failure>)>,
) -> Results<T> {
    let mut results = BTreeMap::from_iter(results);
    let omitted = |name| {
        Err(Failure::try_again(format!(
            "the response lacks the topic {name}"
        )))
    };
    let results = names.map(|name| results.remove(name).unwrap_or_else(|| omitted(name)));
    results.collect()
}

pub async fn describe(
    client: &mut Client<'_>,
    topics: &[Arc<str>],
) -> Result<Results<Described>, Failure> {
    let mut all = Vec::new();
    for topics in topics.chunks(TOPICS_PER_REQUEST) {
        let request = requests::describe_configs(TOPIC, topics.iter().map(|it| &**it), None);
        let response = client.call(1..=4, request).await?;
        let results = response.results.iter().map(|result| {
            let (name, side) = (result.resource_name.as_str(), client.side);
            let what = format_args!("describing the configs of {name} on {side}");
            let checked = check_code(result.error_code, result.error_message.as_deref(), what);
            let entries = result.configs.iter().filter_map(|it| {
                let is_set = it.config_source == TOPIC_SOURCE;
                Some((it.name.as_str(), it.value.as_deref()?, is_set))
            });
            (name.to_owned(), checked.map(|()| Described::of(entries)))
        });
        all.extend(in_order(topics.iter().map(|it| &**it), results));
    }
    Ok(all)
}

/// Returns the values of some keys of one resource, which is given by its type and name.
pub async fn describe_keys(
    context: &Context<'_>,
    peer: &Peer,
    (kind, name): (i8, &str),
    keys: &[&str],
) -> Result<Configs, Failure> {
    let request = requests::describe_configs(kind, [name], Some(keys));
    let mut configs = Configs::new();
    for result in context.call(peer, 1..=4, request).await?.results {
        let what = format_args!(
            "describing the configs of {} on {}",
            Quoted(name),
            peer.side
        );
        check_code(result.error_code, result.error_message.as_deref(), what)?;
        for entry in result.configs {
            configs.extend(
                entry
                    .value
                    .map(|it| (entry.name.to_string(), it.to_string())),
            );
        }
    }
    Ok(configs)
}

/// Returns the values of some keys of the client's broker, or none if they cannot be read.
pub async fn of_broker(client: &Client<'_>, topology: &Topology, keys: &[&str]) -> Configs {
    let current = client.peer().ok().map(|it| it.address);
    let broker = topology
        .brokers
        .iter()
        .min_by_key(|it| Some(it.1) != current.as_ref());
    let Some(peer) = broker.and_then(|it| topology.peer(*it.0)) else {
        return Configs::new();
    };
    let context = client.context.with_timeout(client.context.timing.metadata);
    let id = peer.broker.to_string();
    let described = describe_keys(&context, &peer, (BROKER, &id), keys).await;
    described.unwrap_or_default()
}

/// Returns the size of the largest request that a cluster accepts, if that can be read.
pub async fn request_bytes_max(client: &Client<'_>, topology: &Topology) -> Option<usize> {
    let configs = of_broker(client, topology, &[REQUEST_LIMIT]).await;
    configs.get(REQUEST_LIMIT)?.parse().ok()
}

/// Sets configs of topics, and leaves their other keys alone.
pub async fn alter(
    client: &mut Client<'_>,
    changes: &[(Arc<str>, Configs)],
) -> Result<Results<()>, Failure> {
    let mut all = Vec::new();
    for changes in changes.chunks(TOPICS_PER_REQUEST) {
        let resources = changes
            .iter()
            .map(|(name, configs)| requests::alteration(TOPIC, name, configs, &[]));
        let request = IncrementalAlterConfigsRequest::default().with_resources(resources.collect());
        let response = client.call(0..=1, request).await?;
        let results = response.responses.iter().map(|it| {
            let (name, side) = (it.resource_name.as_str(), client.side);
            let what = format_args!("changing the configs of {name} on {side}");
            (
                name.to_owned(),
                check_code(it.error_code, it.error_message.as_deref(), what),
            )
        });
        all.extend(in_order(changes.iter().map(|it| &*it.0), results));
    }
    Ok(all)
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
    alter(client, &changes).await?.into_iter().collect()
}

/// Creates topics in the state `mirroring`, with the target's default replication factor.
pub async fn create_topics(
    client: &mut Client<'_>,
    topics: &[NewTopic],
    validate_only: bool,
) -> Result<Results<()>, Failure> {
    let mut all = Vec::new();
    for topics in topics.chunks(TOPICS_PER_REQUEST) {
        let creatable = topics.iter().flat_map(|topic| {
            let counts = TopicCounts {
                partitions: topic.partitions,
                replication_factor: -1,
            };
            let configs = with_state(topic.configs.clone(), MirrorState::Mirroring);
            requests::create_topics([&topic.name], counts, &Vec::from_iter(configs)).topics
        });
        let request = CreateTopicsRequest::default()
            .with_topics(creatable.collect())
            .with_timeout_ms(client.context.broker_timeout_ms())
            .with_validate_only(validate_only);
        let response = client.call(4..=7, request).await?;
        let results = response.topics.iter().map(|it| {
            let (name, message) = (it.name.as_str(), it.error_message.as_deref());
            (
                name.to_owned(),
                check_creation(name, it.error_code, message),
            )
        });
        all.extend(in_order(topics.iter().map(|it| &*it.name), results));
    }
    Ok(all)
}

fn check_creation(name: &str, code: i16, message: Option<&str>) -> Result<(), Failure> {
    let checked = check_code(code, message, format_args!("creating {name} on the target"));
    let names_state = message.is_some_and(|it| it.contains(MIRROR_STATE));
    checked.map_err(|failure| match ErrorCode::from_i16(code) {
        // An earlier request has succeeded, and the metadata will show that.
        Some(ErrorCode::TopicAlreadyExists) => Failure::try_again(failure.message),
        Some(ErrorCode::InvalidConfig) if names_state => Failure::failed(format!(
            "{}; the target must be a Thalweg cluster whose nodes all have `thalweg mirror`",
            failure.message
        )),
        _ => failure,
    })
}

/// Raises the partition counts of topics.
pub async fn add_partitions(
    client: &mut Client<'_>,
    counts: &[(Arc<str>, i32)],
) -> Result<Results<()>, Failure> {
    let mut all = Vec::new();
    for counts in counts.chunks(TOPICS_PER_REQUEST) {
        let request =
            requests::create_partitions(counts).with_timeout_ms(client.context.broker_timeout_ms());
        let response = client.call(0..=3, request).await?;
        let results = response.results.iter().map(|it| {
            let what = format_args!("adding partitions to {} on the target", it.name.as_str());
            (
                it.name.to_string(),
                check_code(it.error_code, it.error_message.as_deref(), what),
            )
        });
        all.extend(in_order(counts.iter().map(|it| &*it.0), results));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(entries: &[(&'static str, &'static str, bool)]) -> Described {
        Described::of(entries.iter().copied())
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
