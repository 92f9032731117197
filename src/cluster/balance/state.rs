//! The balancer's state in the metadata: cordoned and dead nodes, and the rate of its moves.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::change::ChangeKind;
use crate::decide::Refusal;
use crate::metadata::Metadata;
use crate::metadata_version::MetadataVersion;
use crate::replicas::ReplicaSet;
use crate::roster::RosterChange;
use thalweg_base::NodeId;

/// A request to change the balancer's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BalanceCommand {
    /// Gives a node no new replicas, and has the controller move away those that it has.
    Cordon(NodeId),
    Uncordon(NodeId),
    /// Sets `Roster::move_rate`.
    Throttle(Option<u64>),
    /// Ends the balancer's delay. It changes no metadata, and is a command so that it has a
    /// deadline: see `QuorumLog::take_balance_start`.
    Start,
    /// Adds a node that is down to `Roster::dead`. Only the controller proposes this and the next.
    CordonDead(NodeId),
    UncordonDead(NodeId),
}

impl ReplicaSet {
    /// Returns true if the ISR has all replicas that the set had before any reassignment.
    pub fn has_former_in_sync(&self) -> bool {
        self.former().into_iter().all(|node| self.is_in_sync(node))
    }
}

impl Metadata {
    pub(crate) fn decide_balance(&self, command: BalanceCommand) -> Result<ChangeKind, Refusal> {
        let mut roster = self.roster().clone();
        match command {
            BalanceCommand::Cordon(node) => {
                self.check_cordon(node)?;
                roster.cordoned.insert(node);
            }
            BalanceCommand::Uncordon(node) => drop(roster.cordoned.remove(&node)),
            BalanceCommand::Throttle(rate) => roster.move_rate = rate,
            BalanceCommand::Start => {}
            BalanceCommand::CordonDead(node) => {
                // The command may have been deferred during a transfer of leadership.
                let is_down = self.nodes.contains_key(&node) && self.is_down(node);
                if !is_down {
                    return Err(Refusal::Outdated);
                }
                roster.dead.insert(node);
            }
            BalanceCommand::UncordonDead(node) => drop(roster.dead.remove(&node)),
        }
        if roster == *self.roster() {
            return Err(Refusal::Unchanged);
        }
        let sets = Vec::new();
        Ok(ChangeKind::Roster(Arc::new(RosterChange { roster, sets })))
    }

    fn check_cordon(&self, node: NodeId) -> Result<(), Refusal> {
        let mut others = self.nodes.keys().filter(|other| **other != node);
        let why = if !self.nodes.contains_key(&node) {
            format!("there is no node {}", node.0)
        } else if !others.any(|other| self.takes_replicas(*other)) {
            format!("only node {} takes replicas", node.0)
        } else {
            return Ok(());
        };
        Err(Refusal::NotPossible { why: why.into() })
    }

    /// Returns true if a stored registration is from before the balancer.
    pub(crate) fn has_older_node(&self) -> bool {
        let mut members = self.registrations();
        members.any(|it| !it.supports(MetadataVersion::Elastic))
    }
}
