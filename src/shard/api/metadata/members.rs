//! UnregisterBroker 0 (KIP-631), AddRaftVoter 0 and RemoveRaftVoter 0 (KIP-853).
//!
//! Each commits the operator's decision, which the controller then carries out. The response waits
//! for that. Directory ids and listeners are ignored, because a node registers its own.

use crate::api::calls::Proposer;
use crate::api::error::{ApiError, invalid_request};
use crate::api::fields::WithError;
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use crate::view::BrokerView;
use thalweg_base::{NodeId, Ticks};
use thalweg_cluster::Command;
use thalweg_cluster::roster::RosterCommand;
use thalweg_wire::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
    UnregisterBrokerRequest, UnregisterBrokerResponse,
};
use thalweg_wire::{ErrorCode, StrBytes};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Goal {
    Unregister,
    AddVoter,
    RemoveVoter,
}

/// A request that waits for its decision, or for the controller to carry that out.
#[derive(Debug)]
pub struct MemberCall {
    pub context: RequestContext,
    goal: Goal,
    pub(super) node: NodeId,
}

impl Shard {
    pub(crate) fn unregister_broker(
        &mut self,
        context: RequestContext,
        request: &UnregisterBrokerRequest,
    ) {
        self.change_member(context, Goal::Unregister, request.broker_id.0, None);
    }

    pub(crate) fn add_raft_voter(&mut self, context: RequestContext, it: &AddRaftVoterRequest) {
        self.change_member(context, Goal::AddVoter, it.voter_id, it.cluster_id.as_ref());
    }

    pub(crate) fn remove_raft_voter(
        &mut self,
        context: RequestContext,
        it: &RemoveRaftVoterRequest,
    ) {
        let cluster_id = it.cluster_id.as_ref();
        self.change_member(context, Goal::RemoveVoter, it.voter_id, cluster_id);
    }

    fn change_member(
        &mut self,
        context: RequestContext,
        goal: Goal,
        id: i32,
        cluster_id: Option<&StrBytes>,
    ) {
        let node = match check(&self.view(), goal, id, cluster_id) {
            Ok(node) => node,
            Err(error) => return self.respond_to_member_call(context, goal, error),
        };
        let call = MemberCall {
            context,
            goal,
            node,
        };
        match goal {
            Goal::Unregister => self.start_removal_check(call),
            Goal::AddVoter | Goal::RemoveVoter => self.propose_member_call(call),
        }
    }

    pub(super) fn propose_member_call(&mut self, call: MemberCall) {
        let command = match call.goal {
            Goal::Unregister => RosterCommand::Unregister,
            Goal::AddVoter => RosterCommand::AddVoter,
            Goal::RemoveVoter => RosterCommand::RemoveVoter,
        };
        let commands = vec![Command::Roster(call.node, command)];
        self.propose(commands, Proposer::Member(Box::new(call)));
    }

    pub(super) fn refuse_member_call(&mut self, call: &MemberCall, error: ApiError) {
        self.respond_to_member_call(call.context, call.goal, error);
    }

    pub(crate) fn on_member_decided(&mut self, call: MemberCall, outcomes: &[Outcome]) {
        let refusal = outcomes.iter().find_map(|outcome| outcome.as_ref().err());
        // A repeated request changes nothing, and waits like the first.
        match refusal.map(ApiError::from).filter(|it| !it.code.is_none()) {
            Some(error) => self.refuse_member_call(&call, error),
            None => self.requests.calls.members.push(call),
        }
    }

    /// Responds to the calls that have a result. Runs on each peer tick.
    pub(crate) fn complete_member_calls(&mut self) {
        self.retry_removal_checks();
        for call in std::mem::take(&mut self.requests.calls.members) {
            match call.result(&self.view(), self.turn.now.ticks) {
                Some(result) => self.respond_to_member_call(call.context, call.goal, result),
                None => self.requests.calls.members.push(call),
            }
        }
    }

    fn respond_to_member_call(&mut self, context: RequestContext, goal: Goal, error: ApiError) {
        match goal {
            Goal::Unregister => self.respond(context, &UnregisterBrokerResponse::of_error(error)),
            Goal::AddVoter => self.respond(context, &AddRaftVoterResponse::of_error(error)),
            Goal::RemoveVoter => self.respond(context, &RemoveRaftVoterResponse::of_error(error)),
        }
    }
}

impl MemberCall {
    fn result(&self, view: &BrokerView<'_>, now: Ticks) -> Option<ApiError> {
        let (image, quorum, node) = (view.metadata.image()?, &view.metadata.quorum, self.node);
        let is_done = match self.goal {
            // A node may learn of its own removal only from a query.
            Goal::Unregister => {
                image.roster().removed.contains(&node) || quorum.peers.removed.contains(&node)
            }
            Goal::AddVoter => quorum.voters.contains(&node),
            Goal::RemoveVoter => !quorum.voters.contains(&node),
        };
        if is_done {
            return Some(ApiError::NONE);
        }
        if self.goal == Goal::Unregister && !image.roster().removing.contains(&node) {
            let why = format!("node {} got a replica during its removal", node.0);
            let refusal = image.check_removal(node).err();
            let error = refusal.as_ref().map(ApiError::from);
            return Some(error.unwrap_or(invalid_request(why)));
        }
        let why = "the change is recorded, and is completed once enough voters are up";
        let is_late = now.since(self.context.since) >= self.context.timeout();
        is_late.then(|| ApiError::new(ErrorCode::RequestTimedOut, why))
    }
}

/// Checks what the metadata's own rules cannot: the ids, and the state of the quorum.
fn check(
    view: &BrokerView<'_>,
    goal: Goal,
    id: i32,
    cluster_id: Option<&StrBytes>,
) -> Result<NodeId, ApiError> {
    if cluster_id.is_some_and(|id| *id != view.cluster_id()) {
        let why = format!("the id of this cluster is {}", view.cluster_id().as_str());
        return Err(ApiError::new(ErrorCode::InconsistentClusterId, why));
    }
    let is_member = |node: &NodeId| {
        let contact = view.cluster.and_then(|it| it.peers.contact(*node));
        *node == view.config.node || contact.is_some()
    };
    let Some(node) = NodeId::named_by(id).filter(is_member) else {
        let code = match goal {
            Goal::Unregister | Goal::AddVoter => ErrorCode::BrokerIdNotRegistered,
            Goal::RemoveVoter => ErrorCode::VoterNotFound,
        };
        return Err(ApiError::new(code, format!("there is no broker {id}")));
    };
    let (voters, number) = (&view.metadata.quorum.voters, node.0);
    let votes = view.cluster.is_none() || voters.contains(&node);
    match (goal, view.cluster_metadata()) {
        (Goal::AddVoter, metadata)
            if votes && metadata.is_none_or(|it| it.roster().may_vote(node)) =>
        {
            let why = format!("node {number} is a voter already");
            Err(ApiError::new(ErrorCode::DuplicateVoter, why))
        }
        (_, None) => Err(invalid_request(format!("node {number} is the only node"))),
        (Goal::RemoveVoter, _) if !votes => {
            let why = format!("node {number} is not a voter");
            Err(ApiError::new(ErrorCode::VoterNotFound, why))
        }
        _ => Ok(node),
    }
}
