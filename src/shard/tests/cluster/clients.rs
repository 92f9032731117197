//! Clients that go on through all that happens: they follow leaders, ask again, and remember what
//! they were promised.

use std::fmt::Debug;

use kafka_protocol::protocol::Request;

use super::{Asked, Cluster, End, Reply, after};
use crate::base::random::Random;
use crate::base::{Span, Ticks};
use crate::shard::tests::{fetch_of, name, produce_of, text, values_in};
use crate::wire::batch::BatchBuilder;
use crate::wire::messages::metadata_request::MetadataRequestTopic;
use crate::wire::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use crate::wire::messages::offset_fetch_request::OffsetFetchRequestTopic;
use crate::wire::messages::*;

/// After this a client gives its connection up.
const REPLY_WAIT: Span = Span::seconds(3);
const RETRY_WAIT: Span = Span::millis(30);

/// One question at a time, on a connection to the node that should answer it.
pub struct Line {
    pub random: Random,
    /// Who should answer; None: it is to be found out.
    pub node: Option<usize>,
    end: Option<End>,
    asked: Option<(Asked, Ticks)>,
    rests_until: Ticks,
}

/// What came of a question.
pub enum Answer<R> {
    /// It was only sent now, or nothing has come.
    None,
    Failed,
    Came(R),
}

impl Line {
    pub fn new(random: Random) -> Self {
        Self {
            random,
            node: None,
            end: None,
            asked: None,
            rests_until: Ticks(0),
        }
    }

    /// Asks, or goes on to wait for the reply to the same question.
    pub fn ask<R: Request<Response: Debug> + Debug>(
        &mut self,
        cluster: &mut Cluster,
        request: impl FnOnce() -> R,
        version: i16,
    ) -> Answer<R::Response> {
        let now = cluster.net.now();
        if let Some((asked, until)) = self.asked {
            return match cluster.reply::<R>(asked) {
                Reply::Came(response) => {
                    tracing::trace!(
                        "{} ms: from {:?}: {response:?}",
                        now.0 / 1_000_000,
                        asked.end
                    );
                    self.asked = None;
                    Answer::Came(response)
                }
                Reply::Pending if now < until => Answer::None,
                Reply::Pending | Reply::Lost => {
                    self.give_up(cluster);
                    Answer::Failed
                }
            };
        }
        if now < self.rests_until {
            return Answer::None;
        }
        let node = self
            .node
            .unwrap_or(self.random.below(cluster.nodes as u64) as usize);
        if self.end.is_none_or(|end| end.0 != node) {
            if let Some(end) = self.end.take() {
                cluster.hang_up(end);
            }
            let socket = cluster.net.world(node).connect();
            self.end = socket.map(|socket| (node, socket));
        }
        let Some(end) = self.end else {
            self.give_up(cluster);
            return Answer::Failed;
        };
        let request = request();
        tracing::trace!("{} ms: to {end:?}: {request:?}", now.0 / 1_000_000);
        let asked = cluster.ask_on(end, &request, version);
        self.asked = Some((asked, after(cluster, REPLY_WAIT)));
        Answer::None
    }

    /// Another node is asked next, after a moment.
    pub fn give_up(&mut self, cluster: &mut Cluster) {
        if let Some(end) = self.end.take() {
            cluster.hang_up(end);
        }
        self.asked = None;
        self.node = None;
        self.rests_until = after(cluster, RETRY_WAIT);
    }

    /// True if a question is not answered yet.
    pub fn waits(&self) -> bool {
        self.asked.is_some()
    }

    /// Nothing is asked for a while.
    pub fn rest(&mut self, cluster: &Cluster, span: Span) {
        self.rests_until = after(cluster, span);
    }

    /// Finds out who coordinates a group (kind 0) or a transactional id (1).
    pub fn find_coordinator(&mut self, cluster: &mut Cluster, key: &str, kind: i8) {
        let request = || {
            FindCoordinatorRequest::default()
                .with_key(text(key))
                .with_key_type(kind)
        };
        if let Answer::Came(response) = self.ask(cluster, request, 3) {
            if response.error_code != 0 {
                assert_may_pass(response.error_code, &response);
            }
            self.give_up(cluster);
            if response.error_code == 0 {
                self.node = Some(node_of(&response.host));
            }
        }
    }

    /// Finds out who leads a partition.
    pub fn find_leader(&mut self, cluster: &mut Cluster, topic: &str, partition: i32) {
        let request = || {
            let topic = MetadataRequestTopic::default().with_name(Some(name(topic)));
            MetadataRequest::default().with_topics(Some(vec![topic]))
        };
        let Answer::Came(response) = self.ask(cluster, request, 9) else {
            return;
        };
        let parts = response.topics.iter().flat_map(|topic| &topic.partitions);
        let mut parts = parts.filter(|part| part.partition_index == partition);
        let leader = parts.next().map_or(-1, |part| part.leader_id.0);
        let broker = response.brokers.iter().find(|it| it.node_id.0 == leader);
        self.give_up(cluster);
        self.node = broker.map(|broker| node_of(&broker.host));
    }
}

pub fn node_of(host: &str) -> usize {
    let number = host.strip_prefix("node-").and_then(|it| it.parse().ok());
    number.unwrap_or_else(|| panic!("not a node: {host}"))
}

/// Leaders change and nodes are busy; anything else is an odd answer.
pub fn assert_may_pass(code: i16, response: &impl Debug) {
    // Unknown topic, no leader, not the leader, timed out, not enough replicas (before and after
    // the append), no coordinator (loading, none, another), storage error, offset not available.
    const PASSING: [i16; 11] = [3, 5, 6, 7, 14, 15, 16, 19, 20, 56, 78];
    assert!(PASSING.contains(&code), "{code}: {response:?}");
}

/// Writes numbered values to one partition, each until it is acknowledged.
pub struct Producer {
    line: Line,
    topic: String,
    partition: i32,
    /// Its id, once it has one.
    pub id: Option<(i64, i16)>,
    /// This many are acknowledged.
    pub acked: i32,
}

impl Producer {
    pub fn new(topic: &str, partition: i32, random: Random) -> Self {
        Self {
            line: Line::new(random),
            topic: topic.to_owned(),
            partition,
            id: None,
            acked: 0,
        }
    }

    pub fn partition(&self) -> i32 {
        self.partition
    }

    pub fn value(&self, number: i32) -> Vec<u8> {
        let id = self.id.map_or(-1, |(id, _)| id);
        format!("{id}:{number}").into_bytes()
    }

    pub fn step(&mut self, cluster: &mut Cluster) {
        let Some((id, epoch)) = self.id else {
            let request = || InitProducerIdRequest::default().with_transactional_id(None);
            if let Answer::Came(response) = self.line.ask(cluster, request, 3) {
                match response.error_code {
                    0 => self.id = Some((response.producer_id.0, response.producer_epoch)),
                    code => assert_may_pass(code, &response),
                }
                self.line.give_up(cluster);
            }
            return;
        };
        if self.line.node.is_none() {
            return self.line.find_leader(cluster, &self.topic, self.partition);
        }
        let (topic, partition, number) = (&self.topic, self.partition, self.acked);
        let value = self.value(number);
        let request = || {
            let batch = BatchBuilder::new().producer(id, epoch, number);
            let batch = batch.value(1_760_000_000_000, &value).build();
            produce_of(topic, partition, -1, batch)
        };
        if let Answer::Came(response) = self.line.ask(cluster, request, 9) {
            match response.responses[0].partition_responses[0].error_code {
                0 => {
                    self.acked += 1;
                    self.line.rests_until = after(cluster, RETRY_WAIT);
                }
                code => {
                    assert_may_pass(code, &response);
                    self.line.give_up(cluster);
                }
            }
        }
    }
}

/// Reads one partition from its beginning.
pub struct Consumer {
    line: Line,
    topic: String,
    partition: i32,
    pub seen: Vec<Vec<u8>>,
}

impl Consumer {
    pub fn new(topic: &str, partition: i32, random: Random) -> Self {
        Self {
            line: Line::new(random),
            topic: topic.to_owned(),
            partition,
            seen: Vec::new(),
        }
    }

    pub fn partition(&self) -> i32 {
        self.partition
    }

    pub fn step(&mut self, cluster: &mut Cluster) {
        if self.line.node.is_none() {
            return self.line.find_leader(cluster, &self.topic, self.partition);
        }
        let parts = [(self.topic.as_str(), self.partition, self.seen.len() as i64)];
        let request = || fetch_of(&parts, 100, 1);
        if let Answer::Came(response) = self.line.ask(cluster, request, 11) {
            let part = &response.responses[0].partitions[0];
            match part.error_code {
                0 => self.seen.extend(values_in(part.records.as_ref())),
                code => {
                    assert_may_pass(code, &response);
                    self.line.give_up(cluster);
                }
            }
        }
    }
}

/// Commits rising offsets of a group, and asks for them.
pub struct Committer {
    line: Line,
    topic: String,
    group: String,
    pub acked: i64,
    /// What was asked for last may have been committed without an answer.
    is_checking: bool,
}

impl Committer {
    pub fn new(topic: &str, group: &str, random: Random) -> Self {
        Self {
            line: Line::new(random),
            topic: topic.to_owned(),
            group: group.to_owned(),
            acked: 0,
            is_checking: false,
        }
    }

    /// The node that answered last.
    pub fn coordinator(&self) -> Option<usize> {
        self.line.node
    }

    pub fn step(&mut self, cluster: &mut Cluster) {
        match (self.line.node, self.is_checking) {
            (None, _) => self.line.find_coordinator(cluster, &self.group, 0),
            (Some(_), false) => self.commit(cluster),
            (Some(_), true) => self.check(cluster),
        }
    }

    /// Steps until `count` commits are acknowledged.
    pub fn commit_up_to(&mut self, cluster: &mut Cluster, count: i64) {
        cluster.until("offsets are committed", |cluster| {
            self.step(cluster);
            self.acked >= count
        });
    }

    fn commit(&mut self, cluster: &mut Cluster) {
        let request = || {
            let part =
                OffsetCommitRequestPartition::default().with_committed_offset(self.acked + 1);
            let topic = OffsetCommitRequestTopic::default()
                .with_name(name(&self.topic))
                .with_partitions(vec![part]);
            OffsetCommitRequest::default()
                .with_group_id(GroupId(text(&self.group)))
                .with_generation_id_or_member_epoch(-1)
                .with_topics(vec![topic])
        };
        if let Answer::Came(response) = self.line.ask(cluster, request, 7) {
            match response.topics[0].partitions[0].error_code {
                0 => {
                    self.acked += 1;
                    self.is_checking = true;
                }
                code => {
                    assert_may_pass(code, &response);
                    self.line.give_up(cluster);
                }
            }
        }
    }

    fn check(&mut self, cluster: &mut Cluster) {
        let request = || {
            let topic = OffsetFetchRequestTopic::default()
                .with_name(name(&self.topic))
                .with_partition_indexes(vec![0]);
            OffsetFetchRequest::default()
                .with_group_id(GroupId(text(&self.group)))
                .with_topics(Some(vec![topic]))
        };
        if let Answer::Came(response) = self.line.ask(cluster, request, 5) {
            if response.error_code != 0 {
                assert_may_pass(response.error_code, &response);
                return self.line.give_up(cluster);
            }
            let found = response.topics[0].partitions[0].committed_offset;
            assert_eq!(found, self.acked, "the offset of {}", self.group);
            self.is_checking = false;
        }
    }
}
