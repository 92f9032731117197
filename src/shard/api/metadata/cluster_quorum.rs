//! DescribeQuorum in a cluster: the leader, the voters, and the last contact with each node. Unlike
//! in Kafka, every node responds from its local view, so the request works without a leader. Peers
//! report their progress five times a second.

use crate::machine::Shard;
use thalweg_base::NodeId;
use thalweg_cluster::Metadata;
use thalweg_runtime::ConnectionId;
use thalweg_wire::StrBytes;
use thalweg_wire::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState,
};

const UNKNOWN: i64 = -1;

impl Shard {
    /// Describes the quorum. `has_times` is true if the API version has timestamp fields.
    pub(super) fn describe_cluster_quorum(&self, has_times: bool) -> PartitionData {
        let quorum = &self.metadata.quorum;
        let members = quorum.voters.iter().chain(&quorum.learners);
        let newest = members.map(|node| self.log_end_of(*node)).max();
        let newest = newest.unwrap_or(UNKNOWN);
        let state = |node: &NodeId| {
            // The leader is at least as far as any follower, even if it has not reported that yet.
            let reached = if quorum.leader == Some(*node) {
                newest
            } else {
                self.log_end_of(*node)
            };
            let mut state = ReplicaState::default()
                .with_replica_id(node.broker_id().into())
                .with_log_end_offset(reached);
            if has_times {
                state.last_fetch_timestamp = self.last_contact_ms(*node);
                state.last_caught_up_timestamp = if reached == newest {
                    state.last_fetch_timestamp
                } else {
                    UNKNOWN
                };
            }
            state
        };
        let end = self.metadata.known().map_or(0, Metadata::version) as i64;
        PartitionData::default()
            .with_leader_id(quorum.leader.map_or(-1, NodeId::broker_id).into())
            .with_leader_epoch(i32::try_from(quorum.term).unwrap_or(i32::MAX))
            .with_high_watermark(end)
            .with_current_voters(quorum.voters.iter().map(state).collect())
            .with_observers(quorum.learners.iter().map(state).collect())
    }

    /// Returns the last known version of a node's metadata, or -1.
    fn log_end_of(&self, node: NodeId) -> i64 {
        if node == self.config.node {
            return self.metadata.known().map_or(0, Metadata::version) as i64;
        }
        let contact = self.nodes.as_ref().and_then(|it| it.peers.contact(node));
        let reported = contact.filter(|contact| contact.version > 0);
        reported.map_or(UNKNOWN, |contact| contact.version as i64)
    }

    /// Returns the time of the last contact with a node, or of its fencing, in Unix milliseconds.
    fn last_contact_ms(&self, node: NodeId) -> i64 {
        let now = self.turn.now;
        if node == self.config.node {
            return now.wall.0;
        }
        let known = self.metadata.known();
        if known.is_some_and(|known| !known.is_live(node)) {
            let since = known.and_then(|known| known.fenced_since(node));
            return since.map_or(UNKNOWN, |at| at.0);
        }
        let contact = self.nodes.as_ref().and_then(|it| it.peers.contact(node));
        let is_missed = self.metadata.quorum.missed.contains(&node);
        let live = contact.filter(|it| it.link.is_some() || is_missed && it.process != 0);
        live.map_or(UNKNOWN, |contact| {
            let silence = now.ticks.since(contact.last_received);
            now.wall.0 - (silence.0 / 1_000_000) as i64
        })
    }

    pub(super) fn quorum_nodes(&self, id: ConnectionId) -> Vec<Node> {
        let live = self.brokers(id, false).into_iter();
        let all = live.chain(self.missing_brokers(id));
        let nodes = all.map(|(node, endpoint)| {
            let listener = Listener::default()
                .with_name(StrBytes::from_static_str("PLAINTEXT"))
                .with_host(endpoint.host)
                .with_port(endpoint.port);
            Node::default()
                .with_node_id(node.into())
                .with_listeners(vec![listener])
        });
        nodes.collect()
    }
}
