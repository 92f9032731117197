//! What clients are told of nodes and of a partition's replicas: one broker for each node, or one
//! for each of its shards.

use crate::base::{NodeId, ShardId};
use crate::cluster::{ListenerAddress, Metadata, PartitionPlace};
use crate::runtime::{ConnectionId, ListenerId};
use crate::shard::config::address::Endpoint;
use crate::shard::config::layout::Ids;
use crate::shard::machine::Shard;
use crate::wire::StrBytes;

/// A partition's replicas, by broker id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// -1: none can lead now.
    pub leader: i32,
    pub epoch: i32,
    pub replicas: Vec<i32>,
    pub in_sync: Vec<i32>,
    /// They may lead, though they are not in sync (KIP-966).
    pub eligible: Vec<i32>,
    /// They were eligible, and may have lost records since (the last known ELR of KIP-966).
    pub suspect: Vec<i32>,
    pub offline: Vec<i32>,
}

impl Seen {
    /// Names the shards in place of their nodes. All replicas are on shards of the same number.
    fn shift_ids(&mut self, by: i32) {
        let lists = [
            &mut self.replicas,
            &mut self.in_sync,
            &mut self.eligible,
            &mut self.suspect,
            &mut self.offline,
        ];
        let leader = Some(&mut self.leader).filter(|id| **id >= 0);
        for id in lists.into_iter().flatten().chain(leader) {
            *id += by;
        }
    }

    /// Most nodes do not answer, these among them. What was known of them is old.
    fn miss(&mut self, missed: &[NodeId]) {
        let is_missed = |id: &i32| NodeId::named_by(*id).is_some_and(|it| missed.contains(&it));
        self.leader = -1;
        self.in_sync.retain(|id| !is_missed(id));
        let gone = self.replicas.iter().filter(|id| is_missed(id));
        self.offline = gone.copied().collect();
    }
}

impl Shard {
    pub(in crate::shard::api) fn seen(&self, place: PartitionPlace, sees_shards: bool) -> Seen {
        let epoch = self.metadata.epoch_of(place).0;
        if let Some(known) = self.metadata.known().filter(|_| self.nodes.is_some()) {
            let mut seen = seen_in_cluster(known, place, epoch);
            if self.is_doubted(seen.leader) {
                seen.leader = -1;
            }
            if self.metadata.is_cut_off(place) {
                seen.miss(&self.metadata.quorum.missed);
            }
            seen.shift_ids(self.ids().of(place.shard, sees_shards) - self.broker_id());
            return seen;
        }
        let id = self.ids().of(place.shard, sees_shards);
        let replicas = vec![id];
        match self.metadata.is_leaderless(place.shard) {
            true => Seen {
                leader: -1,
                epoch,
                offline: replicas.clone(),
                replicas,
                ..Seen::default()
            },
            false => Seen {
                leader: id,
                epoch,
                in_sync: replicas.clone(),
                replicas,
                ..Seen::default()
            },
        }
    }

    /// The link to this broker's node has just ended, or nothing comes from it. Another one may
    /// lead in a moment: a client that is told so asks again soon. One that is sent to the old
    /// leader once more waits for seconds.
    fn is_doubted(&self, broker: i32) -> bool {
        let peers = self.nodes.as_ref().map(|nodes| &nodes.peers);
        let now = self.turn.now.ticks;
        let contact = peers.and_then(|peers| peers.contact(NodeId::named_by(broker)?));
        contact.is_some_and(|contact| contact.is_in_doubt(now))
    }

    /// The nodes that are in doubt.
    pub(super) fn doubts(&self) -> Vec<NodeId> {
        let now = self.turn.now.ticks;
        let nodes = self.nodes.iter();
        nodes.flat_map(|it| it.peers.doubted(now)).collect()
    }

    /// The brokers and where this client reaches them: on the listener that it uses.
    pub(in crate::shard::api) fn brokers(
        &self,
        id: ConnectionId,
        sees_shards: bool,
    ) -> Vec<(i32, Endpoint)> {
        let own = self.endpoint(id);
        if self.nodes.is_some() && self.metadata.known().is_some() {
            return self.brokers_that(id, sees_shards, Metadata::is_there);
        }
        let shards = self.config.shards.len();
        let ids = self.ids().shown(shards, sees_shards);
        let brokers = (0..).map(ShardId).zip(ids).map(|(shard, id)| {
            let port = self.config.layout.port(own.port, shard);
            let host = own.host.clone();
            let port = u16::try_from(port).unwrap_or(own.port);
            (id, Endpoint { host, port })
        });
        brokers.collect()
    }

    /// Nodes of the cluster that are not there now.
    pub(in crate::shard::api) fn missing_brokers(&self, id: ConnectionId) -> Vec<(i32, Endpoint)> {
        self.brokers_that(id, false, |known, node| !known.is_there(node))
    }

    /// The brokers of those nodes of which this is so, and where this client reaches them.
    pub(super) fn brokers_that(
        &self,
        id: ConnectionId,
        sees_shards: bool,
        is_so: impl Fn(&Metadata, NodeId) -> bool,
    ) -> Vec<(i32, Endpoint)> {
        let Some(known) = self.metadata.known().filter(|_| self.nodes.is_some()) else {
            return Vec::new();
        };
        let mut brokers = Vec::new();
        for (node, shards) in known.nodes().filter(|(node, _)| is_so(known, *node)) {
            if let Some(endpoint) = self.reach(id, node) {
                let ids = Ids { node, ..self.ids() }.shown(shards.len(), sees_shards);
                brokers.extend(ids.map(|id| (id, endpoint.clone())));
            }
        }
        brokers
    }

    /// Where this client reaches another node. None: the node lacks the client's listener.
    pub(in crate::shard::api) fn reach(&self, id: ConnectionId, node: NodeId) -> Option<Endpoint> {
        if node == self.config.node {
            return Some(self.endpoint(id));
        }
        let listener = self.clients.connections.get(id).map(|own| own.listener);
        let address = self.address_of(node, listener)?;
        Some(Endpoint::new(&address.host, address.port))
    }

    /// Whether a client on this listener can be told where the broker is.
    pub(super) fn is_reachable(&self, broker: i32, listener: Option<ListenerId>) -> bool {
        let other = NodeId::of_broker(broker).filter(|node| *node != self.config.node);
        self.nodes.is_none() || other.is_none_or(|node| self.address_of(node, listener).is_some())
    }

    fn address_of(&self, node: NodeId, listener: Option<ListenerId>) -> Option<&ListenerAddress> {
        let addresses = &self.clients.listeners.addresses;
        let listener = listener.and_then(|listener| addresses.listener(listener));
        let name = listener.map_or("", |listener| &listener.name);
        let known = self.metadata.known()?;
        let own = known.member(self.config.node);
        let own = own.map_or(&[][..], |own| &own.listeners);
        matching_listener(name, own, &known.member(node)?.listeners)
    }

    /// The `broker.rack` of the node that has this broker id.
    pub(in crate::shard::api) fn rack_of(&self, broker: i32) -> Option<StrBytes> {
        let other = NodeId::of_broker(broker).filter(|node| *node != self.config.node);
        let rack = match other.filter(|_| self.nodes.is_some()) {
            Some(node) => self.metadata.known()?.member(node)?.rack.as_deref(),
            None => self.config.rack(),
        };
        rack.map(|rack| StrBytes::from_string(rack.to_owned()))
    }
}

/// The listener among another node's (`theirs`) for a client that uses `name` on this node.
///
/// A node that lacks the listener is not reachable, as in Kafka. Its first listener is used only if
/// names say nothing, because it has none in common with this node's (`own`).
fn matching_listener<'a>(
    name: &str,
    own: &[ListenerAddress],
    theirs: &'a [ListenerAddress],
) -> Option<&'a ListenerAddress> {
    let find = |name: &str| theirs.iter().find(|it| it.name == name);
    find(name).or_else(|| {
        let has_common_name = own.iter().any(|it| find(&it.name).is_some());
        theirs.first().filter(|_| !has_common_name)
    })
}

fn seen_in_cluster(known: &Metadata, place: PartitionPlace, epoch: i32) -> Seen {
    let ids = |nodes: &[NodeId]| {
        nodes
            .iter()
            .map(|node| node.broker_id())
            .collect::<Vec<_>>()
    };
    let Some(set) = place.set.and_then(|set| known.set(set)) else {
        let founder: Vec<NodeId> = known.founder().into_iter().collect();
        let is_there = founder.iter().all(|node| known.is_there(*node));
        let leads = is_there && !known.is_lost(place);
        let all = ids(&founder);
        return Seen {
            leader: all.first().copied().filter(|_| leads).unwrap_or(-1),
            epoch,
            in_sync: if leads { all.clone() } else { Vec::new() },
            offline: if is_there { Vec::new() } else { all.clone() },
            replicas: all,
            ..Seen::default()
        };
    };
    let gone: Vec<NodeId> = (set.nodes.iter().copied())
        .filter(|node| !known.is_there(*node))
        .collect();
    // As in Kafka, a replica that may have lost its page cache is only a last known ELR.
    let is_complete = |node: &NodeId| !set.is_relaxed || !set.candidates.restarted.contains(node);
    let (eligible, mut suspect): (Vec<_>, Vec<_>) =
        set.eligible.iter().copied().partition(is_complete);
    suspect.extend(&set.candidates.suspect);
    Seen {
        leader: set.leader.map_or(-1, NodeId::broker_id),
        epoch,
        replicas: ids(&set.nodes),
        in_sync: ids(&set.in_sync),
        eligible: ids(&eligible),
        suspect: ids(&suspect),
        offline: ids(&gone),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matching(name: &str, own: &[&str], theirs: &[&str]) -> Option<String> {
        let address = |name: &&str| ListenerAddress {
            name: (*name).to_owned(),
            host: "node".to_owned(),
            port: 9092,
        };
        let [own, theirs] = [own, theirs].map(|all| all.iter().map(address).collect::<Vec<_>>());
        matching_listener(name, &own, &theirs).map(|it| it.name.clone())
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
