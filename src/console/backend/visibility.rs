//! Finds what a user may describe, from what the brokers show that user.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use crate::api::Visibility;
use thalweg_access::acl::Operation;
use thalweg_base::failure::Failure;
use thalweg_client::{Client, Connector, address_of};
use thalweg_wire::messages::{DescribeClusterRequest, ListGroupsRequest, MetadataResponse};

/// A frozen node hides its groups, but must not delay the user's other figures.
const GROUPS_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the caller's visibility, and the number of partitions and groups in it.
pub(super) fn query(mut client: Client) -> Result<(Visibility, usize), Failure> {
    let connector = client.connector().clone();
    // Unlike a denied request, this leaves no denial in the audit log.
    let request = DescribeClusterRequest::default();
    let (_, reply) = client.call(&request.with_include_cluster_authorized_operations(true))?;
    let operations = reply.cluster_authorized_operations;
    let cluster = reply.error_code == 0 && operations & (1 << Operation::Describe.code()) != 0;
    let metadata = client.metadata(None)?;
    drop(client);
    let shown = || metadata.topics.iter().filter(|it| it.error_code == 0);
    let topics = shown().filter_map(|it| Some(it.name.as_ref()?.to_string()));
    let groups = groups(&connector, &metadata);
    let items = shown().map(|it| it.partitions.len()).sum::<usize>() + groups.len();
    let visibility = Visibility::Only {
        cluster,
        topics: topics.collect(),
        groups,
    };
    Ok((visibility, items))
}

/// Lists the groups of all nodes that respond in time.
fn groups(connector: &Connector, metadata: &MetadataResponse) -> HashSet<String> {
    let addresses = metadata.brokers.iter();
    let addresses = addresses.map(|it| (address_of(&it.host, it.port), ()));
    let list = |mut it: Client| Some(it.call(&ListGroupsRequest::default()).ok()?.1.groups);
    let lists = connector.query_each(BTreeMap::from_iter(addresses), GROUPS_TIMEOUT, list);
    let groups = lists.into_iter().flat_map(|(_, groups)| groups);
    groups.map(|it| it.group_id.to_string()).collect()
}
