//! One address that a list of nodes has in two spellings, such as `localhost` and `127.0.0.1`: a
//! node would take itself for the other, and refuse its own connection.

use std::net::{IpAddr, SocketAddr};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use crate::cli::client::address_of;
use crate::runtime::real::resolve;
use crate::shard::Peer;

/// For all names together. A resolver that is away takes half a minute to say so, and a start must
/// not wait for that.
const RESOLVE_WAIT: Duration = Duration::from_secs(1);

/// Refuses a list in which two nodes are at one address. Names that do not resolve now pass: their
/// machines may come later.
pub fn check(peers: &[Peer]) -> Result<(), String> {
    compare(peers, &look_up(peers))
}

/// The addresses of each node; none if they are not known in time, or its port tells it apart.
fn look_up(peers: &[Peer]) -> Vec<Vec<IpAddr>> {
    let (tell, told) = channel();
    for (place, peer) in peers.iter().enumerate() {
        if peers.iter().filter(|it| it.port == peer.port).count() > 1 {
            let (tell, host) = (tell.clone(), peer.host.clone());
            // The send fails if the name took more than 1 s to resolve; it then counts as unknown.
            thread::spawn(move || drop(tell.send((place, resolve(&host, 0)))));
        }
    }
    drop(tell);
    let begun = Instant::now();
    let mut all = vec![Vec::new(); peers.len()];
    while let Ok((place, found)) = told.recv_timeout(RESOLVE_WAIT.saturating_sub(begun.elapsed())) {
        let found = found.unwrap_or_default();
        all[place] = found.iter().map(|it| it.ip().to_canonical()).collect();
    }
    all
}

/// Only the first address of a name counts, which is the one that is dialled first. Machines may
/// have a later one in common, such as that of Docker's bridge, and find each other all the same.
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
                    "{} is there twice, as {} and as {}: each node needs an address or a port of \
                     its own",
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
    use crate::cli::peers::read;

    /// Each node has the addresses that end with these numbers.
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
