//! The summaries that nodes exchange each second, so that any node can show the whole cluster.
//!
//! A summary has the node's totals, then its changed rows with the busiest first, and then the next
//! of all its rows in turn. A summary may be lost, and its receiver may have restarted: both are
//! repaired by the next pass over all rows, without an acknowledgement.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use thalweg_base::WallMs;

use super::client_table::CLIENTS_MAX;
use super::cluster::NodeState;
use super::node::NodeFigures;
use super::rows::{Change, Key};

/// The largest summary that a peer link takes: a node's totals and about 300 rows.
pub(super) const SUMMARY_BYTES_MAX: usize = 64 << 10;

/// The bytes that changed rows leave to the pass over all rows. A longer row is never shared.
const PASS_BYTES_MIN: usize = SUMMARY_BYTES_MAX / 4;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Summary {
    /// Differs after a restart of the sender.
    pub incarnation: i64,
    pub node: NodeFigures,
    pub changes: Vec<Change>,
    /// The changes of `Key::TopicMinute`.
    pub minutes: Vec<Change>,
    /// Whether a pass over all rows ends with this summary.
    pub ends_pass: bool,
}

impl Summary {
    /// Returns `None` for a summary of a later version that has changed the format.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("figures have only maps whose keys are text")
}

/// What this node has yet to share.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// The changed rows. Their weight is the highest since they were shared, so that a busy row
    /// that has become idle is shared soon too.
    changed: BTreeMap<Key, u64>,
    /// The last row of the current pass that was shared.
    pass_at: Option<Key>,
}

impl Outbox {
    pub fn mark_changed(&mut self, key: Key, weight: u64) {
        let highest = self.changed.entry(key).or_default();
        *highest = weight.max(*highest);
    }

    /// Returns the next summary of this node, which has at most `SUMMARY_BYTES_MAX`.
    pub fn next_summary(&mut self, local: &NodeState, now: WallMs) -> Vec<u8> {
        let mut summary = Summary {
            incarnation: local.incarnation,
            node: local.figures.clone(),
            ..Summary::default()
        };
        let mut free = fit_node_figures(&mut summary);
        let mut add = |key: &Key, reserved: usize| {
            let change = (key.clone(), local.row(key).map(|row| row.shared(now)));
            let bytes = encode(&change).len() + ",".len();
            if bytes <= PASS_BYTES_MIN && bytes + reserved <= free {
                free -= bytes;
                match key {
                    Key::TopicMinute(_) => summary.minutes.push(change),
                    Key::Topic(_) | Key::Group(_) | Key::Client(_) => summary.changes.push(change),
                }
                return true;
            }
            bytes > PASS_BYTES_MIN
        };

        let mut changed: Vec<(&Key, &u64)> = self.changed.iter().collect();
        changed.sort_by_key(|(_, weight)| Reverse(**weight));
        let changed = changed.into_iter().map(|(key, _)| key);
        let shared = changed.take_while(|key| add(key, PASS_BYTES_MIN));
        for key in shared.cloned().collect::<Vec<_>>() {
            self.changed.remove(&key);
        }

        let after = self.pass_at.clone();
        let mut rest = local.rows_from(after.map_or(Bound::Unbounded, Bound::Excluded));
        summary.ends_pass = rest.all(|(key, _)| {
            let is_shared = add(key, 0);
            if is_shared {
                self.changed.remove(key);
                self.pass_at = Some(key.clone());
            }
            is_shared
        });
        if summary.ends_pass {
            self.pass_at = None;
            // Receivers drop a removed row after some passes, so its change need not wait for good.
            self.changed.retain(|key, _| local.row(key).is_some());
        }
        if self.changed.len() > 2 * CLIENTS_MAX {
            // Receivers also drop a closed client after a minute.
            (self.changed)
                .retain(|key, _| !matches!(key, Key::Client(_)) || local.row(key).is_some());
        }
        encode(&summary)
    }
}

/// Shortens the lists of a node until half of the summary is free, and returns the free bytes.
fn fit_node_figures(summary: &mut Summary) -> usize {
    loop {
        let bytes = encode(summary).len();
        if bytes <= SUMMARY_BYTES_MAX / 2 {
            return SUMMARY_BYTES_MAX - bytes;
        }
        let node = &mut summary.node;
        if node.slowest.len() + node.denials.len() > 0 {
            node.slowest.truncate(node.slowest.len() / 2);
            node.denials.truncate(node.denials.len() / 2);
        } else if node.links.len() + node.shards.len() + node.disks.len() + node.certificates.len()
            == 0
        {
            node.latencies.pop_last();
        } else {
            node.links.truncate(node.links.len() / 2);
            node.shards.truncate(node.shards.len() / 2);
            node.disks.truncate(node.disks.len() / 2);
            node.certificates.truncate(node.certificates.len() / 2);
        }
    }
}
