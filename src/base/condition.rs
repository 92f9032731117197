//! What a cluster knows about a node besides its liveness: whether it is slow, demoted or stopped.

use serde::{Deserialize, Serialize};

use crate::WallMs;

/// The likely reason why a node is slower than the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SlowCause {
    Disk,
    Process,
    Network,
}

/// The origin of a demotion. The controller ends only its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DemotedBy {
    Operator,
    Controller,
}

/// A node's condition. It outlasts a restart, because a slow disk does too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Condition {
    pub slow: Option<SlowCause>,
    pub demoted_by: Option<DemotedBy>,
    /// Whether the node is down after a controlled shutdown.
    pub is_stopped: bool,
    /// When the node last ceased to be slow.
    pub recovered_at: Option<WallMs>,
    /// How many times in a row it was slow again soon after that.
    pub relapses: u8,
}

impl SlowCause {
    pub fn name(self) -> &'static str {
        match self {
            Self::Disk => "disk",
            Self::Process => "process",
            Self::Network => "network",
        }
    }

    /// Returns a sentence that says what to look for on the node.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Disk => "Check its disk for errors, a quota and other users.",
            Self::Process => "Check it for a CPU quota, swapping and other busy processes.",
            Self::Network => "Check its links for packet loss, their speed and the MTU.",
        }
    }
}
