//! The check before UnregisterBroker is proposed: a running node must store no records.
//!
//! A removed node never serves again, and the metadata does not know its set-aside copies and
//! former replicas. So its shards are asked in turn. A fenced node is not, because one that is down
//! for good must remain removable.

use super::members::MemberCall;
use crate::api::error::{ApiError, invalid_request};
use crate::machine::Shard;
use crate::timers::TokenOwner;
use thalweg_base::{NodeId, ShardId};
use thalweg_cluster::balance::{BalanceRequest, BalanceResponse};
use thalweg_cluster::{Metadata, NodeState};
use thalweg_wire::ErrorCode;

/// An UnregisterBroker whose node has not yet shown all its shards to be empty.
#[derive(Debug)]
pub struct RemovalCheck {
    call: MemberCall,
    /// The shard to ask. Those before it are empty.
    shard: ShardId,
    /// Whether a query is in flight. Otherwise the next tick sends one.
    is_sent: bool,
    /// Whether the shard has answered that it has replicas.
    has_replicas: bool,
}

/// Returns true if the node runs, and has this shard.
fn is_checked(metadata: &Metadata, node: NodeId, shard: ShardId) -> bool {
    let member = metadata
        .member(node)
        .filter(|it| it.state != NodeState::Gone);
    member.is_some_and(|it| usize::from(shard.0) < it.journals.len())
}

impl Shard {
    pub(super) fn start_removal_check(&mut self, call: MemberCall) {
        self.check_shard(call, ShardId::ZERO, false);
    }

    /// Asks a shard of the node, or proposes the removal if none is left.
    fn check_shard(&mut self, call: MemberCall, shard: ShardId, has_replicas: bool) {
        let (node, image) = (call.node, self.metadata.image());
        if !image.is_some_and(|it| is_checked(it, node, shard)) {
            return self.propose_member_call(call);
        }
        let check = RemovalCheck {
            call,
            shard,
            is_sent: true,
            has_replicas,
        };
        let token = self.turn.next_token(TokenOwner::Call);
        self.requests.calls.removal_checks.insert(token, check);
        self.send_balance_request(node, token, BalanceRequest::Stored(shard));
    }

    pub(in crate::api) fn on_removal_check_response(
        &mut self,
        mut check: RemovalCheck,
        response: &BalanceResponse,
    ) {
        let node = check.call.node;
        if let BalanceResponse::Stored { replicas, copies } = *response {
            if replicas == 0 && copies == 0 {
                return self.check_shard(check.call, ShardId(check.shard.0 + 1), false);
            }
            let image = self.metadata.image();
            if let Some(refusal) = image.and_then(|it| it.check_removal(node).err()) {
                return self.refuse_member_call(&check.call, ApiError::from(&refusal));
            }
            if copies > 0 {
                let why = format!(
                    "node {} has set aside records that no other node is known to have: restore \
                     or delete them with 'thalweg cluster set-aside'",
                    node.0
                );
                let error = invalid_request(why);
                return self.refuse_member_call(&check.call, error);
            }
            check.has_replicas = true;
        }
        check.is_sent = false;
        let token = self.turn.next_token(TokenOwner::Call);
        self.requests.calls.removal_checks.insert(token, check);
    }

    /// Refuses the requests that have timed out, and asks again for the others.
    pub(super) fn retry_removal_checks(&mut self) {
        let now = self.turn.now.ticks;
        for (token, check) in std::mem::take(&mut self.requests.calls.removal_checks) {
            let (context, node) = (check.call.context, check.call.node.0);
            if now.since(context.since) >= context.timeout() {
                let why = match check.has_replicas {
                    true => format!(
                        "node {node} keeps replicas that have moved away until their partitions \
                         have running leaders and its disk works"
                    ),
                    false => format!("node {node} does not answer whether it stores records"),
                };
                let error = ApiError::new(ErrorCode::RequestTimedOut, why);
                self.refuse_member_call(&check.call, error);
            } else if check.is_sent {
                self.requests.calls.removal_checks.insert(token, check);
            } else {
                self.check_shard(check.call, check.shard, check.has_replicas);
            }
        }
    }
}
