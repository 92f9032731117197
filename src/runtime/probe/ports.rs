//! Finds free ports for processes that are about to start.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicUsize, Ordering};

/// The lowest port to try, above those of well-known services.
const FIRST: u16 = 10_000;

/// The distance between the search starts of consecutive process ids.
const STRIDE: usize = 64;

/// Returns `count` free loopback addresses with consecutive ports. They are below the ephemeral
/// range, so no outgoing connection takes one before its listener starts.
pub fn free_ports(count: usize) -> io::Result<Vec<SocketAddr>> {
    /// Number of ports tried so far, so that none is returned twice.
    static SEEN: AtomicUsize = AtomicUsize::new(0);
    let ports = FIRST..first_ephemeral_port().unwrap_or(FIRST);
    let rows = ports.len().saturating_sub(count);
    for _ in 0..rows {
        let seen = SEEN.fetch_add(count, Ordering::Relaxed);
        // The start must not depend on `count`, or two ranges could overlap.
        let skipped = (std::process::id() as usize * STRIDE + seen) % ports.len();
        let row = ports.clone().skip(skipped).take(count);
        if row.len() == count
            && let Ok(found) = addresses(row)
        {
            return Ok(found);
        }
    }
    // Nearly all ports are ephemeral, so let the kernel choose.
    addresses(std::iter::repeat_n(0, count))
}

/// Binds all `ports` at once, so that they are distinct, and returns their addresses.
fn addresses(ports: impl Iterator<Item = u16>) -> io::Result<Vec<SocketAddr>> {
    let held = ports.map(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)));
    let held = held.collect::<io::Result<Vec<_>>>()?;
    held.iter().map(TcpListener::local_addr).collect()
}

/// Returns the start of the ephemeral port range.
fn first_ephemeral_port() -> Option<u16> {
    let range = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok()?;
    range.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ports_are_free_in_a_row_and_never_named_twice() {
        let mut seen = BTreeSet::new();
        for _ in 0..100 {
            let found = free_ports(3).expect("some are free");

            let ports: Vec<u16> = found.iter().map(SocketAddr::port).collect();
            assert_eq!(ports, [ports[0], ports[0] + 1, ports[0] + 2]);
            assert!(ports.iter().all(|port| seen.insert(*port)), "{ports:?}");
            assert_eq!(addresses(ports.into_iter()).expect("they are free"), found);
        }
    }

    #[test]
    fn no_outgoing_connection_can_take_them() {
        let handed_out = first_ephemeral_port().expect("Linux says so");

        let found = free_ports(1).expect("one is free");

        assert!(found[0].port() < handed_out, "{found:?}");
    }

    #[test]
    fn rows_of_any_length_share_no_port() {
        let rows = [3, 2, 1, 4].into_iter().cycle().take(200);
        let named = rows.flat_map(|count| free_ports(count).expect("some are free"));
        let mut named: Vec<SocketAddr> = named.collect();
        let count = named.len();

        named.sort_unstable();
        named.dedup();

        assert_eq!(named.len(), count);
    }
}
