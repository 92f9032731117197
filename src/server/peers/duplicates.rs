//! Detects an address listed under two names, such as `localhost` and `127.0.0.1`. A node would
//! connect to itself as a peer and reject the connection.

use std::net::{IpAddr, SocketAddr};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use thalweg_client::address_of;
use thalweg_runtime::real::resolve;
use thalweg_shard::Peer;

/// Total timeout for resolving all names. An unreachable DNS server could delay startup by 30 s.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Rejects a list in which two nodes share an address. Unresolved names are accepted, since their
/// hosts may appear later.
pub fn check(peers: &[Peer]) -> Result<(), String> {
    compare(peers, &look_up(peers))
}

/// Resolves each peer's host. The result is empty on a timeout, or if the peer's port is unique.
fn look_up(peers: &[Peer]) -> Vec<Vec<IpAddr>> {
    let (sender, receiver) = channel();
    for (index, peer) in peers.iter().enumerate() {
        if peers.iter().filter(|it| it.port == peer.port).count() > 1 {
            let (sender, host) = (sender.clone(), peer.host.clone());
            // The send fails if the name took more than 1 s to resolve; it then counts as unknown.
            thread::spawn(move || drop(sender.send((index, resolve(&host, 0)))));
        }
    }
    drop(sender);
    let started = Instant::now();
    let mut all = vec![Vec::new(); peers.len()];
    while let Ok((index, found)) =
        receiver.recv_timeout(RESOLVE_TIMEOUT.saturating_sub(started.elapsed()))
    {
        let found = found.unwrap_or_default();
        all[index] = found.iter().map(|it| it.ip().to_canonical()).collect();
    }
    all
}

/// Checks each peer's first address, the one dialled first, against the other peers. Hosts may
/// safely share a later address, such as that of Docker's bridge.
fn compare(peers: &[Peer], addresses: &[Vec<IpAddr>]) -> Result<(), String> {
    let leads_to = |one: usize, other: usize| {
        let first = addresses[one].first();
        first.filter(|ip| addresses[other].contains(ip))
    };
    for (later, peer) in peers.iter().enumerate() {
        for (earlier, other) in peers[..later].iter().enumerate() {
            let shared = leads_to(later, earlier).or(leads_to(earlier, later));
            if let Some(ip) = shared.filter(|_| peer.port == other.port) {
                return Err(format!(
                    "{} is listed twice, as {} and as {}: each node needs an address or a port \
                     of its own",
                    SocketAddr::new(*ip, peer.port),
                    address_of(&other.host, other.port),
                    address_of(&peer.host, peer.port)
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::read;

    /// Returns true if `list` is rejected when its hosts resolve to 10.0.0.x for each x in `ends`.
    fn is_refused(list: &str, ends: [&[u8]; 2]) -> bool {
        let address = |end: &u8| IpAddr::from([10, 0, 0, *end]);
        let addresses = ends.map(|ends| ends.iter().map(address).collect());
        compare(&read(list).expect("a list"), &addresses).is_err()
    }

    #[test]
    fn two_names_are_one_node_if_one_leads_to_the_other() {
        assert!(is_refused("a:1,b:1", [&[1], &[1]]));
        assert!(is_refused("a:1,b:1", [&[1, 2], &[2]]));
        assert!(is_refused("a:1,b:1", [&[2], &[1, 2]]));
        assert!(!is_refused("a:1,b:2", [&[1], &[1]]));
        assert!(!is_refused("a:1,b:1", [&[1, 9], &[2, 9]]));
    }

    #[test]
    fn names_that_do_not_resolve_yet_are_allowed() {
        assert!(!is_refused("a:1,b:1", [&[], &[]]));
        assert!(!is_refused("a:1,b:1", [&[1], &[]]));
    }
}
