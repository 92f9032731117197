//! Which members may commit and fetch offsets. Administrators may, too: those of an empty group.

use super::group::ConsumerGroup;
use super::member::Member;
use crate::groups::ask::{CommitAsk, MemberId, NewOffset};
use crate::groups::error::GroupError;
use crate::groups::topics::Topics;

impl ConsumerGroup {
    pub fn check_commit(&self, ask: &CommitAsk, topics: &Topics) -> Result<(), GroupError> {
        if ask.is_open_to_all(self.members.is_empty()) {
            return Ok(());
        }
        let member = self.members.get(&ask.member.member);
        let member = member.ok_or(GroupError::UnknownMember)?;
        if ask.held_by.is_none() && !member.is_classic() && !ask.knows_epochs {
            return Err(GroupError::TooOldForConsumers);
        }
        let epoch = ask.member.generation;
        let has_owned = |offset: &NewOffset| {
            let (topic, partition) = &offset.place;
            let topic = topics.find(topic);
            topic.is_some_and(|topic| member.has_owned_since(topic.id, *partition, epoch))
        };
        if epoch < member.current.epoch && ask.offsets.iter().all(has_owned) {
            return Ok(());
        }
        check_epoch(member, epoch)
    }

    /// `member` is None if the request names no member, as those of admin tools do: they may read.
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
