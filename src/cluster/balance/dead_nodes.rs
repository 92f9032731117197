//! Decides when a node that is down counts as dead, so that the balancer empties it.
//!
//! The controller cordons such a node in `Roster::dead`, apart from the operator's cordons, and
//! only while all conditions hold. It first makes a plan, to see that the replicas fit elsewhere.
//! Those that have no source or no successor stay, and do not hold back the others.
//!
//! A running broker with offline storage counts as down too, because its partitions lack a replica
//! just the same. It does not prevent the replacement of a node that has stopped.
//!
//! The delay counts the time in which this controller has seen the node as the only one down. So
//! it reads no wall clock, and the last node to return after a larger outage gets the whole delay.

use std::collections::BTreeMap;
use std::fmt;

use super::balancer::Context;
use super::protocol::{DownNode, Hold};
use super::state::BalanceCommand;
use crate::metadata::Metadata;
use crate::replicas::ReplicaSet;
use thalweg_base::{NodeId, Span, Ticks, is_planted};

/// The most time that one tick counts. A controller that was paused has seen nothing meanwhile.
const TICK_MAX: Span = Span::seconds(1);
/// The bounds of the wait after a plan for which the disks were too full.
const RETRY_MIN: Span = Span::seconds(2);
const RETRY_MAX: Span = Span::seconds(30);

/// Why the replicas of a node that is down stay where they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// `Hold::Off` or `Hold::Upgraded`.
    Held(Hold),
    SeveralDown,
    NoSource,
    NoSuccessor,
    NoSpace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The operator has cordoned the node, so it is emptied in any case.
    Cordoned,
    Blocked(Obstacle),
    /// This much of the delay is left. At zero, a plan is made.
    Waiting(Span),
    Moving,
    /// All replicas that can move have moved.
    PartlyReplaced(Obstacle),
    Replaced,
}

/// The replicas of a node that is down.
#[derive(Clone, Copy, Debug, Default)]
struct Replicas {
    count: u64,
    movable: u64,
    /// Why one of the others cannot move.
    obstacle: Option<Obstacle>,
}

/// A node that is not live, or whose storage is offline.
#[derive(Debug)]
struct Down {
    replicas: Replicas,
    /// The part of the delay that has passed.
    waited: Span,
    /// The first obstacle that follows from the metadata.
    obstacle: Option<Obstacle>,
    /// Set if the last plan has left replicas on the node: the time of the next plan.
    retry_at: Option<Ticks>,
}

/// What one controller knows about the nodes that are down.
#[derive(Debug, Default)]
pub(super) struct DeadNodes {
    down: BTreeMap<NodeId, Down>,
    last_tick: Option<Ticks>,
}

impl DeadNodes {
    pub fn on_metadata(&mut self, metadata: &Metadata) {
        let down = metadata.down_nodes();
        let mut before = std::mem::take(&mut self.down);
        for (&node, &replicas) in &down {
            let before = before.remove(&node);
            let is_outage = |(other, it): (&NodeId, &Replicas)| {
                *other != node && metadata.is_further_outage(node, *other, *it)
            };
            let obstacle = if down.iter().any(is_outage) && !is_planted("a lost rack is replaced") {
                Some(Obstacle::SeveralDown)
            } else {
                replicas.why_none_can_move()
            };
            let down = Down {
                replicas,
                waited: before.as_ref().map_or(Span(0), |it| it.waited),
                obstacle,
                retry_at: before.and_then(|it| it.retry_at),
            };
            self.down.insert(node, down);
        }
    }

    /// Counts the time since the last call towards the delay.
    pub fn tick(&mut self, context: Context<'_>) {
        let last = self.last_tick.replace(context.now).unwrap_or(context.now);
        let elapsed = context.now.since(last).min(TICK_MAX);
        for (node, down) in &mut self.down {
            if context.metadata.roster().dead.contains(node) {
                // An earlier controller may have waited.
                down.waited = down.waited.max(context.settings.dead_node_delay);
            } else if down.obstacle != Some(Obstacle::SeveralDown) {
                down.waited = Span(down.waited.0.saturating_add(elapsed.0));
            }
        }
    }

    /// Returns the commands that end the controller's cordons whose conditions no longer hold.
    pub fn withdrawals(&self, context: Context<'_>) -> Vec<BalanceCommand> {
        let stays = |node: NodeId| match self.state(node, context) {
            Some(State::Moving | State::PartlyReplaced(_) | State::Replaced) => true,
            Some(State::Cordoned | State::Blocked(_) | State::Waiting(_)) => false,
            None => is_planted("a node that returns stays dead"),
        };
        let dead = context.metadata.roster().dead.iter().copied();
        let ended = dead.filter(|node| !stays(*node));
        ended.map(BalanceCommand::UncordonDead).collect()
    }

    /// Returns the node whose replicas the next plan must move.
    pub fn due(&self, context: Context<'_>) -> Option<NodeId> {
        let is_due = |(node, down): &(&NodeId, &Down)| match self.state(**node, context) {
            Some(State::Moving | State::Waiting(Span(0))) => true,
            Some(State::Blocked(Obstacle::NoSpace)) => down.retry_at <= Some(context.now),
            _ => false,
        };
        self.down.iter().find(is_due).map(|(node, _)| *node)
    }

    /// Records whether a plan has found other nodes for all movable replicas of `node`.
    pub fn on_plan(&mut self, node: NodeId, is_complete: bool, context: Context<'_>) {
        let wait = context.settings.dead_node_delay.clamp(RETRY_MIN, RETRY_MAX);
        if let Some(down) = self.down.get_mut(&node) {
            down.retry_at = (!is_complete).then_some(context.now + wait);
        }
    }

    /// Describes what happens to the replicas of each broker that is down.
    pub fn report(&self, context: Context<'_>) -> Vec<DownNode> {
        let describe = |(node, down): (&NodeId, &Down)| {
            let is_running = context.metadata.is_live(*node);
            Some((self.state(*node, context)?).describe(*node, down.replicas.count, is_running))
        };
        self.down.iter().filter_map(describe).collect()
    }

    /// Returns `None` for a node that is shutting down, and for a separate controller.
    fn state(&self, node: NodeId, context: Context<'_>) -> Option<State> {
        let (metadata, settings) = (context.metadata, context.settings);
        let is_stopped = metadata.is_broker(node) && !metadata.is_leaving(node);
        let down = self.down.get(&node).filter(|_| is_stopped)?;
        let is_dead = metadata.roster().dead.contains(&node);
        let hold = match settings.is_enabled {
            Some(false) => Some(Hold::Off),
            None if metadata.members.predates_balancer => Some(Hold::Upgraded),
            _ => None,
        };
        let left = settings.dead_node_delay.0.saturating_sub(down.waited.0);
        // The operator may have raised the delay since the last plan.
        let no_space = (left == 0 && down.retry_at.is_some()).then_some(Obstacle::NoSpace);
        let obstacle = hold.map(Obstacle::Held).or(down.obstacle).or(no_space);
        Some(match (down.replicas.why_none_can_move(), obstacle) {
            _ if is_dead && down.replicas.count == 0 => State::Replaced,
            _ if metadata.roster().cordoned.contains(&node) => State::Cordoned,
            (Some(why), _) if is_dead => State::PartlyReplaced(why),
            (_, Some(obstacle)) => State::Blocked(obstacle),
            (_, None) if is_dead => State::Moving,
            (_, None) => State::Waiting(Span(left)),
        })
    }
}

impl Replicas {
    fn add(&mut self, count: u32, obstacle: Option<Obstacle>) {
        self.count += u64::from(count);
        match obstacle {
            None => self.movable += u64::from(count),
            Some(_) if count > 0 => self.obstacle = self.obstacle.or(obstacle),
            Some(_) => {}
        }
    }

    fn why_none_can_move(self) -> Option<Obstacle> {
        let is_blocked = self.movable == 0 || is_planted("one replica prevents a replacement");
        self.obstacle.filter(|_| is_blocked)
    }
}

impl Metadata {
    /// Returns true if the balancer leaves replicas on this node.
    pub(super) fn keeps_replicas(&self, node: NodeId) -> bool {
        self.takes_replicas(node) && !self.roster().dead.contains(&node)
    }

    /// Returns true if the node is not live, or is a broker whose storage is offline.
    pub(super) fn is_down(&self, node: NodeId) -> bool {
        match self.is_broker(node) && !is_planted("a failed disk is not replaced") {
            true => !self.is_working(node),
            false => !self.is_live(node),
        }
    }

    /// Returns why the replica that a dead node has in this set cannot move. A partition without a
    /// set has only the founder's replica.
    pub(super) fn why_replica_stays(
        &self,
        node: NodeId,
        set: Option<&ReplicaSet>,
    ) -> Option<Obstacle> {
        let has_source = |set: &&ReplicaSet| {
            let is_usable = |it| it != node || !self.is_storage_offline(node, set.shard_on(node));
            set.leader.is_some_and(is_usable)
        };
        let Some(set) = set.filter(has_source) else {
            return Some(Obstacle::NoSource);
        };
        let (target, mut others) = (set.target(), self.nodes.keys().copied());
        let has_successor = !target.contains(&node)
            || others.any(|it| !target.contains(&it) && self.host(it, 0).is_available);
        (!has_successor).then_some(Obstacle::NoSuccessor)
    }

    /// Returns true if `other`, which is down with these replicas, prevents the replacement of
    /// `node`. A node that has been emptied may stay in the cluster for good.
    fn is_further_outage(&self, node: NodeId, other: NodeId, replicas: Replicas) -> bool {
        let roster = self.roster();
        if self.is_live(other) && !self.is_live(node) {
            false
        } else if roster.dead.contains(&other) {
            // Two dead nodes can both have replicas to move when a successor joins.
            replicas.movable > 0 && !roster.dead.contains(&node)
        } else {
            replicas.count > 0 || !roster.cordoned.contains(&other)
        }
    }

    /// Returns the nodes that are down, each with its replicas.
    fn down_nodes(&self) -> BTreeMap<NodeId, Replicas> {
        let down = self.nodes.keys().filter(|node| self.is_down(**node));
        let mut down = BTreeMap::from_iter(down.map(|it| (*it, Replicas::default())));
        if down.is_empty() {
            return down;
        }
        let mut unreplicated = self.partition_count();
        for set in self.sets_with_partitions() {
            let count = self.set_load(set.id);
            unreplicated = unreplicated.saturating_sub(count);
            for node in &set.nodes {
                if let Some(replicas) = down.get_mut(node) {
                    replicas.add(count, self.why_replica_stays(*node, Some(set)));
                }
            }
        }
        if let Some(replicas) = self.founder.and_then(|it| down.get_mut(&it)) {
            replicas.add(unreplicated, Some(Obstacle::NoSource));
        }
        down
    }
}

impl State {
    fn describe(self, node: NodeId, replicas: u64, is_running: bool) -> DownNode {
        let id = node.0;
        let removal = format!("If it will not return, run 'thalweg cluster remove-node {id}'.");
        let mut seconds_left = None;
        let (state, text) = match self {
            Self::Cordoned => (
                "cordoned",
                format!("Node {id} is cordoned, so it is emptied without a delay. {removal}"),
            ),
            Self::Blocked(why) => ("blocked", format!("Node {id} is not replaced, {why}.")),
            Self::Waiting(left) => {
                let time = match *seconds_left.insert(left.0.div_ceil(Span::seconds(1).0)) {
                    seconds @ ..120 => format!("{seconds} s"),
                    seconds => format!("{} min", seconds.div_ceil(60)),
                };
                let recovers = if is_running { "recovers" } else { "returns" };
                let text = format!(
                    "Unless node {id} {recovers}, its replicas move to other nodes in {time}, if \
                     those have the disk space."
                );
                ("waiting", text)
            }
            Self::Moving => (
                "moving",
                format!("Node {id} is being replaced. Replicas left on it: {replicas}."),
            ),
            Self::PartlyReplaced(why) => (
                "blocked",
                format!("Node {id} is not fully replaced, {why}. Replicas left on it: {replicas}."),
            ),
            Self::Replaced => (
                "replaced",
                format!("Node {id} is replaced, and has no replicas. {removal}"),
            ),
        };
        DownNode {
            node,
            state: state.to_owned(),
            seconds_left,
            text,
        }
    }
}

/// Completes the sentence "the node is not replaced,".
impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Held(hold) => return write!(f, "because balancing waits for {hold}"),
            Self::SeveralDown => "because another node is down too",
            Self::NoSource => "because it may have the last copy of a partition",
            Self::NoSuccessor => "because no other node can take some of its replicas",
            Self::NoSpace => "because the other nodes lack the disk space for its replicas",
        })
    }
}
