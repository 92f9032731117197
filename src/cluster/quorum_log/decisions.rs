//! The controller's decisions: it validates each command, and proposes the change to Raft.

use super::{Change, Command, In, NodeId, OF_CLIENT, Origin, Out, QuorumLog, Verdict};
use crate::balance::BalanceCommand;
use crate::encode::encode_change;
use crate::metadata::Metadata;

impl QuorumLog {
    /// Returns the metadata as it will be once all of this controller's proposals are committed.
    pub fn proposed(&self) -> Option<&Metadata> {
        self.speculative.as_ref()
    }

    /// Counts the commands with which clients have placed replicas through this controller.
    pub fn placements(&self) -> u64 {
        self.placements
    }

    /// Returns true once after this controller has decided on a `BalanceCommand::Start`.
    pub fn take_balance_start(&mut self) -> bool {
        std::mem::take(&mut self.has_balance_start)
    }

    /// Proposes a command that originates in the controller, such as fencing. It is not retried
    /// after a failover, because the next controller decides for itself. Returns false if it has no
    /// effect.
    pub fn propose_as_controller(&mut self, command: &Command) -> bool {
        let outcome = self
            .speculative
            .as_ref()
            .map(|speculative| speculative.decide(command));
        if !matches!(outcome, Some(Ok(_))) {
            return false;
        }
        self.next_id += 1;
        let (node, id, client) = (self.local_node, self.next_id, None);
        let placements = self.placements;
        self.decide(Origin { node, id, client }, command);
        self.placements = placements;
        true
    }

    /// Handles a `PROPOSE` without its kind. Returns `None` if it is malformed.
    pub(super) fn on_command(&mut self, node: NodeId, mut bytes: In<'_>) -> Option<()> {
        let (id, client) = (bytes.u64()?, None);
        let origin = Origin { node, id, client };
        match serde_json::from_slice(bytes.0) {
            Ok(command) => self.decide(origin, &command),
            Err(_) => self.refuse_unknown(origin),
        }
        Some(())
    }

    /// Validates a command on the controller and proposes its change. A deposed controller drops
    /// the command, and the proposer resends it to the next one.
    pub(super) fn decide(&mut self, origin: Origin, command: &Command) {
        let Some(speculative) = &self.speculative else {
            if self.quorum.leads() {
                self.deferred.push((origin, command.clone()));
            }
            return;
        };
        self.has_balance_start |= matches!(command, Command::Balance(BalanceCommand::Start));
        let change = match speculative.decide(command) {
            Ok(change) => change,
            Err(refusal) => return self.on_refusal(origin, command, &refusal),
        };
        if self.is_superseded(origin, &change) {
            return self.reject(origin, Verdict::Superseded);
        }
        let of_client = origin.client.map(|it| it.command);
        let mut data = Out::default();
        data.u16(origin.node.0);
        data.u64(of_client.map_or(origin.id, |it| it.first_id | OF_CLIENT));
        data.0.extend(encode_change(&change));
        if !self.quorum.propose(data.0) {
            // Leadership is being transferred. If that fails, this node continues in the same term.
            return self.deferred.push((origin, command.clone()));
        }
        if let Some(speculative) = &mut self.speculative {
            speculative.apply_change(&change);
        }
        if let Some(of_client) = of_client {
            self.recently_proposed.record(&change, of_client);
        }
        self.placements += u64::from(command.is_placement());
    }

    /// Returns true if the change is that of a delayed request, and may undo a later one.
    fn is_superseded(&self, origin: Origin, change: &Change) -> bool {
        let Some(client) = origin.client.filter(|it| it.is_delayed) else {
            return false;
        };
        let (command, known_version) = (client.command, client.known_version);
        let mut recent = [&self.recently_applied, &self.recently_proposed].into_iter();
        let has_conflict = recent.any(|it| it.conflicts_with(change, command, known_version));
        has_conflict
            || known_version < self.seen_since && super::recent::added_acls(change).is_none()
    }
}
