//! Nodes that join, move and leave: follows the members, answers joins, completes removals, and
//! ends the process of a removed node.

use std::sync::Arc;

use thalweg_admin::replicas::replicate;
use thalweg_base::{NodeId, Span, is_planted};
use thalweg_cluster::roster::{Admission, RosterCommand};
use thalweg_cluster::{Command, QuorumLog};

use super::config::cluster::PeerUpdate;
use super::machine::Shard;
use super::metadata::controller::Controller;
use super::peers::discovery::PendingJoin;

/// The exit code of a removed node (EX_CONFIG of sysexits.h), after which systemd restarts nothing.
pub const EXIT_REMOVED: u8 = 78;

/// How long a removed node keeps running. It may have to respond to the request that removed it.
const REMOVED_WAIT: Span = Span::millis(500);

impl Shard {
    /// Updates the peers from the newest metadata and from queries. Runs on each tick of shard 0.
    pub(super) fn follow_members(&mut self) {
        let (Some(nodes), now) = (&mut self.nodes, self.turn.now.ticks) else {
            return;
        };
        let quorum = self.controller.as_ref().and_then(Controller::quorum_ref);
        let known = quorum.map(QuorumLog::metadata).or(self.metadata.known());
        let update = nodes.peers.discover(known, now);
        if update.removed.contains(&self.config.node)
            && now.since(*nodes.removed_since.get_or_insert(now)) >= REMOVED_WAIT
        {
            thalweg_base::warn!(
                "node {} was removed from the cluster, so this process exits. To use the machine \
                 again, start it with --join on an empty data directory, and without a node id",
                self.config.node.0
            );
            self.lifecycle.exit_code = Some(EXIT_REMOVED);
        }
        self.update_peers(&update);
    }

    /// Applies a change of the members to the links, and to the defaults that depend on their
    /// number.
    pub(super) fn update_peers(&mut self, update: &PeerUpdate) {
        let Some(nodes) = self.nodes.as_mut().filter(|it| it.peers.update() != update) else {
            return;
        };
        let before = nodes.peers.node_count();
        nodes.peers.apply_update(update, self.turn.now.ticks);
        let count = nodes.peers.node_count();
        if count != before {
            replicate(Arc::make_mut(&mut self.config.broker), count);
            self.broker_configs_changed();
        }
    }

    /// Returns whether the quorum has removed this node. Runs on shard 0.
    pub(super) fn is_removed(&self) -> bool {
        let quorum = self.controller.as_ref().and_then(Controller::quorum_ref);
        quorum.is_some_and(|it| it.metadata().roster().removed.contains(&self.config.node))
    }

    /// Answers an empty node from the local metadata, and proposes the reservation of its id. The
    /// node repeats its request until that is committed.
    pub(super) fn on_join_request(&mut self, join: &PendingJoin) {
        let Some(nodes) = &mut self.nodes else {
            return;
        };
        let quorum = &self.metadata.quorum;
        let is_ready = self.metadata.is_current && quorum.leader.is_some() && !quorum.is_cut_off();
        let listed: Vec<NodeId> = nodes.peers.contacts().map(|(node, _)| node).collect();
        let admission = match self.metadata.known().filter(|_| is_ready) {
            Some(known) => known.admission(&join.request, &listed),
            None => Admission::Deferred("it is starting, or has no controller".to_owned()),
        };
        let wanted = join.request.node;
        let wanted = wanted.filter(|_| admission == Admission::Reserving);
        (nodes.peers).answer_join(join, admission, self.turn.now.ticks);
        let address = join.request.address.clone();
        let reserve = |node| Command::Roster(node, RosterCommand::Reserve { address });
        self.propose_detached(wanted.map(reserve));
    }
}

/// Completes the promotions and removals whose voter changes are committed. Runs on the controller.
pub(super) fn finish_roster_changes(quorum: &mut QuorumLog) {
    if quorum.is_changing_voters() {
        return;
    }
    let (roster, voters) = (quorum.metadata().roster(), quorum.voters());
    let votes = |node: &&NodeId| voters.all().any(|voter| voter == **node);
    let promoted = roster.promoting.iter().filter(votes);
    let promoted = promoted.map(|node| Command::Roster(*node, RosterCommand::FinishPromotion));
    let demoted = roster.removing.iter().filter(|node| {
        // A leader that is no voter hands over first.
        !votes(node) && quorum.leader() != Some(**node) || is_planted("a removed node votes")
    });
    let demoted = demoted.map(|node| Command::Roster(*node, RosterCommand::FinishRemoval));
    for command in promoted.chain(demoted).collect::<Vec<_>>() {
        quorum.propose_as_controller(&command);
    }
}
