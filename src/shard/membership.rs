//! Applies membership changes, and logs them for operators. The controller logs nodes that leave or
//! rejoin, and each node logs the peers that it is waiting for.

use thalweg_base::{NodeId, Now, Ticks};
use thalweg_cluster::{Change, Membership, Metadata};

use super::clients::listeners::ListenState;
use super::cluster::ClusterState;
use super::config::awaited::Awaited;
use super::machine::Shard;
use super::peers::contact::Contact;
use super::peers::events::{LeaderChanges, MembershipEvent, fence_reason};

impl Shard {
    /// Logs the nodes that this one waits for. Runs on each peer tick of shard 0.
    pub(super) fn log_missing_nodes(&mut self) {
        let (Some(nodes), Some(controller)) = (&mut self.nodes, &self.controller) else {
            return;
        };
        if self.clients.listeners.state == ListenState::Starting {
            nodes.log_startup_wait(controller.is_undecided(), self.turn.now);
        }
    }

    /// Applies a membership change to the metadata, prepares client failover, and logs the change
    /// if this node leads the quorum.
    pub(super) fn apply_membership(&mut self, change: &Change, membership: &Membership) {
        let quorum = self.controller.as_ref().and_then(|it| it.quorum_ref());
        let (leads, now) = (quorum.is_some_and(|it| it.leads()), self.turn.now.ticks);
        if let (Some(nodes), Some(known)) = (&mut self.nodes, self.metadata.known())
            && let Some((node, event)) = MembershipEvent::of(known, membership)
        {
            if event == MembershipEvent::Rejoined {
                nodes.peers.on_rejoined(node, now);
            }
            nodes.membership_log.on_event(node, event);
            let contact = nodes.peers.contact(node);
            if leads {
                event.log(node, contact, (known, membership), now);
            }
            let is_lost = event == MembershipEvent::Fenced && known.is_live(node);
            if is_lost && contact.is_some_and(Contact::failed_silently) {
                self.schedule_disconnects(node);
            }
        }
        self.metadata.copy_change(change);
        if let (Some(nodes), Some(known)) = (&mut self.nodes, self.metadata.known()) {
            for (NodeId(number), partitions) in nodes.membership_log.caught_up(known) {
                if leads && partitions > 0 {
                    thalweg_base::info!(
                        "node {number} is in sync: it has all of its {partitions} partitions"
                    );
                }
            }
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

impl MembershipEvent {
    /// Logs the event for `change`, which has not yet been applied to `known`.
    fn log(
        self,
        node: NodeId,
        contact: Option<&Contact>,
        (known, change): (&Metadata, &Membership),
        now: Ticks,
    ) {
        let (number, moved) = (node.0, LeaderChanges::of(known, change));
        match self {
            Self::Fenced if known.is_leaving(node) => {
                thalweg_base::info!("node {number} has stopped: {moved}");
            }
            Self::Fenced => {
                let why = fence_reason(contact, change, now);
                thalweg_base::warn!("node {number} is gone: {why}; {moved}");
            }
            Self::ShuttingDown => thalweg_base::info!("node {number} is about to stop: {moved}"),
            Self::Rejoined => {
                thalweg_base::info!("node {number} is back: its replicas are catching up");
            }
            Self::Joined => thalweg_base::info!("node {number} is new in the cluster"),
        }
    }
}
