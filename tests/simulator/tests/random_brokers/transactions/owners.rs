//! Consumer group members (KIP-848). No two may own a partition at the same time.

use std::collections::BTreeSet;

use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, GroupId};
use thalweg_base::{Span, Ticks};
use thalweg_wire::ErrorCode;
use uuid::Uuid;

use super::{BACKOFF, OWNERS, Simulation, TOPICS, is_retriable, name, text};

/// The default `group.consumer.session.timeout.ms`, after which a silent member loses its
/// partitions.
const SESSION: Span = Span::seconds(45);

pub struct Owner {
    name: String,
    epoch: i32,
    /// The partitions that the member owns.
    assignment: BTreeSet<(Uuid, i32)>,
    /// The send time of the member's last successful heartbeat.
    last_heartbeat: Option<Ticks>,
}

impl Owner {
    pub fn new(number: usize) -> Self {
        Self {
            name: format!("owner-{number}"),
            epoch: 0,
            assignment: BTreeSet::new(),
            last_heartbeat: None,
        }
    }

    fn reset(&mut self) {
        self.assignment.clear();
        (self.epoch, self.last_heartbeat) = (0, None);
    }
}

impl Simulation {
    /// Lets a random member send a heartbeat or leave the group.
    pub(super) fn step_owner(&mut self) {
        let number = self.random.below(OWNERS as u64) as usize;
        if self.owners[number].epoch > 0 && self.random.one_in(8) {
            // A leaving member releases its partitions regardless of the response.
            let request = self.heartbeat(number).with_member_epoch(-1);
            self.owners[number].reset();
            self.call(&request, 1);
            return;
        }
        let (sent, request) = (self.world.now(), self.heartbeat(number));
        let Some(reply) = self.call(&request, 1) else {
            return;
        };
        let member = &mut self.owners[number];
        match ErrorCode::from_i16(reply.error_code) {
            Some(ErrorCode::None) => {}
            Some(
                ErrorCode::FencedMemberEpoch
                | ErrorCode::UnknownMemberId
                | ErrorCode::GroupIdNotFound,
            ) => return member.reset(),
            _ if is_retriable(reply.error_code) => return self.idle(BACKOFF),
            _ => return (self.model).violate(format!("ConsumerGroupHeartbeat: {reply:?}")),
        }
        (member.epoch, member.last_heartbeat) = (reply.member_epoch, Some(sent));
        if let Some(assigned) = reply.assignment {
            let topics = assigned.topic_partitions.into_iter();
            let all = topics.flat_map(|it| {
                let id = it.topic_id;
                it.partitions.into_iter().map(move |index| (id, index))
            });
            member.assignment = all.collect();
        }
        self.check_owners();
    }

    fn heartbeat(&self, number: usize) -> ConsumerGroupHeartbeatRequest {
        let member = &self.owners[number];
        let owned = member.assignment.iter().map(|(topic, partition)| {
            TopicPartitions::default()
                .with_topic_id(*topic)
                .with_partitions(vec![*partition])
        });
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text("owners")))
            .with_member_id(text(&member.name))
            .with_member_epoch(member.epoch)
            .with_rebalance_timeout_ms(300_000)
            .with_subscribed_topic_names(Some(vec![name(TOPICS[0].0), name(TOPICS[1].0)]))
            .with_topic_partitions(Some(owned.collect()))
    }

    fn check_owners(&mut self) {
        let now = self.world.now();
        let is_live = |member: &&Owner| {
            member
                .last_heartbeat
                .is_some_and(|at| now.since(at) < SESSION)
        };
        let mut taken = BTreeSet::new();
        for member in self.owners.iter().filter(is_live) {
            if let Some(twice) = member.assignment.iter().find(|it| !taken.insert(**it)) {
                let what = format!("partition owned twice: {twice:?}, also by {}", member.name);
                return self.model.violate(what);
            }
        }
    }
}
