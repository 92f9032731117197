//! Responses that fail a whole request about users, ACLs or quotas with one error.

use std::collections::BTreeSet;

use crate::api::error::ApiError;
use crate::api::fields::WithError;
use thalweg_wire::StrBytes;
use thalweg_wire::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use thalweg_wire::messages::create_acls_response::AclCreationResult;
use thalweg_wire::messages::delete_acls_response::DeleteAclsFilterResult;
use thalweg_wire::messages::describe_user_scram_credentials_response as described;
use thalweg_wire::messages::*;

pub fn create_acls(request: &CreateAclsRequest, error: &ApiError) -> CreateAclsResponse {
    let results = vec![AclCreationResult::of_error(error.clone()); request.creations.len()];
    CreateAclsResponse::default().with_results(results)
}

pub fn delete_acls(request: &DeleteAclsRequest, error: &ApiError) -> DeleteAclsResponse {
    let results = vec![DeleteAclsFilterResult::of_error(error.clone()); request.filters.len()];
    DeleteAclsResponse::default().with_filter_results(results)
}

pub fn describe_users(
    request: &DescribeUserScramCredentialsRequest,
    error: ApiError,
) -> DescribeUserScramCredentialsResponse {
    let results = request.users.iter().flatten().map(|user| {
        described::DescribeUserScramCredentialsResult::default()
            .with_user(user.name.clone())
            .with_error_code(error.code.code())
    });
    DescribeUserScramCredentialsResponse::default()
        .with_results(results.collect())
        .with_error_code(error.code.code())
        .with_error_message(error.message)
}

pub fn alter_users(
    request: &AlterUserScramCredentialsRequest,
    error: &ApiError,
) -> AlterUserScramCredentialsResponse {
    let deleted = request.deletions.iter().map(|it| &it.name);
    let set = request.upsertions.iter().map(|it| &it.name);
    let users: BTreeSet<&StrBytes> = deleted.chain(set).collect();
    let results = users.into_iter().map(|user| user_result(user, error));
    AlterUserScramCredentialsResponse::default().with_results(results.collect())
}

pub(super) fn user_result(user: &StrBytes, error: &ApiError) -> AlterUserScramCredentialsResult {
    AlterUserScramCredentialsResult::of_error(error.clone()).with_user(user.clone())
}

pub fn describe_quotas(error: ApiError) -> DescribeClientQuotasResponse {
    DescribeClientQuotasResponse::of_error(error).with_entries(None)
}

pub fn alter_quotas(
    request: &AlterClientQuotasRequest,
    error: &ApiError,
) -> AlterClientQuotasResponse {
    let entries = request.entries.iter().map(|it| quota_result(it, error));
    AlterClientQuotasResponse::default().with_entries(entries.collect())
}

pub(super) fn quota_result(
    entry: &alter_client_quotas_request::EntryData,
    error: &ApiError,
) -> alter_client_quotas_response::EntryData {
    let entity = entry.entity.iter().map(|part| {
        alter_client_quotas_response::EntityData::default()
            .with_entity_type(part.entity_type.clone())
            .with_entity_name(part.entity_name.clone())
    });
    alter_client_quotas_response::EntryData::default()
        .with_entity(entity.collect())
        .with_error_code(error.code.code())
        .with_error_message(error.message.clone())
}
