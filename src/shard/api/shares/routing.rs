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
        part_index: PartIndex,
        request: ShareRequest,
    ) {
        let group = request.group().map_or("", |group| group);
        let Some(home) = self.metadata.coordinator_partition(SHARES_TOPIC, group) else {
            // The first share group creates the topic. Until then, Describe can fail immediately.
            let is_known = self.metadata.image().is_some();
            let error = if is_known && matches!(request, ShareRequest::Describe { .. }) {
                ShareError::GroupNotFound
            } else {
                ShareError::NotAvailable
            };
            return self.on_share_response(token, part_index, request.refused(error));
        };
        if self.metadata.is_led_here(home) {
            let target = (home.shard, home.partition);
            return self.send_to_share_coordinator((token, part_index), target, request);
        }
        self.send_to_leader(home, (token, part_index), PeerRequest::Share(request));
    }

    pub(crate) fn send_to_share_coordinator(
        &mut self,
        (token, part_index): (Token, PartIndex),
        (shard, partition): (ShardId, u32),
        request: ShareRequest,
    ) {
        if self.metadata.is_leaderless(shard) {
            let response = request.refused(ShareError::NotAvailable);
            return self.on_share_response(token, part_index, response);
        }
        let message = ShareMessage::Request {
            token,
            place: part_index,
            partition,
            request: Box::new(request),
        };
        self.turn.send(shard, Message::Share(message));
    }

    /// Routes a response to its origin: a client call, another shard or node, or a share partition.
    pub(crate) fn on_share_response(
        &mut self,
        token: Token,
        part_index: PartIndex,
        response: ShareResponse,
    ) {
        self.complete_request((token, part_index), PeerResponse::Share(response));
    }
}
