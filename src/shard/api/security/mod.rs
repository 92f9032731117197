//! Logins, the enforcement of quotas, and the requests that describe and change users, ACLs and
//! quotas. A change is a metadata command.

pub mod control;
pub mod refusal;

mod acls;
mod login;
mod quotas;
mod throttle;
mod users;

use bytes::Bytes;

use super::calls::Call;
use super::error::ApiError;
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use thalweg_access::AccessCommand;
use thalweg_access::audit::{AuditEvent, AuditKind};
use thalweg_cluster::{ChangeKind, Command};
use thalweg_wire::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenResponse,
    ExpireDelegationTokenResponse, RenewDelegationTokenResponse,
};
use thalweg_wire::reply::{self, Encodable};
use thalweg_wire::{ErrorCode, Request, StrBytes, WireError};

/// The first version of CreateDelegationToken whose response names the requester (KIP-373).
const TOKEN_REQUESTER_SINCE: i16 = 3;

type Finish = dyn FnOnce(&[Outcome]) -> Result<Bytes, WireError>;

/// A request that waits for the controller's decision on its commands.
pub struct SecurityCall {
    context: RequestContext,
    /// The audit event of a change, without its detail. The connection may be closed by then.
    event: AuditEvent,
    finish: Box<Finish>,
}

impl std::fmt::Debug for SecurityCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SecurityCall({:?})", self.context)
    }
}

impl Shard {
    /// Dispatches the requests about logins, users, ACLs and quotas, and passes on the rest.
    pub(super) fn handle_security_request(
        &mut self,
        context: RequestContext,
        request: Request,
        client_id: Option<StrBytes>,
    ) {
        let access = self.metadata.access();
        match request {
            Request::SaslHandshake(it) => self.sasl_handshake(context, it, client_id),
            Request::SaslAuthenticate(it) => self.sasl_authenticate(context, &it),
            Request::DescribeAcls(it) => self.respond(context, &self.describe_acls(&it)),
            Request::CreateAcls(it) => self.create_acls(context, &it),
            Request::DeleteAcls(it) => self.delete_acls(context, &it),
            Request::DescribeUserScramCredentials(it) => {
                self.respond(context, &users::describe(&self.users(), it));
            }
            Request::AlterUserScramCredentials(it) => self.alter_users(context, &it),
            Request::DescribeClientQuotas(it) => {
                self.respond(context, &quotas::describe(&access.quotas, &it));
            }
            Request::AlterClientQuotas(it) => self.alter_quotas(context, &it),
            Request::CreateDelegationToken(it) => self.refuse_token_creation(context, it),
            Request::RenewDelegationToken(_) => {
                let response = RenewDelegationTokenResponse::default();
                self.respond(
                    context,
                    &response.with_error_code(self.token_error(context)),
                );
            }
            Request::ExpireDelegationToken(_) => {
                let response = ExpireDelegationTokenResponse::default();
                self.respond(
                    context,
                    &response.with_error_code(self.token_error(context)),
                );
            }
            Request::DescribeDelegationToken(_) => {
                let response = DescribeDelegationTokenResponse::default();
                self.respond(
                    context,
                    &response.with_error_code(self.token_error(context)),
                );
            }
            request => self.handle_read_only_request(context, request),
        }
    }

    /// Refuses CreateDelegationToken with a response that names the owner and the requester.
    fn refuse_token_creation(
        &mut self,
        context: RequestContext,
        request: CreateDelegationTokenRequest,
    ) {
        let connection = self.clients.connections.get(context.connection);
        let principal = connection.map_or("", |it| it.access.principal.as_str());
        let (kind, name) = principal.split_once(':').unwrap_or_default();
        let requester = (text(kind), text(name));
        let owner_name = request.owner_principal_name.filter(|it| !it.is_empty());
        let owner = request.owner_principal_type.zip(owner_name);
        let mut response = CreateDelegationTokenResponse::default();
        response.error_code = self.token_error(context);
        (response.principal_type, response.principal_name) = owner.unwrap_or(requester.clone());
        if context.to.version >= TOKEN_REQUESTER_SINCE {
            response.token_requester_principal_type = requester.0;
            response.token_requester_principal_name = requester.1;
        }
        self.respond(context, &response);
    }

    /// Returns the error that Kafka has for delegation tokens without
    /// `delegation.token.secret.key`. An anonymous client may not request them at all.
    fn token_error(&self, context: RequestContext) -> i16 {
        let connection = self.clients.connections.get(context.connection);
        let principal = connection.map(|it| &it.access.principal);
        if principal.is_none_or(|it| *it == thalweg_access::Principal::anonymous()) {
            return ErrorCode::DelegationTokenRequestNotAllowed.code();
        }
        ErrorCode::DelegationTokenAuthDisabled.code()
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
        let call = SecurityCall {
            context,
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
        self.propose(commands, Call::Security(Box::new(call)));
    }

    pub(super) fn finish_security_call(&mut self, call: SecurityCall, outcomes: &[Outcome]) {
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
        Some(Ok(_)) | None => ApiError::code_only(ErrorCode::None),
    }
}

fn invalid(message: impl Into<StrBytes>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message)
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
