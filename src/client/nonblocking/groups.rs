//! The requests to group coordinators.

use std::collections::BTreeMap;

use super::admin::{Configs, describe_keys};
use super::network::{Channel, Peer};
use super::partitions::{Results, for_each};
use super::routing::{Client, Topology};
use super::tasks::{Context, check_all, check_code, is_unsupported, join_all, rejection};
use crate::coordinator::{FIND_VERSION_MAX, KeyType, Lookup};
use crate::responses::{self, FetchedOffsets, first_error, rows};
use crate::{requests, text};
use thalweg_base::Quoted;
use thalweg_base::failure::Failure;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::{
    DescribeGroupsRequest, GroupId, IncrementalAlterConfigsRequest, ListGroupsRequest,
    OffsetFetchRequest,
};

pub use crate::responses::{Committed, Offsets};

/// The most groups whose offsets are read in one request.
const GROUPS_PER_REQUEST: usize = 50;
/// The resource type of a group in the requests for configs.
const GROUP_RESOURCE: i8 = 32;
/// The first version of ListGroups that has the groups' states (KIP-518).
const STATES_SINCE: i16 = 4;
/// The first version of OffsetFetch that can wait for transactions (KIP-447).
const STABLE_SINCE: i16 = 7;

#[derive(Clone, Debug)]
pub struct Group {
    pub name: String,
    pub coordinator: Peer,
    pub is_share_group: bool,
    pub has_members: bool,
    /// Whether it ever had a member. A group that was only committed to has no protocol type.
    pub had_members: bool,
}

/// The groups of a cluster.
#[derive(Debug, Default)]
pub struct Listing {
    pub groups: BTreeMap<String, Group>,
    /// Why the list may lack groups.
    pub failure: Option<Failure>,
}

impl Listing {
    /// Lists the groups of all brokers.
    pub async fn read(context: &Context<'_>, topology: &Topology) -> Self {
        let peers = topology.brokers.keys().filter_map(|it| topology.peer(*it));
        let mut listing = Self::default();
        for result in join_all(context, peers.map(|peer| list_groups(context, peer))).await {
            match result {
                Ok(groups) => listing
                    .groups
                    .extend(groups.into_iter().map(|it| (it.name.clone(), it))),
                Err(failure) => listing.failure = Some(failure),
            }
        }
        listing
    }

    /// Splits the groups into lists that `fetch_offsets` accepts.
    pub fn by_request(&self) -> Vec<Vec<&Group>> {
        let key = |it: &&Group| (it.coordinator.broker, it.is_share_group);
        let mut groups = Vec::from_iter(self.groups.values());
        groups.sort_by_key(key);
        let alike = groups.chunk_by(|left, right| key(left) == key(right));
        let requests = alike.flat_map(|it| it.chunks(GROUPS_PER_REQUEST));
        requests.map(<[_]>::to_vec).collect()
    }

    /// Returns a group, or `None` if it is known not to exist.
    pub fn find(&self, name: &str) -> Result<Option<&Group>, Failure> {
        match (self.groups.get(name), &self.failure) {
            (None, Some(failure)) => Err(failure.clone()),
            (group, _) => Ok(group),
        }
    }
}

impl Group {
    /// Returns a group of this name and kind that does not exist yet.
    pub fn unused_at(&self, coordinator: Peer) -> Self {
        Self {
            coordinator,
            has_members: false,
            had_members: false,
            ..self.clone()
        }
    }

    /// Fails unless both are share groups, or neither is.
    pub fn check_kind(&self, other: &Self) -> Result<(), Failure> {
        let (name, side) = (Quoted(&self.name), self.coordinator.side);
        match self.is_share_group == other.is_share_group {
            true => Ok(()),
            false => Err(Failure::failed(format!(
                "{side} has a group of another kind with the name {name}; delete it there"
            ))),
        }
    }

    /// Returns the values of some of the group's configs.
    pub async fn configs(&self, context: &Context<'_>, keys: &[&str]) -> Result<Configs, Failure> {
        let resource = (GROUP_RESOURCE, &*self.name);
        describe_keys(context, &self.coordinator, resource, keys).await
    }

    pub async fn set_configs(&self, context: &Context<'_>, set: &Configs) -> Result<(), Failure> {
        let resource = requests::alteration(GROUP_RESOURCE, &self.name, set, &[]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let response = context.call(&self.coordinator, 0..=1, request).await?;
        let name = Quoted(&self.name);
        let side = self.coordinator.side;
        let what = format_args!("changing the configs of the group {name} on {side}");
        check_all(&response, what)
    }

    fn id(&self) -> GroupId {
        GroupId(text(&self.name))
    }

    /// Returns the offsets in a response. A group that does not exist has none.
    fn offsets(&self, fetched: FetchedOffsets<'_>) -> Result<Offsets, Failure> {
        match fetched {
            Err((code, None)) if code == ErrorCode::GroupIdNotFound.code() => Ok(Offsets::new()),
            Err((code, _)) => self.check(code, "reading").map(|()| Offsets::new()),
            Ok(offsets) => Ok(offsets),
        }
    }

    fn check(&self, code: i16, action: &str) -> Result<(), Failure> {
        let (name, side) = (Quoted(&self.name), self.coordinator.side);
        check_code(
            code,
            None,
            format_args!("{action} the offsets of the group {name} on {side}"),
        )
    }
}

/// Lists the groups of one coordinator.
pub async fn list_groups(context: &Context<'_>, peer: Peer) -> Result<Vec<Group>, Failure> {
    let reply = context
        .call_by(&peer, 0..=5, |_| ListGroupsRequest::default())
        .await?;
    let what = format_args!("listing the groups of {} at {}", peer.side, peer.address);
    check_code(reply.response.error_code, None, what)?;
    let listed = reply.response.groups;
    let mut states = Vec::from_iter(listed.iter().map(|it| it.group_state.clone()));
    if reply.version < STATES_SINCE && !listed.is_empty() {
        let ids = listed.iter().map(|it| it.group_id.clone());
        let request = DescribeGroupsRequest::default().with_groups(ids.collect());
        let described = context.call(&peer, 0..=4, request).await?.groups;
        let described = BTreeMap::from_iter(described.iter().map(|it| (&it.group_id, it)));
        let state = |id| {
            described
                .get(id)
                .map(|it| it.group_state.clone())
                .unwrap_or_default()
        };
        states = listed.iter().map(|it| state(&it.group_id)).collect();
    }
    let groups = listed.iter().zip(states).map(|(group, state)| {
        let is_share_group = group.group_type.eq_ignore_ascii_case("share");
        Group {
            name: group.group_id.to_string(),
            coordinator: peer.clone(),
            is_share_group,
            has_members: !["Empty", "Dead"]
                .iter()
                .any(|it| state.eq_ignore_ascii_case(it)),
            had_members: !group.protocol_type.is_empty() && !is_share_group,
        }
    });
    Ok(groups.collect())
}

/// Finds a group's coordinator. This creates `__consumer_offsets` if the cluster lacks it.
pub async fn coordinator_of(client: &mut Client<'_>, group: &str) -> Result<Peer, Failure> {
    let side = client.side;
    let request = Lookup::request(KeyType::Group, group);
    let response = client.call(1..=FIND_VERSION_MAX, request).await?;
    let broker = response.node_id.0;
    match Lookup::of(response) {
        Lookup::Found(address) => Ok(Peer {
            side,
            address,
            broker,
            channel: Channel::Admin,
        }),
        Lookup::Rejected(code, message) => {
            client.switch_broker();
            let what = format_args!("finding the coordinator of {} on {side}", Quoted(group));
            Err(rejection(code, message.as_deref(), what))
        }
    }
}

/// Returns the committed offsets of groups that have one coordinator. With `is_settled`, a group
/// fails while a transaction is committing offsets for it.
pub async fn fetch_offsets(
    context: &Context<'_>,
    groups: &[&Group],
    is_settled: bool,
) -> Results<Offsets> {
    if groups.len() > 1 && !groups.iter().any(|it| it.is_share_group) {
        match fetch_together(context, groups, is_settled).await {
            Err(failure) if is_unsupported(&failure) => {}
            results => return for_each(groups.len(), results),
        }
    }
    let mut results = Vec::new();
    for group in groups {
        results.push(match group.is_share_group {
            true => fetch_start_offsets(context, group).await,
            false => fetch_one(context, group, is_settled).await,
        });
    }
    results
}

async fn fetch_together(
    context: &Context<'_>,
    groups: &[&Group],
    is_settled: bool,
) -> Result<Results<Offsets>, Failure> {
    let request =
        requests::group_offsets(groups.iter().map(|it| it.id())).with_require_stable(is_settled);
    let response = context.call(&groups[0].coordinator, 8..=9, request).await?;
    let results = groups.iter().map(|group| {
        let found = response
            .groups
            .iter()
            .find(|it| it.group_id.as_str() == group.name);
        let found = found.ok_or_else(|| Failure::try_again("the response lacks a group"))?;
        group.offsets(responses::committed_of(found))
    });
    Ok(results.collect())
}

async fn fetch_one(
    context: &Context<'_>,
    group: &Group,
    is_settled: bool,
) -> Result<Offsets, Failure> {
    let request = OffsetFetchRequest::default()
        .with_group_id(group.id())
        .with_topics(None);
    let build = move |version| request.with_require_stable(is_settled && version >= STABLE_SINCE);
    let response = context
        .call_by(&group.coordinator, 5..=7, build)
        .await?
        .response;
    group.offsets(responses::committed(&response))
}

async fn fetch_start_offsets(context: &Context<'_>, group: &Group) -> Result<Offsets, Failure> {
    let request = requests::share_offsets([group.id()]);
    let response = context.call(&group.coordinator, 0..=1, request).await?;
    let omitted = || Failure::try_again("the response lacks a group");
    let found = response.groups.first().ok_or_else(omitted)?;
    group.offsets(responses::start_offsets(found))
}

/// Commits offsets for a group without members. They get no leader epoch, because the epochs of two
/// clusters are unrelated.
pub async fn commit(
    context: &Context<'_>,
    group: &Group,
    offsets: &Offsets,
) -> Result<(), Failure> {
    let entries = offsets
        .iter()
        .map(|((topic, index), it)| ((topic.to_string(), *index), it));
    if group.is_share_group {
        let starts = entries.map(|(at, it)| (at, it.offset));
        let request = requests::alter_share_offsets(group.id(), starts);
        let response = context.call(&group.coordinator, 0..=0, request).await?;
        group.check(response.error_code, "committing")?;
        let codes = rows!(response.responses, topic_name, |it| ()).map(|it| it.code);
        return group.check(first_error(codes), "committing");
    }
    let entries = entries.map(|(at, it)| (at, it.offset, it.metadata.as_str()));
    let request = requests::commit(group.id(), entries);
    let response = context.call(&group.coordinator, 5..=8, request).await?;
    group.check(responses::commit_error(&response), "committing")
}

/// Deletes a consumer group's offsets in these partitions (KIP-496). The coordinator refuses that
/// for a topic that a member subscribes to.
pub async fn delete_offsets(
    context: &Context<'_>,
    group: &Group,
    offsets: &Offsets,
) -> Result<(), Failure> {
    let partitions = offsets.keys().map(|(topic, index)| (&**topic, *index));
    let request = requests::delete_offsets(group.id(), partitions);
    let response = context.call(&group.coordinator, 0..=0, request).await?;
    if response.error_code == ErrorCode::GroupIdNotFound.code() {
        return Ok(());
    }
    group.check(response.error_code, "deleting")?;
    let codes = rows!(response.topics, name, |it| ()).map(|it| it.code);
    group.check(first_error(codes), "deleting")
}
