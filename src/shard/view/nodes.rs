//! The brokers and replicas reported to clients.

use crate::config::address::Endpoint;
use crate::view::BrokerView;
use thalweg_base::NodeId;
use thalweg_cluster::{ListenerAddress, Metadata, PartitionLocation};
use thalweg_runtime::{ConnectionId, ListenerId};
use thalweg_wire::StrBytes;

/// A partition's replicas, by broker id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaView {
    /// The leader's broker id, or -1 if there is no leader.
    pub leader: i32,
    pub epoch: i32,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    /// The eligible leader replicas (ELR, KIP-966).
    pub eligible: Vec<i32>,
    /// The last known ELR (KIP-966): formerly eligible replicas that may have lost records.
    pub suspect: Vec<i32>,
    pub offline: Vec<i32>,
}

impl ReplicaView {
    /// Clears the leader and marks the `missed` nodes offline, after this node has lost the quorum.
    fn mark_unreachable(&mut self, missed: &[NodeId]) {
        let is_missed = |id: &i32| NodeId::named_by(*id).is_some_and(|it| missed.contains(&it));
        self.leader = -1;
        self.isr.retain(|id| !is_missed(id));
        let gone = self.replicas.iter().filter(|id| is_missed(id));
        self.offline = gone.copied().collect();
    }
}

impl BrokerView<'_> {
    pub fn replica_view(&self, location: PartitionLocation) -> ReplicaView {
        let epoch = self.metadata.epoch_of(location).0;
        if let Some(metadata) = self.cluster_metadata() {
            let mut view = cluster_replica_view(metadata, location, epoch);
            if self.is_suspected(view.leader) {
                view.leader = -1;
            }
            if self.metadata.is_cut_off(location) {
                view.mark_unreachable(&self.metadata.quorum.missed);
            }
            return view;
        }
        let id = self.broker_id_of(location.shard);
        let is_online = !self.metadata.is_leaderless(location.shard);
        ReplicaView {
            leader: if is_online { id } else { -1 },
            epoch,
            replicas: vec![id],
            isr: Vec::from_iter(is_online.then_some(id)),
            offline: Vec::from_iter((!is_online).then_some(id)),
            ..ReplicaView::default()
        }
    }

    /// Returns whether the link to this broker's node has just closed or is silent, so that a
    /// leader change is likely. A client that gets no leader retries soon, whereas one sent to a
    /// dead leader waits for seconds.
    pub fn is_suspected(&self, broker: i32) -> bool {
        let peers = self.cluster.map(|it| &it.peers);
        let now = self.now.ticks;
        let contact = peers.and_then(|peers| peers.contact(NodeId::named_by(broker)?));
        contact.is_some_and(|contact| contact.is_suspected(now))
    }

    /// Returns the nodes that are suspected to have failed.
    pub fn suspected_nodes(&self) -> Vec<NodeId> {
        let now = self.now.ticks;
        let cluster = self.cluster.iter();
        cluster.flat_map(|it| it.peers.suspected(now)).collect()
    }

    /// Returns the live brokers with their endpoints on this client's listener.
    pub fn brokers(&self, id: ConnectionId) -> Vec<(i32, Endpoint)> {
        let local = self.endpoint(id);
        if self.cluster.is_some() && self.metadata.image().is_some() {
            return self.brokers_matching(id, Metadata::is_live);
        }
        let layout = self.config.layout;
        let shards = self.config.shards.iter();
        let shown = shards.take(layout.shown_max().into());
        let brokers = shown.map(|shard| {
            let host = local.host.clone();
            let port = u16::try_from(layout.port(local.port, *shard)).unwrap_or(local.port);
            (self.broker_id_of(*shard), Endpoint { host, port })
        });
        brokers.collect()
    }

    /// Returns the brokers of the cluster's nodes that are not live.
    pub fn missing_brokers(&self, id: ConnectionId) -> Vec<(i32, Endpoint)> {
        self.brokers_matching(id, |metadata, node| !metadata.is_live(node))
    }

    /// Returns the brokers of the nodes that match `filter`, with their endpoints for this client.
    pub fn brokers_matching(
        &self,
        id: ConnectionId,
        filter: impl Fn(&Metadata, NodeId) -> bool,
    ) -> Vec<(i32, Endpoint)> {
        let Some(metadata) = self.cluster_metadata() else {
            return Vec::new();
        };
        let nodes = metadata.nodes().map(|(node, _)| node);
        let listed = nodes.filter(|node| metadata.is_broker(*node) && filter(metadata, *node));
        let with_endpoint = |node: NodeId| Some((node.broker_id(), self.endpoint_of(id, node)?));
        listed.filter_map(with_endpoint).collect()
    }

    /// Returns a node's endpoint on this client's listener, or `None` if it lacks that listener.
    pub fn endpoint_of(&self, id: ConnectionId, node: NodeId) -> Option<Endpoint> {
        if node == self.config.node {
            return Some(self.endpoint(id));
        }
        let listener = self.clients.connections.get(id).map(|it| it.listener);
        let address = self.address_of(node, listener)?;
        Some(Endpoint::new(&address.host, address.port))
    }

    /// Returns whether the broker has an endpoint for clients of this listener.
    pub fn is_reachable(&self, broker: i32, listener: Option<ListenerId>) -> bool {
        let other = NodeId::of_broker(broker).filter(|node| *node != self.config.node);
        self.cluster.is_none() || other.is_none_or(|node| self.address_of(node, listener).is_some())
    }

    fn address_of(&self, node: NodeId, listener: Option<ListenerId>) -> Option<&ListenerAddress> {
        let addresses = &self.clients.listeners.addresses;
        let listener = listener.and_then(|listener| addresses.listener(listener));
        let name = listener.map_or("", |listener| &listener.name);
        let image = self.metadata.image()?;
        let local = image.member(self.config.node);
        let local = local.map_or(&[][..], |local| &local.listeners);
        matching_listener(name, local, &image.member(node)?.listeners)
    }

    /// Returns the `broker.rack` of the node with this broker id.
    pub fn rack_of(&self, broker: i32) -> Option<StrBytes> {
        let other = NodeId::of_broker(broker).filter(|node| *node != self.config.node);
        let rack = match other.filter(|_| self.cluster.is_some()) {
            Some(node) => self.metadata.image()?.member(node)?.rack.as_deref(),
            None => self.config.rack(),
        };
        rack.map(|rack| StrBytes::from_string(rack.to_owned()))
    }
}

/// Selects the `remote` node's listener for a client that uses the listener `name` on this node.
///
/// As in Kafka, a node without that listener is unreachable. Its first listener is used only if it
/// has no name in common with the `local` listeners.
fn matching_listener<'a>(
    name: &str,
    local: &[ListenerAddress],
    remote: &'a [ListenerAddress],
) -> Option<&'a ListenerAddress> {
    let find = |name: &str| remote.iter().find(|it| it.name == name);
    find(name).or_else(|| {
        let has_common_name = local.iter().any(|it| find(&it.name).is_some());
        remote.first().filter(|_| !has_common_name)
    })
}

fn cluster_replica_view(
    metadata: &Metadata,
    location: PartitionLocation,
    epoch: i32,
) -> ReplicaView {
    let ids = |nodes: &[NodeId]| {
        nodes
            .iter()
            .map(|node| node.broker_id())
            .collect::<Vec<_>>()
    };
    let Some(set) = location.set.and_then(|set| metadata.set(set)) else {
        let founder: Vec<NodeId> = metadata.founder().into_iter().collect();
        let is_there = founder.iter().all(|node| metadata.is_live(*node));
        let leads = is_there && !metadata.is_lost(location);
        let all = ids(&founder);
        return ReplicaView {
            leader: all.first().copied().filter(|_| leads).unwrap_or(-1),
            epoch,
            isr: if leads { all.clone() } else { Vec::new() },
            offline: if is_there { Vec::new() } else { all.clone() },
            replicas: all,
            ..ReplicaView::default()
        };
    };
    let gone: Vec<NodeId> = (set.nodes.iter().copied())
        .filter(|node| !metadata.is_live(*node))
        .collect();
    // As in Kafka, a replica that may have lost its page cache is only a last known ELR.
    let is_complete = |node: &NodeId| !set.is_relaxed || !set.candidates.restarted.contains(node);
    let (eligible, mut suspect): (Vec<_>, Vec<_>) =
        set.eligible.iter().copied().partition(is_complete);
    suspect.extend(&set.candidates.suspect);
    ReplicaView {
        leader: set.leader.map_or(-1, NodeId::broker_id),
        epoch,
        replicas: ids(&set.nodes),
        isr: ids(&set.in_sync),
        eligible: ids(&eligible),
        suspect: ids(&suspect),
        offline: ids(&gone),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matching(name: &str, local: &[&str], remote: &[&str]) -> Option<String> {
        let address = |name: &&str| ListenerAddress {
            name: (*name).to_owned(),
            host: "node".to_owned(),
            port: 9092,
        };
        let [local, remote] =
            [local, remote].map(|all| all.iter().map(address).collect::<Vec<_>>());
        matching_listener(name, &local, &remote).map(|it| it.name.clone())
    }

    #[test]
    fn a_node_that_lacks_the_clients_listener_is_not_reachable() {
        let both = ["INSIDE", "OUTSIDE"];

        assert_eq!(
            matching("OUTSIDE", &both, &both).as_deref(),
            Some("OUTSIDE")
        );
        assert_eq!(matching("OUTSIDE", &both, &["INSIDE"]), None);
        assert_eq!(matching("JUST_ADDED", &both, &both), None);
    }

    #[test]
    fn the_first_listener_is_used_if_names_cannot_be_compared() {
        assert_eq!(matching("A", &["A"], &["B", "C"]).as_deref(), Some("B"));
    }
}
