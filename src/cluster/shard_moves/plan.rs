//! Plans the moves between the shards of a node, one at a time.
//!
//! A topic that sets `shard.count` is spread evenly over so many shards. On a node that has got
//! more shards, the other topics then even out the shards' totals, and keep their widths. Every
//! move brings two shards closer together or empties one, so the moves end.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::ShardMove;
use crate::metadata::Metadata;
use crate::replicas::SetId;
use crate::topic::{PartitionLocation, Topic};
use crate::width::Width;
use thalweg_base::{NodeId, ShardId};
use thalweg_journal::StreamId;

/// The next step towards the wanted placement of a node's replicas on its shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardPlan {
    Even,
    /// A move is due, but none of its replicas can move now.
    Blocked,
    /// A move, and the value of `ShardPlanLimits::relocation` for the next plan.
    Move(ShardMove, Option<Relocation>),
}

/// All replicas of a topic on one shard go to a shard without any, which may take several moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Relocation {
    topic: Uuid,
    from: usize,
    to: usize,
}

/// What limits a plan.
pub struct ShardPlanLimits<'a> {
    pub is_excluded: &'a dyn Fn(&Topic) -> bool,
    /// Whether a partition counts, but must stay for now.
    pub is_deferred: &'a dyn Fn(StreamId) -> bool,
    pub partitions_max: usize,
    /// Whether topics without `shard.count` move too.
    pub evens_shards: bool,
    /// The relocation to complete first. One that a restart interrupts leaves a wider topic.
    pub relocation: Option<Relocation>,
}

/// Why a partition's replica cannot move now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The partition has no leader, or its only replica is lost.
    Offline,
    Reassigning,
    /// The replica on this node is not in the ISR.
    OutOfSync(NodeId),
    /// `ShardPlanLimits::is_deferred` holds for this stream.
    Deferred(StreamId),
}

/// Whether a topic's due moves on a node can be made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DueMoves {
    Possible,
    /// None can. This is one of the partitions that would move.
    Blocked {
        partition: u32,
        obstacle: Obstacle,
    },
}

/// What the partitions of one move have in common.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct GroupKey {
    preferred_leader: NodeId,
    shard: usize,
    set: Option<SetId>,
}

/// The partitions of a topic that have one `GroupKey`.
struct Group {
    /// Those that may move now.
    movable: Vec<u32>,
    due: DueMoves,
}

/// A move of a group's partitions that would improve the placement.
struct Step {
    to: usize,
    /// How much it helps, to compare it with others.
    gain: u32,
    partitions_max: u32,
    /// The number of shards over which each leader's partitions are to be spread.
    width: usize,
    relocation: Option<Relocation>,
}

impl Step {
    /// Returns a step that moves all partitions of its group.
    fn of_relocation(relocation: Relocation, gain: u32) -> Self {
        Self {
            to: relocation.to,
            gain,
            partitions_max: u32::MAX,
            width: 1,
            relocation: Some(relocation),
        }
    }
}

/// A topic's replicas on the shards of one node.
struct Spread<'a> {
    topic: &'a Topic,
    counts: Vec<u32>,
    /// `counts` for each preferred leader, so that leaders are spread too.
    by_leader: BTreeMap<NodeId, Vec<u32>>,
    groups: BTreeMap<GroupKey, Group>,
}

/// A possible move of some partitions of a group.
struct Candidate {
    /// Whether the other replicas are on the target shard, and then how much the move helps.
    rank: (bool, u32, i64, i64),
    what: ShardMove,
    relocation: Option<Relocation>,
}

struct Planner<'a> {
    metadata: &'a Metadata,
    node: NodeId,
    limits: &'a ShardPlanLimits<'a>,
    /// The shards that can take replicas.
    online: Vec<usize>,
    best: Option<Candidate>,
    /// The topics for which a step was considered.
    due: BTreeMap<Uuid, DueMoves>,
}

impl Metadata {
    /// Returns the next move between a node's shards. Internal topics stay.
    pub fn plan_shard_move(&self, node: NodeId, limits: &ShardPlanLimits<'_>) -> ShardPlan {
        let planner = Planner::run(self, node, limits);
        match planner.best {
            Some(best) => ShardPlan::Move(best.what, best.relocation),
            None if planner.due.is_empty() => ShardPlan::Even,
            None => ShardPlan::Blocked,
        }
    }

    /// Returns the ids of the topics among whose moves `plan_shard_move` chooses.
    pub fn due_shard_moves(
        &self,
        node: NodeId,
        limits: &ShardPlanLimits<'_>,
    ) -> BTreeMap<Uuid, DueMoves> {
        Planner::run(self, node, limits).due
    }

    /// Returns the shards of a node that can take replicas.
    pub fn online_shards(&self, node: NodeId) -> impl Iterator<Item = usize> {
        let is_online = move |it: &usize| !self.is_storage_offline(node, ShardId(*it as u16));
        (0..self.shard_count(node)).filter(is_online)
    }
}

impl<'m> Planner<'m> {
    fn run(metadata: &'m Metadata, node: NodeId, limits: &'m ShardPlanLimits<'m>) -> Self {
        let mut planner = Self {
            metadata,
            node,
            limits,
            online: metadata.online_shards(node).collect(),
            best: None,
            due: BTreeMap::new(),
        };
        let topics = metadata.topics().filter(|it| {
            (limits.evens_shards || it.config.shard_count.is_some())
                && !it.is_internal()
                && !(limits.is_excluded)(it)
        });
        let spreads = Vec::from_iter(topics.map(|it| planner.count(it)));
        for spread in &spreads {
            planner.consider_width(spread);
            planner.consider_relocation(spread);
        }
        if planner.best.is_none() && limits.evens_shards {
            planner.consider_totals(&spreads);
        }
        planner
    }

    /// Returns what keeps a replica of this node on its shard. The switch starts a leader epoch, so
    /// it also waits for the replicas of the other nodes.
    fn obstacle(&self, location: PartitionLocation) -> Option<Obstacle> {
        if let Some(set) = location.set.and_then(|set| self.metadata.set(set))
            && set.leader.is_some()
        {
            if set.is_reassigning() {
                return Some(Obstacle::Reassigning);
            }
            if let Some(node) = set.nodes.iter().find(|it| !set.is_in_sync(**it)) {
                return Some(Obstacle::OutOfSync(*node));
            }
        }
        if !self.metadata.is_settled(self.node, location) {
            return Some(Obstacle::Offline);
        }
        (self.limits.is_deferred)(location.stream).then_some(Obstacle::Deferred(location.stream))
    }

    fn count<'a>(&self, topic: &'a Topic) -> Spread<'a> {
        let (metadata, node) = (self.metadata, self.node);
        let shards = metadata.shard_count(node);
        let mut spread = Spread {
            topic,
            counts: vec![0; shards],
            by_leader: BTreeMap::new(),
            groups: BTreeMap::new(),
        };
        for location in topic.partitions().filter(|it| metadata.holds(node, *it)) {
            let set = location.set.and_then(|set| metadata.set(set));
            let leader = set.map_or(node, |set| set.nodes[0]);
            let shard = usize::from(metadata.shard_on(node, location).0);
            if shard >= shards {
                continue;
            }
            spread.counts[shard] += 1;
            spread
                .by_leader
                .entry(leader)
                .or_insert_with(|| vec![0; shards])[shard] += 1;
            let key = GroupKey {
                preferred_leader: leader,
                shard,
                set: location.set,
            };
            let partition = location.partition;
            let due = match self.obstacle(location) {
                Some(obstacle) => DueMoves::Blocked {
                    partition,
                    obstacle,
                },
                None => DueMoves::Possible,
            };
            let movable = Vec::new();
            let group = spread.groups.entry(key).or_insert(Group { movable, due });
            if due == DueMoves::Possible {
                group.movable.push(partition);
                group.due = due;
            }
        }
        spread
    }

    /// Considers the moves that spread a topic over the number of shards that it sets.
    fn consider_width(&mut self, spread: &Spread<'_>) {
        let Some(width) = spread.topic.config.shard_count else {
            return;
        };
        let counts = &spread.counts;
        let sets = spread.groups.keys().map(|key| key.set);
        let elsewhere = BTreeSet::from_iter(sets.flat_map(|it| self.shards_on_equal_nodes(it)));
        let mut targets = self.online.clone();
        // All nodes must keep the same shards, however far their moves have got.
        let turn = |it: usize| (it as u128 + spread.topic.id.as_u128() / 2) % counts.len() as u128;
        targets.sort_by_key(|it| match counts[*it] {
            0 => (
                true,
                !elsewhere.contains(it),
                self.metadata.load(ShardId(*it as u16)).into(),
            ),
            _ => (false, false, turn(*it)),
        });
        targets.truncate(width.into());
        // Placement leaves small differences, which are not worth a copy.
        let tolerance = (mean_of(counts, targets.len()) / 2).max(1);
        for key in spread.groups.keys() {
            let (from, is_kept) = (key.shard, targets.contains(&key.shard));
            for to in targets.iter().copied() {
                let difference = counts[from].saturating_sub(counts[to]);
                let is_direct = self.shards_on_equal_nodes(key.set).any(|it| it == to);
                let tolerance = if is_direct { 1 } else { tolerance };
                let (gain, partitions_max) = match is_kept {
                    true if difference <= tolerance => continue,
                    true => (difference, difference / 2),
                    false => (u32::MAX - counts[to], u32::MAX),
                };
                let step = Step {
                    to,
                    gain,
                    partitions_max,
                    width: targets.len(),
                    relocation: None,
                };
                self.consider(spread, key, step);
            }
        }
    }

    /// Considers the rest of the relocation that the last move has begun.
    fn consider_relocation(&mut self, spread: &Spread<'_>) {
        let is_due = |it: &Relocation| {
            it.topic == spread.topic.id
                && spread.topic.config.shard_count.is_none()
                && self.online.contains(&it.to)
        };
        let Some(relocation) = self.limits.relocation.filter(is_due) else {
            return;
        };
        for key in (spread.groups.keys()).filter(|key| key.shard == relocation.from) {
            self.consider(spread, key, Step::of_relocation(relocation, u32::MAX));
        }
    }

    /// Considers the moves that even out the numbers of replicas on the shards.
    fn consider_totals(&mut self, spreads: &[Spread<'_>]) {
        let shards = self.metadata.shard_count(self.node);
        let total = |shard: usize| spreads.iter().map(|it| it.counts[shard]).sum();
        let totals: Vec<u32> = (0..shards).map(total).collect();
        let tolerance = (mean_of(&totals, shards) / 20).max(1);
        for spread in (spreads.iter()).filter(|it| it.topic.config.shard_count.is_none()) {
            let (topic, counts) = (spread.topic, &spread.counts);
            let wanted = Width::of_new(&topic.name, &topic.config, topic.partition_count()).wanted;
            let used = counts.iter().filter(|it| **it > 0).count();
            for key in spread.groups.keys() {
                let (from, alike) = (key.shard, &spread.by_leader[&key.preferred_leader]);
                let emptiest = |is_used: bool| {
                    let shards = self
                        .online
                        .iter()
                        .filter(|to| is_used == (counts[**to] > 0));
                    (shards.copied()).min_by_key(|to| (totals[*to], counts[*to], alike[*to]))
                };
                let direct = self.shards_on_equal_nodes(key.set);
                let targets = direct.chain([true, false].into_iter().filter_map(emptiest));
                for to in Vec::from_iter(targets.filter(|to| self.online.contains(to))) {
                    let difference = totals[from].saturating_sub(totals[to]);
                    if difference <= tolerance {
                        continue;
                    }
                    if counts[to] > 0 || used < wanted {
                        let step = Step {
                            to,
                            gain: difference,
                            partitions_max: difference / 2,
                            width: shards.min(used.max(wanted)),
                            relocation: None,
                        };
                        self.consider(spread, key, step);
                    } else if counts[from] < difference {
                        let topic = topic.id;
                        let relocation = Relocation { topic, from, to };
                        self.consider(spread, key, Step::of_relocation(relocation, difference));
                    }
                }
            }
        }
    }

    /// Keeps a step as the next move, if it is the best so far. It takes only its leader's share of
    /// the partitions, unless other nodes have made the same move.
    fn consider(&mut self, spread: &Spread<'_>, key: &GroupKey, step: Step) {
        let Group {
            movable: partitions,
            due,
        } = &spread.groups[key];
        let due_of_topic = self.due.entry(spread.topic.id).or_insert(*due);
        if *due == DueMoves::Possible {
            *due_of_topic = *due;
        }
        let (from, to) = (key.shard, step.to);
        let alike = &spread.by_leader[&key.preferred_leader];
        let is_direct = self.shards_on_equal_nodes(key.set).any(|it| it == to);
        let surplus = |counts: &[u32]| i64::from(counts[from]) - i64::from(counts[to]);
        let rank = (
            is_direct,
            step.gain,
            surplus(&spread.counts),
            surplus(alike),
        );
        if partitions.is_empty() || self.best.as_ref().is_some_and(|it| it.rank >= rank) {
            return;
        }
        let share = mean_of(alike, step.width).saturating_sub(alike[to]).max(1);
        let count = step
            .partitions_max
            .min(if is_direct { u32::MAX } else { share });
        let count = (count as usize).min(self.limits.partitions_max);
        let what = ShardMove {
            node: self.node,
            topic: spread.topic.id,
            partitions: partitions.iter().copied().take(count).collect(),
            from: ShardId(from as u16),
            to: ShardId(to as u16),
        };
        self.best = Some(Candidate {
            rank,
            what,
            relocation: step.relocation,
        });
    }

    /// Returns the shards of a set's replicas on the nodes of this one's size. A replica on one of
    /// them has a direct link, so nodes that move one after the other make the same moves.
    fn shards_on_equal_nodes(&self, set: Option<SetId>) -> impl Iterator<Item = usize> {
        let (metadata, shards) = (self.metadata, self.metadata.shard_count(self.node));
        let replicas =
            (set.and_then(|set| metadata.set(set)).into_iter()).flat_map(|it| it.replicas());
        let equal = replicas.filter(move |it| metadata.shard_count(it.node) == shards);
        (equal.map(|it| usize::from(it.shard.0))).filter(move |shard| *shard < shards)
    }
}

/// Returns the mean of `counts` over `shards`, rounded up.
fn mean_of(counts: &[u32], shards: usize) -> u32 {
    counts.iter().sum::<u32>().div_ceil(shards.max(1) as u32)
}
