//! Logins, the enforcement of quotas, and the requests that describe and change users, ACLs and
//! quotas. A change is a metadata command.

pub mod control;
pub mod refusal;

mod acls;
mod denials;
mod login;
mod memory;
pub(super) mod quotas;
mod throttle;
pub(super) mod tokens;
pub(super) mod users;

use super::error::ApiError;
use crate::api::calls::Proposer;
use crate::api::fields::Encoded;
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use crate::reservation::Reservation;
use thalweg_access::audit::{AuditEvent, AuditKind};
use thalweg_access::{AccessCommand, Principal};
use thalweg_cluster::{ChangeKind, Command};
use thalweg_wire::reply::{self, Encodable};

type Finish = dyn FnOnce(&[Outcome]) -> Encoded;

/// A request that waits for the controller's decision on its commands.
pub struct SecurityCall {
    pub context: RequestContext,
    /// The audit event of a change, without its detail. The connection may be closed by then.
    event: AuditEvent,
    /// The memory that is reserved for the new entries.
    reserved: Reservation,
    finish: Box<Finish>,
}

impl std::fmt::Debug for SecurityCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SecurityCall({:?})", self.context)
    }
}

impl Shard {
    pub(super) fn requester(&self, context: RequestContext) -> Principal {
        let connection = self.clients.connections.get(context.connection);
        connection.map_or_else(Principal::anonymous, |it| it.access.principal.clone())
    }

    /// Proposes commands, and responds with what `finish` builds from their outcomes.
    fn propose_access<R: Encodable>(
        &mut self,
        context: RequestContext,
        commands: Vec<AccessCommand>,
        finish: impl FnOnce(&[Outcome]) -> R + 'static,
    ) {
        let connection = self.clients.connections.get(context.connection);
        let Some(connection) = connection.filter(|_| !commands.is_empty()) else {
            return self.respond(context, &finish(&[]));
        };
        let state = self.metadata.access();
        let reserved = match self.access.memory.reserve(&commands, state, &self.config) {
            Ok(reserved) => reserved,
            Err(refusal) => {
                let outcomes: Vec<Outcome> = vec![Err(refusal); commands.len()];
                return self.respond(context, &finish(&outcomes));
            }
        };
        let call = SecurityCall {
            context,
            reserved,
            event: AuditEvent {
                event: AuditKind::Changed,
                principal: Some(connection.access.principal.to_string()),
                host: connection.host(),
                via: format!("{:?}", context.to.api),
                operation: None,
                resource: None,
                detail: None,
            },
            finish: Box::new(move |outcomes| reply::encode(context.to, &finish(outcomes))),
        };
        let commands = commands.into_iter().map(Command::Access).collect();
        self.propose(commands, Proposer::Security(Box::new(call)));
    }

    pub(super) fn finish_security_call(&mut self, call: SecurityCall, outcomes: &[Outcome]) {
        drop(call.reserved);
        let audited = outcomes
            .iter()
            .filter(|_| self.config.security.audit.is_some());
        for change in audited.flatten() {
            let ChangeKind::Access(change) = &change.kind else {
                continue;
            };
            for detail in change.describe() {
                let (detail, event) = (Some(detail), call.event.clone());
                self.audit(|| AuditEvent { detail, ..event });
            }
        }
        self.send_frame(call.context, (call.finish)(outcomes));
    }
}

/// Returns the error of a command. One that changes nothing has succeeded.
fn error_of(outcome: Option<&Outcome>) -> ApiError {
    match outcome {
        Some(Err(refusal)) => ApiError::from(refusal),
        Some(Ok(_)) | None => ApiError::NONE,
    }
}
