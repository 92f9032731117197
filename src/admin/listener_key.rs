//! Per-listener keys, `listener.name.NAME.KEY`, which apply in addition to the broker-wide ones.

use std::borrow::Cow;

use super::broker_config::BrokerConfig;
use super::broker_key::BrokerKey;
use super::in_force::InForce;

const PREFIX: &str = "listener.name.";

/// Kafka's per-listener keys, except those of `security_keys`.
const KEYS: [&str; 3] = [
    "max.connection.creation.rate",
    "max.connections",
    "num.network.threads",
];

/// A parsed `listener.name.NAME.KEY` config name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerKey<'a> {
    /// The listener name in lower case, as in Kafka's config names.
    pub listener: Cow<'a, str>,
    pub key: &'static BrokerKey,
}

impl<'a> ListenerKey<'a> {
    pub fn new(listener: &'a str, key: &'static BrokerKey) -> Self {
        let listener = if listener.bytes().any(|byte| byte.is_ascii_uppercase()) {
            listener.to_ascii_lowercase().into()
        } else {
            listener.into()
        };
        Self { listener, key }
    }

    /// Parses a per-listener config name. The listener is case-insensitive, and the key may have
    /// its Kafka or TOML name. Returns `None` unless it is a supported per-listener key.
    pub fn read(name: &'a str) -> Option<Self> {
        let rest = name.strip_prefix(PREFIX)?;
        // A listener's name may have dots, too.
        KEYS.iter()
            .filter_map(|key| BrokerKey::find(key))
            .find_map(|key| {
                let listener = [key.name.to_owned(), key.toml_name()]
                    .iter()
                    .find_map(|key| rest.strip_suffix(key.as_str())?.strip_suffix('.'))?;
                (!listener.is_empty()).then(|| Self::new(listener, key))
            })
    }

    /// Returns the names of all client listeners if this key's listener is not among them.
    pub fn others(&self, broker: InForce<'_>) -> Option<String> {
        let all: Vec<String> = names(broker).map(str::to_ascii_lowercase).collect();
        let is_there = all.iter().any(|name| *name == self.listener);
        (!is_there).then(|| all.join(" and "))
    }

    /// Returns the full config name in Kafka's spelling.
    pub fn name(&self) -> String {
        format!("{PREFIX}{}.{}", self.listener, self.key.name)
    }
}

/// Returns whether `name` has the per-listener prefix.
pub fn is_of_a_listener(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// Splits `NAME://HOST:PORT` into the optional name and the address.
pub fn split_listener(written: &str) -> (Option<&str>, &str) {
    match written.split_once("://") {
        Some((name, address)) => (Some(name), address),
        None => (None, written),
    }
}

/// The default listener name.
pub const NAMELESS: &str = "PLAINTEXT";

/// Returns the names of the client listeners as configured.
fn names(broker: InForce<'_>) -> impl Iterator<Item = &str> {
    let all = broker.value_of("listeners").unwrap_or_default();
    let all = all.split(',').map(str::trim);
    let names = all.filter(|one| !one.is_empty());
    let names = names.map(|one| split_listener(one).0.unwrap_or(NAMELESS));
    names.filter(move |name| !is_for_controllers(name, broker.fixed))
}

/// Returns whether the listener is in `controller.listener.names`, and so not for clients.
pub fn is_for_controllers(name: &str, broker: &BrokerConfig) -> bool {
    let controllers = broker.given("controller.listener.names");
    let mut controllers = controllers.unwrap_or_default().split(',');
    controllers.any(|other| other.trim().eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_key_parses_case_insensitively_to_kafkas_name() {
        let check = |written: &str, expected: Option<&str>| {
            let name = ListenerKey::read(written).map(|read| read.name());
            assert_eq!(name.as_deref(), expected, "{written}");
        };

        let max = Some("listener.name.inside.max.connections");
        check("listener.name.inside.max.connections", max);
        check("listener.name.INSIDE.max-connections", max);
        let rate = "listener.name.a-b.max.connection.creation.rate";
        check(rate, Some(rate));
        let dotted = "listener.name.a.b.max.connections";
        check(dotted, Some(dotted));
        for other in [
            "max.connections",
            "listener.name.max.connections",
            "listener.name.insidemax.connections",
            "listener.name..max.connections",
            "listener.name.inside.max.connections.per.ip",
            "listener.name.inside.num.partitions",
            "listener.name.inside.ssl.client.auth",
            "listener.name.inside",
        ] {
            check(other, None);
        }
    }

    #[test]
    fn listener_names_keep_their_spelling() {
        let mut broker = BrokerConfig::default();
        for (name, value) in [
            (
                "listeners",
                "INSIDE://:19092, out://h:9092,, h:1,CONTROLLER://:2",
            ),
            ("controller.listener.names", "other, Controller"),
        ] {
            let key = BrokerKey::find(name).expect("a key");
            broker.set(key, value).expect("a value");
        }

        let all: Vec<&str> = names(InForce::fixed(&broker)).collect();

        assert_eq!(all, ["INSIDE", "out", NAMELESS]);
    }
}
