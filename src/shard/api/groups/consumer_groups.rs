//! ConsumerGroupHeartbeat 0-1 and ConsumerGroupDescribe 0-1 (KIP-848).

use std::sync::Arc;

use crate::api::fields::{Encoded, owned, text};
use crate::machine::Shard;
use crate::message::RequestContext;
use crate::view::BrokerView;
use thalweg_access::acl::{Operation, Permissions};
use thalweg_cluster::Uuid;
use thalweg_groups::request::{self, ConsumerHeartbeat, DescribedConsumer};
use thalweg_groups::topics::{Partitions, TopicFilter};
use thalweg_groups::{GroupError, GroupRequest, GroupResponse};
use thalweg_wire::messages::consumer_group_describe_response as described;
use thalweg_wire::messages::consumer_group_heartbeat_response as heartbeat;
use thalweg_wire::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, TopicName,
};
use thalweg_wire::{ReplyTo, StrBytes, reply};

use super::{Described, ReplyKind, code, describe_error};

/// The first version in which clients generate their member ids (KIP-1082).
const CLIENT_MEMBER_ID_SINCE: i16 = 1;
/// `member_type` (KIP-1099).
const CLASSIC: i8 = 0;
const CONSUMER: i8 = 1;

impl Shard {
    pub(crate) fn consumer_heartbeat(
        &mut self,
        context: RequestContext,
        request: ConsumerGroupHeartbeatRequest,
        client_id: Option<StrBytes>,
    ) {
        let topics = request.subscribed_topic_names.as_ref();
        let topics = topics.map(|names| names.iter().map(|name| owned(&name.0)).collect());
        let owned_partitions = request.topic_partitions.as_ref().map(|topics| {
            let mut partitions = Partitions::new();
            for topic in topics.iter().filter(|topic| !topic.partitions.is_empty()) {
                let numbers = partitions.entry(topic.topic_id).or_default();
                numbers.extend(&topic.partitions);
            }
            partitions
        });
        let routed = ConsumerHeartbeat {
            group: owned(&request.group_id.0),
            member: owned(&request.member_id),
            epoch: request.member_epoch,
            instance: request.instance_id.as_ref().map(owned),
            rack: request.rack_id.as_ref().map(owned),
            client_id: owned(&client_id.unwrap_or_default()),
            client_host: self.clients.client_host(context.connection),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            topics,
            pattern: request.subscribed_topic_regex.as_ref().map(owned),
            visible: describable_topics(&self.view(), context),
            assignor: request.server_assignor.as_ref().map(owned),
            owned: owned_partitions,
            names_itself: context.to.version >= CLIENT_MEMBER_ID_SINCE,
        };
        let routed = GroupRequest::Beat(Box::new(routed));
        self.route_group_requests(context, ReplyKind::ConsumerHeartbeat, vec![routed]);
    }

    pub(crate) fn consumer_group_describe(
        &mut self,
        context: RequestContext,
        request: ConsumerGroupDescribeRequest,
    ) {
        let groups = request.group_ids.iter().map(|group| &group.0);
        let described = Described::new(groups, request.include_authorized_operations);
        let requests = described.requests(|group| GroupRequest::DescribeConsumers { group });
        self.route_group_requests(context, ReplyKind::DescribeConsumers(described), requests);
    }
}

/// Returns the topics that a regular expression of this client may match.
fn describable_topics(view: &BrokerView<'_>, context: RequestContext) -> TopicFilter {
    let permissions = view.clients.permissions(context.connection).clone();
    if permissions == Permissions::Everything {
        return TopicFilter::default();
    }
    let acls = view.metadata.access().acls.clone();
    TopicFilter::new(move |name| permissions.allow(&acls, Operation::Describe.on_topic(name)))
}

pub(super) fn heartbeat_reply(to: ReplyTo, response: Option<GroupResponse>) -> Encoded {
    let result = match response {
        Some(GroupResponse::Beaten(result)) => result,
        _ => Err(GroupError::NotAvailable),
    };
    let response = match result {
        Ok(found) => ConsumerGroupHeartbeatResponse::default()
            .with_member_id(Some(text(&found.member)))
            .with_member_epoch(found.epoch)
            .with_heartbeat_interval_ms(found.interval_ms)
            .with_assignment(found.assigned.map(assignment)),
        Err(error) => ConsumerGroupHeartbeatResponse::default()
            .with_error_code(code(error))
            .with_error_message(Some(StrBytes::from_static_str(error.message()))),
    };
    reply::encode(to, &response)
}

fn assignment(assigned: Partitions) -> heartbeat::Assignment {
    let topics = assigned.into_iter().map(|(topic, numbers)| {
        heartbeat::TopicPartitions::default()
            .with_topic_id(topic)
            .with_partitions(numbers.into_iter().collect())
    });
    heartbeat::Assignment::default().with_topic_partitions(topics.collect())
}

pub(super) fn describe_reply(
    to: ReplyTo,
    described: Described,
    responses: impl Iterator<Item = GroupResponse>,
) -> Encoded {
    let Described { groups, operations } = described;
    let groups = groups.iter().zip(responses).map(|(id, response)| {
        let entry = described::DescribedGroup::default().with_group_id(text(id).into());
        let result = match response {
            GroupResponse::DescribedConsumers(result) => result,
            _ => Err(GroupError::NotAvailable),
        };
        match result {
            Ok(group) => described_group(entry, group).with_authorized_operations(operations),
            Err(error) => entry
                .with_error_code(code(error))
                .with_error_message(Some(describe_error(id, "consumer", error))),
        }
    });
    let response = ConsumerGroupDescribeResponse::default().with_groups(groups.collect());
    reply::encode(to, &response)
}

fn described_group(
    entry: described::DescribedGroup,
    group: request::DescribedConsumers,
) -> described::DescribedGroup {
    entry
        .with_group_state(StrBytes::from_static_str(group.state))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.target_epoch)
        .with_assignor_name(StrBytes::from_static_str(group.assignor))
        .with_members(group.members.into_iter().map(member).collect())
}

fn member(member: DescribedConsumer) -> described::Member {
    let profile = &member.profile;
    let topics = profile.topics.iter().map(|name| TopicName(text(name)));
    let pattern = profile
        .pattern
        .as_deref()
        .map_or_else(StrBytes::default, text);
    let kind = if profile.classic.is_some() {
        CLASSIC
    } else {
        CONSUMER
    };
    described::Member::default()
        .with_member_id(text(&member.member))
        .with_instance_id(profile.instance.as_deref().map(text))
        .with_rack_id(profile.rack.as_deref().map(text))
        .with_member_epoch(member.epoch)
        .with_client_id(text(&profile.client_id))
        .with_client_host(text(&profile.client_host))
        .with_subscribed_topic_names(topics.collect())
        .with_subscribed_topic_regex(Some(pattern))
        .with_assignment(described_assignment(member.assigned))
        .with_target_assignment(described_assignment(member.target))
        .with_member_type(kind)
}

fn described_assignment(partitions: Vec<(Uuid, Arc<str>, Vec<i32>)>) -> described::Assignment {
    let topics = partitions.into_iter().map(|(id, name, numbers)| {
        described::TopicPartitions::default()
            .with_topic_id(id)
            .with_topic_name(TopicName(text(&name)))
            .with_partitions(numbers)
    });
    described::Assignment::default().with_topic_partitions(topics.collect())
}
