//! The requests that read and change ACLs and client quotas.

use super::{Grant, Grants, Kind};
use crate::routing::Client;
use crate::tasks::{check_code, is_unsupported};
use thalweg_base::failure::Failure;
use thalweg_client::admin::acls;
use thalweg_client::text;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use thalweg_wire::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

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
    let side = client.side;
    let response = client.call(1..=3, acls::description(None)).await?;
    if response.error_code == ErrorCode::SecurityDisabled.code() {
        return Ok(None);
    }
    let message = response.error_message.as_deref();
    check_code(
        response.error_code,
        message,
        format_args!("listing the ACLs of {side}"),
    )?;
    let acls = acls::described(&response)?.into_iter();
    Ok(Some(acls.map(|it| (Grant::Acl(it), 0.0)).collect()))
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
    let acls = Vec::from_iter(grants.keys().filter_map(Grant::acl).cloned());
    for acls in acls.chunks(ACLS_PER_REQUEST).filter(|_| !validate_only) {
        let response = client.call(1..=3, acls::creation(acls)).await?;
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
        let filters = Vec::from_iter(acls.iter().copied().map(acls::filter_of));
        let response = client.call(1..=3, acls::deletion(&filters)).await?;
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
