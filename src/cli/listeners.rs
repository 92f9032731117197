//! Validates `listeners` and related configs at startup, reporting errors with file positions.

use thalweg_admin::listener_key::is_for_controllers;
use thalweg_admin::listeners::{ListenersError, static_listeners};
use thalweg_admin::{BrokerConfig, InForce, ListenAt, ListenerKey};

use super::Failure;
use super::config_file::KeyPositions;

/// Returns the configured listeners, at least one. Errors in a file include their position.
pub fn resolve(broker: &BrokerConfig, positions: &KeyPositions) -> Result<Vec<ListenAt>, Failure> {
    static_listeners(broker).or_else(|error| {
        let ListenersError {
            key,
            message,
            is_syntax,
        } = error;
        let failure = if is_syntax {
            Failure::usage(message)
        } else {
            Failure::config(message)
        };
        positions.annotate(&[key], Err(failure))
    })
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
    Ok(notes)
}
