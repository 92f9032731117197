//! Wildcard addresses and port conflicts between listeners.

use std::net::{IpAddr, SocketAddr};

use super::HostPort;

impl HostPort {
    /// Returns whether the host is a wildcard (`0.0.0.0`, `::` or empty), which cannot be
    /// advertised.
    pub fn stands_for_all(&self) -> bool {
        let bare = self.host.trim_start_matches('[').trim_end_matches(']');
        bare.is_empty() || bare.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
    }

    /// Returns the host to advertise, or `None` for a wildcard, to which clients cannot connect.
    pub fn concrete_host(&self) -> Option<String> {
        (!self.stands_for_all()).then(|| self.host.clone())
    }

    /// Like `share_a_port`, but without resolving host names. It therefore misses conflicts between
    /// different names for the same address.
    pub fn surely_shares_a_port(&self, other: &Self, ports: usize) -> bool {
        let ips = (self.host.parse::<IpAddr>(), other.host.parse::<IpAddr>());
        let meet = match ips {
            (Ok(one), Ok(other)) => overlap(one, other),
            // A wildcard covers any address that the name resolves to.
            (Ok(ip), Err(_)) | (Err(_), Ok(ip)) => ip.is_unspecified(),
            (Err(_), Err(_)) => self.host.eq_ignore_ascii_case(&other.host),
        };
        meet && port_ranges_overlap(self.port, other.port, ports)
    }
}

/// Returns whether two listeners that each use `ports` consecutive ports conflict. The kernel would
/// not report this, because the broker's cores already share their ports.
pub fn share_a_port(one: &SocketAddr, other: &SocketAddr, ports: usize) -> bool {
    overlap(one.ip(), other.ip()) && port_ranges_overlap(one.port(), other.port(), ports)
}

/// Returns whether a socket bound to `at` also listens on `ip`. `0.0.0.0` covers all IPv4
/// addresses, and `::` covers both families.
pub fn covers(at: IpAddr, ip: IpAddr) -> bool {
    at == ip || at.is_unspecified() && (at.is_ipv6() || ip.is_ipv4())
}

fn overlap(one: IpAddr, other: IpAddr) -> bool {
    covers(one, other) || covers(other, one)
}

/// Returns whether the ranges of `ports` ports that start at `one` and `other` overlap.
fn port_ranges_overlap(one: u16, other: u16, ports: usize) -> bool {
    // Port 0 means any free port.
    usize::from(one.abs_diff(other)) < ports && one != 0 && other != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether two listeners conflict, asserting that both checks agree in both directions.
    fn shared(one: &str, other: &str, ports: usize) -> bool {
        let parse = |text: &str| HostPort::read(text).expect("HOST:PORT");
        let by_name = parse(one).surely_shares_a_port(&parse(other), ports);
        assert_eq!(
            parse(other).surely_shares_a_port(&parse(one), ports),
            by_name,
            "{other} and {one}"
        );
        if let (Ok(one), Ok(other)) = (one.parse(), other.parse()) {
            assert_eq!(share_a_port(&one, &other, ports), by_name, "{one} {other}");
            assert_eq!(share_a_port(&other, &one, ports), by_name, "{other} {one}");
        }
        by_name
    }

    #[test]
    fn a_wildcard_conflicts_with_every_address_of_its_families() {
        assert!(shared("0.0.0.0:1", "10.0.0.1:1", 1));
        assert!(shared("[::]:1", "10.0.0.1:1", 1));
        assert!(shared("[::]:1", "[fd00::5]:1", 1));
        assert!(shared("[::]:1", "0.0.0.0:1", 1));
        assert!(!shared("0.0.0.0:1", "[fd00::5]:1", 1));
        assert!(!shared("10.0.0.2:1", "10.0.0.1:1", 1));
    }

    #[test]
    fn a_host_name_conflicts_with_the_same_name_and_with_wildcards() {
        assert!(shared("Kafka.lan:1", "kafka.LAN:1", 1));
        assert!(shared("kafka.lan:1", "0.0.0.0:1", 1));
        assert!(shared("kafka.lan:1", "[::]:1", 1));
        assert!(!shared("kafka.lan:1", "other.lan:1", 1));
        assert!(!shared("kafka.lan:1", "10.0.0.1:1", 1));
        assert!(shared("[::1]:1", "[0:0:0:0:0:0:0:1]:1", 1));
    }

    #[test]
    fn overlapping_port_ranges_conflict_except_for_port_0() {
        assert!(!shared("10.0.0.1:7", "10.0.0.1:10", 3));
        assert!(shared("10.0.0.1:8", "10.0.0.1:10", 3));
        assert!(!shared("10.0.0.1:0", "10.0.0.1:0", 3));
        assert!(!shared("10.0.0.1:0", "10.0.0.1:1", 3));
    }

    #[test]
    fn a_wildcard_address_is_never_advertised() {
        let at = |host: &str| HostPort {
            host: host.to_owned(),
            port: 1,
        };

        for host in ["0.0.0.0", "::", "[::]", ""] {
            assert!(at(host).stands_for_all(), "{host}");
            assert_eq!(at(host).concrete_host(), None);
        }
        for host in ["kafka.lan", "10.0.0.1", "::1"] {
            assert!(!at(host).stands_for_all(), "{host}");
            assert_eq!(at(host).concrete_host(), Some(host.to_owned()));
        }
    }
}
