//! The heartbeat and describe requests of the three group protocols, behind one interface.

use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, ShareGroupDescribeRequest,
    ShareGroupHeartbeatRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_wire::streams::{
    StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, Subtopology, TaskIds, Topology,
};
use uuid::Uuid;

use super::client::{Client, Fallible, first_error};
use super::topics::{Partitions, Topics, by_topic};

const REBALANCE_TIMEOUT_MS: i32 = 300_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// KIP-848.
    Consumer { assignor: &'static str },
    /// KIP-932.
    Share,
    /// KIP-1071. Each topic is the source of one subtopology, so a task is a partition.
    Streams,
}

/// A member's heartbeat. As in a real client, the subscription is sent only when it changes.
pub struct Heartbeat<'a> {
    pub member_id: StrBytes,
    pub instance_id: Option<StrBytes>,
    pub epoch: i32,
    pub subscription: Option<&'a [usize]>,
    pub owned: &'a Partitions,
}

pub struct HeartbeatResult {
    pub code: i16,
    pub epoch: i32,
    pub interval_ms: i32,
    /// The new assignment, or `None` if it is unchanged.
    pub assignment: Option<Partitions>,
}

#[derive(Debug, Default)]
pub struct Description {
    pub code: i16,
    pub state: String,
    pub member_ids: Vec<StrBytes>,
}

/// The three describe responses have the same fields in different types.
macro_rules! describe {
    ($client:expr, $request:expr) => {{
        let (code, response) = $client.call_retrying(&$request, 1, |response| {
            first_error(response.groups.iter().map(|it| it.error_code))
        })?;
        let group = response.groups.first().ok_or("no group is described")?;
        Description {
            code,
            state: group.group_state.to_string(),
            member_ids: Vec::from_iter(group.members.iter().map(|it| it.member_id.clone())),
        }
    }};
}

impl Protocol {
    /// Returns the prefix of the protocol's group config names.
    pub fn config_prefix(self) -> &'static str {
        match self {
            Self::Consumer { .. } => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }

    pub fn heartbeat(
        self,
        client: &mut Client,
        topics: &Topics,
        heartbeat: Heartbeat<'_>,
    ) -> Fallible<HeartbeatResult> {
        match self {
            Self::Consumer { assignor } => consumer(client, topics, heartbeat, assignor),
            Self::Share => share(client, topics, heartbeat),
            Self::Streams => streams(client, topics, heartbeat),
        }
    }

    pub fn describe(self, client: &mut Client) -> Fallible<Description> {
        let group = client.group();
        Ok(match self {
            Self::Consumer { .. } => {
                let request = ConsumerGroupDescribeRequest::default();
                describe!(client, request.with_group_ids(vec![group]))
            }
            Self::Share => {
                let request = ShareGroupDescribeRequest::default();
                describe!(client, request.with_group_ids(vec![group]))
            }
            Self::Streams => {
                let request = StreamsGroupDescribeRequest {
                    group_ids: vec![group.0],
                    ..Default::default()
                };
                describe!(client, request)
            }
        })
    }
}

impl Heartbeat<'_> {
    fn topic_names(&self, topics: &Topics) -> Option<Vec<TopicName>> {
        let name = |topic: &usize| topics.all[*topic].name.clone();
        (self.subscription).map(|all| all.iter().map(name).collect())
    }

    fn rebalance_timeout_ms(&self) -> i32 {
        match self.epoch {
            0 => REBALANCE_TIMEOUT_MS,
            _ => -1,
        }
    }
}

fn consumer(
    client: &mut Client,
    topics: &Topics,
    heartbeat: Heartbeat<'_>,
    assignor: &'static str,
) -> Fallible<HeartbeatResult> {
    let owned = by_topic(heartbeat.owned).map(|(topic, partitions)| {
        let owned = TopicPartitions::default().with_topic_id(topics.all[topic].id);
        owned.with_partitions(partitions)
    });
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(client.group())
        .with_member_epoch(heartbeat.epoch)
        .with_rebalance_timeout_ms(heartbeat.rebalance_timeout_ms())
        .with_subscribed_topic_names(heartbeat.topic_names(topics))
        .with_server_assignor((heartbeat.epoch == 0).then(|| assignor.into()))
        .with_topic_partitions(Some(owned.collect()))
        .with_member_id(heartbeat.member_id)
        .with_instance_id(heartbeat.instance_id);
    let (code, response) = client.call_retrying(&request, 1, |it| it.error_code)?;
    let assignment = response.assignment.map(|it| {
        let all = it.topic_partitions.into_iter();
        resolve(topics, all.map(|it| (it.topic_id, it.partitions)))
    });
    Ok(HeartbeatResult {
        code,
        epoch: response.member_epoch,
        interval_ms: response.heartbeat_interval_ms,
        assignment,
    })
}

fn share(
    client: &mut Client,
    topics: &Topics,
    heartbeat: Heartbeat<'_>,
) -> Fallible<HeartbeatResult> {
    let request = ShareGroupHeartbeatRequest::default()
        .with_group_id(client.group())
        .with_member_epoch(heartbeat.epoch)
        .with_subscribed_topic_names(heartbeat.topic_names(topics))
        .with_member_id(heartbeat.member_id);
    let (code, response) = client.call_retrying(&request, 1, |it| it.error_code)?;
    let assignment = response.assignment.map(|it| {
        let all = it.topic_partitions.into_iter();
        resolve(topics, all.map(|it| (it.topic_id, it.partitions)))
    });
    Ok(HeartbeatResult {
        code,
        epoch: response.member_epoch,
        interval_ms: response.heartbeat_interval_ms,
        assignment,
    })
}

/// Resolves the topic ids of an assignment, skipping unknown ids as clients do.
fn resolve(topics: &Topics, assigned: impl Iterator<Item = (Uuid, Vec<i32>)>) -> Partitions {
    flatten(assigned.filter_map(|(id, partitions)| Some((topics.index_of_id(id)?, partitions))))
}

fn flatten(assigned: impl Iterator<Item = (usize, Vec<i32>)>) -> Partitions {
    let each = |(topic, all): (usize, Vec<i32>)| all.into_iter().map(move |index| (topic, index));
    assigned.flat_map(each).collect()
}

fn streams(
    client: &mut Client,
    topics: &Topics,
    heartbeat: Heartbeat<'_>,
) -> Fallible<HeartbeatResult> {
    let id_of = |topic: usize| StrBytes::from_string(topic.to_string());
    let subtopologies = (topics.all.iter().enumerate()).map(|(index, topic)| Subtopology {
        subtopology_id: id_of(index),
        source_topics: vec![topic.name.0.clone()],
        ..Default::default()
    });
    let owned = by_topic(heartbeat.owned).map(|(topic, partitions)| TaskIds {
        subtopology_id: id_of(topic),
        partitions,
        ..Default::default()
    });
    let joins = heartbeat.epoch == 0;
    let request = StreamsGroupHeartbeatRequest {
        group_id: client.group().0,
        member_epoch: heartbeat.epoch,
        rebalance_timeout_ms: heartbeat.rebalance_timeout_ms(),
        process_id: joins.then(|| heartbeat.member_id.clone()),
        member_id: heartbeat.member_id,
        topology: joins.then(|| Topology {
            subtopologies: subtopologies.collect(),
            ..Default::default()
        }),
        active_tasks: Some(owned.collect()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    };
    let (code, response) = client.call_retrying(&request, 1, |it| it.error_code)?;
    let parse = |it: TaskIds| Some((it.subtopology_id.parse().ok()?, it.partitions));
    let assignment = (response.active_tasks).map(|all| flatten(all.into_iter().filter_map(parse)));
    Ok(HeartbeatResult {
        code,
        epoch: response.member_epoch,
        interval_ms: response.heartbeat_interval_ms,
        assignment,
    })
}
