//! Loading of groups by replaying their `__consumer_offsets` partition.

use bytes::Bytes;
use uuid::Uuid;

use super::context::{Effects, OnWritten};
use super::coordinator::{Groups, OffsetsPartition};
use super::group::Group;
use super::member::Member;
use super::offset_store::StoredOffset;
use super::rebalance_reason::Cause;
use super::records::{Change, GroupRecord, MemberRecord, topic_id_in};
use super::request::GroupId;
use super::state::{State, Unsynced};
use thalweg_base::Now;

impl Groups {
    /// Starts loading a partition. Requests for its groups are rejected until `loaded` is called.
    pub fn open(&mut self, partition: u32) {
        self.partitions
            .insert(partition, OffsetsPartition::default());
    }

    /// Replays the next record of the log. `producer_id` is set for a transactional record. Returns
    /// false if the record cannot be decoded and was skipped.
    pub fn replay(
        &mut self,
        partition: u32,
        key: &[u8],
        value: Option<Bytes>,
        producer_id: Option<i64>,
        now: Now,
    ) -> bool {
        // The groups of other partitions are served meanwhile.
        self.raise_limits_for_stored();
        self.replay_record(partition, key, value, producer_id, now)
    }

    fn replay_record(
        &mut self,
        partition: u32,
        key: &[u8],
        value: Option<Bytes>,
        producer_id: Option<i64>,
        now: Now,
    ) -> bool {
        let Some(change) = Change::decode(key, value.clone()) else {
            return false;
        };
        let topic_id = change.committed_topic().and_then(|_| topic_id_in(&value?));
        let id = change.group().clone();
        if let (Some(producer_id), Change::Offset { place, value, .. }) = (producer_id, &change)
            && value.is_some()
        {
            self.create(&id, partition, now);
            if let Some(group) = self.groups.get_mut(&id) {
                group.offsets.start_write(place, &mut self.usage);
            }
            self.add_pending_offset(partition, producer_id, change, topic_id);
            return true;
        }
        match change {
            Change::Offset { place, value, .. } => {
                if value.is_some() || self.groups.contains_key(&id) {
                    self.create(&id, partition, now);
                }
                if let Some(group) = self.groups.get_mut(&id) {
                    group.offsets.start_write(&place, &mut self.usage);
                    let value = value.map(|it| StoredOffset::new(it, topic_id));
                    group
                        .offsets
                        .finish_write(&place, Some(value), &mut self.usage);
                }
            }
            Change::Part { .. } | Change::Streams { .. } => {
                self.replay_modern(&id, partition, &change, now);
            }
            Change::Claim {
                is_there: exists, ..
            } => {
                (self.claims).replay(&id, partition, exists, &mut self.usage);
            }
            // The group has changed type since.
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
        self.remove_if_unused(&id);
        true
    }

    /// Replays a consumer group or streams group record.
    fn replay_modern(&mut self, id: &GroupId, partition: u32, change: &Change, now: Now) {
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

    /// Stores a durable transactional offset until its transaction ends.
    pub(super) fn add_pending_offset(
        &mut self,
        partition: u32,
        producer_id: i64,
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
            group
                .offsets
                .add_pending(producer_id, place, value, &mut self.usage);
            self.txn_groups
                .entry((partition, producer_id))
                .or_default()
                .insert(id);
        }
    }

    /// Commits or aborts a producer's pending offsets in `partition`, on a transaction marker.
    pub fn complete_txn(&mut self, partition: u32, producer_id: i64, is_commit: bool) {
        let groups = self
            .txn_groups
            .remove(&(partition, producer_id))
            .unwrap_or_default();
        for id in groups {
            if let Some(group) = self.groups.get_mut(&id) {
                group
                    .offsets
                    .complete_txn(producer_id, is_commit, &mut self.usage);
            }
            self.remove_if_unused(&id);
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
        let consumer = group.consumer.as_ref().map_or(0, |group| group.bytes());
        let streams = group.streams.as_ref().map_or(0, |group| group.bytes());
        self.usage.sub(members + consumer + streams);
        let mut fresh = Group::new(id.clone(), partition, record.since);
        fresh.offsets = std::mem::take(&mut group.offsets);
        fresh.has_record = has_record;
        fresh.generation = record.generation.max(0);
        fresh.protocol_type = record.protocol_type;
        fresh.leader = record.leader.filter(|_| !record.members.is_empty());
        if !record.members.is_empty() {
            // Members that had not synced yet have one session timeout to do so.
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
        fresh.update_subscriptions();
        *group = fresh;
    }

    /// Finishes loading a partition and starts the members' sessions. Also deletes the offsets of
    /// deleted topics, in case a crash prevented that.
    pub fn loaded(
        &mut self,
        partition: u32,
        topic_exists: &dyn Fn(&str) -> bool,
        now: Now,
        out: &mut Effects,
    ) {
        if let Some(hosted) = self.partitions.get_mut(&partition) {
            hosted.is_loaded = true;
        }
        self.raise_limits_for_stored();
        let (groups, mut cx) = self.parts(now, out);
        let here = groups
            .values_mut()
            .filter(|group| group.partition == partition);
        for group in here {
            let ids: Vec<_> = group.members.keys().cloned().collect();
            for id in ids {
                group.renew_session(&id, &mut cx);
            }
            if group.consumer.is_some() {
                group.consumer_loaded(&mut cx);
            }
            if group.streams.is_some() {
                group.streams_loaded(&mut cx);
            }
            if group.members.len() > cx.config.members_max as usize {
                group.add_rebalance_cause(&"".into(), Cause::TooManyMembers, &cx);
                group.prepare_rebalance(&mut cx);
            }
            let mut removed = group.offsets.keys();
            removed.retain(|(topic, _)| !topic_exists(topic));
            let settled = group.offsets.settled();
            let former = settled.filter(|(place, it)| it.is_of_former_topic(&place.0, cx.topics));
            removed.extend(former.map(|(place, _)| place));
            group.write_tombstones(removed, Vec::new(), OnWritten::Nothing, &mut cx);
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
        timer: None,
    }
}
