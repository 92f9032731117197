//! Transactional and plain offset commits, including those of zombie members.

use bytes::Bytes;
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;

use super::producing::OpenTxn;
use super::{BACKOFF, CLIENTS, Simulation, TOPICS, TRIES_MAX, is_retriable, name, text};
use simulator::clients::requests::offset_commit;

/// A member of a group: its id and generation.
pub type Member = (StrBytes, i32);

/// Returns the identity for commits without membership, which only an empty group accepts.
fn no_member() -> Member {
    (StrBytes::default(), -1)
}

impl Simulation {
    fn group(client: usize) -> GroupId {
        GroupId(text(&format!("group-{client}")))
    }

    /// Commits a new group offset in the client's open transaction.
    pub(super) fn commit_in_transaction(&mut self, client: usize, producer: (i64, i16)) {
        let member = self.clients[client].member.clone();
        let offset = self.model.next_offset();
        match self.send_offset((client, client), producer, member, offset) {
            Some(0) => {
                if let Some(open) = &mut self.clients[client].open {
                    open.offset = Some(offset);
                }
            }
            _ => self.abandon(client),
        }
    }

    /// Commits a new group offset outside a transaction, possibly overtaking an open one.
    pub(super) fn commit_plainly(&mut self, client: usize) {
        let member = self.clients[client].member.clone();
        let offset = self.model.next_offset();
        match self.send_plainly(client, member.unwrap_or_else(no_member), offset) {
            Some(0) => self.model.offset_committed(client, offset),
            Some(_) => {}
            None => self.model.offset_unknown(client, offset),
        }
    }

    fn send_plainly(&mut self, group: usize, member: Member, offset: i64) -> Option<i16> {
        let request = offset_commit(&Self::group(group), TOPICS[0].0, offset)
            .with_member_id(member.0)
            .with_generation_id_or_member_epoch(member.1);
        let reply = self.call(&request, 8)?;
        Some(reply.topics[0].partitions[0].error_code)
    }

    /// Adds an offset of `group`, which may be another client's, to the client's transaction.
    fn send_offset(
        &mut self,
        (client, group): (usize, usize),
        identity: (i64, i16),
        member: Option<Member>,
        offset: i64,
    ) -> Option<i16> {
        let (producer, group) = (self.producer(client, identity), Self::group(group));
        if !producer.is_protocol_2 {
            let code = self.call(&producer.add_offsets(&group), 3)?.error_code;
            if code != 0 {
                return Some(code);
            }
        }
        let (member, generation) = member.unwrap_or_else(no_member);
        let request = (producer.offset_commit(&group, TOPICS[0].0, offset))
            .with_member_id(member)
            .with_generation_id_or_member_epoch(generation);
        let reply = self.call(&request, producer.commit_version())?;
        Some(reply.topics[0].partitions[0].error_code)
    }

    /// Replaces the group's member, then lets the zombie try to commit a stale offset.
    pub(super) fn replace_member(&mut self, client: usize) {
        if let Some(former) = self.clients[client].member.take() {
            let request = LeaveGroupRequest::default()
                .with_group_id(Self::group(client))
                .with_member_id(former.0.clone());
            if !self.leaves(&request) {
                return;
            }
            self.clients[client].zombies.push(former);
        }
        self.clients[client].member = self.join(client);
        if self.clients[client].member.is_none() {
            return;
        }
        let Some(former) = self.clients[client].zombies.pop() else {
            return;
        };
        if self.random.one_in(2) {
            self.send_plainly(client, former, 0);
            return;
        }
        let other = (client + 1) % CLIENTS;
        if let Some(producer) = self.clients[other].producer
            && self.clients[other].open.is_none()
        {
            self.clients[other].open = Some(OpenTxn::new(self.model.begin()));
            match self.send_offset((other, client), producer, Some(former), 0) {
                Some(0) => self.decide(other, producer, true),
                _ => self.abandon(other),
            }
        }
    }

    fn leaves(&mut self, request: &LeaveGroupRequest) -> bool {
        (0..TRIES_MAX).any(|_| match self.call(request, 2).map(|it| it.error_code) {
            Some(code) if !is_retriable(code) => true,
            _ => {
                self.idle(BACKOFF);
                false
            }
        })
    }

    fn join(&mut self, client: usize) -> Option<Member> {
        let protocol = join_group_request::JoinGroupRequestProtocol::default()
            .with_name(text("range"))
            .with_metadata(Bytes::new());
        let request = JoinGroupRequest::default()
            .with_group_id(Self::group(client))
            .with_session_timeout_ms(1_800_000)
            .with_rebalance_timeout_ms(100)
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![protocol]);
        let joined = self.call(&request, 3)?;
        if joined.error_code != 0 {
            return None;
        }
        let request = SyncGroupRequest::default()
            .with_group_id(Self::group(client))
            .with_generation_id(joined.generation_id)
            .with_member_id(joined.member_id.clone());
        let synced = self.call(&request, 2)?;
        (synced.error_code == 0).then_some((joined.member_id, joined.generation_id))
    }

    /// Fetches the group's stable offset. Returns `None` if it is unstable or the request fails.
    pub(super) fn offset(&mut self, client: usize) -> Option<i64> {
        let topic = OffsetFetchRequestTopics::default()
            .with_name(name(TOPICS[0].0))
            .with_partition_indexes(vec![0]);
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(Self::group(client))
            .with_topics(Some(vec![topic]));
        let request = OffsetFetchRequest::default()
            .with_groups(vec![group])
            .with_require_stable(true);
        let reply = self.call(&request, 8);
        let group = reply.and_then(|mut it| it.groups.pop());
        let found = group.filter(|it| it.error_code == 0);
        let found = found.and_then(|mut it| it.topics.pop()?.partitions.pop());
        let found = found.filter(|it| it.error_code == 0);
        if found.is_none() {
            self.idle(BACKOFF);
        }
        found.map(|it| it.committed_offset)
    }
}
