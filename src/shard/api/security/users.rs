//! DescribeUserScramCredentials 0 and AlterUserScramCredentials 0 (KIP-554).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{error_of, refusal};
use crate::api::error::ApiError;
use crate::api::fields::{dedup_by_name, text};
use crate::machine::Shard;
use crate::message::RequestContext;
use thalweg_access::AccessCommand;
use thalweg_access::sasl::{BOTH_MECHANISMS_TAG, ITERATIONS, Mechanism, PasswordScope};
use thalweg_access::sasl::{ScramCredential, ScramMechanism, Users};
use thalweg_access::state::CredentialChange;
use thalweg_base::Quoted;
use thalweg_wire::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use thalweg_wire::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use thalweg_wire::messages::*;
use thalweg_wire::{ErrorCode, StrBytes};

/// The longest user name and salt, in bytes.
const FIELD_BYTES_MAX: usize = 1_024;

pub fn describe(
    users: &Users,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let named = request.users.unwrap_or_default();
    let mut names: Vec<StrBytes> = named.into_iter().map(|user| user.name).collect();
    if names.is_empty() {
        names.extend(users.keys().map(|name| text(name)));
    }
    let names = dedup_by_name(names, StrBytes::clone);
    let results = names.into_iter().map(|(user, is_repeated)| {
        let result = DescribeUserScramCredentialsResult::default();
        let (code, what) = match users.get(user.as_str()) {
            _ if is_repeated => (
                ErrorCode::DuplicateResource,
                "is named more than once by the request",
            ),
            Some(credentials) => {
                let infos = credentials.iter().map(|(mechanism, credential)| {
                    CredentialInfo::default()
                        .with_mechanism(mechanism.code())
                        .with_iterations(credential.iterations as i32)
                });
                return result
                    .with_user(user)
                    .with_credential_infos(infos.collect());
            }
            None => (ErrorCode::ResourceNotFound, "has no credential"),
        };
        let message = format!("user {} {what}", Quoted(&user));
        let result = result.with_user(user).with_error_code(code.code());
        result.with_error_message(Some(message.into()))
    });
    DescribeUserScramCredentialsResponse::default()
        .with_error_message(Some(StrBytes::default()))
        .with_results(results.collect())
}

impl Shard {
    pub(crate) fn alter_users(
        &mut self,
        context: RequestContext,
        request: &AlterUserScramCredentialsRequest,
    ) {
        let users = self.users();
        let deletions = request.deletions.iter();
        let deletions = deletions.map(|it| (&it.name, deletion(&users, &it.name, it.mechanism)));
        let upsertions = request
            .upsertions
            .iter()
            .map(|it| (&it.name, upsertion(it)));
        let mut by_user = BTreeMap::new();
        for (user, change) in deletions.chain(upsertions) {
            let change = if by_user.contains_key(user) {
                let message = "one request cannot alter the credentials of a user twice";
                Err(ApiError::new(ErrorCode::DuplicateResource, message))
            } else {
                change
            };
            by_user.insert(user.clone(), change);
        }
        // A change must not be overtaken by the initial users, which would undo a deletion.
        self.propose_initial_users();
        let valid = by_user.values().flatten().cloned();
        let commands = valid.map(|change| AccessCommand::AlterCredentials(vec![change]));
        self.propose_access(context, commands.collect(), move |outcomes| {
            let mut outcomes = outcomes.iter();
            let results = by_user.iter().map(|(user, change)| match change {
                Ok(_) => refusal::user_result(user, &error_of(outcomes.next())),
                Err(error) => refusal::user_result(user, error),
            });
            AlterUserScramCredentialsResponse::default().with_results(results.collect())
        });
    }
}

fn unacceptable(message: impl Into<StrBytes>) -> ApiError {
    ApiError::new(ErrorCode::UnacceptableCredential, message)
}

/// Validates the user and the mechanism, and returns the change that deletes their credential.
fn target(user: &str, mechanism: i8) -> Result<CredentialChange, ApiError> {
    if user.is_empty() || user.len() > FIELD_BYTES_MAX {
        let message = format!("a user name has 1 to {FIELD_BYTES_MAX} bytes");
        return Err(unacceptable(message));
    }
    let mechanism = ScramMechanism::of_code(mechanism).ok_or_else(|| {
        let message = "the mechanism must be SCRAM-SHA-256 or SCRAM-SHA-512";
        ApiError::new(ErrorCode::UnsupportedSaslMechanism, message)
    })?;
    Ok(CredentialChange {
        user: user.into(),
        mechanism,
        credential: None,
    })
}

fn deletion(users: &Users, user: &str, mechanism: i8) -> Result<CredentialChange, ApiError> {
    let change = target(user, mechanism)?;
    let credentials = users.get(user);
    if credentials.is_some_and(|it| it.contains_key(&change.mechanism)) {
        return Ok(change);
    }
    let mechanism = Mechanism::Scram(change.mechanism);
    let message = format!("user {} has no {mechanism} credential", Quoted(user));
    Err(ApiError::new(ErrorCode::ResourceNotFound, message))
}

fn upsertion(request: &ScramCredentialUpsertion) -> Result<CredentialChange, ApiError> {
    let mut change = target(&request.name, request.mechanism)?;
    let iterations = u32::try_from(request.iterations).ok();
    let Some(iterations) = iterations.filter(|count| ITERATIONS.contains(count)) else {
        let (min, max) = ITERATIONS.into_inner();
        let message = format!("the iteration count must be from {min} to {max}");
        return Err(unacceptable(message));
    };
    let (salt, salted) = (&request.salt, &request.salted_password);
    if salt.len().max(salted.len()) > FIELD_BYTES_MAX {
        let message = format!("a salt or salted password has at most {FIELD_BYTES_MAX} bytes");
        return Err(unacceptable(message));
    }
    let credential = ScramCredential::new(change.mechanism, salt, iterations, salted);
    let tags = &request.unknown_tagged_fields;
    let scope = match tags.contains_key(&BOTH_MECHANISMS_TAG) {
        true => PasswordScope::BothMechanisms,
        false => PasswordScope::OneMechanism,
    };
    change.credential = Some(Arc::new(credential.with_scope(scope)));
    Ok(change)
}
