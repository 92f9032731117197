//! The requests in flight between one shard and other nodes.

use std::collections::BTreeMap;
use std::mem::discriminant;

use super::request::PeerResponse;
use crate::message::RequestId;
use crate::timers::Token;
use thalweg_base::{NodeId, ShardId};

/// The sender of a request that this shard handles or relays, with the sender's token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requester {
    Peer(NodeId, Token),
    Relayed(ShardId, Token),
}

#[derive(Debug, Default)]
pub struct PendingRequests {
    /// Outgoing requests, each with its destination and the response to use if the link is lost.
    sent: BTreeMap<RequestId, (NodeId, PeerResponse)>,
    /// Incoming requests by local token, since tokens are unique only within a shard.
    received: BTreeMap<Token, Requester>,
}

impl PendingRequests {
    pub fn on_sent(&mut self, id: RequestId, to: NodeId, refusal: PeerResponse) {
        self.sent.insert(id, (to, refusal));
    }

    pub fn on_received(&mut self, token: Token, from: Requester) {
        self.received.insert(token, from);
    }

    /// Removes an incoming request and returns its sender, or `None` if `token` belongs to none.
    pub fn take_requester(&mut self, token: Token) -> Option<Requester> {
        self.received.remove(&token)
    }

    /// Removes the request that `response` completes, and returns the response. Returns `None` if
    /// no such request is in flight, as after a lost link.
    pub fn accept(
        &mut self,
        from: NodeId,
        id: RequestId,
        response: PeerResponse,
    ) -> Option<PeerResponse> {
        let (to, refusal) = self.sent.get(&id)?;
        if *to != from || discriminant(refusal) != discriminant(&response) {
            return None;
        }
        self.sent.remove(&id);
        Some(response)
    }

    /// Forgets the requests from and to `node`, and returns the error responses for the latter.
    pub fn on_link_lost(&mut self, node: NodeId) -> Vec<(RequestId, PeerResponse)> {
        self.received
            .retain(|_, from| !matches!(from, Requester::Peer(peer, _) if *peer == node));
        let lost = self.sent.extract_if(.., |_, (to, _)| *to == node);
        lost.map(|(id, (_, refusal))| (id, refusal)).collect()
    }
}
