//! Connects replication to relayed links. A shard is the local end of its own relayed links, and
//! relays those of shards with higher numbers.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::machine::Shard;
use crate::message::Message;
use crate::peer_protocol::codec::PeerMessage;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_cluster::NodeShard;
use thalweg_peers::{LinkMessage, Relay, Session};

/// A shard's part in relayed links.
#[derive(Debug, Default)]
pub struct RelayedLinks {
    pub relay: Relay,
    /// The session and the delay of each link that ends at this shard, and is up.
    up: BTreeMap<NodeShard, (Session, Span)>,
}

impl RelayedLinks {
    pub fn is_any_up(&self) -> bool {
        !self.up.is_empty()
    }

    /// Returns the incarnation id at the other end of a link that is up.
    pub fn process_of(&self, peer: NodeShard) -> Option<u64> {
        self.up.get(&peer).map(|(session, _)| session.process)
    }

    /// Returns the delay of a link that is up.
    pub fn delay_to(&self, peer: NodeShard) -> Option<Span> {
        self.up.get(&peer).map(|(_, delay)| *delay)
    }
}

impl Shard {
    /// Opens the relayed links that new replica sets need.
    pub(crate) fn open_relayed_links(&mut self) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        for peer in (cluster.replicator).take_new_links(&self.replicas.journal, self.turn.now) {
            self.send_link_message(self.id.min(peer.shard), LinkMessage::Open(peer));
        }
    }

    /// Sends the frames that replication and repair have for relayed links.
    #[cold]
    pub(crate) fn send_relayed_frames(&mut self) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        let (frames, broken) = cluster.replicator.take_relayed();
        let repairs = std::mem::take(&mut cluster.relayed_repairs).into_iter();
        let frames = frames
            .into_iter()
            .map(|it| (it.0, PeerMessage::Replication(it.1)));
        for (peer, message) in frames.chain(repairs) {
            self.send_to_relay(peer, |session| {
                LinkMessage::Send(peer, session, message.encode())
            });
        }
        for peer in broken {
            self.send_to_relay(peer, |session| LinkMessage::Close(peer, session));
        }
    }

    /// Handles the frame of a relayed link that has arrived on this shard's connection to `node`.
    pub(crate) fn on_relayed_frame(
        &mut self,
        node: NodeId,
        from: ShardId,
        to: ShardId,
        frame: Bytes,
    ) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        if from == to || from.min(to) != self.id {
            return cluster.peers.disconnect(node);
        }
        // A machine that has replaced another may lack the shard.
        if self.config.shards.contains(&to) {
            let peer = NodeShard { node, shard: from };
            cluster.relayed.relay.on_received(to, peer, frame);
            self.notify_link_ends();
        }
    }

    /// Delivers the relay's messages to the local ends of their links.
    pub(crate) fn notify_link_ends(&mut self) {
        let messages = self
            .cluster
            .as_mut()
            .map(|it| it.relayed.relay.take_messages());
        for (shard, message) in messages.unwrap_or_default() {
            self.send_link_message(shard, message);
        }
    }

    /// Handles a message from another shard.
    pub(crate) fn on_link_message(&mut self, from: ShardId, message: LinkMessage) {
        // The relay must know if a connection has been replaced in this turn.
        self.on_link_events();
        self.handle_link_message(from, message);
    }

    /// Sends a message to the shard that relays the link to `peer`, if the link is up.
    fn send_to_relay(&mut self, peer: NodeShard, message: impl FnOnce(Session) -> LinkMessage) {
        let link = self
            .cluster
            .as_ref()
            .and_then(|it| it.relayed.up.get(&peer));
        if let Some((session, _)) = link.copied() {
            self.send_link_message(self.id.min(peer.shard), message(session));
        }
    }

    /// A message to this shard is handled at once, so that its frames keep their place in the turn.
    fn send_link_message(&mut self, to: ShardId, message: LinkMessage) {
        if to == self.id {
            self.handle_link_message(to, message);
        } else {
            self.turn.send(to, Message::Link(Box::new(message)));
        }
    }

    fn handle_link_message(&mut self, from: ShardId, message: LinkMessage) {
        let Some(cluster) = self.cluster.as_deref_mut() else {
            return;
        };
        let (links, now) = (&mut cluster.relayed, self.turn.now);
        match message {
            LinkMessage::Open(peer) => {
                links.relay.open(from, peer);
                self.notify_link_ends();
            }
            LinkMessage::Send(peer, session, pieces) => {
                if links.relay.is_current(peer.node, session) {
                    let to = peer.shard;
                    let message = PeerMessage::Relayed { from, to, pieces };
                    cluster
                        .peers
                        .send_to(peer.node, message.encode(), now.ticks);
                }
            }
            LinkMessage::Close(peer, session) => {
                if links.relay.is_current(peer.node, session) {
                    cluster.peers.disconnect(peer.node);
                }
            }
            LinkMessage::Up(peer, session) => {
                links.up.insert(peer, (session, Span(0)));
                cluster
                    .replicator
                    .on_link_up(peer, &self.replicas.journal, now);
            }
            LinkMessage::Down(peer) => {
                links.up.remove(&peer);
                cluster
                    .replicator
                    .on_link_down(peer, &self.replicas.journal, now);
            }
            LinkMessage::Delay(peer, delay) => {
                links.up.entry(peer).and_modify(|link| link.1 = delay);
            }
            LinkMessage::Received(peer, frame) => {
                let is_valid = match PeerMessage::decode(&frame) {
                    Ok(PeerMessage::Replication(frame)) => {
                        let mut storage = self.replicas.storage();
                        (cluster.replicator).on_link_frame(peer, frame, &mut storage, now)
                    }
                    Ok(PeerMessage::Repair(pieces)) => cluster.repairer.on_frame(peer, &pieces[0]),
                    Ok(_) | Err(_) => false,
                };
                if !is_valid {
                    self.send_to_relay(peer, |session| LinkMessage::Close(peer, session));
                }
            }
        }
    }
}
