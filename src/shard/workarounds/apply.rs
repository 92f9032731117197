//! Applies the workarounds that depend on the cluster's state.
//!
//! librdkafka asks for the leaders as soon as it loses a broker, often before the other nodes have
//! noticed. So its response waits until every leader has answered a ping or closed its link.
//!
//! If one response names a new leader and omits the previous one from the brokers, librdkafka
//! forgets the partition's leader for up to a second. So a node stays listed while it shuts down,
//! and the partitions of one that has just ended are first reported without a leader. To list an
//! ended node for longer is worse: the client then keeps its reconnect backoff for that broker,
//! which grows to 10 s over a few restarts.

use super::Workaround;
use super::disconnect::Activity;
use crate::config::address::Endpoint;
use crate::machine::Shard;
use crate::message::RequestContext;
use crate::timers::Timer;
use crate::view::BrokerView;
use thalweg_base::{NodeId, Span, Ticks};
use thalweg_cluster::PartitionLocation;
use thalweg_runtime::ConnectionId;
use thalweg_wire::messages::MetadataResponse;

/// A node that does not answer a ping within this time may be busy, and is still named as leader.
const METADATA_WAIT_MAX: Span = Span::millis(200);
/// How long after a node's death its partitions are reported without a leader. A client that asks
/// later loses up to a second, as it does with Kafka.
const HIDE_LEADERS_FOR: Span = Span::millis(60);

impl Shard {
    /// Schedules the disconnects for a node that is being fenced because it is silent.
    pub(crate) fn schedule_disconnects(&mut self, silent: NodeId) {
        let Some(image) = self.metadata.image() else {
            return;
        };
        let is_ahead = |node| node < self.config.node && node != silent && image.is_live(node);
        let is_first = !image.brokers().any(is_ahead);
        let connections = &self.clients.connections;
        let mut ids = connections.ids();
        ids.retain(|id| connections.needs(*id, Workaround::Disconnect));
        let now = self.turn.now.ticks;
        let due = self
            .requests
            .disconnects
            .schedule_after_silence(ids, is_first, now);
        self.turn.timers.set(due, Timer::Peers);
    }

    /// Closes the scheduled connections that are due. Runs once per turn.
    pub(crate) fn disconnect_due_clients(&mut self) {
        let (connections, now) = (&self.clients.connections, self.turn.now.ticks);
        let activity = |id| {
            let activity = connections.get(id).map(|it| Activity {
                is_busy: !it.awaits_only_data(),
                last_active: it.last_active().filter(|_| it.waiting_fetches.is_empty()),
            });
            activity.unwrap_or_default()
        };
        for id in self.requests.disconnects.take_due(now, activity) {
            self.disconnect(id);
        }
    }

    /// Closes the connection after the responses to its earlier requests, and drops this one.
    #[cold]
    pub(crate) fn disconnect_at(&mut self, request: RequestContext) {
        let id = request.connection;
        if let (Some(client), Some(slot)) = (self.clients.connections.get_mut(id), request.slot) {
            client.slots.fill(slot, Vec::new());
        }
        self.requests.disconnects.cancel(id);
        self.disconnect(id);
    }

    fn disconnect(&mut self, id: ConnectionId) {
        if let Some(client) = self.clients.connections.get_mut(id) {
            client.close_gracefully();
            self.clients.connections.touch(id);
            self.end_fetches_of(id);
        }
    }

    /// Notes a Metadata response, which makes a scheduled disconnect unnecessary. `is_producer`:
    /// the client needs one if the response lacks a leader because a node has just died.
    pub(crate) fn note_metadata_response(
        &mut self,
        id: ConnectionId,
        response: &MetadataResponse,
        is_producer: bool,
    ) {
        self.requests.disconnects.cancel(id);
        let now = self.turn.now.ticks;
        let mut contacts = self.cluster.iter().flat_map(|it| it.peers.contacts());
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        if is_producer
            && contacts.any(|(_, contact)| contact.has_just_ended(now))
            && partitions.any(|partition| partition.leader_id == -1)
        {
            self.requests.disconnects.schedule_after_death(id, now);
        }
    }
}

impl BrokerView<'_> {
    /// Returns whether a Metadata request that arrived at `received_at` must still wait.
    /// `is_scheduled` is true if its connection is scheduled for a disconnect.
    pub(crate) fn must_metadata_wait(&self, received_at: Ticks, is_scheduled: bool) -> bool {
        let (Some(cluster), Some(image)) = (self.cluster, self.metadata.image()) else {
            return false;
        };
        if self.now.ticks >= received_at + METADATA_WAIT_MAX {
            return false;
        }
        // The client was told that there is no leader, and would be told the same again.
        let is_early = is_scheduled && self.hides_leaders();
        let leads = |node: NodeId| image.sets().any(|set| set.leader == Some(node));
        let mut contacts = cluster.peers.contacts();
        is_early
            || contacts
                .any(|(node, it)| it.link.is_some() && it.alive_at < received_at && leads(node))
    }

    /// Returns whether `hides_leader_of` holds for some partitions.
    pub(crate) fn hides_leaders(&self) -> bool {
        let mut contacts = self.cluster.iter().flat_map(|it| it.peers.contacts());
        contacts.any(|(_, contact)| contact.has_died_within(HIDE_LEADERS_FOR, self.now.ticks))
    }

    /// Whether the partition is reported without a leader, as its preferred leader has just died.
    pub(crate) fn hides_leader_of(&self, location: PartitionLocation) -> bool {
        let (Some(cluster), Some(image)) = (self.cluster, self.metadata.image()) else {
            return false;
        };
        let set = location.set.and_then(|set| image.set(set));
        let preferred = set.and_then(|set| cluster.peers.contact(*set.nodes.first()?));
        preferred.is_some_and(|it| it.has_died_within(HIDE_LEADERS_FOR, self.now.ticks))
    }

    /// `Workaround::OmitItselfIfLeftOut`. The last broker is never removed.
    pub(crate) fn omit_itself_if_left_out(&self, brokers: &mut Vec<(i32, Endpoint)>) {
        let is_other = |(id, _): &(i32, Endpoint)| NodeId::of_broker(*id) != Some(self.config.node);
        if self.metadata.quorum.is_left_out() && brokers.iter().any(is_other) {
            brokers.retain(is_other);
        }
    }
}
