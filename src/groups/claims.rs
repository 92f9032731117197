//! Group ids reserved for share groups. Share groups are coordinated in `shares`, but all group
//! types use one namespace. A share group therefore claims its id here first, which keeps other
//! groups from using it until the share group is deleted.
//!
//! A claim is persisted as Kafka's `ShareGroupMetadata` record before it is acknowledged.

use std::collections::BTreeMap;

use super::context::{Context, OnWritten, Usage, WriteId};
use super::error::GroupError;
use super::records::Change;
use super::request::{Caller, GroupId, GroupRequest, GroupResponse, Joined};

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
    /// Handles claims, releases and requests for a claimed id. Returns `None` for other requests.
    /// `conflict` is the error to return if another group type already uses the id.
    pub fn handle(
        &mut self,
        (caller, partition): (Caller, u32),
        request: &GroupRequest,
        conflict: Option<GroupError>,
        cx: &mut Context<'_>,
    ) -> Option<()> {
        let group = request.group()?;
        let is_claimed = self.0.contains_key(group);
        let refused = match (request, conflict) {
            (GroupRequest::Claim { .. }, Some(error)) => request.refused(error),
            (GroupRequest::Claim { .. }, None) => {
                self.claim((caller, partition), group, cx);
                return Some(());
            }
            (GroupRequest::Release { .. }, _) => {
                self.release(caller, group, cx);
                return Some(());
            }
            _ if !is_claimed => return None,
            (GroupRequest::Delete { .. }, _) => {
                self.release(caller, group, cx);
                return Some(());
            }
            // Handle these as if the group did not exist.
            (
                GroupRequest::Sync(_)
                | GroupRequest::Heartbeat(_)
                | GroupRequest::Leave { .. }
                | GroupRequest::Fetch { .. },
                _,
            ) => {
                return None;
            }
            (GroupRequest::Join(_), _) => {
                let refused = Joined::refused("", GroupError::InconsistentProtocol);
                GroupResponse::Joined(Box::new(refused))
            }
            _ => request.refused(GroupError::OtherKind),
        };
        cx.respond(caller, refused);
        Some(())
    }

    fn claim(&mut self, (caller, partition): (Caller, u32), group: &GroupId, cx: &mut Context<'_>) {
        let claimed = GroupResponse::Claimed(Ok(()));
        match self.0.get(group) {
            Some(claim) if claim.is_deleting => {
                return cx.respond(caller, claimed.failed(GroupError::NotAvailable));
            }
            Some(claim) => return cx.respond_after(claim.write, caller, claimed),
            None if cx.is_full() => {
                return cx.respond(caller, claimed.failed(GroupError::GroupFull));
            }
            None => {}
        }
        let write = write(cx, (caller, partition), (group, true), claimed);
        self.put(group, partition, Some(write), cx.usage);
    }

    /// Writes the tombstone that releases the id of a deleted share group.
    fn release(&mut self, caller: Caller, group: &GroupId, cx: &mut Context<'_>) {
        let deleted = GroupResponse::Deleted(Ok(()));
        match self.0.get_mut(group) {
            Some(claim) => {
                claim.is_deleting = true;
                write(cx, (caller, claim.partition), (group, false), deleted);
            }
            None => cx.respond(caller, deleted),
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

fn write(
    cx: &mut Context<'_>,
    (caller, partition): (Caller, u32),
    (group, exists): (&GroupId, bool),
    response: GroupResponse,
) -> WriteId {
    let group = group.clone();
    let changes = vec![Change::Claim {
        group,
        is_there: exists,
    }];
    cx.write(
        partition,
        changes,
        None,
        OnWritten::Respond { caller, response },
    )
}
