//! Membership and link events, and which of them to log.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_base::{LogThrottle, NodeId, ShardId, Span, Ticks};
use thalweg_cluster::{Membership, Metadata, NodeState, ReplicaSet};

use crate::failure_detector::Contact;

/// The minimum interval between log lines about a flapping link.
const LINK_WAIT: Span = Span::seconds(10);

/// An election takes less, so a longer time without a controller is logged.
const NO_CONTROLLER_MAX: Span = Span::seconds(2);

/// The state for logging membership and link events.
#[derive(Debug, Default)]
pub struct MembershipLog {
    is_quiet: bool,
    /// The nodes that have rejoined but have not caught up.
    behind: BTreeSet<NodeId>,
    /// Per peer, the throttle for link-down lines, and whether a link-up line is pending.
    links: BTreeMap<NodeId, (LogThrottle, bool)>,
    controller: Option<KnownController>,
}

/// The last controller that this node knew.
#[derive(Clone, Copy, Debug)]
struct KnownController {
    node: NodeId,
    until: Ticks,
    is_loss_logged: bool,
}

/// A change in the membership state of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipEvent {
    Fenced,
    ShuttingDown,
    Rejoined,
    Joined,
}

/// The number of partitions that a change moves to another leader or leaves leaderless.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaderChanges {
    led_by_others: u32,
    leaderless: u32,
}

impl MembershipEvent {
    /// Classifies a membership `change` that has not yet been applied to `metadata`.
    pub fn of(metadata: &Metadata, change: &Membership) -> Option<(NodeId, Self)> {
        let (node, after) = change.node.as_ref()?;
        let before = metadata.member(*node);
        let was = before.map(|before| before.state);
        let is_same = before.is_some_and(|before| before.process == after.process);
        let event = match (was, after.state) {
            (Some(NodeState::Live | NodeState::Leaving), NodeState::Gone) => Self::Fenced,
            (Some(NodeState::Live), NodeState::Leaving) => Self::ShuttingDown,
            (None, NodeState::Live) => Self::Joined,
            (Some(NodeState::Live), NodeState::Live) if is_same => return None,
            (Some(_), NodeState::Live) => Self::Rejoined,
            _ => return None,
        };
        Some((*node, event))
    }
}

impl LeaderChanges {
    pub fn of(metadata: &Metadata, change: &Membership) -> Self {
        let mut moved = Self::default();
        for after in &change.sets {
            let before = metadata.set(after.id).and_then(|before| before.leader);
            let partitions = metadata.set_load(after.id);
            match after.leader {
                _ if before.is_none() || before == after.leader => {}
                Some(_) => moved.led_by_others += partitions,
                None => moved.leaderless += partitions,
            }
        }
        moved
    }

    /// Returns the counts after a colon, or nothing if both are 0. A node that stops cleanly hands
    /// over in changes of their own, so zeros would read as if it had kept its partitions.
    pub fn if_any(self) -> String {
        match self == Self::default() {
            true => String::new(),
            false => format!(": {self}"),
        }
    }
}

impl std::fmt::Display for LeaderChanges {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            led_by_others,
            leaderless,
        } = self;
        write!(
            f,
            "partitions with another leader now: {led_by_others}, without one: {leaderless}"
        )
    }
}

impl MembershipLog {
    /// Logs a change of the controller, and a long time without one. Call on each tick.
    pub fn on_controller(&mut self, controller: Option<NodeId>, now: Ticks) {
        match (controller, &mut self.controller) {
            (Some(NodeId(node)), Some(last)) if last.is_loss_logged => {
                thalweg_base::info!("there is a controller again: node {node}")
            }
            (Some(node), Some(last)) if node != last.node => thalweg_base::info!(
                "the controller has changed from node {} to node {}",
                last.node.0,
                node.0
            ),
            (None, Some(last))
                if !last.is_loss_logged && now.since(last.until) >= NO_CONTROLLER_MAX =>
            {
                last.is_loss_logged = true;
                thalweg_base::warn!(
                    "there is no controller: until one is elected, the metadata cannot change and \
                     no partition gets another leader"
                );
            }
            _ => {}
        }
        if let Some(node) = controller {
            self.controller = Some(KnownController {
                node,
                until: now,
                is_loss_logged: false,
            });
        }
    }

    /// Creates the state for `shard`. Every shard has links, but only shard 0 logs.
    pub fn of(shard: ShardId) -> Self {
        Self {
            is_quiet: shard != ShardId::ZERO,
            ..Self::default()
        }
    }

    pub fn link_ended(&mut self, node: NodeId, now: Ticks) {
        if !self.is_quiet && self.should_log_down(node, now) {
            thalweg_base::info!("the link to node {} has ended", node.0);
        }
    }

    pub fn link_began(&mut self, node: NodeId) {
        if !self.is_quiet && self.should_log_up(node) {
            thalweg_base::info!("there is a link to node {} again", node.0);
        }
    }

    fn should_log_down(&mut self, node: NodeId, now: Ticks) -> bool {
        let (throttle, is_pending) = self.links.entry(node).or_default();
        let is_logged = throttle.allow(now, LINK_WAIT);
        *is_pending |= is_logged;
        is_logged
    }

    fn should_log_up(&mut self, node: NodeId) -> bool {
        let link = self.links.get_mut(&node);
        link.is_some_and(|(_, is_pending)| std::mem::take(is_pending))
    }

    /// Starts or stops watching a node's replicas catch up.
    pub fn on_event(&mut self, node: NodeId, event: MembershipEvent) {
        match event {
            _ if self.is_quiet => return,
            MembershipEvent::Fenced | MembershipEvent::ShuttingDown => self.behind.remove(&node),
            MembershipEvent::Rejoined | MembershipEvent::Joined => self.behind.insert(node),
        };
    }

    /// Removes and returns the rejoined nodes that are back in all their ISRs, with their partition
    /// counts.
    pub fn caught_up(&mut self, metadata: &Metadata) -> Vec<(NodeId, u32)> {
        let mut done = Vec::new();
        self.behind.retain(|node| {
            let is_used = |set: &&std::sync::Arc<ReplicaSet>| set.nodes.contains(node);
            let mut sets = metadata.sets_with_partitions().filter(is_used);
            let is_behind = !metadata.is_live(*node) || sets.any(|set| !set.is_in_sync(*node));
            if !is_behind {
                let sets = metadata.sets_with_partitions().filter(is_used);
                done.push((*node, sets.map(|set| metadata.set_load(set.id)).sum()));
            }
            is_behind
        });
        done
    }
}

/// Describes why the controller fenced a node, based on the state of its link.
pub fn fence_reason(contact: Option<&Contact>, change: &Membership, now: Ticks) -> String {
    let process = change.node.as_ref().map(|(_, facts)| facts.process);
    match contact {
        Some(contact) if contact.link.is_some() && Some(contact.process) != process => {
            "it was restarted".to_owned()
        }
        Some(contact)
            if contact.link.is_some() && contact.is_link_blocked && !contact.is_silent(now) =>
        {
            "it sends heartbeats, but its link is blocked; check the MTU".to_owned()
        }
        Some(contact) if !contact.has_ended => {
            let silence = now.since(contact.last_received).0 / 1_000_000;
            format!("it has been silent for {silence} ms")
        }
        _ => "its process has ended".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flapping_link_is_logged_in_throttled_pairs() {
        let mut log = MembershipLog::default();
        let at = |seconds| Ticks(0) + Span::seconds(seconds);
        let node = NodeId(2);

        assert!(!log.should_log_up(node));
        assert!(log.should_log_down(node, at(1)));
        assert!(log.should_log_up(node));
        assert!(!log.should_log_down(node, at(2)));
        assert!(!log.should_log_up(node));
        assert!(log.should_log_down(node, at(11)));
    }
}
