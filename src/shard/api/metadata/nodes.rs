//! What clients are told of nodes and of a partition's replicas: the shards of a single node, or
//! the nodes of a cluster.

use crate::base::{NodeId, ShardId};
use crate::cluster::{Metadata, PartitionPlace};
use crate::runtime::ConnectionId;
use crate::shard::config::address::Endpoint;
use crate::shard::machine::Shard;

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

    /// A node has just been killed.
    pub(super) fn has_lost_one(&self) -> bool {
        let now = self.turn.now.ticks;
        let nodes = self.nodes.as_ref();
        nodes.is_some_and(|it| !it.peers.killed(now).is_empty())
    }

    /// The brokers and where this client reaches them: on the listener that it uses.
    pub(in crate::shard::api) fn brokers(
        &self,
        id: ConnectionId,
        sees_shards: bool,
    ) -> Vec<(i32, Endpoint)> {
        let own = self.endpoint(id);
        if self.nodes.is_some() && self.metadata.known().is_some() {
            return self.brokers_that(id, Metadata::is_there);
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

    /// Leaves out the brokers that can not tell who leads, but never the last one. franz-go would
    /// ask a silent one, and wait; Java would ask this one again and again, as it is connected.
    pub(super) fn retain_informed(&self, brokers: &mut Vec<(i32, Endpoint)>) {
        let now = self.turn.now.ticks;
        for silent in self.nodes.iter().flat_map(|it| it.peers.silent(now)) {
            brokers.retain(|(id, _)| *id != silent.broker_id());
        }
        if self.metadata.quorum.is_left_out() && brokers.len() > 1 {
            brokers.retain(|(id, _)| *id != self.config.node.broker_id());
        }
    }

    /// Those that stop soon, and those that fell silent a short time ago: a client that hears only
    /// now who leads in their place would forget the partition, as `is_moving` says.
    pub(super) fn brokers_left(&self, id: ConnectionId) -> Vec<(i32, Endpoint)> {
        let silent = self.waited_for();
        self.brokers_that(id, |known, node| {
            known.is_leaving(node) || !known.is_there(node) && silent.contains(&node)
        })
    }

    pub(super) fn waited_for(&self) -> Vec<NodeId> {
        let now = self.turn.now.ticks;
        let nodes = self.nodes.iter();
        nodes.flat_map(|it| it.peers.waited_for(now)).collect()
    }

    /// librdkafka forgets a broker that is not in the answer, and with it the partitions that it
    /// has there, for a second, even if the same answer names another leader for them. So what a
    /// lost node has probably led has no leader for a moment: librdkafka asks again after 100 ms,
    /// and has forgotten the broker by then.
    pub(super) fn is_moving(&self, place: PartitionPlace) -> bool {
        let (Some(nodes), Some(known)) = (&self.nodes, self.metadata.known()) else {
            return false;
        };
        let set = place.set.and_then(|set| known.set(set));
        let usual = set.and_then(|set| nodes.peers.contact(*set.nodes.first()?));
        usual.is_some_and(|usual| usual.is_news(self.turn.now.ticks))
    }

    /// True while some partitions are moving.
    pub(super) fn has_news(&self) -> bool {
        let now = self.turn.now.ticks;
        let nodes = self.nodes.as_ref();
        nodes.is_some_and(|it| !it.peers.just_lost(now).is_empty())
    }

    /// True while clients hear that a broker is lost, and not yet who leads in its place.
    pub(super) fn tells_of_loss(&self) -> bool {
        let (Some(nodes), Some(known)) = (&self.nodes, self.metadata.known()) else {
            return false;
        };
        let lost = nodes.peers.just_lost(self.turn.now.ticks);
        !lost.is_empty() && lost.iter().all(|node| !known.is_there(*node))
    }

    /// Nodes of the cluster that are not there now.
    pub(in crate::shard::api) fn missing_brokers(&self, id: ConnectionId) -> Vec<(i32, Endpoint)> {
        self.brokers_that(id, |known, node| !known.is_there(node))
    }

    /// The nodes of a cluster of which this is so, and where this client reaches them.
    fn brokers_that(
        &self,
        id: ConnectionId,
        is_so: impl Fn(&Metadata, NodeId) -> bool,
    ) -> Vec<(i32, Endpoint)> {
        let Some(known) = self.metadata.known().filter(|_| self.nodes.is_some()) else {
            return Vec::new();
        };
        let nodes = known.nodes().map(|(node, _)| node);
        let nodes = nodes.filter(|node| is_so(known, *node));
        let all = nodes.filter_map(|node| Some((node.broker_id(), self.reach(id, node)?)));
        all.collect()
    }

    /// Where this client reaches another node.
    pub(in crate::shard::api) fn reach(&self, id: ConnectionId, node: NodeId) -> Option<Endpoint> {
        if node == self.config.node {
            return Some(self.endpoint(id));
        }
        let listener = self.clients.connections.get(id).map(|own| own.listener);
        let addresses = &self.clients.listeners.addresses;
        let name = listener.and_then(|listener| addresses.listener(listener));
        let member = self.metadata.known()?.member(node)?;
        let same = member
            .listeners
            .iter()
            .find(|it| name.is_some_and(|own| own.name == it.name));
        let told = same.or(member.listeners.first())?;
        Some(Endpoint::new(&told.host, told.port))
    }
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
    Seen {
        leader: set.leader.map_or(-1, NodeId::broker_id),
        epoch,
        replicas: ids(&set.nodes),
        in_sync: ids(&set.in_sync),
        eligible: ids(&set.eligible),
        suspect: ids(&set.candidates.suspect),
        offline: ids(&gone),
    }
}
