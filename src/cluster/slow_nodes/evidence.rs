//! What the reports say about one node, and how that compares with the other nodes.

use std::collections::VecDeque;

use super::report::{FACTOR, LatencyReport, PeerTimes};
use crate::metadata::Metadata;
use thalweg_base::{NodeId, Span, Ticks};

/// A report as the controller keeps it.
#[derive(Clone, Debug, Default)]
pub(super) struct Received {
    pub from: NodeId,
    pub at: Ticks,
    pub report: LatencyReport,
}

/// One figure of a node's report about itself.
pub(super) type Measure = fn(&LatencyReport) -> u64;

pub(super) struct Evidence<'a> {
    pub node: NodeId,
    /// Its last report, which is old if it is silent.
    pub own: &'a LatencyReport,
    /// The fresh reports of the other nodes, except those that are slow now.
    pub witnesses: Vec<&'a Received>,
    /// The reports of all nodes in the last few seconds.
    pub recent: &'a VecDeque<Received>,
    pub late_ago: Option<Span>,
    pub promoted_ago: Option<Span>,
    pub metadata: &'a Metadata,
}

impl Evidence<'_> {
    /// Returns the longest time that a witness has seen the node in a state.
    pub fn witnessed(&self, time: fn(PeerTimes) -> u64) -> u64 {
        let times = self.witnesses.iter().map(|it| it.report.of(self.node));
        times.map(time).max().unwrap_or(0)
    }

    /// Returns whether this node is compared with `other`. A named node is no yardstick, because
    /// its reports still contain its slow time.
    pub fn is_compared(&self, other: NodeId) -> bool {
        other != self.node && !self.metadata.is_slow(other)
    }

    pub fn compared(&self) -> impl Iterator<Item = &Received> {
        self.recent.iter().filter(|it| self.is_compared(it.from))
    }

    /// Returns whether the node's figure is `FACTOR` times that of every other.
    pub fn stands_out(&self, measure: Measure) -> bool {
        let highest = self.compared().map(|it| measure(&it.report)).max();
        highest.is_some_and(|it| measure(self.own) / FACTOR >= it)
    }

    /// Returns the highest figure that the node has lately reported.
    pub fn highest(&self, measure: Measure) -> u64 {
        let reports = self.recent.iter().filter(|it| it.from == self.node);
        reports.map(|it| measure(&it.report)).max().unwrap_or(0)
    }

    /// Returns the reports of other nodes whose figure is about as high as this node's, or higher.
    pub fn rivals(&self, measure: Measure) -> impl Iterator<Item = &Received> {
        let highest = self.highest(measure);
        (self.compared()).filter(move |it| measure(&it.report) >= highest - highest / 16)
    }

    /// Returns the longest delay that a witness has lately reported of itself or of a third node.
    pub fn noise_ms(&self, witness: NodeId) -> u64 {
        let reports = self.recent.iter().filter(|it| it.from == witness);
        let times = reports.map(|Received { report, .. }| {
            let others = (report.peers.iter()).filter(|(peer, _)| self.is_compared(**peer));
            let delays = others.map(|(_, it)| it.delayed_ms.max(it.link_ms));
            delays.fold(report.paused_ms, u64::max)
        });
        times.max().unwrap_or(0)
    }
}
