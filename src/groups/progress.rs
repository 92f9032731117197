//! Read access to the groups and their committed offsets in steps, for measuring lag.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::coordinator::Groups;
use super::group::Group;
use super::request::{GroupId, MemberId};
use super::state::State;

/// A group's committed offset in one partition.
#[derive(Clone, Copy, Debug)]
pub struct CommittedOffset<'a> {
    pub topic: &'a Arc<str>,
    /// The id that the topic had at the commit, or `None` if the record has none.
    pub topic_id: Option<Uuid>,
    pub partition: i32,
    pub offset: i64,
}

/// The state of a group, without its offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupProgress {
    /// The group's type, as ListGroups names it.
    pub kind: &'static str,
    pub members: usize,
    /// The completed rebalances.
    pub rebalances: u64,
    /// A number that changes with the offsets, or `None` if there is no such number.
    pub offsets_version: Option<u64>,
}

/// A member of a classic or a consumer group, and its partitions.
#[derive(Clone, Debug, Default)]
pub struct AssignedMember {
    pub id: MemberId,
    pub client_id: Arc<str>,
    pub host: Arc<str>,
    /// The assignment in a classic group, as its leader has encoded it.
    pub assignment: Bytes,
    /// The partitions in a consumer group.
    pub owned: Vec<(Uuid, i32)>,
}

impl Groups {
    /// Returns a group's members. A classic group has none while it rebalances.
    pub fn assigned_members(&self, id: &str) -> Vec<AssignedMember> {
        let Some(group) = self.groups.get(id) else {
            return Vec::new();
        };
        let is_stable = matches!(group.state, State::Stable { .. });
        let classic = group.members.values().filter(|_| is_stable);
        let classic = classic.map(|member| AssignedMember {
            id: member.id.clone(),
            client_id: member.client_id.clone(),
            host: member.client_host.clone(),
            assignment: member.assignment.clone(),
            owned: Vec::new(),
        });
        let modern = group.consumer.iter().flat_map(|it| it.members.iter());
        let modern = modern.map(|(id, member)| AssignedMember {
            id: id.clone(),
            client_id: member.profile.client_id.clone(),
            host: member.profile.client_host.clone(),
            assignment: Bytes::new(),
            owned: member.current.owned().collect(),
        });
        classic.chain(modern).collect()
    }

    /// Returns the first group id within the bound.
    pub fn first_id(&self, from: Bound<&str>) -> Option<&GroupId> {
        let mut groups = self.groups.range::<str, _>((from, Bound::Unbounded));
        groups.next().map(|(id, _)| id)
    }

    /// Returns a group's state, or `None` if it is not listed or its partition is still loading.
    pub fn progress(&self, id: &str) -> Option<GroupProgress> {
        self.progress_of(self.groups.get(id)?)
    }

    /// Iterates in order over the groups within the bound, each with its `progress`.
    pub fn progress_from<'a>(
        &'a self,
        from: Bound<&str>,
    ) -> impl Iterator<Item = (&'a GroupId, Option<GroupProgress>)> + use<'a> {
        let groups = self.groups.range::<str, _>((from, Bound::Unbounded));
        groups.map(|(id, group)| (id, self.progress_of(group)))
    }

    fn progress_of(&self, group: &Group) -> Option<GroupProgress> {
        let is_loaded = self.partitions.get(&group.partition)?.is_loaded;
        let (kind, members) = match (&group.consumer, &group.streams) {
            (Some(group), _) => ("consumer", group.members.len()),
            (None, Some(group)) => ("streams", group.members.len()),
            (None, None) => ("classic", group.members.len()),
        };
        let is_listed = is_loaded && group.is_visible() && group.state != State::Dead;
        is_listed.then_some(GroupProgress {
            kind,
            members,
            rebalances: group.rebalances,
            offsets_version: Some(group.offsets.version()),
        })
    }

    /// Returns whether a group only stores the offsets of consumers that assign their partitions
    /// themselves. Kafka calls it a simple group.
    pub fn is_simple(&self, id: &str) -> bool {
        self.groups.get(id).is_some_and(|group| {
            let has_protocol = group
                .protocol_type
                .as_ref()
                .is_some_and(|it| !it.is_empty());
            !has_protocol && group.consumer.is_none() && group.streams.is_none()
        })
    }

    /// Counts a rebalance that `Effects::rebalanced` has reported.
    pub fn count_rebalance(&mut self, id: &str) {
        if let Some(group) = self.groups.get_mut(id) {
            group.rebalances += 1;
        }
    }

    /// Iterates over a group's offsets in order, from a topic and partition on.
    pub fn offsets_from<'a>(
        &'a self,
        id: &str,
        from: (&'a str, i32),
    ) -> impl Iterator<Item = CommittedOffset<'a>> + use<'a> {
        let group = self.groups.get(id).into_iter();
        let offsets = group.flat_map(move |group| group.offsets.iter_from(from.0, from.1));
        offsets.map(|(topic, partition, stored)| CommittedOffset {
            topic,
            topic_id: stored.topic_id,
            partition,
            offset: stored.committed.offset,
        })
    }
}
