//! Applies membership changes, and logs them for operators. The controller logs nodes that leave or
//! rejoin, and each node logs the peers that it is waiting for. Also answers joins, completes
//! removals, and ends the process of a removed node.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::api::calls::Proposer;
use thalweg_admin::replicas::replicate;
use thalweg_base::{NodeId, Now, ShardId, Ticks, is_planted};
use thalweg_cluster::roles::Role;
use thalweg_cluster::roster::{Admission, RosterCommand};
use thalweg_cluster::voting::has_surplus_voter;
use thalweg_cluster::{Change, Command, Membership, Metadata, OLDEST_PEER, QuorumLog};
use thalweg_peers::{
    Contact, LeaderChanges, MembershipEvent, PeerUpdate, Peers, PendingJoin, fence_reason,
};
use thalweg_wire::awaited::Awaited;

use super::clients::listeners::ListenState;
use super::cluster::ClusterState;
use super::health::slow_nodes::log_condition;
use super::machine::{Exiting, Shard};
use super::message::Message;
use super::metadata::controller::Controller;
use super::stop::EXIT_STORAGE;

/// The exit code of a removed node (EX_CONFIG of sysexits.h), after which systemd restarts nothing.
pub const EXIT_REMOVED: u8 = 78;
/// The same code for a refused start.
const EXIT_CONFIG: u8 = EXIT_REMOVED;

impl Shard {
    /// Logs the nodes that this one waits for. Runs on each peer tick of shard 0.
    pub(super) fn log_missing_nodes(&mut self) {
        let (Some(cluster), Some(controller)) = (&mut self.cluster, &self.controller) else {
            return;
        };
        if self.clients.listeners.state == ListenState::Starting {
            cluster.log_startup_wait(controller.is_undecided(), self.turn.now);
        }
    }

    /// Logs when this node has lost the controller, and when it has another. Runs on shard 0.
    pub(super) fn log_controller(&mut self) {
        let (controller, now) = (self.metadata.quorum.leader, self.turn.now.ticks);
        if let Some(cluster) = &mut self.cluster {
            cluster.membership_log.on_controller(controller, now);
        }
    }

    /// Applies a membership change to the metadata, prepares client failover, and logs the change
    /// if this node leads the quorum.
    pub(super) fn apply_membership(&mut self, change: &Change, membership: &Membership) {
        let quorum = (self.controller.as_ref()).and_then(|it| Some(it.quorum_ref()?.leads()));
        let (leads, now) = (quorum == Some(true), self.turn.now.ticks);
        if let (Some(cluster), Some(metadata)) = (&mut self.cluster, self.metadata.image())
            && let Some((node, event)) = MembershipEvent::of(metadata, membership)
        {
            if event == MembershipEvent::Rejoined {
                cluster.peers.on_rejoined(node, now);
            }
            let is_lost = event == MembershipEvent::Fenced && metadata.is_live(node);
            if is_lost {
                cluster
                    .fenced
                    .on_fenced(node, metadata, &cluster.peers, now);
            }
            cluster.membership_log.on_event(node, event);
            let contact = cluster.peers.contact(node);
            if leads {
                log_event(event, node, contact, metadata, membership, now);
            }
            if is_lost && contact.is_some_and(Contact::failed_silently) {
                self.schedule_disconnects(node);
            }
        }
        // Changes that a starting node catches up on are no news.
        let is_news = quorum.is_some() && self.metadata.is_current;
        if let Some(metadata) = self.metadata.image().filter(|_| is_news) {
            (membership.condition.into_iter()).for_each(|it| log_condition(metadata, it.0, it.1));
            if leads {
                log_isr_shrinks(metadata, membership);
            }
        }
        self.metadata.copy_change(change);
        if membership.node.is_some() {
            self.update_topic_defaults();
        }
        if let (Some(cluster), Some(metadata)) = (&mut self.cluster, self.metadata.image()) {
            for (NodeId(number), partitions) in cluster.membership_log.caught_up(metadata) {
                if leads && partitions > 0 {
                    thalweg_base::info!(
                        "node {number} is in sync: it has all of its {partitions} partitions"
                    );
                }
            }
        }
        if membership.node.is_some() {
            self.count_separate_brokers();
        }
    }

    /// Updates the defaults on a separate broker at once, since its clients may be waiting for the
    /// last broker to appear, and then create their topics.
    fn count_separate_brokers(&mut self) {
        if self.controller.is_some() && self.view().role() == Role::Broker {
            self.follow_members();
            self.publish_quorum_status();
        }
    }

    /// Updates the peers from the newest metadata and from queries. Runs on each tick of shard 0.
    pub(super) fn follow_members(&mut self) {
        let (Some(cluster), now) = (&mut self.cluster, self.turn.now.ticks) else {
            return;
        };
        let quorum = self.controller.as_ref().and_then(Controller::quorum_ref);
        let metadata = quorum.map(QuorumLog::metadata).or(self.metadata.image());
        let update = cluster.peers.discover(metadata, now);
        if quorum.is_some_and(|it| it.leads()) {
            let known = &cluster.peers.update().removed;
            for node in update.removed.iter().filter(|it| !known.contains(it)) {
                thalweg_base::info!("node {} was removed from the cluster", node.0);
            }
        }
        self.update_peers(&update);
    }

    /// Completes the registration of this node's role. Runs on shard 0, before clients are served.
    pub(super) fn follow_role(&mut self) {
        let (view, node) = (self.view(), self.config.node);
        // Both roles are the default, so a node with both says so only if it has had another.
        let recorded = view
            .cluster_metadata()
            .map(|metadata| metadata.roster().role(node));
        if recorded.is_some_and(|role| role != view.role()) {
            let command = view.role_command();
            self.propose_detached([command]);
        }
        self.count_separate_brokers();
    }

    /// Applies a change of the members to the links, and to the defaults that depend on their
    /// number.
    pub(super) fn update_peers(&mut self, update: &PeerUpdate) {
        let Some(cluster) = self
            .cluster
            .as_mut()
            .filter(|it| it.peers.update() != update)
        else {
            return;
        };
        let before = cluster.peers.node_count();
        cluster.peers.apply_update(update, self.turn.now.ticks);
        let count = cluster.peers.node_count();
        if count != before {
            replicate(Arc::make_mut(&mut self.config.broker), count);
            self.broker_configs_changed();
        }
        if update.removed.contains(&self.config.node) {
            self.stop_as_removed();
        }
    }

    /// Stops gracefully, because the request that removed this node may await its response here.
    fn stop_as_removed(&mut self) {
        let before = std::mem::replace(&mut self.lifecycle.stop_code, EXIT_REMOVED);
        if before != EXIT_REMOVED && self.id == ShardId::ZERO {
            thalweg_base::warn!(
                "node {} was removed from the cluster, so this process exits. To use the machine \
                 again, start it on an empty data directory, with --join or as before",
                self.config.node.0
            );
        }
        self.stop();
    }

    /// Exits if peers keep rejecting this process because another one runs with the same node id.
    pub(super) fn exit_if_duplicate(&mut self) {
        if let Some(cluster) = &self.cluster
            && let Some(by) = cluster.peers.rejected_by()
            && cluster.local_state(self.metadata.image()).is_none()
        {
            thalweg_base::error!(
                by = by.0,
                "another process runs as node {}, and the cluster keeps that one: this one \
                 exits. Either one data directory is a copy of the other, or two machines have \
                 the same node id. Keep this directory until you know which: it may have the only \
                 copy of some records. To run the node from it, stop the other process first",
                self.config.node.0
            );
            self.lifecycle.exit_code = Some(EXIT_STORAGE);
        }
    }

    /// Exits if this node has refused an older one, and has never run in the cluster with a release
    /// that refuses it. Its data then stays as the older release can open it. A node that has run
    /// in the upgraded cluster goes on, so that one forgotten node cannot prevent its restart.
    pub(super) fn exit_if_cluster_is_older(&mut self) {
        let Some(older) = self.cluster.as_ref().and_then(|it| it.peers.older_node()) else {
            return;
        };
        let member = self
            .metadata
            .image()
            .and_then(|it| it.member(self.config.node));
        if !member.is_some_and(|it| it.supports(OLDEST_PEER.version)) {
            thalweg_base::error!(
                "this node exits without joining the cluster of node {}, which runs on. To undo \
                 the upgrade, start this node with its former release",
                older.0
            );
            self.refuse_start();
        }
    }

    /// Ends a process that must not start as it is configured.
    pub(crate) fn refuse_start(&mut self) -> Exiting {
        self.lifecycle.exit_code = Some(EXIT_CONFIG);
        // No shard has served a client yet, so none needs to wait for this one.
        self.turn.broadcast(|| Message::Drained);
        Exiting
    }

    /// Returns whether the quorum has removed this node. Runs on shard 0.
    pub(super) fn is_removed(&self) -> bool {
        let quorum = self.controller.as_ref().and_then(Controller::quorum_ref);
        quorum.is_some_and(|it| it.metadata().roster().removed.contains(&self.config.node))
    }

    /// Answers an empty node from the local metadata, and proposes the reservation of its id. The
    /// node repeats its request until that is committed.
    pub(super) fn on_join_request(&mut self, join: &PendingJoin) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        let quorum = &self.metadata.quorum;
        let is_ready = self.metadata.is_current && quorum.leader.is_some() && !quorum.is_cut_off();
        let listed: Vec<NodeId> = cluster.peers.contacts().map(|(node, _)| node).collect();
        let admission = match self.metadata.image().filter(|_| is_ready) {
            Some(metadata) => metadata.admission(&join.request, &listed),
            None => Admission::Deferred("it is starting, or has no controller".to_owned()),
        };
        let wanted = join.request.node;
        let wanted = wanted.filter(|_| admission == Admission::Reserving);
        (cluster.peers).answer_join(join, admission, self.turn.now.ticks);
        if let Some(node) = wanted {
            let reserve = Command::Roster(node, join.request.reservation());
            let deadline = Some(self.default_deadline());
            self.propose_until(deadline, vec![reserve], Proposer::Detached);
        }
    }

    /// Gives an empty node the id of a removed one, if this node is the controller. The empty node
    /// announces itself to all members until then.
    pub(super) fn reuse_id(&mut self, node: NodeId, address: String) {
        if let Some(quorum) = self.controller.as_mut().and_then(|it| it.quorum()) {
            let reserve = Command::Roster(node, RosterCommand::Reserve { address });
            quorum.propose_as_controller(&reserve);
        }
    }
}

/// Completes the promotions and removals whose voter changes are committed. Runs on the controller.
pub(super) fn finish_roster_changes(quorum: &mut QuorumLog, peers: &mut Peers, now: Ticks) {
    if quorum.is_changing_voters() {
        return;
    }
    let (roster, voters) = (quorum.metadata().roster(), quorum.voters());
    let votes = |node: &&NodeId| voters.all().any(|voter| voter == **node);
    let promoted = roster.promoting.iter().filter(votes);
    let promoted = promoted.map(|node| Command::Roster(*node, RosterCommand::FinishPromotion));
    let demoted = roster.removing.iter().filter(|node| {
        // A leader that is no voter hands over first.
        let is_demoted = !votes(node) && quorum.leader() != Some(**node);
        is_demoted && !has_surplus_voter(voters, roster) || is_planted("a removed node votes")
    });
    let demoted = demoted.map(|node| Command::Roster(*node, RosterCommand::FinishRemoval));
    for command in promoted.chain(demoted).collect::<Vec<_>>() {
        if quorum.propose_as_controller(&command)
            && let Command::Roster(node, RosterCommand::FinishRemoval) = command
        {
            peers.note_removal(node, now);
        }
    }
}

impl ClusterState {
    /// Logs why a slow startup is still waiting. `is_new` is true if this node has no quorum yet.
    fn log_startup_wait(&mut self, is_new: bool, now: Now) {
        let missing = self.peers.awaited(now);
        if !self.wait_log.should_log(&missing, now.ticks) {
            return;
        }
        let what = match (missing.is_empty(), is_new) {
            (true, _) => {
                "all nodes are connected, and this one is waiting to be admitted, which is normal \
                 for a few seconds; if it lasts, 'thalweg cluster status' on another node says why"
            }
            (false, true) => "a first start needs all nodes",
            (false, false) => "most nodes are needed",
        };
        if missing.is_empty() {
            thalweg_base::warn!("clients are not served yet: {what}")
        } else {
            thalweg_base::warn!(
                "clients are not served yet: this node waits for {}; {what}; if they run, \
                 'thalweg doctor --peers LIST' shows why they cannot connect",
                Awaited::list(&missing)
            )
        }
    }
}

/// Logs the event for `change`, which has not yet been applied to `metadata`.
fn log_event(
    event: MembershipEvent,
    node: NodeId,
    contact: Option<&Contact>,
    metadata: &Metadata,
    change: &Membership,
    now: Ticks,
) {
    let (number, moved) = (node.0, LeaderChanges::of(metadata, change));
    match event {
        MembershipEvent::Fenced if metadata.is_leaving(node) => {
            thalweg_base::info!("node {number} has stopped{}", moved.if_any());
        }
        MembershipEvent::Fenced => {
            let why = fence_reason(contact, change, now);
            thalweg_base::warn!("node {number} is gone: {why}; {moved}");
        }
        MembershipEvent::ShuttingDown => {
            thalweg_base::info!("node {number} is about to stop{}", moved.if_any())
        }
        MembershipEvent::Rejoined => {
            let before = metadata.member(node).map_or(&[][..], |it| &it.journals);
            let after = change.node.as_ref().map_or(&[][..], |(_, it)| &it.journals);
            let disks = replaced_disks(before, after);
            thalweg_base::info!("node {number} is back{disks}: its replicas are catching up");
        }
        MembershipEvent::Joined => thalweg_base::info!("node {number} is new in the cluster"),
    }
}

/// Completes "the node is back", from the incarnations of its journals before and after.
fn replaced_disks(before: &[u64], after: &[u64]) -> &'static str {
    let pairs = before.iter().zip(after);
    match pairs.clone().filter(|(old, new)| old != new).count() {
        0 => "",
        replaced if replaced == pairs.len() => " with an empty disk",
        _ => " with an empty disk for some of its shards",
    }
}

/// Logs the ISR shrinks of a change that no node's state explains, before it is applied.
fn log_isr_shrinks(metadata: &Metadata, change: &Membership) {
    let mut left = BTreeMap::<NodeId, u32>::new();
    for after in change.sets.iter().filter(|_| change.node.is_none()) {
        let before = metadata
            .set(after.id)
            .into_iter()
            .flat_map(|it| &it.in_sync);
        for node in before.filter(|it| !after.is_in_sync(**it)) {
            *left.entry(*node).or_default() += metadata.set_load(after.id);
        }
    }
    for (node, partitions) in left {
        if partitions > 0 && metadata.is_live(node) && !metadata.is_demoted(node) {
            thalweg_base::warn!(node = node.0, partitions, "a replica has left the ISR");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_journal_is_an_empty_disk_unless_its_shard_is_new() {
        assert_eq!(replaced_disks(&[1], &[1, 2]), "");
        assert_eq!(replaced_disks(&[1, 2], &[3, 4]), " with an empty disk");
        assert!(replaced_disks(&[1, 2], &[1, 4]).ends_with("some of its shards"));
    }
}
