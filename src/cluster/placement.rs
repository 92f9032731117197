//! Replica placement: creates replica sets, and assigns new partitions to them.
//!
//! `layout` computes the sets for a replication factor.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::change::ChangeKind;
use super::command::{Command, Placement};
use super::decide::Refusal;
use super::layout::{Host, layout, rounds};
use super::members::{Replicas, change_of_sets};
use super::metadata::Metadata;
use super::mixed_shards::NodeShard;
use super::replicas::{ReplicaSet, SetId, SetKind};
use super::weighted_layout::weighted_layout;
use super::width::Width;
use thalweg_base::{NodeId, ShardId};

/// The replicas of a set, the preferred leader first.
type Assignment = Vec<NodeShard>;

/// The refusal of new partitions whose replica sets have to be created first.
pub(super) const SETS_MISSING: Refusal = Refusal::UnknownShard { shard: None };

impl Metadata {
    /// Returns the command that creates the replica sets for `command`, if any are missing.
    pub fn missing_sets(&self, command: &Command) -> Option<Command> {
        let (Command::CreateTopic { placement, .. } | Command::CreatePartitions { placement, .. }) =
            command
        else {
            return None;
        };
        let Placement::Replicated { replicas, kind } = placement.clone() else {
            return None;
        };
        let sets = if self.creates_relaxed(command) {
            Command::PrepareRelaxedSets { replicas, kind }
        } else {
            Command::PrepareSets { replicas, kind }
        };
        self.decide(&sets).is_ok().then_some(sets)
    }

    /// Creates the sets that a topic needs and that do not exist yet.
    pub(super) fn prepare(
        &self,
        replicas: &Replicas,
        kind: &SetKind,
        is_relaxed: bool,
    ) -> Result<ChangeKind, Refusal> {
        let wanted = match replicas {
            Replicas::Factor(factor) => self.current_layout(*factor)?,
            Replicas::Listed(lists) => self.listed(lists)?,
        };
        // A replication factor has other sets to choose from while one waits for its election.
        let is_open = |set: &ReplicaSet| match replicas {
            Replicas::Factor(_) => !set.is_lost(),
            Replicas::Listed(_) => set.leader.is_some(),
        };
        let mut existing = BTreeMap::<Assignment, bool>::new();
        for set in self.sets_of_kind(kind, is_relaxed) {
            *existing.entry(assignment_of(set)).or_default() |= is_open(set);
        }
        let epoch = self.next_epoch();
        let mut sets: Vec<ReplicaSet> = Vec::new();
        for replicas in &wanted {
            let can_lead = replicas.iter().any(|it| self.is_live(it.node));
            let found = existing.insert(replicas.clone(), true);
            if found.is_some_and(|is_open| is_open || !can_lead) {
                continue;
            }
            let id = SetId(self.next_set + sets.len() as u32);
            let nodes: Vec<NodeId> = replicas.iter().map(|it| it.node).collect();
            let mut set = ReplicaSet::new(id, ShardId::ZERO, nodes.clone(), kind.clone(), epoch);
            set.set_shards(replicas);
            set.is_relaxed = is_relaxed;
            let absent = nodes.iter().filter(|node| !self.is_live(**node));
            absent.for_each(|node| set.remove_from_isr_and_elr(*node));
            if set.leader.is_none() {
                set.elect(epoch, |node| self.is_live(node));
            }
            sets.push(set);
        }
        change_of_sets(sets)
    }

    /// Returns the sets without partitions, except those in the full layout for one of the
    /// replication factors and kinds in `usual`.
    pub fn unused_sets(&self, usual: &[(u16, SetKind)]) -> BTreeSet<SetId> {
        let nodes = self.hosts();
        let unused = self.sets().filter(|set| self.set_load(set.id) == 0);
        let mut unused: BTreeSet<SetId> = unused.map(|set| set.id).collect();
        for (factor, kind) in usual {
            let mut layout = BTreeSet::from_iter(self.layout(&nodes, usize::from(*factor)));
            let mut sets: Vec<&Arc<ReplicaSet>> = self.sets_of_kind(kind, false).collect();
            // Of several sets with one assignment, a set in use makes the others needless, unless
            // it is lost.
            sets.sort_by_key(|set| (set.is_lost(), self.set_load(set.id) == 0));
            for set in sets {
                if layout.remove(&assignment_of(set)) {
                    unused.remove(&set.id);
                }
            }
        }
        unused
    }

    /// Deletes those of these sets that have no partitions.
    pub(super) fn delete_sets(&self, ids: &[SetId]) -> Result<ChangeKind, Refusal> {
        let unused = BTreeSet::from_iter(ids.iter().filter(|id| self.set_load(**id) == 0));
        let sets = unused.into_iter().filter_map(|id| self.set(*id));
        change_of_sets(sets.map(|set| set.tombstone()).collect())
    }

    /// Returns the id of the next new set. A lower id without a set belongs to a deleted set.
    pub fn next_set(&self) -> SetId {
        SetId(self.next_set)
    }

    /// Chooses the replica sets to which `count` new partitions are assigned round-robin.
    pub(super) fn sets_for(
        &self,
        count: u32,
        replicas: &Replicas,
        width: &Width,
        kind: &SetKind,
        is_relaxed: bool,
    ) -> Result<Vec<Arc<ReplicaSet>>, Refusal> {
        let mut led = BTreeMap::<(NodeId, ShardId), u32>::new();
        for set in self.sets() {
            *led.entry((set.nodes[0], set.shard)).or_default() += self.set_load(set.id);
        }
        let led = |set: &ReplicaSet| led[&(set.nodes[0], set.shard)];
        let sets = self.sets_of_kind(kind, is_relaxed);
        let is_usable = self.usable_shards();
        let sets = sets.filter(|set| set.replicas().all(&is_usable));
        let sets: Vec<&Arc<ReplicaSet>> = sets.collect();
        let chosen: Option<Vec<Arc<ReplicaSet>>> = match replicas {
            Replicas::Factor(factor) => {
                let turns = self.turns(self.usable(sets, *factor), width, led);
                Some(turns.into_iter().take(count as usize).cloned().collect())
            }
            Replicas::Listed(lists) => {
                let mut taken = BTreeMap::<SetId, u32>::new();
                let mut by_load = sets.clone();
                by_load.sort_by_key(|set| (self.load(set.shard), set.shard));
                let is_within = self.within_width(&by_load, width);
                let choose = |nodes: &Vec<NodeId>| {
                    let fit = sets
                        .iter()
                        .filter(|it| it.nodes == *nodes && it.leader.is_some());
                    let best = fit.min_by_key(|set| {
                        (!is_within(set), taken.get(&set.id).copied(), led(set))
                    })?;
                    *taken.entry(best.id).or_default() += 1;
                    Some(Arc::clone(best))
                };
                lists.iter().map(choose).collect()
            }
        };
        let chosen = chosen.filter(|chosen| !chosen.is_empty());
        chosen.ok_or_else(|| match self.prepare(replicas, kind, is_relaxed) {
            Err(refusal @ (Refusal::TooFewNodes { .. } | Refusal::InvalidReplicas { .. })) => {
                refusal
            }
            Err(Refusal::Unchanged) if matches!(replicas, Replicas::Factor(_)) => {
                let why = "no node can lead new partitions now: see `thalweg cluster status`";
                Refusal::NotPossible { why: why.into() }
            }
            _ => SETS_MISSING,
        })
    }

    /// Orders the usable `sets` for the partitions of a topic, without those beyond its width and
    /// those with only demoted nodes. `led` counts the partitions of a set's preferred leader.
    fn turns<'a>(
        &self,
        mut sets: Vec<&'a Arc<ReplicaSet>>,
        width: &Width,
        led: impl Fn(&ReplicaSet) -> u32,
    ) -> Vec<&'a Arc<ReplicaSet>> {
        let avoids_demoted =
            |set: &&Arc<ReplicaSet>| set.nodes.iter().any(|it| !self.is_demoted(*it));
        if sets.iter().any(avoids_demoted) {
            sets.retain(avoids_demoted);
        }
        let turns = self.round_robin(sets.clone(), &led);
        let is_within = self.within_width(&turns, width);
        if turns.iter().all(|it| is_within(it)) {
            return turns;
        }
        sets.retain(|it| is_within(it));
        let mut by_node = BTreeMap::<NodeId, u32>::new();
        for set in self.sets() {
            *by_node.entry(set.nodes[0]).or_default() += self.set_load(set.id);
        }
        // On shards that are still empty, the same nodes would otherwise get every remainder.
        self.round_robin(sets, |it| (led(it), it.shard, by_node[&it.nodes[0]]))
    }

    /// Returns a test for the sets on the shards that a topic of this `width` gets: those of the
    /// first `sets`. They are the same on all nodes that have them, so that the links are direct.
    fn within_width(
        &self,
        sets: &[&Arc<ReplicaSet>],
        width: &Width,
    ) -> impl Fn(&ReplicaSet) -> bool + use<> {
        let mut seen = BTreeSet::new();
        let order = Vec::from_iter(sets.iter().map(|it| it.shard).filter(|it| seen.insert(*it)));
        let leaders = BTreeSet::from_iter(sets.iter().map(|it| (it.nodes[0], it.shard)));
        let nodes = BTreeSet::from_iter(leaders.iter().map(|it| it.0));
        let smallest = nodes
            .iter()
            .map(|it| self.shard_count(*it))
            .min()
            .unwrap_or(0);
        let chosen = BTreeMap::from_iter(nodes.iter().map(|node| {
            let led = order.iter().filter(|it| leaders.contains(&(*node, **it)));
            let scale = self.shard_count(*node) / smallest.max(1);
            let directories = self.directories_of(*node);
            (
                *node,
                width.choose(led.copied().collect(), scale, directories),
            )
        }));
        move |set| {
            chosen
                .get(&set.nodes[0])
                .is_some_and(|it| it.contains(&set.shard))
        }
    }

    /// Keeps the sets that can take partitions of this factor now, one per assignment. Sets outside
    /// the layout, such as those made while a node was away, would skew the placement. They count
    /// only if the layout is incomplete: a proposer of an older version prepares other sets.
    fn usable<'a>(&self, sets: Vec<&'a Arc<ReplicaSet>>, factor: u16) -> Vec<&'a Arc<ReplicaSet>> {
        let mut by_assignment = BTreeMap::<Assignment, Option<&Arc<ReplicaSet>>>::new();
        for set in sets {
            let first = set.nodes[0];
            let will_lead = self.is_live(first) && !self.is_storage_offline(first, set.shard);
            let is_led = set.leader.is_some_and(|node| node == first || will_lead);
            let is_open = set.nodes.iter().all(|node| self.takes_replicas(*node));
            if set.nodes.len() == usize::from(factor) && is_open {
                let best = by_assignment.entry(assignment_of(set));
                let best = best.or_default();
                if is_led && best.is_none_or(|best| best.in_sync.len() < set.in_sync.len()) {
                    *best = Some(set);
                }
            }
        }
        let mut layout = self.current_layout(factor).unwrap_or_default();
        let is_usable = self.usable_shards();
        layout.retain(|replicas| replicas.iter().copied().all(&is_usable));
        let of_layout = layout.iter().map(|it| by_assignment.get(it).copied());
        let of_layout: Option<Vec<_>> = of_layout.collect();
        let of_layout: Vec<_> = of_layout.into_iter().flatten().flatten().collect();
        if of_layout.is_empty() {
            by_assignment.into_values().flatten().collect()
        } else {
            of_layout
        }
    }

    /// Orders sets in rounds. Each round has one set of every preferred leader, beginning with the
    /// leader that has the fewest partitions, and with its emptiest set. Equally full sets keep the
    /// order of the layout, whose rounds spread the followers evenly; their ids do not.
    fn round_robin<'a, K: Ord>(
        &self,
        mut sets: Vec<&'a Arc<ReplicaSet>>,
        led: impl Fn(&ReplicaSet) -> K,
    ) -> Vec<&'a Arc<ReplicaSet>> {
        let leader = |set: &ReplicaSet| (set.shard, set.nodes[0]);
        sets.sort_by_key(|set| (led(set), leader(set), self.set_load(set.id)));
        let leaders: Vec<_> = sets.chunk_by(|a, b| leader(a) == leader(b)).collect();
        let rounds = leaders.iter().map(|sets| sets.len()).max().unwrap_or(0);
        let round = |round: usize| leaders.iter().map(move |sets| sets[round % sets.len()]);
        (0..rounds).flat_map(round).collect()
    }

    fn sets_of_kind<'a>(
        &'a self,
        kind: &'a SetKind,
        is_relaxed: bool,
    ) -> impl Iterator<Item = &'a Arc<ReplicaSet>> {
        self.sets().filter(move |set| {
            set.kind == *kind && set.is_relaxed == is_relaxed && !set.is_reassigning()
        })
    }

    /// Returns a test for the shards that may get new partitions. In older releases a leader
    /// reaches transaction and share coordinators only through the shards of its own number.
    fn usable_shards(&self) -> impl Fn(NodeShard) -> bool {
        let linked = (!self.may_mix_shards()).then(|| self.linked_shards());
        move |it| usize::from(it.shard.0) < linked.unwrap_or_else(|| self.shard_count(it.node))
    }

    /// Returns the number of shards that every broker has.
    fn linked_shards(&self) -> usize {
        let shards = self.brokers().map(|node| self.nodes[&node].len());
        shards.min().unwrap_or(0)
    }

    /// Returns the nodes that may get new replicas.
    pub(super) fn hosts(&self) -> Vec<NodeId> {
        let nodes = self.nodes.keys().copied();
        nodes.filter(|node| self.takes_replicas(*node)).collect()
    }

    /// Returns the layout over the live nodes. If they are too few it covers all nodes, and an
    /// offline node gets its replicas when it returns, as in Kafka.
    fn current_layout(&self, factor: u16) -> Result<Vec<Assignment>, Refusal> {
        let mut nodes = self.hosts();
        if factor == 0 || usize::from(factor) > nodes.len() {
            let (found, live) = (factor, nodes.len() as u16);
            return Err(Refusal::TooFewNodes { found, live });
        }
        if nodes.iter().filter(|it| self.is_live(**it)).count() >= usize::from(factor) {
            nodes.retain(|node| self.is_live(*node));
        }
        Ok(self.layout(&nodes, usize::from(factor)))
    }

    /// Computes the replica assignments over these nodes for a replication factor.
    fn layout(&self, nodes: &[NodeId], factor: usize) -> Vec<Assignment> {
        let host = |node: &NodeId| Host {
            node: *node,
            shards: self.nodes[node].len(),
            rack: self.member(*node).and_then(|it| it.rack.as_deref()),
        };
        let hosts: Vec<Host<'_>> = nodes.iter().map(host).collect();
        if !self.mixes_shards_of(nodes) {
            let all = layout(&hosts, self.linked_shards(), factor).into_iter();
            let on = |shard| move |node| NodeShard { node, shard };
            return (all.map(|(shard, nodes)| nodes.into_iter().map(on(shard)).collect()))
                .collect();
        }
        let smallest = hosts.iter().map(|host| host.shards).min().unwrap_or(0);
        weighted_layout(&hosts, rounds(hosts.len(), smallest, factor), factor)
    }

    /// Returns true if new sets among these nodes have replicas on shards with different numbers.
    pub fn mixes_shards_of(&self, nodes: &[NodeId]) -> bool {
        let differ = |pair: &[NodeId]| self.shard_count(pair[0]) != self.shard_count(pair[1]);
        nodes.windows(2).any(differ) && self.may_mix_shards()
    }

    /// Returns assignments for manual replica lists: one per shard of the largest listed node, or
    /// of the smallest while shards cannot be mixed.
    fn listed(&self, lists: &[Vec<NodeId>]) -> Result<Vec<Assignment>, Refusal> {
        let mut wanted = Vec::new();
        for nodes in lists {
            let mut seen = BTreeSet::new();
            let is_host = |node| self.nodes.contains_key(&node) && self.takes_replicas(node);
            let is_invalid = |node: &&NodeId| !is_host(**node) || !seen.insert(**node);
            if let Some(node) = nodes.iter().find(is_invalid).copied() {
                return Err(Refusal::NotAReplica { node });
            }
            // Kafka also refuses a list of fenced brokers.
            if !nodes.iter().any(|node| self.is_live(*node)) {
                let why = "no broker of a partition's assignment is running".into();
                return Err(Refusal::InvalidReplicas { why });
            }
            let counts = nodes.iter().map(|node| self.shard_count(*node));
            let count = match self.may_mix_shards() {
                true => counts.max(),
                false => counts.min(),
            };
            for index in 0..count.unwrap_or(0) {
                let replica = |node: &NodeId| NodeShard {
                    node: *node,
                    shard: ShardId((index % self.shard_count(*node).max(1)) as u16),
                };
                wanted.push(nodes.iter().map(replica).collect());
            }
        }
        Ok(wanted)
    }
}

fn assignment_of(set: &ReplicaSet) -> Assignment {
    set.replicas().collect()
}

#[cfg(test)]
mod tests;
