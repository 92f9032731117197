//! How groups come back after a start: from the records of their partition.

use bytes::Bytes;
use uuid::Uuid;

use super::ask::GroupId;
use super::context::{After, Effects};
use super::coordinator::{Groups, Shelf};
use super::group::Group;
use super::member::Member;
use super::offset_store::StoredOffset;
use super::records::{Change, GroupRecord, MemberRecord, topic_id_in};
use super::state::{State, Unsynced};
use super::story::Why;
use crate::base::Now;

impl Groups {
    /// This partition is here from now on. Questions about its groups are refused until `loaded`.
    pub fn open(&mut self, partition: u32) {
        self.shelves.insert(partition, Shelf::default());
    }

    /// One record of the partition's log, in order. `holder`: it counts once that has decided so.
    /// False: it can not be read, and is passed over.
    pub fn replay(
        &mut self,
        partition: u32,
        key: &[u8],
        value: Option<Bytes>,
        holder: Option<i64>,
        now: Now,
    ) -> bool {
        let Some(change) = Change::decode(key, value.clone()) else {
            return false;
        };
        let topic_id = change.committed_topic().and_then(|_| topic_id_in(&value?));
        let id = change.group().clone();
        if let (Some(holder), Change::Offset { place, value, .. }) = (holder, &change)
            && value.is_some()
        {
            self.create(&id, partition, now);
            if let Some(group) = self.groups.get_mut(&id) {
                group.offsets.began(place, &mut self.usage);
            }
            self.hold(partition, holder, change, topic_id);
            return true;
        }
        match change {
            Change::Offset { place, value, .. } => {
                if value.is_some() || self.groups.contains_key(&id) {
                    self.create(&id, partition, now);
                }
                if let Some(group) = self.groups.get_mut(&id) {
                    group.offsets.began(&place, &mut self.usage);
                    let value = value.map(|it| StoredOffset::new(it, topic_id));
                    group.offsets.ended(&place, Some(value), &mut self.usage);
                }
            }
            Change::Part { .. } | Change::Streams { .. } => {
                self.replay_part(&id, partition, &change, now);
            }
            Change::Claim { is_there, .. } => {
                (self.claims).replay(&id, partition, is_there, &mut self.usage);
            }
            // It has become a group of another kind since.
            Change::Group { value: None, .. } if !self.is_classic(&id) => {}
            Change::Group { value, .. } => {
                let record = match &value {
                    Some(value) => match GroupRecord::decode(value) {
                        Some(record) => record,
                        None => return false,
                    },
                    None => GroupRecord::default(),
                };
                self.restore(&id, partition, record, value.is_some(), now);
            }
        }
        self.forget_if_vacant(&id);
        true
    }

    /// A part of a consumer group or of a streams group.
    fn replay_part(&mut self, id: &GroupId, partition: u32, change: &Change, now: Now) {
        let is_tombstone = match change {
            Change::Part { part, .. } => part.is_tombstone(),
            Change::Streams { part, .. } => part.is_tombstone(),
            Change::Claim { .. } | Change::Offset { .. } | Change::Group { .. } => return,
        };
        if !is_tombstone {
            self.create(id, partition, now);
        }
        let Some(group) = self.groups.get_mut(id) else {
            return;
        };
        match change {
            Change::Part { part, .. } => group.replay(part, &mut self.usage),
            Change::Streams { part, .. } => group.replay_streams(part, &mut self.usage),
            Change::Claim { .. } | Change::Offset { .. } | Change::Group { .. } => {}
        }
    }

    /// An offset is durable that counts once its holder has decided so.
    pub(super) fn hold(
        &mut self,
        partition: u32,
        holder: i64,
        change: Change,
        topic_id: Option<Uuid>,
    ) {
        let Change::Offset {
            group: id,
            place,
            value: Some(value),
        } = change
        else {
            return;
        };
        if let Some(group) = self.groups.get_mut(&id) {
            let value = StoredOffset::new(value, topic_id);
            group.has_had_offsets = true;
            group.offsets.hold(holder, place, value, &mut self.usage);
            self.held.entry((partition, holder)).or_default().insert(id);
        }
    }

    /// The holder has decided whether its offsets in this partition count.
    pub fn decide(&mut self, partition: u32, holder: i64, counts: bool) {
        let groups = self.held.remove(&(partition, holder)).unwrap_or_default();
        for id in groups {
            if let Some(group) = self.groups.get_mut(&id) {
                group.offsets.decide(holder, counts, &mut self.usage);
            }
            self.forget_if_vacant(&id);
        }
    }

    fn is_classic(&self, id: &GroupId) -> bool {
        let group = self.groups.get(id);
        group.is_none_or(|group| group.consumer.is_none() && group.streams.is_none())
    }

    fn restore(
        &mut self,
        id: &GroupId,
        partition: u32,
        record: GroupRecord,
        has_record: bool,
        now: Now,
    ) {
        self.create(id, partition, now);
        let Some(group) = self.groups.get_mut(id) else {
            return;
        };
        let members: usize = group.members.values().map(Member::bytes).sum();
        let consumer = group.consumer.as_ref().map_or(0, |own| own.bytes());
        let streams = group.streams.as_ref().map_or(0, |own| own.bytes());
        self.usage.sub(members + consumer + streams);
        let mut fresh = Group::new(id.clone(), partition, record.since);
        fresh.offsets = std::mem::take(&mut group.offsets);
        fresh.has_record = has_record;
        fresh.generation = record.generation.max(0);
        fresh.protocol_type = record.protocol_type;
        fresh.leader = record.leader.filter(|_| !record.members.is_empty());
        if !record.members.is_empty() {
            // Members that had not fetched their assignment have their session to do so.
            let unsynced = Unsynced::default();
            fresh.state = State::Stable { unsynced };
        }
        for member in record.members {
            let member = restored(member, record.protocol.as_ref());
            if let Some(instance) = &member.instance {
                fresh.instances.insert(instance.clone(), member.id.clone());
            }
            self.usage.add(member.bytes());
            fresh.members.insert(member.id.clone(), member);
        }
        fresh.protocol = record.protocol;
        fresh.look_at_subscriptions();
        *group = fresh;
    }

    /// The partition's log has been read to its end: the sessions of its members begin. Offsets of
    /// topics that were deleted are given up: a crash may have prevented that.
    pub fn loaded(
        &mut self,
        partition: u32,
        is_topic: &dyn Fn(&str) -> bool,
        now: Now,
        out: &mut Effects,
    ) {
        if let Some(shelf) = self.shelves.get_mut(&partition) {
            shelf.is_loaded = true;
        }
        let (groups, mut cx) = self.parts(now, out);
        let here = groups
            .values_mut()
            .filter(|group| group.partition == partition);
        for group in here {
            let ids: Vec<_> = group.members.keys().cloned().collect();
            for id in ids {
                group.heard(&id, &mut cx);
            }
            if group.consumer.is_some() {
                group.consumer_loaded(&mut cx);
            }
            if group.streams.is_some() {
                group.streams_loaded(&mut cx);
            }
            if group.members.len() > cx.config.members_max as usize {
                group.blame(&"".into(), Why::TooMany, &cx);
                group.prepare(&mut cx);
            }
            let mut gone = group.offsets.places();
            gone.retain(|(topic, _)| !is_topic(topic));
            let settled = group.offsets.settled();
            let former = settled.filter(|(place, it)| it.is_of_former_topic(&place.0, cx.topics));
            gone.extend(former.map(|(place, _)| place));
            group.give_up(gone, Vec::new(), After::Nothing, &mut cx);
        }
    }
}

fn restored(record: MemberRecord, protocol: Option<&std::sync::Arc<str>>) -> Member {
    let protocol = protocol.cloned().unwrap_or_else(|| "".into());
    Member {
        id: record.member,
        instance: record.instance,
        client_id: record.client_id,
        client_host: record.client_host,
        rebalance_timeout_ms: record.rebalance_timeout_ms,
        session_timeout_ms: record.session_timeout_ms,
        protocols: vec![(protocol, record.subscription)],
        assignment: record.assignment,
        joining: None,
        syncing: None,
        is_new: false,
        deadline: None,
        alarm: None,
    }
}
