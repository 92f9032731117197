//! Group ids reserved for share groups. Share groups are coordinated in `shares`, but all group
//! types use one namespace. A share group therefore claims its id here first, which keeps other
//! groups from using it until the share group is deleted.
//!
//! A claim is persisted as Kafka's `ShareGroupMetadata` record before it is acknowledged.

use std::collections::BTreeMap;

use super::context::{Context, OnWritten, Usage, WriteId};
use super::error::GroupError;
use super::records::Change;
use super::request::{Caller, GroupId, GroupRequest, GroupResponse};

/// Estimated memory of a claim, excluding the group id.
const CLAIM_BYTES: usize = 128;

/// The group ids reserved for share groups.
#[derive(Debug, Default)]
pub(super) struct Claims(BTreeMap<GroupId, Claim>);

#[derive(Debug)]
struct Claim {
    /// The `__consumer_offsets` partition of the group id.
    partition: u32,
    /// The write that persists the claim.
    write: Option<WriteId>,
    /// Whether the share group is being deleted.
    is_deleting: bool,
}

impl Claims {
    /// Handles claims, releases and requests for a claimed id. Returns false for other requests.
    /// `conflict` is the error to return if another group type already uses the id.
    pub fn handle(
        &mut self,
        caller: Caller,
        partition: u32,
        request: &GroupRequest,
        conflict: Option<GroupError>,
        cx: &mut Context<'_>,
    ) -> bool {
        let Some(group) = request.group() else {
            return false;
        };
        match request {
            GroupRequest::Claim { .. } => match conflict {
                Some(error) => cx.respond(caller, request.refused(error)),
                None => self.claim(caller, partition, group, cx),
            },
            GroupRequest::Release { .. } => self.release(caller, group, cx),
            _ if !self.0.contains_key(group) => return false,
            GroupRequest::Delete { .. } => self.release(caller, group, cx),
            // Handle these as if the group did not exist.
            GroupRequest::Sync(_)
            | GroupRequest::Heartbeat(_)
            | GroupRequest::Leave { .. }
            | GroupRequest::Fetch { .. } => return false,
            GroupRequest::Join(_) => cx.refuse_join(caller, "", GroupError::InconsistentProtocol),
            _ => cx.respond(caller, request.refused(GroupError::OtherKind)),
        }
        true
    }

    fn claim(&mut self, caller: Caller, partition: u32, group: &GroupId, cx: &mut Context<'_>) {
        let response = GroupResponse::Claimed(Ok(()));
        match self.0.get(group) {
            Some(claim) if claim.is_deleting => {
                return cx.respond(caller, response.failed(GroupError::NotAvailable));
            }
            Some(claim) => return cx.respond_after(claim.write, caller, response),
            None if cx.is_full() => {
                return cx.respond(caller, response.failed(GroupError::GroupFull));
            }
            None => {}
        }
        let after = OnWritten::Respond { caller, response };
        let write = cx.write(partition, vec![change(group, true)], None, after);
        self.put(group, partition, Some(write), cx.usage);
    }

    /// Writes the tombstone that releases the id of a deleted share group.
    fn release(&mut self, caller: Caller, group: &GroupId, cx: &mut Context<'_>) {
        let response = GroupResponse::Deleted(Ok(()));
        match self.0.get_mut(group) {
            Some(claim) => {
                claim.is_deleting = true;
                let after = OnWritten::Respond { caller, response };
                cx.write(claim.partition, vec![change(group, false)], None, after);
            }
            None => cx.respond(caller, response),
        }
    }

    /// Completes the write of a claim or its tombstone, rolling back on failure.
    pub fn on_written(
        &mut self,
        group: &GroupId,
        exists: bool,
        is_durable: bool,
        usage: &mut Usage,
    ) {
        if exists != is_durable {
            self.remove(group, usage);
        } else if let Some(claim) = self.0.get_mut(group) {
            claim.is_deleting = false;
        }
    }

    /// Replays a claim record or its tombstone.
    pub fn replay(&mut self, group: &GroupId, partition: u32, exists: bool, usage: &mut Usage) {
        self.remove(group, usage);
        if exists {
            self.put(group, partition, None, usage);
        }
    }

    /// Drops the claims of a partition that moved to another coordinator.
    pub fn close(&mut self, partition: u32, usage: &mut Usage) {
        let in_partition = |_: &GroupId, claim: &mut Claim| claim.partition == partition;
        for (group, _) in self.0.extract_if(.., in_partition) {
            usage.sub(bytes(&group));
        }
    }

    #[cfg(test)]
    pub fn bytes(&self) -> usize {
        self.0.keys().map(bytes).sum()
    }

    fn put(&mut self, group: &GroupId, partition: u32, write: Option<WriteId>, usage: &mut Usage) {
        usage.add(bytes(group));
        let claim = Claim {
            partition,
            write,
            is_deleting: false,
        };
        self.0.insert(group.clone(), claim);
    }

    fn remove(&mut self, group: &GroupId, usage: &mut Usage) {
        if self.0.remove(group).is_some() {
            usage.sub(bytes(group));
        }
    }
}

fn bytes(group: &GroupId) -> usize {
    CLAIM_BYTES + group.len()
}

fn change(group: &GroupId, is_there: bool) -> Change {
    let group = group.clone();
    Change::Claim { group, is_there }
}
