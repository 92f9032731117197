//! A member's current assignment and reconciliation state. `T` is a set of partitions (KIP-848) or
//! tasks (KIP-1071).
//!
//! # How a member learns its assignment
//!
//! A response may be lost, and librdkafka drops one that is later than the heartbeat interval. It
//! then repeats its request unchanged, usually without a report of what it owns. So every response
//! has the assignment until the member has reported exactly that. Kafka sends it once. A repetition
//! causes no work: Java, librdkafka and franz-go compare it with the assignment that they have.
//!
//! For the same reason, a member does not confirm the revocation of what it has never had. Suppose
//! that it owns {0}, the response with {0, 1} is lost, and 1 is then meant for another member. A
//! response with {0} would change nothing, and the member would stay silent until it is fenced. Nor
//! is its silence a proof, because it may be adding 1 right now. So it gets {0, 1} until it reports
//! again, and only then {0}.

use std::fmt::Debug;

use crate::error::GroupError;

/// The epoch with which a static member leaves temporarily (KIP-345).
pub const STATIC_LEAVE_EPOCH: i32 = -2;
/// The epoch with which a member leaves permanently.
pub const LEAVE_EPOCH: i32 = -1;

/// A member's progress in reconciling with its target assignment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberState {
    /// The member has its full assignment for its epoch.
    #[default]
    Stable,
    /// The member must revoke partitions or tasks before its epoch can advance.
    Unrevoked,
    /// The member waits for other members to release part of its target assignment.
    Unreleased,
}

/// What a heartbeat says about the partitions or tasks that its member owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Report {
    /// Nothing has changed since the member's last report.
    Omitted,
    /// It owns exactly what is assigned to it after this heartbeat.
    Matches,
    Differs,
}

impl Report {
    pub fn of<R>(owned: Option<&R>, matches: impl FnOnce(&R) -> bool) -> Self {
        match owned.map(matches) {
            None => Self::Omitted,
            Some(true) => Self::Matches,
            Some(false) => Self::Differs,
        }
    }
}

/// A member's epoch and current assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CurrentAssignment<T> {
    pub epoch: i32,
    /// The previous member epoch, kept in case the response with the new one was lost.
    pub previous_epoch: i32,
    pub progress: MemberState,
    pub assigned: T,
    /// Partitions or tasks pending revocation. The member owns them until it confirms.
    pub revoking: T,
    /// Whether the member has yet to report that it owns what it was last given. It is stored,
    /// because librdkafka does not report again to a new coordinator.
    pub is_unconfirmed: bool,
}

impl<T> CurrentAssignment<T> {
    /// Returns true if the member is stable at `target_epoch`.
    pub fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.progress == MemberState::Stable && self.epoch == target_epoch
    }

    /// Validates a non-zero member epoch. The previous epoch is accepted if the member owns a
    /// subset of its assignment, because the response with the new epoch may have been lost.
    pub fn check_epoch(
        &self,
        epoch: i32,
        owns_subset: impl FnOnce() -> bool,
    ) -> Result<(), GroupError> {
        let is_previous = || epoch < self.epoch && epoch == self.previous_epoch;
        if epoch == self.epoch || is_previous() && owns_subset() {
            Ok(())
        } else {
            Err(GroupError::FencedMemberEpoch)
        }
    }

    /// Returns the epoch at which reconciliation continues, or `None` if the member is reconciled
    /// or still revoking. `may_own` reports whether the member may still own any of a given set.
    pub fn next_epoch(&self, target: i32, may_own: impl FnOnce(&T) -> bool) -> Option<i32> {
        match self.progress {
            MemberState::Stable if self.epoch == target => None,
            MemberState::Stable | MemberState::Unreleased => Some(self.epoch),
            MemberState::Unrevoked if may_own(&self.revoking) => None,
            // The revocation completes the next epoch, even if the target has changed since.
            MemberState::Unrevoked => Some(self.epoch.saturating_add(1).min(target)),
        }
    }

    /// Returns the assignment after one reconciliation step, tracking the previous epoch.
    pub fn advanced(&self, epoch: i32, progress: MemberState, assigned: T, revoking: T) -> Self {
        Self {
            epoch,
            previous_epoch: if epoch == self.epoch {
                self.previous_epoch
            } else {
                self.epoch
            },
            progress,
            assigned,
            revoking,
            is_unconfirmed: self.is_unconfirmed,
        }
    }

    /// Returns `is_unconfirmed` after a heartbeat that leads to `next`.
    pub fn is_unconfirmed_after(&self, next: &Self, report: Report, is_joining: bool) -> bool
    where
        T: PartialEq,
    {
        match (next.progress, report) {
            // A member that reports is known to need another change, which it will report too.
            (MemberState::Unrevoked, _) => self.is_unconfirmed && report == Report::Omitted,
            (_, Report::Matches) => false,
            // A report that differs changes nothing by itself, because it may be an old request's.
            (_, Report::Omitted | Report::Differs) => {
                is_joining || self.awaits_report() || next.assigned != self.assigned
            }
        }
    }

    /// Returns true if the member may have missed its assignment, so that responses must repeat it.
    pub fn awaits_report(&self) -> bool {
        self.is_unconfirmed || self.progress == MemberState::Unrevoked
    }

    /// Asserts what every step of reconciliation ensures, whatever state it starts from.
    pub fn assert_step(&self, next: &Self, target_epoch: i32)
    where
        T: Debug + Default + PartialEq,
    {
        let step = (self, next, target_epoch);
        let is_revoking = next.progress == MemberState::Unrevoked;
        assert_eq!(is_revoking, next.revoking != T::default(), "{step:?}");
        // The loaded epoch of a member may be ahead, if the record of the target epoch was lost.
        let epochs = self.epoch.min(target_epoch)..=self.epoch.max(target_epoch);
        assert!(epochs.contains(&next.epoch), "epoch out of range: {step:?}");
        assert!(is_revoking || next.epoch == target_epoch, "{step:?}");
    }

    /// Marks a static member as temporarily absent, keeping its assignment.
    pub fn after_static_leave(self) -> Self
    where
        T: Default,
    {
        Self {
            epoch: STATIC_LEAVE_EPOCH,
            revoking: T::default(),
            ..self
        }
    }

    /// Resets the epochs of a rejoining static member, keeping its assignment.
    pub fn after_static_rejoin(self) -> Self {
        Self {
            epoch: 0,
            previous_epoch: 0,
            ..self
        }
    }
}
