//! Routes requests to share coordinators. Members and partition leaders may be on any node, so a
//! request is sent over a peer link if another node leads the group's `__share_group_state`
//! partition.

use crate::machine::Shard;
use crate::message::{Message, PartIndex, ShareMessage};
use crate::peer_protocol::request::{PeerRequest, PeerResponse};
use crate::timers::Token;
use thalweg_base::ShardId;
use thalweg_shares::{SHARES_TOPIC, ShareError, ShareRequest, ShareResponse};

impl Shard {
    /// Sends a request to the group's share coordinator. The result goes to `on_share_response`.
    pub(crate) fn route_share_request(
        &mut self,
        token: Token,
        place: PartIndex,
        request: ShareRequest,
    ) {
        let group = request.group().map_or("", |group| group);
        let Some(home) = self.metadata.coordinator_partition(SHARES_TOPIC, group) else {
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
        self.send_to_leader(home, (token, place), PeerRequest::Share(request));
    }

    pub(crate) fn send_to_share_coordinator(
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
        self.complete_request((token, place), PeerResponse::Share(response));
    }
}
