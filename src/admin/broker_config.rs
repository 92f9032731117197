//! The static broker config: validated values from the config file and flags.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use thalweg_base::Quoted;
use thalweg_log::config_table::{Expected, RECORD_BYTES_MAX};

use super::broker_key::BrokerKey;
use super::declared_topics::{self, CREATE_TOPICS};
use super::listener_key::ListenerKey;
use super::protections::unsupported;
use super::security_keys::SecurityValues;
use super::tier_table::{STORE_URL, may_hold_credentials};

const AUTHORIZER: &str = "authorizer.class.name";
/// Kafka's authorizers, with KRaft and with ZooKeeper. They decide alike.
const AUTHORIZERS: [&str; 2] = [
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
];

/// The values set at startup (`STATIC_BROKER_CONFIG`). Holds only valid values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerConfig {
    /// The values, keyed by Kafka's config name.
    set: BTreeMap<String, String>,
    /// The keys whose values follow the number of nodes: see `replicas::replicate`.
    pub(crate) derived: BTreeSet<&'static str>,
    /// The values of the security keys, which none of the methods here lists or returns.
    pub security: SecurityValues,
    /// Whether `CLUSTER_ID` is set, so that an empty disk would get the same id again.
    pub is_cluster_id_fixed: bool,
    /// The topic keys whose defaults are not configured, and keep records until they are.
    pub remembered_defaults: BTreeSet<String>,
    /// The safeguards of the last start, from the data directory. They count only until the
    /// metadata has this broker's `Safeguards`, which a controller of 0.6.0 cannot store.
    pub last_safeguards: BTreeMap<String, String>,
}

/// The reason a config value is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BrokerConfigError {
    /// The value has the wrong type or is out of range.
    Invalid {
        key: &'static BrokerKey,
        value: String,
    },
    /// The value is valid in Kafka but unsupported by this broker.
    Impossible {
        key: &'static BrokerKey,
        value: String,
        why: &'static str,
    },
}

impl BrokerConfig {
    /// Validates and sets a value, replacing any earlier one.
    pub fn set(&mut self, key: &'static BrokerKey, value: &str) -> Result<(), BrokerConfigError> {
        let value = value.trim();
        check(key, value)?;
        self.set.insert(key.name.to_owned(), value.to_owned());
        self.derived.remove(key.name);
        Ok(())
    }

    /// Sets a value for one listener.
    pub fn set_for_listener(
        &mut self,
        of: &ListenerKey<'_>,
        value: &str,
    ) -> Result<(), BrokerConfigError> {
        let value = value.trim();
        check(of.key, value)?;
        self.set.insert(of.name(), value.to_owned());
        Ok(())
    }

    /// Returns the Kafka names of all keys that are set.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.set.keys().map(String::as_str)
    }

    /// Returns the explicitly set value of `name`, if any.
    pub fn given(&self, name: &str) -> Option<&str> {
        self.set.get(name).map(String::as_str)
    }

    /// Returns whether the key of this Kafka name is set. It may be a security key.
    pub fn has(&self, name: &str) -> bool {
        self.given(name).or(self.security.get(name)).is_some()
    }

    /// Returns the value set for `key`, or else its default, if it has one.
    pub fn value(&self, key: &'static BrokerKey) -> Option<&str> {
        self.given(key.name).or(key.default)
    }

    /// Like [`Self::value`], but looks the key up by name.
    pub fn value_of(&self, name: &str) -> Option<&str> {
        self.value(BrokerKey::find(name)?)
    }

    /// Returns the effective value of a key as a number (0 or 1 for a Boolean).
    pub fn number(&self, name: &str) -> Option<i64> {
        let key = BrokerKey::find(name)?;
        let expected = key.expected();
        expected.check(self.value(key)?)
    }

    /// Returns the effective value of a Boolean key.
    pub fn is_on(&self, name: &str) -> bool {
        self.number(name) == Some(1)
    }

    /// Returns `peer.secret.file`. An empty value gives the secret up on purpose.
    pub fn peer_secret_file(&self) -> Option<&str> {
        self.given("peer.secret.file").filter(|it| !it.is_empty())
    }

    /// Returns whether requests are checked against ACLs.
    pub fn has_authorizer(&self) -> bool {
        self.given(AUTHORIZER).is_some_and(|name| !name.is_empty())
    }
}

impl BrokerKey {
    pub fn expected(&self) -> Expected {
        Expected {
            kind: self.kind,
            bounds: self.bounds,
        }
    }
}

/// Kafka's `connection.failed.authentication.delay.ms`. Kafka requires `connections.max.idle.ms` to
/// exceed it.
const AUTHENTICATION_DELAY_MS: i64 = 100;

/// Checks that `value` has the key's type, is in range, and is supported by this broker.
pub fn check(key: &'static BrokerKey, value: &str) -> Result<(), BrokerConfigError> {
    let value = value.trim();
    if key.name == STORE_URL && may_hold_credentials(value) {
        let why = "the URL is shown to clients, so it must not have a user, a password or a query; \
                   put credentials into remote.log.storage.option.NAME or the environment";
        let value = "[hidden]".to_owned();
        return Err(BrokerConfigError::Impossible { key, value, why });
    }
    let Some(number) = key.expected().check(value) else {
        let value = value.to_owned();
        return Err(BrokerConfigError::Invalid { key, value });
    };
    let why = match key.name {
        AUTHORIZER if !value.is_empty() && !AUTHORIZERS.contains(&value) => {
            "Java classes cannot be loaded; the built-in authorizer is \
             org.apache.kafka.metadata.authorizer.StandardAuthorizer"
        }
        CREATE_TOPICS if declared_topics::parse(value).is_err() => {
            "it must be a list of valid topics, NAME:PARTITIONS:REPLICAS each"
        }
        "max.decompressed.message.bytes" if number < RECORD_BYTES_MAX => {
            "this broker cannot enforce a limit on the decompressed record size; remove the key"
        }
        "max.connections.per.ip.overrides" if ip_limits(value).is_none() => {
            "it must be a list of ADDRESS:COUNT, each address once, such as 10.0.0.7:5, [::1]:9; \
             names are not looked up"
        }
        "connections.max.idle.ms" if (0..=AUTHENTICATION_DELAY_MS).contains(&number) => {
            "it must be above 100, which is how long a failed client is kept waiting, or below 0 \
             for connections that may be idle for ever"
        }
        "log.retention.ms" | "log.retention.minutes" | "log.retention.hours" if number == 0 => {
            "records are kept for some time, or for ever with -1"
        }
        name => match unsupported(name, value) {
            Some(why) => why,
            None => return Ok(()),
        },
    };
    let value = value.to_owned();
    Err(BrokerConfigError::Impossible { key, value, why })
}

/// Parses `max.connections.per.ip.overrides`. Returns `None` if the value is malformed.
pub fn ip_limits(value: &str) -> Option<BTreeMap<IpAddr, u32>> {
    let items = value.split(',').map(str::trim);
    let mut limits = BTreeMap::new();
    for item in items.filter(|item| !item.is_empty()) {
        let (address, count) = item.rsplit_once(':')?;
        let address = address.trim().trim_matches(['[', ']']);
        let address: IpAddr = address.parse().ok()?;
        let count = count.trim().parse::<i32>().ok()?;
        let count = u32::try_from(count).ok()?;
        if limits.insert(address.to_canonical(), count).is_some() {
            return None;
        }
    }
    Some(limits)
}

impl fmt::Display for BrokerConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid { key, value } => write!(
                f,
                "Invalid value {} for configuration {}: {}",
                Quoted(value),
                key.name,
                key.expected()
            ),
            Self::Impossible { key, value, why } => {
                let value = Quoted(value);
                write!(f, "{}={value} is not possible: {why}", key.name)
            }
        }
    }
}

impl std::error::Error for BrokerConfigError {}

#[cfg(test)]
mod tests {
    use super::super::in_force::UNIT_SYNONYMS;
    use super::*;
    use crate::BROKER_CONFIGS;
    use thalweg_log::TOPIC_CONFIGS;

    #[test]
    fn every_default_is_a_value_of_its_key() {
        for key in BrokerKey::all() {
            if let Some(default) = key.default {
                assert_eq!(check(key, default), Ok(()), "{}", key.name);
            }
        }
        assert_eq!(BrokerConfig::default().number("num.partitions"), Some(1));
        assert!(BrokerConfig::default().is_on("auto.create.topics.enable"));
    }

    #[test]
    fn every_topic_default_has_a_topic_key_of_the_same_default_and_bounds() {
        for key in TOPIC_CONFIGS
            .iter()
            .filter(|key| !key.broker_name.is_empty())
        {
            let broker = BrokerKey::find(key.broker_name).expect(key.broker_name);
            let in_units = UNIT_SYNONYMS.iter().any(|(name, _)| *name == key.name);
            if !in_units && key.name != "flush.ms" {
                assert_eq!(broker.default, Some(key.default), "{}", key.name);
            }
            assert_eq!(broker.acts, key.acts, "{}", key.name);
            assert_eq!(broker.kind, key.kind, "{}", key.name);
        }
        assert!(BROKER_CONFIGS.len() > 40);
    }

    #[test]
    fn unsupported_values_are_rejected_with_the_reason() {
        let refusal = |name, value| {
            let key = BrokerKey::find(name).expect("a key");
            let error = check(key, value).expect_err(value);
            error.to_string()
        };

        assert!(refusal("compression.type", "rar").contains("one of"));
        assert!(refusal(AUTHORIZER, "a.b.C").contains("StandardAuthorizer"));
        assert!(refusal("num.partitions", "many").contains("it must be a whole number from 1"));
        assert!(refusal("log.retention.ms", "0").contains("for ever"));
        assert!(refusal("max.connection.creation.rate", "0").contains("from 1"));
        let idle = "connections.max.idle.ms";
        for wrong in ["0", "1", "100"] {
            assert!(refusal(idle, wrong).contains("above 100"), "{wrong}");
        }
        let key = BrokerKey::find(idle).expect("a key");
        for right in ["-1", "-9223372036854775808", "101", "9223372036854775807"] {
            assert_eq!(check(key, right), Ok(()), "{right}");
        }
        let overrides = "max.connections.per.ip.overrides";
        for wrong in ["a.host:3", "10.0.0.1", "10.0.0.1:-1", "::1:2,[::1]:3", ":5"] {
            assert!(refusal(overrides, wrong).contains("10.0.0.7:5"), "{wrong}");
        }
    }

    #[test]
    fn per_ip_limits_parse_for_ipv4_and_ipv6() {
        let limits = ip_limits("10.0.0.7:5, [::1]:9,::ffff:10.0.0.8:0").expect("readable");

        let expected = [("::1", 9), ("10.0.0.7", 5), ("10.0.0.8", 0)];
        for (address, count) in expected {
            let address: IpAddr = address.parse().expect("an address");
            assert_eq!(limits.get(&address), Some(&count), "{address}");
        }
        assert_eq!(ip_limits(""), Some(BTreeMap::new()));
    }
}
