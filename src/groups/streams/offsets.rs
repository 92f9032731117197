//! Member validation for OffsetCommit in streams groups.

use super::group::StreamsGroup;
use super::member::Member;
use crate::error::GroupError;
use crate::request::CommitRequest;

impl StreamsGroup {
    pub fn check_commit(&self, request: &CommitRequest) -> Result<(), GroupError> {
        let has_owned = |member: &Member| self.has_owned_since(member, request);
        self.members.check_commit(request, has_owned)
    }

    /// Returns true if a commit with an older epoch is valid, because the member has owned all its
    /// tasks since that epoch.
    fn has_owned_since(&self, member: &Member, request: &CommitRequest) -> bool {
        let epoch = request.member.generation;
        let Some(topology) = &self.topology else {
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
}
