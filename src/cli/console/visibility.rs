//! Finds what a user may describe, from what the brokers show that user.

use std::collections::{BTreeSet, HashSet};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use thalweg_access::acl::Operation;
use thalweg_console::api::{Caller, Visibility};
use thalweg_wire::messages::{
    DescribeClusterRequest, ListGroupsRequest, MetadataRequest, MetadataResponse,
};

use super::caller;
use crate::Failure;
use crate::client::{Client, address_of};

/// A frozen node hides its groups, but must not delay the user's other figures.
const GROUPS_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the caller's visibility, and the number of partitions and groups in it.
pub(super) fn query(caller: &Caller) -> Result<(Visibility, usize), Failure> {
    let mut client = Client::connect_as(caller)?;
    // Unlike a denied request, this leaves no denial in the audit log.
    let request = DescribeClusterRequest::default();
    let (_, reply) = client.call(&request.with_include_cluster_authorized_operations(true))?;
    let operations = reply.cluster_authorized_operations;
    let cluster = reply.error_code == 0 && operations & (1 << Operation::Describe.code()) != 0;
    let (_, metadata) = client.call(&MetadataRequest::default().with_topics(None))?;
    drop(client);
    let shown = || metadata.topics.iter().filter(|it| it.error_code == 0);
    let topics = shown().filter_map(|it| Some(it.name.as_ref()?.to_string()));
    let groups = groups(caller, &metadata);
    let items = shown().map(|it| it.partitions.len()).sum::<usize>() + groups.len();
    let visibility = Visibility::Only {
        cluster,
        topics: topics.collect(),
        groups,
    };
    Ok((visibility, items))
}

/// Lists the groups of all nodes that respond in time.
fn groups(caller: &Caller, metadata: &MetadataResponse) -> HashSet<String> {
    let addresses = metadata.brokers.iter();
    let addresses = addresses.map(|it| address_of(it.host.as_str(), it.port));
    let (sender, receiver) = channel();
    for address in addresses.collect::<BTreeSet<_>>() {
        let (sender, caller) = (sender.clone(), caller.clone());
        let list =
            move || Client::connect_advertised(&address)?.call(&ListGroupsRequest::default());
        // The send fails, harmlessly, after the deadline.
        thread::spawn(move || drop(sender.send(caller::run_as(Some(&caller), list))));
    }
    drop(sender);
    let deadline = Instant::now() + GROUPS_TIMEOUT;
    let remaining = || deadline.saturating_duration_since(Instant::now());
    let replies = std::iter::from_fn(|| receiver.recv_timeout(remaining()).ok());
    let groups = replies.flatten().flat_map(|(_, reply)| reply.groups);
    groups.map(|it| it.group_id.to_string()).collect()
}
