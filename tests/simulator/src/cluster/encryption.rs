//! Configures and inspects encrypted peer links.

use super::{ClientSocket, Cluster, NODES};
use crate::broker::security::with_sessions_of;
use thalweg_base::{ShardId, Span};
use thalweg_cluster::MetadataVersion;
use thalweg_runtime::TlsProfile;
use thalweg_runtime::sim::SimulatedTls;
use thalweg_shard::testing::{Hello, Purpose};
use thalweg_shard::{PeerTls, SecurityConfig};

impl Cluster {
    /// Returns the security settings of a new process of `node`.
    pub(super) fn security_of(&self, node: usize) -> SecurityConfig {
        let peer_tls = self.encrypting.contains(&node).then(|| PeerTls {
            accept: TlsProfile::simulated(),
            dial: TlsProfile::simulated(),
        });
        let session_ms = self.logins.as_ref().map_or(0, |it| it.session_ms);
        let authenticates = self.authenticates && !self.omits_keys;
        let mut of_clients = authenticates.then(|| with_sessions_of(session_ms));
        if let Some((security, logins)) = of_clients.as_mut().zip(self.logins.as_ref()) {
            security.authorizer.clone_from(&logins.authorizer);
        }
        SecurityConfig {
            peer_tls,
            ..of_clients.unwrap_or_default()
        }
    }

    /// Boots `booted` of three nodes that all encrypt.
    pub fn encrypted(seed: u64, shards: u16, booted: &[usize]) -> Self {
        let mut cluster = Self::down(seed, shards);
        cluster.encrypting = (0..NODES).collect();
        booted.iter().for_each(|node| cluster.boot(*node));
        cluster.advance(Span::millis(300));
        cluster
    }

    /// Returns the number of a node's links, over all its shards.
    pub fn links(&mut self, node: usize) -> usize {
        let shards = self.shards(node);
        let world = self.net.world(node);
        let of_shard = |shard: ShardId| {
            let nodes = world.machine(shard).and_then(|it| it.parts().cluster);
            let contacts = nodes.expect("it is up").peers.contacts();
            contacts.filter(|(_, it)| it.link.is_some()).count()
        };
        shards.into_iter().map(of_shard).sum()
    }

    pub fn tls_handshakes(&mut self, node: usize) -> u64 {
        self.net.world(node).tally.count("connection: secured")
    }

    /// Greets node 1 with `hello`. Returns the connection and the node's hello.
    pub fn greet(&mut self, hello: &Hello, presented: SimulatedTls) -> (ClientSocket, Hello) {
        let end = self.connect_as_peer(1);
        self.net.world(1).present_tls(end.1, presented);
        let mut frame = hello.encode();
        Purpose::Link.append_to(&mut frame);
        frame.extend(MetadataVersion::LATEST.level().to_le_bytes());
        self.send_frame(end, &frame);
        (end, self.receive_hello(end).0)
    }
}
