//! ACLs and quotas that change on the old cluster while they are copied.

use std::collections::BTreeSet;

use super::client::Client;
use super::ledger::ORDERS;
use super::world::{NEW, OLD, Shared, Task};
use simulator::broker::security::{allow, create_acl, delete_acl, quota_of};
use thalweg_access::acl::{Acl, Operation};
use thalweg_wire::messages::{DescribeAclsRequest, DescribeClientQuotasRequest};

pub const ACCESS_COPIED: &str = "check: ACLs and quotas have followed";
pub const STAYS_REVOKED: &str = "check: a revoked ACL stays revoked after a failback";
pub const RATE: &str = "producer_byte_rate";
/// The user whose ACL and quota only the new cluster has.
const LOCAL_USER: &str = "local";
const LOCAL_RATE: f64 = 1e6;

pub fn may(user: &str, operation: Operation) -> Acl {
    allow(user, operation.on_topic(ORDERS))
}

/// Returns the principals that have ACLs.
pub async fn principals(client: &mut Client) -> Option<BTreeSet<String>> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(1)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(1)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(1)
        .with_permission_type(1);
    let resources = client.call(None, &request, 3).await?.resources;
    let acls = resources.iter().flat_map(|it| &it.acls);
    Some(acls.map(|it| it.principal.to_string()).collect())
}

/// Returns each user with a quota, and its value.
pub async fn quotas(client: &mut Client) -> Option<BTreeSet<String>> {
    let request = DescribeClientQuotasRequest::default();
    let response = client.call(None, &request, 1).await?;
    let quotas = response.entries.iter().flatten().map(|it| {
        let user = it.entity[0].entity_name.as_deref().unwrap_or_default();
        format!("{user} {}", it.values[0].value)
    });
    Some(quotas.collect())
}

/// Gives a user an ACL and a quota, or removes both. Either request may fail.
async fn change(client: &mut Client, user: &str, rate: Option<f64>) {
    let acl = may(user, Operation::Read);
    match rate {
        Some(_) => drop(client.call(None, &create_acl(&acl), 3).await),
        None => drop(client.call(None, &delete_acl(&acl), 3).await),
    }
    client.call(None, &quota_of(user, &[RATE], rate), 1).await;
}

/// Adds the new cluster's own user, and starts a task that adds, changes and removes the old one's.
pub async fn start_changes(shared: &Shared) -> Task {
    change(&mut Client::new(shared, NEW), LOCAL_USER, Some(LOCAL_RATE)).await;
    shared.spawn(async |shared, stop| {
        let (mut client, mut oldest) = (Client::new(&shared, OLD), 0);
        while !stop.is_set() {
            if shared.one_in(3) {
                change(&mut client, &format!("user{oldest}"), None).await;
                oldest += 1;
            }
            let user = format!("user{}", oldest + shared.below(3));
            change(&mut client, &user, Some(shared.pick(&[1e6, 2e6, 3e6]))).await;
            shared.sleep_up_to(800).await;
        }
    })
}

/// Fails unless the new cluster has exactly its own ACL and quota, and those of the old one.
pub async fn compare(shared: &Shared) -> Result<(), String> {
    let read = async |site| {
        let mut client = Client::new(shared, site);
        let mut all = principals(&mut client).await?;
        all.extend(quotas(&mut client).await?);
        Some(all)
    };
    let both = read(OLD).await.zip(read(NEW).await);
    let (mut expected, found) = both.ok_or("ACLs or quotas cannot be read")?;
    expected.extend([
        format!("User:{LOCAL_USER}"),
        format!("{LOCAL_USER} {LOCAL_RATE}"),
    ]);
    if found != expected {
        return Err(format!("the target has {found:?}, not {expected:?}"));
    }
    shared.count(ACCESS_COPIED);
    Ok(())
}

/// Revokes a copied ACL on the new cluster, and returns its principal if that has succeeded.
pub async fn revoke_copied(shared: &Shared) -> Option<String> {
    let mut client = Client::new(shared, NEW);
    let principal = principals(&mut client).await?.pop_last()?;
    let user = principal
        .strip_prefix("User:")
        .filter(|it| *it != LOCAL_USER)?;
    let request = delete_acl(&may(user, Operation::Read));
    let result = client.call(None, &request, 3).await?.filter_results.pop()?;
    let is_deleted =
        result.error_code == 0 && result.matching_acls.iter().any(|it| it.error_code == 0);
    is_deleted.then_some(principal)
}

/// Checks that the old cluster has no ACL of this principal.
pub async fn check_revoked(shared: &Shared, principal: &str) {
    match principals(&mut Client::new(shared, OLD)).await {
        Some(all) if all.contains(principal) => shared.violate("a revoked ACL is back", principal),
        Some(_) => shared.count(STAYS_REVOKED),
        None => {}
    }
}
