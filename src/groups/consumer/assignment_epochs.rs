//! The epoch at which each partition was assigned to a member (KIP-1251).
//!
//! A commit may cross the heartbeat that bumps the member's epoch. It is still valid for the
//! partitions that the member has owned without interruption since the epoch that it names.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::member::{Current, Member};
use crate::topics::contains;

/// An epoch for each partition that is assigned to a member or pending revocation.
pub type AssignmentEpochs = BTreeMap<(Uuid, i32), i32>;

impl Member {
    /// Returns the member's assignment epochs after it moves to assignment `next`.
    pub fn assignment_epochs_with(&self, next: &Current) -> AssignmentEpochs {
        let epoch_of = |key: (Uuid, i32)| {
            // A partition that was revoked and then assigned again starts over. So do all those of
            // a static member that has left, whose successor starts at epoch 0.
            let is_kept = contains(&self.current.assigned, key.0, key.1)
                || contains(&next.revoking, key.0, key.1);
            let kept = self.assignment_epochs.get(&key).copied();
            let kept = kept.filter(|_| is_kept && next.epoch > 0);
            (key, kept.unwrap_or(default_epoch(next.epoch)))
        };
        next.owned().map(epoch_of).collect()
    }

    /// Returns true if the member has owned the partition from `epoch` until now.
    pub fn has_owned_since(&self, topic: Uuid, partition: i32, epoch: i32) -> bool {
        let assigned_at = self.assignment_epochs.get(&(topic, partition));
        assigned_at.is_some_and(|assigned_at| *assigned_at <= epoch)
    }
}

/// Returns the assignment epoch of a newly assigned partition, or one whose record has none.
pub fn default_epoch(member_epoch: i32) -> i32 {
    member_epoch.max(0)
}
