//! The controller's decision on which nodes are slow, and which are well again.
//!
//! | cause | witnesses | and the node |
//! |---|---|---|
//! | process | one peer | was paused far longer than any other |
//! | disk | one peer, or its own faster followers | has far slower writes than any other |
//! | network | two peers whose other links are fine, or one and the node itself | has neither |
//!
//! Two peers also suffice for the only node that falls silent again and again.
//!
//! A node that carries a heavy load or catches up is expected to have queues, so its network is not
//! blamed then, and its disk only for a long stall.

use std::collections::{BTreeMap, VecDeque};

use super::report::{FACTOR, LATE_MS, LatencyReport, PeerTimes, WINDOW};
use crate::command::Command;
use crate::demotion::ConditionCommand;
use crate::metadata::Metadata;
use thalweg_base::condition::SlowCause;
use thalweg_base::{NodeId, Now, Span, Ticks, is_planted};

/// A report is evidence about other nodes for this long.
const FRESH_MAX: Span = Span::millis(1_500);
/// The slowest node is the last to work off an overload, so it reports it for longer. A node is
/// therefore also compared with what the others have reported up to this long ago.
const COMPARED_MAX: Span = Span::seconds(4);

/// A shorter time in any state is noise.
const NOISE_MS: u64 = LATE_MS / 3;
/// A disk whose writes take 20 ms has this `disk_delay` after `LATE_MS`.
const DISK_DELAY_MIN: u64 = 30;
/// A write that takes this long is not explained by load, unless other disks have such writes too.
const STALLED_WRITE_MS: u64 = 500;
/// Nodes sort at different times, and on a narrow disk a write then waits for the sorter's steps.
const SORTING_WRITE_MS: u64 = 120;
/// The bytes a second from which a node's load is heavy: twice what 100 Mbit/s carry.
const HEAVY_RATE: u64 = 25_000_000;
/// The time for which a node must be well doubles with each relapse, up to 320 s.
const DOUBLINGS_MAX: u8 = 5;

/// The reports of all nodes, and for how long each slow node has been well.
#[derive(Debug, Default)]
pub struct SlowNodeDetector {
    reports: BTreeMap<NodeId, (Ticks, LatencyReport)>,
    /// All reports of the last `COMPARED_MAX`, oldest first.
    recent: VecDeque<(Ticks, NodeId, LatencyReport)>,
    /// Since when each slow node has been live, and since when no report has had it late.
    recovering: BTreeMap<NodeId, (Ticks, Option<Ticks>)>,
}

/// What the reports say about one node.
struct Evidence<'a> {
    node: NodeId,
    /// Its last report, which is old if it is silent.
    reported: &'a LatencyReport,
    /// The fresh reports of the other nodes, except those that are slow themselves.
    others: Vec<(NodeId, &'a LatencyReport)>,
    recent: &'a VecDeque<(Ticks, NodeId, LatencyReport)>,
    metadata: &'a Metadata,
}

impl SlowNodeDetector {
    pub fn on_report(&mut self, from: NodeId, report: LatencyReport, now: Ticks) {
        while (self
            .recent
            .pop_front_if(|it| now.since(it.0) >= COMPARED_MAX))
        .is_some()
        {}
        self.recent.push_back((now, from, report.clone()));
        self.reports.insert(from, (now, report));
    }

    /// Returns the commands that bring the nodes' conditions up to date. Most have no effect.
    pub fn decide(&mut self, metadata: &Metadata, may_demote: bool, now: Now) -> Vec<Command> {
        (self.reports).retain(|_, (at, _)| now.ticks.since(*at) < WINDOW);
        (self.recovering).retain(|node, _| metadata.is_slow(*node) && metadata.is_live(*node));
        let (none, at) = (LatencyReport::default(), now.wall);
        let fresh = self.reports.iter();
        let fresh = fresh.filter(|(_, (at, _))| now.ticks.since(*at) < FRESH_MAX);
        let fresh = Vec::from_iter(fresh.map(|(node, (_, report))| (*node, report)));
        let mut commands = Vec::new();
        for (node, _) in metadata.nodes() {
            let is_witness = |it: &(NodeId, _)| it.0 != node && !metadata.is_slow(it.0);
            let evidence = Evidence {
                node,
                reported: self.reports.get(&node).map_or(&none, |it| &it.1),
                others: fresh.iter().copied().filter(is_witness).collect(),
                recent: &self.recent,
                metadata,
            };
            let condition = metadata.condition(node);
            // The network is blamed for want of another cause, which may be reported later.
            let known = condition.slow.filter(|it| *it != SlowCause::Network);
            let Some(cause) = known.or_else(|| evidence.cause()).or(condition.slow) else {
                continue;
            };
            let mut command = ConditionCommand::Slow {
                cause,
                may_demote,
                at,
            };
            if condition.slow.is_some() && metadata.is_live(node) {
                let is_well = fresh.iter().any(|it| it.0 == node) && evidence.is_well(&fresh);
                let (live, well) = self.recovering.entry(node).or_insert((now.ticks, None));
                *well = is_well.then(|| well.unwrap_or(now.ticks));
                // Reports without a complaint cover a `WINDOW` already.
                let wait = (WINDOW.0 << condition.relapses.min(DOUBLINGS_MAX)) - WINDOW.0;
                let has_waited = well.is_some_and(|at| now.ticks.since(at).0 >= wait);
                if has_waited && now.ticks.since(*live) >= WINDOW {
                    command = ConditionCommand::Recovered { at };
                }
            }
            commands.push(Command::Condition(node, command));
        }
        commands
    }
}

impl Evidence<'_> {
    fn cause(&self) -> Option<SlowCause> {
        let (node, reported) = (self.node, self.reported);
        let late_ms = self.others.iter().map(|it| it.1.of(node).late_ms);
        let late_ms = late_ms.max().unwrap_or(0);
        // Pings can miss most pauses of a process, and most losses on a link.
        let is_accused = late_ms >= LATE_MS || late_ms >= NOISE_MS && reported.paused_ms >= LATE_MS;
        let is_network_slow = self.is_network_slow();
        if !is_accused && !is_network_slow && reported.late_ms < LATE_MS {
            return None;
        }
        if is_planted("any queue is a sickness") {
            return Some(SlowCause::Network);
        }
        let is_heavy = reported.write_rate >= HEAVY_RATE || self.is_busiest_in_overload();
        let is_loaded = is_heavy || late_ms.max(reported.late_ms) < LATE_MS + self.copying_ms();
        let is_paused = reported.paused_ms >= NOISE_MS;
        let is_disk_slow = reported.disk_delay >= DISK_DELAY_MIN;
        if self.flaps_alone() {
            // Long pauses count little in `paused_ms`, so the jitter of busy peers could hide them.
            Some(if is_paused {
                SlowCause::Process
            } else {
                SlowCause::Network
            })
        } else if is_accused && is_paused && self.stands_out(|it| it.paused_ms) {
            Some(SlowCause::Process)
        } else if is_disk_slow && self.stands_out(|it| it.disk_delay) {
            let longest_ms = reported.longest_write_ms;
            let is_sick = match is_loaded {
                true => longest_ms >= STALLED_WRITE_MS && self.stands_out(|it| it.longest_write_ms),
                false => longest_ms >= SORTING_WRITE_MS || reported.sorting_ms < NOISE_MS,
            };
            is_sick.then_some(SlowCause::Disk)
        } else {
            (!is_heavy && !is_paused && is_network_slow).then_some(SlowCause::Network)
        }
    }

    /// Returns whether two peers find that the node flaps, and none finds that of another node.
    fn flaps_alone(&self) -> bool {
        let peers = self.others.iter().flat_map(|it| &it.1.peers);
        let flapping = peers.filter(|it| it.1.flaps && !self.metadata.is_slow(*it.0));
        let flapping = Vec::from_iter(flapping.map(|it| *it.0));
        flapping.len() > 1 && flapping.iter().all(|it| *it == self.node)
    }

    fn stands_out(&self, time: fn(&LatencyReport) -> u64) -> bool {
        (self.compared()).all(|it| time(self.reported) / FACTOR >= time(it))
    }

    /// Returns the recent reports of the other nodes, except those that are slow themselves.
    fn compared(&self) -> impl Iterator<Item = &LatencyReport> {
        let is_compared = |other: NodeId| other != self.node && !self.metadata.is_slow(other);
        let compared = self.recent.iter().filter(move |it| is_compared(it.1));
        compared.map(|it| &it.2)
    }

    /// Returns whether other disks have queues too, and this one has written clearly more than
    /// each. The only node of a rack has every partition, so its queue is then far the longest. It
    /// also has the most to sort afterwards, when its lead in written bytes is small.
    fn is_busiest_in_overload(&self) -> bool {
        let reports = self.recent.iter().filter(|it| it.1 == self.node);
        let highest = reports.map(|it| it.2.write_rate).max().unwrap_or(0);
        let is_sorting = self.reported.sorting_ms >= NOISE_MS;
        let lead = if is_sorting { 0 } else { highest / 8 };
        self.compared().any(|it| it.disk_delay >= DISK_DELAY_MIN)
            && (self.compared()).all(|it| it.write_rate < highest - lead)
    }

    /// Returns for how long the node was catching up.
    fn copying_ms(&self) -> u64 {
        let times = self.others.iter().map(|it| it.1.of(self.node).copying_ms);
        times.max().unwrap_or(0)
    }

    fn is_network_slow(&self) -> bool {
        let (node, reported) = (self.node, self.reported);
        let served = reported.peers.values().map(|it| it.copying_ms).max();
        let excused_ms = self.copying_ms().max(served.unwrap_or(0));
        let stands_out = |witness: NodeId, ms: u64, ms_min: u64| {
            ms.saturating_sub(excused_ms) >= ms_min && ms / FACTOR >= self.noise_ms(witness)
        };
        // The nodes that find this node late for `time`, and their other peers not.
        let witnesses = |time: fn(PeerTimes) -> u64| {
            Vec::from_iter(self.others.iter().filter(|(witness, report)| {
                let times = report.of(node);
                stands_out(*witness, time(times), LATE_MS)
                    && times.late_ms >= NOISE_MS
                    && times.link_ms >= times.late_ms / 2
            }))
        };
        match witnesses(|it| it.late_ms)[..] {
            // Lost packets delay the few pings of a follower only now and then, but its records
            // all the time.
            _ if witnesses(|it| it.queued_ms).len() > 1 => true,
            [] => false,
            // Two nodes that find each other late do not say which of them is at fault. A second
            // bad link does, although one without records is delayed far less often.
            [(only, _)] => {
                let mut rest = self.others.iter().filter(|it| it.0 != *only);
                reported.of(*only).link_ms >= NOISE_MS && reported.of(*only).late_ms < NOISE_MS
                    || rest.any(|it| stands_out(it.0, it.1.of(node).link_ms, LATE_MS / 2))
            }
            _ => true,
        }
    }

    /// Returns the longest delay that a witness has lately reported of itself or of another peer.
    fn noise_ms(&self, witness: NodeId) -> u64 {
        let is_compared = |other: NodeId| other != self.node && !self.metadata.is_slow(other);
        let reports = self.recent.iter().filter(|it| it.1 == witness);
        let times = reports.map(|(_, _, report)| {
            let others = report.peers.iter().filter(|it| is_compared(*it.0));
            let delays = others.map(|(_, it)| it.delayed_ms.max(it.link_ms));
            delays.fold(report.paused_ms, u64::max)
        });
        times.max().unwrap_or(0)
    }

    /// Returns whether no report has the node late for a reason for which it could be named.
    /// `fresh` must show that some other node reports at all.
    fn is_well(&self, fresh: &[(NodeId, &LatencyReport)]) -> bool {
        let reported = self.reported;
        let has_cause = reported.paused_ms >= NOISE_MS || reported.disk_delay >= DISK_DELAY_MIN / 3;
        let is_late = |(_, report): &(NodeId, &LatencyReport)| {
            // While all nodes are short of CPU, each of them is late now and then.
            let peers = report
                .peers
                .iter()
                .filter(|it| !self.metadata.is_slow(*it.0));
            let usual_ms = peers.map(|it| it.1.late_ms).max().unwrap_or(0);
            let times = report.of(self.node);
            let is_explained = has_cause || times.link_ms >= NOISE_MS;
            times.flaps || times.late_ms >= NOISE_MS + 2 * usual_ms && is_explained
        };
        fresh.len() > 1 && reported.late_ms < NOISE_MS && !self.others.iter().any(is_late)
    }
}
