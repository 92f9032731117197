//! Producers that send at a fixed rate, and measure each record's latency from its planned time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::consumer::Consumer;
use simulator::broker::{batch_of, create_topic_request, produce_of};
use simulator::cluster::{ClientSocket, Cluster, Reply, SentRequest};
use thalweg_base::condition::Condition;
use thalweg_base::{NodeId, Span, Ticks};
use thalweg_wire::messages::{CreateTopicsRequest, ProduceRequest};

pub const TOPIC: &str = "measured";
const STEP: Span = Span::millis(1);
const RETRY_WAIT: Span = Span::millis(20);

/// A record, which is identified by its planned time.
type Record = Ticks;

/// The producer of one partition.
pub struct Producer {
    pub partition: i32,
    pub acks: i16,
    pub bytes: usize,
    /// The time between records, or `None` to keep `IN_FLIGHT_MAX` in flight.
    pub interval: Option<Span>,
    /// The most requests that it has in flight after an error, until one succeeds.
    pub retries_in_flight_max: usize,
    is_retrying: bool,
    next: Ticks,
    unsent: VecDeque<Record>,
    retry_at: Ticks,
    connection: Option<ClientSocket>,
    in_flight: VecDeque<(Record, SentRequest)>,
    /// The latency of each acknowledged record.
    pub acked: BTreeMap<Record, Span>,
}

/// A cluster under load.
pub struct Load {
    pub cluster: Cluster,
    pub producers: Vec<Producer>,
    pub consumers: Vec<Consumer>,
    /// A healthy node, from which the producers get their metadata.
    pub observer: usize,
    /// The nodes that were ever slow or demoted.
    pub named: BTreeSet<usize>,
}

impl Producer {
    const IN_FLIGHT_MAX: usize = 32;

    pub fn new(partition: i32, bytes: usize, interval: Option<Span>, now: Ticks) -> Self {
        Self {
            partition,
            acks: -1,
            bytes,
            interval,
            retries_in_flight_max: usize::MAX,
            is_retrying: false,
            next: now,
            unsent: VecDeque::new(),
            retry_at: now,
            connection: None,
            in_flight: VecDeque::new(),
            acked: BTreeMap::new(),
        }
    }

    fn label(&self, record: Record) -> Vec<u8> {
        format!("{} {}:", self.acks, record.0).into_bytes()
    }

    fn step(&mut self, cluster: &mut Cluster, leader: Option<usize>) {
        let now = cluster.net.now();
        while let Some(&(record, sent)) = self.in_flight.front() {
            let is_acked = match cluster.reply::<ProduceRequest>(sent) {
                Reply::Pending => break,
                Reply::Received(it) => it.responses[0].partition_responses[0].error_code == 0,
                Reply::Lost => false,
            };
            if !is_acked {
                self.reconnect(cluster);
                break;
            }
            self.is_retrying = false;
            self.in_flight.pop_front();
            self.acked.insert(record, now.since(record));
        }
        // As a client does after a refresh of its metadata.
        if self
            .connection
            .is_some_and(|it| leader.is_some_and(|leader| leader != it.0))
        {
            self.reconnect(cluster);
        }
        match self.interval {
            Some(interval) if self.next <= now => {
                self.unsent.push_back(now);
                self.next = now + interval;
            }
            None if self.in_flight.len() + self.unsent.len() < Self::IN_FLIGHT_MAX => {
                self.unsent.push_back(now);
            }
            _ => {}
        }
        let Some(leader) = leader.filter(|_| now >= self.retry_at) else {
            return;
        };
        while let Some(record) = self.unsent.front().copied()
            && !(self.is_retrying && self.in_flight.len() >= self.retries_in_flight_max)
        {
            let mut value = self.label(record);
            value.resize(self.bytes, b'.');
            let request = produce_of(TOPIC, self.partition, self.acks, batch_of(&value));
            let sent = match self.connection {
                Some(end) => Some(cluster.send_on(end, &request, 9)),
                None => cluster.send_request(leader, &request, 9),
            };
            let Some(sent) = sent else { return };
            if let Some(interface) = cluster.net.interfaces.get_mut(&leader) {
                interface.receive(self.bytes, now);
            }
            self.connection = Some(sent.end);
            self.in_flight.push_back((record, sent));
            self.unsent.pop_front();
        }
    }

    fn reconnect(&mut self, cluster: &mut Cluster) {
        self.connection
            .take()
            .into_iter()
            .for_each(|it| cluster.disconnect(it));
        (self.in_flight.drain(..).rev()).for_each(|it| self.unsent.push_front(it.0));
        self.retry_at = cluster.net.now() + RETRY_WAIT;
        self.is_retrying = true;
    }

    /// Returns the acknowledged records that a node's disk would lack after a power cut.
    pub fn missing_on(&self, cluster: &mut Cluster, node: usize) -> Vec<Record> {
        let stream = cluster.place(TOPIC, self.partition as u32).stream;
        let values = cluster.values_on_disk(node, stream);
        let labels = values.iter();
        let labels = labels.filter_map(|it| it.split_inclusive(|it| *it == b':').next());
        let labels = BTreeSet::from_iter(labels);
        let acked = self.acked.keys().copied();
        Vec::from_iter(acked.filter(|it| !labels.contains(&self.label(*it)[..])))
    }

    /// Returns the latencies of the records that were planned from `since` on, so far.
    fn latencies(&self, since: Ticks, now: Ticks) -> impl Iterator<Item = Span> {
        let open = self
            .unsent
            .iter()
            .chain(self.in_flight.iter().map(|it| &it.0));
        let open = open
            .filter(move |it| **it >= since)
            .map(move |it| now.since(*it));
        self.acked.range(since..).map(|it| *it.1).chain(open)
    }
}

impl Load {
    /// Boots the nodes, and creates the topic with one partition for each, on three replicas.
    pub fn start(cluster: Cluster, configs: &[(&str, &str)]) -> Self {
        let request = create_topic_request(TOPIC, cluster.nodes as i32, configs);
        Self::start_with(cluster, &request)
    }

    pub fn start_with(mut cluster: Cluster, request: &CreateTopicsRequest) -> Self {
        // Latencies mean nothing with the small windows of other tests.
        thalweg_base::scale::scale_down(Some(false));
        (0..cluster.nodes).for_each(|node| cluster.boot(node));
        cluster.until_healthy();
        assert_eq!(cluster.call(0, request, 7).topics[0].error_code, 0);
        cluster.until_healthy();
        Self {
            cluster,
            producers: Vec::new(),
            consumers: Vec::new(),
            observer: 0,
            named: BTreeSet::new(),
        }
    }

    pub fn now(&self) -> Ticks {
        self.cluster.net.now()
    }

    pub fn add_producer(
        &mut self,
        partition: i32,
        bytes: usize,
        interval: Option<Span>,
    ) -> &mut Producer {
        let producer = Producer::new(partition, bytes, interval, self.now());
        self.producers.push(producer);
        self.producers.last_mut().expect("it was just added")
    }

    pub fn leader(&mut self, partition: i32) -> Option<usize> {
        self.cluster.leader(self.observer, TOPIC, partition as u32)
    }

    pub fn replicas(&mut self, partition: i32) -> Vec<usize> {
        let place = self.cluster.place(TOPIC, partition as u32);
        let known = self.cluster.metadata(self.observer).expect("it runs");
        let set = place.set.and_then(|it| known.set(it));
        let nodes = &set.expect("it is replicated").nodes;
        Vec::from_iter(nodes.iter().map(|it| usize::from(it.0)))
    }

    pub fn condition(&mut self, node: usize) -> Condition {
        let known = self.cluster.metadata(self.observer).expect("it runs");
        known.condition(NodeId(node as u16))
    }

    fn step(&mut self) {
        for consumer in &mut self.consumers {
            let leader = (self.cluster).leader(self.observer, TOPIC, consumer.partition as u32);
            consumer.step(&mut self.cluster, leader);
        }
        for producer in &mut self.producers {
            let leader = (self.cluster).leader(self.observer, TOPIC, producer.partition as u32);
            producer.step(&mut self.cluster, leader);
        }
        self.cluster.advance(STEP);
        if (self.now().0 / STEP.0).is_multiple_of(50) {
            self.named.extend(self.cluster.named_nodes());
        }
    }

    pub fn run_for(&mut self, span: Span) {
        let end = self.now() + span;
        while self.now() < end {
            self.step();
        }
    }

    /// Returns the time until `condition` holds, which must be less than `limit`.
    #[track_caller]
    pub fn until(
        &mut self,
        what: &str,
        limit: Span,
        mut condition: impl FnMut(&mut Self) -> bool,
    ) -> Span {
        let since = self.now();
        while !condition(self) {
            assert!(self.now().since(since) < limit, "never: {what}");
            self.run_for(Span::millis(20));
        }
        self.now().since(since)
    }

    /// Runs for `span`, and returns the p99 of the producers that have a fixed rate.
    pub fn p99_of(&mut self, span: Span) -> Span {
        let since = self.now();
        self.run_for(span);
        let paced = self.producers.iter().filter(|it| it.interval.is_some());
        let mut all = Vec::from_iter(paced.flat_map(|it| it.latencies(since, self.now())));
        all.sort_unstable();
        all[all.len() * 99 / 100]
    }

    /// Ends the load, and checks that every replica has every acknowledged record.
    pub fn check_records(mut self) {
        let producers = std::mem::take(&mut self.producers);
        self.until("all are well", Span::seconds(400), |it| {
            it.cluster.is_healthy()
        });
        self.cluster.advance(Span::seconds(1));
        for producer in producers {
            assert!(!producer.acked.is_empty());
            for node in self.replicas(producer.partition) {
                let lost = producer.missing_on(&mut self.cluster, node).len();
                let acks = producer.acks;
                assert_eq!(lost, 0, "node {node} lacks records with acks={acks}");
            }
        }
    }
}
