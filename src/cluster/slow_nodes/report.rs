//! What a node has observed in the last `WINDOW`. All times are in milliseconds.
//!
//! A report travels as JSON. Release 0.6.0 skips the fields that it does not know, and those that
//! its reports lack are zero, which excuses nothing.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use thalweg_base::{NodeId, Span};

pub const REPORT_INTERVAL: Span = Span::millis(250);
pub(super) const WINDOW: Span = Span::seconds(10);

/// One time stands out from another if it is this many times as long.
pub(super) const FACTOR: u64 = 4;
/// A node accuses a peer that was late for this long.
pub(super) const LATE_MS: u64 = 1_500;

/// For how long a peer was in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PeerTimes {
    /// Its acknowledgements or pings were delayed, or its link was busy.
    pub delayed_ms: u64,
    /// They were delayed, and those of the other nodes were not.
    pub late_ms: u64,
    /// Pings were delayed, which no disk causes.
    pub link_ms: u64,
    /// Pings behind records were delayed, but some were answered.
    pub queued_ms: u64,
    /// It was catching up from the reporting node.
    pub copying_ms: u64,
    /// It has fallen silent soon after an outage.
    pub flaps: bool,
}

/// The observations of one shard, or of all shards of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LatencyReport {
    /// The peers about which there is anything to say.
    pub(super) peers: BTreeMap<NodeId, PeerTimes>,
    /// For how long the local disk was late, compared with the followers.
    pub(super) late_ms: u64,
    /// For how long the process was not run. One pause counts for less than a second.
    pub(super) paused_ms: u64,
    /// The ages of slow writes, integrated over time, in milliseconds times seconds.
    pub(super) disk_delay: u64,
    pub(super) longest_write_ms: u64,
    /// For how long a segment was being sorted.
    pub(super) sorting_ms: u64,
    /// For how long a ping to one peer seemed to be lost, while another peer answered at once.
    pub(super) retransmitting_ms: u64,
    /// The rates of `ByteTotals` in the last two or three seconds, in bytes a second.
    pub(super) write_rate: u64,
    pub(super) send_rate: u64,
    pub(super) receive_rate: u64,
    /// The most that it has read in one second. The delays of a replay stay in the report for a
    /// whole `WINDOW`, so their explanation must too.
    pub(super) read_rate: u64,
}

impl LatencyReport {
    /// Adds the report of another shard. A node is as slow as its slowest shard.
    pub fn add_shard(&mut self, other: &Self) {
        self.combine(other, u64::max);
    }

    /// Combines the times with `join`.
    pub(super) fn combine(&mut self, other: &Self, join: fn(u64, u64) -> u64) {
        for (node, other) in &other.peers {
            let times = self.peers.entry(*node).or_default();
            times.delayed_ms = join(times.delayed_ms, other.delayed_ms);
            times.late_ms = join(times.late_ms, other.late_ms);
            times.link_ms = join(times.link_ms, other.link_ms);
            times.queued_ms = join(times.queued_ms, other.queued_ms);
            times.copying_ms = join(times.copying_ms, other.copying_ms);
            times.flaps |= other.flaps;
        }
        self.late_ms = join(self.late_ms, other.late_ms);
        self.paused_ms = join(self.paused_ms, other.paused_ms);
        self.sorting_ms = join(self.sorting_ms, other.sorting_ms);
        self.disk_delay = join(self.disk_delay, other.disk_delay);
        self.longest_write_ms = self.longest_write_ms.max(other.longest_write_ms);
        self.retransmitting_ms = join(self.retransmitting_ms, other.retransmitting_ms);
        self.write_rate = self.write_rate.saturating_add(other.write_rate);
        self.read_rate = self.read_rate.saturating_add(other.read_rate);
        self.send_rate = self.send_rate.saturating_add(other.send_rate);
        self.receive_rate = self.receive_rate.saturating_add(other.receive_rate);
    }

    /// Returns the nodes that have been late since `before`, the previous report of the node
    /// `from`. The sums alone would not show for a whole `WINDOW` that a fault has ended.
    pub(super) fn later_than(&self, before: &Self, from: NodeId) -> impl Iterator<Item = NodeId> {
        let is_late = self.late_ms > before.late_ms || self.paused_ms > before.paused_ms;
        let late_peers = self.peers.iter().filter(|(peer, now)| {
            let before = before.of(**peer);
            now.late_ms > before.late_ms || now.queued_ms > before.queued_ms || now.flaps
        });
        (late_peers.map(|(peer, _)| *peer)).chain(is_late.then_some(from))
    }

    pub(super) fn of(&self, node: NodeId) -> PeerTimes {
        self.peers.get(&node).copied().unwrap_or_default()
    }

    /// Returns true if the controller need not get the report while no node is slow.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("serializing to memory cannot fail")
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}
