//! Finds the nodes that run a release before `OLDEST_PEER`, which get no link.
//!
//! A node sends its level of `MetadataVersion` in the handshake. Release 0.5.0 sends none, and its
//! handshake equals that of 0.4.0. So a node that sends none is judged by its last registration,
//! or by the one that it requests. A node that sends a level is not, which lets a cluster upgrade
//! by a full stop.

use std::collections::BTreeMap;

use crate::Peers;
use crate::hello::{Greetings, Purpose};
use thalweg_base::{NodeId, Ticks};
use thalweg_cluster::{Metadata, OLDEST_PEER};

const LEVEL_MIN: u16 = OLDEST_PEER.version.level();

/// What a shard knows about the nodes of older releases.
#[derive(Debug, Default)]
pub(crate) struct OlderNodes {
    /// The `Metadata::version` that `registered` is from.
    version: u64,
    /// The incarnation id in each registration below `LEVEL_MIN`.
    registered: BTreeMap<NodeId, u64>,
    /// The last incarnation of each node that has requested such a registration.
    requested: BTreeMap<NodeId, u64>,
    /// The first node that was refused.
    pub refused: Option<NodeId>,
}

impl OlderNodes {
    /// Returns whether the incarnation `process`, which has sent this `level`, must be refused.
    fn contains(&self, node: NodeId, process: u64, level: Option<u16>) -> bool {
        match level {
            Some(level) => level < LEVEL_MIN,
            // Even another incarnation counts: the older release may have been restarted.
            None => {
                self.registered.contains_key(&node) || self.requested.get(&node) == Some(&process)
            }
        }
    }
}

/// Returns the message that names a refused node, and says what to do.
pub fn older_node_refusal(node: NodeId) -> String {
    format!(
        "node {} is refused: as far as this node knows, it runs a release before {oldest}, which \
         cannot run beside this one. Upgrade every node to {oldest} first, or stop all nodes of \
         older releases and then start each with this one",
        node.0,
        oldest = OLDEST_PEER.name,
    )
}

impl Peers {
    /// Returns a node that was refused for its release, if there was one.
    pub fn older_node(&self) -> Option<NodeId> {
        self.older.refused
    }

    /// Takes the levels of the registered nodes, and closes the links to older incarnations.
    pub fn follow_releases(&mut self, metadata: &Metadata, now: Ticks) {
        let version = metadata.version();
        if std::mem::replace(&mut self.older.version, version) == version {
            return;
        }
        let older = metadata.nodes().filter_map(|(node, _)| {
            let member = metadata.member(node).filter(|it| it.level < LEVEL_MIN)?;
            Some((node, member.process))
        });
        self.older.registered = older.collect();
        for (node, process) in self.older.registered.clone() {
            let contact = self.contact(node).filter(|it| it.link.is_some());
            if contact.is_some_and(|it| it.process == process) && self.config.is_this_release() {
                self.refuse_older(node, now);
                self.disconnect(node);
            }
        }
    }

    /// Returns whether a linked node may register this `level`. If not, its link is closed.
    pub fn admit(&mut self, node: NodeId, level: u16, now: Ticks) -> bool {
        if level >= LEVEL_MIN || !self.config.is_this_release() {
            return true;
        }
        let process = self.contact(node).map_or(0, |it| it.process);
        self.older.requested.insert(node, process);
        self.refuse_older(node, now);
        self.disconnect(node);
        false
    }

    /// Returns whether the node that has completed this handshake must be refused.
    pub(crate) fn is_older(&self, greetings: &Greetings) -> bool {
        let (node, process) = (greetings.remote.from, greetings.remote.process);
        // Only release 0.2.0 (commit 6786e400) completes a handshake without a purpose.
        let is_older = greetings.purpose == Purpose::Probe
            || self.older.contains(node, process, greetings.remote_level);
        is_older && self.config.is_this_release()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_judged_by_the_level_that_it_sends_or_else_by_its_registration() {
        let (stored, requesting, other) = (NodeId(1), NodeId(2), NodeId(3));
        let older = OlderNodes {
            registered: [(stored, 10)].into(),
            requested: [(requesting, 20)].into(),
            ..OlderNodes::default()
        };

        assert!(older.contains(stored, 10, None));
        assert!(older.contains(stored, 11, None), "restarted");
        assert!(!older.contains(stored, 11, Some(LEVEL_MIN)), "upgraded");
        assert!(older.contains(requesting, 20, None));
        assert!(!older.contains(requesting, 21, None));
        assert!(!older.contains(other, 30, None));
        assert!(older.contains(other, 30, Some(LEVEL_MIN - 1)));
    }
}
