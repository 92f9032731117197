//! Sends the requests of `links` to other nodes, and returns their responses.
//!
//! A shard has links only to the shards of its own number. If the other node has fewer shards, the
//! request goes through shard 0, which every node has.

use bytes::Bytes;

use crate::machine::Shard;
use crate::message::{Message, PeerReply, TxnMessage};
use crate::partitions::unverified::VerificationError;
use crate::timers::Token;
use thalweg_base::{NodeId, ShardId};

impl Shard {
    /// Returns true if requests to `node` must go through shard 0, as that node lacks this shard.
    pub(crate) fn needs_relay(&self, node: NodeId) -> bool {
        let mut nodes = self.metadata.known().into_iter().flat_map(|it| it.nodes());
        self.id != ShardId::ZERO
            && nodes.any(|(other, shards)| other == node && !shards.contains(&self.id))
    }

    /// Sends a request to another node. Always results in a call to `on_txn_peer_reply`.
    pub(super) fn send_request(&mut self, to: NodeId, token: Token, frame: Bytes) {
        if self.needs_relay(to) {
            let message = TxnMessage::Relay { token, to, frame };
            return self.turn.send(ShardId::ZERO, Message::Txn(message));
        }
        let linked = self.nodes.as_mut().filter(|nodes| {
            let contact = nodes.peers.contact(to);
            contact.is_some_and(|contact| contact.link.is_some())
        });
        let Some(nodes) = linked else {
            return self.on_txn_peer_reply(token, PeerReply::Unreachable);
        };
        nodes.txn_links.sent.insert(token, to);
        nodes.peers.send_to(to, vec![frame], self.turn.now.ticks);
    }

    /// Relays another shard's request. Runs on shard 0.
    pub(crate) fn relay_request(&mut self, origin: (ShardId, Token), to: NodeId, frame: &[u8]) {
        let token = self.turn.next_token();
        if let Some(nodes) = &mut self.nodes {
            nodes.txn_links.relayed.insert(token, origin);
        }
        self.send_request(to, token, with_token(frame, token));
    }

    /// Passes the outcome of `send_request` to the originating coordinator, partition or shard.
    pub(crate) fn on_txn_peer_reply(&mut self, token: Token, reply: PeerReply) {
        let turn = &mut self.turn;
        let links = self.nodes.as_mut().map(|nodes| &mut nodes.txn_links);
        if let Some((shard, token)) = links.and_then(|links| links.relayed.remove(&token)) {
            return turn.send(shard, Message::Txn(TxnMessage::Relayed { token, reply }));
        }
        match reply {
            PeerReply::Marked { is_done } => {
                self.transactions.on_marker_result(token, is_done, turn);
            }
            PeerReply::Verified(code) => {
                self.owner
                    .verified(token, VerificationError::decode(code), turn)
            }
            // A coordinator sends its marker again, and a producer its batch.
            PeerReply::Unreachable => {
                if !self.transactions.on_marker_result(token, false, turn) {
                    self.owner
                        .verified(token, Err(VerificationError::Unavailable), turn);
                }
            }
        }
    }
}

/// Copies a request frame and replaces its token, because tokens are unique only within a shard.
pub fn with_token(frame: &[u8], token: Token) -> Bytes {
    let mut frame = frame.to_vec();
    frame[1..=size_of::<u64>()].copy_from_slice(&token.0.to_be_bytes());
    frame.into()
}
