//! Finds the permissions that the mirror's user lacks, with requests that change nothing.
//!
//! Each `on_` function returns one message for each missing operation.

use crate::routing::Client;
use crate::tasks::{is_unsupported, some_of};
use thalweg_access::acl::Operation;
use thalweg_base::Quoted;
use thalweg_base::failure::Failure;
use thalweg_client::{metadata_request, requests, text};
use thalweg_wire::ErrorCode;

/// An operation, and what the mirror needs it for.
pub type Need = (Operation, &'static str);

/// The operations on a copy. Create is missing because the cluster can grant it too, and Delete
/// because only `restart` needs it.
pub const ON_COPIES: [Need; 4] = [
    (Operation::Read, "to validate the copy and commit offsets"),
    (Operation::DescribeConfigs, "to see the state of the copy"),
    (Operation::AlterConfigs, "to copy configs and to promote"),
    (Operation::Alter, "to add partitions"),
];
pub const ON_STATE_TOPIC: [Need; 1] = [(Operation::Read, "to read its state")];
pub const TO_COMMIT: Need = (Operation::Read, "to commit offsets");
pub const TO_DELETE_OFFSETS: Need = (Operation::Delete, "once an offset expires on the source");

/// The `authorized_operations` of a broker that has not reported them (KIP-430).
const NOT_REPORTED: i32 = i32::MIN;

fn lacks(granted: i32, operation: Operation) -> bool {
    granted != NOT_REPORTED && granted & (1 << operation.code()) == 0
}

fn describe(client: &Client<'_>, (operation, purpose): Need, resource: &str) -> String {
    let side = client.side;
    format!("the mirror's user needs {operation} on {resource} of {side}, {purpose}")
}

pub async fn on_cluster(client: &mut Client<'_>, needs: &[Need]) -> Result<Vec<String>, Failure> {
    let request = metadata_request([""; 0]).with_include_cluster_authorized_operations(true);
    let granted = match client.call(8..=10, request).await {
        Err(failure) if is_unsupported(&failure) => NOT_REPORTED,
        response => response?.cluster_authorized_operations,
    };
    let missing = needs.iter().filter(|it| lacks(granted, it.0));
    Ok(Vec::from_iter(
        missing.map(|it| describe(client, *it, "the cluster")),
    ))
}

/// Fails if ListGroups would omit the groups that the user may not describe.
pub async fn check_sees_all_groups(client: &mut Client<'_>) -> Result<(), Failure> {
    let mut missing = on_cluster(client, &[(Operation::Describe, "to list all groups")]).await?;
    missing.pop().map_or(Ok(()), |it| Err(Failure::failed(it)))
}

/// Checks topics that need not exist.
pub async fn on_topics(
    client: &mut Client<'_>,
    names: &[&str],
    needs: &[Need],
) -> Result<Vec<String>, Failure> {
    let request = metadata_request(names).with_include_topic_authorized_operations(true);
    let topics = client.call(8..=12, request).await?.topics;
    let missing = needs.iter().filter_map(|need| {
        let denied = topics.iter().filter(|it| {
            it.error_code == ErrorCode::TopicAuthorizationFailed.code()
                || lacks(it.topic_authorized_operations, need.0)
        });
        let names = some_of(denied.filter_map(|it| Some(it.name.as_ref()?.as_str())));
        (!names.is_empty()).then(|| describe(client, *need, &format!("the topics {names}")))
    });
    Ok(missing.collect())
}

/// Checks `TO_COMMIT` or `TO_DELETE_OFFSETS` on groups that need not exist. Only a coordinator
/// reports a group's operations, and finding it would create `__consumer_offsets`. But any broker
/// authorizes a heartbeat without a member id and a deletion without topics, which have no effect.
pub async fn on_groups(
    client: &mut Client<'_>,
    names: &[&str],
    need: Need,
) -> Result<Vec<String>, Failure> {
    let mut denied = Vec::new();
    for name in names {
        let id = text(name).into();
        let code = if need == TO_DELETE_OFFSETS {
            let request = requests::delete_offsets(id, std::iter::empty());
            client.call(0..=0, request).await?.error_code
        } else {
            let request = requests::heartbeat(id, 0, "");
            client.call(0..=4, request).await?.error_code
        };
        denied.extend((code == ErrorCode::GroupAuthorizationFailed.code()).then_some(Quoted(name)));
    }
    let names = some_of(denied);
    let message =
        (!names.is_empty()).then(|| describe(client, need, &format!("the groups {names}")));
    Ok(Vec::from_iter(message))
}
