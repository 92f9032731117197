//! Makes a plan in slices of bounded work, so that no turn of the controller's shard is long.
//!
//! It repairs racks, and then evens bytes, replicas and leaders, each without harm to those before.
//! A partition has one move in the plan, from its present list to its last one.

use std::collections::VecDeque;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use super::loads::Measure;
use super::protocol::{NodeLoad, PlannedMove};
use super::search::{PAIRED_PARTITIONS_MAX, Pass, Search, Sweep};
use super::sizes::Sizes;
use super::survey::{Goal, Key, Model};
use crate::metadata::Metadata;

/// The work of one slice, which takes about 2 ms.
pub(super) const SLICE_WORK: usize = 60_000;
/// The work of reading one partition, or of writing its move.
const PARTITION_WORK: usize = 20;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    /// The loads before the moves.
    pub nodes: Vec<NodeLoad>,
    /// The moves, beginning with those that copy nothing. Those that would overload their new
    /// leader come last.
    pub moves: VecDeque<PlannedMove>,
    /// Whether a replica that could move stays on the dead node of `Goal::Replace`.
    pub is_incomplete: bool,
}

#[derive(Debug)]
enum Stage {
    /// Reading the metadata, from this topic and partition on.
    Survey(Arc<str>, u32),
    Sweep {
        sweep: Sweep,
        /// The last partition that was visited.
        after: Option<Key>,
        has_changed: bool,
    },
    Output,
}

#[derive(Debug)]
pub(super) struct Planner {
    pub goal: Goal,
    sizes: Sizes,
    model: Model,
    search: Search,
    stage: Stage,
    plan: Plan,
    /// The number of partitions that each host leads, or is given by the moves so far.
    leaders: Vec<u64>,
    /// The moves that would overload their new leader if they came earlier.
    last_moves: VecDeque<PlannedMove>,
}

impl Planner {
    pub fn new(metadata: &Metadata, sizes: Sizes, goal: Goal) -> Self {
        Self {
            model: Model::new(metadata, &sizes, &goal),
            goal,
            sizes,
            search: Search::default(),
            stage: Stage::Survey("".into(), 0),
            plan: Plan::default(),
            leaders: Vec::new(),
            last_moves: VecDeque::new(),
        }
    }

    /// Does one slice of work, and returns the plan if that was the last. Topics may change between
    /// slices, as each move is checked when it starts. After a change of nodes, plan again.
    pub fn advance(&mut self, metadata: &Metadata) -> Option<Plan> {
        self.search.work = 0;
        while self.search.work < SLICE_WORK {
            self.stage = match std::mem::replace(&mut self.stage, Stage::Output) {
                Stage::Survey(topic, first) => self.survey(metadata, &topic, first),
                Stage::Sweep {
                    sweep,
                    after,
                    has_changed,
                } => self.visit_next(metadata, sweep, after, has_changed),
                Stage::Output if self.output_next(metadata) => Stage::Output,
                Stage::Output => return Some(std::mem::take(&mut self.plan)),
            };
        }
        None
    }

    fn survey(&mut self, metadata: &Metadata, name: &str, first: u32) -> Stage {
        for topic in metadata.topics_from(name) {
            for location in topic.partitions_from(if *topic.name == *name { first } else { 0 }) {
                if self.search.work >= SLICE_WORK {
                    return Stage::Survey(topic.name.clone(), location.partition);
                }
                self.search.work += PARTITION_WORK;
                (self.model).add(metadata, topic, location, &self.sizes, &self.goal);
            }
        }
        self.plan.nodes = self.model.node_loads();
        self.leaders = self.plan.nodes.iter().map(|it| it.leaders).collect();
        match self.goal {
            Goal::Balance { .. } if self.model.loads.has_racks() => self.begin(Sweep::Racks),
            Goal::Balance { .. } => self.next_measure(None),
            Goal::Empty | Goal::Replace(_) => self.begin(Sweep::Removal),
        }
    }

    fn begin(&mut self, sweep: Sweep) -> Stage {
        self.search.begin_sweep();
        Stage::Sweep {
            sweep,
            after: None,
            has_changed: false,
        }
    }

    fn visit_next(
        &mut self,
        metadata: &Metadata,
        sweep: Sweep,
        after: Option<Key>,
        has_changed: bool,
    ) -> Stage {
        let rest = (after.map_or(Unbounded, Excluded), Unbounded);
        let Some((key, _)) = self.model.partitions.range(rest).next() else {
            return match has_changed {
                true => self.begin(sweep),
                false => self.after(sweep),
            };
        };
        let key = *key;
        let is_changed = self.search.visit(&mut self.model, metadata, key, sweep);
        if let Sweep::Even(measure, _) = sweep
            && is_changed
        {
            self.search.work += self.model.loads.len();
            self.model.loads.mark_outliers();
            if !self.model.loads.is_uneven(measure, 1.0) {
                return self.next_measure(Some(measure));
            }
        }
        Stage::Sweep {
            sweep,
            after: Some(key),
            has_changed: has_changed || is_changed,
        }
    }

    /// Returns the stage after a sweep that has changed nothing.
    fn after(&mut self, sweep: Sweep) -> Stage {
        let (measure, pass) = match sweep {
            Sweep::Removal => return Stage::Output,
            Sweep::Racks => return self.next_measure(None),
            Sweep::Even(measure, pass) => (measure, pass),
        };
        let may_pair =
            self.model.partitions.len() <= PAIRED_PARTITIONS_MAX && measure != Measure::Replicas;
        match pass {
            Pass::Preferred => self.begin(Sweep::Even(measure, Pass::Moderate)),
            Pass::Moderate => self.begin(Sweep::Even(measure, Pass::Any)),
            Pass::Any if may_pair => self.begin(Sweep::Even(measure, Pass::Pairs)),
            Pass::Any | Pass::Pairs => self.next_measure(Some(measure)),
        }
    }

    /// Begins with the next measure by which a node is more than 10 % from its share.
    fn next_measure(&mut self, done: Option<Measure>) -> Stage {
        self.model.loads.mark_outliers();
        let mut measures = [Measure::Bytes, Measure::Replicas, Measure::Leaders].into_iter();
        match measures.find(|it| Some(*it) > done && self.model.loads.is_uneven(*it, 2.0)) {
            Some(measure) => self.begin(Sweep::Even(measure, Pass::Preferred)),
            None => Stage::Output,
        }
    }

    /// Takes a partition out of the model, and adds its move. Returns false if none is left.
    fn output_next(&mut self, metadata: &Metadata) -> bool {
        let Some((_, it)) = self.model.partitions.pop_first() else {
            self.plan.moves.append(&mut self.last_moves);
            return false;
        };
        let is_dead = |host: &usize| self.goal.dead_node() == Some(self.model.nodes[*host]);
        let set = it.location.set.and_then(|set| metadata.set(set));
        let stays = |node| {
            metadata
                .why_replica_stays(node, set.map(Arc::as_ref))
                .is_some()
        };
        let stays = it.before.iter().any(is_dead) && self.goal.dead_node().is_some_and(stays);
        self.plan.is_incomplete |= !stays && it.list.iter().any(is_dead);
        let Some(reason) = it.reason.filter(|_| !stays && it.list != it.before) else {
            self.search.work += PARTITION_WORK / 4;
            return true;
        };
        self.search.work += PARTITION_WORK;
        let planned = PlannedMove {
            topic: it.topic,
            id: it.id,
            partition: it.location.partition,
            from: self.model.nodes_of(&it.before),
            to: self.model.nodes_of(&it.list),
            bytes: it.bytes,
            reason,
        };
        self.enqueue(planned, it.before[0], it.list[0]);
        true
    }

    /// Adds a move, in which the host `to` takes over the leadership from the host `from`. If that
    /// host leads enough partitions already, the move waits until others have relieved it.
    fn enqueue(&mut self, planned: PlannedMove, from: usize, to: usize) {
        let leaders_max = self.model.loads.load(to, Measure::Leaders) as u64;
        let overloads = from != to && self.leaders[to] >= leaders_max;
        self.leaders[to] += u64::from(from != to);
        match (overloads, planned.is_copy()) {
            (false, false) => self.plan.moves.push_front(planned),
            (false, true) => self.plan.moves.push_back(planned),
            (true, true) => self.last_moves.push_front(planned),
            (true, false) => self.last_moves.push_back(planned),
        }
    }
}
