//! DescribeAcls, CreateAcls and DeleteAcls 1-3 (KIP-140, KIP-290).

use std::sync::Arc;

use super::{error_of, refusal};
use crate::api::error::{ApiError, invalid_request};
use crate::api::fields::{WithError, text};
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use thalweg_access::acl::{
    Acl, AclFilter, Operation, PatternFilter, PatternType, Permission, ResourceType,
};
use thalweg_access::{AccessChange, AccessCommand};
use thalweg_cluster::ChangeKind;
use thalweg_wire::messages::create_acls_request::AclCreation;
use thalweg_wire::messages::delete_acls_request::DeleteAclsFilter;
use thalweg_wire::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use thalweg_wire::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use thalweg_wire::messages::*;
use thalweg_wire::{ErrorCode, StrBytes};

/// The code by which a filter matches every resource type, operation or permission.
const ANY: i8 = 1;

impl Shard {
    /// Fails unless the broker has an authorizer, as Kafka does.
    fn require_authorizer(&self) -> Result<(), ApiError> {
        if self.config.security.authorizer.is_some() {
            return Ok(());
        }
        let message = "this broker has no authorizer: every client may do everything; set \
                       authorizer.class.name";
        Err(ApiError::new(ErrorCode::SecurityDisabled, message))
    }

    pub(crate) fn describe_acls(&self, request: &DescribeAclsRequest) -> DescribeAclsResponse {
        let filter = DeleteAclsFilter::default()
            .with_resource_type_filter(request.resource_type_filter)
            .with_resource_name_filter(request.resource_name_filter.clone())
            .with_pattern_type_filter(request.pattern_type_filter)
            .with_principal_filter(request.principal_filter.clone())
            .with_host_filter(request.host_filter.clone())
            .with_operation(request.operation)
            .with_permission_type(request.permission_type);
        let filter = match self.require_authorizer().and_then(|()| filter_of(&filter)) {
            Ok(filter) => filter,
            Err(error) => return DescribeAclsResponse::of_error(error),
        };
        let acls: Vec<&Acl> = self.metadata.access().acls.matching(&filter).collect();
        let same_resource = |one: &&Acl, next: &&Acl| {
            (one.resource, one.pattern, &one.name) == (next.resource, next.pattern, &next.name)
        };
        let resources = acls.chunk_by(same_resource).map(|acls| {
            let entries = acls.iter().map(|acl| {
                AclDescription::default()
                    .with_principal(text(&acl.principal))
                    .with_host(text(&acl.host))
                    .with_operation(acl.operation.code())
                    .with_permission_type(acl.permission.code())
            });
            DescribeAclsResource::default()
                .with_resource_type(acls[0].resource.code())
                .with_resource_name(text(&acls[0].name))
                .with_pattern_type(acls[0].pattern.code())
                .with_acls(entries.collect())
        });
        DescribeAclsResponse::default().with_resources(resources.collect())
    }

    pub(crate) fn create_acls(&mut self, context: RequestContext, request: &CreateAclsRequest) {
        if let Err(error) = self.require_authorizer() {
            return self.respond(context, &refusal::create_acls(request, &error));
        }
        let parsed: Vec<_> = request.creations.iter().map(acl_of).collect();
        let valid: Vec<Acl> = parsed.iter().flatten().cloned().collect();
        let command = (!valid.is_empty()).then_some(AccessCommand::CreateAcls(valid));
        self.propose_access(context, Vec::from_iter(command), move |outcomes| {
            let of_valid = error_of(outcomes.first());
            let errors = parsed
                .iter()
                .map(|it| it.as_ref().err().unwrap_or(&of_valid));
            let results = errors.cloned().map(WithError::of_error);
            CreateAclsResponse::default().with_results(results.collect())
        });
    }

    pub(crate) fn delete_acls(&mut self, context: RequestContext, request: &DeleteAclsRequest) {
        if let Err(error) = self.require_authorizer() {
            return self.respond(context, &refusal::delete_acls(request, &error));
        }
        let parsed: Vec<_> = request.filters.iter().map(filter_of).collect();
        let valid: Vec<AclFilter> = parsed.iter().flatten().cloned().collect();
        let command = (!valid.is_empty()).then_some(AccessCommand::DeleteAcls(valid));
        self.propose_access(context, Vec::from_iter(command), move |outcomes| {
            let mut removed = thalweg_access::acl::Acls::default();
            for acl in removed_by(outcomes.first()) {
                removed.insert(acl.clone());
            }
            let results = parsed.iter().map(|filter| match filter {
                Ok(filter) => DeleteAclsFilterResult::of_error(error_of(outcomes.first()))
                    .with_matching_acls(removed.matching(filter).map(matching_acl).collect()),
                Err(error) => DeleteAclsFilterResult::of_error(error.clone()),
            });
            DeleteAclsResponse::default().with_filter_results(results.collect())
        });
    }
}

fn removed_by(outcome: Option<&Outcome>) -> &[Acl] {
    if let Some(Ok(change)) = outcome
        && let ChangeKind::Access(change) = &change.kind
        && let AccessChange::AclsRemoved(acls) = &**change
    {
        return acls;
    }
    &[]
}

fn matching_acl(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.resource.code())
        .with_resource_name(text(&acl.name))
        .with_pattern_type(acl.pattern.code())
        .with_principal(text(&acl.principal))
        .with_host(text(&acl.host))
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code())
}

fn parse<T>(what: &str, code: i8, of_code: fn(i8) -> Option<T>) -> Result<T, ApiError> {
    of_code(code).ok_or_else(|| invalid_request(format!("{code} is not a valid {what}")))
}

fn acl_of(creation: &AclCreation) -> Result<Acl, ApiError> {
    let (resource, pattern) = (creation.resource_type, creation.resource_pattern_type);
    let acl = Acl {
        resource: parse("resource type", resource, ResourceType::of_code)?,
        pattern: parse("pattern type", pattern, PatternType::of_code)?,
        name: creation.resource_name.as_str().into(),
        principal: creation.principal.as_str().into(),
        host: creation.host.as_str().into(),
        operation: parse("operation", creation.operation, Operation::of_code)?,
        permission: parse("permission", creation.permission_type, Permission::of_code)?,
    };
    if acl.host.is_empty() {
        return Err(invalid_request(
            "the host of an ACL is empty; * stands for every host",
        ));
    }
    acl.validate().map_err(invalid_request)?;
    Ok(acl)
}

fn filter_of(filter: &DeleteAclsFilter) -> Result<AclFilter, ApiError> {
    fn or_any<T>(what: &str, code: i8, of: fn(i8) -> Option<T>) -> Result<Option<T>, ApiError> {
        (code != ANY).then(|| parse(what, code, of)).transpose()
    }
    let owned = |text: &Option<StrBytes>| text.as_deref().map(Arc::from);
    let (resource, pattern) = (filter.resource_type_filter, filter.pattern_type_filter);
    Ok(AclFilter {
        resource: or_any("resource type", resource, ResourceType::of_code)?,
        pattern: parse("pattern type", pattern, PatternFilter::of_code)?,
        name: owned(&filter.resource_name_filter),
        principal: owned(&filter.principal_filter),
        host: owned(&filter.host_filter),
        operation: or_any("operation", filter.operation, Operation::of_code)?,
        permission: or_any("permission", filter.permission_type, Permission::of_code)?,
    })
}
