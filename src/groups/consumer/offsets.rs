//! Member validation for OffsetCommit in consumer groups.

use super::group::ConsumerGroup;
use crate::error::GroupError;
use crate::request::CommitRequest;
use crate::topics::Topics;

impl ConsumerGroup {
    pub fn check_commit(&self, request: &CommitRequest, topics: &Topics) -> Result<(), GroupError> {
        let epoch = request.member.generation;
        self.members.check_commit(request, |member| {
            request.offsets.iter().all(|offset| {
                let (topic, partition) = &offset.place;
                let topic = topics.find(topic);
                topic.is_some_and(|topic| member.has_owned_since(topic.id, *partition, epoch))
            })
        })
    }
}
