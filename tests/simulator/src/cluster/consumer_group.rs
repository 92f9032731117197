//! Simulated consumer group members (KIP-848), which share a topic and commit offsets for their
//! assigned partitions while faults occur.

use std::collections::{BTreeMap, BTreeSet};

use super::Cluster;
use super::clients::{ClientChannel, RequestState, assert_retriable};
use crate::broker::{name, text};
use thalweg_base::random::Random;
use thalweg_base::{Span, Ticks};
use thalweg_cluster::Uuid;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::consumer_group_heartbeat_request::TopicPartitions;
use thalweg_wire::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use thalweg_wire::messages::offset_fetch_request::OffsetFetchRequestTopic;
use thalweg_wire::messages::*;

const GROUP: &str = "owners";
/// The `group.consumer.session.timeout.ms` after which a silent member loses its partitions.
const SESSION_TIMEOUT: Span = Span::seconds(45);
/// The pause between two heartbeats.
const HEARTBEAT_INTERVAL: Span = Span::millis(200);

/// The offset commits of one partition.
#[derive(Clone, Copy, Debug, Default)]
struct Committed {
    /// The highest offset whose commit was acknowledged.
    acked: i64,
    requested: i64,
    /// The number of acknowledged commits.
    count: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Heartbeat,
    Leave,
    Commit(i32),
    FetchOffset(i32),
}

struct Member {
    client: ClientChannel,
    name: String,
    epoch: i32,
    /// The topic's id, once it is known.
    topic: Uuid,
    /// The partitions that the member currently owns.
    assigned: BTreeSet<i32>,
    /// The send time of the member's last successful heartbeat.
    last_heartbeat: Option<Ticks>,
    sent: Ticks,
    /// The offset of the commit in flight.
    offset: i64,
    next: Next,
}

/// A simulated consumer group that checks exclusive ownership and the durability of its commits.
pub struct SimGroup {
    topic: String,
    members: Vec<Member>,
    offsets: BTreeMap<i32, Committed>,
}

impl SimGroup {
    pub fn new(topic: &str, members: usize, mut random: Random) -> Self {
        let mut member = |number| Member {
            client: ClientChannel::new(Random::with_seed(random.next_u64())),
            name: format!("owner-{number}"),
            epoch: 0,
            topic: Uuid::nil(),
            assigned: BTreeSet::new(),
            last_heartbeat: None,
            sent: Ticks(0),
            offset: 0,
            next: Next::Heartbeat,
        };
        Self {
            topic: topic.to_owned(),
            members: (0..members).map(&mut member).collect(),
            offsets: BTreeMap::new(),
        }
    }

    /// Returns the number of acknowledged commits.
    pub fn acked(&self) -> usize {
        self.offsets.values().map(|offsets| offsets.count).sum()
    }

    /// Returns true if all partitions, from 0 to `partitions` - 1, have an owner.
    pub fn owns_all(&self, partitions: i32) -> bool {
        let owned = self.members.iter().flat_map(|member| &member.assigned);
        owned.copied().collect::<BTreeSet<i32>>() == (0..partitions).collect()
    }

    pub fn step(&mut self, cluster: &mut Cluster) {
        for member in &mut self.members {
            if member.client.node.is_none() {
                member.client.find_coordinator(cluster, GROUP, 0);
                continue;
            }
            match member.next {
                Next::Heartbeat => member.send_heartbeat(cluster, &self.topic),
                Next::Leave => member.leave(cluster, &self.topic),
                Next::Commit(partition) => {
                    let offsets = self.offsets.entry(partition).or_default();
                    member.commit(cluster, (&self.topic, partition), offsets);
                }
                Next::FetchOffset(partition) => {
                    let offsets = self.offsets.entry(partition).or_default();
                    member.check_offset(cluster, (&self.topic, partition), *offsets);
                }
            }
        }
        self.check(cluster.net.now());
    }

    fn check(&self, now: Ticks) {
        let is_live = |member: &&Member| {
            member
                .last_heartbeat
                .is_some_and(|at| now.since(at) < SESSION_TIMEOUT)
        };
        let mut taken = BTreeMap::new();
        for member in self.members.iter().filter(is_live) {
            for partition in &member.assigned {
                let other = taken.insert(partition, &member.name);
                assert_eq!(
                    other, None,
                    "partition {partition} owned twice, by {}",
                    member.name
                );
            }
        }
    }
}

impl Member {
    fn heartbeat(&self, topic: &str) -> ConsumerGroupHeartbeatRequest {
        let owned = TopicPartitions::default()
            .with_topic_id(self.topic)
            .with_partitions(self.assigned.iter().copied().collect());
        let owned = if self.assigned.is_empty() {
            vec![]
        } else {
            vec![owned]
        };
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_member_id(text(&self.name))
            .with_member_epoch(self.epoch)
            .with_rebalance_timeout_ms(300_000)
            .with_subscribed_topic_names(Some(vec![name(topic)]))
            .with_topic_partitions(Some(owned))
    }

    fn rejoin(&mut self) {
        self.assigned.clear();
        (self.epoch, self.last_heartbeat, self.next) = (0, None, Next::Heartbeat);
    }

    fn send_heartbeat(&mut self, cluster: &mut Cluster, topic: &str) {
        if !self.client.is_waiting() {
            self.sent = cluster.net.now();
        }
        let request = self.heartbeat(topic);
        let RequestState::Received(reply) = self.client.poll_request(cluster, || request, 1) else {
            return;
        };
        match ErrorCode::from_i16(reply.error_code) {
            Some(ErrorCode::None) => {}
            Some(
                ErrorCode::FencedMemberEpoch
                | ErrorCode::UnknownMemberId
                | ErrorCode::GroupIdNotFound,
            ) => return self.rejoin(),
            _ => {
                assert_retriable(reply.error_code, &reply);
                return self.client.disconnect(cluster);
            }
        }
        (self.epoch, self.last_heartbeat) = (reply.member_epoch, Some(self.sent));
        if let Some(assigned) = reply.assignment {
            let topics = assigned.topic_partitions;
            self.topic = topics.first().map_or(self.topic, |topic| topic.topic_id);
            self.assigned = topics.into_iter().flat_map(|it| it.partitions).collect();
        }
        let count = self.assigned.len() as u64;
        self.next = match self.client.random.below(20) {
            0 => Next::Leave,
            1..12 if count > 0 => {
                let index = self.client.random.below(count) as usize;
                Next::Commit(*self.assigned.iter().nth(index).expect("it has so many"))
            }
            _ => Next::Heartbeat,
        };
        if self.next == Next::Heartbeat {
            self.client.back_off(cluster, HEARTBEAT_INTERVAL);
        }
    }

    /// Leaves the group. The member drops its partitions whatever the coordinator responds.
    fn leave(&mut self, cluster: &mut Cluster, topic: &str) {
        self.assigned.clear();
        self.epoch = -1;
        let request = self.heartbeat(topic);
        match self.client.poll_request(cluster, || request, 1) {
            RequestState::Pending => {}
            RequestState::Failed | RequestState::Received(_) => self.rejoin(),
        }
    }

    /// Commits an offset higher than any that a member has tried to commit before.
    fn commit(
        &mut self,
        cluster: &mut Cluster,
        (topic, partition): (&str, i32),
        offsets: &mut Committed,
    ) {
        if !self.client.is_waiting() {
            offsets.requested += 1;
            self.offset = offsets.requested;
        }
        let offset = self.offset;
        let request = || {
            let part = OffsetCommitRequestPartition::default()
                .with_partition_index(partition)
                .with_committed_offset(offset);
            let topic = OffsetCommitRequestTopic::default()
                .with_name(name(topic))
                .with_partitions(vec![part]);
            OffsetCommitRequest::default()
                .with_group_id(GroupId(text(GROUP)))
                .with_member_id(text(&self.name))
                .with_generation_id_or_member_epoch(self.epoch)
                .with_topics(vec![topic])
        };
        let reply = match self.client.poll_request(cluster, request, 9) {
            RequestState::Pending => return,
            RequestState::Failed => return self.next = Next::Heartbeat,
            RequestState::Received(reply) => reply,
        };
        self.next = Next::Heartbeat;
        let code = reply.topics[0].partitions[0].error_code;
        match ErrorCode::from_i16(code) {
            Some(ErrorCode::None) => {
                offsets.acked = offsets.acked.max(offset);
                offsets.count += 1;
                self.next = Next::FetchOffset(partition);
            }
            Some(
                ErrorCode::StaleMemberEpoch
                | ErrorCode::FencedMemberEpoch
                | ErrorCode::UnknownMemberId
                | ErrorCode::GroupIdNotFound,
            ) => {}
            _ => {
                assert_retriable(code, &reply);
                self.client.disconnect(cluster);
            }
        }
    }

    fn check_offset(
        &mut self,
        cluster: &mut Cluster,
        (topic, partition): (&str, i32),
        offsets: Committed,
    ) {
        let request = || {
            let topic = OffsetFetchRequestTopic::default()
                .with_name(name(topic))
                .with_partition_indexes(vec![partition]);
            OffsetFetchRequest::default()
                .with_group_id(GroupId(text(GROUP)))
                .with_topics(Some(vec![topic]))
        };
        let RequestState::Received(reply) = self.client.poll_request(cluster, request, 5) else {
            return;
        };
        if reply.error_code != 0 {
            assert_retriable(reply.error_code, &reply);
            return self.client.disconnect(cluster);
        }
        let found = reply.topics[0].partitions[0].committed_offset;
        let Committed {
            acked, requested, ..
        } = offsets;
        assert!(
            (acked..=requested).contains(&found),
            "lost or moved-back commit of partition {partition}: {found}, and {acked} was \
             acknowledged"
        );
        self.next = Next::Heartbeat;
    }
}
