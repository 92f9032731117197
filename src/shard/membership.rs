//! Logs membership events for operators. The controller logs nodes that leave or rejoin, and each
//! node logs the peers that it is waiting for.

use thalweg_base::Span;
use thalweg_cluster::Membership;

use super::clients::listeners::ListenState;
use super::config::awaited::Awaited;
use super::machine::Shard;
use super::peers::contact::Contact;
use super::peers::events::{LeaderChanges, MembershipEvent, fence_reason};

/// The minimum interval between errors about an incomplete `--peers`.
const UNLISTED_WAIT: Span = Span::seconds(60);

impl Shard {
    /// Logs why a slow startup is still waiting. Runs on each peer tick of shard 0.
    pub(super) fn log_startup_wait(&mut self) {
        if self.clients.listeners.state != ListenState::Starting {
            return;
        }
        let is_new = self.controller.as_ref().is_some_and(|it| it.is_undecided());
        let Some(nodes) = &mut self.nodes else {
            return;
        };
        let missing = nodes.peers.awaited(self.turn.now);
        if !nodes.wait_log.should_log(&missing, self.turn.now.ticks) {
            return;
        }
        let what = match (missing.is_empty(), is_new) {
            (true, _) => {
                "all nodes are connected, and this one is waiting to be admitted; if a majority \
                 has lost its data, run 'thalweg cluster status' on a node that still has it"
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

    /// Logs an error if `--peers` omits a cluster member. Runs on each peer tick of shard 0.
    pub(super) fn log_unlisted_nodes(&mut self) {
        let (Some(nodes), Some(known)) = (&mut self.nodes, self.metadata.known()) else {
            return;
        };
        let is_listed =
            |node| node == nodes.peers.local_node() || nodes.peers.contact(node).is_some();
        let Some((node, _)) = known.nodes().find(|(node, _)| !is_listed(*node)) else {
            return;
        };
        let address = known.member(node).map_or("", |member| &member.peer);
        if nodes.unlisted.allow(self.turn.now.ticks, UNLISTED_WAIT) {
            thalweg_base::error!(
                "--peers leaves out node {} at {address}, which is one of the cluster: there is no \
                 link to it, and what it leads is not copied here; name the same nodes on all",
                node.0
            );
        }
    }

    /// Prepares client failover for a membership change that is about to be applied.
    pub(super) fn prepare_client_failover(&mut self, change: &Membership) {
        let (Some(nodes), Some(known)) = (&mut self.nodes, self.metadata.known()) else {
            return;
        };
        let Some((node, event)) = MembershipEvent::of(known, change) else {
            return;
        };
        if event == MembershipEvent::Rejoined {
            nodes.peers.on_rejoined(node, self.turn.now.ticks);
        }
        let is_lost = event == MembershipEvent::Fenced && known.is_live(node);
        if is_lost
            && nodes
                .peers
                .contact(node)
                .is_some_and(Contact::failed_silently)
        {
            self.schedule_disconnects(node);
        }
    }

    /// Logs a membership change that is about to be applied. Runs on shard 0.
    pub(super) fn log_membership_event(&mut self, change: &Membership) {
        let leads = self.is_quorum_leader();
        let (Some(nodes), Some(known)) = (&mut self.nodes, self.metadata.known()) else {
            return;
        };
        let Some((node, event)) = MembershipEvent::of(known, change) else {
            return;
        };
        match event {
            MembershipEvent::Fenced | MembershipEvent::ShuttingDown => {
                nodes.membership_log.behind.remove(&node)
            }
            MembershipEvent::Rejoined | MembershipEvent::Joined => {
                nodes.membership_log.behind.insert(node)
            }
        };
        if !leads {
            return;
        }
        let (number, moved) = (node.0, LeaderChanges::of(known, change));
        match event {
            MembershipEvent::Fenced if known.is_leaving(node) => {
                thalweg_base::info!("node {number} has stopped: {moved}");
            }
            MembershipEvent::Fenced => {
                let why = fence_reason(nodes.peers.contact(node), change, self.turn.now.ticks);
                thalweg_base::warn!("node {number} is gone: {why}; {moved}");
            }
            MembershipEvent::ShuttingDown => {
                thalweg_base::info!("node {number} is about to stop: {moved}")
            }
            MembershipEvent::Rejoined => {
                thalweg_base::info!("node {number} is back: its replicas are catching up");
            }
            MembershipEvent::Joined => thalweg_base::info!("node {number} is new in the cluster"),
        }
    }

    /// Logs the nodes that have caught up after a metadata change. Runs on shard 0.
    pub(super) fn log_caught_up(&mut self) {
        let leads = self.is_quorum_leader();
        let (Some(nodes), Some(known)) = (&mut self.nodes, self.metadata.known()) else {
            return;
        };
        for (node, partitions) in nodes.membership_log.caught_up(known) {
            if leads && partitions > 0 {
                let number = node.0;
                thalweg_base::info!(
                    "node {number} is in sync: it has all of its {partitions} partitions"
                );
            }
        }
    }

    fn is_quorum_leader(&self) -> bool {
        let quorum = self.controller.as_ref().and_then(|it| it.quorum_ref());
        quorum.is_some_and(|quorum| quorum.leads())
    }
}
