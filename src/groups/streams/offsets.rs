//! Member validation for OffsetCommit and OffsetFetch in streams groups.

use super::group::StreamsGroup;
use super::member::Member;
use crate::error::GroupError;
use crate::request::{CommitRequest, MemberId};

impl StreamsGroup {
    pub fn check_commit(&self, request: &CommitRequest) -> Result<(), GroupError> {
        if request.is_open_to_all(self.members.is_empty()) {
            return Ok(());
        }
        let member = self.members.get(&request.member.member);
        let member = member.ok_or(GroupError::UnknownMember)?;
        if request.held_by.is_none() && !request.knows_epochs {
            return Err(GroupError::TooOldForConsumers);
        }
        if request.member.generation == member.current.epoch
            || self.has_owned_since(member, request)
        {
            return Ok(());
        }
        Err(GroupError::StaleMemberEpoch)
    }

    /// Returns true if a commit with an older epoch is valid, because the member has owned all its
    /// tasks since that epoch.
    fn has_owned_since(&self, member: &Member, request: &CommitRequest) -> bool {
        let epoch = request.member.generation;
        let Some(topology) = self
            .topology
            .as_ref()
            .filter(|_| epoch < member.current.epoch)
        else {
            return false;
        };
        let readers = topology.readers();
        request.offsets.iter().all(|offset| {
            let (topic, partition) = &offset.place;
            let Some(subtopology) = readers.get(topic) else {
                return false;
            };
            let task = (Clone::clone(*subtopology), *partition);
            let assigned = member.current.assigned.active.get(&task);
            let since = assigned.or_else(|| member.current.revoking.active.get(&task));
            since.is_some_and(|since| *since <= epoch)
        })
    }

    /// Validates the member epoch of an OffsetFetch. Admin clients send no member and are accepted.
    pub fn check_fetch(&self, member: Option<&(MemberId, i32)>) -> Result<(), GroupError> {
        let Some((id, epoch)) = member else {
            return Ok(());
        };
        let member = self.members.get(id).ok_or(GroupError::UnknownMember)?;
        if *epoch == member.current.epoch {
            Ok(())
        } else {
            Err(GroupError::StaleMemberEpoch)
        }
    }
}
