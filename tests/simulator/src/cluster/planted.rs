//! Steps of the scenarios whose outcome a planted bug changes.

use super::placement::MIN_ISR;
use super::scripted::TOPIC;
use super::{Cluster, NODES};
use crate::broker::{batch_of, create_topic_request, name, produce_of, text};
use thalweg_base::{NodeId, Span};
use thalweg_journal::StreamId;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;
use thalweg_wire::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use thalweg_wire::messages::*;

pub fn code_of(response: &ProduceResponse) -> ErrorCode {
    let code = response.responses[0].partition_responses[0].error_code;
    ErrorCode::from_i16(code).expect("a known code")
}

impl Cluster {
    /// Like `until`, but polls often enough for states that last under a millisecond.
    #[track_caller]
    pub fn poll_until(&mut self, what: &str, mut condition: impl FnMut(&mut Self) -> bool) {
        for _ in 0..100_000 {
            if condition(self) {
                return;
            }
            self.advance(Span(50_000));
        }
        panic!("never: {what}");
    }

    /// Resets a node's links and keeps them from reconnecting.
    pub fn unplug(&mut self, node: usize) {
        self.isolate(node);
        let others = (0..NODES).filter(|other| *other != node);
        others.for_each(|other| self.net.reset(node, other));
    }

    /// Creates a topic with one partition on `nodes` and the given `min.insync.replicas`.
    pub fn create_on(&mut self, topic: &str, nodes: &[usize], minimum: &str) {
        let mut request = create_topic_request(topic, -1, &[(MIN_ISR, minimum)]);
        let brokers = nodes.iter().map(|node| NodeId(*node as u16).broker_id());
        let brokers = brokers.map(BrokerId).collect();
        let assigned = CreatableReplicaAssignment::default().with_broker_ids(brokers);
        request.topics[0].assignments = vec![assigned];
        request.topics[0].replication_factor = -1;
        assert_eq!(self.create(&request), Ok(nodes.len() as i16));
        self.set_of(topic, 0);
    }

    pub fn texts_on_disk(&mut self, node: usize, topic: StreamId) -> Vec<String> {
        let values = self.values_on_disk(node, topic).into_iter();
        let texts = values.map(|value| String::from_utf8(value).expect("a text"));
        texts.collect()
    }

    pub fn append(&mut self, node: usize, topic: &str, value: &str) -> i16 {
        let request = produce_of(topic, 0, -1, batch_of(value.as_bytes()));
        let response = self.call(node, &request, 9);
        response.responses[0].partition_responses[0].error_code
    }
}

impl Cluster {
    /// Returns the node that coordinates group `g`.
    pub fn coordinator_of_g(&mut self) -> usize {
        let find = FindCoordinatorRequest::default().with_key(text("g"));
        let response = self.call_coordinator((0, "g"), &find, 3, |it| it.error_code);
        super::clients::node_of(&response.host)
    }

    /// Commits an offset for group `g`, retrying on `nodes` until one of them is the coordinator.
    #[track_caller]
    pub fn commit_offset(&mut self, nodes: &[usize], offset: i64) {
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(name(TOPIC))
            .with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text("g")))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        self.until("an offset is committed", |cluster| {
            nodes.iter().any(|node| {
                let response = cluster.call(*node, &request, 7);
                response.topics[0].partitions[0].error_code == 0
            })
        });
    }
}
