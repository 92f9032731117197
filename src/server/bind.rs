//! Binds the client listeners and derives their advertised addresses.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::Path;

use thalweg_admin::{ListenAt, share_a_port};
use thalweg_base::address::HostPort;
use thalweg_base::failure::Failure;
use thalweg_runtime::real::{BindError, Listeners, warn_of_absent};
use thalweg_runtime::{ListenerId, probe};
use thalweg_shard::{Addresses, Layout, Listener};

use crate::peers::PeerList;
use crate::settings::Settings;
use crate::sockets::{bind_error_message, unavailable, with_retry};

/// Binds all listeners for `cores` cores or, if each shard has its own ports, for `shards` shards.
/// Returns the sockets and the advertised addresses.
pub fn bind(
    settings: &Settings,
    cores: usize,
    shards: usize,
) -> Result<(Listeners, Addresses), Failure> {
    let is_by_shard = settings.layout == Layout::Ports;
    let ports = if is_by_shard { shards } else { 1 };
    // Errors name the flag for a single listener, and the config key for several.
    let (key, advertised_key) = match settings.listeners.len() {
        1 => ("--listen", "--advertise"),
        _ => ("listeners", "advertised.listeners"),
    };
    let mut resolved: Vec<Vec<SocketAddr>> = Vec::new();
    for listener in &settings.listeners {
        check_range(&listener.at, key, ports)?;
        if let Some(advertised) = &listener.advertised {
            check_range(advertised, advertised_key, ports)?;
        }
        check_advertised_disjoint(listener, &settings.listeners, ports)?;
        let addresses = listener.at.resolve_own(key)?;
        check_disjoint(&addresses, resolved.iter().flatten(), ports)?;
        resolved.push(addresses);
    }
    let (mut bound, mut advertised): (Vec<Listeners>, _) = (Vec::new(), Vec::new());
    let numbers = (0..).map(ListenerId);
    for ((listener, addresses), id) in settings.listeners.iter().zip(&resolved).zip(numbers) {
        let bind = |addresses: &[SocketAddr]| match is_by_shard {
            true => Listeners::bind_each(addresses, shards),
            false => Listeners::bind(addresses, cores),
        };
        let sockets = with_retry(|| match has_ipv6_listener(listener, &resolved, ports) {
            true => bind(addresses),
            false => Listeners::dual_stack(addresses, bind),
        });
        let sockets = sockets.map_err(|error| match is_by_shard {
            true => port_range_failure(&listener.at, key, shards, &error),
            false => unavailable(&error, key),
        })?;
        warn_of_absent(&listener.at.host, addresses, sockets.addresses());
        // An ephemeral port may collide with another listener's ports.
        let others = bound.iter().flat_map(Listeners::addresses);
        check_disjoint(sockets.addresses(), others, ports)?;
        advertised.push(Listener::new(id, listener, sockets.addresses()));
        bound.push(sockets);
    }
    if bound.is_empty() {
        // A separate controller has no socket for clients.
        bound.push(Listeners::none(cores));
    }
    let addresses = Addresses {
        listeners: advertised,
        ports: u16::try_from(ports).unwrap_or(u16::MAX),
        gateways: gateways(),
    };
    Ok((Listeners::join(bound), addresses))
}

/// Returns whether any listener has an IPv6 address on a port of `listener` (KIP-797). The wildcard
/// `0.0.0.0` then leaves IPv6 to that one.
fn has_ipv6_listener(listener: &ListenAt, all: &[Vec<SocketAddr>], ports: usize) -> bool {
    let wildcard = SocketAddr::from((Ipv6Addr::UNSPECIFIED, listener.at.port));
    let mut all = all.iter().flatten();
    all.any(|it| it.is_ipv6() && share_a_port(it, &wildcard, ports))
}

/// Checks that clients, peers and metrics use distinct ports. The kernel lets a process bind a port
/// twice and fails only in `listen`, too late to report which two collided.
pub(crate) fn check_port_conflicts(
    settings: &Settings,
    clients: &Addresses,
) -> Result<(), Failure> {
    let clash = |port: u16, one: &str, other: &str| {
        Err(Failure::unavailable(format!(
            "port {port} is given twice, for {one} and for {other}; each needs its own: choose \
             another for one of them"
        )))
    };
    let for_clients = match clients.listeners.len() {
        1 => "clients (--listen)",
        _ => "clients (listeners)",
    };
    let (for_peers, for_metrics) = ("other nodes (--peers)", "metrics (--metrics)");
    let taken = client_addresses(clients);
    let peers = settings.peers.as_ref().map(PeerList::listen_address);
    // Even on different addresses: a shard distinguishes peers from clients by port alone.
    if let Some(local) = &peers
        && taken.iter().any(|it| it.port() == local.port)
    {
        return clash(local.port, for_clients, for_peers);
    }
    // Resolution errors are reported later, when the address is bound.
    let resolved = |at: &HostPort| at.resolve().unwrap_or_default();
    let Some(metrics) = settings.metrics.iter().flat_map(resolved).next() else {
        return Ok(());
    };
    let peers: Vec<SocketAddr> = peers.iter().flat_map(resolved).collect();
    for (addresses, other) in [(taken, for_clients), (peers, for_peers)] {
        if addresses.iter().any(|it| share_a_port(it, &metrics, 1)) {
            return clash(metrics.port(), other, for_metrics);
        }
    }
    Ok(())
}

/// Returns every address that is bound for clients.
pub(crate) fn client_addresses(clients: &Addresses) -> Vec<SocketAddr> {
    let mut addresses = Vec::new();
    for listener in &clients.listeners {
        for port in (listener.port..=u16::MAX).take(clients.ports.into()) {
            addresses.extend(listener.bound.iter().map(|ip| SocketAddr::new(*ip, port)));
        }
    }
    addresses
}

/// Checks that no two listeners share a port on the same address.
fn check_disjoint<'a>(
    addresses: &[SocketAddr],
    others: impl Iterator<Item = &'a SocketAddr> + Clone,
    ports: usize,
) -> Result<(), Failure> {
    for one in addresses {
        if let Some(other) = others.clone().find(|other| share_a_port(one, other, ports)) {
            return Err(Failure::config(format!(
                "listeners: {one} and {other} share a port{}; each listener needs its own",
                match ports {
                    1 => String::new(),
                    _ => format!(" (listener.layout=ports takes {ports} in a row, one per shard)"),
                }
            )));
        }
    }
    Ok(())
}

/// Checks that the advertised port range of `listener` overlaps no other listener's.
fn check_advertised_disjoint(
    listener: &ListenAt,
    all: &[ListenAt],
    ports: usize,
) -> Result<(), Failure> {
    let Some(advertised) = &listener.advertised else {
        return Ok(());
    };
    let others = all.iter().filter(|other| other.name != listener.name);
    let mut others = others.filter_map(|other| other.advertised.as_ref());
    let overlaps = |other: &&HostPort| {
        let distance = usize::from(other.port.abs_diff(advertised.port));
        other.host == advertised.host && distance > 0 && distance < ports
    };
    match others.find(overlaps) {
        None => Ok(()),
        Some(other) => Err(Failure::config(format!(
            "advertised.listeners: {}:{} and {}:{} are too close: listener.layout=ports \
             advertises {ports} consecutive ports for each, one per shard",
            advertised.host, advertised.port, other.host, other.port
        ))),
    }
}

/// Returns the container's gateways, the source addresses of connections through a port published
/// by Docker or Podman. Empty in a Kubernetes pod, where ports are not published that way and
/// processes on the pod's host also connect from the gateway.
fn gateways() -> Vec<IpAddr> {
    if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
        return Vec::new();
    }
    probe::container_gateways(Path::new("/"))
}

/// Lists every address in the ranges of `ports` consecutive ports starting at `firsts`.
pub fn all(firsts: impl Iterator<Item = SocketAddr>, ports: u16) -> Vec<String> {
    let all = firsts.flat_map(|first| {
        let (ip, first) = (first.ip(), first.port());
        let ports = (first..).take(usize::from(ports));
        ports.map(move |port| SocketAddr::new(ip, port).to_string())
    });
    all.collect()
}

/// Formats each bound address, with a port range if it has several ports.
pub fn shown(bound: &Listeners) -> Vec<String> {
    let more = bound.ports() - 1;
    let shown = bound.addresses().iter().map(|first| match more {
        0 => first.to_string(),
        _ => format!("{first}-{}", usize::from(first.port()) + more),
    });
    shown.collect()
}

pub(crate) fn warn_if_no_secret(peers: Option<&PeerList>) {
    for warning in peers.into_iter().flat_map(PeerList::secret_warnings) {
        thalweg_base::warn!("{warning}");
    }
}

/// Checks that the last shard's port does not exceed 65535.
fn check_range(at: &HostPort, flag: &str, shards: usize) -> Result<(), Failure> {
    let last = usize::from(at.port) + shards.saturating_sub(1);
    if last <= usize::from(u16::MAX) {
        return Ok(());
    }
    let highest = usize::from(u16::MAX) + 1 - shards.min(usize::from(u16::MAX));
    Err(Failure::config(format!(
        "{flag} {}:{}: listener.layout=ports gives each of {shards} shards a port, up to {last}, \
         and the highest port is 65535; choose {highest} or a lower one",
        at.host, at.port
    )))
}

fn port_range_failure(at: &HostPort, key: &str, shards: usize, error: &BindError) -> Failure {
    if at.port == 0 && error.is_taken() {
        return Failure::unavailable(format!(
            "found no {shards} free ports in a row at {} for listener.layout=ports; name the \
             first of them with {key}",
            error.address.ip()
        ));
    }
    let advice = format!(
        "another first port (listener.layout=ports takes {shards} in a row, one per shard)"
    );
    Failure::unavailable(bind_error_message(error, key, &advice))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::flags::tests::options;

    #[test]
    fn a_missing_peer_secret_is_logged_as_one_warning() {
        let keys = [
            ("node.id", "1"),
            ("controller.quorum.voters", "1@kafka-1:9093,2@kafka-2:9095"),
            ("controller.listener.names", "CONTROLLER"),
            ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
        ];

        let lines = thalweg_runtime::sim::logged(|| {
            let settings = Settings::resolve(&options(&[], &keys)).expect("settings");
            warn_if_no_secret(settings.peers.as_ref());
        });

        assert!(
            matches!(&lines[..], [line] if line.contains("WARN")),
            "{lines:?}"
        );
    }
}
