//! Clients that have to ask who leads, and do not do so by themselves. They are disconnected when
//! they have nothing under way, which makes librdkafka ask at once.
//!
//! One that was told that a partition has no leader, as its broker is lost, asks again after 100 ms
//! only if it had something under way to that broker. All others would wait for a second.
//!
//! One whose broker has fallen silent waits for its own time-out, which is a minute by default.
//! Once it hears that the broker is gone, it sends to the next leader what was under way. It asks
//! any broker that it is connected to, but last the silent one: so the other nodes disconnect their
//! clients one after another.

use std::collections::BTreeMap;

use crate::base::{NodeId, Span, Ticks};
use crate::runtime::ConnectionId;
use crate::shard::machine::Shard;
use crate::shard::timers::Timer;
use crate::wire::messages::MetadataResponse;

/// A client that asks again by itself does so after 80 to 120 ms.
const PATIENCE: Span = Span::millis(130);
/// A client that has asked two nodes about a silent one is disconnected by the second 40 ms later
/// than by the first: without any connection it would begin anew, which takes a second.
const STAGGER: Span = Span::millis(40);
/// A client that has had requests under way for a whole second is not disconnected any more. If it
/// knows of a partition without a leader, it has asked again by itself.
const PATIENCE_MAX: Span = Span::seconds(1);

/// Every 5 ms all clients that are to be disconnected are checked for requests under way.
const LOOK: Span = Span::millis(5);

/// Clients that are disconnected from a time on, unless they ask before. They may be very many.
#[derive(Debug, Default)]
pub struct Roused {
    from: BTreeMap<ConnectionId, Ticks>,
    look_at: Ticks,
}

impl Roused {
    fn insert(&mut self, connection: ConnectionId, from: Ticks) {
        self.look_at = match self.from.is_empty() {
            true => from,
            false => self.look_at.min(from),
        };
        self.from.insert(connection, from);
    }
}

impl Shard {
    /// The nodes that are there and have a lower number than this one: they disconnect first.
    fn nodes_before(&self) -> impl Iterator<Item = NodeId> {
        self.metadata.known().into_iter().flat_map(|known| {
            let all = known.nodes().map(|(node, _)| node);
            all.filter(|node| *node < self.config.node && known.is_there(*node))
        })
    }

    /// Others have taken over from a node that says nothing.
    pub(in crate::shard) fn rouse_clients_of(&mut self, silent: NodeId) {
        let before = self.nodes_before().filter(|node| *node != silent).count();
        let peers = self.nodes.as_ref().map(|nodes| &nodes.peers);
        let Some(from) = peers.and_then(|peers| peers.round(before, self.turn.now.ticks)) else {
            return;
        };
        for connection in self.clients.connections.ids() {
            let client = self.clients.connections.get(connection);
            if client.is_some_and(|it| it.view.library().is_rdkafka()) {
                self.requests.roused.insert(connection, from);
            }
        }
    }

    /// librdkafka has asked, and this is its answer.
    pub(super) fn note_answer(&mut self, connection: ConnectionId, reply: &MetadataResponse) {
        self.requests.roused.from.remove(&connection);
        let mut partitions = reply.topics.iter().flat_map(|topic| &topic.partitions);
        if !partitions.any(|it| it.leader_id == -1) {
            return;
        }
        let tells_of_loss = self.tells_of_loss();
        if tells_of_loss {
            self.requests.informed.insert(connection);
        }
        let from = self.turn.now.ticks + PATIENCE;
        if self.has_lost_one() {
            self.requests.roused.insert(connection, from);
        } else if tells_of_loss {
            let later = Span(STAGGER.0 * self.nodes_before().count() as u64);
            self.requests.roused.insert(connection, from + later);
            // The next regular tick may be further away than `STAGGER`.
            self.turn.timers.set(from + later, Timer::Peers);
        }
    }

    /// Once a turn.
    pub(super) fn rouse(&mut self) {
        let now = self.turn.now.ticks;
        let roused = &mut self.requests.roused;
        if roused.from.is_empty() || now < roused.look_at {
            return;
        }
        roused.look_at = now + LOOK;
        for (connection, from) in std::mem::take(&mut roused.from) {
            let client = self.clients.connections.get_mut(connection);
            let Some(client) = client.filter(|_| now < from + PATIENCE_MAX) else {
                continue;
            };
            if now < from || !client.awaits_only_data() {
                self.requests.roused.from.insert(connection, from);
                continue;
            }
            client.end_gently();
            self.clients.connections.touch(connection);
            self.end_fetches_of(connection);
        }
    }
}
