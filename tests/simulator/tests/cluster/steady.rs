//! A simulated producer with one record in flight, which handles leader changes as Java and
//! librdkafka do: it follows leader hints (KIP-951), and after any other error refreshes its
//! metadata, backs off and retries.

use super::clients::node_of;
use super::{ClientSocket, Cluster, NODES, Reply, SentRequest, after};
use simulator::broker::{batch_of, name, produce_of};
use thalweg_base::random::Random;
use thalweg_base::{Span, Ticks};
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::messages::{MetadataRequest, MetadataResponse, ProduceRequest, ProduceResponse};

/// The `retry.backoff.ms` of Java and librdkafka, also used between Metadata requests.
const BACKOFF: Span = Span::millis(100);
/// The timeout of a Metadata request.
const METADATA_TIMEOUT: Span = Span::millis(100);
/// The first Produce version with leader hints (KIP-951).
const PRODUCE_VERSION: i16 = 10;

pub struct SteadyProducer {
    topic: String,
    pub partition: i32,
    random: Random,
    /// The time after which the producer closes a connection that does not respond.
    request_timeout: Span,
    leader: Option<usize>,
    /// The node that last failed to respond. Metadata requests try the others first.
    silent: Option<usize>,
    /// The highest leader epoch seen. Leaders of older epochs are ignored.
    epoch: i32,
    end: Option<ClientSocket>,
    sent: Option<(SentRequest, Ticks)>,
    backoff_until: Ticks,
    /// The in-flight Metadata request, on a separate connection, and its deadline.
    metadata_request: Option<(SentRequest, Ticks)>,
    wants_metadata: bool,
    refresh_at: Ticks,
    pub acked: u32,
    acked_at: Ticks,
    /// The longest time between two acknowledgements since `reset_gap`, and when it ended.
    longest: (Span, Ticks),
}

impl SteadyProducer {
    pub fn new(topic: &str, partition: i32, request_timeout: Span, random: Random) -> Self {
        Self {
            topic: topic.to_owned(),
            partition,
            random,
            request_timeout,
            leader: None,
            silent: None,
            epoch: -1,
            end: None,
            sent: None,
            backoff_until: Ticks(0),
            metadata_request: None,
            wants_metadata: true,
            refresh_at: Ticks(0),
            acked: 0,
            acked_at: Ticks(0),
            longest: (Span(0), Ticks(0)),
        }
    }

    /// Restarts the measurement of the longest gap.
    pub fn reset_gap(&mut self) {
        self.longest = (Span(0), Ticks(0));
    }

    /// Returns the longest gap between acknowledgements and its end, including an ongoing one.
    pub fn gap(&self, now: Ticks) -> (Span, Ticks) {
        self.longest.max((now.since(self.acked_at), now))
    }

    pub fn step(&mut self, cluster: &mut Cluster) {
        self.refresh_metadata(cluster);
        let now = cluster.net.now();
        let Some((sent, until)) = self.sent else {
            return self.send(cluster);
        };
        match cluster.reply::<ProduceRequest>(sent) {
            Reply::Received(response) => {
                self.sent = None;
                self.on_response(&response, now);
                // There is always a next record to send.
                self.send(cluster);
            }
            Reply::Pending if now < until => {}
            Reply::Pending | Reply::Lost => self.on_disconnect(cluster),
        }
    }

    fn on_response(&mut self, response: &ProduceResponse, now: Ticks) {
        let part = &response.responses[0].partition_responses[0];
        if part.error_code == ErrorCode::None.code() {
            self.longest = self.gap(now);
            (self.acked, self.acked_at) = (self.acked + 1, now);
            return;
        }
        let hint = &part.current_leader;
        let mut endpoints = response.node_endpoints.iter();
        let endpoint = endpoints.find(|it| it.node_id == hint.leader_id);
        if let Some(endpoint) = endpoint.filter(|_| hint.leader_epoch > self.epoch) {
            self.leader = Some(node_of(&endpoint.host));
            self.epoch = hint.leader_epoch;
        } else {
            self.wants_metadata = true;
            self.backoff_until = now + BACKOFF;
        }
    }

    fn send(&mut self, cluster: &mut Cluster) {
        let Some(leader) = self
            .leader
            .filter(|_| cluster.net.now() >= self.backoff_until)
        else {
            return;
        };
        if self.end.is_none_or(|end| end.0 != leader) {
            if let Some(end) = self.end.take() {
                cluster.disconnect(end);
            }
            let socket = cluster.net.world(leader).connect();
            self.end = socket.map(|socket| (leader, socket));
        }
        let Some(end) = self.end else {
            return self.on_disconnect(cluster);
        };
        let value = format!("{}:{}", self.partition, self.acked);
        let request = produce_of(&self.topic, self.partition, -1, batch_of(value.as_bytes()));
        let sent = cluster.send_on(end, &request, PRODUCE_VERSION);
        self.sent = Some((sent, after(cluster, self.request_timeout)));
    }

    /// Forgets the leader and backs off, after its connection was lost or could not be opened.
    fn on_disconnect(&mut self, cluster: &mut Cluster) {
        if let Some(end) = self.end.take() {
            cluster.disconnect(end);
        }
        self.sent = None;
        self.silent = self.leader.take();
        self.wants_metadata = true;
        self.backoff_until = after(cluster, BACKOFF);
    }

    fn leader_in(&mut self, response: &MetadataResponse) -> Option<usize> {
        let parts = response.topics.iter().flat_map(|topic| &topic.partitions);
        let mut parts = parts.filter(|it| it.partition_index == self.partition);
        let part = parts.find(|part| part.leader_epoch >= self.epoch)?;
        let mut brokers = response.brokers.iter();
        let broker = brokers.find(|it| it.node_id == part.leader_id)?;
        self.epoch = part.leader_epoch;
        Some(node_of(&broker.host))
    }

    /// Advances the lookup of the partition's leader through a Metadata request to any node.
    fn refresh_metadata(&mut self, cluster: &mut Cluster) {
        let now = cluster.net.now();
        if let Some((sent, until)) = self.metadata_request {
            match cluster.reply::<MetadataRequest>(sent) {
                Reply::Received(response) => {
                    self.leader = self.leader_in(&response);
                    self.wants_metadata = self.leader.is_none();
                }
                Reply::Pending if now < until => return,
                Reply::Pending | Reply::Lost => {}
            }
            cluster.disconnect(sent.end);
            self.metadata_request = None;
            self.refresh_at = now + BACKOFF;
        }
        if !self.wants_metadata || now < self.refresh_at {
            return;
        }
        let first = self.random.below(NODES as u64) as usize;
        let nodes = (0..NODES).map(|step| (first + step) % NODES);
        let others = nodes.filter(|node| Some(*node) != self.silent);
        let mut nodes = others.chain(self.silent);
        let topic = MetadataRequestTopic::default().with_name(Some(name(&self.topic)));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let sent = nodes.find_map(|node| cluster.send_request(node, &request, 9));
        self.metadata_request = sent.map(|sent| (sent, after(cluster, METADATA_TIMEOUT)));
    }
}
