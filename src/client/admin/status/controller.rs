//! The controller and the voters of the metadata quorum in the status.

use super::{Quorum, Status};
use thalweg_base::roles::{Role, STEADY};

impl Status {
    pub(super) fn apply_quorum(&mut self, quorum: &Quorum) {
        self.metadata_leader = Some(quorum.leader_id.0).filter(|id| *id >= 0);
        self.has_no_controller = self.metadata_leader.is_none();
        let voters = quorum.current_voters.iter();
        self.voters = voters.map(|voter| voter.replica_id.0).collect();
        for state in quorum.current_voters.iter().chain(&quorum.observers) {
            let node = self.nodes.get_mut(&state.replica_id.0);
            if let Some(node) = node.filter(|node| !node.is_up) {
                node.missing_since = Some(state.last_fetch_timestamp).filter(|at| *at > 0);
            }
        }
    }

    /// Returns true if the queried broker has no controller and cannot reach a majority of voters.
    pub(super) fn has_lost_majority(&self) -> bool {
        let is_up = |id: &&i32| self.nodes.get(id).is_some_and(|node| node.is_up);
        let up = self.voters.iter().filter(is_up).count();
        self.has_no_controller && !self.voters.is_empty() && up * 2 <= self.voters.len()
    }

    /// Describes which other nodes the queried broker can reach.
    fn links(&self) -> String {
        let others = self.nodes.values().filter(|it| it.id != self.reported_by);
        let up = others.filter(|node| node.is_up);
        let up = self.numbers.join(up.map(|node| node.id), " and ");
        if up.is_empty() {
            "reaches no other node".to_owned()
        } else {
            format!("reaches only {up}")
        }
    }

    /// Writes which node is the controller, or why there is none.
    pub(super) fn write_quorum(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(leader) = self.metadata_leader {
            writeln!(f, "Node {} is the controller.", self.numbers.of(leader))?;
        }
        if let [only] = self.voters[..]
            && self
                .nodes
                .values()
                .any(|it| it.is_observer && it.role != Role::Broker)
        {
            writeln!(
                f,
                "Only node {} votes on the metadata, so it must stay. Other nodes become voters \
                 two at a time, once both have been up for {} s.",
                self.numbers.of(only),
                STEADY.0 / 1_000_000_000
            )?;
        }
        if let [one, other] = self.voters[..] {
            writeln!(
                f,
                "Only nodes {} vote on the metadata, so both must stay, and keep their disks. Add \
                 a node, or take one vote with 'kafka-metadata-quorum.sh remove-controller'.",
                self.numbers.join([one.min(other), one.max(other)], " and ")
            )?;
        }
        if self.has_no_controller {
            writeln!(
                f,
                "There is no controller: until a majority of nodes is up, nothing can be created \
                 or changed, and no partition gets another leader."
            )?;
        }
        if self.is_stalled && !self.has_no_controller {
            writeln!(
                f,
                "Metadata changes are not committed: the disks of too many voters hang or are full."
            )?;
        }
        if self.has_lost_majority() {
            writeln!(
                f,
                "Node {}, which reports this, has lost the majority: it {}. It accepts records \
                 only for its unreplicated partitions, and its view may be stale.",
                self.numbers.of(self.reported_by),
                self.links()
            )?;
        } else if self.has_no_controller && self.nodes.values().any(|node| !node.is_up) {
            writeln!(
                f,
                "Node {}, which reports this, {}: the others may have a controller, and this \
                 view may be stale.",
                self.numbers.of(self.reported_by),
                self.links()
            )?;
        }
        Ok(())
    }
}
