//! The controller's loop: decides when to plan, and when the moves of a plan may start.
//!
//! Cordoned nodes are emptied first, whatever the settings are. A node that `dead_nodes` names is
//! emptied with them. Balancing needs a healthy cluster, and either a new node or the delay since
//! the last fault, manual placement or check.

use std::collections::{BTreeMap, BTreeSet};

use super::dead_nodes::DeadNodes;
use super::loads::Host;
use super::moves::{Moves, cancellations, is_advancing};
use super::planner::{Plan, Planner};
use super::protocol::{
    BalanceRequest, BalanceResponse, Hold, NodeLoad, PlannedMove, Report, SizePage,
};
use super::sizes::Collection;
use super::state::BalanceCommand;
use super::survey::Goal;
use crate::command::Command;
use crate::metadata::Metadata;
use crate::replicas::ReplicaSet;
use thalweg_base::scale::Limit;
use thalweg_base::{NodeId, Span, Ticks};

/// The wait after a failed query of sizes, or after a plan that could empty nothing.
const RETRY: Span = Span::seconds(2);
/// How long a plan for a dead node is followed. Its moves can take hours, in which the disks fill.
const REPLACEMENT_PLAN_AGE_MAX: Span = Span::seconds(300);
/// The most moves that a report lists.
const REPORTED_MOVES_MAX: usize = 1_000;

/// Returns how long emptying waits for another node that is down, which may only be restarting.
fn restart_wait() -> Span {
    Limit::RestartWait.scaled(Span::seconds(30), Span::seconds(1))
}

/// The balancer's broker configs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `None` if the key has its default, which is on.
    pub is_enabled: Option<bool>,
    pub delay: Span,
    /// How long a node must be the only one down before it is emptied.
    pub dead_node_delay: Span,
    /// The bytes a second that a node receives for moves.
    pub rate: u64,
    pub excluded: BTreeSet<String>,
}

/// What the balancer decides by.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// The metadata with all proposals of this controller.
    pub metadata: &'a Metadata,
    pub settings: &'a Settings,
    /// A number that changes whenever a client places replicas.
    pub placements: u64,
    pub now: Ticks,
}

/// What follows from one version of the metadata.
#[derive(Debug, Default)]
struct Condition {
    version: u64,
    hosts: Vec<(NodeId, Host)>,
    /// The shards of the nodes that take replicas.
    capacity: usize,
    /// What prevents balancing, apart from moves in progress.
    fault: Option<Hold>,
    dead: BTreeSet<NodeId>,
    is_moving: bool,
    /// Whether a leader is about to hand over to the preferred replica.
    is_electing: bool,
    is_advancing: bool,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    Collecting(Goal, Collection),
    Planning(Box<Planner>),
}

/// The state of one controller's term. Create it again when the node becomes the controller.
#[derive(Debug, Default)]
pub struct Balancer {
    condition: Option<Condition>,
    placements: u64,
    was_off: bool,
    /// The topics that the current plan leaves alone.
    excluded: BTreeSet<String>,
    /// Whether balancing goes on without the delay, until a plan is empty.
    is_running: bool,
    /// The start of the delay.
    quiet_since: Ticks,
    retry_at: Ticks,
    missing_since: BTreeMap<NodeId, Ticks>,
    stage: Stage,
    /// The number of plans begun, and the highest number that a client waits for.
    begun: u64,
    requested: u64,
    /// When the last plan began.
    begun_at: Ticks,
    /// The newest plan with its number, without the moves that are being carried out.
    latest: Option<(u64, Plan)>,
    moves: Moves,
    dead_nodes: DeadNodes,
}

impl Balancer {
    /// Does a slice of work, and returns the commands to propose. Call it on every tick.
    pub fn tick(&mut self, context: Context<'_>) -> Vec<Command> {
        self.observe(context);
        let Context { metadata, now, .. } = context;
        self.dead_nodes.tick(context);
        let withdrawals = self.dead_nodes.withdrawals(context);
        if !withdrawals.is_empty() {
            return withdrawals.into_iter().map(Command::Balance).collect();
        }
        let hold = self.hold(context);
        let may_move = match hold {
            Some(Hold::Emptying(_)) => !self.awaits_restart(now),
            hold => hold.is_none(),
        };
        if may_move {
            self.is_running |= hold.is_none();
        } else {
            self.moves.queue.clear();
        }
        let (dead_node, mut commands) = (self.dead_nodes.due(context), Vec::new());
        if may_move || dead_node.is_some() || hold.is_some_and(Hold::allows_planning) {
            commands.extend(self.plan(context, may_move, dead_node));
        } else {
            self.stage = Stage::Idle;
        }
        let slice = self.moves.start_slice(metadata, now);
        commands.extend(self.throttle(context));
        commands.extend(slice);
        // The rate is set while the moves in progress are the balancer's, under any controller.
        if metadata.roster().move_rate.is_some() {
            commands.extend(cancellations(metadata));
        }
        commands
    }

    /// Returns the next query of sizes: its id, which `new_id` gives, its node, and the request.
    pub fn next_query(
        &mut self,
        new_id: impl FnOnce() -> u64,
    ) -> Option<(u64, NodeId, BalanceRequest)> {
        match &mut self.stage {
            Stage::Collecting(_, collection) => collection.next_query(new_id),
            Stage::Idle | Stage::Planning(_) => None,
        }
    }

    /// Takes the response to a query of sizes, or `None` if it has failed.
    pub fn on_sizes(&mut self, id: u64, page: Option<SizePage>, now: Ticks) {
        if let Stage::Collecting(_, collection) = &mut self.stage {
            collection.on_page(id, page, now);
        }
    }

    /// Ends the delay, at an operator's request.
    pub fn start(&mut self, context: Context<'_>) -> BalanceResponse {
        self.observe(context);
        if self.was_off {
            return BalanceResponse::Refused(format!("balancing waits for {}", Hold::Off));
        }
        self.is_running = true;
        BalanceResponse::Accepted
    }

    /// Returns the plan with this number or a later one, or else the number to come back with.
    pub fn report(&mut self, context: Context<'_>, number: Option<u64>) -> BalanceResponse {
        self.observe(context);
        let hold = self.hold(context);
        let latest = self.latest.as_ref();
        let number = number.unwrap_or(u64::MAX).min(self.begun + 1);
        let down_nodes = self.dead_nodes.report(context);
        let report = if !self.moves.is_empty() {
            let nodes = latest.map_or(&[][..], |(_, plan)| &plan.nodes);
            let moves = self.moves.started.iter().chain(&self.moves.queue);
            report_of(hold, nodes, moves)
        } else if hold.is_some_and(|it| !it.allows_planning()) {
            report_of(hold, &[], [].iter())
        } else if let Some((_, plan)) = latest.filter(|(it, _)| *it >= number) {
            report_of(hold, &plan.nodes, plan.moves.iter())
        } else if number == 0 && !down_nodes.is_empty() {
            report_of(hold, &[], [].iter())
        } else {
            // The plan with this number may have been given up.
            if number > self.begun || matches!(self.stage, Stage::Idle) {
                self.requested = self.begun + 1;
            }
            return BalanceResponse::Planning(number);
        };
        BalanceResponse::Plan(Box::new(Report {
            down_nodes,
            ..report
        }))
    }

    /// Follows the metadata and the settings, and gives up a plan that they outdate.
    fn observe(&mut self, context: Context<'_>) {
        let Context { metadata, now, .. } = context;
        let is_off = context.settings.is_enabled == Some(false);
        let roster = metadata.roster();
        if self.condition.is_none() {
            // An earlier controller was balancing, or has admitted a node.
            let is_emptying = !roster.cordoned.is_empty() || !roster.dead.is_empty();
            let was_running = roster.move_rate.is_some() && !is_emptying;
            self.is_running = was_running || !roster.reserved.is_empty() && is_prompt(metadata);
            (self.placements, self.quiet_since) = (context.placements, now);
            self.was_off = is_off;
            self.moves.note_progress(now);
        }
        if (self.condition.as_ref()).is_none_or(|it| it.version != metadata.version()) {
            self.on_metadata(metadata, now);
        }
        self.moves.follow(metadata, now);
        if std::mem::replace(&mut self.placements, context.placements) != context.placements {
            (self.is_running, self.quiet_since) = (false, now);
            self.give_up_plan();
            // The moves in progress now count as the operator's.
            self.moves.started.clear();
        }
        if self.excluded != context.settings.excluded {
            self.excluded.clone_from(&context.settings.excluded);
            self.give_up_plan();
        }
        let was_off = std::mem::replace(&mut self.was_off, is_off);
        let is_turned_on = was_off && context.settings.is_enabled == Some(true);
        self.is_running = !is_off && (self.is_running || is_turned_on);
        let is_calm = |it: &Condition| it.fault.is_none() && !it.is_moving;
        if !self.condition.as_ref().is_some_and(is_calm) {
            self.quiet_since = now;
        }
    }

    fn on_metadata(&mut self, metadata: &Metadata, now: Ticks) {
        let condition = Condition::of(metadata);
        if let Some(before) = self.condition.take() {
            self.is_running |= condition.capacity > before.capacity && is_prompt(metadata);
            let is_emptying = |it: &Condition| matches!(it.fault, Some(Hold::Emptying(_)));
            let has_other_nodes = condition.hosts != before.hosts || condition.dead != before.dead;
            if has_other_nodes || is_emptying(&condition) != is_emptying(&before) {
                self.give_up_plan();
            }
        }
        let hosts = condition.hosts.iter();
        let missing = hosts.filter(|(node, it)| metadata.keeps_replicas(*node) && !it.is_available);
        let since = |node: NodeId| (node, *self.missing_since.get(&node).unwrap_or(&now));
        self.missing_since = missing.map(|(node, _)| since(*node)).collect();
        self.condition = Some(condition);
        self.dead_nodes.on_metadata(metadata);
    }

    fn give_up_plan(&mut self) {
        (self.stage, self.latest, self.retry_at) = (Stage::Idle, None, Ticks(0));
        self.moves.queue.clear();
    }

    fn hold(&self, context: Context<'_>) -> Option<Hold> {
        let condition = self.condition.as_ref()?;
        let is_busy = condition.is_moving || condition.is_electing;
        let waited = context.now.since(self.quiet_since);
        let left = context.settings.delay.0.saturating_sub(waited.0);
        let is_enabled = context.settings.is_enabled;
        if condition.fault.is_some() {
            condition.fault
        } else if is_busy && self.moves.is_empty() {
            Some(Hold::Moves)
        } else if is_enabled == Some(false) {
            Some(Hold::Off)
        } else if self.is_running {
            None
        } else if context.metadata.members.predates_balancer && is_enabled.is_none() {
            Some(Hold::Upgraded)
        } else {
            let seconds_left = left.div_ceil(Span::seconds(1).0);
            (left > 0).then_some(Hold::Delay { seconds_left })
        }
    }

    fn awaits_restart(&self, now: Ticks) -> bool {
        let mut missing = self.missing_since.values();
        missing.any(|since| now.since(*since) < restart_wait())
    }

    fn is_emptying(&self) -> bool {
        let fault = self.condition.as_ref().and_then(|it| it.fault);
        matches!(fault, Some(Hold::Emptying(_)))
    }

    /// Begins or continues a plan, if one is due or a client waits for one. Returns the command
    /// that cordons `dead_node`, once a plan shows that it can be emptied.
    fn plan(
        &mut self,
        context: Context<'_>,
        may_move: bool,
        dead_node: Option<NodeId>,
    ) -> Option<Command> {
        let Context { metadata, now, .. } = context;
        self.stage = match std::mem::take(&mut self.stage) {
            Stage::Idle => {
                let is_wanted = may_move || dead_node.is_some() || self.requested > self.begun;
                let is_old = now.since(self.begun_at) >= REPLACEMENT_PLAN_AGE_MAX;
                let may_begin = self.moves.is_empty() || is_old && dead_node.is_some();
                if !is_wanted || !may_begin || now < self.retry_at {
                    return None;
                }
                (self.begun, self.begun_at) = (self.begun + 1, now);
                let excluded = context.settings.excluded.clone();
                let goal = match dead_node {
                    Some(node) => Goal::Replace(node),
                    None if self.is_emptying() => Goal::Empty,
                    None => Goal::Balance { excluded },
                };
                Stage::Collecting(goal, Collection::new(metadata, now))
            }
            Stage::Collecting(goal, mut collection) => {
                if !collection.has_ended(now) {
                    Stage::Collecting(goal, collection)
                } else if collection.has_gap && goal != Goal::Empty {
                    self.retry_at = now + RETRY;
                    Stage::Idle
                } else {
                    Stage::Planning(Box::new(Planner::new(metadata, collection.sizes, goal)))
                }
            }
            Stage::Planning(mut planner) => {
                let Some(plan) = planner.advance(metadata) else {
                    self.stage = Stage::Planning(planner);
                    return None;
                };
                if let Some(node) = planner.goal.dead_node() {
                    self.dead_nodes.on_plan(node, !plan.is_incomplete, context);
                    if plan.is_incomplete || dead_node != Some(node) {
                        return None;
                    } else if metadata.keeps_replicas(node) {
                        return Some(Command::Balance(BalanceCommand::CordonDead(node)));
                    }
                }
                self.on_plan(plan, may_move, now);
                Stage::Idle
            }
        };
        None
    }

    fn on_plan(&mut self, mut plan: Plan, may_move: bool, now: Ticks) {
        if may_move && !plan.moves.is_empty() {
            self.moves.queue = std::mem::take(&mut plan.moves);
            // Only a later plan can show that nothing is left.
            self.latest = Some((0, plan));
            return;
        }
        if self.is_emptying() {
            self.retry_at = now + RETRY;
        } else if may_move {
            (self.is_running, self.quiet_since) = (false, now);
        }
        self.latest = Some((self.begun, plan));
    }

    /// Returns the command that sets, raises or ends the throttle, if it is not as it should be.
    fn throttle(&mut self, context: Context<'_>) -> Option<Command> {
        let current = context.metadata.roster().move_rate;
        let copies = self.moves.started.iter().any(PlannedMove::is_copy);
        let is_active = self.is_running || self.is_emptying();
        if !copies && !self.condition.as_ref()?.is_advancing {
            self.moves.note_progress(context.now);
        }
        let is_needed = copies || current.is_some() && is_active;
        let wanted = is_needed.then(|| self.moves.rate(context.settings.rate, context.now));
        (wanted != current).then_some(Command::Balance(BalanceCommand::Throttle(wanted)))
    }
}

impl Condition {
    fn of(metadata: &Metadata) -> Self {
        let nodes = metadata.nodes();
        let hosts = nodes.map(|(node, shards)| (node, metadata.host(node, shards.len())));
        let mut condition = Self {
            version: metadata.version(),
            hosts: hosts.collect(),
            dead: metadata.roster().dead.clone(),
            ..Self::default()
        };
        let (mut emptying, mut is_behind, mut replicated) = (None, false, 0);
        for set in metadata.sets_with_partitions() {
            replicated += metadata.set_load(set.id);
            let mut nodes = set.nodes.iter().copied();
            let must_move = |node: &NodeId| {
                let can_move = || metadata.why_replica_stays(*node, Some(set)).is_none();
                !metadata.takes_replicas(*node) || condition.dead.contains(node) && can_move()
            };
            emptying = emptying.or_else(|| nodes.find(must_move));
            is_behind |= is_under_replicated(set);
            condition.is_moving |= set.is_reassigning();
            condition.is_electing |= set.leader != set.nodes.first().copied();
            condition.is_advancing |= is_advancing(metadata, set);
        }
        let founder = metadata.founder.filter(|it| !metadata.takes_replicas(*it));
        let emptying = emptying.or(founder.filter(|_| replicated < metadata.partition_count()));
        let hosts = condition.hosts.iter();
        let mut takers = hosts.filter(|(node, _)| metadata.takes_replicas(*node));
        condition.capacity = takers.clone().map(|(_, host)| host.shards).sum();
        let missing = takers.find(|(node, it)| !it.is_available && metadata.keeps_replicas(*node));
        condition.fault = (emptying.map(Hold::Emptying))
            .or(missing.map(|(node, _)| Hold::Missing(*node)))
            .or(is_behind.then_some(Hold::UnderReplicated));
        condition
    }
}

/// Returns true if a replica is out of sync, other than one that a reassignment is adding.
fn is_under_replicated(set: &ReplicaSet) -> bool {
    set.leader.is_none() || !set.has_full_isr() && !set.has_former_in_sync()
}

/// Returns true if a new node gets replicas at once. A cluster that is forming has nothing to move,
/// and the topics of a former single node should first get their replicas.
fn is_prompt(metadata: &Metadata) -> bool {
    let mut topics = metadata.topics().filter(|topic| !topic.is_internal());
    let is_alone = topics.any(|topic| topic.runs.iter().any(|run| run.sets.is_empty()));
    metadata.partition_count() > 0 && !is_alone && !metadata.members.predates_balancer
}

fn report_of<'a>(
    hold: Option<Hold>,
    nodes: &[NodeLoad],
    moves: impl Iterator<Item = &'a PlannedMove> + Clone,
) -> Report {
    let bytes = moves.clone().map(PlannedMove::copied_bytes);
    Report {
        hold,
        nodes: nodes.to_vec(),
        moves_left: moves.clone().count(),
        bytes_left: bytes.fold(0, u64::saturating_add),
        moves: moves.take(REPORTED_MOVES_MAX).cloned().collect(),
        down_nodes: Vec::new(),
    }
}
