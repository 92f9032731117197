//! Nodes that go and come back: what of it is worth a line in the log.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::{NodeId, Seldom, ShardId, Span, Ticks};
use crate::cluster::{Membership, Metadata, NodeState, ReplicaSet};

use super::contact::Contact;

/// A link that comes and goes all the time is told of once in this time.
const LINK_WAIT: Span = Span::seconds(10);

/// What this node has said of others, and still has to say.
#[derive(Debug, Default)]
pub struct Comings {
    is_quiet: bool,
    /// Nodes that are back, and lack records that others have.
    pub behind: BTreeSet<NodeId>,
    /// When the end of a link was last told, and whether its return is to be told, too.
    links: BTreeMap<NodeId, (Seldom, bool)>,
}

/// A change in what is known of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Gone,
    Leaves,
    Back,
    IsNew,
}

/// Partitions whose leader a change takes away, with another one or without.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moved {
    led_by_others: u32,
    leaderless: u32,
}

impl Fate {
    /// `change` is not applied yet.
    pub fn of(known: &Metadata, change: &Membership) -> Option<(NodeId, Self)> {
        let (node, after) = change.node.as_ref()?;
        let before = known.member(*node);
        let was = before.map(|before| before.state);
        let is_same = before.is_some_and(|before| before.process == after.process);
        let fate = match (was, after.state) {
            (Some(NodeState::Live | NodeState::Leaving), NodeState::Gone) => Self::Gone,
            (Some(NodeState::Live), NodeState::Leaving) => Self::Leaves,
            (None, NodeState::Live) => Self::IsNew,
            (Some(NodeState::Live), NodeState::Live) if is_same => return None,
            (Some(_), NodeState::Live) => Self::Back,
            _ => return None,
        };
        Some((*node, fate))
    }
}

impl Moved {
    pub fn of(known: &Metadata, change: &Membership) -> Self {
        let mut moved = Self::default();
        for after in &change.sets {
            let before = known.set(after.id).and_then(|before| before.leader);
            let partitions = known.set_load(after.id);
            match after.leader {
                _ if before.is_none() || before == after.leader => {}
                Some(_) => moved.led_by_others += partitions,
                None => moved.leaderless += partitions,
            }
        }
        moved
    }
}

impl std::fmt::Display for Moved {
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

impl Comings {
    /// Each shard has a link of its own: the first speaks for all.
    pub fn of(shard: ShardId) -> Self {
        Self {
            is_quiet: shard != ShardId::ZERO,
            ..Self::default()
        }
    }

    pub fn link_ended(&mut self, node: NodeId, now: Ticks) {
        if !self.is_quiet && self.may_tell_end(node, now) {
            tracing::info!("the link to node {} has ended", node.0);
        }
    }

    pub fn link_began(&mut self, node: NodeId) {
        if !self.is_quiet && self.owes_return(node) {
            tracing::info!("there is a link to node {} again", node.0);
        }
    }

    fn may_tell_end(&mut self, node: NodeId, now: Ticks) -> bool {
        let (told, is_owed) = self.links.entry(node).or_default();
        let is_told = told.may(now, LINK_WAIT);
        *is_owed |= is_told;
        is_told
    }

    fn owes_return(&mut self, node: NodeId) -> bool {
        let link = self.links.get_mut(&node);
        link.is_some_and(|(_, is_owed)| std::mem::take(is_owed))
    }

    /// Nodes that have come back and are in sync everywhere by now, with their partitions.
    pub fn caught_up(&mut self, known: &Metadata) -> Vec<(NodeId, u32)> {
        let mut done = Vec::new();
        self.behind.retain(|node| {
            let is_used = |set: &&std::sync::Arc<ReplicaSet>| {
                set.nodes.contains(node) && known.set_load(set.id) > 0
            };
            let mut own = known.sets().filter(is_used);
            let is_behind = !known.is_there(*node) || own.any(|set| !set.is_in_sync(*node));
            if !is_behind {
                let own = known.sets().filter(is_used);
                done.push((*node, own.map(|set| known.set_load(set.id)).sum()));
            }
            is_behind
        });
        done
    }
}

/// As its links show it to this node, which gave it up for that.
pub fn why_gone(contact: Option<&Contact>, change: &Membership, now: Ticks) -> String {
    let process = change.node.as_ref().map(|(_, facts)| facts.process);
    match contact {
        Some(contact) if contact.link.is_some() && Some(contact.process) != process => {
            "it was started anew".to_owned()
        }
        Some(contact) if !contact.has_ended => {
            let silence = now.since(contact.heard).0 / 1_000_000;
            format!("it has been silent for {silence} ms")
        }
        _ => "its process has ended".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_that_flaps_is_told_of_seldom_and_in_pairs() {
        let mut comings = Comings::default();
        let at = |seconds| Ticks(0) + Span::seconds(seconds);
        let node = NodeId(2);

        assert!(!comings.owes_return(node));
        assert!(comings.may_tell_end(node, at(1)));
        assert!(comings.owes_return(node));
        assert!(!comings.may_tell_end(node, at(2)));
        assert!(!comings.owes_return(node));
        assert!(comings.may_tell_end(node, at(11)));
    }
}
