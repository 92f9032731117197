//! The state of one group, and classic group membership.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::consumer::ConsumerGroup;
use super::context::{Context, OnWritten, TimerKind, Usage, WriteId};
use super::error::GroupError;
use super::member::Member;
use super::modern::ModernGroup;
use super::offset_store::Offsets;
use super::rebalance_reason::RebalanceReason;
use super::records::{Change, GroupRecord, MemberRecord};
use super::request::{GroupId, Joined, JoinedMember, MemberId, MemberRef, Synced, TxnProducer};
use super::state::State;
use super::streams::StreamsGroup;
use super::subscription;
use thalweg_base::limits::{GROUP_BATCH_BYTES, GROUP_BATCH_RECORDS};
use thalweg_base::{Ticks, WallMs};

/// The only protocol type whose metadata the broker parses, to find the subscribed topics.
pub const CONSUMER: &str = "consumer";
/// Estimated memory of a group, excluding members and offsets.
const GROUP_BYTES: usize = 512;

/// A group of any type. It is a classic group unless `consumer` or `streams` is set.
#[derive(Debug, Default)]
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
    /// Whether the leader or `instances` were inconsistent in the stored state. See `invariants`.
    pub has_inherited_violation: bool,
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
            since,
            ..Self::default()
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

    /// Resets the group to an empty classic group, and cancels the timers of classic members.
    pub fn clear_members(&mut self, cx: &mut Context<'_>) {
        cx.usage.sub(self.membership_bytes());
        for (id, member) in &mut self.members {
            member.timers.cancel(&self.id, id, cx);
        }
        self.cancel_phase_timer(cx);
        *self = self.take_reset(cx.now.wall);
    }

    /// Cancels the timer of the join phase or the sync phase.
    pub fn cancel_phase_timer(&self, cx: &mut Context<'_>) {
        let (at, kind) = match &self.state {
            State::PreparingRebalance { ends_at, .. } => (*ends_at, TimerKind::Join),
            State::CompletingRebalance { unsynced } | State::Stable { unsynced } => {
                (unsynced.ends_at, TimerKind::Sync)
            }
            State::Empty | State::Dead => return,
        };
        cx.timers.cancel(Some(at), &self.id, kind);
    }

    pub fn base_bytes(&self) -> usize {
        GROUP_BYTES + 2 * self.id.len()
    }

    /// Returns the memory charged to `Usage` for this group.
    pub fn bytes(&self) -> usize {
        let pending = self.pending_members.keys();
        let pending: usize = pending.map(|id| PENDING_MEMBER_BYTES + id.len()).sum();
        self.base_bytes() + self.membership_bytes() + pending + self.offsets.bytes()
    }

    /// Returns the memory of the classic members, or of the consumer or streams state.
    pub fn membership_bytes(&self) -> usize {
        let consumer = self.consumer.as_ref().map_or(0, |group| group.bytes());
        let streams = self.streams.as_ref().map_or(0, |group| group.bytes());
        consumer + streams + self.members.values().map(Member::bytes).sum::<usize>()
    }

    /// Fails while the group is being deleted.
    pub fn check_available(&self) -> Result<(), GroupError> {
        let is_available = self.state != State::Dead;
        is_available.then_some(()).ok_or(GroupError::NotAvailable)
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
        let consumer = self.consumer.iter().any(|it| it.pending.has_durable);
        let streams = self.streams.iter().any(|it| it.pending.has_durable);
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
            let mut names = member.protocols.iter().map(|(name, _)| name);
            if let Some(name) = names.find(|name| common.contains(name)) {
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
                Some(current) if **current != *member => return Err(GroupError::FencedInstance),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member) {
            Ok(())
        } else {
            Err(GroupError::UnknownMember)
        }
    }

    /// Checks the sender of a request like `check_member`, and its generation.
    pub fn check_generation(&self, sender: &MemberRef) -> Result<(), GroupError> {
        self.check_available()?;
        self.check_member(&sender.member, sender.instance.as_deref())?;
        let is_current = sender.generation == self.generation;
        is_current
            .then_some(())
            .ok_or(GroupError::IllegalGeneration)
    }

    /// Adds a member, indexes it if it is static, and charges its memory.
    pub fn insert(&mut self, member: Member, usage: &mut Usage) {
        if let Some(instance) = &member.instance {
            self.instances.insert(instance.clone(), member.id.clone());
        }
        usage.add(member.bytes());
        self.members.insert(member.id.clone(), member);
    }

    /// Removes a member and fails its pending requests with UNKNOWN_MEMBER_ID.
    pub fn remove(&mut self, member: &str, cx: &mut Context<'_>) {
        self.remove_pending(member, cx);
        if let Some(unsynced) = self.state.unsynced() {
            unsynced.members.remove(member);
        }
        let Some(mut removed) = self.members.remove(member) else {
            return;
        };
        cx.usage.sub(removed.bytes());
        removed.timers.cancel(&self.id, &removed.id, cx);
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
        if let Some(member) = self.members.get_mut(member) {
            member.renew_session(&self.id, cx);
        }
    }

    /// Restarts the session timeouts of all members.
    pub fn renew_sessions(&mut self, cx: &mut Context<'_>) {
        for member in self.members.values_mut() {
            member.renew_session(&self.id, cx);
        }
    }

    pub fn assignments(&self) -> BTreeMap<MemberId, Bytes> {
        let assignment = |member: &Member| (member.id.clone(), member.assignment.clone());
        self.members.values().map(assignment).collect()
    }

    /// Builds the GroupMetadata record with the given assignments.
    pub fn record(&self, assignments: &BTreeMap<MemberId, Bytes>) -> Change {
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
        let record = GroupRecord {
            protocol_type: self.protocol_type.clone(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            since: self.since,
            members: self.members.values().map(member).collect(),
        };
        let (group, value) = (self.id.clone(), Some(record.encode()));
        Change::Group { group, value }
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
}

/// Estimated memory of a pending member, excluding its id.
const PENDING_MEMBER_BYTES: usize = 256;
