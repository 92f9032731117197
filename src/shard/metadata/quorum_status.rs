//! The status of the metadata quorum, as available on every shard.

use thalweg_base::NodeId;
use thalweg_cluster::QuorumLog;
use thalweg_peers::PeerUpdate;

/// Shard 0's view of the quorum, which it broadcasts to the other shards on each change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuorumStatus {
    /// The quorum leader, if one is known.
    pub leader: Option<NodeId>,
    pub term: u64,
    pub voters: Vec<NodeId>,
    /// The members that are not voters.
    pub learners: Vec<NodeId>,
    /// The unreachable nodes, if this node has lost the quorum; otherwise empty.
    pub missed: Vec<NodeId>,
    /// The running nodes that have no metadata and are waiting to be admitted.
    pub empty: Vec<NodeId>,
    /// Whether this node receives metadata changes but has no disk space to persist them.
    pub is_held_up: bool,
    /// Whether changes have long waited for their commit.
    pub is_stalled: bool,
    /// Whether this node keeps serving but may have missed leader changes; see `Peers::is_current`.
    pub is_unsure: bool,
    /// Whether this node has ever been up to date while another node was a voter. Until then, as
    /// while a cluster forms, it cannot have missed an election.
    pub was_current: bool,
    pub peers: PeerUpdate,
    /// The nodes that this one is connected to, each with its incarnation id.
    pub linked: Vec<(NodeId, u64)>,
}

impl QuorumStatus {
    pub fn of(quorum: &QuorumLog) -> Self {
        let voters = quorum.voters();
        let joining = voters.joining.iter().flatten();
        Self {
            leader: quorum.leader(),
            term: quorum.term(),
            voters: voters.voters.clone(),
            learners: voters.learners.iter().chain(joining).copied().collect(),
            is_held_up: quorum.is_held_up(),
            is_stalled: quorum.is_stalled(),
            ..Self::default()
        }
    }

    /// Returns whether this node has lost the quorum or cannot follow it, so that leaders may
    /// change unnoticed.
    pub fn is_cut_off(&self) -> bool {
        !self.missed.is_empty() || self.is_held_up
    }

    /// Returns whether this node is cut off although it reaches a majority, which continues without
    /// it.
    pub fn is_left_out(&self) -> bool {
        self.is_cut_off() && self.missed.len() * 2 < self.voters.len()
    }

    /// Returns whether `local` has lost the majority and has the lowest id of the voters it still
    /// reaches. That node reports the cluster's gauges instead of the controller.
    pub fn reports_for_minority(&self, local: NodeId) -> bool {
        let mut reached = self.voters.iter().filter(|it| !self.missed.contains(it));
        !self.missed.is_empty() && !self.is_left_out() && reached.all(|node| local <= *node)
    }

    /// Marks the status as cut off from the `missed` nodes, with no known leader.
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
            let seen = QuorumStatus {
                voters: (1..=5).map(NodeId).collect(),
                missed: missed.iter().copied().map(NodeId).collect(),
                ..QuorumStatus::default()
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
