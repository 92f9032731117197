//! Sends requests to other nodes, handles theirs, and routes each response to its requester.
//!
//! A shard has connections only to the shards of its own number. If the other node has fewer
//! shards, the request is relayed by shard 0, which every node has.

use crate::machine::Shard;
use crate::message::{Message, RelayMessage, RequestId};
use crate::partitions::unverified::VerificationError;
use crate::peer_protocol::codec::PeerMessage;
use crate::peer_protocol::pending::Requester;
use crate::peer_protocol::request::{PeerRequest, PeerResponse};
use crate::timers::TokenOwner;
use thalweg_base::{NodeId, ShardId};
use thalweg_cluster::PartitionLocation;
use thalweg_cluster::balance::BalanceResponse;
use thalweg_shares::{SHARES_TOPIC, ShareError, ShareResponse};
use thalweg_txn::TRANSACTIONS_TOPIC;

impl Shard {
    /// Sends a request to the node that leads a partition. `complete_request` always follows.
    pub(super) fn send_to_leader(
        &mut self,
        of: PartitionLocation,
        id: RequestId,
        request: PeerRequest,
    ) {
        match self.metadata.image().and_then(|it| it.leader_of(of)) {
            Some((leader, _)) => self.send_to_peer(leader, id, request),
            None => self.complete_request(id, refusal_of(&request)),
        }
    }

    /// Sends a request to another node. `complete_request` always follows.
    pub(crate) fn send_to_peer(&mut self, to: NodeId, id: RequestId, request: PeerRequest) {
        let lacks_shard = self.metadata.image().is_some_and(|image| {
            let mut nodes = image.nodes();
            nodes.any(|(node, shards)| node == to && !shards.contains(&self.id))
        });
        if self.id != ShardId::ZERO && lacks_shard {
            let message = Box::new(RelayMessage::Request(to, request));
            return self.turn.send(ShardId::ZERO, Message::Relay(id, message));
        }
        let (refusal, now) = (refusal_of(&request), self.turn.now.ticks);
        let Some(cluster) = self.cluster.as_mut().filter(|it| it.peers.is_linked(to)) else {
            return self.complete_request(id, refusal);
        };
        cluster.pending.on_sent(id, to, refusal);
        let message = PeerMessage::Request(id, request);
        cluster.peers.send_to(to, message.encode(), now);
    }

    /// Relays another shard's request on shard 0, answers its lag queries, or takes its response.
    pub(crate) fn on_relay(&mut self, from: ShardId, id: RequestId, message: RelayMessage) {
        match message {
            RelayMessage::Request(to, request) => {
                let token = self.turn.next_token(TokenOwner::Peer);
                if let Some(cluster) = &mut self.cluster {
                    cluster
                        .pending
                        .on_received(token, Requester::Relayed(from, id.0));
                }
                self.send_to_peer(to, (token, id.1), request);
            }
            RelayMessage::Response(response) => self.complete_request(id, response),
            RelayMessage::Balance(request) => self.answer_balance_request(from, id, request),
            RelayMessage::Lag(request) => self.answer_lag_request(from, id, request),
        }
    }

    /// Passes a peer's request, under its local id, to the partition or coordinator that it names.
    pub(crate) fn on_peer_request(&mut self, id: RequestId, request: PeerRequest) {
        let (image, refusal) = (self.metadata.image(), refusal_of(&request));
        let is_led = |at: &PartitionLocation| self.metadata.is_led_here(*at);
        match request {
            PeerRequest::WriteMarker {
                topic,
                partition,
                marker,
            } => {
                let at = image.and_then(|it| it.partition(&topic, partition));
                if let Some(at) = at.filter(is_led) {
                    return self.write_txn_marker(id.0, at, marker);
                }
            }
            PeerRequest::Verify { request, newest } => {
                let key = request.id().map_or("", |id| id);
                let coordinator = self.view().local_coordinator(TRANSACTIONS_TOPIC, key);
                if let Ok((shard, partition)) = coordinator {
                    return self.send_to_txn_coordinator(id, shard, partition, request, newest);
                }
            }
            PeerRequest::Share(request) => {
                let key = request.group().map_or("", |group| group);
                let at = self.metadata.coordinator_partition(SHARES_TOPIC, key);
                if let Some(at) = at.filter(is_led) {
                    return self.send_to_share_coordinator(id, at.shard, at.partition, request);
                }
            }
            PeerRequest::DeadLetters {
                topic,
                partition,
                batch,
            } => {
                let at = image.and_then(|it| it.topic_by_id(topic)?.partition(partition));
                if let Some(at) = at.filter(is_led) {
                    return self.append_dlq_batch(id.0, at, batch);
                }
            }
            PeerRequest::Balance(request) => return self.route_balance_request(id, request),
            PeerRequest::EndOffsets(of) => return self.query_local_end_offsets(id, &of),
            PeerRequest::Backlogs(shard, _) | PeerRequest::Changes(shard, _) => {
                if self.config.shards.contains(&shard) {
                    let message = Box::new(RelayMessage::Lag(request));
                    return self.turn.send(shard, Message::Relay(id, message));
                }
            }
        }
        // The two nodes' metadata disagree about the leader.
        self.complete_request(id, refusal);
    }

    /// Routes a response to its requester: another node, another shard, or a part of this shard.
    /// A response that nothing waits for is dropped.
    pub(crate) fn complete_request(&mut self, id: RequestId, response: PeerResponse) {
        let (token, part) = id;
        let turn = &mut self.turn;
        if let Some(cluster) = &mut self.cluster
            && let Some(requester) = cluster.pending.take_requester(token)
        {
            return match requester {
                Requester::Peer(node, token) => {
                    let message = PeerMessage::Response((token, part), response);
                    cluster
                        .peers
                        .send_to(node, message.encode(), turn.now.ticks)
                }
                Requester::Relayed(shard, token) => {
                    let message = Box::new(RelayMessage::Response(response));
                    turn.send(shard, Message::Relay((token, part), message))
                }
            };
        }
        match response {
            PeerResponse::MarkerWritten { is_done } => {
                self.coordinators
                    .transactions
                    .on_marker_result(token, is_done, turn);
            }
            PeerResponse::Verified(code) => {
                let result = VerificationError::decode(code);
                self.replicas.verified(token, result, turn);
            }
            PeerResponse::Share(response) => match token.owner() {
                TokenOwner::Call => self.on_share_group_response(id, response),
                TokenOwner::DeadLetters => {
                    self.share_partitions.on_dlq_written(token, &response, turn)
                }
                _ => (self.share_partitions).on_response(token, response, &self.replicas, turn),
            },
            PeerResponse::Balance(response) => self.on_balance_response(token, response),
            PeerResponse::Backlogs(backlogs) => {
                if let Some(lag) = &mut self.lag {
                    lag.on_response(id, backlogs, turn);
                }
            }
            PeerResponse::Changes(changes) => {
                if let Some(lag) = &mut self.lag {
                    lag.on_changes(id, changes, turn);
                }
            }
        }
    }
}

/// Returns the response for a request that does not reach the leader.
fn refusal_of(request: &PeerRequest) -> PeerResponse {
    let unavailable = ShareError::NotAvailable;
    match request {
        PeerRequest::WriteMarker { .. } => PeerResponse::MarkerWritten { is_done: false },
        PeerRequest::Verify { .. } => PeerResponse::Verified(VerificationError::encode(Err(
            VerificationError::Unavailable,
        ))),
        PeerRequest::Share(request) => PeerResponse::Share(request.refused(unavailable)),
        PeerRequest::DeadLetters { .. } => {
            PeerResponse::Share(ShareResponse::Done(Err(unavailable)))
        }
        PeerRequest::EndOffsets(_) => PeerResponse::Share(ShareResponse::Ends(Vec::new())),
        PeerRequest::Balance(_) => PeerResponse::Balance(BalanceResponse::Unavailable),
        PeerRequest::Backlogs(..) => PeerResponse::Backlogs(Vec::new()),
        PeerRequest::Changes(..) => PeerResponse::Changes(None),
    }
}

impl PeerRequest {
    /// Returns the owner of the token under which this node serves the request.
    pub(crate) fn token_owner(&self) -> TokenOwner {
        match self {
            Self::WriteMarker { .. } => TokenOwner::TxnMarker,
            Self::DeadLetters { .. } => TokenOwner::DeadLetters,
            _ => TokenOwner::Peer,
        }
    }
}
