//! Who leads the metadata of several nodes, as every shard may tell it.

use crate::base::{NodeId, is_planted};
use crate::cluster::QuorumLog;

/// What shard 0 knows of the quorum, and tells the other shards when it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuorumSeen {
    /// None: there is none now, as far as is known here.
    pub leader: Option<NodeId>,
    pub term: u64,
    pub voters: Vec<NodeId>,
    /// They have no vote yet.
    pub learners: Vec<NodeId>,
    /// The nodes without which this one is cut off, if it is.
    pub missed: Vec<NodeId>,
    /// They run, and have no metadata: they wait to be taken in.
    pub empty: Vec<NodeId>,
    /// It hears what is decided, and its disk has no room for that.
    pub is_held_up: bool,
    /// It goes on, but may not have heard of other leaders yet: see `Peers::is_current`.
    pub is_unsure: bool,
}

impl QuorumSeen {
    pub fn of(quorum: &QuorumLog) -> Self {
        let voters = quorum.voters();
        let joining = voters.joining.iter().flatten();
        Self {
            leader: quorum.leader(),
            term: quorum.term(),
            voters: voters.voters.clone(),
            learners: voters.learners.iter().chain(joining).copied().collect(),
            missed: Vec::new(),
            empty: Vec::new(),
            is_held_up: quorum.is_held_up() && !is_planted("old metadata is believed"),
            is_unsure: false,
        }
    }

    /// This node has lost the quorum, or can not follow it: others may lead in its place without
    /// its knowing it.
    pub fn is_cut_off(&self) -> bool {
        !self.missed.is_empty() || self.is_held_up
    }

    /// It is cut off, though it reaches most nodes: these go on without it.
    pub fn is_left_out(&self) -> bool {
        self.is_cut_off() && self.missed.len() * 2 < self.voters.len()
    }

    /// The same for a node that is cut off: it can not know who leads the metadata.
    pub fn cut_off_from(self, missed: Vec<NodeId>) -> Self {
        Self {
            leader: None,
            missed,
            ..self
        }
    }
}
