//! The controller's decision on which nodes are slow, and which are well again.
//!
//! `guards` has the rule. A node is named as soon as the rule finds it slow, and taken back once
//! the same rule has found it well for long enough. This file keeps the reports and those times.

use std::collections::{BTreeMap, VecDeque};

use super::evidence::{Evidence, Received};
use super::guards::{Verdict, verdict_on};
use super::report::{LatencyReport, WINDOW};
use crate::command::Command;
use crate::demotion::ConditionCommand;
use crate::metadata::Metadata;
use thalweg_base::condition::{Condition, SlowCause};
use thalweg_base::{NodeId, Now, Span, Ticks};

/// A report is evidence about other nodes for this long.
const FRESH_MAX: Span = Span::millis(1_500);
/// The slowest node is the last to work off an overload, so it reports it for longer. A node is
/// therefore also compared with what the others have reported up to this long ago.
const COMPARED_MAX: Span = Span::seconds(4);
/// A named node must be well for a `WINDOW`, which doubles with each relapse, up to 320 s.
const DOUBLINGS_MAX: u8 = 5;

/// The reports of all nodes, and the controller's earlier verdicts.
#[derive(Debug, Default)]
pub struct SlowNodeDetector {
    /// The last report of each node, for at most a `WINDOW`.
    last: BTreeMap<NodeId, Received>,
    /// All reports of the last `COMPARED_MAX`, oldest first.
    recent: VecDeque<Received>,
    nodes: BTreeMap<NodeId, History>,
}

#[derive(Clone, Copy, Debug, Default)]
struct History {
    verdict: Option<Verdict>,
    is_named: bool,
    /// When a report last showed that the node's lateness has grown.
    late_at: Option<Ticks>,
    /// When an operator has cleared its name.
    promoted_at: Option<Ticks>,
    /// Since when a named node has been well.
    well_since: Option<Ticks>,
}

/// The result of one round.
#[derive(Debug, Default)]
pub struct Decisions {
    /// The commands that bring the nodes' conditions up to date. Most have no effect.
    pub commands: Vec<Command>,
    /// The verdicts that differ from those of the last round.
    pub new_verdicts: Vec<(NodeId, Verdict)>,
}

impl SlowNodeDetector {
    pub fn on_report(&mut self, from: NodeId, report: LatencyReport, now: Ticks) {
        let before = self.last.remove(&from).unwrap_or_default();
        for node in report.later_than(&before.report, from) {
            self.nodes.entry(node).or_default().late_at = Some(now);
        }
        self.recent.retain(|it| now.since(it.at) < COMPARED_MAX);
        let at = now;
        self.recent.push_back(Received { from, at, report });
        (self.last).extend(self.recent.back().map(|it| (from, it.clone())));
    }

    /// Notes the promotions. Every node does so, because it may become the controller before one
    /// has ended.
    pub fn follow(&mut self, metadata: &Metadata, now: Ticks) {
        (self.nodes).retain(|node, _| metadata.member(*node).is_some());
        for (node, _) in metadata.nodes() {
            let (history, condition) = (
                self.nodes.entry(node).or_default(),
                metadata.condition(node),
            );
            let was_named = std::mem::replace(&mut history.is_named, condition.slow.is_some());
            // Unlike a recovery, a promotion leaves no time in the condition.
            if was_named && condition.slow.is_none() && condition.recovered_at.is_none() {
                history.promoted_at = Some(now);
            }
        }
    }

    pub fn decide(&mut self, metadata: &Metadata, may_demote: bool, now: Now) -> Decisions {
        self.last.retain(|_, it| now.ticks.since(it.at) < WINDOW);
        self.follow(metadata, now.ticks);
        let mut decisions = Decisions::default();
        for (node, _) in metadata.nodes() {
            let verdict = self.judge(node, metadata, now.ticks);
            if self.nodes.entry(node).or_default().verdict.replace(verdict) != Some(verdict) {
                decisions.new_verdicts.push((node, verdict));
            }
        }
        let awaits_demotion = |(node, history): (&NodeId, &History)| {
            history.cause().is_some() && !metadata.is_demoted(*node)
        };
        let is_demotion_needed = self.nodes.iter().any(awaits_demotion);
        for (node, history) in &self.nodes {
            let condition = metadata.condition(*node);
            let command = history.command(condition, may_demote, is_demotion_needed, now);
            (decisions.commands).extend(command.map(|it| Command::Condition(*node, it)));
        }
        decisions
    }

    /// Applies the rule to one node, and notes since when a named one has been well.
    fn judge(&mut self, node: NodeId, metadata: &Metadata, now: Ticks) -> Verdict {
        let mut history = self.nodes.get(&node).copied().unwrap_or_default();
        let is_witness = |other: NodeId| {
            let is_well_again = |it: &History| it.well_since.is_some();
            !metadata.is_slow(other) || self.nodes.get(&other).is_some_and(is_well_again)
        };
        let fresh = self.last.values().filter(|it| now.since(it.at) < FRESH_MAX);
        let others = fresh.clone().filter(|it| it.from != node);
        let none = LatencyReport::default();
        let verdict = verdict_on(&Evidence {
            node,
            own: self.last.get(&node).map_or(&none, |it| &it.report),
            witnesses: others.clone().filter(|it| is_witness(it.from)).collect(),
            recent: &self.recent,
            late_ago: history.late_at.map(|at| now.since(at)),
            promoted_ago: history.promoted_at.map(|at| now.since(at)),
            metadata,
        });
        // The lack of reports does not show that a node is well.
        let is_observed = fresh.clone().any(|it| it.from == node) && others.count() > 0;
        let is_well =
            history.is_named && verdict.cause.is_none() && is_observed && metadata.is_live(node);
        history.well_since = is_well.then(|| history.well_since.unwrap_or(now));
        self.nodes.insert(node, history);
        verdict
    }
}

impl History {
    fn cause(&self) -> Option<SlowCause> {
        self.verdict?.cause
    }

    /// Returns the command for this node. `is_demotion_needed` says that a slow node is not
    /// demoted.
    fn command(
        &self,
        condition: Condition,
        may_demote: bool,
        is_demotion_needed: bool,
        now: Now,
    ) -> Option<ConditionCommand> {
        let wait = Span(WINDOW.0 << condition.relapses.min(DOUBLINGS_MAX));
        if (self.well_since).is_some_and(|at| now.ticks.since(at) >= wait) {
            return Some(ConditionCommand::Recovered { at: now.wall });
        }
        // Only one node is demoted, so a well one makes way for a slow one at once. It keeps its
        // name, because its reports would make the slow one look ordinary.
        let makes_way = is_demotion_needed && self.well_since.is_some();
        let keeps_demotion = condition.demoted_by.is_some() && !makes_way;
        // The network is blamed for want of another cause, which may be reported later.
        let known = condition.slow.filter(|it| *it != SlowCause::Network);
        Some(ConditionCommand::Slow {
            cause: known.or(self.cause()).or(condition.slow)?,
            may_demote: may_demote && (keeps_demotion || self.cause().is_some()),
            at: now.wall,
        })
    }
}
