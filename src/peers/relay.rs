//! Relayed links, which join shards with different numbers on two nodes.
//!
//! A relayed link uses the connection of the lower of the two numbers, which both nodes have. On
//! the node with the higher number its frames also cross the mesh. Unequal nodes thus need no more
//! connections than equal ones.
//!
//! A relayed link ends exactly when its connection does, so both ends count frames from the same
//! start. Each end comes up when it needs the link, or when the first frame arrives.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use thalweg_base::{NodeId, ShardId, Span};
use thalweg_cluster::NodeShard;

/// One lifetime of the connection that carries a relayed link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Session {
    /// Counts the connections of the relaying shard.
    pub number: u64,
    /// The incarnation id of the other node.
    pub process: u64,
}

/// A message between the local end of a relayed link and the shard that relays it. Each names the
/// link by its remote end.
#[derive(Debug, PartialEq, Eq)]
pub enum LinkMessage {
    /// Requests `Up` now or once there is a connection, and for every later one.
    Open(NodeShard),
    /// Sends a frame, unless the session has ended.
    Send(NodeShard, Session, Vec<Bytes>),
    /// Ends the session after a malformed frame.
    Close(NodeShard, Session),
    Up(NodeShard, Session),
    Down(NodeShard),
    Received(NodeShard, Bytes),
    /// Reports how long frames and their acknowledgements now spend on the connection.
    Delay(NodeShard, Span),
}

/// This shard's connection to one node, and the relayed links that use it.
#[derive(Debug, Default)]
struct Connection {
    session: Option<Session>,
    /// The local and the remote shard of each link.
    links: BTreeSet<(ShardId, ShardId)>,
    /// The delay that was last reported in this session.
    delay: Span,
}

/// The links that this shard relays.
#[derive(Debug, Default)]
pub struct Relay {
    connections: BTreeMap<NodeId, Connection>,
    sessions: u64,
    /// Messages for the local ends of the links, in order.
    out: Vec<(ShardId, LinkMessage)>,
}

impl Relay {
    pub fn on_connected(&mut self, node: NodeId, process: u64) {
        self.on_disconnected(node);
        self.sessions += 1;
        let number = self.sessions;
        let session = Session { number, process };
        self.connections.entry(node).or_default().session = Some(session);
        self.notify(node, |peer| LinkMessage::Up(peer, session));
    }

    pub fn on_disconnected(&mut self, node: NodeId) {
        let connection = self.connections.entry(node).or_default();
        connection.delay = Span(0);
        if connection.session.take().is_some() {
            self.notify(node, LinkMessage::Down);
        }
    }

    /// Starts to relay the link between the local shard `local` and `peer`, unless it does already.
    pub fn open(&mut self, local: ShardId, peer: NodeShard) {
        let connection = self.connections.entry(peer.node).or_default();
        if connection.links.insert((local, peer.shard))
            && let Some(session) = connection.session
        {
            self.out.push((local, LinkMessage::Up(peer, session)));
            if connection.delay > Span(0) {
                self.out
                    .push((local, LinkMessage::Delay(peer, connection.delay)));
            }
        }
    }

    /// Passes a frame from `peer` on to the local end of its link.
    pub fn on_received(&mut self, local: ShardId, peer: NodeShard, frame: Bytes) {
        self.open(local, peer);
        self.out.push((local, LinkMessage::Received(peer, frame)));
    }

    /// Returns true if the session has not ended. A local end learns of that late, and its frames
    /// must not reach the next session: an acknowledgement would count for other frames there.
    #[inline]
    pub fn is_current(&self, node: NodeId, session: Session) -> bool {
        let current = self.connections.get(&node).and_then(|it| it.session);
        current == Some(session)
    }

    /// Reports the delays that have changed.
    pub fn update_delays(&mut self, delay_to: impl Fn(NodeId) -> Span) {
        let all = self.connections.iter_mut();
        let used = all.filter(|(_, it)| it.session.is_some() && !it.links.is_empty());
        let changed = used.filter_map(|(node, connection)| {
            let delay = delay_to(*node);
            (std::mem::replace(&mut connection.delay, delay) != delay).then_some((*node, delay))
        });
        for (node, delay) in Vec::from_iter(changed) {
            self.notify(node, |peer| LinkMessage::Delay(peer, delay));
        }
    }

    /// Removes and returns the messages for the local ends of the links.
    #[inline]
    pub fn take_messages(&mut self) -> Vec<(ShardId, LinkMessage)> {
        std::mem::take(&mut self.out)
    }

    fn notify(&mut self, node: NodeId, message: impl Fn(NodeShard) -> LinkMessage) {
        let links = self.connections[&node].links.iter().copied();
        let messages = links.map(|(local, shard)| (local, message(NodeShard { node, shard })));
        self.out.extend(messages);
    }
}

#[cfg(test)]
mod tests;
