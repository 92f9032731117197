//! Validates `listeners` and related configs at startup, reporting errors with file positions.

use thalweg_access::sasl::Mechanism;
use thalweg_admin::listener_key::is_for_controllers;
use thalweg_admin::listeners::{static_listeners, static_protocols};
use thalweg_admin::protections::protects;
use thalweg_admin::{BrokerConfig, InForce, ListenAt, ListenerKey, SecurityProtocol};
use thalweg_base::failure::Failure;

use crate::config_file::KeyPositions;

/// The security keys without which a listener admits more. Without the others it admits less.
const RESTRICTING: [&str; 11] = [
    "connections.max.reauth.ms",
    "principal.builder.class",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.jwt.validator.class",
    "sasl.server.callback.handler.class",
    "ssl.cipher.suites",
    "ssl.client.auth",
    "ssl.enabled.protocols",
    "ssl.engine.factory.class",
    "ssl.principal.mapping.rules",
];

/// Returns the configured listeners, at least one. Errors in a file include their position.
pub fn resolve(broker: &BrokerConfig, positions: &KeyPositions) -> Result<Vec<ListenAt>, Failure> {
    static_listeners(broker).or_else(|error| {
        let failure = match error.is_syntax {
            true => Failure::usage(error.message),
            false => Failure::config(error.message),
        };
        positions.annotate(&[error.key], Err(failure))
    })
}

/// Returns the value of `listeners` for a `--listen` flag. An address without a name would be
/// PLAINTEXT, so it takes the name of the secure listener that it replaces.
///
/// # Errors
/// The flag has no name, and replaces several listeners of which one is secure.
pub(crate) fn keep_security(broker: &BrokerConfig, flag: &str) -> Result<String, String> {
    let replaced = static_protocols(broker);
    let secure = (replaced.iter()).find(|(_, protocol)| *protocol != SecurityProtocol::Plaintext);
    match secure.filter(|_| !flag.contains("://")) {
        None => Ok(flag.to_owned()),
        Some((name, _)) if replaced.len() == 1 => Ok(format!("{name}://{}", flag.trim())),
        Some((name, protocol)) => Err(format!(
            "it replaces several listeners, of which {name} is {protocol}; name the one to keep, \
             such as {name}://{flag}"
        )),
    }
}

/// Checks that per-listener configs name an existing listener, since a misspelled limit would
/// protect nothing. Returns warnings instead for controller listeners, or if a flag has `replaced`
/// the file's listeners.
pub fn check_keys(
    broker: &BrokerConfig,
    positions: &KeyPositions,
    replaced: bool,
) -> Result<Vec<String>, Failure> {
    let mut notes = Vec::new();
    for parsed in broker.names().filter_map(ListenerKey::read) {
        let Some(others) = parsed.others(InForce::fixed(broker)) else {
            continue;
        };
        let key = parsed.name();
        if replaced || is_for_controllers(&parsed.listener, broker) {
            notes.push(format!("{key} has no effect: there is no such listener"));
            continue;
        }
        let message = format!("{key} names an unknown listener: {others}");
        let refused = Failure::config(message);
        return positions.annotate(&[&key], Err(refused));
    }
    if !replaced {
        check_restrictions(broker, positions)?;
    }
    Ok(notes)
}

/// Refuses a restriction whose prefix names no listener, if there is a secure one that it may mean.
fn check_restrictions(broker: &BrokerConfig, positions: &KeyPositions) -> Result<(), Failure> {
    let mut secure = static_protocols(broker);
    secure.retain(|(_, protocol)| *protocol != SecurityProtocol::Plaintext);
    for key in broker.security.keys() {
        let name = key.name();
        if let Some((listener, _)) = secure.first()
            && key.scope.as_ref().is_some_and(|it| !is_scope(broker, it))
            && RESTRICTING.contains(&key.key)
            && protects(key.key, broker.security.get(&name).unwrap_or_default())
        {
            let refused = Failure::config(format!(
                "{name} names an unknown listener or mechanism, so it would restrict nothing; \
                 write a prefix such as listener.name.{}., or remove it",
                listener.to_ascii_lowercase()
            ));
            return positions.annotate(&[&name], Err(refused));
        }
    }
    Ok(())
}

/// Returns whether `scope` is a listener, or a listener and a SASL mechanism.
pub(crate) fn is_scope(broker: &BrokerConfig, scope: &str) -> bool {
    let listeners = static_protocols(broker);
    let exists = |name: &str| {
        let mut names = listeners.iter().map(|(name, _)| name);
        names.any(|it| it.eq_ignore_ascii_case(name)) || is_for_controllers(name, broker)
    };
    exists(scope)
        || scope.rsplit_once('.').is_some_and(|(listener, mechanism)| {
            exists(listener) && Mechanism::of_name(&mechanism.to_ascii_uppercase()).is_some()
        })
}
