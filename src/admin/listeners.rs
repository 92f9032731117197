//! Parses and validates `listeners` and `advertised.listeners`. Both are lists of
//! `NAME://HOST:PORT`; the name links an advertised address to its listener.

use std::collections::BTreeMap;

use super::broker_config::BrokerConfig;
use super::in_force::InForce;
use super::listener_key::{NAMELESS, is_for_controllers, split_listener};

const PLAINTEXT: &str = "PLAINTEXT";

pub const LISTENERS: &str = "listeners";
pub const ADVERTISED: &str = "advertised.listeners";
pub const MAP: &str = "listener.security.protocol.map";

pub use thalweg_base::address::HostPort;

/// Kafka's `security.protocol`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecurityProtocol {
    Plaintext,
    Ssl,
    SaslPlaintext,
    SaslSsl,
}

/// One listener for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenAt {
    /// The listener name in upper case.
    pub name: String,
    pub at: HostPort,
    /// The advertised address, if different from the address that the client connected to.
    pub advertised: Option<HostPort>,
}

/// An invalid `listeners`, `advertised.listeners` or `listener.security.protocol.map`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenersError {
    /// The name of the invalid config key.
    pub key: &'static str,
    /// The error message, including the suggested fix.
    pub message: String,
    /// Whether this is a syntax error, as opposed to a well-formed but invalid value.
    pub is_syntax: bool,
}

/// One entry of a listener list.
struct Item<'a> {
    /// The listener name in upper case; PLAINTEXT if omitted.
    name: String,
    is_named: bool,
    at: HostPort,
    written: &'a str,
}

impl SecurityProtocol {
    /// Returns the protocol with this name, in any case.
    pub fn of_name(name: &str) -> Option<Self> {
        let all = [
            Self::Plaintext,
            Self::Ssl,
            Self::SaslPlaintext,
            Self::SaslSsl,
        ];
        let is_named = |protocol: &Self| protocol.name().eq_ignore_ascii_case(name);
        all.into_iter().find(is_named)
    }

    /// Returns a listener's protocol: its entry in `listener.security.protocol.map`, or else the
    /// protocol that it is named after.
    pub fn of_listener(name: &str, values: InForce<'_>) -> Option<Self> {
        let map = values.set(MAP).next().map_or("", |(_, text)| text);
        security_of(name, map).and_then(Self::of_name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => PLAINTEXT,
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    pub fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    pub fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

impl std::fmt::Display for SecurityProtocol {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl std::fmt::Display for ListenAt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let HostPort { host, port } = &self.at;
        if host.contains(':') {
            write!(f, "{}://[{host}]:{port}", self.name)
        } else {
            write!(f, "{}://{host}:{port}", self.name)
        }
    }
}

/// Returns the listeners of the static config; at least one.
///
/// # Errors
/// The first error in `listeners` or `advertised.listeners`.
pub fn static_listeners(broker: &BrokerConfig) -> Result<Vec<ListenAt>, ListenersError> {
    let values = InForce::fixed(broker);
    let listeners = listeners(values)?;
    let advertised = match broker.given(ADVERTISED) {
        Some(text) => advertised(text, values, &listeners)?,
        None => Vec::new(),
    };
    let advertised = advertised.into_iter().map(|item| (item.name, item.at));
    Ok(with_advertised(listeners, advertised.collect()))
}

/// Returns the name and protocol of each static client listener, or none if they are invalid.
pub fn static_protocols(broker: &BrokerConfig) -> Vec<(String, SecurityProtocol)> {
    let all = listeners(InForce::fixed(broker)).unwrap_or_default();
    let with_protocol = |item: Item<'_>| {
        let protocol = SecurityProtocol::of_listener(&item.name, InForce::fixed(broker))?;
        Some((item.name, protocol))
    };
    all.into_iter().filter_map(with_protocol).collect()
}

/// Returns whether the static config has an authorizer, or a client listener with TLS or SASL.
pub fn is_secured(broker: &BrokerConfig) -> bool {
    let mut protocols = static_protocols(broker).into_iter();
    broker.has_authorizer() || protocols.any(|(_, it)| it != SecurityProtocol::Plaintext)
}

/// Returns the listeners of the effective config; at least one. As in Kafka 4, advertised addresses
/// are static and are matched to listeners by name.
///
/// # Errors
/// The first error in `listeners`, or a protocol that differs from the static config.
pub fn dynamic_listeners(values: InForce<'_>) -> Result<Vec<ListenAt>, ListenersError> {
    let listeners = listeners(values)?;
    check_static_protocols(&listeners, values)?;
    let at_start = static_listeners(values.fixed)
        .unwrap_or_default()
        .into_iter();
    let advertised = at_start.filter_map(|listener| Some((listener.name, listener.advertised?)));
    Ok(with_advertised(listeners, advertised.collect()))
}

/// Checks that each listener has the protocol that the shards will give it. They look a listener up
/// by name in the static config, and serve any other as PLAINTEXT.
fn check_static_protocols(wanted: &[Item<'_>], values: InForce<'_>) -> Result<(), ListenersError> {
    let at_start = static_protocols(values.fixed);
    let refuse = |what: String| {
        let remedy = "change the configuration file and restart";
        Err(invalid(LISTENERS, format!("{LISTENERS}: {what}; {remedy}")))
    };
    for item in wanted {
        let (protocol, written) = (protocol(item, values, LISTENERS)?, item.written);
        match at_start.iter().find(|(name, _)| *name == item.name) {
            Some((name, fixed)) if *fixed != protocol => {
                return refuse(format!(
                    "{name} is {fixed} and cannot become {protocol} while the broker runs"
                ));
            }
            None if protocol != SecurityProtocol::Plaintext => {
                return refuse(format!(
                    "{written} needs {protocol}, but only {PLAINTEXT} listeners can be added \
                     while the broker runs"
                ));
            }
            Some(_) | None => {}
        }
    }
    // A list that was stored before the broker was secured must not reopen its old listeners.
    let mut secure = at_start.iter().take(1);
    let secure = secure.find(|(_, protocol)| *protocol != SecurityProtocol::Plaintext);
    match secure.filter(|(name, _)| wanted.iter().all(|item| item.name != *name)) {
        Some((name, _)) => refuse(format!(
            "{name} is the broker's first static listener and must stay in the list"
        )),
        None => Ok(()),
    }
}

fn with_advertised(
    listeners: Vec<Item<'_>>,
    mut advertised: BTreeMap<String, HostPort>,
) -> Vec<ListenAt> {
    let with_advertised = listeners.into_iter().map(|listener| ListenAt {
        advertised: advertised.remove(&listener.name),
        name: listener.name,
        at: listener.at,
    });
    with_advertised.collect()
}

fn listeners(values: InForce<'_>) -> Result<Vec<Item<'_>>, ListenersError> {
    let text = values.value_of(LISTENERS).unwrap_or_default();
    let found = items(text, values.fixed, LISTENERS)?;
    for item in &found {
        protocol(item, values, LISTENERS)?;
    }
    Ok(found)
}

/// Parses and validates the advertised addresses, naming each after its listener.
fn advertised<'a>(
    text: &'a str,
    values: InForce<'_>,
    listeners: &[Item<'_>],
) -> Result<Vec<Item<'a>>, ListenersError> {
    let mut advertised = items(text, values.fixed, ADVERTISED)?;
    if let ([one], [listener]) = (&mut advertised[..], listeners)
        && !(one.is_named && listener.is_named)
    {
        let served = protocol(listener, values, LISTENERS)?;
        if one.is_named && protocol(one, values, ADVERTISED)? != served {
            let (name, written) = (&one.name, listener.written);
            let message = format!(
                "{ADVERTISED}: {} does not match the listener {written}, which is {served}; write \
                 that as {name}://{written}",
                one.written
            );
            return Err(invalid(ADVERTISED, message));
        }
        one.name.clone_from(&listener.name);
    }
    let names: Vec<_> = listeners.iter().map(|one| one.name.as_str()).collect();
    let names = names.join(" and ");
    for one in &advertised {
        // Kafka also rejects `0.0.0.0` at startup.
        let what = if one.at.concrete_host().is_none() {
            "is not an address that clients can connect to; name one, or leave it out to advertise \
             the address that each client connected to"
                .to_owned()
        } else if !one.is_named && listeners.len() > 1 {
            format!("needs a name, NAME://HOST:PORT; the listeners are {names}")
        } else if !listeners.iter().any(|listener| listener.name == one.name) {
            format!("names an unknown listener: {LISTENERS} has {names}")
        } else {
            continue;
        };
        return Err(invalid(
            ADVERTISED,
            format!("{ADVERTISED}: {} {what}", one.written),
        ));
    }
    Ok(advertised)
}

/// Parses a list of `HOST:PORT` or `NAME://HOST:PORT` with unique names. Skips the listeners in
/// `controller.listener.names`.
fn items<'a>(
    text: &'a str,
    broker: &BrokerConfig,
    key: &'static str,
) -> Result<Vec<Item<'a>>, ListenersError> {
    let mut found: Vec<Item<'_>> = Vec::new();
    for written in text.split(',').map(str::trim).filter(|one| !one.is_empty()) {
        let (name, address) = split_listener(written);
        let is_named = name.is_some();
        let name = name.unwrap_or(NAMELESS).to_ascii_uppercase();
        if is_for_controllers(&name, broker) {
            continue;
        }
        if found.iter().any(|other| other.name == name) {
            return Err(invalid(
                key,
                format!(
                    "{key}={text} has two listeners {name}; give each a name, NAME://HOST:PORT, \
                     and add the new one to {MAP} as NAME:{PLAINTEXT}"
                ),
            ));
        }
        let at = read_address(address).map_err(|what| ListenersError {
            key,
            message: format!("{key} {address}: {what}; write it as HOST:PORT"),
            is_syntax: true,
        })?;
        found.push(Item {
            name,
            is_named,
            at,
            written,
        });
    }
    if found.is_empty() {
        let message = format!("{key}={text} names no listener for clients");
        return Err(invalid(key, message));
    }
    Ok(found)
}

/// Parses a listener address. As in Kafka, `:PORT` means all interfaces.
///
/// # Errors
/// A description of the syntax error.
pub fn read_address(address: &str) -> Result<HostPort, &'static str> {
    if address.starts_with(':') {
        HostPort::read(&format!("0.0.0.0{address}"))
    } else {
        HostPort::read(address)
    }
}

/// Returns whether a listener is PLAINTEXT, according to `listener.security.protocol.map` or else
/// its name. Returns `None` if neither gives a protocol.
pub fn is_plaintext(name: &str, map: &str) -> Option<bool> {
    security_of(name, map).map(|security| security.eq_ignore_ascii_case(PLAINTEXT))
}

fn security_of<'a>(name: &'a str, map: &'a str) -> Option<&'a str> {
    let mut pairs = pairs_of(map).filter_map(|pair| pair.ok());
    let mapped = pairs.find(|(from, _)| from.eq_ignore_ascii_case(name));
    mapped
        .map(|(_, to)| to)
        .or(is_security(name).then_some(name))
}

fn protocol(
    item: &Item<'_>,
    values: InForce<'_>,
    key: &'static str,
) -> Result<SecurityProtocol, ListenersError> {
    let Item { name, written, .. } = item;
    SecurityProtocol::of_listener(name, values).ok_or_else(|| {
        let message = format!(
            "{key}: {written} has no known security protocol; add {name}:{PLAINTEXT} to {MAP}, or \
             SSL, SASL_PLAINTEXT or SASL_SSL in its place"
        );
        invalid(key, message)
    })
}

/// Parses the pairs of `listener.security.protocol.map`, yielding `Err` for a malformed entry.
fn pairs_of(map: &str) -> impl Iterator<Item = Result<(&str, &str), &str>> {
    let items = map.split(',').map(str::trim);
    let items = items.filter(|item| !item.is_empty());
    items.map(|item| {
        let (from, to) = item.split_once(':').ok_or(item)?;
        Ok((from.trim(), to.trim()))
    })
}

fn is_security(name: &str) -> bool {
    SecurityProtocol::of_name(name).is_some()
}

fn invalid(key: &'static str, message: String) -> ListenersError {
    ListenersError {
        key,
        message,
        is_syntax: false,
    }
}

/// Returns whether `listeners` or the security protocol map differs between the two configs.
pub fn listeners_differ(before: InForce<'_>, after: InForce<'_>) -> bool {
    [LISTENERS, MAP]
        .iter()
        .any(|key| before.value_of(key) != after.value_of(key))
}

/// Validates a dynamic listener change. Each listener uses `ports` consecutive ports.
///
/// The first static listener cannot change, like `inter.broker.listener.name` in Kafka, so that
/// administrators cannot lock themselves out.
///
/// # Errors
/// The problem and the suggested fix.
pub fn check_change(
    before: InForce<'_>,
    after: InForce<'_>,
    ports: usize,
) -> Result<(), ListenersError> {
    let map = after.set(MAP).next().map_or("", |(_, text)| text);
    for pair in pairs_of(map) {
        let what = match pair {
            Ok((from, to)) if !from.is_empty() && is_security(to) => continue,
            Ok((from, to)) => format!("{from}:{to}"),
            Err(other) => other.to_owned(),
        };
        let message = format!("{MAP}: {what} is not a pair NAME:{PLAINTEXT}");
        return Err(invalid(MAP, message));
    }
    let wanted = dynamic_listeners(after)?;
    let refuse = |message: String| Err(invalid(LISTENERS, message));
    let is_in = |all: &[ListenAt], one: &ListenAt| {
        let mut all = all.iter();
        all.any(|other| other.name == one.name && other.at == one.at)
    };
    let at_start = static_listeners(after.fixed).unwrap_or_default();
    if let Some(first) = at_start.first().filter(|first| !is_in(&wanted, first)) {
        return refuse(format!(
            "{LISTENERS}: {first} is the broker's first static listener and cannot be changed \
             while it runs; keep it in the list, or change the configuration file and restart"
        ));
    }
    // Parsing can fail if the config file has changed since. The open listeners are then unknown.
    let open = dynamic_listeners(before).unwrap_or_default();
    for (index, one) in wanted.iter().enumerate() {
        if usize::from(one.at.port) + ports > usize::from(u16::MAX) + 1 {
            return refuse(format!(
                "{LISTENERS}: {one}: listener.layout=ports takes {ports} ports in a row, one per \
                 shard, and the highest port is 65535"
            ));
        }
        let share = |other: &&ListenAt| one.at.surely_shares_a_port(&other.at, ports);
        if let Some(other) = wanted[..index].iter().find(share) {
            let row = match ports {
                1 => String::new(),
                _ => format!(" (listener.layout=ports takes {ports} in a row, one per shard)"),
            };
            return refuse(format!(
                "{LISTENERS}: {other} and {one} share a port{row}; each listener needs its own"
            ));
        }
        let mut removed = open.iter().filter(|other| !is_in(&wanted, other));
        if let Some(other) = removed.find(share).filter(|_| !is_in(&open, one)) {
            return refuse(format!(
                "{LISTENERS}: {other} uses the port of {one}; remove it first, and add {} in a \
                 second change",
                one.name
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
