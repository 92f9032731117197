//! The requests that read and change ACLs and client quotas.

use super::{Grant, Grants, Kind};
use crate::client::Client;
use crate::tasks::{check_code, is_unsupported, text};
use thalweg_access::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use thalweg_base::failure::Failure;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use thalweg_wire::messages::create_acls_request::AclCreation;
use thalweg_wire::messages::delete_acls_request::DeleteAclsFilter;
use thalweg_wire::messages::{
    AlterClientQuotasRequest, CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest,
    DescribeClientQuotasRequest,
};

/// The code that matches every value in a filter of ACLs.
const ANY: i8 = 1;
/// The most ACLs in one request.
const ACLS_PER_REQUEST: usize = 1_000;

/// Returns all grants of one kind, or `None` if the cluster does not have that kind.
pub async fn describe(client: &mut Client<'_>, kind: Kind) -> Result<Option<Grants>, Failure> {
    let described = match kind {
        Kind::Acls => describe_acls(client).await,
        Kind::Quotas => describe_quotas(client).await.map(Some),
    };
    described.or_else(|failure| {
        if is_unsupported(&failure) {
            Ok(None)
        } else {
            Err(failure)
        }
    })
}

async fn describe_acls(client: &mut Client<'_>) -> Result<Option<Grants>, Failure> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let (side, response) = (client.side, client.call(1..=3, request).await?);
    if response.error_code == ErrorCode::SecurityDisabled.code() {
        return Ok(None);
    }
    let message = response.error_message.as_deref();
    check_code(
        response.error_code,
        message,
        format_args!("listing the ACLs of {side}"),
    )?;
    let mut grants = Grants::new();
    for (on, it) in response
        .resources
        .iter()
        .flat_map(|on| on.acls.iter().map(move |it| (on, it)))
    {
        let acl = || {
            Some(Acl {
                resource: ResourceType::of_code(on.resource_type)?,
                pattern: PatternType::of_code(on.pattern_type)?,
                name: on.resource_name.as_str().into(),
                principal: it.principal.as_str().into(),
                host: it.host.as_str().into(),
                operation: Operation::of_code(it.operation)?,
                permission: Permission::of_code(it.permission_type)?,
            })
        };
        let unknown = || Failure::failed(format!("{side} has an ACL of a kind that is not known"));
        grants.insert(Grant::Acl(acl().ok_or_else(unknown)?), 0.0);
    }
    Ok(Some(grants))
}

async fn describe_quotas(client: &mut Client<'_>) -> Result<Grants, Failure> {
    let response = client
        .call(0..=1, DescribeClientQuotasRequest::default())
        .await?;
    let what = format_args!("listing the quotas of {}", client.side);
    check_code(response.error_code, response.error_message.as_deref(), what)?;
    let mut grants = Grants::new();
    for entry in response.entries.iter().flatten() {
        let mut entity = Vec::from_iter(entry.entity.iter().map(|part| {
            (
                part.entity_type.to_string(),
                part.entity_name.as_deref().map(str::to_owned),
            )
        }));
        entity.sort_unstable();
        for value in &entry.values {
            let (entity, key) = (entity.clone(), value.key.to_string());
            grants.insert(Grant::Quota { entity, key }, value.value);
        }
    }
    Ok(grants)
}

/// Creates grants, and returns a failure for each that is refused. With `validate_only`, ACLs are
/// left out, because their request cannot be validated.
pub async fn set(
    client: &mut Client<'_>,
    grants: &Grants,
    validate_only: bool,
) -> Result<Vec<Failure>, Failure> {
    let mut errors = Vec::new();
    let acls = Vec::from_iter(
        grants
            .keys()
            .filter_map(Grant::acl)
            .filter(|_| !validate_only),
    );
    for acls in acls.chunks(ACLS_PER_REQUEST) {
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
        let request = CreateAclsRequest::default().with_creations(creations.collect());
        let response = client.call(1..=3, request).await?;
        for (acl, it) in acls.iter().zip(&response.results) {
            let what = format_args!("creating the ACL {acl}");
            errors.extend(check_code(it.error_code, it.error_message.as_deref(), what).err());
        }
    }
    for (grant, value) in grants {
        match alter_quota(client, grant, Some(*value), validate_only).await {
            Err(failure) if failure.is_retriable() => return Err(failure),
            result => errors.extend(result.err()),
        }
    }
    Ok(errors)
}

pub async fn remove(client: &mut Client<'_>, grants: &[Grant]) -> Result<(), Failure> {
    for acls in Vec::from_iter(grants.iter().filter_map(Grant::acl)).chunks(ACLS_PER_REQUEST) {
        let filters = acls.iter().map(|acl| {
            DeleteAclsFilter::default()
                .with_resource_type_filter(acl.resource.code())
                .with_resource_name_filter(Some(text(&acl.name)))
                .with_pattern_type_filter(acl.pattern.code())
                .with_principal_filter(Some(text(&acl.principal)))
                .with_host_filter(Some(text(&acl.host)))
                .with_operation(acl.operation.code())
                .with_permission_type(acl.permission.code())
        });
        let request = DeleteAclsRequest::default().with_filters(filters.collect());
        let response = client.call(1..=3, request).await?;
        for (acl, it) in acls.iter().zip(&response.filter_results) {
            let code = it
                .matching_acls
                .iter()
                .fold(it.error_code, |code, it| match code {
                    0 => it.error_code,
                    _ => code,
                });
            let what = format_args!("removing the ACL {acl}");
            check_code(code, it.error_message.as_deref(), what)?;
        }
    }
    for grant in grants {
        alter_quota(client, grant, None, false).await?;
    }
    Ok(())
}

/// Sets or removes a quota. Each has its own request, so that a refused key affects no other.
async fn alter_quota(
    client: &mut Client<'_>,
    grant: &Grant,
    value: Option<f64>,
    validate_only: bool,
) -> Result<(), Failure> {
    let Grant::Quota { entity, key } = grant else {
        return Ok(());
    };
    let entity = entity.iter().map(|(kind, name)| {
        EntityData::default()
            .with_entity_type(text(kind))
            .with_entity_name(name.as_deref().map(text))
    });
    let operation = OpData::default()
        .with_key(text(key))
        .with_value(value.unwrap_or_default())
        .with_remove(value.is_none());
    let entry = EntryData::default()
        .with_entity(entity.collect())
        .with_ops(vec![operation]);
    let request = AlterClientQuotasRequest::default()
        .with_entries(vec![entry])
        .with_validate_only(validate_only);
    let response = client.call(0..=1, request).await?;
    response.entries.iter().try_for_each(|it| {
        check_code(
            it.error_code,
            it.error_message.as_deref(),
            format_args!("changing {grant}"),
        )
    })
}
