//! Describes a simulated cluster in the message of a failed test.

use super::Cluster;
use thalweg_base::{NodeId, ShardId};
use thalweg_cluster::ReplicaSet;
use thalweg_shard::testing::Controller;

impl Cluster {
    /// Formats a node's state for the message of a failed test.
    pub fn state(&mut self, node: usize) -> String {
        let Some(machine) = self.net.world(node).machine(ShardId::ZERO) else {
            return format!("node {node} is down");
        };
        let listeners = machine.parts().clients.listeners.state;
        let quorum = machine.parts().controller.and_then(Controller::quorum_ref);
        let quorum = quorum.map(|quorum| {
            (
                quorum.term(),
                quorum.leader(),
                quorum.last(),
                quorum.voters().clone(),
            )
        });
        let links = machine.parts().cluster.map(|nodes| {
            let contacts = nodes.peers.contacts();
            let facts = contacts.map(|(node, it)| (node.0, it.link, it.process, it.has_quorum));
            facts.collect::<Vec<_>>()
        });
        let mut lines = format!("node {node}: {listeners:?}\n  {quorum:?}\n  {links:?}");
        let journal = &machine.parts().replicas.journal;
        let (flushed, staged) = (journal.flushed(), journal.newest_staged());
        let (is_full, is_idle) = (journal.is_full(), journal.is_idle());
        lines += &format!("\n  journal: {flushed:?} of {staged:?}, full {is_full}, idle {is_idle}");
        for shard in self.shards(node) {
            let machine = self.net.world(node).machine(shard);
            let nodes = machine.and_then(|machine| machine.parts().cluster);
            lines += &nodes.map_or_else(String::new, |nodes| nodes.replicator.state());
        }
        lines + &self.metadata_state(node)
    }

    /// Formats a node's members, and its replica sets that have partitions or lack a replica.
    fn metadata_state(&mut self, node: usize) -> String {
        let mut lines = self.metadata_difference(node).unwrap_or_default();
        let Some(metadata) = self.metadata(node) else {
            return lines;
        };
        lines += &format!(
            "\n  version {}, {:?}",
            metadata.version(),
            metadata.roster()
        );
        for (node, _) in metadata.nodes() {
            let member = metadata
                .member(node)
                .map(|it| (it.process, it.state, &it.troubled));
            lines += &format!("\n  {node:?} {member:?}");
        }
        for set in metadata
            .sets()
            .filter(|it| metadata.set_load(it.id) > 0 || !it.has_full_isr())
        {
            let ReplicaSet {
                id,
                nodes,
                leader,
                epoch,
                in_sync,
                eligible,
                version,
                ..
            } = &**set;
            lines += &format!(
                "\n  {id:?} {nodes:?} led by {leader:?} in {epoch:?}, \
                 {in_sync:?} {eligible:?}, {version}"
            );
        }
        lines
    }

    /// Quotes the place at which a node's metadata first differs from that of node 0.
    fn metadata_difference(&mut self, node: usize) -> Option<String> {
        let mut text_of = |node| {
            let mut metadata = self.metadata(node)?.clone();
            metadata.localize(NodeId(0));
            Some(format!("{metadata:?}"))
        };
        let (first, text) = (text_of(0)?, text_of(node)?);
        let at = first.bytes().zip(text.bytes()).position(|(a, b)| a != b)?;
        let quote = text.get(at.saturating_sub(300)..text.len().min(at + 50))?;
        Some(format!("\n  differs from node 0: {quote}"))
    }
}
