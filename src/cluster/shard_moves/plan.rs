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
use crate::topic::Topic;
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

/// A topic's replicas on the shards of one node.
struct Spread<'a> {
    topic: &'a Topic,
    counts: Vec<u32>,
    /// `counts` for each preferred leader, so that leaders are spread too.
    by_leader: BTreeMap<NodeId, Vec<u32>>,
    /// The partitions that may move now, by preferred leader, shard and replica set.
    groups: BTreeMap<(NodeId, usize, Option<SetId>), Vec<u32>>,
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
    is_blocked: bool,
}

impl Metadata {
    /// Returns the next move between a node's shards. Internal topics stay.
    pub fn plan_shard_move(&self, node: NodeId, limits: &ShardPlanLimits<'_>) -> ShardPlan {
        let is_online = |it: &usize| !self.is_storage_offline(node, ShardId(*it as u16));
        let mut planner = Planner {
            metadata: self,
            node,
            limits,
            online: (0..self.shard_count(node)).filter(is_online).collect(),
            best: None,
            is_blocked: false,
        };
        let topics = self.topics().filter(|it| {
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
        match planner.best {
            Some(best) => ShardPlan::Move(best.what, best.relocation),
            None if planner.is_blocked => ShardPlan::Blocked,
            None => ShardPlan::Even,
        }
    }
}

impl Planner<'_> {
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
            let may_move = set.is_none_or(|set| set.has_full_isr())
                && metadata.is_settled(node, location)
                && !(self.limits.is_deferred)(location.stream);
            let group = spread.groups.entry((leader, shard, location.set));
            (group.or_default()).extend(may_move.then_some(location.partition));
        }
        spread
    }

    /// Considers the moves that spread a topic over the number of shards that it sets.
    fn consider_width(&mut self, spread: &Spread<'_>) {
        let Some(width) = spread.topic.config.shard_count else {
            return;
        };
        let counts = &spread.counts;
        let sets = spread.groups.keys().map(|(_, _, set)| *set);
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
        for (group, partitions) in &spread.groups {
            let (from, is_kept) = (group.1, targets.contains(&group.1));
            for to in targets.iter().copied() {
                let difference = counts[from].saturating_sub(counts[to]);
                let is_direct = self.shards_on_equal_nodes(group.2).any(|it| it == to);
                let tolerance = if is_direct { 1 } else { tolerance };
                let (gain, count_max) = match is_kept {
                    true if difference <= tolerance => continue,
                    true => (difference, difference / 2),
                    false => (u32::MAX - counts[to], u32::MAX),
                };
                let step = (to, gain, count_max, targets.len());
                self.consider(spread, (*group, partitions), step, None);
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
        for (group, partitions) in (spread.groups.iter()).filter(|it| it.0.1 == relocation.from) {
            let step = (relocation.to, u32::MAX, u32::MAX, 1);
            self.consider(spread, (*group, partitions), step, Some(relocation));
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
            for (group, partitions) in &spread.groups {
                let (from, alike) = (group.1, &spread.by_leader[&group.0]);
                let emptiest = |is_used: bool| {
                    let shards = self
                        .online
                        .iter()
                        .filter(|to| is_used == (counts[**to] > 0));
                    (shards.copied()).min_by_key(|to| (totals[*to], counts[*to], alike[*to]))
                };
                let direct = self.shards_on_equal_nodes(group.2);
                let targets = direct.chain([true, false].into_iter().filter_map(emptiest));
                for to in Vec::from_iter(targets.filter(|to| self.online.contains(to))) {
                    let difference = totals[from].saturating_sub(totals[to]);
                    let group = (*group, partitions);
                    if difference <= tolerance {
                        continue;
                    }
                    if counts[to] > 0 || used < wanted {
                        let step = (to, difference, difference / 2, shards.min(used.max(wanted)));
                        self.consider(spread, group, step, None);
                    } else if counts[from] < difference {
                        let topic = topic.id;
                        let relocation = Some(Relocation { topic, from, to });
                        self.consider(spread, group, (to, difference, u32::MAX, 1), relocation);
                    }
                }
            }
        }
    }

    /// Keeps the move of a group's partitions to `to`, if it is the best so far. It takes at most
    /// `count_max`, and only its leader's share of `width` shards unless other nodes have moved.
    fn consider(
        &mut self,
        spread: &Spread<'_>,
        ((leader, from, set), partitions): ((NodeId, usize, Option<SetId>), &Vec<u32>),
        (to, gain, count_max, width): (usize, u32, u32, usize),
        relocation: Option<Relocation>,
    ) {
        self.is_blocked |= partitions.is_empty();
        let alike = &spread.by_leader[&leader];
        let is_direct = self.shards_on_equal_nodes(set).any(|it| it == to);
        let surplus = |counts: &[u32]| i64::from(counts[from]) - i64::from(counts[to]);
        let rank = (is_direct, gain, surplus(&spread.counts), surplus(alike));
        if partitions.is_empty() || self.best.as_ref().is_some_and(|it| it.rank >= rank) {
            return;
        }
        let share = mean_of(alike, width).saturating_sub(alike[to]).max(1);
        let count = count_max.min(if is_direct { u32::MAX } else { share });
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
            relocation,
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
