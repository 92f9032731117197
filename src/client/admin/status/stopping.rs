//! Which nodes may stop, and why the others must not.

use super::{Node, Status};

impl Status {
    /// Returns the nodes of which any one can stop without loss of availability.
    pub(super) fn may_stop(&self) -> Vec<i32> {
        let running = self.nodes.values().filter(|node| node.is_up);
        let free = running.filter(|node| self.why_needed(node).is_none());
        free.map(|node| node.id).collect()
    }

    /// Returns a sentence that says why a running node must not stop.
    pub(super) fn why_needed(&self, node: &Node) -> Option<String> {
        if self.has_no_controller || self.is_stalled {
            return Some("No controller could give its partitions other leaders.".to_owned());
        }
        if self.unknown_findings().next().is_some() {
            return Some("It is unknown what depends on this node.".to_owned());
        }
        if node.needed_by > 0 {
            return Some(format!(
                "Partitions that could not be written with acks=all without it: {}.",
                node.needed_by
            ));
        }
        if let Some(demoted) = self.lagging_substitute(node) {
            return Some(format!(
                "Without it, writes would stop until the demoted node {} has caught up.",
                self.numbers.of(demoted.id)
            ));
        }
        let sentence = "The other voters that can store metadata are no majority.";
        (!self.has_majority_without(node.id)).then(|| sentence.to_owned())
    }

    fn has_majority_without(&self, stopped: i32) -> bool {
        let voters = if self.voters.is_empty() {
            self.nodes.keys().copied().collect()
        } else {
            self.voters.clone()
        };
        // The offline shard may be the one that stores the metadata.
        let can_commit = |id: &&i32| {
            let node = self.nodes.get(id);
            node.is_some_and(|node| node.is_up && !node.is_storage_offline)
        };
        let rest = voters.iter().filter(|id| **id != stopped);
        rest.filter(can_commit).count() * 2 > voters.len()
    }

    /// Returns the last line of the status.
    pub(super) fn stop_sentence(&self) -> String {
        match self.numbers.join(self.may_stop(), ", ") {
            _ if self.unknown_findings().next().is_some() => {
                "It is unknown whether a node may stop.".to_owned()
            }
            nodes if nodes.is_empty() => "No node can stop without a loss of service.".to_owned(),
            nodes => format!("Any one of these may stop now: {nodes}."),
        }
    }
}
