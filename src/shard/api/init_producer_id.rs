//! InitProducerId 0-5: assigns producer ids from a block that the controller allocated to this
//! shard. Transactional requests continue to their coordinator with an unused id, as does EndTxn
//! when the producer epoch is exhausted.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use crate::api::calls::Proposer;
use crate::clients::connections::Connections;
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use thalweg_cluster::{ChangeKind, Command};
use thalweg_runtime::ConnectionId;
use thalweg_txn::request::InitProducerId;
use thalweg_txn::{Producer, TxnRequest};
use thalweg_wire::messages::{InitProducerIdRequest, InitProducerIdResponse};
use thalweg_wire::{ErrorCode, StrBytes};

use super::error::ApiError;
use super::transactions::{ReplyKind, end_txn_reply};

/// The producer ids that this shard can assign, and the requests that wait for the next block.
#[derive(Debug, Default)]
pub struct ProducerIds {
    block: Range<i64>,
    waiting: VecDeque<Waiting>,
}

/// A request waiting for a producer id, with the coordinator request if it is transactional.
#[derive(Debug)]
struct Waiting {
    context: RequestContext,
    routed: Option<Box<(ReplyKind, TxnRequest)>>,
}

impl Shard {
    pub(super) fn init_producer_id(
        &mut self,
        context: RequestContext,
        request: InitProducerIdRequest,
        client_id: Option<StrBytes>,
    ) {
        let id = request.transactional_id;
        // Producer id and epoch must both be given, or neither.
        let named = (request.producer_id.0 != -1, request.producer_epoch != -1);
        if named.0 != named.1 || id.as_ref().is_some_and(|id| id.is_empty()) {
            return self.respond(context, &refusal(ErrorCode::InvalidRequest));
        }
        let routed = id.map(|id| {
            let current = Producer {
                id: request.producer_id.0,
                epoch: request.producer_epoch,
            };
            let routed = TxnRequest::Begin(InitProducerId {
                id: id.as_str().into(),
                timeout_ms: request.transaction_timeout_ms,
                known: named.0.then_some(current),
                fresh: -1,
                client: describe_client(
                    &self.clients.connections,
                    context.connection,
                    client_id.as_deref(),
                ),
            });
            (ReplyKind::InitProducerId, routed)
        });
        // An idempotent producer that asks for a new epoch gets a new id, as in Kafka.
        self.wait_for_producer_id(context, routed);
    }

    /// Allocates an unused producer id. Then responds with it, or passes it in `routed` to the
    /// transaction coordinator.
    pub(super) fn wait_for_producer_id(
        &mut self,
        context: RequestContext,
        routed: Option<(ReplyKind, TxnRequest)>,
    ) {
        let (ids, routed) = (&mut self.requests.producer_ids, routed.map(Box::new));
        ids.waiting.push_back(Waiting { context, routed });
        if ids.waiting.len() == 1 || !ids.block.is_empty() {
            self.assign_producer_ids();
        }
    }

    /// Serves or fails the waiting requests after the controller's producer id block allocation.
    pub(crate) fn on_producer_id_block(&mut self, outcomes: &[Outcome]) {
        match outcomes.first() {
            Some(Ok(change)) => {
                if let ChangeKind::ProducerIds { first, count } = change.kind {
                    self.requests.producer_ids.block = first..first + i64::from(count);
                }
                self.assign_producer_ids();
            }
            Some(Err(error)) => {
                let code = ApiError::from(error).code;
                for waiting in std::mem::take(&mut self.requests.producer_ids.waiting) {
                    match waiting.routed {
                        Some(routed) if matches!(routed.1, TxnRequest::End { .. }) => {
                            // Fails with a retriable error.
                            self.send_frame(
                                waiting.context,
                                end_txn_reply(waiting.context.to, None),
                            );
                        }
                        _ => self.respond(waiting.context, &refusal(code)),
                    }
                }
            }
            None => {}
        }
    }

    fn assign_producer_ids(&mut self) {
        while let Some(waiting) = self.requests.producer_ids.waiting.pop_front() {
            let Some(id) = self.requests.producer_ids.block.next() else {
                self.requests.producer_ids.waiting.push_front(waiting);
                let commands = vec![Command::NextProducerIdBlock];
                return self.propose(commands, Proposer::ProducerIdBlock);
            };
            let Waiting { context, routed } = waiting;
            if let Some(routed) = routed {
                let (kind, mut routed) = *routed;
                routed.set_new_producer_id(id);
                self.route_txn_requests(context, kind, vec![routed]);
            } else {
                let response = InitProducerIdResponse::default()
                    .with_producer_id(id.into())
                    .with_producer_epoch(0);
                self.respond(context, &response);
            }
        }
    }
}

pub(super) fn refusal(code: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse::default()
        .with_error_code(code.code())
        .with_producer_id((-1).into())
        .with_producer_epoch(-1)
}

/// Formats the client id and address for operators.
fn describe_client(
    connections: &Connections,
    connection: ConnectionId,
    client_id: Option<&str>,
) -> Arc<str> {
    let id = client_id.unwrap_or_default();
    match connections.get(connection) {
        Some(client) => format!("{id} at {}", client.peer.ip().to_canonical()).into(),
        None => id.into(),
    }
}
