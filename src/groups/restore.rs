//! Loading of groups by replaying their `__consumer_offsets` partition.

use bytes::Bytes;
use uuid::Uuid;

use super::consumer::ConsumerGroup;
use super::context::{Effects, OnWritten, Usage};
use super::coordinator::{Groups, OffsetsPartition};
use super::group::Group;
use super::member::Member;
use super::offset_store::StoredOffset;
use super::rebalance_reason::Cause;
use super::records::{Change, GroupRecord, MemberRecord, topic_id_in};
use super::state::{State, Unsynced};
use super::streams::StreamsGroup;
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
        let Some(change) = Change::decode(key, value.clone()) else {
            return false;
        };
        let topic_id = change.committed_topic().and_then(|_| topic_id_in(&value?));
        let id = change.group().clone();
        let mut classic = None;
        let creates_group = match &change {
            Change::Claim { is_there, .. } => {
                (self.claims).replay(&id, partition, *is_there, &mut self.usage);
                false
            }
            Change::Group { value, .. } => {
                classic = match value.as_deref().map(GroupRecord::decode) {
                    Some(None) => return false,
                    decoded => decoded.flatten(),
                };
                true
            }
            Change::Offset { value, .. } => value.is_some(),
            Change::Part { .. } | Change::Streams { .. } => !change.is_tombstone(),
        };
        if creates_group {
            self.create(&id, partition, now);
        }
        let Some(group) = self.groups.get_mut(&id) else {
            return true;
        };
        let (usage, is_tombstone) = (&mut self.usage, change.is_tombstone());
        match &change {
            Change::Offset { place, value, .. } => {
                group.offsets.start_write(place, usage);
                if let Some(producer_id) = producer_id.filter(|_| value.is_some()) {
                    self.add_pending_offset(partition, producer_id, change, topic_id);
                } else {
                    let value = value.clone().map(|it| StoredOffset::new(it, topic_id));
                    group.offsets.finish_write(place, Some(value), usage);
                }
            }
            Change::Part { part, .. } => group.replay::<ConsumerGroup>(part, is_tombstone, usage),
            Change::Streams { part, .. } => group.replay::<StreamsGroup>(part, is_tombstone, usage),
            Change::Group { .. } => group.restore(partition, classic, usage),
            Change::Claim { .. } => {}
        }
        self.remove_if_unused(&id);
        true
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
            group.renew_sessions(&mut cx);
            group.modern_loaded::<ConsumerGroup>(&mut cx);
            group.modern_loaded::<StreamsGroup>(&mut cx);
            if group.members.len() > cx.config.members_max as usize {
                group.add_rebalance_cause(&"".into(), Cause::TooManyMembers, &cx);
                group.prepare_rebalance(&mut cx);
            }
            let mut removed = group.offsets.keys();
            removed.retain(|(topic, _)| !topic_exists(topic));
            let settled = group.offsets.settled();
            let former = settled.filter(|(key, it)| it.is_of_former_topic(&key.0, cx.topics));
            removed.extend(former.map(|(key, _)| key));
            group.write_tombstones(removed, Vec::new(), OnWritten::Nothing, &mut cx);
        }
    }
}

impl Group {
    /// Replays a GroupMetadata record, or its tombstone.
    fn restore(&mut self, partition: u32, record: Option<GroupRecord>, usage: &mut Usage) {
        let has_record = record.is_some();
        if !has_record && (self.consumer.is_some() || self.streams.is_some()) {
            // The group has changed type since.
            return;
        }
        let record = record.unwrap_or_default();
        usage.sub(self.membership_bytes());
        *self = Self {
            offsets: std::mem::take(&mut self.offsets),
            has_record,
            generation: record.generation.max(0),
            protocol_type: record.protocol_type,
            protocol: record.protocol,
            ..Self::new(self.id.clone(), partition, record.since)
        };
        if !record.members.is_empty() {
            self.leader = record.leader;
            // Members that had not synced yet have one session timeout to do so.
            let unsynced = Unsynced::default();
            self.state = State::Stable { unsynced };
        }
        for member in record.members {
            self.insert(restored(member, self.protocol.as_ref()), usage);
        }
        self.update_subscriptions();
        self.exempt_inherited_violation();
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
        ..Member::default()
    }
}
