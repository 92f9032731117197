//! What holds back retention or compaction. Only each node knows its own holds.
//!
//! A hold is no health problem: a rolling restart that changes a default must not wait for its end.

use std::collections::BTreeMap;
use std::fmt;

use super::Status;
use crate::Client;
use thalweg_wire::codes::CLEANUP_HOLDS;

/// The description of each hold, by its reason.
pub(super) type Holds = BTreeMap<String, String>;

/// Returns the holds of the client's node, or `None` if it does not report them.
pub(super) fn query(client: &mut Client) -> Option<Holds> {
    let response = client.describe_cluster(&[CLEANUP_HOLDS]).ok()?;
    serde_json::from_slice(response.unknown_tagged_fields.get(&CLEANUP_HOLDS)?).ok()
}

impl Status {
    /// Returns the sentences for each hold, with the nodes that have it.
    pub(super) fn hold_notes(&self) -> Vec<String> {
        let mut nodes_by_text = BTreeMap::<&str, Vec<i32>>::new();
        for node in self.nodes.values() {
            for text in node.holds.iter().flat_map(Holds::values) {
                nodes_by_text.entry(text).or_default().push(node.id);
            }
        }
        let notes = nodes_by_text.into_iter().map(|(text, nodes)| {
            let noun = if nodes.len() == 1 { "node" } else { "nodes" };
            let nodes = self.numbers.join(nodes, ", ");
            format!("Cleanup is held back on {noun} {nodes}. {text}")
        });
        notes.collect()
    }

    pub(super) fn write_holds(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for note in self.hold_notes() {
            writeln!(f, "{note}")?;
        }
        let unknown = self.running_brokers().filter(|it| it.holds.is_none());
        let unknown = self.numbers.join(unknown.map(|it| it.id), ", ");
        if !unknown.is_empty() {
            writeln!(
                f,
                "These nodes did not report whether cleanup is held back: {unknown}."
            )?;
        }
        Ok(())
    }
}
