//! One group: its members, and what they have in common.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::ask::{Caller, GroupId, Holder, Joined, JoinedMember, MemberId, Synced};
use super::consumer::ConsumerGroup;
use super::context::{After, Context, What, WriteId};
use super::error::GroupError;
use super::member::Member;
use super::offset_store::Offsets;
use super::records::{Change, GroupRecord, MemberRecord};
use super::state::State;
use super::story::Story;
use super::streams::StreamsGroup;
use super::subscription;
use crate::base::limits::{GROUP_BATCH_BYTES, GROUP_BATCH_RECORDS};
use crate::base::{Ticks, WallMs};

/// The only type of protocol whose metadata the broker reads: it names the topics that a member
/// subscribes to.
const CONSUMER: &str = "consumer";
/// What a group takes in memory besides its members and offsets.
const GROUP_BYTES: usize = 512;

/// A group: a classic one, unless it says otherwise.
#[derive(Debug)]
pub(super) struct Group {
    pub id: GroupId,
    /// Of `__consumer_offsets`.
    pub partition: u32,
    /// Changed by `move_to` only.
    pub state: State,
    /// When it entered its state; None for a group that was read from an old record.
    pub since: Option<WallMs>,
    pub protocol_type: Option<Arc<str>>,
    pub protocol: Option<Arc<str>>,
    /// What the members subscribe to, if that is known.
    pub topics: Option<BTreeSet<Arc<str>>>,
    pub generation: i32,
    pub leader: Option<MemberId>,
    pub members: BTreeMap<MemberId, Member>,
    /// By `group.instance.id`.
    pub instances: BTreeMap<Arc<str>, MemberId>,
    /// Member ids that were given out and have not joined yet, each with its time limit.
    pub invited: BTreeMap<MemberId, Ticks>,
    pub offsets: Offsets,
    /// The group has a durable record of its own.
    pub has_record: bool,
    /// It stays after its last offset is gone, until the next check for expired offsets, as in
    /// Kafka. So a script may delete a topic first, and then the group that read it.
    pub has_had_offsets: bool,
    /// Records of the group that are not durable yet.
    pub unwritten: u32,
    /// The last write of the group's own records.
    pub last_write: Option<WriteId>,
    /// Why it rebalances.
    pub story: Option<Story>,
    /// Set if it is a consumer group: then it has no classic members.
    pub consumer: Option<Box<ConsumerGroup>>,
    /// Set if it is a streams group: then it has no other members.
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
            invited: BTreeMap::new(),
            offsets: Offsets::default(),
            has_record: false,
            has_had_offsets: false,
            unwritten: 0,
            last_write: None,
            story: None,
            consumer: None,
            streams: None,
        }
    }

    /// What is left of the group when its kind changes, or its records are gone: offsets, ids that
    /// were given out, and what is on its way to the log.
    pub fn anew(&mut self, now: WallMs) -> Self {
        Self {
            offsets: std::mem::take(&mut self.offsets),
            invited: std::mem::take(&mut self.invited),
            has_record: std::mem::take(&mut self.has_record),
            unwritten: self.unwritten,
            last_write: self.last_write,
            ..Self::new(self.id.clone(), self.partition, Some(now))
        }
    }

    /// Takes all classic members away, with their alarms.
    pub fn forget_members(&mut self, cx: &mut Context<'_>) {
        for member in self.members.values() {
            cx.usage.sub(member.bytes());
            let alarm = What::Session(member.id.clone());
            cx.alarms.cancel(member.alarm, &self.id, alarm);
        }
        if let State::PreparingRebalance { ends_at, .. } = &self.state {
            cx.alarms.cancel(Some(*ends_at), &self.id, What::Join);
        }
        if let Some(unsynced) = self.state.unsynced() {
            let due = Some(unsynced.ends_at);
            cx.alarms.cancel(due, &self.id, What::Sync);
        }
        *self = self.anew(cx.now.wall);
    }

    pub fn own_bytes(&self) -> usize {
        GROUP_BYTES + 2 * self.id.len()
    }

    /// What the group has taken of `Usage`.
    pub fn bytes(&self) -> usize {
        let members: usize = self.members.values().map(Member::bytes).sum();
        let invited: usize = self.invited.keys().map(|id| INVITED_BYTES + id.len()).sum();
        let consumer = self.consumer.as_ref().map_or(0, |own| own.bytes());
        let streams = self.streams.as_ref().map_or(0, |own| own.bytes());
        self.own_bytes() + members + invited + consumer + streams + self.offsets.bytes()
    }

    /// The only way from one state to another.
    pub fn move_to(&mut self, next: State, cx: &Context<'_>) {
        assert!(
            self.state.may_become(&next),
            "group {}: {:?} -> {next:?}",
            self.id,
            self.state
        );
        // A group whose deletion fails has been empty for as long as before.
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

    /// Other clients are shown only what is durable.
    pub fn is_visible(&self) -> bool {
        let consumer = self.consumer.as_ref().is_some_and(|own| own.is_visible);
        let streams = self.streams.as_ref().is_some_and(|own| own.is_visible);
        let has_offsets = self.has_had_offsets || self.offsets.has_visible();
        self.has_record || has_offsets || consumer || streams
    }

    /// Members of the newer protocols.
    pub fn has_own_members(&self) -> bool {
        let consumer = self.consumer.as_ref();
        let streams = self.streams.as_ref();
        consumer.is_some_and(|own| !own.members.is_empty())
            || streams.is_some_and(|own| !own.members.is_empty())
    }

    /// There is nothing left to remember.
    pub fn is_vacant(&self) -> bool {
        self.members.is_empty()
            && self.invited.is_empty()
            && self.unwritten == 0
            && !self.has_record
            && !self.has_had_offsets
            && self.consumer.is_none()
            && self.streams.is_none()
            && self.offsets.is_empty()
    }

    /// The longest rebalance time-out of any member, in milliseconds.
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
        self.invited.is_empty() && self.members.values().all(|member| member.joining.is_some())
    }

    /// Whether a member with these protocols can join.
    pub fn supports(&self, protocol_type: &str, protocols: &[(Arc<str>, Bytes)]) -> bool {
        if matches!(self.state, State::Empty | State::Dead) {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        let common = |name: &str| self.members.values().all(|member| member.supports(name));
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|(name, _)| common(name))
    }

    /// Each member votes for the first protocol of its own that all know; the most votes win, and
    /// among equals the name that comes first.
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
        let most = votes.values().copied().max()?;
        votes
            .into_iter()
            .find(|(_, count)| *count == most)
            .map(|(name, _)| name)
    }

    /// Notes the topics that the members subscribe to under the chosen protocol.
    pub fn look_at_subscriptions(&mut self) {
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

    /// Whether the member belongs to the group, under this instance.
    pub fn check_member(&self, member: &str, instance: Option<&str>) -> Result<(), GroupError> {
        if let Some(instance) = instance {
            match self.instances.get(instance) {
                None => return Err(GroupError::UnknownMember),
                Some(known) if **known != *member => return Err(GroupError::FencedInstance),
                Some(_) => {}
            }
        }
        match self.members.contains_key(member) {
            true => Ok(()),
            false => Err(GroupError::UnknownMember),
        }
    }

    /// Puts a new member in; its JoinGroup awaits the end of the join phase.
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
        self.uninvite(&member.id, cx);
        member.joining = Some(caller);
        cx.usage.add(member.bytes());
        self.members.insert(member.id.clone(), member);
    }

    /// Removes a member. Whatever it waits for, it is told that it is no member.
    pub fn remove(&mut self, member: &str, cx: &mut Context<'_>) {
        self.uninvite(member, cx);
        if let Some(unsynced) = self.state.unsynced() {
            unsynced.members.remove(member);
        }
        let Some(gone) = self.members.remove(member) else {
            return;
        };
        cx.usage.sub(gone.bytes());
        let alarm = What::Session(gone.id.clone());
        cx.alarms.cancel(gone.alarm, &self.id, alarm);
        if let Some(caller) = gone.joining {
            cx.refuse_join(caller, "", GroupError::UnknownMember);
        }
        if let Some(caller) = gone.syncing {
            cx.synced(caller, Synced::refused(GroupError::UnknownMember));
        }
        if let Some(instance) = &gone.instance {
            self.instances.remove(instance);
        }
        if self.is_leader(member) {
            self.leader = self.members.keys().next().cloned();
        }
    }

    /// The id was given out. It is forgotten unless it joins until then.
    pub fn invite(&mut self, id: MemberId, until: Ticks, cx: &mut Context<'_>) {
        cx.alarms.set(until, &self.id, What::Session(id.clone()));
        cx.usage.add(INVITED_BYTES + id.len());
        self.invited.insert(id, until);
    }

    pub fn uninvite(&mut self, id: &str, cx: &mut Context<'_>) {
        if let Some((id, until)) = self.invited.remove_entry(id) {
            cx.usage.sub(INVITED_BYTES + id.len());
            cx.alarms.cancel(Some(until), &self.id, What::Session(id));
        }
    }

    /// The answer to a JoinGroup when the join phase is over.
    pub fn joined(&self, member: &MemberId) -> Joined {
        let members = match self.is_leader(member) {
            true => self.all_members(),
            false => Vec::new(),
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

    /// All members with their metadata under the chosen protocol: for the leader.
    pub fn all_members(&self) -> Vec<JoinedMember> {
        let protocol = self.protocol.as_deref().unwrap_or("");
        let shown = |member: &Member| JoinedMember {
            member: member.id.clone(),
            instance: member.instance.clone(),
            metadata: member.metadata(protocol),
        };
        self.members.values().map(shown).collect()
    }

    /// The member has sent something: its session begins anew.
    pub fn heard(&mut self, member: &str, cx: &mut Context<'_>) {
        if let Some(member) = self.members.get(member) {
            let ms = i64::from(member.session_timeout_ms);
            let id = member.id.clone();
            self.allow_silence(&id, ms, cx);
        }
    }

    /// The member may be silent for `ms` milliseconds from now.
    pub fn allow_silence(&mut self, id: &MemberId, ms: i64, cx: &mut Context<'_>) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let at = cx.after_ms(ms);
        member.deadline = Some(at);
        if member.alarm.is_none_or(|alarm| at < alarm) {
            let later = member.alarm.replace(at);
            let alarm = What::Session(id.clone());
            cx.alarms.cancel(later, &self.id, alarm.clone());
            cx.alarms.set(at, &self.id, alarm);
        }
    }

    /// The group's record, with these assignments.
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

    /// Writes changes of this group; they hold once the write is durable.
    pub fn stage(&mut self, changes: Vec<Change>, after: After, cx: &mut Context<'_>) {
        self.stage_held(changes, None, after, cx);
    }

    /// The same for offsets that count once their holder has decided so.
    pub fn stage_held(
        &mut self,
        changes: Vec<Change>,
        held_by: Option<Holder>,
        after: After,
        cx: &mut Context<'_>,
    ) {
        for change in &changes {
            match change {
                Change::Group { .. } | Change::Part { .. } | Change::Streams { .. } => {
                    self.unwritten += 1;
                }
                Change::Claim { .. } => {}
                Change::Offset { place, .. } => self.offsets.began(place, cx.usage),
            }
        }
        let is_own = |change: &Change| !matches!(change, Change::Offset { .. });
        let has_own = changes.iter().any(is_own);
        let write = cx.write(self.partition, changes, held_by, after);
        if has_own {
            self.last_write = Some(write);
        }
    }

    /// Writes as many changes as there are, in as many batches as it takes.
    pub fn stage_all(&mut self, all: Vec<Change>, after: After, cx: &mut Context<'_>) {
        let (mut changes, mut bytes) = (Vec::new(), 0);
        for change in all {
            let more = change.size();
            let is_full = bytes + more > GROUP_BATCH_BYTES.as_usize();
            if !changes.is_empty() && (is_full || changes.len() >= GROUP_BATCH_RECORDS) {
                self.stage(std::mem::take(&mut changes), After::More, cx);
                bytes = 0;
            }
            bytes += more;
            changes.push(change);
        }
        if !changes.is_empty() {
            self.stage(changes, after, cx);
        }
    }

    /// Writes the group's record as it is now.
    pub fn stage_record(
        &mut self,
        assignments: &BTreeMap<MemberId, Bytes>,
        after: After,
        cx: &mut Context<'_>,
    ) {
        let value = Some(self.record(assignments).encode());
        let group = self.id.clone();
        self.stage(vec![Change::Group { group, value }], after, cx);
    }
}

/// The memory that an id takes until it joins.
const INVITED_BYTES: usize = 256;
