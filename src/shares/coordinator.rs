//! All share groups whose partition of `__share_group_state` is on this shard.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;

use super::ask::ShareError;
use super::ask::{
    Answer, Ask, Beat, Beaten, Caller, Described, GroupId, GroupState, Listed, Place, Reached,
};
use super::config::ShareConfig;
use super::members::{Members, Topics};
use super::partition::{MemberId, Saved};
use super::records::{Kept, Record, decode, decode_key};
use crate::base::limits::{GROUP_BATCH_BYTES, SHARERS_BYTES};
use crate::base::{ByName, Now, Ticks};

/// About the memory that a group takes without members.
const GROUP_BYTES: usize = 256;

/// An upper bound of the size of a record without runs, not counting the group's id.
const INITIAL_RECORD_BYTES: usize = 128;

/// The start offset of a share partition whose leader is to apply `share.auto.offset.reset`.
const UNDECIDED: i64 = -1;

/// Where the record stands that says no more than that a group is there.
const ITSELF: Place = (uuid::Uuid::nil(), -1);

/// Names a write until it has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteId(pub u64);

/// Records for one partition of `__share_group_state`.
#[derive(Debug)]
pub struct Write {
    pub id: WriteId,
    pub partition: u32,
    pub records: Vec<Record>,
}

/// What is to be done now.
#[derive(Debug, Default)]
pub struct Effects {
    pub writes: Vec<Write>,
    pub answers: Vec<(Caller, Answer)>,
}

/// The coordinator of one shard.
#[derive(Debug)]
pub struct ShareGroups {
    config: ByName<ShareConfig>,
    groups: BTreeMap<GroupId, Group>,
    /// Partitions of `__share_group_state`, and whether each has been read.
    shelves: BTreeMap<u32, bool>,
    /// Answers that wait for their records to be durable.
    writes: BTreeMap<WriteId, (Caller, Answer)>,
    last_write: u64,
}

#[derive(Debug, Default)]
struct Group {
    partition: u32,
    members: Members,
    places: BTreeMap<Place, Kept>,
    /// It had a member, and was not deleted since: it is there without members, too.
    is_kept: bool,
}

impl ShareGroups {
    pub fn new(config: ShareConfig) -> Self {
        Self {
            config: ByName::new(config),
            groups: BTreeMap::new(),
            shelves: BTreeMap::new(),
            writes: BTreeMap::new(),
            last_write: 0,
        }
    }

    /// What is set for one group from now on; None: nothing. Members learn of it with their next
    /// heartbeats.
    pub fn configure(&mut self, group: &GroupId, own: Option<ShareConfig>) {
        self.config.set(group, own);
    }

    /// Answers a question about a group of this partition, now or once its records are durable.
    pub fn ask(
        &mut self,
        caller: Caller,
        partition: u32,
        ask: Ask,
        topics: Topics<'_>,
        now: Now,
        out: &mut Effects,
    ) {
        if let Err(error) = self.check(partition, &ask) {
            return out.answers.push((caller, ask.refused(error)));
        }
        let answer = match ask {
            Ask::Beat(beat) => return self.beat((caller, partition), beat, topics, now, out),
            Ask::Describe { group } => {
                let found = self.groups.get(&group).ok_or(ShareError::GroupNotFound);
                Answer::Described(found.map(Group::described))
            }
            Ask::Offsets { group, counts } => {
                let found = self.groups.get(&group);
                let places = found.into_iter().flat_map(|group| &group.places);
                let reached = |(place, kept): (&Place, &Kept)| {
                    let done = counts.then(|| kept.saved.done());
                    Reached(*place, kept.saved.start, kept.leader_epoch, done)
                };
                Answer::Offsets(Ok(places.map(reached).collect()))
            }
            Ask::List => {
                let listed = |(id, group): (&GroupId, &Group)| Listed {
                    group: id.clone(),
                    state: group.state(),
                };
                Answer::Listed(Ok(self.groups.iter().map(listed).collect()))
            }
            Ask::Read { .. } | Ask::Write { .. } | Ask::Reset { .. } | Ask::Delete { .. } => {
                return self.change(caller, partition, ask, now, out);
            }
        };
        out.answers.push((caller, answer));
    }

    /// Whether the question may be asked here and now.
    fn check(&self, partition: u32, ask: &Ask) -> Result<(), ShareError> {
        let Some(group) = ask.group() else {
            let is_loaded = self.shelves.values().all(|is_loaded| *is_loaded);
            return is_loaded.then_some(()).ok_or(ShareError::Loading);
        };
        match self.shelves.get(&partition) {
            _ if group.is_empty() => Err(ShareError::InvalidGroupId),
            None => Err(ShareError::NotCoordinator),
            Some(false) => Err(ShareError::Loading),
            Some(true) => Ok(()),
        }
    }

    fn beat(
        &mut self,
        (caller, partition): (Caller, u32),
        beat: Beat,
        topics: Topics<'_>,
        now: Now,
        out: &mut Effects,
    ) {
        let (id, member) = (beat.group.clone(), beat.member.clone());
        let was_kept = self.groups.get(&id).is_some_and(|group| group.is_kept);
        let answer = Answer::Beaten(self.beaten(beat, partition, topics, now.ticks));
        let Some(group) = self.groups.get_mut(&id) else {
            return out.answers.push((caller, answer));
        };
        let mut records = Vec::from_iter(group.creation_record(&id, was_kept, now));
        let initialized = group.initialize(&member, topics, now);
        records.extend(group.records(&id, initialized, now));
        // A topic may have more partitions than a batch can hold. The log keeps the order of the
        // batches, so the response only waits for the last one.
        let batch_records =
            (GROUP_BATCH_BYTES.as_usize() / (INITIAL_RECORD_BYTES + id.len())).max(1);
        let mut batches = records.chunks(batch_records);
        let last = batches.next_back().unwrap_or_default();
        for batch in batches {
            self.start_write(partition, batch.to_vec(), out);
        }
        self.write(partition, last.to_vec(), (caller, answer), out);
    }

    /// The answer waits for the records, if there are any, to be durable.
    fn write(
        &mut self,
        partition: u32,
        records: Vec<Record>,
        answer: (Caller, Answer),
        out: &mut Effects,
    ) {
        if records.is_empty() {
            return out.answers.push(answer);
        }
        let id = self.start_write(partition, records, out);
        self.writes.insert(id, answer);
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

    fn beaten(
        &mut self,
        beat: Beat,
        partition: u32,
        topics: Topics<'_>,
        now: Ticks,
    ) -> Result<Beaten, ShareError> {
        let id = beat.group.clone();
        if beat.topics.is_some() {
            let groups = self.groups.values();
            let groups = groups.map(|group| GROUP_BYTES + group.members.bytes());
            if groups.sum::<usize>() + beat.bytes() > SHARERS_BYTES.as_usize() {
                return Err(ShareError::GroupIsFull);
            }
        }
        let group = self.groups.entry(id.clone()).or_default();
        group.partition = partition;
        let result = group.members.beat(beat, topics, self.config.of(&id), now);
        group.is_kept |= result.is_ok();
        self.forget_if_vacant(&id);
        result
    }

    /// What is kept changes, and the answer waits for that to be durable.
    fn change(&mut self, caller: Caller, partition: u32, ask: Ask, now: Now, out: &mut Effects) {
        let refusal = ask.refused(ShareError::Fenced);
        let Some(id) = ask.group().cloned() else {
            return;
        };
        let group = self.groups.entry(id.clone()).or_default();
        group.partition = partition;
        let was_kept = group.is_kept;
        let changed = match ask {
            Ask::Read {
                place,
                leader_epoch,
                ..
            } => group.read(place, leader_epoch, now),
            Ask::Write {
                place,
                leader_epoch,
                state_epoch,
                saved,
                ..
            } => group.write(place, (leader_epoch, state_epoch), saved),
            Ask::Reset { offsets, .. } => group.reset(&offsets, now),
            Ask::Delete { topics, .. } => group.delete(topics.as_deref()),
            _ => return,
        };
        match changed {
            Ok((places, answer)) => {
                let mut records = Vec::from_iter(group.creation_record(&id, was_kept, now));
                records.extend(group.records(&id, places, now));
                self.write(partition, records, (caller, answer), out);
            }
            Err(error) => out.answers.push((caller, refusal.failed(error))),
        }
        self.forget_if_vacant(&id);
    }

    /// The records are durable, or were not written.
    pub fn written(&mut self, write: WriteId, result: Result<(), ShareError>, out: &mut Effects) {
        if let Some((caller, answer)) = self.writes.remove(&write) {
            let answer = match result {
                Ok(()) => answer,
                // What is in memory is ahead of the log. Whoever asked asks again.
                Err(error) => answer.failed(error),
            };
            out.answers.push((caller, answer));
        }
    }

    /// A topic was deleted: what was kept of its partitions goes, too.
    pub fn topic_deleted(&mut self, topic: uuid::Uuid, out: &mut Effects) {
        let mut gone: BTreeMap<u32, Vec<Record>> = BTreeMap::new();
        for (id, group) in &mut self.groups {
            let places = group.places.extract_if(.., |place, _| place.0 == topic);
            let records = places.map(|(place, _)| Record::of(id, place, None));
            gone.entry(group.partition).or_default().extend(records);
        }
        self.groups.retain(|_, group| !group.is_vacant());
        for (partition, records) in gone.into_iter().filter(|(_, it)| !it.is_empty()) {
            self.start_write(partition, records, out);
        }
    }

    fn forget_if_vacant(&mut self, id: &GroupId) {
        if self.groups.get(id).is_some_and(Group::is_vacant) {
            self.groups.remove(id);
        }
    }

    /// Ends sessions.
    pub fn wake(&mut self, now: Ticks) {
        self.groups.retain(|_, group| {
            group.members.expire(now);
            !group.is_vacant()
        });
    }

    pub fn wake_at(&self) -> Option<Ticks> {
        let groups = self.groups.values();
        groups.filter_map(|group| group.members.next_expiry()).min()
    }

    /// This partition is here from now on. Questions about its groups are refused until `loaded`.
    pub fn open(&mut self, partition: u32) {
        self.shelves.insert(partition, false);
    }

    /// Another node leads this partition.
    pub fn close(&mut self, partition: u32) {
        self.shelves.remove(&partition);
        self.groups.retain(|_, group| group.partition != partition);
    }

    /// One record of the partition's log, in order. False: it can not be read, and is passed over.
    pub fn replay(&mut self, partition: u32, key: &[u8], value: Option<Bytes>) -> bool {
        let Some((id, place)) = decode_key(key) else {
            return false;
        };
        let kept = match value.as_deref().map(decode) {
            Some(None) => return false,
            Some(Some(kept)) => Some(kept),
            None => None,
        };
        let group = self.groups.entry(id.clone()).or_default();
        group.partition = partition;
        match kept {
            kept if place == ITSELF => group.is_kept = kept.is_some(),
            Some(kept) => drop(group.places.insert(place, kept)),
            None => drop(group.places.remove(&place)),
        };
        self.forget_if_vacant(&id);
        true
    }

    /// The partition's log has been read to its end.
    pub fn loaded(&mut self, partition: u32) {
        if let Some(is_loaded) = self.shelves.get_mut(&partition) {
            *is_loaded = true;
        }
        // Those that were deleted have left nothing.
        let all = self.groups.values_mut();
        let own = all.filter(|group| group.partition == partition);
        own.for_each(|group| group.is_kept |= !group.places.is_empty());
    }
}

/// The places whose records are to be written, and the answer after that.
type Changed = Result<(Vec<Place>, Answer), ShareError>;

impl Group {
    fn is_vacant(&self) -> bool {
        self.members.is_empty() && self.places.is_empty() && !self.is_kept
    }

    /// The record by which a new group exists after a restart, whether it has offsets or not. None
    /// if the group is not new.
    fn creation_record(&self, id: &GroupId, was_kept: bool, now: Now) -> Option<Record> {
        let kept = Kept {
            since: now.wall,
            ..Kept::default()
        };
        (self.is_kept && !was_kept).then(|| Record::of(id, ITSELF, Some((&kept, now.wall))))
    }

    fn state(&self) -> GroupState {
        match self.members.is_empty() {
            true => GroupState::Empty,
            false => GroupState::Stable,
        }
    }

    fn described(&self) -> Described {
        Described {
            state: self.state(),
            epoch: self.members.epoch,
            members: self.members.described(),
        }
    }

    /// The records that persist the current state of these share partitions.
    fn records(&self, id: &GroupId, places: Vec<Place>, now: Now) -> Vec<Record> {
        let record = |place| {
            let kept = self.places.get(&place).map(|kept| (kept, now.wall));
            Record::of(id, place, kept)
        };
        places.into_iter().map(record).collect()
    }

    /// Creates the missing share partitions of the topics that a member subscribes to, and returns
    /// them. All partitions of a topic are created at once, so that those which are added to it
    /// later can be told from those that no member has fetched yet.
    fn initialize(&mut self, member: &MemberId, topics: Topics<'_>, now: Now) -> Vec<Place> {
        let mut created = Vec::new();
        let names = self.members.subscription(member).iter();
        for (topic, partitions) in names.filter_map(|name| topics(name)) {
            let initial = self.initial_state(topic, now);
            for place in (0..partitions as i32).map(|index| (topic, index)) {
                if let Entry::Vacant(entry) = self.places.entry(place) {
                    entry.insert(initial.clone());
                    created.push(place);
                }
            }
        }
        created
    }

    /// The state of a new share partition of `topic`. `share.auto.offset.reset` only applies to a
    /// topic that is new to the group. Any other partition starts at offset 0, or the records
    /// produced to it before its first fetch would never be delivered (KAFKA-20742).
    fn initial_state(&self, topic: uuid::Uuid, now: Now) -> Kept {
        let mut known = self.places.range((topic, 0)..=(topic, i32::MAX));
        Kept {
            since: now.wall,
            saved: Saved {
                start: known.next().map_or(UNDECIDED, |_| 0),
                runs: Vec::new(),
            },
            ..Kept::default()
        }
    }

    /// A leader begins: none before it may write any more, not after a restart of this coordinator
    /// either.
    fn read(&mut self, place: Place, leader_epoch: i32, now: Now) -> Changed {
        self.is_kept = true;
        // The state is missing if the previous coordinator failed before it was durable.
        let initial = self.initial_state(place.0, now);
        let kept = self.places.entry(place).or_insert(Kept {
            number: -1,
            leader_epoch: -1,
            ..initial
        });
        if leader_epoch < kept.leader_epoch {
            return Err(ShareError::Fenced);
        }
        let answer = Answer::Read(Ok((kept.state_epoch, kept.saved.clone())));
        if leader_epoch == kept.leader_epoch {
            return Ok((Vec::new(), answer));
        }
        kept.leader_epoch = leader_epoch;
        kept.number += 1;
        Ok((vec![place], answer))
    }

    fn write(&mut self, place: Place, (leader, state): (i32, i32), saved: Saved) -> Changed {
        let kept = self.places.get_mut(&place).ok_or(ShareError::Fenced)?;
        if leader != kept.leader_epoch || state != kept.state_epoch {
            return Err(ShareError::Fenced);
        }
        kept.saved = saved;
        kept.number += 1;
        Ok((vec![place], Answer::Done(Ok(()))))
    }

    fn reset(&mut self, offsets: &[(Place, i64)], now: Now) -> Changed {
        if !self.members.is_empty() {
            return Err(ShareError::NotEmpty);
        }
        self.is_kept |= !offsets.is_empty();
        for (place, start) in offsets {
            let kept = self.places.entry(*place).or_insert_with(|| Kept {
                number: -1,
                state_epoch: -1,
                leader_epoch: -1,
                since: now.wall,
                ..Kept::default()
            });
            kept.state_epoch += 1;
            kept.number += 1;
            kept.saved = Saved {
                start: *start,
                runs: Vec::new(),
            };
        }
        let places = offsets.iter().map(|(place, _)| *place).collect();
        Ok((places, Answer::Done(Ok(()))))
    }

    fn delete(&mut self, topics: Option<&[uuid::Uuid]>) -> Changed {
        if self.is_vacant() {
            return Err(ShareError::GroupNotFound);
        }
        if !self.members.is_empty() {
            return Err(ShareError::NotEmpty);
        }
        let itself = (self.is_kept && topics.is_none()).then_some(ITSELF);
        self.is_kept &= topics.is_some();
        let is_meant = |place: &Place| topics.is_none_or(|topics| topics.contains(&place.0));
        let places = self.places.extract_if(.., |place, _| is_meant(place));
        let places = places.map(|(place, _)| place).chain(itself).collect();
        Ok((places, Answer::Done(Ok(()))))
    }
}
