//! A keyed producer and a consumer that each have one connection to a broker of several shards, so
//! that most of their partitions are reached over the mesh.

use std::collections::BTreeSet;

use bytes::Bytes;
use thalweg_base::Span;
use thalweg_runtime::sim::SocketId;
use thalweg_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use thalweg_wire::messages::{FetchRequest, FetchResponse, ProduceRequest};
use uuid::Uuid;

use super::broker::Broker;
use super::requests::{FETCH_VERSION, PRODUCE_VERSION, batch_of, create_topic, produce_request};

/// About what a producer of the preset `pipeline` sends after each linger.
pub const BATCHES_PER_REQUEST: usize = 16;
const PARTITIONS: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Consumer {
    None,
    /// Names only the partitions whose offsets have changed, as Java and franz-go do (KIP-227).
    WithSession,
    /// Names all partitions in each request, as librdkafka does.
    WithoutSession,
}

pub struct Pipeline {
    pub broker: Broker,
    kind: Consumer,
    producer: SocketId,
    consumer: SocketId,
    topic_id: Uuid,
    batch: Bytes,
    produced: usize,
    /// The log end offset of each partition.
    ends: Vec<i64>,
    /// The consumer's position in each partition.
    positions: Vec<i64>,
    /// The partitions that the next request of a session must name.
    moved: BTreeSet<usize>,
    session_id: i32,
    session_epoch: i32,
}

impl Pipeline {
    pub fn start(shards: u16, kind: Consumer) -> Self {
        let mut broker = Broker::start(shards);
        let producer = broker.connect_to(0);
        let mut pipeline = Self {
            kind,
            producer,
            consumer: broker.connect_to(1),
            topic_id: create_topic(&mut broker, producer, PARTITIONS),
            broker,
            batch: batch_of(1),
            produced: 0,
            ends: vec![0; PARTITIONS],
            positions: vec![0; PARTITIONS],
            moved: BTreeSet::from_iter(0..PARTITIONS),
            session_id: 0,
            session_epoch: 0,
        };
        // A new partition is always read once, and the first response of a session does not wait.
        if kind != Consumer::None {
            pipeline.send_fetch(0);
            pipeline.receive_fetch();
        }
        pipeline
    }

    /// Produces one request while the consumer waits, and consumes all of its batches.
    pub fn round(&mut self) {
        if self.kind == Consumer::None {
            return self.produce();
        }
        self.send_fetch(500);
        self.broker.advance(Span::millis(1));
        self.produce();
        self.receive_fetch();
        while self.positions != self.ends {
            self.send_fetch(500);
            self.receive_fetch();
        }
    }

    fn produce(&mut self) {
        let numbers = self.produced..self.produced + BATCHES_PER_REQUEST;
        self.produced = numbers.end;
        let indexes = Vec::from_iter(numbers.map(|it| it * 7_919 % PARTITIONS));
        let request = produce_request(&indexes, &self.batch);
        let response =
            (self.broker).call::<ProduceRequest>(self.producer, request, PRODUCE_VERSION);
        for result in &response.responses[0].partition_responses {
            let end = &mut self.ends[result.index as usize];
            assert_eq!((result.error_code, result.base_offset), (0, *end));
            *end += 1;
        }
    }

    fn send_fetch(&mut self, wait_ms: i32) {
        let has_session = self.kind == Consumer::WithSession;
        let named = match has_session {
            true => std::mem::take(&mut self.moved),
            false => BTreeSet::from_iter(0..PARTITIONS),
        };
        let partitions = named.into_iter().map(|index| {
            FetchPartition::default()
                .with_partition(index as i32)
                .with_fetch_offset(self.positions[index])
                .with_partition_max_bytes(1 << 20)
        });
        let topic = FetchTopic::default()
            .with_topic_id(self.topic_id)
            .with_partitions(partitions.collect());
        let request = FetchRequest::default()
            .with_max_wait_ms(wait_ms)
            .with_min_bytes(1)
            .with_max_bytes(50 << 20)
            .with_session_id(self.session_id)
            .with_session_epoch(if has_session { self.session_epoch } else { -1 })
            .with_topics(vec![topic]);
        self.session_epoch += 1;
        self.broker.send(self.consumer, &[request], FETCH_VERSION);
    }

    fn receive_fetch(&mut self) {
        let response: FetchResponse =
            (self.broker).response::<FetchRequest>(self.consumer, FETCH_VERSION);
        assert_eq!(response.error_code, 0);
        assert_eq!(response.session_id != 0, self.kind == Consumer::WithSession);
        self.session_id = response.session_id;
        for partition in response.responses.iter().flat_map(|it| &it.partitions) {
            assert_eq!(partition.error_code, 0);
            let index = partition.partition_index as usize;
            if let Some(records) = partition.records.as_ref().filter(|it| !it.is_empty()) {
                assert_eq!(records.len(), self.batch.len());
                self.positions[index] += 1;
                self.moved.insert(index);
            }
        }
    }
}
