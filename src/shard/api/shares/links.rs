//! Routes requests to share coordinators. Members and partition leaders may be on any node, so a
//! request is sent over a peer link if another node leads the group's `__share_group_state`
//! partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};

use crate::api::calls::Call;
use crate::api::transactions::relay::with_token;
use crate::connection::peer_frames::PeerFrameType;
use crate::machine::Shard;
use crate::message::{Message, PartIndex, ShareMessage};
use crate::timers::Token;
use thalweg_base::{LogThrottle, NodeId, ShardId};
use thalweg_shares::{SHARES_TOPIC, ShareError, ShareRequest, ShareResponse, request};

/// The frame types of a share coordinator request and its response.
const REQUEST: u8 = PeerFrameType::ShareRequest as u8;
const RESPONSE: u8 = PeerFrameType::ShareResponse as u8;
/// The frame type of a dead-letter batch. Supported by nodes that support group configs.
pub(super) const DEAD_LETTERS: u8 = PeerFrameType::DeadLetters as u8;
/// The frame type of an end offsets request. Supported from `END_OFFSETS_VERSION` on.
pub(super) const END_OFFSETS: u8 = PeerFrameType::Ends as u8;

/// In-flight share requests between this shard and the same shard on other nodes.
#[derive(Debug, Default)]
pub struct ShareLinks {
    /// Outgoing requests, each with the response to use if the link is lost.
    sent: BTreeMap<(Token, PartIndex), (NodeId, ShareResponse)>,
    /// Incoming requests, each with the sender and its token.
    received: BTreeMap<Token, (NodeId, Token)>,
    /// Requests that shard 0 relays for another shard, with that shard's token.
    relayed: BTreeMap<Token, (ShardId, Token)>,
    /// Dead letters that are being appended here.
    pub(super) letters: BTreeSet<Token>,
    /// The per-group throttle for warnings about dropped dead letters.
    pub(super) warnings: BTreeMap<Arc<str>, LogThrottle>,
}

impl ShareLinks {
    pub fn handles(frame: &[u8]) -> bool {
        matches!(frame.first(), Some(&(REQUEST..=END_OFFSETS)))
    }
}

impl Shard {
    /// Sends a request to the group's share coordinator. The result goes to `on_share_response`.
    pub(crate) fn route_share_request(
        &mut self,
        token: Token,
        place: PartIndex,
        request: ShareRequest,
    ) {
        let group = request.group().map_or("", |group| group);
        let Some(home) = self.coordinator_partition(SHARES_TOPIC, group) else {
            // The first share group creates the topic. Until then, Describe can fail immediately.
            let is_known = self.metadata.known().is_some();
            let error = if is_known && matches!(request, ShareRequest::Describe { .. }) {
                ShareError::GroupNotFound
            } else {
                ShareError::NotAvailable
            };
            return self.on_share_response(token, place, request.refused(error));
        };
        if self.metadata.is_led_here(home) {
            let target = (home.shard, home.partition);
            return self.send_to_share_coordinator((token, place), target, request);
        }
        let known = self.metadata.known();
        let leader = known.and_then(|known| known.leader_of(home));
        let refusal = request.refused(ShareError::NotAvailable);
        let leader = leader.map(|(leader, _)| leader);
        let frame = encode(REQUEST, token, place, &request);
        self.send_share_frame(leader, (token, place), frame, refusal);
    }

    /// Sends a request to another node. Completes it with `refusal` if the node is unreachable.
    pub(super) fn send_share_frame(
        &mut self,
        to: Option<NodeId>,
        (token, place): (Token, PartIndex),
        frame: Option<Bytes>,
        refusal: ShareResponse,
    ) {
        let request = to.zip(frame);
        if let Some((to, frame)) = request.clone().filter(|(to, _)| self.needs_relay(*to)) {
            let message = ShareMessage::Relay {
                token,
                place,
                to,
                frame,
                refusal: Box::new(refusal),
            };
            return self.turn.send(ShardId::ZERO, Message::Share(message));
        }
        let now = self.turn.now.ticks;
        let sent = request.and_then(|(to, frame)| {
            let nodes = self.nodes.as_mut()?;
            nodes.peers.contact(to)?.link?;
            nodes.peers.send_to(to, vec![frame], now);
            Some(to)
        });
        match sent {
            Some(leader) => {
                let links = &mut self.requests.share_links;
                links.sent.insert((token, place), (leader, refusal));
            }
            None => self.on_share_response(token, place, refusal),
        }
    }

    /// Relays another shard's request from shard 0 to a node that lacks that shard.
    pub(crate) fn relay_share_frame(
        &mut self,
        (from, origin, place): (ShardId, Token, PartIndex),
        to: NodeId,
        frame: &[u8],
        refusal: ShareResponse,
    ) {
        let token = self.turn.next_token();
        let links = &mut self.requests.share_links;
        links.relayed.insert(token, (from, origin));
        let frame = with_token(frame, token);
        self.send_share_frame(Some(to), (token, place), Some(frame), refusal);
    }

    pub(super) fn send_to_share_coordinator(
        &mut self,
        (token, place): (Token, PartIndex),
        (shard, partition): (ShardId, u32),
        request: ShareRequest,
    ) {
        if self.metadata.is_leaderless(shard) {
            let response = request.refused(ShareError::NotAvailable);
            return self.on_share_response(token, place, response);
        }
        let message = ShareMessage::Request {
            token,
            place,
            partition,
            request: Box::new(request),
        };
        self.turn.send(shard, Message::Share(message));
    }

    /// Routes a response to its origin: a client call, another shard or node, or a share partition.
    pub(crate) fn on_share_response(
        &mut self,
        token: Token,
        place: PartIndex,
        response: ShareResponse,
    ) {
        if let Some(Call::ShareGroup(_)) = self.requests.calls.get_mut(token) {
            return self.on_share_group_response(token, place, response);
        }
        if let Some((shard, token)) = self.requests.share_links.relayed.remove(&token) {
            let message = ShareMessage::Response {
                token,
                place,
                response: Box::new(response),
            };
            return self.turn.send(shard, Message::Share(message));
        }
        if let Some((node, origin)) = self.requests.share_links.received.remove(&token) {
            if let Some(nodes) = &mut self.nodes
                && let Some(frame) = encode(RESPONSE, origin, place, &response)
            {
                let now = self.turn.now.ticks;
                nodes.peers.send_to(node, vec![frame], now);
            }
            return;
        }
        let (owner, turn) = (&self.owner, &mut self.turn);
        self.share_partitions
            .on_response(token, response, owner, turn);
    }

    /// Handles a peer's share request or response. Returns false if it is malformed.
    pub(crate) fn on_share_frame(&mut self, from: NodeId, frame: &[u8]) -> bool {
        self.handle_share_frame(from, frame).is_some()
    }

    fn handle_share_frame(&mut self, from: NodeId, mut frame: &[u8]) -> Option<()> {
        let kind = frame.try_get_u8().ok()?;
        let token = Token(frame.try_get_u64().ok()?);
        let place = PartIndex(frame.try_get_u32().ok()?);
        if kind == RESPONSE {
            let response: ShareResponse = serde_json::from_slice(frame).ok()?;
            // The request may already have been failed.
            let links = &mut self.requests.share_links;
            if links.sent.remove(&(token, place)).is_some() {
                self.on_share_response(token, place, response);
            }
            return Some(());
        }
        let local = self.turn.next_token();
        if kind == DEAD_LETTERS {
            self.requests
                .share_links
                .received
                .insert(local, (from, token));
            return self.on_peer_dlq_batch(local, frame);
        }
        if kind == END_OFFSETS {
            let places: Vec<request::TopicIdPartition> = serde_json::from_slice(frame).ok()?;
            self.requests
                .share_links
                .received
                .insert(local, (from, token));
            self.query_local_end_offsets((local, place), &places);
            return Some(());
        }
        let request: ShareRequest = serde_json::from_slice(frame).ok()?;
        self.requests
            .share_links
            .received
            .insert(local, (from, token));
        let group = request.group().map_or("", |group| group);
        let home = self.coordinator_partition(SHARES_TOPIC, group);
        match home.filter(|home| self.metadata.is_led_here(*home)) {
            Some(home) => {
                let target = (home.shard, home.partition);
                self.send_to_share_coordinator((local, place), target, request);
            }
            // The two nodes' metadata disagree about the leader.
            None => {
                let response = request.refused(ShareError::NotAvailable);
                self.on_share_response(local, place, response);
            }
        }
        Some(())
    }

    /// Fails the share requests in flight to a node whose link was lost.
    pub(crate) fn share_link_lost(&mut self, to: NodeId) {
        let links = &mut self.requests.share_links;
        links.received.retain(|_, (node, _)| *node != to);
        let lost = links.sent.extract_if(.., |_, (node, _)| *node == to);
        let lost: Vec<_> = lost.collect();
        for ((token, place), (_, refusal)) in lost {
            self.on_share_response(token, place, refusal);
        }
    }
}

pub(super) fn encode(
    kind: u8,
    token: Token,
    place: PartIndex,
    body: &impl serde::Serialize,
) -> Option<Bytes> {
    let mut frame = vec![kind];
    frame.put_u64(token.0);
    frame.put_u32(place.0);
    serde_json::to_writer(&mut frame, body).ok()?;
    Some(frame.into())
}
