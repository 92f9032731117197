//! The two limits on the memory of groups: one for new groups, and a higher one for the members and
//! offsets of existing groups.

use super::coordinator::Groups;
use super::error::GroupError;
use super::request::{GroupId, GroupRequest, GroupResponse};
use thalweg_base::ByteCount;
use thalweg_base::limits::GROUP_MEMORY_BYTES;

/// The memory of a group is up to twice its `Usage`, because its B-trees are sparse, and 5 KiB more
/// with its lag and metrics: 8,000 groups of one offset took 5.6 kB each.
const USAGE_FACTOR: usize = 2;
const REPORTED_GROUP_BYTES: usize = 5 << 10;

impl Groups {
    /// Refuses new groups once all groups take `memory`, including their lag and metrics. Existing
    /// groups grow up to `GroupConfig::memory`.
    pub fn limit_new_groups(&mut self, memory: ByteCount) {
        self.new_groups_until = memory;
    }

    /// Returns whether `response` refuses a group, a member or an offset at a memory limit.
    pub fn is_refusal_for_memory(&self, response: &GroupResponse) -> bool {
        let limit = self.config.memory.as_usize();
        if self.has_memory_for_new_group() && self.usage.bytes < limit {
            return false;
        }
        match response {
            GroupResponse::Joined(joined) => joined.error == Some(GroupError::GroupFull),
            GroupResponse::Beaten(Err(error))
            | GroupResponse::StreamsBeaten(Err(error))
            | GroupResponse::Claimed(Err(error)) => *error == GroupError::GroupFull,
            GroupResponse::Committed(results) => results.contains(&Err(GroupError::CommitTooLarge)),
            _ => false,
        }
    }

    /// Raises both limits above the groups that are being loaded. An earlier release or another
    /// node may have stored more than the limits allow, and its clients must go on working.
    pub(super) fn raise_limits_for_stored(&mut self) {
        let doubled = ByteCount(2 * self.usage.bytes as u64).min(GROUP_MEMORY_BYTES);
        self.config.memory = self.config.memory.max(doubled);
        let stored = ByteCount(self.estimated_bytes() / 4 * 5);
        self.new_groups_until = self.new_groups_until.max(stored);
    }

    /// Refuses a request that would create a group beyond `limit_new_groups`.
    pub(super) fn check_new_group(&self, request: &GroupRequest) -> Result<(), GroupError> {
        let is_known = |id: &GroupId| self.groups.contains_key(id);
        if self.has_memory_for_new_group() || request.group().is_some_and(is_known) {
            return Ok(());
        }
        match request {
            GroupRequest::Commit(_) => Err(GroupError::CommitTooLarge),
            GroupRequest::Join(_) | GroupRequest::Beat(_) | GroupRequest::StreamsBeat(_) => {
                Err(GroupError::GroupFull)
            }
            _ => Ok(()),
        }
    }

    fn has_memory_for_new_group(&self) -> bool {
        self.estimated_bytes() < self.new_groups_until.0
    }

    fn estimated_bytes(&self) -> u64 {
        (self.usage.bytes * USAGE_FACTOR + self.groups.len() * REPORTED_GROUP_BYTES) as u64
    }
}
