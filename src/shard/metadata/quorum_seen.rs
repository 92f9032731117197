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
    /// It has been current together with other voters. Before that, as while a cluster forms, it
    /// cannot have missed an election.
    pub was_current: bool,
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
            was_current: false,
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

    /// Returns true if `own` has lost the majority and is the first of the voters that it still
    /// reaches. That node reports the cluster's gauges in place of the controller.
    pub fn reports_for_minority(&self, own: NodeId) -> bool {
        let mut reached = self.voters.iter().filter(|it| !self.missed.contains(it));
        !self.missed.is_empty() && !self.is_left_out() && reached.all(|node| own <= *node)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_node_of_a_minority_reports_for_it_and_none_of_a_majority() {
        let reporting = |missed: &[u16]| {
            let seen = QuorumSeen {
                voters: (1..=5).map(NodeId).collect(),
                missed: missed.iter().copied().map(NodeId).collect(),
                ..QuorumSeen::default()
            };
            let running = (1..=5).filter(|node| !missed.contains(node));
            let reporting = running.filter(|node| seen.reports_for_minority(NodeId(*node)));
            reporting.collect::<Vec<u16>>()
        };

        assert_eq!(reporting(&[1, 3, 5]), [2]);
        assert_eq!(reporting(&[1, 2, 3, 4]), [5]);
        assert!(reporting(&[1, 2]).is_empty());
        assert!(reporting(&[]).is_empty());
    }
}
