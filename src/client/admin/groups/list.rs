//! Lists every group with its lag, from a few requests to each broker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use crate::admin::partition_stats::{Figures, LeaderClients, try_call};
use crate::admin::{Admin, Partition, name_of};
use crate::responses::committed_of;
use crate::{Client, Failure, NEWEST, metadata_request, requests};
use thalweg_wire::messages::list_groups_response::ListedGroup;
use thalweg_wire::messages::offset_fetch_response::OffsetFetchResponseGroup;
use thalweg_wire::messages::{GroupId, ListGroupsRequest, OffsetFetchRequest};
use thalweg_wire::shares::GroupOffsets;

/// The first OffsetFetch version with several groups (KIP-709).
const BATCHED_SINCE: i16 = 8;
/// The last OffsetFetch version with topic names; later versions use ids.
const FETCH_BY_NAME: i16 = 9;
const GROUPS_PER_REQUEST: usize = 500;
/// The topics whose leaders coordinate groups.
const GROUP_TOPICS: [&str; 2] = ["__consumer_offsets", "__share_group_state"];

/// The committed offsets of each group whose coordinator has returned all of them.
type Commits = BTreeMap<GroupId, Vec<(Partition, i64)>>;
/// The lag in records of each group for which it is known.
type Lags = BTreeMap<GroupId, i64>;

impl Admin {
    /// Returns all groups by name, each with its lag in records if that is known.
    pub fn list_groups(&self) -> Result<Vec<(ListedGroup, Option<i64>)>, Failure> {
        let started = Instant::now();
        let request = ListGroupsRequest::default();
        let mut groups = BTreeMap::new();
        let (mut clients, mut commits, mut lags) = (Vec::new(), Commits::new(), Lags::new());
        let connector = self.connector.clone();
        for result in connector.call_each(&self.servers, &request, |reply| reply.error_code)? {
            let (mut client, reply) = result?;
            let is_share = |group: &&ListedGroup| group.protocol_type.as_str() == "share";
            let (share, other): (Vec<_>, Vec<_>) = reply.groups.iter().partition(is_share);
            for batch in share.chunks(GROUPS_PER_REQUEST) {
                lags.extend(fetch_share_lags(&mut client, batch));
            }
            for batch in other.chunks(GROUPS_PER_REQUEST) {
                commits.extend(fetch_commits(&mut client, batch));
            }
            groups.extend(reply.groups.into_iter().map(|it| (it.group_id.clone(), it)));
            clients.push(client);
        }
        // The ends are read after the commits, so that a running group is not ahead of them.
        let ends = fetch_ends(&commits, clients, started).unwrap_or_default();
        let commits = commits.into_iter();
        lags.extend(commits.filter_map(|(id, offsets)| Some((id, lag_of(&offsets, &ends)?))));
        let with_lag = |(id, group)| (group, lags.get(&id).copied());
        Ok(groups.into_iter().map(with_lag).collect())
    }

    /// Returns whether some groups may have no coordinator, so that no broker lists them. It is
    /// false if the caller may not describe the internal topics.
    pub fn lacks_coordinators(&self) -> bool {
        // A request that names them would be logged as a denial for most users.
        let request = requests::all_topics();
        let client = self.connect().ok();
        let metadata = client.and_then(|mut it| try_call(&mut it, &request, NEWEST));
        let topics = metadata.iter().flat_map(|it| &it.topics);
        let topics = topics.filter(|it| name_of(it).is_some_and(|it| GROUP_TOPICS.contains(&it)));
        let mut partitions = topics.flat_map(|it| &it.partitions);
        partitions.any(|it| it.leader_id.0 < 0)
    }
}

/// Fetches the groups' committed offsets. Returns none if that would take a request per group.
fn fetch_commits(client: &mut Client, groups: &[&ListedGroup]) -> Commits {
    if client.version_for::<OffsetFetchRequest>().unwrap_or(0) < BATCHED_SINCE {
        return Commits::new();
    }
    let request = requests::group_offsets(groups.iter().map(|it| it.group_id.clone()));
    let response = try_call(client, &request, FETCH_BY_NAME).unwrap_or_default();
    let groups = response.groups.iter();
    (groups.filter_map(|it| Some((it.group_id.clone(), commits_of(it)?)))).collect()
}

fn commits_of(group: &OffsetFetchResponseGroup) -> Option<Vec<(Partition, i64)>> {
    let offsets = committed_of(group).ok()?.into_iter();
    Some(Vec::from_iter(offsets.map(|((topic, index), it)| {
        ((topic.to_string(), index), it.offset)
    })))
}

/// Fetches the end offsets of all topics in `commits`.
fn fetch_ends(commits: &Commits, mut clients: Vec<Client>, started: Instant) -> Option<Figures> {
    let names = commits.values().flatten().map(|((topic, _), _)| topic);
    let names: BTreeSet<_> = names.collect();
    if names.is_empty() {
        return None;
    }
    let request = metadata_request(names.iter().map(|it| it.as_str()));
    let metadata = (clients.iter_mut()).find_map(|it| try_call(it, &request, NEWEST))?;
    let connector = clients.first()?.connector().clone();
    Some(LeaderClients::connect(&connector, &metadata, clients, started).end_offsets())
}

/// Sums the lag over the partitions with a committed offset. A commit beyond the end counts as 0.
fn lag_of(commits: &[(Partition, i64)], ends: &Figures) -> Option<i64> {
    let lag = |(at, offset): &(Partition, i64)| Some((ends.get(at)? - offset).max(0));
    total(commits.iter().map(lag))
}

/// Fetches the lag of share groups, which only their coordinator can compute (KIP-1226).
fn fetch_share_lags(client: &mut Client, groups: &[&ListedGroup]) -> Lags {
    let request = requests::share_offsets(groups.iter().map(|it| it.group_id.clone()));
    let response = try_call(client, &request, NEWEST).unwrap_or_default();
    let groups = response.groups.iter().filter(|it| it.error_code == 0);
    (groups.filter_map(|it| Some((GroupId(it.group_id.clone()), share_lag_of(it)?)))).collect()
}

/// Sums the lag over the partitions with a start offset.
fn share_lag_of(group: &GroupOffsets) -> Option<i64> {
    let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
    let counted = partitions.filter(|it| it.error_code != 0 || it.start_offset >= 0);
    total(counted.map(|it| (it.error_code == 0 && it.lag.0 >= 0).then_some(it.lag.0)))
}

/// Returns the sum, or `None` if there is no lag to add or one is unknown: a partial sum would make
/// a group look better than it is.
fn total(lags: impl Iterator<Item = Option<i64>>) -> Option<i64> {
    lags.reduce(|sum, lag| Some(sum?.saturating_add(lag?)))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_known_only_if_the_end_of_every_committed_partition_is() {
        let at = |(index, offset): &(i32, i64)| (("t".to_owned(), *index), *offset);
        let ends = [(0, 10), (1, 20)].iter().map(at).collect();
        let lag = |commits: &[(i32, i64)]| lag_of(&Vec::from_iter(commits.iter().map(at)), &ends);

        assert_eq!(lag(&[(0, 7), (1, 15)]), Some(8));
        assert_eq!(lag(&[(0, 10)]), Some(0));
        assert_eq!(lag(&[(0, 99), (1, 15)]), Some(5));
        assert_eq!(lag(&[(0, 7), (2, 0)]), None);
        assert_eq!(lag(&[]), None);
    }
}
