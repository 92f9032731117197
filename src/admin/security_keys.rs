//! The names and values of the keys in `security_table`, and of the options of the object
//! store.
//!
//! They are static, and some values are secrets. So they are stored apart from the other keys, and
//! no listing, error or `Debug` output contains a value.

use std::collections::BTreeMap;
use std::fmt;

use super::security_table::SecurityKind::{self, Boolean, Number, OneOf, Secret, Text};
use super::security_table::{OF_LISTENER, SecurityDefinition};
use super::tier_table::STORE_OPTION;

const LISTENER_PREFIX: &str = "listener.name.";

/// The parsed name of a security config: `KEY`, or `listener.name.SCOPE.KEY`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecurityKey {
    /// `LISTENER` or `LISTENER.MECHANISM`, in lower case. Listener names may contain dots, so only
    /// the list of listeners separates the two.
    pub scope: Option<String>,
    /// Kafka's name without a prefix.
    pub key: &'static str,
    kind: SecurityKind,
    /// The NAME of `remote.log.storage.option.NAME`, in lower case and with underscores.
    option: Option<String>,
}

/// The values of the security keys, by their full names in Kafka's spelling.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SecurityValues(BTreeMap<String, String>);

impl SecurityKey {
    /// Parses a name in Kafka's or TOML's spelling. Returns `None` unless it is a security key.
    pub fn read(name: &str) -> Option<Self> {
        // A hyphen has the length of a dot, so positions in `dotted` are positions in `name`.
        let dotted = name.replace('-', ".");
        if let Some(option) = store_option(&dotted) {
            return Some(Self {
                scope: None,
                key: STORE_OPTION,
                kind: Secret,
                option: Some(option.replace('.', "_").to_ascii_lowercase()),
            });
        }
        let Some(rest) = dotted.strip_prefix(LISTENER_PREFIX) else {
            return Some(Self::new(None, SecurityDefinition::find(&dotted)?));
        };
        OF_LISTENER.iter().find_map(|key| {
            let length = rest.strip_suffix(key.name)?.strip_suffix('.')?.len();
            let scope = Some(name[LISTENER_PREFIX.len()..][..length].to_ascii_lowercase());
            (length > 0).then(|| Self::new(scope, key))
        })
    }

    fn new(scope: Option<String>, definition: &SecurityDefinition) -> Self {
        Self {
            scope,
            key: definition.name,
            kind: definition.kind,
            option: None,
        }
    }

    /// Returns the names of all security keys, without prefixes.
    pub fn all() -> impl Iterator<Item = &'static str> {
        SecurityDefinition::all().map(|key| key.name)
    }

    /// Returns the full name in Kafka's spelling.
    pub fn name(&self) -> String {
        match (&self.scope, &self.option) {
            (Some(scope), _) => scoped_name(scope, self.key),
            (None, Some(option)) => format!("{}.{option}", self.key),
            (None, None) => self.key.to_owned(),
        }
    }

    /// Returns whether the value may contain a password or a private key.
    pub fn is_secret(&self) -> bool {
        self.kind == Secret
    }
}

/// Returns the name of `key` for a listener, or for `LISTENER.MECHANISM`.
pub fn scoped_name(scope: &str, key: &str) -> String {
    format!("{LISTENER_PREFIX}{}.{key}", scope.to_ascii_lowercase())
}

/// Returns the NAME of `remote.log.storage.option.NAME`.
fn store_option(name: &str) -> Option<&str> {
    let option = name.strip_prefix(STORE_OPTION)?.strip_prefix('.')?;
    (!option.is_empty()).then_some(option)
}

impl SecurityValues {
    /// Validates and sets a value, replacing any earlier one. As in Kafka, it is trimmed.
    ///
    /// # Errors
    /// A message with the key and its valid values, but not the given one.
    pub fn set(&mut self, key: &SecurityKey, value: &str) -> Result<(), String> {
        let value = value.trim();
        let invalid = |valid: String| Err(format!("{} must be {valid}", key.name()));
        let lower = value.to_ascii_lowercase();
        let value = match key.kind {
            Text | Secret => value.to_owned(),
            Boolean if lower == "true" || lower == "false" => lower,
            Boolean => return invalid("true or false".to_owned()),
            Number if value.parse::<i64>().is_ok_and(|number| number >= 0) => lower,
            Number => return invalid("a whole number from 0".to_owned()),
            OneOf(valid) if valid.contains(&lower.as_str()) => lower,
            OneOf(valid) => return invalid(format!("one of: {}", valid.join(", "))),
        };
        self.0.insert(key.name(), value);
        Ok(())
    }

    /// Returns the value of the key with this full name. Booleans and choices are in lower case.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Like `get`, but returns the default of a key that is not set.
    pub fn get_or_default(&self, name: &str) -> Option<&str> {
        self.get(name)
            .or_else(|| SecurityDefinition::find(name)?.default)
    }

    /// Returns whether a Boolean key is true, as set or by default.
    pub fn is_on(&self, name: &str) -> bool {
        self.get_or_default(name) == Some("true")
    }

    /// Returns the keys that are set.
    pub fn keys(&self) -> impl Iterator<Item = SecurityKey> {
        self.0.keys().filter_map(|name| SecurityKey::read(name))
    }

    /// Returns the NAME and the value of each `remote.log.storage.option.NAME`.
    pub fn store_options(&self) -> impl Iterator<Item = (&str, &str)> {
        let values = self.0.iter();
        values.filter_map(|(name, value)| Some((store_option(name)?, value.as_str())))
    }
}

impl fmt::Debug for SecurityValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::description::describe_broker;
    use crate::ignored_keys::IGNORED_KEYS;
    use crate::{BrokerConfig, BrokerKey, InForce};

    fn key(name: &str) -> SecurityKey {
        SecurityKey::read(name).expect(name)
    }

    #[test]
    fn names_with_prefixes_and_in_tomls_spelling_parse_to_kafkas() {
        let jaas = "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config";
        for (written, expected) in [
            ("super-users", "super.users"),
            ("ssl.keystore-location", "ssl.keystore.location"),
            (jaas, jaas),
            (
                "listener.name.SASL_SSL.SCRAM-SHA-512.sasl-jaas-config",
                jaas,
            ),
            (
                "listener.name.a.b-c.ssl.key.password",
                "listener.name.a.b-c.ssl.key.password",
            ),
        ] {
            assert_eq!(key(written).name(), expected);
        }
        for other in [
            "listener.name.a.super.users",
            "listener.name..ssl.client.auth",
            "listener.name.ssl.client.auth",
            "listener.name.assl.client.auth",
            "zookeeper.ssl.keystore.password",
        ] {
            assert_eq!(SecurityKey::read(other), None, "{other}");
        }
    }

    #[test]
    fn no_security_key_is_in_another_table() {
        for name in SecurityKey::all() {
            assert!(!IGNORED_KEYS.contains(&name), "{name}");
            assert_eq!(BrokerKey::find(name), None);
        }
    }

    #[test]
    fn every_default_is_a_value_of_its_key() {
        for definition in SecurityDefinition::all() {
            if let Some(default) = definition.default {
                let set = SecurityValues::default().set(&key(definition.name), default);
                assert_eq!(set, Ok(()));
            }
        }
    }

    #[test]
    fn links_are_encrypted_and_acls_are_enforced_by_default() {
        let values = SecurityValues::default();

        assert!(values.is_on("peer.encryption.enable"));
        assert!(!values.is_on("allow.everyone.if.no.acl.found"));
        assert!(!values.is_on("authorizer.log.only"));
        assert_eq!(values.get_or_default("peer.secret.stage"), Some("require"));
    }

    #[test]
    fn no_value_appears_in_errors_debug_output_or_descriptions() {
        let mut config = BrokerConfig::default();
        let mut shown = String::new();

        for name in SecurityKey::all() {
            shown.extend(config.security.set(&key(name), "hunter2").err());
        }

        let described: Vec<_> = describe_broker(InForce::fixed(&config), None).collect();
        shown += &format!("{config:?} {described:?}");
        assert!(shown.contains("ssl.client.auth must be one of: none"));
        assert!(!shown.contains("hunter2"), "{shown}");
        assert_eq!(config.security.get("ssl.key.password"), Some("hunter2"));
    }
}
