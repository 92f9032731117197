//! Creates, describes and deletes ACLs.

use super::Admin;
use crate::responses::Entries;
use crate::{Failure, text};
use thalweg_access::acl::{
    Acl, AclFilter, Operation, PatternFilter, PatternType, Permission, ResourceType,
};
use thalweg_wire::messages::create_acls_request::AclCreation;
use thalweg_wire::messages::delete_acls_request::DeleteAclsFilter;
use thalweg_wire::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, DescribeAclsResponse,
};

/// The code that matches every value in a filter.
const ANY: i8 = 1;

impl Admin {
    pub fn create_acls(&self, acls: &[Acl]) -> Result<(), Failure> {
        let request = creation(acls);
        let (_, reply) = self.connect()?.call(&request)?;
        for (result, acl) in reply.outcomes().zip(acls) {
            self.check(result.code, result.message, &format!("adding {acl}"))?;
        }
        Ok(())
    }

    /// Returns the ACLs that apply to any of the resources, or all if none is given, sorted.
    pub fn describe_acls(&self, resources: &[(ResourceType, &str)]) -> Result<Vec<Acl>, Failure> {
        let mut client = self.connect()?;
        let mut acls = Vec::new();
        let any = resources.is_empty().then_some(None);
        for wanted in resources.iter().map(Some).chain(any) {
            let request = description(wanted);
            let (_, reply) = client.call(&request)?;
            self.check(reply.error_code, reply.error_message.as_deref(), "the ACLs")?;
            acls.extend(described(&reply)?);
        }
        acls.sort_unstable();
        acls.dedup();
        Ok(acls)
    }

    /// Deletes the ACLs that match any filter, and returns them, sorted.
    pub fn delete_acls(&self, filters: &[AclFilter]) -> Result<Vec<Acl>, Failure> {
        let request = deletion(filters);
        let (_, reply) = self.connect()?.call(&request)?;
        let what = "removing ACLs";
        let mut acls = Vec::new();
        for result in &reply.filter_results {
            self.check(result.error_code, result.error_message.as_deref(), what)?;
            for it in &result.matching_acls {
                self.check(it.error_code, it.error_message.as_deref(), what)?;
                acls.push(decode(
                    [
                        it.resource_type,
                        it.pattern_type,
                        it.operation,
                        it.permission_type,
                    ],
                    [&it.resource_name, &it.principal, &it.host],
                )?);
            }
        }
        acls.sort_unstable();
        acls.dedup();
        Ok(acls)
    }
}

pub(crate) fn creation(acls: &[Acl]) -> CreateAclsRequest {
    let creations = acls.iter().map(|acl| {
        AclCreation::default()
            .with_resource_type(acl.resource.code())
            .with_resource_name(text(&acl.name))
            .with_resource_pattern_type(acl.pattern.code())
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    });
    CreateAclsRequest::default().with_creations(creations.collect())
}

/// Builds a request for the ACLs that apply to a resource, or for all.
pub(crate) fn description(wanted: Option<&(ResourceType, &str)>) -> DescribeAclsRequest {
    let pattern = wanted.map_or(PatternFilter::Any, |_| PatternFilter::Match);
    DescribeAclsRequest::default()
        .with_resource_type_filter(wanted.map_or(ANY, |(kind, _)| kind.code()))
        .with_resource_name_filter(wanted.map(|(_, name)| text(name)))
        .with_pattern_type_filter(pattern.code())
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY)
}

pub(crate) fn described(reply: &DescribeAclsResponse) -> Result<Vec<Acl>, Failure> {
    let mut acls = Vec::new();
    for on in &reply.resources {
        for it in &on.acls {
            acls.push(decode(
                [
                    on.resource_type,
                    on.pattern_type,
                    it.operation,
                    it.permission_type,
                ],
                [&on.resource_name, &it.principal, &it.host],
            )?);
        }
    }
    Ok(acls)
}

pub(crate) fn deletion(filters: &[AclFilter]) -> DeleteAclsRequest {
    let filters = filters.iter().map(|filter| {
        DeleteAclsFilter::default()
            .with_resource_type_filter(filter.resource.map_or(ANY, ResourceType::code))
            .with_resource_name_filter(filter.name.as_deref().map(text))
            .with_pattern_type_filter(filter.pattern.code())
            .with_principal_filter(filter.principal.as_deref().map(text))
            .with_host_filter(filter.host.as_deref().map(text))
            .with_operation(filter.operation.map_or(ANY, Operation::code))
            .with_permission_type(filter.permission.map_or(ANY, Permission::code))
    });
    DeleteAclsRequest::default().with_filters(filters.collect())
}

/// Returns the filter that matches only this ACL.
pub fn filter_of(acl: &Acl) -> AclFilter {
    AclFilter {
        resource: Some(acl.resource),
        pattern: PatternFilter::Only(acl.pattern),
        name: Some(acl.name.clone()),
        principal: Some(acl.principal.clone()),
        host: Some(acl.host.clone()),
        operation: Some(acl.operation),
        permission: Some(acl.permission),
    }
}

/// Builds an ACL from the fields of a response.
fn decode(
    [resource, pattern, operation, permission]: [i8; 4],
    [name, principal, host]: [&str; 3],
) -> Result<Acl, Failure> {
    let decoded = || {
        Some(Acl {
            resource: ResourceType::of_code(resource)?,
            pattern: PatternType::of_code(pattern)?,
            name: name.into(),
            principal: principal.into(),
            host: host.into(),
            operation: Operation::of_code(operation)?,
            permission: Permission::of_code(permission)?,
        })
    };
    let newer = "the broker has a kind of ACL that this release does not know; use kafka-acls.sh";
    decoded().ok_or_else(|| Failure::failed(newer))
}
