//! Simulated clients that follow leader changes, retry, and track what was acknowledged.

use std::fmt::Debug;

use kafka_protocol::protocol::Request;

use super::logins::APPLICATION;
use super::{ClientSocket, Cluster, Reply, SentRequest, after};
use crate::broker::{fetch_of, name, produce_of, text, values_in};
use crate::clients::requests::{offset_commit, offset_fetch};
use thalweg_base::random::Random;
use thalweg_base::{Span, Ticks};
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::messages::*;

/// The request timeout, after which a client closes its connection.
const REPLY_WAIT: Span = Span::seconds(3);
const RETRY_WAIT: Span = Span::millis(30);

/// A client connection with at most one request in flight.
pub struct ClientChannel {
    pub random: Random,
    /// The target node, or `None` if it must be discovered.
    pub node: Option<usize>,
    /// The user that logs in, if the cluster needs that.
    user: &'static str,
    end: Option<ClientSocket>,
    in_flight: Option<(SentRequest, Ticks)>,
    backoff_until: Ticks,
}

/// The result of polling a request.
pub enum RequestState<R> {
    /// No response has arrived yet.
    Pending,
    Failed,
    Received(R),
}

impl<R> RequestState<R> {
    pub fn map<T>(self, change: impl FnOnce(R) -> T) -> RequestState<T> {
        match self {
            Self::Pending => RequestState::Pending,
            Self::Failed => RequestState::Failed,
            Self::Received(response) => RequestState::Received(change(response)),
        }
    }
}

impl ClientChannel {
    pub fn new(random: Random) -> Self {
        Self {
            random,
            node: None,
            user: APPLICATION,
            end: None,
            in_flight: None,
            backoff_until: Ticks(0),
        }
    }

    pub fn with_user(self, user: &'static str) -> Self {
        Self { user, ..self }
    }

    /// Sends the request, or polls for its response if it is already in flight.
    pub fn poll_request<R: Request<Response: Debug> + Debug>(
        &mut self,
        cluster: &mut Cluster,
        request: impl FnOnce() -> R,
        version: i16,
    ) -> RequestState<R::Response> {
        let now = cluster.net.now();
        if let Some((in_flight, until)) = self.in_flight {
            return match cluster.reply::<R>(in_flight) {
                Reply::Received(response) => {
                    tracing::trace!(
                        "{} ms: from {:?}: {response:?}",
                        now.0 / 1_000_000,
                        in_flight.end
                    );
                    self.in_flight = None;
                    RequestState::Received(response)
                }
                Reply::Pending if now < until => RequestState::Pending,
                Reply::Pending | Reply::Lost => {
                    self.disconnect(cluster);
                    RequestState::Failed
                }
            };
        }
        if now < self.backoff_until {
            return RequestState::Pending;
        }
        let node = self
            .node
            .unwrap_or(self.random.below(cluster.nodes as u64) as usize);
        if self.end.is_none_or(|end| end.0 != node) {
            if let Some(end) = self.end.take() {
                cluster.disconnect(end);
            }
            let socket = cluster.net.world(node).connect();
            self.end = socket.map(|socket| (node, socket));
            (self.end.iter()).for_each(|end| cluster.set_user(*end, self.user));
        }
        let Some(end) = self.end else {
            self.disconnect(cluster);
            return RequestState::Failed;
        };
        let request = request();
        tracing::trace!("{} ms: to {end:?}: {request:?}", now.0 / 1_000_000);
        let in_flight = cluster.send_on(end, &request, version);
        self.in_flight = Some((in_flight, after(cluster, REPLY_WAIT)));
        RequestState::Pending
    }

    /// Closes the connection, clears the target node, and backs off.
    pub fn disconnect(&mut self, cluster: &mut Cluster) {
        if let Some(end) = self.end.take() {
            cluster.disconnect(end);
        }
        self.in_flight = None;
        self.node = None;
        self.backoff_until = after(cluster, RETRY_WAIT);
    }

    /// Returns true if a request is in flight.
    pub fn is_waiting(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Delays the next request by `span`.
    pub fn back_off(&mut self, cluster: &Cluster, span: Span) {
        self.backoff_until = after(cluster, span);
    }

    /// Discovers the coordinator of a group (kind 0) or of a transactional id (kind 1).
    pub fn find_coordinator(&mut self, cluster: &mut Cluster, key: &str, kind: i8) {
        let request = || {
            FindCoordinatorRequest::default()
                .with_key(text(key))
                .with_key_type(kind)
        };
        if let RequestState::Received(response) = self.poll_request(cluster, request, 3) {
            if response.error_code != 0 {
                assert_retriable(response.error_code, &response);
            }
            self.disconnect(cluster);
            if response.error_code == 0 {
                self.node = Some(node_of(&response.host));
            }
        }
    }

    /// Discovers the leader of a partition.
    pub fn find_leader(&mut self, cluster: &mut Cluster, topic: &str, partition: i32) {
        let request = || {
            let topic = MetadataRequestTopic::default().with_name(Some(name(topic)));
            MetadataRequest::default().with_topics(Some(vec![topic]))
        };
        let RequestState::Received(response) = self.poll_request(cluster, request, 9) else {
            return;
        };
        let parts = response.topics.iter().flat_map(|topic| &topic.partitions);
        let mut parts = parts.filter(|part| part.partition_index == partition);
        let leader = parts.next().map_or(-1, |part| part.leader_id.0);
        let broker = response.brokers.iter().find(|it| it.node_id.0 == leader);
        self.disconnect(cluster);
        self.node = broker.map(|broker| node_of(&broker.host));
    }
}

pub fn node_of(host: &str) -> usize {
    let number = host.strip_prefix("node-").and_then(|it| it.parse().ok());
    number.unwrap_or_else(|| panic!("not a node: {host}"))
}

/// Asserts that an error code is one of the retriable errors expected during a failover.
pub fn assert_retriable(code: i16, response: &impl Debug) {
    // Unknown topic, no leader, not the leader, timed out, not enough replicas (before and after
    // the append), no coordinator (loading, none, another), storage error, offset not available.
    const RETRIABLE: [i16; 11] = [3, 5, 6, 7, 14, 15, 16, 19, 20, 56, 78];
    assert!(RETRIABLE.contains(&code), "{code}: {response:?}");
}

/// An idempotent producer that writes numbered values to one partition, retrying each until acked.
pub struct Producer {
    channel: ClientChannel,
    topic: String,
    partition: i32,
    /// The producer id and epoch, once initialized.
    pub id: Option<(i64, i16)>,
    /// The number of acknowledged records.
    pub acked: i32,
}

impl Producer {
    pub fn new(topic: &str, partition: i32, random: Random) -> Self {
        Self {
            channel: ClientChannel::new(random),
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
            if let RequestState::Received(response) = self.channel.poll_request(cluster, request, 3)
            {
                match response.error_code {
                    0 => self.id = Some((response.producer_id.0, response.producer_epoch)),
                    code => assert_retriable(code, &response),
                }
                self.channel.disconnect(cluster);
            }
            return;
        };
        if self.channel.node.is_none() {
            return self
                .channel
                .find_leader(cluster, &self.topic, self.partition);
        }
        let (topic, partition, number) = (&self.topic, self.partition, self.acked);
        let value = self.value(number);
        let request = || {
            let batch = BatchBuilder::new().producer(id, epoch, number);
            let batch = batch.value(1_760_000_000_000, &value).build();
            produce_of(topic, partition, -1, batch)
        };
        if let RequestState::Received(response) = self.channel.poll_request(cluster, request, 9) {
            match response.responses[0].partition_responses[0].error_code {
                0 => {
                    self.acked += 1;
                    self.channel.backoff_until = after(cluster, RETRY_WAIT);
                }
                code => {
                    assert_retriable(code, &response);
                    self.channel.disconnect(cluster);
                }
            }
        }
    }
}

/// A consumer that reads one partition from the beginning.
pub struct Consumer {
    channel: ClientChannel,
    topic: String,
    partition: i32,
    pub seen: Vec<Vec<u8>>,
}

impl Consumer {
    pub fn new(topic: &str, partition: i32, random: Random) -> Self {
        Self {
            channel: ClientChannel::new(random),
            topic: topic.to_owned(),
            partition,
            seen: Vec::new(),
        }
    }

    pub fn partition(&self) -> i32 {
        self.partition
    }

    pub fn step(&mut self, cluster: &mut Cluster) {
        if self.channel.node.is_none() {
            return self
                .channel
                .find_leader(cluster, &self.topic, self.partition);
        }
        let parts = [(self.topic.as_str(), self.partition, self.seen.len() as i64)];
        let request = || fetch_of(&parts, 100, 1);
        if let RequestState::Received(response) = self.channel.poll_request(cluster, request, 11) {
            let part = &response.responses[0].partitions[0];
            match part.error_code {
                0 => self.seen.extend(values_in(part.records.as_ref())),
                code => {
                    assert_retriable(code, &response);
                    self.channel.disconnect(cluster);
                }
            }
        }
    }
}

/// A client that commits increasing offsets for a group, and verifies each with OffsetFetch.
pub struct Committer {
    channel: ClientChannel,
    topic: String,
    group: String,
    pub acked: i64,
    /// Whether the next request verifies the last acknowledged commit.
    is_checking: bool,
}

impl Committer {
    pub fn new(topic: &str, group: &str, random: Random) -> Self {
        Self {
            channel: ClientChannel::new(random),
            topic: topic.to_owned(),
            group: group.to_owned(),
            acked: 0,
            is_checking: false,
        }
    }

    /// Returns the last known group coordinator.
    pub fn coordinator(&self) -> Option<usize> {
        self.channel.node
    }

    pub fn step(&mut self, cluster: &mut Cluster) {
        match (self.channel.node, self.is_checking) {
            (None, _) => self.channel.find_coordinator(cluster, &self.group, 0),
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
        let request = || offset_commit(&self.group, &self.topic, self.acked + 1);
        if let RequestState::Received(response) = self.channel.poll_request(cluster, request, 7) {
            match response.topics[0].partitions[0].error_code {
                0 => {
                    self.acked += 1;
                    self.is_checking = true;
                }
                code => {
                    assert_retriable(code, &response);
                    self.channel.disconnect(cluster);
                }
            }
        }
    }

    fn check(&mut self, cluster: &mut Cluster) {
        let request = || offset_fetch(&self.group, &self.topic);
        if let RequestState::Received(response) = self.channel.poll_request(cluster, request, 5) {
            if response.error_code != 0 {
                assert_retriable(response.error_code, &response);
                return self.channel.disconnect(cluster);
            }
            let found = response.topics[0].partitions[0].committed_offset;
            assert_eq!(found, self.acked, "the offset of {}", self.group);
            self.is_checking = false;
        }
    }
}
