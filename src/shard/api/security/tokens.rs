//! The delegation token requests (KIP-48), which are refused as Kafka refuses them without
//! `delegation.token.secret.key`.

use crate::api::fields::text;
use thalweg_access::Principal;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::*;

/// The first version of CreateDelegationToken whose response names the requester (KIP-373).
const REQUESTER_SINCE: i16 = 3;

/// Returns the error code, and the value of every timestamp in the response.
fn refusal(principal: &Principal) -> (i16, i64) {
    if *principal == Principal::anonymous() {
        return (ErrorCode::DelegationTokenRequestNotAllowed.code(), -1);
    }
    (ErrorCode::DelegationTokenAuthDisabled.code(), 0)
}

pub fn create(
    principal: &Principal,
    request: CreateDelegationTokenRequest,
    version: i16,
) -> CreateDelegationTokenResponse {
    let (code, time) = refusal(principal);
    let (kind, name) = principal.as_str().split_once(':').unwrap_or_default();
    let owner_name = request.owner_principal_name.filter(|it| !it.is_empty());
    let owner = request.owner_principal_type.zip(owner_name);
    let (owner_kind, owner_name) = owner.unwrap_or_else(|| (text(kind), text(name)));
    let response = CreateDelegationTokenResponse::default()
        .with_error_code(code)
        .with_principal_type(owner_kind)
        .with_principal_name(owner_name)
        .with_issue_timestamp_ms(time)
        .with_expiry_timestamp_ms(time)
        .with_max_timestamp_ms(time);
    if version < REQUESTER_SINCE {
        return response;
    }
    response
        .with_token_requester_principal_type(text(kind))
        .with_token_requester_principal_name(text(name))
}

pub fn renew(principal: &Principal) -> RenewDelegationTokenResponse {
    let (code, time) = refusal(principal);
    let response = RenewDelegationTokenResponse::default().with_error_code(code);
    response.with_expiry_timestamp_ms(time)
}

pub fn expire(principal: &Principal) -> ExpireDelegationTokenResponse {
    let (code, time) = refusal(principal);
    let response = ExpireDelegationTokenResponse::default().with_error_code(code);
    response.with_expiry_timestamp_ms(time)
}

pub fn describe(principal: &Principal) -> DescribeDelegationTokenResponse {
    DescribeDelegationTokenResponse::default().with_error_code(refusal(principal).0)
}
