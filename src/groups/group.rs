//! The state of one group, and classic group membership.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::consumer::ConsumerGroup;
use super::context::{Context, OnWritten, TimerKind, WriteId};
use super::error::GroupError;
use super::member::Member;
use super::offset_store::Offsets;
use super::rebalance_reason::RebalanceReason;
use super::records::{Change, GroupRecord, MemberRecord};
use super::request::{Caller, GroupId, Joined, JoinedMember, MemberId, Synced, TxnProducer};
use super::state::State;
use super::streams::StreamsGroup;
use super::subscription;
use thalweg_base::limits::{GROUP_BATCH_BYTES, GROUP_BATCH_RECORDS};
use thalweg_base::{Ticks, WallMs};

/// The only protocol type whose metadata the broker parses, to find the subscribed topics.
const CONSUMER: &str = "consumer";
/// Estimated memory of a group, excluding members and offsets.
const GROUP_BYTES: usize = 512;

/// A group of any type. It is a classic group unless `consumer` or `streams` is set.
#[derive(Debug)]
pub(super) struct Group {
    pub id: GroupId,
    /// The group's `__consumer_offsets` partition.
    pub partition: u32,
    /// The classic group state. Only `transition_to` changes it.
    pub state: State,
    /// The time of the last state change, or `None` if loaded from an old record version.
    pub since: Option<WallMs>,
    pub protocol_type: Option<Arc<str>>,
    pub protocol: Option<Arc<str>>,
    /// The subscribed topics, if known.
    pub topics: Option<BTreeSet<Arc<str>>>,
    pub generation: i32,
    pub leader: Option<MemberId>,
    pub members: BTreeMap<MemberId, Member>,
    /// Static member ids by `group.instance.id`.
    pub instances: BTreeMap<Arc<str>, MemberId>,
    /// Member ids that were issued but have not joined yet, with their deadlines (KIP-394).
    pub pending_members: BTreeMap<MemberId, Ticks>,
    pub offsets: Offsets,
    /// Whether the group has a durable GroupMetadata record.
    pub has_record: bool,
    /// Keeps a group whose last offset was deleted until the next expiration check, as in Kafka. A
    /// script can therefore delete a topic first and then its consumer group.
    pub has_had_offsets: bool,
    /// The number of group metadata records that are not yet durable.
    pub unwritten: u32,
    /// The latest write that contains group metadata rather than only offsets.
    pub last_write: Option<WriteId>,
    /// The reason for the rebalance in progress.
    pub reason: Option<RebalanceReason>,
    /// The rebalances completed since the group was loaded, with any protocol.
    pub rebalances: u64,
    /// The KIP-848 state, if this is a consumer group. `members` is then empty.
    pub consumer: Option<Box<ConsumerGroup>>,
    /// The KIP-1071 state, if this is a streams group. `members` is then empty.
    pub streams: Option<Box<StreamsGroup>>,
}

impl Group {
    pub fn new(id: GroupId, partition: u32, since: Option<WallMs>) -> Self {
        Self {
            id,
            partition,
            state: State::Empty,
            since,
            protocol_type: None,
            protocol: None,
            topics: None,
            generation: 0,
            leader: None,
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            pending_members: BTreeMap::new(),
            offsets: Offsets::default(),
            has_record: false,
            has_had_offsets: false,
            unwritten: 0,
            last_write: None,
            reason: None,
            rebalances: 0,
            consumer: None,
            streams: None,
        }
    }

    /// Returns an empty group that takes over the offsets, pending members and in-flight writes.
    /// Used when the group changes type or is deleted.
    pub fn take_reset(&mut self, now: WallMs) -> Self {
        Self {
            offsets: std::mem::take(&mut self.offsets),
            pending_members: std::mem::take(&mut self.pending_members),
            has_record: std::mem::take(&mut self.has_record),
            unwritten: self.unwritten,
            last_write: self.last_write,
            rebalances: self.rebalances,
            ..Self::new(self.id.clone(), self.partition, Some(now))
        }
    }

    /// Removes all classic members and cancels their timers.
    pub fn clear_members(&mut self, cx: &mut Context<'_>) {
        for member in self.members.values() {
            cx.usage.sub(member.bytes());
            let timer = TimerKind::Session(member.id.clone());
            cx.timers.cancel(member.timer, &self.id, timer);
        }
        if let State::PreparingRebalance { ends_at, .. } = &self.state {
            cx.timers.cancel(Some(*ends_at), &self.id, TimerKind::Join);
        }
        if let Some(unsynced) = self.state.unsynced() {
            let due = Some(unsynced.ends_at);
            cx.timers.cancel(due, &self.id, TimerKind::Sync);
        }
        *self = self.take_reset(cx.now.wall);
    }

    pub fn base_bytes(&self) -> usize {
        GROUP_BYTES + 2 * self.id.len()
    }

    /// Returns the memory charged to `Usage` for this group.
    pub fn bytes(&self) -> usize {
        let members: usize = self.members.values().map(Member::bytes).sum();
        let pending_members: usize = self
            .pending_members
            .keys()
            .map(|id| PENDING_MEMBER_BYTES + id.len())
            .sum();
        let consumer = self.consumer.as_ref().map_or(0, |group| group.bytes());
        let streams = self.streams.as_ref().map_or(0, |group| group.bytes());
        self.base_bytes() + members + pending_members + consumer + streams + self.offsets.bytes()
    }

    /// Changes the group state, asserting that the transition is valid.
    pub fn transition_to(&mut self, next: State, cx: &Context<'_>) {
        assert!(
            self.state.can_transition_to(&next),
            "group {}: {:?} -> {next:?}",
            self.id,
            self.state
        );
        // A failed deletion must not reset the time since the group became empty.
        if self.state != State::Dead && next != State::Dead {
            self.since = Some(cx.now.wall);
        }
        self.state = next;
    }

    pub fn is_leader(&self, member: &str) -> bool {
        self.leader.as_deref() == Some(member)
    }

    pub fn uses_consumer_protocol(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// Returns true if the group has durable state, and so may be listed and described.
    pub fn is_visible(&self) -> bool {
        let consumer = self.consumer.as_ref().is_some_and(|group| group.is_visible);
        let streams = self.streams.as_ref().is_some_and(|group| group.is_visible);
        let has_offsets = self.has_had_offsets || self.offsets.has_visible();
        self.has_record || has_offsets || consumer || streams
    }

    /// Returns true if this is a consumer or streams group with members.
    pub fn has_modern_members(&self) -> bool {
        let consumer = self.consumer.as_ref();
        let streams = self.streams.as_ref();
        consumer.is_some_and(|group| !group.members.is_empty())
            || streams.is_some_and(|group| !group.members.is_empty())
    }

    /// Returns true if the group has no state and can be dropped from memory.
    pub fn is_unused(&self) -> bool {
        self.members.is_empty()
            && self.pending_members.is_empty()
            && self.unwritten == 0
            && !self.has_record
            && !self.has_had_offsets
            && self.consumer.is_none()
            && self.streams.is_none()
            && self.offsets.is_empty()
    }

    /// Returns the longest rebalance timeout of any member, in milliseconds.
    pub fn rebalance_timeout_ms(&self) -> i64 {
        let members = self.members.values();
        let longest = members.map(|member| member.rebalance_timeout_ms).max();
        i64::from(longest.unwrap_or(0).max(0))
    }

    pub fn joining_count(&self) -> usize {
        let members = self.members.values();
        members.filter(|member| member.joining.is_some()).count()
    }

    pub fn all_joined(&self) -> bool {
        self.pending_members.is_empty()
            && self.members.values().all(|member| member.joining.is_some())
    }

    /// Returns true if a member with these protocols can join.
    pub fn supports(&self, protocol_type: &str, protocols: &[(Arc<str>, Bytes)]) -> bool {
        if matches!(self.state, State::Empty | State::Dead) {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        let common = |name: &str| self.members.values().all(|member| member.supports(name));
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|(name, _)| common(name))
    }

    /// Selects the protocol by vote: each member votes for its preferred protocol among those that
    /// all support. Ties are broken by name.
    pub fn select_protocol(&self) -> Option<Arc<str>> {
        let first = self.members.values().next()?;
        let mut common: BTreeSet<&Arc<str>> =
            first.protocols.iter().map(|(name, _)| name).collect();
        common.retain(|name| self.members.values().all(|member| member.supports(name)));
        let mut votes = BTreeMap::<Arc<str>, u32>::new();
        for member in self.members.values() {
            let mut known = member.protocols.iter().map(|(name, _)| name);
            if let Some(name) = known.find(|name| common.contains(name)) {
                *votes.entry(name.clone()).or_default() += 1;
            }
        }
        let max_votes = votes.values().copied().max()?;
        votes
            .into_iter()
            .find(|(_, count)| *count == max_votes)
            .map(|(name, _)| name)
    }

    /// Recomputes the subscribed topics from the members' metadata for the selected protocol.
    pub fn update_subscriptions(&mut self) {
        self.topics = match &self.protocol {
            _ if !self.uses_consumer_protocol() => None,
            Some(protocol) if !self.members.is_empty() => {
                let mut each = self.members.values();
                let mut all = BTreeSet::new();
                let readable =
                    each.all(|member| subscription::topics(&member.metadata(protocol), &mut all));
                readable.then_some(all)
            }
            _ if self.members.is_empty() => Some(BTreeSet::new()),
            _ => None,
        };
    }

    /// Checks that the member exists and, if static, has not been fenced.
    pub fn check_member(&self, member: &str, instance: Option<&str>) -> Result<(), GroupError> {
        if let Some(instance) = instance {
            match self.instances.get(instance) {
                None => return Err(GroupError::UnknownMember),
                Some(known) if **known != *member => return Err(GroupError::FencedInstance),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member) {
            Ok(())
        } else {
            Err(GroupError::UnknownMember)
        }
    }

    /// Adds a member, whose JoinGroup then waits for the end of the join phase.
    pub fn add(
        &mut self,
        mut member: Member,
        caller: Caller,
        protocol_type: &Arc<str>,
        cx: &mut Context<'_>,
    ) {
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type.clone());
        }
        if self.leader.is_none() {
            self.leader = Some(member.id.clone());
        }
        if let Some(instance) = &member.instance {
            self.instances.insert(instance.clone(), member.id.clone());
        }
        self.remove_pending(&member.id, cx);
        member.joining = Some(caller);
        cx.usage.add(member.bytes());
        self.members.insert(member.id.clone(), member);
    }

    /// Removes a member and fails its pending requests with UNKNOWN_MEMBER_ID.
    pub fn remove(&mut self, member: &str, cx: &mut Context<'_>) {
        self.remove_pending(member, cx);
        if let Some(unsynced) = self.state.unsynced() {
            unsynced.members.remove(member);
        }
        let Some(removed) = self.members.remove(member) else {
            return;
        };
        cx.usage.sub(removed.bytes());
        let timer = TimerKind::Session(removed.id.clone());
        cx.timers.cancel(removed.timer, &self.id, timer);
        if let Some(caller) = removed.joining {
            cx.refuse_join(caller, "", GroupError::UnknownMember);
        }
        if let Some(caller) = removed.syncing {
            cx.synced(caller, Synced::refused(GroupError::UnknownMember));
        }
        if let Some(instance) = &removed.instance {
            self.instances.remove(instance);
        }
        if self.is_leader(member) {
            self.leader = self.members.keys().next().cloned();
        }
    }

    /// Adds a pending member id, which expires unless the member joins by `until`.
    pub fn add_pending(&mut self, id: MemberId, until: Ticks, cx: &mut Context<'_>) {
        cx.timers
            .set(until, &self.id, TimerKind::Session(id.clone()));
        cx.usage.add(PENDING_MEMBER_BYTES + id.len());
        self.pending_members.insert(id, until);
    }

    pub fn remove_pending(&mut self, id: &str, cx: &mut Context<'_>) {
        if let Some((id, until)) = self.pending_members.remove_entry(id) {
            cx.usage.sub(PENDING_MEMBER_BYTES + id.len());
            cx.timers
                .cancel(Some(until), &self.id, TimerKind::Session(id));
        }
    }

    /// Builds a member's JoinGroup response for the current generation.
    pub fn join_response(&self, member: &MemberId) -> Joined {
        let members = if self.is_leader(member) {
            self.all_members()
        } else {
            Vec::new()
        };
        Joined {
            error: None,
            member: member.clone(),
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone().unwrap_or_else(|| "".into()),
            skip_assignment: false,
            members,
        }
    }

    /// Lists all members with their metadata, for the leader's JoinGroup response.
    pub fn all_members(&self) -> Vec<JoinedMember> {
        let protocol = self.protocol.as_deref().unwrap_or("");
        let describe = |member: &Member| JoinedMember {
            member: member.id.clone(),
            instance: member.instance.clone(),
            metadata: member.metadata(protocol),
        };
        self.members.values().map(describe).collect()
    }

    /// Restarts the member's session timeout.
    pub fn renew_session(&mut self, member: &str, cx: &mut Context<'_>) {
        if let Some(member) = self.members.get(member) {
            let ms = i64::from(member.session_timeout_ms);
            let id = member.id.clone();
            self.set_deadline(&id, ms, cx);
        }
    }

    /// Sets the member's session to expire `ms` milliseconds from now.
    pub fn set_deadline(&mut self, id: &MemberId, ms: i64, cx: &mut Context<'_>) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let at = cx.after_ms(ms);
        member.deadline = Some(at);
        if member.timer.is_none_or(|timer| at < timer) {
            let later = member.timer.replace(at);
            let timer = TimerKind::Session(id.clone());
            cx.timers.cancel(later, &self.id, timer.clone());
            cx.timers.set(at, &self.id, timer);
        }
    }

    /// Builds the GroupMetadata record with the given assignments.
    pub fn record(&self, assignments: &BTreeMap<MemberId, Bytes>) -> GroupRecord {
        let protocol = self.protocol.as_deref().unwrap_or("");
        let member = |member: &Member| MemberRecord {
            member: member.id.clone(),
            instance: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            subscription: member.metadata(protocol),
            assignment: assignments.get(&member.id).cloned().unwrap_or_default(),
        };
        GroupRecord {
            protocol_type: self.protocol_type.clone(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            since: self.since,
            members: self.members.values().map(member).collect(),
        }
    }

    /// Queues `changes` as one batch. They are committed once the write is durable.
    pub fn stage(&mut self, changes: Vec<Change>, after: OnWritten, cx: &mut Context<'_>) {
        self.stage_in_txn(changes, None, after, cx);
    }

    /// Queues `changes` as one batch, in the transaction of `producer` if there is one.
    pub fn stage_in_txn(
        &mut self,
        changes: Vec<Change>,
        producer: Option<TxnProducer>,
        after: OnWritten,
        cx: &mut Context<'_>,
    ) {
        for change in &changes {
            match change {
                Change::Group { .. } | Change::Part { .. } | Change::Streams { .. } => {
                    self.unwritten += 1;
                }
                Change::Claim { .. } => {}
                Change::Offset { place, .. } => self.offsets.start_write(place, cx.usage),
            }
        }
        let is_metadata = |change: &Change| !matches!(change, Change::Offset { .. });
        let has_metadata = changes.iter().any(is_metadata);
        let write = cx.write(self.partition, changes, producer, after);
        if has_metadata {
            self.last_write = Some(write);
        }
    }

    /// Queues any number of changes, split into batches within the size limits.
    pub fn stage_all(&mut self, all: Vec<Change>, after: OnWritten, cx: &mut Context<'_>) {
        let (mut changes, mut bytes) = (Vec::new(), 0);
        for change in all {
            let more = change.size();
            let is_full = bytes + more > GROUP_BATCH_BYTES.as_usize();
            if !changes.is_empty() && (is_full || changes.len() >= GROUP_BATCH_RECORDS) {
                self.stage(std::mem::take(&mut changes), OnWritten::More, cx);
                bytes = 0;
            }
            bytes += more;
            changes.push(change);
        }
        if !changes.is_empty() {
            self.stage(changes, after, cx);
        }
    }

    /// Queues a GroupMetadata record with the current state.
    pub fn stage_record(
        &mut self,
        assignments: &BTreeMap<MemberId, Bytes>,
        after: OnWritten,
        cx: &mut Context<'_>,
    ) {
        let value = Some(self.record(assignments).encode());
        let group = self.id.clone();
        self.stage(vec![Change::Group { group, value }], after, cx);
    }
}

/// Estimated memory of a pending member, excluding its id.
const PENDING_MEMBER_BYTES: usize = 256;
