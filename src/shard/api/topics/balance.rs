//! The requests of `thalweg cluster balance`, `remove-node` and `demote`, which the controller
//! answers. Only the moves between shards are reported by their own node.
//!
//! They are a tagged field of ListPartitionReassignments if they only read, and otherwise of
//! AlterPartitionReassignments, so the ACLs of these APIs apply. Other brokers ignore the field.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::balancer;
use crate::api::calls::Proposer;
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use crate::timers::TokenOwner;
use thalweg_base::NodeId;
use thalweg_cluster::balance::{BalanceCommand, BalanceRequest, BalanceResponse};
use thalweg_cluster::{Command, ConditionCommand, MetadataVersion, Refusal};
use thalweg_wire::ApiKey;
use thalweg_wire::codes::BALANCE;
use thalweg_wire::messages::{
    AlterPartitionReassignmentsResponse, ListPartitionReassignmentsResponse,
};

/// A request that changes the metadata or starts the balancer. It is proposed here, so that it has
/// a deadline.
#[derive(Debug)]
pub struct BalanceCommandCall {
    pub context: RequestContext,
    command: Command,
}

impl Shard {
    pub(super) fn balance(&mut self, context: RequestContext, tag: &Bytes) {
        let may_alter = context.to.api == ApiKey::AlterPartitionReassignments;
        let request = serde_json::from_slice(tag).ok().filter(|it| match it {
            BalanceRequest::Plan(_) | BalanceRequest::ShardMoves(_) => true,
            BalanceRequest::Start
            | BalanceRequest::Cordon(_)
            | BalanceRequest::Uncordon(_)
            | BalanceRequest::Demote(_)
            | BalanceRequest::Promote(_) => may_alter,
            BalanceRequest::Sizes { .. } | BalanceRequest::Stored(_) => false,
        });
        let refused = |why: &str| BalanceResponse::Refused(why.to_owned());
        let is_clustered = self.view().cluster_metadata().is_some();
        let response = match (request, self.metadata.quorum.leader) {
            (None, _) => refused("the request is malformed, or not allowed in this API"),
            (Some(BalanceRequest::Plan(_)), _) if !is_clustered => {
                BalanceResponse::Plan(Box::default())
            }
            (Some(BalanceRequest::ShardMoves(first)), _) => {
                return self.query_shard_moves(context, first);
            }
            (Some(_), _) if !is_clustered => refused("the cluster has one node"),
            (Some(BalanceRequest::Cordon(node)), _) => {
                return self.propose_balance_command(context, BalanceCommand::Cordon(node));
            }
            (Some(BalanceRequest::Uncordon(node)), _) => {
                return self.propose_balance_command(context, BalanceCommand::Uncordon(node));
            }
            (Some(BalanceRequest::Start), _) => {
                return self.propose_balance_command(context, BalanceCommand::Start);
            }
            (Some(BalanceRequest::Demote(node)), _) => {
                let command = Command::Condition(node, ConditionCommand::Demote);
                return self.propose_for_operator(context, command);
            }
            (Some(BalanceRequest::Promote(node)), _) => {
                let command = Command::Condition(node, ConditionCommand::Promote);
                return self.propose_for_operator(context, command);
            }
            (Some(_), None) => BalanceResponse::Unavailable,
            (Some(request), Some(controller)) => {
                return self.forward_balance_request(context, controller, request);
            }
        };
        self.respond_to_balance(context, &response);
    }

    /// Has the first running node from `first` on report the moves between its shards.
    fn query_shard_moves(&mut self, context: RequestContext, first: NodeId) {
        let node = match self.view().cluster_metadata() {
            Some(it) if it.has_node_below(MetadataVersion::Release0_7) => {
                let why = "a node runs a release before 0.7".to_owned();
                return self.respond_to_balance(context, &BalanceResponse::Refused(why));
            }
            Some(it) => {
                let nodes = it.nodes().map(|(node, _)| node);
                nodes
                    .filter(|node| *node >= first && it.is_live(*node))
                    .min()
            }
            None => Some(self.config.node).filter(|node| *node >= first),
        };
        match node {
            Some(node) => {
                self.forward_balance_request(context, node, BalanceRequest::ShardMoves(node))
            }
            None => self.respond_to_balance(context, &BalanceResponse::ShardMoves(None)),
        }
    }

    fn forward_balance_request(&mut self, context: RequestContext, to: NodeId, it: BalanceRequest) {
        let token = self.turn.next_token(TokenOwner::Call);
        self.requests.calls.balance.insert(token, context);
        self.send_balance_request(to, token, it);
    }

    fn propose_balance_command(&mut self, context: RequestContext, command: BalanceCommand) {
        self.propose_for_operator(context, Command::Balance(command));
    }

    fn propose_for_operator(&mut self, context: RequestContext, command: Command) {
        let commands = vec![command.clone()];
        self.propose(
            commands,
            Proposer::BalanceCommand(Box::new(BalanceCommandCall { context, command })),
        );
    }

    pub(in crate::api) fn on_balance_command_decided(
        &mut self,
        call: BalanceCommandCall,
        outcomes: &[Outcome],
    ) {
        let response = match outcomes {
            [Ok(_)] => {
                balancer::log(&call.command);
                BalanceResponse::Accepted
            }
            [Err(Refusal::Unchanged)] => BalanceResponse::Accepted,
            [Err(Refusal::NotPossible { why })] => BalanceResponse::Refused(why.to_string()),
            _ => BalanceResponse::Unavailable,
        };
        self.respond_to_balance(call.context, &response);
    }

    pub(super) fn respond_to_balance(&mut self, context: RequestContext, it: &BalanceResponse) {
        let json = serde_json::to_vec(it).expect("a response is representable in JSON");
        let tags = BTreeMap::from([(BALANCE, json.into())]);
        if context.to.api == ApiKey::AlterPartitionReassignments {
            let response = AlterPartitionReassignmentsResponse::default().with_error_message(None);
            self.respond(context, &response.with_unknown_tagged_fields(tags));
        } else {
            let response = ListPartitionReassignmentsResponse::default().with_error_message(None);
            self.respond(context, &response.with_unknown_tagged_fields(tags));
        }
    }
}
