//! The states of a classic group and their valid transitions.

use std::collections::BTreeSet;

use super::request::MemberId;
use thalweg_base::Ticks;

/// A group's state, as Kafka names it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    /// No members. There may be committed offsets.
    #[default]
    Empty,
    /// The join phase: waiting for members to send a JoinGroup.
    PreparingRebalance {
        /// The deadline after which members that have not rejoined are removed.
        ends_at: Ticks,
        /// The initial rebalance delay, if the group was empty before.
        first: Option<FirstRebalance>,
    },
    /// The members know the new generation; the leader's assignment is not durable yet.
    CompletingRebalance { unsynced: Unsynced },
    /// The assignment is durable. Some members may not have sent SyncGroup yet.
    Stable { unsynced: Unsynced },
    /// The group's tombstones are being written.
    Dead,
}

/// The initial rebalance delay of a new group, extended while members keep joining (KIP-134).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FirstRebalance {
    pub delay_ms: i64,
    /// The remaining time available for extensions.
    pub left_ms: i64,
    /// Whether a member joined during the current delay.
    pub has_new_members: bool,
}

/// Members that must still send a SyncGroup in this generation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Unsynced {
    pub members: BTreeSet<MemberId>,
    /// The deadline after which the members that have not synced are removed.
    pub ends_at: Ticks,
}

impl State {
    /// Returns true if the transition to `next` is valid.
    pub fn can_transition_to(&self, next: &Self) -> bool {
        match self {
            Self::Empty => matches!(next, Self::PreparingRebalance { .. } | Self::Dead),
            Self::PreparingRebalance { .. } => {
                matches!(next, Self::CompletingRebalance { .. } | Self::Empty)
            }
            Self::CompletingRebalance { .. } => {
                matches!(next, Self::Stable { .. } | Self::PreparingRebalance { .. })
            }
            Self::Stable { .. } => matches!(next, Self::PreparingRebalance { .. }),
            // The tombstones could not be written.
            Self::Dead => matches!(next, Self::Empty),
        }
    }

    /// Returns the members that have not sent SyncGroup, in the states that track them.
    pub fn unsynced(&mut self) -> Option<&mut Unsynced> {
        match self {
            Self::CompletingRebalance { unsynced } | Self::Stable { unsynced } => Some(unsynced),
            Self::Empty | Self::PreparingRebalance { .. } | Self::Dead => None,
        }
    }

    /// Returns the state name used by DescribeGroups and ListGroups.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance { .. } => "PreparingRebalance",
            Self::CompletingRebalance { .. } => "CompletingRebalance",
            Self::Stable { .. } => "Stable",
            Self::Dead => "Dead",
        }
    }
}
