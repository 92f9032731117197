//! Node ids and peer addresses of a local cluster.

use std::io;
use std::net::SocketAddr;

use thalweg_runtime::probe::free_ports;

/// A node's id and the peer addresses of its cluster.
#[derive(Clone, Debug)]
pub struct Membership {
    pub node: u32,
    pub addresses: Vec<SocketAddr>,
    /// The node id of the first address; the others are consecutive.
    first: u32,
}

impl Membership {
    /// Returns the memberships for a cluster of `nodes` nodes on free local ports.
    pub fn cluster(nodes: u16) -> io::Result<Vec<Self>> {
        let addresses = free_ports(nodes.into())?;
        let membership = |node| Self {
            node,
            addresses: addresses.clone(),
            first: 1,
        };
        Ok((1..=u32::from(nodes)).map(membership).collect())
    }

    /// Returns the membership of a single-node cluster.
    pub fn standalone(node: u32) -> io::Result<Self> {
        Ok(Self {
            node,
            addresses: free_ports(1)?,
            first: node,
        })
    }

    pub fn local_address(&self) -> SocketAddr {
        self.addresses[(self.node - self.first) as usize]
    }

    /// Formats the addresses for Thalweg's `--peers`.
    pub fn peers(&self) -> String {
        let all: Vec<String> = self.addresses.iter().map(SocketAddr::to_string).collect();
        all.join(",")
    }

    /// Formats the addresses for Kafka's `controller.quorum.voters`.
    pub fn voters(&self) -> String {
        let voter = |(node, address): (u32, &SocketAddr)| format!("{node}@{address}");
        let all: Vec<String> = (self.first..).zip(&self.addresses).map(voter).collect();
        all.join(",")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn all_nodes_share_one_peer_list_and_have_distinct_addresses() {
        let cluster = Membership::cluster(3).unwrap();

        let addresses: BTreeSet<SocketAddr> =
            cluster.iter().map(Membership::local_address).collect();
        assert_eq!(addresses.len(), 3);
        assert!(cluster.iter().all(|it| it.voters() == cluster[0].voters()));
        assert_eq!(
            cluster[2].peers().split(',').nth(1),
            Some(&*cluster[1].local_address().to_string())
        );
        let standalone = Membership::standalone(7).unwrap();
        assert_eq!(
            standalone.voters(),
            format!("7@{}", standalone.local_address())
        );
    }
}
