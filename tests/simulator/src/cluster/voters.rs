//! The voters that a healthy cluster has.

use std::collections::BTreeSet;

use super::Cluster;
use thalweg_base::NodeId;

impl Cluster {
    /// Returns true if a node knows as many voters as the roles and racks allow, and no rack of
    /// three or more has half of them.
    pub fn has_all_voters(&mut self, node: usize) -> bool {
        let controllers = self.deployment.controllers;
        let candidates = if controllers > 0 {
            controllers
        } else {
            self.nodes
        };
        let Some(quorum) = self.quorum_of(node) else {
            return false;
        };
        let (known, voters) = (quorum.metadata(), &quorum.voters().voters);
        let rack = |node: NodeId| known.member(node)?.rack.as_deref();
        let racks = Vec::from_iter((0..candidates as u16).map(NodeId).map(rack));
        let distinct = BTreeSet::from_iter(racks.iter().copied());
        // The number of voters is odd.
        let usual = [0, 1, 1, 3, 3][..].get(candidates).copied().unwrap_or(5);
        if distinct.len() < 3 {
            return voters.len() >= usual;
        }
        let size = |of| racks.iter().filter(|it| *it == of).count();
        let usable: usize = distinct.iter().map(|it| size(it).min(2)).sum();
        let votes = |of| voters.iter().filter(|it| rack(**it) == of).count();
        voters.len() >= if usable < 5 { 3 } else { usual }
            && distinct.iter().all(|it| votes(*it) * 2 < voters.len())
    }
}
