//! Member validation for OffsetCommit and OffsetFetch in consumer groups.

use super::group::ConsumerGroup;
use super::member::Member;
use crate::error::GroupError;
use crate::request::{CommitRequest, MemberId, NewOffset};
use crate::topics::Topics;

impl ConsumerGroup {
    pub fn check_commit(&self, request: &CommitRequest, topics: &Topics) -> Result<(), GroupError> {
        if request.is_open_to_all(self.members.is_empty()) {
            return Ok(());
        }
        let member = self.members.get(&request.member.member);
        let member = member.ok_or(GroupError::UnknownMember)?;
        if request.held_by.is_none() && !member.is_classic() && !request.knows_epochs {
            return Err(GroupError::TooOldForConsumers);
        }
        let epoch = request.member.generation;
        let has_owned = |offset: &NewOffset| {
            let (topic, partition) = &offset.place;
            let topic = topics.find(topic);
            topic.is_some_and(|topic| member.has_owned_since(topic.id, *partition, epoch))
        };
        if epoch < member.current.epoch && request.offsets.iter().all(has_owned) {
            return Ok(());
        }
        check_epoch(member, epoch)
    }

    /// Validates the member epoch of an OffsetFetch. Admin clients send no member and are accepted.
    pub fn check_fetch(&self, member: Option<&(MemberId, i32)>) -> Result<(), GroupError> {
        let Some((id, epoch)) = member else {
            return Ok(());
        };
        let member = self.members.get(id).ok_or(GroupError::UnknownMember)?;
        check_epoch(member, *epoch)
    }
}

fn check_epoch(member: &Member, epoch: i32) -> Result<(), GroupError> {
    match (epoch == member.current.epoch, member.is_classic()) {
        (true, _) => Ok(()),
        (false, true) => Err(GroupError::IllegalGeneration),
        (false, false) => Err(GroupError::StaleMemberEpoch),
    }
}
