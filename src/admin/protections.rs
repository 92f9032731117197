//! The settings that must not be dropped, because a broker without them deletes more, admits more
//! or keeps fewer copies. A start refuses those that it cannot obey, and the misspelled ones.
//!
//! Any other unknown or ignored key only gets a note, as in Kafka: published files have many keys
//! of plugins and of older releases, and harmless misspellings.

use strsim::osa_distance;
use thalweg_cluster::cleanup_defaults::keeping_more;

use super::broker_config::BrokerConfig;
use super::broker_key::{BrokerKey, dotted};
use super::in_force::InForce;
use super::security_table::{OF_LISTENER, SecurityDefinition};

/// A misspelling has at most this many wrong characters, and at most one in five.
const EDITS_MAX: usize = 3;

/// The keys that people write with one of `TIME_UNITS` instead of their own.
const RETENTION_KEYS: [&str; 2] = ["log.retention.ms", "offsets.retention.minutes"];
const TIME_UNITS: [&str; 11] = [
    "ms", "secs", "seconds", "mins", "minutes", "hrs", "hours", "days", "weeks", "months", "years",
];

/// Returns why this broker cannot give the protection that a setting asks for, and what to do.
pub fn unsupported(name: &str, value: &str) -> Option<&'static str> {
    let value = value.trim();
    let number = value.parse::<i64>().ok();
    let is_cleaner_off = match name {
        "log.cleaner.enable" => value.eq_ignore_ascii_case("false"),
        "log.cleaner.threads" => number == Some(0),
        _ => false,
    };
    Some(match name {
        _ if value.is_empty() => return None,
        _ if is_cleaner_off => {
            "compaction cannot be turned off; remove the key, and to keep all values set \
             log.cleaner.min.compaction.lag.ms=9223372036854775807"
        }
        "alter.config.policy.class.name" => {
            "Java classes cannot be loaded; remove the key, and restrict AlterConfigs with ACLs"
        }
        "client.quota.callback.class" => {
            "Java classes cannot be loaded; remove the key, and set quotas with kafka-configs"
        }
        "create.topic.policy.class.name" => {
            "Java classes cannot be loaded; remove the key, and restrict Create with ACLs"
        }
        "connection.failed.authentication.delay.ms" if number > Some(100) => {
            "a failed login always waits for 100 ms; remove the key, and limit guesses with \
             max.connection.creation.rate"
        }
        _ => return None,
    })
}

/// Returns whether a broker may protect less without this setting of a known key.
pub fn protects(name: &str, value: &str) -> bool {
    let value = value.trim();
    let differs = |default: Option<&str>| !value.eq_ignore_ascii_case(default.unwrap_or_default());
    let is_above = |limit| !value.parse::<i64>().is_ok_and(|it| it <= limit);
    match name {
        _ if value.is_empty() => false,
        "authorizer.class.name"
        | "broker.rack"
        | "console.read.only"
        | "delete.topic.enable"
        | "log.cleaner.delete.retention.ms"
        | "log.cleaner.min.compaction.lag.ms"
        | "log.cleanup.policy"
        | "log.dirs"
        | "log.retention.disk.min.ms"
        | "log.retention.hours"
        | "log.retention.minutes"
        | "log.retention.ms"
        | "metrics.login"
        | "peer.secret.file" => differs(BrokerKey::find(name).and_then(|key| key.default)),
        "default.replication.factor"
        | "min.insync.replicas"
        | "share.coordinator.state.topic.min.isr"
        | "share.coordinator.state.topic.replication.factor"
        | "transaction.state.log.min.isr"
        | "transaction.state.log.replication.factor" => is_above(1),
        "offsets.retention.minutes" => is_above(10_080),
        "listeners" | "listener.security.protocol.map" => {
            value.contains("SSL") || value.contains("SASL")
        }
        _ => match SecurityDefinition::find(name) {
            Some(key) => differs(key.default),
            None => unsupported(name, value).is_some(),
        },
    }
}

/// Returns the key that the unknown `name` stands for, if the setting protects.
pub fn misspelled(name: &str, value: &str) -> Option<String> {
    let written = dotted(name);
    if let Some(key) = broker_key_keeping_more(&written, value) {
        return Some(key.name.to_owned());
    }
    match written.rsplit_once('.') {
        // A limit by size only deletes more.
        Some(("log.retention", "kb" | "mb" | "gb" | "size")) => return None,
        Some((key, unit)) if TIME_UNITS.contains(&unit) && BrokerKey::find(&written).is_none() => {
            let mut keys = RETENTION_KEYS.into_iter();
            if let Some(meant) = keys.find(|it| it.rsplit_once('.').is_some_and(|it| it.0 == key)) {
                return Some(meant.to_owned());
            }
        }
        _ => {}
    }
    let nearest = BrokerKey::nearest(name)?;
    let meant = BrokerKey::find(&nearest).map_or(nearest.as_str(), |key| key.name);
    let is_near = is_near(&written, meant) || meant.strip_suffix(".name") == Some(&written);
    (is_near && protects(meant, value)).then(|| meant.to_owned())
}

/// Like `misspelled`, for an unknown `listener.name.SCOPE.KEY`. Returns the KEY.
pub fn misspelled_for_listener(name: &str, value: &str) -> Option<&'static str> {
    let written = dotted(name.strip_prefix("listener.name.")?);
    let ends = written.match_indices('.').map(|(at, _)| &written[at + 1..]);
    let ends = Vec::from_iter(ends.chain([written.as_str()]));
    let keys = OF_LISTENER.iter().map(|key| key.name);
    let mut near = keys.filter(|key| ends.iter().any(|end| is_near(end, key)));
    near.find(|key| protects(key, value))
}

fn is_near(written: &str, key: &str) -> bool {
    let edits_max = EDITS_MAX.min(key.len() / 5);
    written.len().abs_diff(key.len()) <= 4 * edits_max && osa_distance(written, key) <= edits_max
}

/// Finds the broker's key for a topic's, such as `retention.ms`, if the value keeps more records.
fn broker_key_keeping_more(name: &str, value: &str) -> Option<&'static BrokerKey> {
    let mut prefixes = ["log.", "log.cleaner."].iter();
    let key = prefixes.find_map(|prefix| BrokerKey::find(&format!("{prefix}{name}")))?;
    let mut alone = BrokerConfig::default();
    let keeps_more = alone.set(key, value).is_err()
        || !keeping_more(InForce::fixed(&alone).topic_defaults()).is_empty();
    (keeps_more && protects(key.name, value)).then_some(key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Named;
    use crate::ignored_keys::IGNORED_KEYS;

    fn meant(setting: &str) -> Option<String> {
        let (name, value) = setting.split_once('=').expect("KEY=VALUE");
        assert_eq!(BrokerKey::look_up(name), Named::Unknown, "{name}");
        misspelled(name, value)
    }

    #[test]
    fn a_near_miss_of_a_key_that_protects_is_found() {
        for (setting, expected) in [
            ("log.retention.hour=-1", "log.retention.hours"),
            ("log.retention.days=30", "log.retention.ms"),
            ("log.retention.seconds=2592000", "log.retention.ms"),
            ("offsets.retention.hours=720", "offsets.retention.minutes"),
            (
                "offsets.retention.ms=2592000000",
                "offsets.retention.minutes",
            ),
            ("log-retention-mss=30d", "log.retention.ms"),
            ("KAFKA_LOG_RETENTION_HOURS=720", "log.retention.hours"),
            ("retention.ms=-1", "log.retention.ms"),
            ("cleanup.policy=compact", "log.cleanup.policy"),
            ("log.cleaner.policy=compact", "log.cleanup.policy"),
            ("log.cleaner.enabled=false", "log.cleaner.enable"),
            ("logs.dirs=/mnt/a", "log.dirs"),
            ("authorizer.class.nam=a.B", "authorizer.class.name"),
            ("authorizer.class=a.B", "authorizer.class.name"),
            ("Authorizer.Class.Name=a.B", "authorizer.class.name"),
            ("ssl.client.aut=required", "ssl.client.auth"),
            ("super.user=User:a", "super.users"),
            ("listener=SASL_SSL://:9092", "listeners"),
            ("min.in.sync.replicas=2", "min.insync.replicas"),
            ("delete.topics.enable=false", "delete.topic.enable"),
        ] {
            assert_eq!(meant(setting).as_deref(), Some(expected), "{setting}");
        }
    }

    #[test]
    fn keys_of_plugins_and_images_and_harmless_misspellings_are_not() {
        for setting in [
            "num.partition=3",
            "auto.create.topics=false",
            "offset.topic.replication.factor=1",
            "min.insync.replica=1",
            "delete.topics.enable=true",
            "log.cleaner.policy=delete",
            "log.cleaner.enabled=true",
            "log.retention.hour=168",
            "log.retention.byte=5",
            "log.retention.gb=5",
            "retention.ms=60000",
            "retention.bytes=1GB",
            "listener=PLAINTEXT://:9092",
            "advertised.host.name=a",
            "port=9092",
            "kafka.logs.dir=/var/log",
            "data.dir=/data",
            "heap.opts=-Xmx1g",
            "jmx.port=9101",
            "log4j.loggers=kafka=WARN",
            "security.protocol=SASL_SSL",
            "sasl.mechanism=PLAIN",
            "zookeeper.protocol=SASL",
            "confluent.schema.registry.url=http://a",
            "confluent.metrics.reporter.ssl.truststore.location=/a",
            "confluent.license.topic.replication.factor=3",
        ] {
            assert_eq!(meant(setting), None, "{setting}");
        }
    }

    #[test]
    fn a_listeners_key_is_misspelled_unless_it_is_one_that_has_no_meaning_here() {
        for name in ["a.ssl.client.aut", "a.b.ssl.clientauth", "ssl.client.auth"] {
            let found = misspelled_for_listener(&format!("listener.name.{name}"), "required");
            assert_eq!(found, Some("ssl.client.auth"), "{name}");
        }
        for key in IGNORED_KEYS
            .iter()
            .filter(|it| !it.starts_with("zookeeper."))
        {
            let name = format!("listener.name.ssl.oauthbearer.{key}");
            assert_eq!(misspelled_for_listener(&name, "a"), None, "{key}");
        }
    }
}
