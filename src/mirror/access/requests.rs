//! Reads and changes ACLs and client quotas alike, as `Grants`.

use super::{Grant, Grants, Kind};
use crate::routing::Client;
use crate::tasks::is_unsupported;
use thalweg_access::acl::Permission;
use thalweg_base::failure::Failure;

/// Returns all grants of one kind, or `None` if the cluster does not have that kind.
pub async fn describe(client: &mut Client<'_>, kind: Kind) -> Result<Option<Grants>, Failure> {
    let acl = |acl| (Grant::Acl(acl), 0.0);
    let quota = |(entity, key, value)| (Grant::Quota { entity, key }, value);
    let described = match kind {
        Kind::Acls => client
            .describe_acls()
            .await
            .map(|all| Some(all?.into_iter().map(acl).collect())),
        Kind::Quotas => client
            .describe_quotas()
            .await
            .map(|all| Some(all.into_iter().map(quota).collect())),
    };
    match described {
        Err(failure) if is_unsupported(&failure) => Ok(None),
        described => described,
    }
}

/// Creates grants, and returns a failure for each that is refused. With `validate_only`, ACLs are
/// left out, because their request cannot be validated.
pub async fn set(
    client: &mut Client<'_>,
    grants: &Grants,
    validate_only: bool,
) -> Result<Vec<Failure>, Failure> {
    let acls = grants.keys().filter_map(Grant::acl);
    let mut acls = Vec::from_iter(acls.filter(|_| !validate_only).cloned());
    // Denials are created first and removed last, so that no permission is ever without them.
    acls.sort_by_key(|it| it.permission == Permission::Allow);
    let mut errors = client.create_acls(&acls).await?;
    for (grant, value) in grants {
        match alter_quota(client, grant, Some(*value), validate_only).await {
            Err(failure) if failure.is_retriable() => return Err(failure),
            result => errors.extend(result.err()),
        }
    }
    Ok(errors)
}

pub async fn remove(client: &mut Client<'_>, grants: &[Grant]) -> Result<(), Failure> {
    let mut acls = Vec::from_iter(grants.iter().filter_map(Grant::acl).cloned());
    acls.sort_by_key(|it| it.permission == Permission::Deny);
    client.delete_acls(&acls).await?;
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
    let what = format!("changing {grant}");
    let altered = client.alter_quota((entity, key), value, validate_only, &what);
    altered.await
}
