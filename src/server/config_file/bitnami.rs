//! The variables of Bitnami's image. Most are not read, but none that protects is dropped: those
//! for durability are obeyed, and those for security stop the start.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_admin::listener_key::{NAMELESS, is_for_controllers, split_listener};
use thalweg_admin::listeners::{ADVERTISED, LISTENERS};
use thalweg_admin::protections::{protects, unsupported};
use thalweg_admin::{BrokerConfig, BrokerKey, InForce, Named, SecurityProtocol};
use thalweg_base::failure::Failure;
use thalweg_cluster::cleanup_defaults::keeping_more;
use thalweg_log::Overrides;

use super::{environment, set};

const RENAME: &str = "KAFKA_CFG_* variables are not read: name them KAFKA_*, as for Apache \
    Kafka's image";

/// The keys that apply if their value protects. The defaults for cleanup are handled apart, because
/// they must never delete more than an earlier release did, which has ignored them.
const OBEYED: [&str; 9] = [
    "broker.rack",
    "default.replication.factor",
    "delete.topic.enable",
    "min.insync.replicas",
    "offsets.retention.minutes",
    "share.coordinator.state.topic.min.isr",
    "share.coordinator.state.topic.replication.factor",
    "transaction.state.log.min.isr",
    "transaction.state.log.replication.factor",
];

/// The keys that decide which listeners have TLS or SASL.
const OF_LISTENERS: [&str; 4] = [
    LISTENERS,
    ADVERTISED,
    "listener.security.protocol.map",
    "controller.listener.names",
];

/// The variables with the users of SASL, each also as `NAME_FILE`.
const USERS: [&str; 2] = ["KAFKA_CLIENT_USERS", "KAFKA_CLIENT_PASSWORDS"];
const CLIENT_AUTH: &str = "KAFKA_TLS_CLIENT_AUTH";

/// Returns the key of a `KAFKA_CFG_*` variable.
pub(super) fn key_of(name: &str) -> Option<String> {
    Some(environment::key_of(name)?.strip_prefix("cfg.")?.to_owned())
}

/// Returns the keys and values of the `KAFKA_CFG_*` variables, without applying them.
pub(crate) fn keys(variables: &[(String, String)]) -> BTreeMap<String, String> {
    let non_empty = variables
        .iter()
        .filter(|(_, value)| !value.trim().is_empty());
    let keys = non_empty.filter_map(|(name, value)| Some((key_of(name)?, value.clone())));
    keys.collect()
}

/// Applies a key to `config`, or adds it to the topic `defaults`. Returns false if it is ignored.
///
/// # Errors
/// It asks for a protection that this broker lacks, or its value is invalid.
pub(super) fn apply(
    key: &str,
    value: &str,
    config: &mut BrokerConfig,
    defaults: &mut Overrides,
) -> Result<bool, String> {
    let is_obeyed = OBEYED.contains(&key) && protects(key, value) && !config.has(key);
    if is_obeyed || unsupported(key, value).is_some() {
        return set(config, key, value).map(|_| true);
    }
    let mut alone = BrokerConfig::default();
    // An invalid value sets nothing.
    let _ = set(&mut alone, key, value);
    let kept = keeping_more(InForce::fixed(&alone).topic_defaults());
    let keeps_more = !kept.is_empty();
    // In the order of the names, a smaller unit of time comes later and takes precedence.
    defaults.extend(kept);
    Ok(keeps_more)
}

/// Refuses variables that ask for TLS, logins or ACLs which `config` does not have.
pub(super) fn check_security(
    variables: &BTreeMap<String, String>,
    config: &BrokerConfig,
) -> Result<(), Failure> {
    let unread = variables.iter();
    let unread = Vec::from_iter(unread.filter_map(|it| Some((it.0, key_of(it.0)?, it.1))));
    let mut meant = config.clone();
    for (_, key, value) in &unread {
        if OF_LISTENERS.contains(&key.as_str()) && !config.has(key) {
            set(&mut meant, key, value).map_err(Failure::config)?;
        }
    }
    let secure = secure_listeners(config);
    if let Some((name, protocol)) = secure_listeners(&meant).difference(&secure).next() {
        let message = format!("listener {name} would be open instead of {protocol}; {RENAME}");
        return Err(Failure::config(message));
    }
    for (name, key, value) in &unread {
        let is_dropped = match BrokerKey::look_up(key) {
            Named::Security(it) => {
                !secure.is_empty() && !config.has(&it.name()) && protects(it.key, value)
            }
            _ => key == "authorizer.class.name" && !config.has_authorizer(),
        };
        if is_dropped {
            return Err(Failure::config(format!("{name} protects, but {RENAME}")));
        }
    }
    let has = |part: &str| secure.iter().any(|(_, protocol)| protocol.contains(part));
    let is_of_users = |name: &&String| USERS.contains(&name.trim_end_matches("_FILE"));
    if let Some(name) = variables.keys().find(is_of_users).filter(|_| !has("SASL")) {
        return Err(Failure::config(format!(
            "{name} is not read, and clients would need no login; set KAFKA_LISTENERS to a SASL \
             listener, KAFKA_SASL_ENABLED_MECHANISMS and KAFKA_SASL_INITIAL_USERS_FILE, or remove \
             the variable"
        )));
    }
    let client_auth = variables.get(CLIENT_AUTH).map(|it| it.trim());
    if client_auth == Some("required") && has("SSL") && !config.has("ssl.client.auth") {
        let message = format!("{CLIENT_AUTH} is not read; set KAFKA_SSL_CLIENT_AUTH=required");
        return Err(Failure::config(message));
    }
    Ok(())
}

/// Returns the name and protocol of each client listener with TLS or SASL. The addresses are not
/// parsed, so that one which this broker would refuse cannot hide its listener.
fn secure_listeners(config: &BrokerConfig) -> BTreeSet<(String, &'static str)> {
    let lists = [LISTENERS, ADVERTISED].map(|key| config.value_of(key).unwrap_or_default());
    let items = lists.iter().flat_map(|it| it.split(',')).map(str::trim);
    let items = items.filter(|it| !it.is_empty());
    let names = items.map(|it| {
        split_listener(it)
            .0
            .unwrap_or(NAMELESS)
            .to_ascii_uppercase()
    });
    let secure = names.filter_map(|name| {
        let protocol = SecurityProtocol::of_listener(&name, InForce::fixed(config))?;
        let is_secure = protocol != SecurityProtocol::Plaintext;
        (is_secure && !is_for_controllers(&name, config)).then_some((name, protocol.name()))
    });
    secure.collect()
}
