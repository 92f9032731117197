//! What operators hear of nodes that are not there, go, or come back: shard 0 of the node that
//! leads the metadata logs it, and every node says for whom it waits.

use crate::base::Span;
use crate::cluster::Membership;

use super::clients::listeners::ListenState;
use super::config::awaited::Awaited;
use super::machine::Shard;
use super::peers::events::{Fate, Moved, why_gone};

/// Between two complaints about `--peers`.
const UNLISTED_WAIT: Span = Span::seconds(60);

impl Shard {
    /// Shard 0, several times a second: a start that takes long is explained.
    pub(super) fn explain_wait(&mut self) {
        if self.clients.listeners.state != ListenState::Starting {
            return;
        }
        let is_new = self
            .controller
            .as_ref()
            .is_some_and(|own| own.is_undecided());
        let Some(nodes) = &mut self.nodes else {
            return;
        };
        let missing = nodes.peers.awaited(self.turn.now);
        if !nodes.waiting.is_news(&missing, self.turn.now.ticks) {
            return;
        }
        let what = match (missing.is_empty(), is_new) {
            (true, _) => {
                "all nodes are there, and take this one in; if most of them have lost their data \
                 they can not: 'thalweg cluster status' on one that has it says what to do"
            }
            (false, true) => "a first start needs all nodes",
            (false, false) => "most nodes are needed",
        };
        match missing.is_empty() {
            true => tracing::warn!("clients are not served yet: {what}"),
            false => tracing::warn!(
                "clients are not served yet: this node waits for {}; {what}; if they run, 'thalweg \
                 doctor --peers LIST' says what keeps them apart",
                Awaited::list(&missing)
            ),
        }
    }

    /// Shard 0, several times a second: there is no link to a node that `--peers` leaves out.
    pub(super) fn tell_unlisted(&mut self) {
        let (Some(nodes), Some(known)) = (&mut self.nodes, self.metadata.known()) else {
            return;
        };
        let is_listed = |node| node == nodes.peers.own() || nodes.peers.contact(node).is_some();
        let Some((node, _)) = known.nodes().find(|(node, _)| !is_listed(*node)) else {
            return;
        };
        let address = known.member(node).map_or("", |member| &member.peer);
        if nodes.unlisted.may(self.turn.now.ticks, UNLISTED_WAIT) {
            tracing::error!(
                "--peers leaves out node {} at {address}, which is one of the cluster: there is no \
                 link to it, and what it leads is not copied here; name the same nodes on all",
                node.0
            );
        }
    }

    /// Nodes that this one was told of, and that the cluster does not know yet.
    pub(super) fn never_seen(&self) -> Vec<Awaited> {
        let (Some(nodes), Some(known)) = (&self.nodes, self.metadata.known()) else {
            return Vec::new();
        };
        let mut missing = nodes.peers.awaited(self.turn.now);
        missing.retain(|one| !known.nodes().any(|(node, _)| node.0 == one.node));
        missing
    }
}

impl Shard {
    /// Sees to it that clients hear of a change of nodes that is about to be applied.
    pub(super) fn tell_clients_of(&mut self, change: &Membership) {
        let (Some(nodes), Some(known)) = (&mut self.nodes, self.metadata.known()) else {
            return;
        };
        let Some((node, fate)) = Fate::of(known, change) else {
            return;
        };
        if fate == Fate::Back {
            nodes.peers.is_back(node, self.turn.now.ticks);
        }
        let is_lost = fate == Fate::Gone && known.is_there(node);
        if is_lost && nodes.peers.fell_silent(node) {
            self.schedule_disconnects(node);
        }
    }

    /// Shard 0: tells of a change of nodes that is about to be applied.
    pub(super) fn tell_fate(&mut self, change: &Membership) {
        let leads = self.leads_metadata();
        let (Some(nodes), Some(known)) = (&mut self.nodes, self.metadata.known()) else {
            return;
        };
        let Some((node, fate)) = Fate::of(known, change) else {
            return;
        };
        match fate {
            Fate::Gone | Fate::Leaves => nodes.comings.behind.remove(&node),
            Fate::Back | Fate::IsNew => nodes.comings.behind.insert(node),
        };
        if !leads {
            return;
        }
        let (number, moved) = (node.0, Moved::of(known, change));
        match fate {
            Fate::Gone if known.is_leaving(node) => {
                tracing::info!("node {number} has stopped: {moved}");
            }
            Fate::Gone => {
                let why = why_gone(nodes.peers.contact(node), change, self.turn.now.ticks);
                tracing::warn!("node {number} is gone: {why}; {moved}");
            }
            Fate::Leaves => tracing::info!("node {number} is about to stop: {moved}"),
            Fate::Back => {
                tracing::info!("node {number} is back: what its replicas lack is sent to it");
            }
            Fate::IsNew => tracing::info!("node {number} is new in the cluster"),
        }
    }

    /// Shard 0, after a change: tells who has caught up.
    pub(super) fn tell_caught_up(&mut self) {
        let leads = self.leads_metadata();
        let (Some(nodes), Some(known)) = (&mut self.nodes, self.metadata.known()) else {
            return;
        };
        for (node, partitions) in nodes.comings.caught_up(known) {
            if leads && partitions > 0 {
                let number = node.0;
                tracing::info!(
                    "node {number} is in sync: it has all of its {partitions} partitions"
                );
            }
        }
    }

    fn leads_metadata(&self) -> bool {
        let quorum = self.controller.as_ref().and_then(|own| own.seen_quorum());
        quorum.is_some_and(|quorum| quorum.leads())
    }
}
