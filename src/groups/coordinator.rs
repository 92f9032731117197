//! All groups whose partition of `__consumer_offsets` is on this shard.

use std::collections::{BTreeMap, BTreeSet};

use super::claims::Claims;
use super::config::{ConsumerConfig, GroupConfig, StreamsConfig};
use super::context::{Context, Effects, OnWritten, Timers, Usage, Writes};
use super::dispatch::{creates_group, unknown_group_response};
use super::error::GroupError;
use super::group::Group;
use super::request::{Caller, GroupId, GroupRequest, GroupResponse};
use super::state::State;
use super::topics::Topics;
use thalweg_base::random::Random;
use thalweg_base::{ByName, ByteCount, Now, Ticks, WallMs, is_planted};

/// The maximum number of groups checked for expired offsets per tick.
const EXPIRY_GROUPS_PER_TICK: usize = 1_000;

/// The state of a `__consumer_offsets` partition that this coordinator leads.
#[derive(Debug, Default)]
pub(super) struct OffsetsPartition {
    /// Whether the log has been replayed, so that requests can be served.
    pub is_loaded: bool,
    /// The first error of a multi-batch write whose last batch is still in flight.
    pub failed: Option<GroupError>,
}

/// The group coordinator of one shard.
#[derive(Debug)]
pub struct Groups {
    pub(super) config: GroupConfig,
    /// Consumer group settings, with per-group overrides.
    consumers: ByName<ConsumerConfig>,
    /// Streams group settings, with per-group overrides.
    pub(super) streams: ByName<StreamsConfig>,
    pub(super) groups: BTreeMap<GroupId, Group>,
    pub(super) claims: Claims,
    pub(super) partitions: BTreeMap<u32, OffsetsPartition>,
    pub(super) timers: Timers,
    pub(super) writes: Writes,
    pub(super) usage: Usage,
    pub(super) random: Random,
    /// Topic metadata, which the shard keeps up to date.
    pub topics: Topics,
    /// Groups with pending transactional offsets, by offsets partition and producer id.
    pub(super) txn_groups: BTreeMap<(u32, i64), BTreeSet<GroupId>>,
    /// The time of the next offset expiration check.
    expiry_due: Ticks,
    /// The next group of the expiration check, or `None` if no check is in progress.
    expiry_cursor: Option<GroupId>,
    /// The number of groups that were created, modulo 2^31.
    created: u32,
    /// The memory of all groups from which no group is created.
    pub(super) new_groups_until: ByteCount,
}

/// A split borrow of the coordinator: the groups and the operation context.
pub(super) type Parts<'a> = (&'a mut BTreeMap<GroupId, Group>, Context<'a>);

impl Groups {
    /// Creates an empty coordinator. `random` generates member ids.
    pub fn new(config: GroupConfig, random: Random) -> Self {
        Self {
            config,
            consumers: ByName::new(config.consumer),
            streams: ByName::new(config.streams),
            groups: BTreeMap::new(),
            claims: Claims::default(),
            partitions: BTreeMap::new(),
            timers: Timers::default(),
            writes: Writes::default(),
            usage: Usage::default(),
            random,
            topics: Topics::default(),
            txn_groups: BTreeMap::new(),
            expiry_due: Ticks(0),
            expiry_cursor: None,
            created: 0,
            new_groups_until: ByteCount(u64::MAX),
        }
    }

    /// Replaces `GroupConfig::offsets_retention_ms`.
    pub fn set_offsets_retention(&mut self, ms: i64) {
        self.config.offsets_retention_ms = ms;
    }

    /// Sets or clears a group's config overrides. They apply from each member's next heartbeat.
    pub fn configure(
        &mut self,
        group: &GroupId,
        overrides: Option<(ConsumerConfig, StreamsConfig)>,
    ) {
        let (consumer, streams) = overrides.unzip();
        self.consumers.set(group, consumer);
        self.streams.set(group, streams);
    }

    pub(super) fn parts<'a>(&'a mut self, now: Now, out: &'a mut Effects) -> Parts<'a> {
        let context = Context {
            config: &self.config,
            consumers: &self.consumers,
            streams: &self.streams,
            now,
            out,
            timers: &mut self.timers,
            writes: &mut self.writes,
            usage: &mut self.usage,
            random: &mut self.random,
            topics: &self.topics,
        };
        (&mut self.groups, context)
    }

    /// Handles a request for a group of `partition`. The response may be deferred.
    pub fn handle(
        &mut self,
        caller: Caller,
        partition: u32,
        request: GroupRequest,
        now: Now,
        out: &mut Effects,
    ) {
        if let Err(error) = self.check(partition, &request) {
            return out.answers.push((caller, request.refused(error)));
        }
        if let GroupRequest::List { states, types } = &request {
            let visible = self.groups.values().filter(|group| group.is_visible());
            let listed = visible.filter_map(|group| group.listed(states, types));
            let response = GroupResponse::Listed(Ok(listed.collect()));
            return out.answers.push((caller, response));
        }
        let Some(id) = request.group().cloned() else {
            return;
        };
        let conflict = self.groups.get(&id).map(|group| match group.state {
            State::Dead => GroupError::NotAvailable,
            _ => GroupError::OtherKind,
        });
        let mut claims = std::mem::take(&mut self.claims);
        let (_, mut cx) = self.parts(now, out);
        let is_handled = claims.handle(caller, partition, &request, conflict, &mut cx);
        self.claims = claims;
        if is_handled {
            return;
        }
        let is_new = creates_group(&request) && !self.groups.contains_key(&id);
        if is_new {
            self.create(&id, partition, now);
        }
        let (groups, mut cx) = self.parts(now, out);
        match groups.get_mut(&id) {
            Some(group) => group.handle(caller, request, is_new, &mut cx),
            None => cx.respond(caller, unknown_group_response(request)),
        }
        self.remove_if_unused(&id);
    }

    /// Validates the request, and checks that its partition is led here and loaded.
    fn check(&self, partition: u32, request: &GroupRequest) -> Result<(), GroupError> {
        self.config.check(request)?;
        if request.group().is_none() {
            let loaded = self.partitions.values().all(|hosted| hosted.is_loaded);
            return loaded.then_some(()).ok_or(GroupError::Loading);
        }
        match self.partitions.get(&partition) {
            None => Err(GroupError::NotCoordinator),
            _ if is_planted("coordinator answers before it has loaded") => Ok(()),
            Some(hosted) if !hosted.is_loaded => Err(GroupError::Loading),
            Some(_) => self.check_new_group(request),
        }
    }

    pub(super) fn create(&mut self, id: &GroupId, partition: u32, now: Now) {
        if self.groups.contains_key(id) {
            return;
        }
        let mut group = Group::new(id.clone(), partition, Some(now.wall));
        self.created = (self.created + 1) % (1 << 31);
        group.offsets.set_incarnation(self.created);
        self.usage.add(group.base_bytes());
        self.groups.insert(id.clone(), group);
    }

    pub(super) fn remove_if_unused(&mut self, id: &GroupId) {
        if self.groups.get(id).is_some_and(Group::is_unused)
            && let Some(group) = self.groups.remove(id)
        {
            self.usage.sub(group.base_bytes());
        }
    }

    /// Fires the session and rebalance timers that are due.
    pub fn wake(&mut self, now: Now, out: &mut Effects) {
        while let Some((at, id, kind)) = self.timers.pop_due(now.ticks) {
            let (groups, mut cx) = self.parts(now, out);
            if let Some(group) = groups.get_mut(&id) {
                group.on_timer(at, kind, &mut cx);
            }
            self.remove_if_unused(&id);
        }
    }

    /// Returns the time of the next timer, when `wake` must be called.
    pub fn wake_at(&self) -> Option<Ticks> {
        self.timers.next()
    }

    /// Expires offsets incrementally. `wall` must come from a clock that cannot jump forward.
    pub fn tick(&mut self, wall: WallMs, now: Now, out: &mut Effects) {
        if self.expiry_cursor.is_none() {
            if now.ticks < self.expiry_due {
                return;
            }
            let wait = thalweg_base::Span::millis(u64::from(self.config.retention_check_ms));
            let is_first = self.expiry_due == Ticks(0);
            self.expiry_due = now.ticks + wait;
            if is_first {
                return;
            }
            self.expiry_cursor = Some("".into());
        }
        let Some(from) = self.expiry_cursor.take() else {
            return;
        };
        let loaded = self
            .partitions
            .iter()
            .filter(|(_, hosted)| hosted.is_loaded);
        let loaded: BTreeSet<u32> = loaded.map(|(partition, _)| *partition).collect();
        let (groups, mut cx) = self.parts(now, out);
        let mut rest = groups.range_mut(from..);
        for (_, group) in rest.by_ref().take(EXPIRY_GROUPS_PER_TICK) {
            // Skip partitions that are loading: a newer commit may follow in the log.
            if loaded.contains(&group.partition) {
                group.expire(wall, &mut cx);
            }
        }
        let next = rest.next().map(|(id, _)| id.clone());
        self.expiry_cursor = next;
    }

    /// Deletes all committed offsets of a deleted topic.
    pub fn topic_deleted(&mut self, topic: &str, now: Now, out: &mut Effects) {
        let (groups, mut cx) = self.parts(now, out);
        for group in groups.values_mut() {
            let removed = group.offsets.partitions_of(topic);
            group.write_tombstones(removed, Vec::new(), OnWritten::Nothing, &mut cx);
        }
    }

    /// Fails pending JoinGroup and SyncGroup requests with NOT_COORDINATOR at shutdown.
    pub fn stop(&mut self, now: Now, out: &mut Effects) {
        let (groups, mut cx) = self.parts(now, out);
        for group in groups.values_mut() {
            group.refuse_syncs(GroupError::NotCoordinator, &mut cx);
            group.refuse_joins(GroupError::NotCoordinator, &mut cx);
        }
    }

    /// Unloads the groups of a partition that moved to another node. Pending JoinGroup and
    /// SyncGroup requests fail with NOT_COORDINATOR.
    pub fn close(&mut self, partition: u32, now: Now, out: &mut Effects) {
        let (groups, mut cx) = self.parts(now, out);
        let is_here = |group: &Group| group.partition == partition;
        for group in groups.values_mut().filter(|group| is_here(group)) {
            group.refuse_syncs(GroupError::NotCoordinator, &mut cx);
            group.refuse_joins(GroupError::NotCoordinator, &mut cx);
            cx.usage.sub(group.bytes());
        }
        groups.retain(|_, group| !is_here(group));
        self.partitions.remove(&partition);
        self.claims.close(partition, &mut self.usage);
        self.txn_groups.retain(|(index, _), _| *index != partition);
    }

    /// Returns the estimated memory used by groups and offsets.
    pub fn memory_bytes(&self) -> usize {
        self.usage.bytes
    }
}
