//! The metadata: a deterministic state machine.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use super::change::{Change, ChangeKind, TopicChange};
use super::command::BrokerScope;
use super::config_memory::excess_bytes;
use super::history::History;
use super::lineage;
use super::members::{Members, Membership, NodeState, Registration};
use super::metadata_version::MetadataVersion;
use super::name::collision_key;
use super::replicas::{ReplicaSet, SetId};
use super::tiers::Tiers;
use super::topic::{PartitionLocation, Topic};
use thalweg_access::AccessState;
use thalweg_base::{NodeId, ShardId, WallMs};
use thalweg_journal::StreamId;
use thalweg_log::{LeaderEpoch, Overrides, TierId, TopicConfig};

/// The times of 4 elections are kept, at least 5 minutes apart: together they cover the last
/// quarter of an hour, however often a process restarts.
const ELECTIONS_APART_MS: i64 = 5 * 60 * 1_000;
const ELECTIONS_KEPT: usize = 4;

/// The cluster metadata image. Every shard has a copy, which `Change`s keep up to date. The copies
/// share their topics, so a clone is cheap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Metadata {
    pub(super) version: u64,
    pub(super) cluster_id: Arc<str>,
    pub(super) nodes: BTreeMap<NodeId, Arc<[ShardId]>>,
    /// The first node that registered. It hosts all partitions without a replica set.
    pub(super) founder: Option<NodeId>,
    /// The leader epoch of all partitions without a replica set.
    pub(super) leader_epoch: LeaderEpoch,
    /// The highest leader epoch assigned so far, including those of replica sets.
    pub(super) highest_epoch: LeaderEpoch,
    pub(super) members: Members,
    pub(super) next_set: u32,
    /// The start times of some recent leader epochs, by the retention clock.
    pub(super) elections: Vec<(LeaderEpoch, WallMs)>,
    pub(super) topics: BTreeMap<Arc<str>, Arc<Topic>>,
    /// The keys are integers, which compare faster than the bytes of a `Uuid`.
    names_by_id: BTreeMap<u128, Arc<str>>,
    /// Topic names that contain a period or an underscore, keyed by their form in metric names.
    collisions: BTreeMap<String, Arc<str>>,
    /// Partitions per shard.
    loads: BTreeMap<ShardId, u32>,
    /// Partitions per replica set.
    set_loads: BTreeMap<SetId, u32>,
    partitions: u32,
    /// Dynamic broker configs. No entry is empty.
    pub(super) broker_configs: BTreeMap<BrokerScope, Arc<Overrides>>,
    /// Config overrides by group id. No entry is empty.
    pub(super) group_configs: BTreeMap<Arc<str>, Arc<Overrides>>,
    /// The part of `config_bytes` that is kept as a running total.
    pub(super) topic_and_group_config_bytes: u64,
    /// The next journal stream id. Ids are never reused.
    pub(super) next_stream: u64,
    pub(super) next_producer_id: i64,
    pub(super) retention_clock: Option<WallMs>,
    pub(super) access: AccessState,
    /// The number of changes that have moved partitions to another shard of a single node.
    pub(super) shard_switches: u32,
    pub(super) history: History,
    pub(super) tiers: Tiers,
    /// The name of the topic that has each tier id.
    pub(super) tiered_topics: BTreeMap<TierId, Arc<str>>,
}

impl Default for Metadata {
    fn default() -> Self {
        Self {
            version: 0,
            cluster_id: "".into(),
            nodes: BTreeMap::new(),
            founder: None,
            leader_epoch: LeaderEpoch(0),
            highest_epoch: LeaderEpoch(0),
            members: Members::default(),
            next_set: 0,
            elections: Vec::new(),
            topics: BTreeMap::new(),
            names_by_id: BTreeMap::new(),
            collisions: BTreeMap::new(),
            loads: BTreeMap::new(),
            set_loads: BTreeMap::new(),
            partitions: 0,
            broker_configs: BTreeMap::new(),
            group_configs: BTreeMap::new(),
            topic_and_group_config_bytes: 0,
            next_stream: StreamId::FIRST_FREE,
            next_producer_id: 0,
            retention_clock: None,
            access: AccessState::default(),
            shard_switches: 0,
            history: History::default(),
            tiers: Tiers::default(),
            tiered_topics: BTreeMap::new(),
        }
    }
}

impl Metadata {
    /// Applies a change. Changes must arrive in version order, without gaps.
    pub fn apply_change(&mut self, change: &Change) {
        let due = self.version + 1;
        assert_eq!(change.version, due, "a change is missing or repeated");
        self.version = due;
        match &change.kind {
            ChangeKind::ClusterNamed { cluster_id } => {
                self.cluster_id = cluster_id.clone();
                self.history.begin_epoch(due, cluster_id, 0);
            }
            ChangeKind::NodeRegistered { node, shards } => {
                self.founder.get_or_insert(*node);
                self.nodes.insert(*node, shards.clone());
            }
            ChangeKind::Membership(membership) => self.apply_membership(membership),
            ChangeKind::Roster(change) => {
                self.apply_sets(&change.sets);
                self.apply_roster(&change.roster);
                self.members.predates_balancer = self.has_older_node();
            }
            ChangeKind::LeadersElected { epoch } => self.apply_election(*epoch),
            ChangeKind::Topic { topic, what } => self.apply_topic(topic, *what),
            ChangeKind::Moved { topic, sets } => {
                let is_local = sets.is_empty() || self.nodes.len() == 1;
                let is_switch = is_local && self.removes_replica(&change.kind);
                self.shard_switches += u32::from(is_switch);
                self.apply_sets(sets);
                self.apply_topic(topic, TopicChange::Configured);
            }
            ChangeKind::BrokerConfig { scope, configs } => {
                if configs.is_empty() {
                    self.broker_configs.remove(scope);
                } else {
                    self.broker_configs.insert(*scope, configs.clone());
                }
            }
            ChangeKind::GroupConfig { group, configs } => self.set_group_configs(group, configs),
            ChangeKind::ProducerIds { first, count } => {
                self.next_producer_id = first.saturating_add(i64::from(*count));
            }
            ChangeKind::RetentionClock { at } => self.retention_clock = Some(*at),
            ChangeKind::Access(change) => self.access.apply(change),
            ChangeKind::DiskCutoff { .. } => {}
            ChangeKind::Tier(command) => self.apply_tier(command),
            ChangeKind::ControllerEpoch { term } => {
                self.history.begin_epoch(due, &self.cluster_id, *term);
            }
            ChangeKind::QuorumMoved => self.history = History::default(),
        }
    }

    pub(super) fn apply_membership(&mut self, membership: &Membership) {
        self.note_lost_journals(membership);
        self.apply_condition(membership);
        self.apply_safeguards(membership);
        if let Some((node, facts)) = &membership.node {
            self.members.predates_balancer |= !facts.supports(MetadataVersion::Elastic);
            let facts = Arc::new(facts.clone());
            self.members.facts.insert(*node, facts);
            match membership.gone_at {
                Some(at) => self.members.fenced_at.insert(*node, at),
                None => self.members.fenced_at.remove(node),
            };
        }
        self.members.lost.extend(&membership.lost);
        for mark in &membership.flushed {
            self.members.flushed.insert((mark.node, mark.shard), *mark);
        }
        self.apply_sets(&membership.sets);
    }

    fn apply_sets(&mut self, sets: &[ReplicaSet]) {
        for set in sets {
            self.highest_epoch = self.highest_epoch.max(set.epoch);
            self.next_set = self.next_set.max(set.id.0 + 1);
            if set.is_tombstone() {
                self.members.sets.remove(&set.id)
            } else {
                self.members.sets.insert(set.id, Arc::new(set.clone()))
            };
        }
    }

    fn apply_election(&mut self, epoch: LeaderEpoch) {
        self.leader_epoch = epoch;
        self.highest_epoch = self.highest_epoch.max(epoch);
        let Some(now) = self.retention_clock else {
            return;
        };
        let is_soon = |(_, last): &(LeaderEpoch, WallMs)| {
            (0..ELECTIONS_APART_MS).contains(&now.0.saturating_sub(last.0))
        };
        if !self.elections.last().is_some_and(is_soon) {
            self.elections.push((epoch, now));
            let excess = self.elections.len().saturating_sub(ELECTIONS_KEPT);
            self.elections.drain(..excess);
        }
    }

    fn apply_topic(&mut self, topic: &Arc<Topic>, what: TopicChange) {
        let before = self.topics.remove(&topic.name);
        let after = (what != TopicChange::Deleted).then_some(&**topic);
        self.apply_tier_id(before.as_deref(), after);
        // Counting the new partitions first keeps the entries that both versions of the topic use.
        if after.is_some() {
            self.count(topic, before.as_deref(), true);
            self.topic_and_group_config_bytes += excess_bytes(&topic.overrides);
        }
        if let Some(before) = before {
            self.count(&before, after, false);
            self.topic_and_group_config_bytes -= excess_bytes(&before.overrides);
        }
        self.next_stream = self.next_stream.max(topic.streams_end());
        if what == TopicChange::Deleted {
            self.names_by_id.remove(&topic.id.as_u128());
            if let Some(key) = collision_key(&topic.name) {
                self.collisions.remove(&key);
            }
            return;
        }
        if what == TopicChange::Replicated {
            self.reset_isr_to_leader(topic);
        }
        self.topics.insert(topic.name.clone(), topic.clone());
        self.names_by_id
            .insert(topic.id.as_u128(), topic.name.clone());
        if let Some(key) = collision_key(&topic.name) {
            self.collisions.insert(key, topic.name.clone());
        }
    }

    /// Restores a topic from a snapshot.
    pub(super) fn restore_topic(&mut self, topic: Arc<Topic>) {
        self.apply_topic(&topic, TopicChange::Created);
    }

    /// Adds or subtracts the partitions of `topic`, except the runs that its `other` version has
    /// too. A step of a scattered reassignment changes only a few of many runs.
    fn count(&mut self, topic: &Topic, other: Option<&Topic>, added: bool) {
        let change = if added {
            u32::saturating_add
        } else {
            u32::saturating_sub
        };
        let runs = topic.runs.iter();
        for run in runs.filter(|run| !other.is_some_and(|it| it.has_run(run))) {
            self.partitions = change(self.partitions, run.count);
            for (shard, count) in run.counts() {
                update_count(&mut self.loads, shard, |load| change(load, count));
            }
            for (set, count) in run.set_counts() {
                update_count(&mut self.set_loads, set, |load| change(load, count));
            }
        }
    }

    /// Returns the number of applied changes, like KRaft's metadata offset. Usable as a cache key.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the users, ACLs and client quotas.
    pub fn access(&self) -> &AccessState {
        &self.access
    }

    /// Returns the cluster id, which is empty before the first start.
    pub fn cluster_id(&self) -> &str {
        lineage::cluster_id_in(&self.cluster_id)
    }

    /// Returns the name by which nodes recognise their cluster: see `lineage::with_incarnation`.
    pub fn cluster_name(&self) -> &str {
        &self.cluster_id
    }

    #[inline]
    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(name)
    }

    #[inline]
    pub fn topic_by_id(&self, id: Uuid) -> Option<&Arc<Topic>> {
        self.topic(self.names_by_id.get(&id.as_u128())?)
    }

    /// Returns another topic whose name collides with `name` in metric names, if there is one.
    pub fn collision(&self, name: &str) -> Option<&str> {
        let other = self.collisions.get(&collision_key(name)?)?;
        (**other != *name).then_some(other)
    }

    /// Returns all topics in name order.
    pub fn topics(&self) -> impl ExactSizeIterator<Item = &Arc<Topic>> + '_ {
        self.topics.values()
    }

    /// Returns the topics from `name` on, in name order, to resume a paginated listing.
    pub fn topics_from(&self, name: &str) -> impl Iterator<Item = &Arc<Topic>> + '_ {
        let from = (std::ops::Bound::Included(name), std::ops::Bound::Unbounded);
        self.topics.range::<str, _>(from).map(|(_, topic)| topic)
    }

    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// Returns the total partition count of all topics.
    pub fn partition_count(&self) -> u32 {
        self.partitions
    }

    #[inline]
    pub fn partition(&self, topic: &str, partition: u32) -> Option<PartitionLocation> {
        self.topic(topic)?.partition(partition)
    }

    #[inline]
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = (NodeId, &[ShardId])> + '_ {
        self.nodes.iter().map(|(node, shards)| (*node, &**shards))
    }

    /// Returns the registration of a cluster node.
    pub fn member(&self, node: NodeId) -> Option<&Arc<Registration>> {
        self.members.facts.get(&node)
    }

    /// Returns the registrations of all cluster nodes, also of those that are fenced.
    pub fn registrations(&self) -> impl Iterator<Item = &Arc<Registration>> {
        self.members.facts.values()
    }

    /// Returns true if the node is registered, and neither fenced nor shutting down.
    pub fn is_live(&self, node: NodeId) -> bool {
        self.member(node)
            .is_some_and(|member| member.state == NodeState::Live)
    }

    /// Returns true if the node is in controlled shutdown.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.member(node)
            .is_some_and(|member| member.state == NodeState::Leaving)
    }

    /// Returns when a fenced node was fenced, by the controller's clock, if that was recorded.
    pub fn fenced_since(&self, node: NodeId) -> Option<WallMs> {
        self.members.fenced_at.get(&node).copied()
    }

    #[inline]
    pub fn set(&self, id: SetId) -> Option<&Arc<ReplicaSet>> {
        self.members.sets.get(&id)
    }

    /// Returns all replica sets, including those without partitions.
    pub fn sets(&self) -> impl Iterator<Item = &Arc<ReplicaSet>> + '_ {
        self.members.sets.values()
    }

    /// Returns the replica sets that have partitions. Most sets are only prepared for later topics.
    pub fn sets_with_partitions(&self) -> impl Iterator<Item = &Arc<ReplicaSet>> + '_ {
        self.set_loads
            .keys()
            .filter_map(|id| self.members.sets.get(id))
    }

    /// Returns the first registered node, which hosts all partitions without a replica set.
    pub fn founder(&self) -> Option<NodeId> {
        self.founder
    }

    /// Returns true if `node` has a replica of the partition.
    #[inline]
    pub fn holds(&self, node: NodeId, location: PartitionLocation) -> bool {
        match location.set {
            None => self.founder == Some(node),
            Some(set) => self.set(set).is_some_and(|set| set.nodes.contains(&node)),
        }
    }

    /// Returns the partition's leader and leader epoch.
    #[inline]
    pub fn leader_of(&self, location: PartitionLocation) -> Option<(NodeId, LeaderEpoch)> {
        match location.set {
            None if self.is_lost(location) => None,
            None => self.founder.map(|node| (node, self.leader_epoch)),
            Some(set) => {
                let set = self.set(set)?;
                Some((set.leader?, set.epoch))
            }
        }
    }

    /// Returns the number of partitions in a replica set.
    pub fn set_load(&self, set: SetId) -> u32 {
        self.set_loads.get(&set).copied().unwrap_or(0)
    }

    /// Returns the leader epoch of all partitions without a replica set. One node leads them all,
    /// so they share one epoch, and a restart costs one log entry even with 140,000 partitions.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// Returns the number of partitions on a shard.
    pub fn load(&self, shard: ShardId) -> u32 {
        self.loads.get(&shard).copied().unwrap_or(0)
    }

    /// Returns the dynamic configs of a broker, or the cluster-wide defaults.
    pub fn broker_overrides(&self, scope: BrokerScope) -> &Overrides {
        static NOTHING: Overrides = Overrides::new();
        self.broker_configs.get(&scope).map_or(&NOTHING, |set| set)
    }

    /// Returns the config overrides of a group.
    pub fn group_overrides(&self, group: &str) -> &Overrides {
        static NOTHING: Overrides = Overrides::new();
        self.group_configs.get(group).map_or(&NOTHING, |set| set)
    }

    /// Returns all groups that have config overrides, with those overrides.
    pub fn configured_groups(&self) -> impl Iterator<Item = (&Arc<str>, &Overrides)> {
        let all = self.group_configs.iter();
        all.map(|(group, configs)| (group, &**configs))
    }

    /// Returns a leader epoch, if one is known, that started at least `for_ms` (capped at 15
    /// minutes) before `now` on the retention clock. Records of earlier epochs are at least that
    /// old. This does not apply to partitions in a replica set, which have their own epochs.
    pub fn old_epoch(&self, now: WallMs, for_ms: i64) -> Option<LeaderEpoch> {
        let known_ms = ELECTIONS_APART_MS * (ELECTIONS_KEPT as i64 - 1);
        let latest = now.0.saturating_sub(for_ms.min(known_ms));
        let mut elections = self.elections.iter().rev();
        let last = elections.find(|(_, began)| began.0 <= latest);
        last.map(|(epoch, _)| *epoch)
    }

    /// Returns the last persisted value of the retention clock.
    pub fn retention_clock(&self) -> Option<WallMs> {
        self.retention_clock
    }

    /// Returns the stream id for the next new partition. No id from it on was ever assigned.
    pub fn next_stream(&self) -> StreamId {
        StreamId(self.next_stream)
    }

    /// Plants a bug: stream ids starting at `from` are assigned again.
    #[cfg(any(test, feature = "testing"))]
    pub fn reuse_streams(&mut self, from: StreamId) {
        self.next_stream = from.0;
    }

    /// Returns a node's partitions on one shard, as input for `log::Partitions::reconcile`.
    /// `config` returns a topic's effective config: its overrides on top of the broker's defaults.
    pub fn partitions_of<'a>(
        &'a self,
        (node, shard): (NodeId, ShardId),
        config: impl Fn(&Topic) -> Arc<TopicConfig> + 'a,
    ) -> impl Iterator<Item = (StreamId, LeaderEpoch, Arc<TopicConfig>)> + 'a {
        let is_alone = self.nodes.len() < 2;
        self.topics.values().flat_map(move |topic| {
            let here = topic.partitions().filter(move |location| {
                let is_held = is_alone && location.set.is_none() || self.holds(node, *location);
                location.shard == shard && is_held
            });
            let config = config(topic);
            here.map(move |location| {
                let leader = self.leader_of(location);
                let epoch = leader.map_or(self.leader_epoch, |(_, epoch)| epoch);
                (location.stream, epoch, config.clone())
            })
        })
    }
}

/// Changes a count, and drops it at zero, so that copies compare equal regardless of their history.
fn update_count<K: Ord + Copy>(counts: &mut BTreeMap<K, u32>, key: K, change: impl Fn(u32) -> u32) {
    let count = counts.entry(key).or_default();
    *count = change(*count);
    if *count == 0 {
        counts.remove(&key);
    }
}
