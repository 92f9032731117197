//! Read access to the groups and their committed offsets in steps, for measuring lag.

use std::ops::Bound;
use std::sync::Arc;

use uuid::Uuid;

use super::coordinator::Groups;
use super::request::GroupId;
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

impl Groups {
    /// Returns the first group id within the bound.
    pub fn first_id(&self, from: Bound<&str>) -> Option<&GroupId> {
        let mut groups = self.groups.range::<str, _>((from, Bound::Unbounded));
        groups.next().map(|(id, _)| id)
    }

    /// Returns a group's members and completed rebalances, or `None` if it is not listed or its
    /// partition is still loading.
    pub fn members_and_rebalances(&self, id: &str) -> Option<(usize, u64)> {
        let group = self.groups.get(id)?;
        let is_loaded = self.partitions.get(&group.partition)?.is_loaded;
        let members = match (&group.consumer, &group.streams) {
            (Some(group), _) => group.members.len(),
            (None, Some(group)) => group.members.len(),
            (None, None) => group.members.len(),
        };
        let is_listed = is_loaded && group.is_visible() && group.state != State::Dead;
        is_listed.then_some((members, group.rebalances))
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
        let offsets = group.flat_map(move |group| group.offsets.iter_from(from));
        offsets.map(|(topic, partition, stored)| CommittedOffset {
            topic,
            topic_id: stored.topic_id,
            partition,
            offset: stored.committed.offset,
        })
    }
}
