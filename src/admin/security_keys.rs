//! The keys of TLS, SASL, the authorizer, the audit log and the console's schema registry.
//!
//! They are static, and some values are secrets. So they are stored apart from the other keys, and
//! no listing, error or `Debug` output contains a value.

use std::collections::BTreeMap;
use std::fmt;

use Kind::{Boolean, Number, OneOf, Secret, Text};

const LISTENER_PREFIX: &str = "listener.name.";

/// The values that a key accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Text,
    /// Text that contains a password or a private key.
    Secret,
    Boolean,
    /// A whole number that is not negative.
    Number,
    OneOf(&'static [&'static str]),
}

/// The keys that apply to the whole broker, sorted by name.
const OF_BROKER: &[(&str, Kind)] = &[
    ("allow.everyone.if.no.acl.found", Boolean),
    ("audit.log.file", Text),
    ("authorizer.log.only", Boolean),
    ("console.schema.registry.basic.auth.user.info", Secret),
    ("console.schema.registry.ssl.keystore.location", Text),
    ("console.schema.registry.ssl.keystore.password", Secret),
    ("console.schema.registry.ssl.truststore.location", Text),
    ("console.schema.registry.ssl.truststore.password", Secret),
    ("console.schema.registry.url", Text),
    ("java.security.auth.login.config", Text),
    ("peer.encryption.enable", Boolean),
    ("peer.secret.stage", OneOf(&["accept", "send", "require"])),
    ("sasl.initial.users.file", Text),
    ("super.users", Text),
];

/// The keys that may have the prefix of a listener, or of a listener and a mechanism.
const OF_LISTENER: &[(&str, Kind)] = &[
    ("connections.max.reauth.ms", Number),
    ("principal.builder.class", Text),
    ("sasl.enabled.mechanisms", Text),
    ("sasl.jaas.config", Secret),
    ("sasl.oauthbearer.allow.unverified.audience", Boolean),
    ("sasl.oauthbearer.allow.unverified.issuer", Boolean),
    ("sasl.oauthbearer.clock.skew.seconds", Number),
    ("sasl.oauthbearer.expected.audience", Text),
    ("sasl.oauthbearer.expected.issuer", Text),
    ("sasl.oauthbearer.jwks.endpoint.refresh.ms", Number),
    ("sasl.oauthbearer.jwks.endpoint.url", Text),
    ("sasl.oauthbearer.jwt.validator.class", Text),
    ("sasl.oauthbearer.sub.claim.name", Text),
    ("sasl.server.callback.handler.class", Text),
    ("ssl.ca.location", Text),
    ("ssl.certificate.location", Text),
    ("ssl.cipher.suites", Text),
    ("ssl.client.auth", OneOf(&["none", "requested", "required"])),
    ("ssl.enabled.protocols", Text),
    ("ssl.engine.factory.class", Text),
    ("ssl.key.location", Text),
    ("ssl.key.password", Secret),
    ("ssl.keystore.certificate.chain", Secret),
    ("ssl.keystore.key", Secret),
    ("ssl.keystore.location", Text),
    ("ssl.keystore.password", Secret),
    ("ssl.keystore.type", Text),
    ("ssl.principal.mapping.rules", Text),
    ("ssl.truststore.certificates", Secret),
    ("ssl.truststore.location", Text),
    ("ssl.truststore.password", Secret),
    ("ssl.truststore.type", Text),
];

/// The parsed name of a security config: `KEY`, or `listener.name.SCOPE.KEY`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecurityKey {
    /// `LISTENER` or `LISTENER.MECHANISM`, in lower case. Listener names may contain dots, so only
    /// the list of listeners separates the two.
    pub scope: Option<String>,
    /// Kafka's name without a prefix.
    pub key: &'static str,
    kind: Kind,
}

/// The values of the security keys, by their full names in Kafka's spelling.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SecurityValues(BTreeMap<String, String>);

impl SecurityKey {
    /// Parses a name in Kafka's or TOML's spelling. Returns `None` unless it is a security key.
    pub fn read(name: &str) -> Option<Self> {
        // A hyphen has the length of a dot, so positions in `dotted` are positions in `name`.
        let dotted = name.replace('-', ".");
        let Some(rest) = dotted.strip_prefix(LISTENER_PREFIX) else {
            let mut all = OF_BROKER.iter().chain(OF_LISTENER);
            let &(key, kind) = all.find(|(key, _)| *key == dotted)?;
            let scope = None;
            return Some(Self { scope, key, kind });
        };
        OF_LISTENER.iter().find_map(|&(key, kind)| {
            let length = rest.strip_suffix(key)?.strip_suffix('.')?.len();
            let scope = Some(name[LISTENER_PREFIX.len()..][..length].to_ascii_lowercase());
            (length > 0).then_some(Self { scope, key, kind })
        })
    }

    /// Returns the names of all security keys, without prefixes.
    pub fn all() -> impl Iterator<Item = &'static str> {
        OF_BROKER.iter().chain(OF_LISTENER).map(|(key, _)| *key)
    }

    /// Returns the full name in Kafka's spelling.
    pub fn name(&self) -> String {
        match &self.scope {
            Some(scope) => scoped_name(scope, self.key),
            None => self.key.to_owned(),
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

    /// Returns the keys that are set.
    pub fn keys(&self) -> impl Iterator<Item = SecurityKey> {
        self.0.keys().filter_map(|name| SecurityKey::read(name))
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
    fn no_security_key_is_in_another_table_and_each_is_in_the_manual() {
        let manual = include_str!("../docs/configuration.md");
        for name in SecurityKey::all() {
            assert!(!IGNORED_KEYS.contains(&name), "{name}");
            assert_eq!(BrokerKey::find(name), None);
            assert!(manual.contains(&format!("`{name}`")), "{name}");
        }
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
