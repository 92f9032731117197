//! DescribeClientQuotas 0-1 (KIP-546) and DescribeUserScramCredentials 0 (KIP-554): neither can be
//! set yet, so there are none.

use std::collections::BTreeSet;

use thalweg_base::Quoted;
use thalweg_wire::messages::describe_client_quotas_request::ComponentData;
use thalweg_wire::messages::describe_user_scram_credentials_response as scram;
use thalweg_wire::messages::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
};
use thalweg_wire::{ErrorCode, StrBytes};

use super::error::ApiError;
use super::fields::{Named, dedup_by_name};

/// `match_type` of a filter.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

pub fn describe_client_quotas(
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    match check_filter(&request.components) {
        Ok(()) => DescribeClientQuotasResponse::default()
            .with_error_message(Some(StrBytes::default()))
            .with_entries(Some(Vec::new())),
        Err(error) => DescribeClientQuotasResponse::default()
            .with_error_code(error.code.code())
            .with_error_message(error.message)
            .with_entries(None),
    }
}

pub fn describe_user_scram_credentials(
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let users = dedup_by_name(request.users.unwrap_or_default(), |user| user.name.clone());
    let results = users.into_iter().map(|user| {
        let (user, code, what) = match user {
            Named::Once(user) => (user, ErrorCode::ResourceNotFound, "has no credential"),
            Named::Repeatedly(user) => {
                let what = "is named more than once by the request";
                (user, ErrorCode::DuplicateResource, what)
            }
        };
        let message = format!("user {} {what}", Quoted(&user.name));
        scram::DescribeUserScramCredentialsResult::default()
            .with_user(user.name)
            .with_error_code(code.code())
            .with_error_message(Some(StrBytes::from_string(message)))
    });
    DescribeUserScramCredentialsResponse::default()
        .with_error_message(Some(StrBytes::default()))
        .with_results(results.collect())
}

/// Validates a filter as Kafka does.
fn check_filter(components: &[ComponentData]) -> Result<(), ApiError> {
    let invalid = |message: String| Err(ApiError::new(ErrorCode::InvalidRequest, message));
    let mut seen = BTreeSet::new();
    for component in components {
        let kind = component.entity_type.as_str();
        match kind {
            "" => return invalid("an entity type of the filter is empty".to_owned()),
            "user" | "client-id" | "ip" => {}
            _ => {
                let kind = Quoted(kind);
                let message =
                    format!("unknown entity type {kind}: it can be user, client-id or ip");
                return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
            }
        }
        if !seen.insert(kind) {
            return invalid(format!(
                "the filter names entity type {kind} more than once"
            ));
        }
        match (component.match_type, component._match.is_some()) {
            (EXACT, true) | (DEFAULT | ANY, false) => {}
            (EXACT, false) => return invalid("an exact match needs a name".to_owned()),
            (DEFAULT | ANY, true) => {
                return invalid("only an exact match can have a name".to_owned());
            }
            (other, _) => {
                return invalid(format!("unknown match type {other}: it can be 0, 1 or 2"));
            }
        }
    }
    if seen.contains("ip") && seen.len() > 1 {
        return invalid("ip cannot be combined with user or client-id".to_owned());
    }
    Ok(())
}
