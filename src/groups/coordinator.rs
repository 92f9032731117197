//! All groups whose partition of `__consumer_offsets` is on this shard.

use std::collections::{BTreeMap, BTreeSet};

use super::ask::{Answer, Ask, BeatAsk, Caller, CommitAsk, GroupId, JoinAsk, Joined};
use super::claims::Claims;
use super::config::{ConsumerConfig, GroupConfig, StreamsConfig};
use super::context::{After, Alarms, Context, Effects, Usage, Writes};
use super::error::GroupError;
use super::group::Group;
use super::offsets;
use super::records::{Change, GroupRecord};
use super::state::State;
use super::streams::StreamsBeat;
use super::topics::Topics;
use crate::base::random::Random;
use crate::base::{ByName, Now, Ticks, WallMs, is_planted};

/// Groups that a tick looks at for offsets whose time is over.
const EXPIRY_GROUPS_PER_TICK: usize = 1_000;

/// One partition of `__consumer_offsets`.
#[derive(Debug, Default)]
pub(super) struct Shelf {
    /// Its log has been read: its groups may be asked.
    pub is_loaded: bool,
    /// One of several writes that belong together has failed, and the last has not ended.
    pub failed: Option<GroupError>,
}

/// The coordinator of one shard.
#[derive(Debug)]
pub struct Groups {
    pub(super) config: GroupConfig,
    /// What is for consumer groups, some of which have settings of their own.
    consumers: ByName<ConsumerConfig>,
    /// The same of streams groups.
    pub(super) streams: ByName<StreamsConfig>,
    pub(super) groups: BTreeMap<GroupId, Group>,
    pub(super) claims: Claims,
    pub(super) shelves: BTreeMap<u32, Shelf>,
    pub(super) alarms: Alarms,
    pub(super) writes: Writes,
    pub(super) usage: Usage,
    pub(super) random: Random,
    /// What there is to read. Whoever owns this says what changes.
    pub topics: Topics,
    /// Groups with offsets that await a decision, by partition and holder.
    pub(super) held: BTreeMap<(u32, i64), BTreeSet<GroupId>>,
    /// When offsets are next checked for their age.
    expiry_due: Ticks,
    /// The group with which that check goes on; None: no check is under way.
    expiry_at: Option<GroupId>,
}

/// The groups, and apart from them all that a decision about one may use.
pub(super) type Parts<'a> = (&'a mut BTreeMap<GroupId, Group>, Context<'a>);

impl Groups {
    /// No groups. `random` draws member ids.
    pub fn new(config: GroupConfig, random: Random) -> Self {
        Self {
            config,
            consumers: ByName::new(config.consumer),
            streams: ByName::new(config.streams),
            groups: BTreeMap::new(),
            claims: Claims::default(),
            shelves: BTreeMap::new(),
            alarms: Alarms::default(),
            writes: Writes::default(),
            usage: Usage::default(),
            random,
            topics: Topics::default(),
            held: BTreeMap::new(),
            expiry_due: Ticks(0),
            expiry_at: None,
        }
    }

    /// What is set for one group from now on; None: nothing. Members learn of it with their next
    /// heartbeats.
    pub fn configure(&mut self, group: &GroupId, own: Option<(ConsumerConfig, StreamsConfig)>) {
        let (consumer, streams) = own.unzip();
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
            alarms: &mut self.alarms,
            writes: &mut self.writes,
            usage: &mut self.usage,
            random: &mut self.random,
            topics: &self.topics,
        };
        (&mut self.groups, context)
    }

    /// Answers a question about a group of this partition, now or later.
    pub fn ask(&mut self, caller: Caller, partition: u32, ask: Ask, now: Now, out: &mut Effects) {
        if let Err(error) = self.check(partition, &ask) {
            // While groups are loaded, a heartbeat can not be judged: the member is told that all
            // is well.
            let answer = match (&ask, error) {
                (Ask::Heartbeat(_), GroupError::Loading) => Answer::Heartbeat(Ok(())),
                _ => ask.refused(error),
            };
            return out.answers.push((caller, answer));
        }
        if self.ask_of_claims((caller, partition), &ask, now, out) {
            return;
        }
        match ask {
            Ask::Join(ask) => self.join(caller, partition, *ask, now, out),
            Ask::Beat(ask) => self.beat(caller, partition, &ask, now, out),
            Ask::StreamsBeat(ask) => self.beat_streams(caller, partition, &ask, now, out),
            Ask::Commit(ask) => self.commit(caller, partition, ask, now, out),
            Ask::List { states, types } => {
                let seen = self.groups.values().filter(|group| group.is_visible());
                let listed = seen.filter_map(|group| group.listed(&states, &types));
                let answer = Answer::Listed(Ok(listed.collect()));
                out.answers.push((caller, answer));
            }
            ask => self.ask_known(caller, ask, now, out),
        }
    }

    /// Answers a question about the id of a share group. False: it is about none.
    fn ask_of_claims(
        &mut self,
        asked: (Caller, u32),
        ask: &Ask,
        now: Now,
        out: &mut Effects,
    ) -> bool {
        let own = ask.group().and_then(|group| self.groups.get(group));
        let taken = own.map(|own| match own.state {
            State::Dead => GroupError::NotAvailable,
            _ => GroupError::OtherKind,
        });
        let mut claims = std::mem::take(&mut self.claims);
        let (_, mut cx) = self.parts(now, out);
        let answered = claims.ask(asked, ask, taken, &mut cx);
        self.claims = claims;
        answered.is_some()
    }

    /// Whether the question may be asked here and now.
    fn check(&self, partition: u32, ask: &Ask) -> Result<(), GroupError> {
        self.config.check(ask)?;
        if ask.group().is_none() {
            let loaded = self.shelves.values().all(|shelf| shelf.is_loaded);
            return if loaded {
                Ok(())
            } else {
                Err(GroupError::Loading)
            };
        }
        match self.shelves.get(&partition) {
            None => Err(GroupError::NotCoordinator),
            _ if is_planted("coordinator answers before it has loaded") => Ok(()),
            Some(shelf) if !shelf.is_loaded => Err(GroupError::Loading),
            Some(_) => Ok(()),
        }
    }

    fn beat(&mut self, caller: Caller, partition: u32, ask: &BeatAsk, now: Now, out: &mut Effects) {
        let id = ask.group.clone();
        if !self.groups.contains_key(&id) {
            if ask.epoch != 0 {
                let refused = Answer::Beaten(Err(GroupError::GroupNotFound));
                return out.answers.push((caller, refused));
            }
            self.create(&id, partition, now);
        }
        let (groups, mut cx) = self.parts(now, out);
        match groups.get_mut(&id) {
            Some(group) if group.streams.is_some() => {
                cx.answer(caller, Answer::Beaten(Err(GroupError::OtherKind)));
            }
            Some(group) => group.beat(caller, ask, &mut cx),
            None => {}
        }
        self.forget_if_vacant(&id);
    }

    fn beat_streams(
        &mut self,
        caller: Caller,
        partition: u32,
        ask: &StreamsBeat,
        now: Now,
        out: &mut Effects,
    ) {
        if !self.groups.contains_key(&ask.group) && ask.epoch != 0 {
            let refused = Answer::StreamsBeaten(Err(GroupError::GroupNotFound));
            return out.answers.push((caller, refused));
        }
        self.create(&ask.group, partition, now);
        let (groups, mut cx) = self.parts(now, out);
        if let Some(group) = groups.get_mut(&ask.group) {
            group.beat_streams(caller, ask, &mut cx);
        }
        self.forget_if_vacant(&ask.group);
    }

    fn join(&mut self, caller: Caller, partition: u32, ask: JoinAsk, now: Now, out: &mut Effects) {
        let id = ask.group.clone();
        let is_new = !self.groups.contains_key(&id);
        if is_new && !ask.member.is_empty() {
            let refused = Joined::refused(&ask.member, GroupError::UnknownMember);
            let answer = Answer::Joined(Box::new(refused));
            return out.answers.push((caller, answer));
        }
        self.create(&id, partition, now);
        let (groups, mut cx) = self.parts(now, out);
        let Some(group) = groups.get_mut(&id) else {
            return;
        };
        group.drop_empty_consumer(&mut cx);
        group.drop_empty_streams(&mut cx);
        if group.streams.is_some() {
            return group.refuse_others(caller, &Ask::Join(Box::new(ask)), &mut cx);
        }
        if group.consumer.is_some() && group.state != State::Dead {
            return group.join_consumer(caller, &ask, &mut cx);
        }
        group.join(caller, ask, &mut cx);
        if is_new && !group.is_vacant() && group.unwritten == 0 {
            // The group is to be seen from now on, and to be there after a restart.
            let value = Some(GroupRecord::default().encode());
            let group_id = id.clone();
            let change = Change::Group {
                group: group_id,
                value,
            };
            group.stage(vec![change], After::Nothing, &mut cx);
        }
        self.forget_if_vacant(&id);
    }

    fn commit(
        &mut self,
        caller: Caller,
        partition: u32,
        ask: CommitAsk,
        now: Now,
        out: &mut Effects,
    ) {
        let id = ask.member.group.clone();
        if !self.groups.contains_key(&id) {
            if ask.member.generation >= 0 {
                let refused = Ask::Commit(ask).refused(GroupError::GroupNotFound);
                return out.answers.push((caller, refused));
            }
            self.create(&id, partition, now);
        }
        let (groups, mut cx) = self.parts(now, out);
        if let Some(group) = groups.get_mut(&id) {
            group.commit(caller, ask, &mut cx);
        }
        self.forget_if_vacant(&id);
    }

    /// Questions that create no group.
    fn ask_known(&mut self, caller: Caller, ask: Ask, now: Now, out: &mut Effects) {
        let id = ask.group().cloned();
        let (groups, mut cx) = self.parts(now, out);
        let Some(group) = id.as_ref().and_then(|id| groups.get_mut(id)) else {
            return cx.answer(caller, without_group(ask));
        };
        let is_consumer = group.consumer.is_some() && group.state != State::Dead;
        match ask {
            ask @ (Ask::Sync(_) | Ask::Heartbeat(_) | Ask::Leave { .. })
                if group.streams.is_some() =>
            {
                group.refuse_others(caller, &ask, &mut cx);
            }
            ask @ (Ask::Sync(_) | Ask::Heartbeat(_) | Ask::Leave { .. }) if is_consumer => {
                group.ask_consumer(caller, ask, &mut cx);
            }
            Ask::Sync(ask) => group.sync(caller, *ask, &mut cx),
            Ask::Heartbeat(ask) => group.heartbeat(caller, &ask, &mut cx),
            Ask::Leave { members, .. } => group.leave(caller, &members, &mut cx),
            Ask::Fetch { places, member, .. } => {
                let may_fetch = group.check_fetch(member.as_ref());
                let found = may_fetch.map(|()| group.fetch(places, cx.topics));
                cx.answer(caller, Answer::Fetched(found));
            }
            Ask::Describe { .. } => {
                let described = match group.is_visible() {
                    _ if is_consumer || group.streams.is_some() => Err(GroupError::OtherKind),
                    true => Ok(group.described()),
                    false => Err(GroupError::GroupNotFound),
                };
                cx.answer(caller, Answer::Described(described));
            }
            Ask::DescribeConsumers { .. } => {
                let described = group.described_consumers(&cx);
                cx.answer_after(
                    group.last_write,
                    caller,
                    Answer::DescribedConsumers(described),
                );
            }
            Ask::DescribeStreams { .. } => {
                let described = Answer::DescribedStreams(group.described_streams(&cx));
                cx.answer_after(group.last_write, caller, described);
            }
            Ask::Delete { .. } => group.delete(Some(caller), &mut cx),
            Ask::DeleteOffsets { places, .. } => group.delete_offsets(caller, places, &mut cx),
            Ask::Join(_) | Ask::Beat(_) | Ask::StreamsBeat(_) => {}
            Ask::Commit(_) | Ask::List { .. } => {}
            Ask::Claim { .. } | Ask::Release { .. } => {}
        }
        if let Some(id) = id {
            self.forget_if_vacant(&id);
        }
    }

    pub(super) fn create(&mut self, id: &GroupId, partition: u32, now: Now) {
        if self.groups.contains_key(id) {
            return;
        }
        let group = Group::new(id.clone(), partition, Some(now.wall));
        self.usage.add(group.own_bytes());
        self.groups.insert(id.clone(), group);
    }

    pub(super) fn forget_if_vacant(&mut self, id: &GroupId) {
        if self.groups.get(id).is_some_and(Group::is_vacant)
            && let Some(group) = self.groups.remove(id)
        {
            self.usage.sub(group.own_bytes());
        }
    }

    /// Lets time pass: sessions end, phases end.
    pub fn wake(&mut self, now: Now, out: &mut Effects) {
        while let Some((at, id, what)) = self.alarms.pop_due(now.ticks) {
            let (groups, mut cx) = self.parts(now, out);
            if let Some(group) = groups.get_mut(&id) {
                group.ring(at, what, &mut cx);
            }
            self.forget_if_vacant(&id);
        }
    }

    /// When `wake` has something to do.
    pub fn wake_at(&self) -> Option<Ticks> {
        self.alarms.next()
    }

    /// Looks after offsets whose time is over, a part at a time. `wall` is a clock that can not be
    /// pushed forward.
    pub fn tick(&mut self, wall: WallMs, now: Now, out: &mut Effects) {
        if self.expiry_at.is_none() {
            if now.ticks < self.expiry_due {
                return;
            }
            let wait = crate::base::Span::millis(u64::from(self.config.retention_check_ms));
            let is_first = self.expiry_due == Ticks(0);
            self.expiry_due = now.ticks + wait;
            if is_first {
                return;
            }
            self.expiry_at = Some("".into());
        }
        let Some(from) = self.expiry_at.take() else {
            return;
        };
        let loaded = self.shelves.iter().filter(|(_, shelf)| shelf.is_loaded);
        let loaded: BTreeSet<u32> = loaded.map(|(partition, _)| *partition).collect();
        let (groups, mut cx) = self.parts(now, out);
        let mut rest = groups.range_mut(from..);
        for (_, group) in rest.by_ref().take(EXPIRY_GROUPS_PER_TICK) {
            // While a log is being read, a newer commit may follow in it.
            if loaded.contains(&group.partition) {
                group.expire(wall, &mut cx);
            }
        }
        let next = rest.next().map(|(id, _)| id.clone());
        self.expiry_at = next;
    }

    /// A topic is gone, and so are the offsets in it.
    pub fn topic_deleted(&mut self, topic: &str, now: Now, out: &mut Effects) {
        let (groups, mut cx) = self.parts(now, out);
        for group in groups.values_mut() {
            let gone = group.offsets.places_of(topic);
            group.give_up(gone, Vec::new(), After::Nothing, &mut cx);
        }
    }

    /// The broker stops: members that wait are told to look for another coordinator.
    pub fn stop(&mut self, now: Now, out: &mut Effects) {
        let (groups, mut cx) = self.parts(now, out);
        for group in groups.values_mut() {
            group.refuse_syncs(GroupError::NotCoordinator, &mut cx);
            group.refuse_joins(GroupError::NotCoordinator, &mut cx);
        }
    }

    /// Another node coordinates the groups of this partition: they are forgotten here, and members
    /// that wait are told to look for it.
    pub fn close(&mut self, partition: u32, now: Now, out: &mut Effects) {
        let (groups, mut cx) = self.parts(now, out);
        let is_here = |group: &Group| group.partition == partition;
        for group in groups.values_mut().filter(|group| is_here(group)) {
            group.refuse_syncs(GroupError::NotCoordinator, &mut cx);
            group.refuse_joins(GroupError::NotCoordinator, &mut cx);
            cx.usage.sub(group.bytes());
        }
        groups.retain(|_, group| !is_here(group));
        self.shelves.remove(&partition);
        self.claims.close(partition, &mut self.usage);
        self.held.retain(|(own, _), _| *own != partition);
    }

    /// Bytes that groups and offsets take, roughly.
    pub fn memory_bytes(&self) -> usize {
        self.usage.bytes
    }
}

/// The answer about a group that does not exist.
fn without_group(ask: Ask) -> Answer {
    match ask {
        Ask::Leave { members, .. } => {
            let unknown = vec![Err(GroupError::UnknownMember); members.len()];
            Answer::Left(Ok(unknown))
        }
        Ask::Fetch { places, .. } => {
            let places = places.unwrap_or_default().into_iter();
            Answer::Fetched(Ok(places
                .map(|place| offsets::fetched(place, None))
                .collect()))
        }
        Ask::Sync(_) | Ask::Heartbeat(_) | Ask::Join(_) | Ask::Commit(_) => {
            ask.refused(GroupError::UnknownMember)
        }
        Ask::Beat(_) | Ask::DescribeConsumers { .. } => ask.refused(GroupError::GroupNotFound),
        Ask::StreamsBeat(_) | Ask::DescribeStreams { .. } => ask.refused(GroupError::GroupNotFound),
        Ask::Describe { .. } | Ask::Delete { .. } | Ask::DeleteOffsets { .. } => {
            ask.refused(GroupError::GroupNotFound)
        }
        Ask::Claim { .. } | Ask::Release { .. } => ask.refused(GroupError::GroupNotFound),
        Ask::List { .. } => Answer::Listed(Ok(Vec::new())),
    }
}
