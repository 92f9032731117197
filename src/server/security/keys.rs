//! Looks up security keys with Kafka's precedence: the prefix of the mechanism, that of the
//! listener, none.

use thalweg_access::sasl::Mechanism;
use thalweg_admin::listeners::static_protocols;
use thalweg_admin::security_keys::scoped_name;
use thalweg_admin::security_table::SecurityDefinition;
use thalweg_admin::{BrokerConfig, InForce, SecurityProtocol};

use crate::settings::listeners::is_scope;

pub const JAAS_CONFIG: &str = "sasl.jaas.config";

/// The security keys as one listener, or one of its mechanisms, sees them.
#[derive(Clone, Copy, Debug)]
pub struct Keys<'a> {
    pub broker: &'a BrokerConfig,
    pub listener: &'a str,
    mechanism: Option<Mechanism>,
}

impl<'a> Keys<'a> {
    pub fn of_listener(broker: &'a BrokerConfig, listener: &'a str) -> Self {
        Self {
            broker,
            listener,
            mechanism: None,
        }
    }

    pub fn of_mechanism(self, mechanism: Mechanism) -> Self {
        let mechanism = Some(mechanism);
        Self { mechanism, ..self }
    }

    /// Returns the listener's protocol. The listeners must have been validated.
    pub fn protocol(self) -> SecurityProtocol {
        let protocol = SecurityProtocol::of_listener(self.listener, InForce::fixed(self.broker));
        protocol.expect("a valid listener has a protocol")
    }

    /// Returns the name of `key` with the longest prefix.
    pub fn name(self, key: &str) -> String {
        match self.mechanism {
            Some(mechanism) => scoped_name(&format!("{}.{mechanism}", self.listener), key),
            None => scoped_name(self.listener, key),
        }
    }

    /// Returns the value of `key` with the longest prefix, without falling back to a shorter one.
    pub fn prefixed(self, key: &str) -> Option<&'a str> {
        value(self.broker, &self.name(key))
    }

    /// Returns the effective value of `key`. An empty value overrides others, and counts as unset.
    pub fn get(self, key: &str) -> Option<&'a str> {
        let names = [
            self.name(key),
            scoped_name(self.listener, key),
            key.to_owned(),
        ];
        let found = names.iter().find_map(|name| self.broker.security.get(name));
        found.filter(|value| !value.is_empty())
    }

    /// Returns the effective value of a key whose definition has a default.
    pub fn get_or_default(self, key: &str) -> &'a str {
        let default = || SecurityDefinition::find(key)?.default;
        self.get(key)
            .or_else(default)
            .expect("the key has a default")
    }

    /// Like `get_or_default`, for a number.
    pub fn number(self, key: &str) -> u64 {
        // Validation also accepts "-0".
        let number: i64 = self.get_or_default(key).parse().expect("it was validated");
        number.unsigned_abs()
    }

    /// Returns the items of a comma-separated value.
    pub fn list(self, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let items = self.get(key).unwrap_or_default().split(',');
        items.map(str::trim).filter(|item| !item.is_empty())
    }

    /// Checks that `key` is unset, or names one of Kafka's classes whose behaviour is built in.
    pub fn check_class(self, key: &str, built_in: &[&str]) -> Result<(), String> {
        match self.get(key).filter(|class| !built_in.contains(class)) {
            None => Ok(()),
            Some(class) => Err(format!(
                "{key}: {class} is not supported, as Java classes cannot be loaded; remove the \
                 setting to use the behaviour of {}",
                built_in[0]
            )),
        }
    }
}

/// Returns the value of the key with exactly this name, unless it is empty.
pub fn value<'a>(broker: &'a BrokerConfig, name: &str) -> Option<&'a str> {
    broker.security.get(name).filter(|value| !value.is_empty())
}

/// Returns a note for each key that no listener reads, most often because of a misspelled prefix.
pub fn without_effect(broker: &BrokerConfig) -> Vec<String> {
    let listeners = static_protocols(broker);
    let is_of_mechanism = |scope: &str| {
        let mechanism = scope.rsplit_once('.').map(|it| it.1.to_ascii_uppercase());
        mechanism.is_some_and(|it| Mechanism::of_name(&it).is_some())
    };
    let is_plaintext = |(_, it): &(_, SecurityProtocol)| *it == SecurityProtocol::Plaintext;
    let is_all_plaintext = listeners.iter().all(is_plaintext);
    let notes = broker.security.keys().filter_map(|key| {
        let why = match key.scope.as_deref() {
            Some(scope) if !is_scope(broker, scope) => "there is no such listener or mechanism",
            Some(scope) if is_of_mechanism(scope) => return None,
            _ if key.key == JAAS_CONFIG => {
                "as in Kafka, it needs the prefix listener.name.LISTENER.MECHANISM."
            }
            _ if key.key.starts_with("console.") => return None,
            _ if is_all_plaintext && key.key.ends_with(".location") => "no listener has TLS",
            _ if is_all_plaintext && key.key.ends_with(".mechanisms") => "no listener has SASL",
            _ => return None,
        };
        Some(format!("{} has no effect: {why}", key.name()))
    });
    notes.collect()
}
