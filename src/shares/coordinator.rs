//! All share groups whose partition of `__share_group_state` is on this shard.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;

use bytes::Bytes;

use super::config::ShareConfig;
use super::members::{Members, Topics};
use super::partition::{MemberId, Saved};
use super::records::{Record, ShareSnapshot, decode, decode_key};
use super::request::ShareError;
use super::request::{
    Caller, Described, GroupId, GroupState, HeartbeatResult, Listed, ShareHeartbeat, ShareProgress,
    ShareRequest, ShareResponse, TopicIdPartition,
};
use thalweg_base::limits::{GROUP_BATCH_BYTES, SHARERS_BYTES};
use thalweg_base::{ByName, ByteCount, Now, Ticks};

/// Estimated memory of a group, excluding members.
const GROUP_BYTES: usize = 256;

/// The memory of a group with its metrics, and of the state of one of its share partitions.
const REPORTED_GROUP_BYTES: usize = 4 << 10;
const STATE_BYTES: usize = 256;

/// An upper bound of the size of a record without runs, not counting the group's id.
const INITIAL_RECORD_BYTES: usize = 128;

/// The start offset of a share partition whose leader is to apply `share.auto.offset.reset`.
const UNINITIALIZED: i64 = -1;

/// The pseudo-partition whose record only marks that the group exists.
const GROUP_KEY: TopicIdPartition = (uuid::Uuid::nil(), -1);

/// The identifier of an in-flight write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteId(pub u64);

/// Records for one partition of `__share_group_state`.
#[derive(Debug)]
pub struct Write {
    pub id: WriteId,
    pub partition: u32,
    pub records: Vec<Record>,
}

/// The output of an operation: records to append and responses to send.
#[derive(Debug, Default)]
pub struct Effects {
    pub writes: Vec<Write>,
    pub answers: Vec<(Caller, ShareResponse)>,
}

/// The share coordinator of one shard.
#[derive(Debug)]
pub struct ShareGroups {
    config: ByName<ShareConfig>,
    groups: BTreeMap<GroupId, Group>,
    /// The partitions of `__share_group_state` led here, and whether each is loaded.
    hosted: BTreeMap<u32, bool>,
    /// Responses that are waiting for their records to be durable.
    writes: BTreeMap<WriteId, (Caller, ShareResponse)>,
    /// The keys in each in-flight write of a heartbeat.
    initializing: BTreeMap<WriteId, (GroupId, Vec<TopicIdPartition>)>,
    last_write: u64,
    /// The memory from which no group is created.
    pub memory: ByteCount,
    /// Whether a heartbeat was refused for lack of memory. The caller logs and resets it.
    pub has_refused: bool,
}

#[derive(Debug, Default)]
struct Group {
    partition: u32,
    members: Members,
    states: BTreeMap<TopicIdPartition, ShareSnapshot>,
    /// Whether the group was created and not deleted, so that it exists even when empty.
    exists: bool,
    /// The keys that a heartbeat failed to write. The next heartbeat writes them again.
    unwritten: Vec<TopicIdPartition>,
}

impl ShareGroups {
    pub fn new(config: ShareConfig) -> Self {
        Self {
            config: ByName::new(config),
            groups: BTreeMap::new(),
            hosted: BTreeMap::new(),
            writes: BTreeMap::new(),
            initializing: BTreeMap::new(),
            last_write: 0,
            memory: ByteCount(u64::MAX),
            has_refused: false,
        }
    }

    /// Sets or clears a group's config overrides. They apply from each member's next heartbeat.
    pub fn configure(&mut self, group: &GroupId, overrides: Option<ShareConfig>) {
        self.config.set(group, overrides);
    }

    /// Handles a request for a group of `partition`. Responds once any records are durable.
    pub fn handle(
        &mut self,
        caller: Caller,
        partition: u32,
        request: ShareRequest,
        topics: Topics<'_>,
        now: Now,
        out: &mut Effects,
    ) {
        if let Err(error) = self.check(partition, &request) {
            return out.answers.push((caller, request.refused(error)));
        }
        let response = match request {
            ShareRequest::Beat(heartbeat) => {
                return self.heartbeat(caller, partition, heartbeat, topics, now, out);
            }
            ShareRequest::Describe { group } => {
                let found = self.groups.get(&group).ok_or(ShareError::GroupNotFound);
                ShareResponse::Described(found.map(Group::described))
            }
            ShareRequest::Offsets { group, counts } => {
                let found = self.groups.get(&group);
                let states = found.into_iter().flat_map(|group| &group.states);
                let reached = |(key, snapshot): (&TopicIdPartition, &ShareSnapshot)| {
                    let done = counts.then(|| snapshot.saved.done());
                    ShareProgress(*key, snapshot.saved.start, snapshot.leader_epoch, done)
                };
                ShareResponse::Offsets(Ok(states.map(reached).collect()))
            }
            ShareRequest::List => {
                let listed = |(id, group): (&GroupId, &Group)| Listed {
                    group: id.clone(),
                    state: group.state(),
                };
                ShareResponse::Listed(Ok(self.groups.iter().map(listed).collect()))
            }
            ShareRequest::Read { .. }
            | ShareRequest::Write { .. }
            | ShareRequest::Reset { .. }
            | ShareRequest::Delete { .. } => {
                return self.change(caller, partition, request, now, out);
            }
        };
        out.answers.push((caller, response));
    }

    /// Checks the group id, and that the request's partition is led here and loaded.
    fn check(&self, partition: u32, request: &ShareRequest) -> Result<(), ShareError> {
        let Some(group) = request.group() else {
            let is_loaded = self.hosted.values().all(|is_loaded| *is_loaded);
            return is_loaded.then_some(()).ok_or(ShareError::Loading);
        };
        match self.hosted.get(&partition) {
            _ if group.is_empty() => Err(ShareError::InvalidGroupId),
            None => Err(ShareError::NotCoordinator),
            Some(false) => Err(ShareError::Loading),
            Some(true) => Ok(()),
        }
    }

    fn heartbeat(
        &mut self,
        caller: Caller,
        partition: u32,
        heartbeat: ShareHeartbeat,
        topics: Topics<'_>,
        now: Now,
        out: &mut Effects,
    ) {
        let (id, member) = (heartbeat.group.clone(), heartbeat.member.clone());
        let existed = self.groups.get(&id).is_some_and(|group| group.exists);
        let response =
            ShareResponse::Beaten(self.apply_heartbeat(heartbeat, partition, topics, now.ticks));
        let Some(group) = self.groups.get_mut(&id) else {
            return out.answers.push((caller, response));
        };
        let mut keys = Vec::from_iter((group.exists && !existed).then_some(GROUP_KEY));
        keys.append(&mut group.unwritten);
        keys.extend(group.initialize(&member, topics, now));
        if keys.is_empty() {
            return out.answers.push((caller, response));
        }
        let records = group.records(&id, &keys, now);
        // A topic may have more partitions than a batch can hold. The log keeps the order of the
        // batches, so the response only waits for the last one.
        let batch_records =
            (GROUP_BATCH_BYTES.as_usize() / (INITIAL_RECORD_BYTES + id.len())).max(1);
        for (keys, batch) in keys
            .chunks(batch_records)
            .zip(records.chunks(batch_records))
        {
            let write = self.start_write(partition, batch.to_vec(), out);
            self.initializing.insert(write, (id.clone(), keys.to_vec()));
        }
        let last = WriteId(self.last_write);
        self.writes.insert(last, (caller, response));
    }

    fn start_write(&mut self, partition: u32, records: Vec<Record>, out: &mut Effects) -> WriteId {
        self.last_write += 1;
        let id = WriteId(self.last_write);
        out.writes.push(Write {
            id,
            partition,
            records,
        });
        id
    }

    fn apply_heartbeat(
        &mut self,
        heartbeat: ShareHeartbeat,
        partition: u32,
        topics: Topics<'_>,
        now: Ticks,
    ) -> Result<HeartbeatResult, ShareError> {
        let id = heartbeat.group.clone();
        if heartbeat.topics.is_some() && !self.has_memory_for(&heartbeat) {
            self.has_refused = true;
            return Err(ShareError::GroupIsFull);
        }
        let group = self.groups.entry(id.clone()).or_default();
        group.partition = partition;
        let result = group
            .members
            .heartbeat(heartbeat, topics, self.config.of(&id), now);
        group.exists |= result.is_ok();
        self.remove_if_unused(&id);
        result
    }

    /// Returns whether a member with this subscription fits, and its group if that is new.
    fn has_memory_for(&self, heartbeat: &ShareHeartbeat) -> bool {
        let (mut members, mut states) = (heartbeat.bytes(), 0);
        for group in self.groups.values() {
            members += GROUP_BYTES + group.members.bytes();
            states += REPORTED_GROUP_BYTES + group.states.len() * STATE_BYTES;
        }
        let is_known = self.groups.contains_key(&heartbeat.group);
        let limit = match is_known {
            // Each group adds to the limit, because stored groups may exceed it by themselves.
            true => self.memory.as_usize().saturating_add(states),
            false => self.memory.as_usize().saturating_sub(states),
        };
        members <= limit.min(SHARERS_BYTES.as_usize())
    }

    /// Handles a request that changes persistent state, responding once the change is durable.
    fn change(
        &mut self,
        caller: Caller,
        partition: u32,
        request: ShareRequest,
        now: Now,
        out: &mut Effects,
    ) {
        let refusal = request.refused(ShareError::Fenced);
        let Some(id) = request.group().cloned() else {
            return;
        };
        let group = self.groups.entry(id.clone()).or_default();
        group.partition = partition;
        let existed = group.exists;
        let changed = match request {
            ShareRequest::Read {
                place: key,
                leader_epoch,
                ..
            } => group.read(key, leader_epoch, now),
            ShareRequest::Write {
                place: key,
                leader_epoch,
                state_epoch,
                saved,
                ..
            } => group.write(key, leader_epoch, state_epoch, saved),
            ShareRequest::Reset { offsets, .. } => group.reset(&offsets, now),
            ShareRequest::Delete { topics, .. } => group.delete(topics.as_deref()),
            _ => return,
        };
        match changed {
            Ok((mut keys, response)) => {
                if group.exists && !existed {
                    keys.insert(0, GROUP_KEY);
                }
                let records = group.records(&id, &keys, now);
                if records.is_empty() {
                    out.answers.push((caller, response));
                } else {
                    let write = self.start_write(partition, records, out);
                    self.writes.insert(write, (caller, response));
                }
            }
            Err(error) => out.answers.push((caller, refusal.failed(error))),
        }
        self.remove_if_unused(&id);
    }

    /// Completes a write and sends the response that was waiting for it.
    pub fn written(&mut self, write: WriteId, result: Result<(), ShareError>, out: &mut Effects) {
        if let Some((id, keys)) = self.initializing.remove(&write)
            && result.is_err()
            && let Some(group) = self.groups.get_mut(&id)
        {
            group.unwritten.extend(keys);
        }
        if let Some((caller, response)) = self.writes.remove(&write) {
            let response = match result {
                Ok(()) => response,
                // The in-memory state is now ahead of the log. The caller retries.
                Err(error) => response.failed(error),
            };
            out.answers.push((caller, response));
        }
    }

    /// Deletes the share partition state of a deleted topic.
    pub fn topic_deleted(&mut self, topic: uuid::Uuid, out: &mut Effects) {
        let mut tombstones: BTreeMap<u32, Vec<Record>> = BTreeMap::new();
        for (id, group) in &mut self.groups {
            let states = group.states.extract_if(.., |key, _| key.0 == topic);
            let records = states.map(|(key, _)| Record::of(id, key, None));
            tombstones
                .entry(group.partition)
                .or_default()
                .extend(records);
        }
        self.groups.retain(|_, group| !group.is_unused());
        for (partition, records) in tombstones.into_iter().filter(|(_, it)| !it.is_empty()) {
            self.start_write(partition, records, out);
        }
    }

    fn remove_if_unused(&mut self, id: &GroupId) {
        if self.groups.get(id).is_some_and(Group::is_unused) {
            self.groups.remove(id);
        }
    }

    /// Removes members whose sessions have expired.
    pub fn wake(&mut self, now: Ticks) {
        self.groups.retain(|_, group| {
            group.members.expire(now);
            !group.is_unused()
        });
    }

    pub fn wake_at(&self) -> Option<Ticks> {
        let groups = self.groups.values();
        groups.filter_map(|group| group.members.next_expiry()).min()
    }

    /// Returns the first group id within the bound.
    pub fn first_id(&self, from: Bound<&str>) -> Option<&GroupId> {
        let mut groups = self.groups.range::<str, _>((from, Bound::Unbounded));
        groups.next().map(|(id, _)| id)
    }

    /// Returns a group's members, and how often one got a new assignment since the group was
    /// loaded. Returns `None` if there is no such group or its partition is still loading.
    pub fn members_and_rebalances(&self, id: &str) -> Option<(usize, u64)> {
        let group = self.groups.get(id)?;
        let rebalances = u64::from(group.members.epoch.unsigned_abs());
        (*self.hosted.get(&group.partition)?).then_some((group.members.count(), rebalances))
    }

    /// Iterates over a group's share partitions in order, from `from` on.
    pub fn states_from<'a>(
        &'a self,
        id: &str,
        from: TopicIdPartition,
    ) -> impl Iterator<Item = (TopicIdPartition, &'a Saved)> + use<'a> {
        let group = self.groups.get(id).into_iter();
        let states = group.flat_map(move |group| group.states.range(from..));
        states.map(|(key, snapshot)| (*key, &snapshot.saved))
    }

    /// Starts loading a partition. Requests for its groups are rejected until `loaded` is called.
    pub fn open(&mut self, partition: u32) {
        self.hosted.insert(partition, false);
    }

    /// Unloads the groups of a partition that moved to another node.
    pub fn close(&mut self, partition: u32) {
        self.hosted.remove(&partition);
        self.groups.retain(|_, group| group.partition != partition);
    }

    /// Replays the next record of the log. Returns false if it cannot be decoded and was skipped.
    pub fn replay(&mut self, partition: u32, key: &[u8], value: Option<Bytes>) -> bool {
        let Some((id, key)) = decode_key(key) else {
            return false;
        };
        let snapshot = match value.as_deref().map(decode) {
            Some(None) => return false,
            Some(Some(snapshot)) => Some(snapshot),
            None => None,
        };
        let group = self.groups.entry(id.clone()).or_default();
        group.partition = partition;
        match snapshot {
            snapshot if key == GROUP_KEY => group.exists = snapshot.is_some(),
            Some(snapshot) => drop(group.states.insert(key, snapshot)),
            None => drop(group.states.remove(&key)),
        };
        self.remove_if_unused(&id);
        true
    }

    /// Finishes loading a partition, so that its groups can be served.
    pub fn loaded(&mut self, partition: u32) {
        if let Some(is_loaded) = self.hosted.get_mut(&partition) {
            *is_loaded = true;
        }
        // A group with state exists, because deletion leaves none behind.
        let all = self.groups.values_mut();
        let loaded = all.filter(|group| group.partition == partition);
        loaded.for_each(|group| group.exists |= !group.states.is_empty());
    }
}

/// The share partitions to persist, and the response to send afterwards.
type Changed = Result<(Vec<TopicIdPartition>, ShareResponse), ShareError>;

impl Group {
    fn is_unused(&self) -> bool {
        self.members.is_empty() && self.states.is_empty() && !self.exists
    }

    fn state(&self) -> GroupState {
        if self.members.is_empty() {
            GroupState::Empty
        } else {
            GroupState::Stable
        }
    }

    fn described(&self) -> Described {
        Described {
            state: self.state(),
            epoch: self.members.epoch,
            members: self.members.described(),
        }
    }

    /// Returns the records that persist the current state of these share partitions. The record of
    /// `GROUP_KEY` lets a group without offsets survive a restart.
    fn records(&self, id: &GroupId, keys: &[TopicIdPartition], now: Now) -> Vec<Record> {
        let created = ShareSnapshot {
            since: now.wall,
            ..ShareSnapshot::default()
        };
        let record = |key: &TopicIdPartition| {
            let snapshot = if *key == GROUP_KEY {
                self.exists.then_some(&created)
            } else {
                self.states.get(key)
            };
            Record::of(id, *key, snapshot.map(|snapshot| (snapshot, now.wall)))
        };
        keys.iter().map(record).collect()
    }

    /// Creates and returns the missing share partitions of a member's topics. All partitions of a
    /// topic are created at once, to distinguish partitions added later from those not yet fetched.
    fn initialize(
        &mut self,
        member: &MemberId,
        topics: Topics<'_>,
        now: Now,
    ) -> Vec<TopicIdPartition> {
        let mut created = Vec::new();
        let names = self.members.subscription(member).iter();
        for (topic, partitions) in names.filter_map(|name| topics(name)) {
            let initial = self.initial_state(topic, now);
            for key in (0..partitions as i32).map(|index| (topic, index)) {
                if let Entry::Vacant(entry) = self.states.entry(key) {
                    entry.insert(initial.clone());
                    created.push(key);
                }
            }
        }
        created
    }

    /// Returns the state of a new share partition of `topic`. `share.auto.offset.reset` applies
    /// only to a topic that is new to the group. Any other partition starts at offset 0, or records
    /// produced before its first fetch would never be delivered (KAFKA-20742).
    fn initial_state(&self, topic: uuid::Uuid, now: Now) -> ShareSnapshot {
        let mut existing = self.states.range((topic, 0)..=(topic, i32::MAX));
        ShareSnapshot {
            since: now.wall,
            saved: Saved {
                start: existing.next().map_or(UNINITIALIZED, |_| 0),
                runs: Vec::new(),
            },
            ..ShareSnapshot::default()
        }
    }

    /// Returns a share partition's state to its leader, and durably fences lower leader epochs.
    fn read(&mut self, key: TopicIdPartition, leader_epoch: i32, now: Now) -> Changed {
        self.exists = true;
        // The state is missing if the previous coordinator failed before it was durable.
        let initial = self.initial_state(key.0, now);
        let snapshot = self.states.entry(key).or_insert(ShareSnapshot {
            number: -1,
            leader_epoch: -1,
            ..initial
        });
        if leader_epoch < snapshot.leader_epoch {
            return Err(ShareError::Fenced);
        }
        let response = ShareResponse::Read(Ok((snapshot.state_epoch, snapshot.saved.clone())));
        if leader_epoch == snapshot.leader_epoch {
            return Ok((Vec::new(), response));
        }
        snapshot.leader_epoch = leader_epoch;
        snapshot.number += 1;
        Ok((vec![key], response))
    }

    fn write(&mut self, key: TopicIdPartition, leader: i32, state: i32, saved: Saved) -> Changed {
        let snapshot = self.states.get_mut(&key).ok_or(ShareError::Fenced)?;
        if leader != snapshot.leader_epoch || state != snapshot.state_epoch {
            return Err(ShareError::Fenced);
        }
        snapshot.saved = saved;
        snapshot.number += 1;
        Ok((vec![key], ShareResponse::Done(Ok(()))))
    }

    fn reset(&mut self, offsets: &[(TopicIdPartition, i64)], now: Now) -> Changed {
        if !self.members.is_empty() {
            return Err(ShareError::NotEmpty);
        }
        self.exists |= !offsets.is_empty();
        for (key, start) in offsets {
            let snapshot = self.states.entry(*key).or_insert_with(|| ShareSnapshot {
                number: -1,
                state_epoch: -1,
                leader_epoch: -1,
                since: now.wall,
                ..ShareSnapshot::default()
            });
            snapshot.state_epoch += 1;
            snapshot.number += 1;
            snapshot.saved = Saved {
                start: *start,
                runs: Vec::new(),
            };
        }
        let keys = offsets.iter().map(|(key, _)| *key).collect();
        Ok((keys, ShareResponse::Done(Ok(()))))
    }

    fn delete(&mut self, topics: Option<&[uuid::Uuid]>) -> Changed {
        if self.is_unused() {
            return Err(ShareError::GroupNotFound);
        }
        if !self.members.is_empty() {
            return Err(ShareError::NotEmpty);
        }
        let group_key = (self.exists && topics.is_none()).then_some(GROUP_KEY);
        self.exists &= topics.is_some();
        let is_selected =
            |key: &TopicIdPartition| topics.is_none_or(|topics| topics.contains(&key.0));
        let states = self.states.extract_if(.., |key, _| is_selected(key));
        let keys = states.map(|(key, _)| key).chain(group_key).collect();
        Ok((keys, ShareResponse::Done(Ok(()))))
    }
}
