//! Kafka's controller listener: where a node accepts connections from other nodes. The voters may
//! name another address, such as a published port or a Kubernetes Service.

use thalweg_admin::BrokerConfig;
use thalweg_admin::listener_key::{is_for_controllers, split_listener};
use thalweg_admin::listeners::{LISTENERS, MAP, is_plaintext, read_address};
use thalweg_base::address::HostPort;

use super::topology::{ROLES, has_role};

/// Returns the addresses of the controller listeners in `listeners` or `advertised.listeners`.
pub fn addresses(broker: &BrokerConfig, key: &str) -> Vec<HostPort> {
    let controllers = named(broker, key).filter(|(name, _)| is_for_controllers(name, broker));
    let addresses = controllers.filter_map(|(_, address)| read_address(address).ok());
    addresses.filter(|address| address.port != 0).collect()
}

/// Returns the controller listener to bind, preferring the one on `voter_port`.
pub fn choose(broker: &BrokerConfig, voter_port: u16) -> Option<HostPort> {
    let all = addresses(broker, LISTENERS);
    let same_port = all.iter().find(|address| address.port == voter_port);
    same_port.or(all.first()).cloned()
}

/// True if there is a controller listener, and it and all other listeners are PLAINTEXT. Kafka then
/// authenticates no node, so the operator has already chosen to trust the network.
pub fn is_all_plaintext(broker: &BrokerConfig) -> bool {
    let map = broker.given(MAP);
    let is_plain = |(name, _): (&str, &str)| {
        // Without a map Kafka takes a controller listener for PLAINTEXT, unless it has the name of
        // another protocol.
        let has_default = map.is_none() && is_for_controllers(name, broker);
        is_plaintext(name, map.unwrap_or_default()).unwrap_or(has_default)
    };
    // A separate broker only names the listener of its controllers.
    let is_separate = !has_role(broker.value_of(ROLES).unwrap_or_default(), "controller");
    let names = broker
        .given("controller.listener.names")
        .filter(|_| is_separate);
    let remote = names.and_then(|names| names.split(',').next());
    let has_listener = !addresses(broker, LISTENERS).is_empty()
        || remote.is_some_and(|name| is_plain((name.trim(), "")));
    has_listener && named(broker, LISTENERS).all(is_plain)
}

/// True if `listeners` is set, and has only controller listeners.
pub fn has_no_other(broker: &BrokerConfig) -> bool {
    let mut all = broker.given(LISTENERS).unwrap_or_default().split(',');
    all.all(|one| (split_listener(one.trim()).0).is_some_and(|it| is_for_controllers(it, broker)))
}

/// Returns the name and address of each named listener in `key`.
fn named<'a>(broker: &'a BrokerConfig, key: &str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let all = broker.given(key).unwrap_or_default().split(',');
    let all = all.map(|one| split_listener(one.trim()));
    all.filter_map(|(name, address)| Some((name?, address)))
}
