//! Advertised addresses: the host and port that a client is told to connect to. Decided once per
//! connection.

use std::net::{IpAddr, SocketAddr};

use thalweg_admin::{HostPort, ListenAt};
use thalweg_cluster::ListenerAddress;
use thalweg_runtime::ListenerId;
use thalweg_wire::StrBytes;

/// A host and a port, as clients see them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub host: StrBytes,
    pub port: u16,
}

impl Endpoint {
    pub fn new(host: &str, port: u16) -> Self {
        Self {
            host: StrBytes::from_string(host.to_owned()),
            port,
        }
    }
}

/// A bound listener with its configured and advertised addresses.
#[derive(Clone, Debug)]
pub struct Listener {
    pub id: ListenerId,
    /// The listener's name in `listeners`.
    pub name: String,
    /// The address in `advertised.listeners`, which overrides every other rule.
    pub advertised: Option<Endpoint>,
    /// The address in `listeners`. The host may be a name, an IP address or a wildcard (`0.0.0.0`,
    /// `::`); port 0 means any port.
    pub at: HostPort,
    /// The port that was bound; the first one if each shard has its own.
    pub port: u16,
    /// The addresses that were bound.
    pub bound: Vec<IpAddr>,
}

/// All listeners of the broker.
#[derive(Clone, Debug)]
pub struct Addresses {
    /// The client listeners. Only a separate controller has none.
    pub listeners: Vec<Listener>,
    /// Consecutive ports of each listener: one, or one per shard (`listener.layout=ports`).
    pub ports: u16,
    /// Addresses of container gateways: a connection from one came through a published port.
    pub gateways: Vec<IpAddr>,
}

impl Addresses {
    /// Creates a single listener that advertises its own host and port.
    pub fn of_one(host: &str, port: u16) -> Self {
        let host = host.to_owned();
        let listener = Listener {
            id: ListenerId(0),
            name: "PLAINTEXT".to_owned(),
            advertised: None,
            at: HostPort { host, port },
            port,
            bound: Vec::new(),
        };
        Self {
            listeners: vec![listener],
            ports: 1,
            gateways: Vec::new(),
        }
    }

    /// Returns the advertised address for a connection. It depends on the listener, because
    /// internal clients often cannot reach the external address.
    pub fn endpoint(&self, listener: &Listener, peer: SocketAddr, local: SocketAddr) -> Endpoint {
        if let Some(advertised) = &listener.advertised {
            return advertised.clone();
        }
        if !listener.at.stands_for_all() {
            return Endpoint::new(&listener.at.host, listener.port);
        }
        if self.gateways.contains(&peer.ip().to_canonical()) {
            return Endpoint::new("localhost", listener.port);
        }
        Endpoint::new(&local.ip().to_canonical().to_string(), listener.port)
    }

    /// Finds the listener for a connection's local address, or `None` if it was removed. Listeners
    /// on different addresses may share a port.
    pub fn accepted_by(&self, local: SocketAddr) -> Option<&Listener> {
        let has_port = |listener: &&Listener| {
            let number = local.port().checked_sub(listener.port);
            number.is_some_and(|number| number < self.ports)
        };
        let ip = local.ip().to_canonical();
        let mut at_port = self.listeners.iter().filter(has_port);
        let exact = at_port
            .clone()
            .find(|listener| listener.bound.contains(&ip));
        let all = at_port
            .clone()
            .find(|listener| listener.bound.iter().any(IpAddr::is_unspecified));
        exact.or(all).or_else(|| at_port.next())
    }

    /// Returns the listener with this id, or `None` if it was removed.
    pub fn listener(&self, id: ListenerId) -> Option<&Listener> {
        self.listeners.iter().find(|listener| listener.id == id)
    }
}

impl Listener {
    /// Creates a listener from its config and its bound addresses.
    pub fn new(id: ListenerId, wanted: &ListenAt, bound: &[SocketAddr]) -> Self {
        let port = bound.first().map_or(wanted.at.port, SocketAddr::port);
        let advertised = wanted.advertised.as_ref().map(|endpoint| {
            // As in Kafka, port 0 stands for the bound one.
            let port = if endpoint.port == 0 {
                port
            } else {
                endpoint.port
            };
            Endpoint::new(&endpoint.host, port)
        });
        Self {
            id,
            name: wanted.name.clone(),
            advertised,
            at: wanted.at.clone(),
            port,
            bound: bound.iter().map(SocketAddr::ip).collect(),
        }
    }

    /// Returns the address that other nodes advertise for this listener. A wildcard is replaced by
    /// `peer_host`, this node's host in the peer list.
    pub fn registration(&self, peer_host: &str) -> ListenerAddress {
        let (host, port) = match (&self.advertised, self.at.concrete_host()) {
            (Some(advertised), _) => (advertised.host.to_string(), advertised.port),
            (None, host) => (host.unwrap_or_else(|| peer_host.to_owned()), self.port),
        };
        let name = self.name.clone();
        ListenerAddress { name, host, port }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(host: &str) -> Addresses {
        let mut addresses = Addresses::of_one(host, 9092);
        addresses.gateways = vec!["172.17.0.1".parse().unwrap()];
        addresses
    }

    fn advertised_to(addresses: &Addresses, peer: &str, local: &str) -> String {
        let local = local.parse().unwrap();
        let listener = addresses
            .accepted_by(local)
            .expect("a listener has the port");
        let endpoint = addresses.endpoint(listener, peer.parse().unwrap(), local);
        format!("{} {}", endpoint.host, endpoint.port)
    }

    #[test]
    fn the_first_rule_that_applies_decides_the_address() {
        let mut all = at("0.0.0.0");
        let (peer, local) = ("10.0.0.9:5000", "10.0.0.1:9092");

        assert_eq!(
            advertised_to(&at("kafka.lan"), peer, local),
            "kafka.lan 9092"
        );
        assert_eq!(advertised_to(&all, peer, local), "10.0.0.1 9092");
        assert_eq!(advertised_to(&all, "172.17.0.1:5", local), "localhost 9092");
        assert_eq!(
            advertised_to(&at("[::]"), "[::ffff:10.0.0.9]:1", "[::ffff:10.0.0.1]:9092"),
            "10.0.0.1 9092"
        );

        all.listeners[0].advertised = Some(Endpoint::new("public", 1));
        assert_eq!(advertised_to(&all, peer, local), "public 1");
    }

    #[test]
    fn each_listener_advertises_its_own_address() {
        let peer = "10.0.0.9:5000";
        let mut both = at("0.0.0.0");
        both.ports = 4;
        let mut add = |host: &str, port: u16, bound: &[&str], endpoint: Option<Endpoint>| {
            let (host, id) = (host.to_owned(), ListenerId(both.listeners.len() as u32));
            both.listeners.push(Listener {
                id,
                name: host.to_uppercase(),
                advertised: endpoint,
                at: HostPort { host, port },
                port,
                bound: bound.iter().map(|ip| ip.parse().unwrap()).collect(),
            });
        };
        add("0.0.0.0", 19_092, &[], Some(Endpoint::new("broker", 1)));
        add("inner", 7_000, &["10.0.0.1"], None);
        add("outer", 7_000, &["10.0.0.2", "::2"], None);
        add("six", 5_000, &["fd00::5"], None);
        add("0.0.0.0", 5_000, &["0.0.0.0"], None);
        add("::", 6_000, &["::"], Some(Endpoint::new("any", 2)));
        add("four", 6_000, &["10.0.0.1"], None);

        let check = |local| advertised_to(&both, peer, local);

        assert_eq!(check("10.0.0.1:9092"), "10.0.0.1 9092");
        assert_eq!(check("10.0.0.1:9095"), "10.0.0.1 9092");
        assert_eq!(check("10.0.0.1:19092"), "broker 1");
        assert_eq!(check("10.0.0.1:19095"), "broker 1");
        assert_eq!(check("10.0.0.1:7003"), "inner 7000");
        assert_eq!(check("[::ffff:10.0.0.2]:7000"), "outer 7000");
        assert_eq!(check("[::2]:7000"), "outer 7000");
        assert_eq!(check("10.0.0.1:5000"), "10.0.0.1 5000");
        assert_eq!(check("[fd00::5]:5001"), "six 5000");
        assert_eq!(check("10.0.0.1:6000"), "four 6000");
        assert_eq!(check("10.0.0.2:6000"), "any 2");
        let gone = both.accepted_by("10.0.0.1:8000".parse().unwrap());
        assert!(gone.is_none(), "{gone:?}");
    }
}
