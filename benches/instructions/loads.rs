//! The loads whose instructions are counted. Each checks its responses.

use bytes::Bytes;
use thalweg_base::Span;
use thalweg_runtime::sim::SocketId;
use thalweg_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use thalweg_wire::messages::{ApiVersionsRequest, FetchRequest, ProduceRequest};
use uuid::Uuid;

use super::broker::Broker;
use super::pipeline::{BATCHES_PER_REQUEST, Consumer, Pipeline};
use super::requests::{FETCH_VERSION, PRODUCE_VERSION, batch_of, create_topic, produce_request};

/// The 100-byte records in batches of 1 KiB and of 64 KiB.
const SMALL: i64 = 8;
const LARGE: i64 = 590;

pub const ONE_IN_FLIGHT: Load = load("produce 1 KiB, one in flight", Kind::Produce(1), SMALL, 1);
pub const CROWDED: Load = Load {
    name: "the same beside 10,000 partitions and 1,000 connections",
    shape: Shape::OneShard(OneShard {
        kind: Kind::Produce(1),
        records: SMALL,
        partitions: 1,
        idle_partitions: 10_000,
        idle_connections: 1_000,
    }),
};

pub const LOADS: [Load; 14] = [
    load(
        "tail 100 partitions without a session",
        Kind::Tail,
        SMALL,
        100,
    ),
    load("tail one partition without a session", Kind::Tail, SMALL, 1),
    ONE_IN_FLIGHT,
    CROWDED,
    load("produce 1 KiB, 64 in flight", Kind::Produce(64), SMALL, 6),
    load("produce 64 KiB, one in flight", Kind::Produce(1), LARGE, 1),
    load("fetch 1 KiB", Kind::Fetch, SMALL, 1),
    load("fetch 64 KiB", Kind::Fetch, LARGE, 1),
    keyed("2 shards, produce", 2, Consumer::None),
    keyed(
        "2 shards, produce and tail in a session",
        2,
        Consumer::WithSession,
    ),
    keyed(
        "2 shards, produce and tail without one",
        2,
        Consumer::WithoutSession,
    ),
    keyed("8 shards, produce", 8, Consumer::None),
    keyed(
        "8 shards, produce and tail in a session",
        8,
        Consumer::WithSession,
    ),
    keyed(
        "8 shards, produce and tail without one",
        8,
        Consumer::WithoutSession,
    ),
];

/// How many times more batches a keyed load runs. The number of its fetches depends on the order in
/// which the shards flush, so a short run would vary with each change of the simulator's timing.
const KEYED_FACTOR: usize = 4;

pub struct Load {
    pub name: &'static str,
    shape: Shape,
}

enum Shape {
    OneShard(OneShard),
    /// The number of shards, and who reads the small batches of a keyed producer.
    Keyed(u16, Consumer),
}

struct OneShard {
    kind: Kind,
    records: i64,
    partitions: usize,
    idle_partitions: usize,
    idle_connections: usize,
}

#[derive(Clone, Copy)]
enum Kind {
    /// Produces with this many requests in flight.
    Produce(usize),
    /// Produces one batch at a time while a consumer waits. Like librdkafka, it lists all its
    /// partitions in each request, and begins with another one each time.
    Tail,
    /// Fetches a batch that was produced before.
    Fetch,
}

struct Run {
    broker: Broker,
    producer: SocketId,
    consumer: SocketId,
    topic_id: Uuid,
    batch: Bytes,
    records: i64,
    /// The log end offset of each partition.
    ends: Vec<i64>,
    produced: usize,
}

const fn load(name: &'static str, kind: Kind, records: i64, partitions: usize) -> Load {
    let shape = Shape::OneShard(OneShard {
        kind,
        records,
        partitions,
        idle_partitions: 0,
        idle_connections: 0,
    });
    Load { name, shape }
}

const fn keyed(name: &'static str, shards: u16, consumer: Consumer) -> Load {
    let shape = Shape::Keyed(shards, consumer);
    Load { name, shape }
}

impl Load {
    /// Returns how many batches `run` produces or fetches if it is asked for `count`.
    pub fn batches(&self, count: usize) -> usize {
        match self.shape {
            Shape::OneShard(_) => count,
            Shape::Keyed(..) => count * KEYED_FACTOR,
        }
    }

    /// Runs `warm_up` batches, and then `counted` ones.
    pub fn run(&self, warm_up: usize, counted: usize) {
        match &self.shape {
            Shape::OneShard(load) => {
                let mut run = Run::start(load);
                run.produce(1);
                run.repeat(load.kind, warm_up);
                run.broker.start_counting();
                run.repeat(load.kind, counted);
            }
            Shape::Keyed(shards, consumer) => {
                let rounds = |count| 0..self.batches(count).div_ceil(BATCHES_PER_REQUEST);
                let mut pipeline = Pipeline::start(*shards, *consumer);
                rounds(warm_up).for_each(|_| pipeline.round());
                pipeline.broker.start_counting();
                rounds(counted).for_each(|_| pipeline.round());
            }
        }
    }
}

impl Run {
    fn start(load: &OneShard) -> Self {
        let mut broker = Broker::start(1);
        let producer = broker.connect();
        let partitions = load.partitions + load.idle_partitions;
        let topic_id = create_topic(&mut broker, producer, partitions);
        for _ in 0..load.idle_connections {
            let socket = broker.connect();
            broker.call(socket, ApiVersionsRequest::default(), 0);
        }
        Self {
            consumer: broker.connect(),
            broker,
            producer,
            topic_id,
            batch: batch_of(load.records),
            records: load.records,
            ends: vec![0; load.partitions],
            produced: 0,
        }
    }

    fn repeat(&mut self, kind: Kind, batches: usize) {
        match kind {
            Kind::Produce(count) => (0..batches.div_ceil(count)).for_each(|_| self.produce(count)),
            Kind::Tail => (0..batches).for_each(|_| self.tail()),
            Kind::Fetch => (0..batches).for_each(|_| {
                self.send_fetch(&[0], 0);
                self.receive_batch();
            }),
        }
    }

    fn produce(&mut self, count: usize) {
        let numbers = self.produced..self.produced + count;
        self.produced += count;
        let indexes = Vec::from_iter(numbers.map(|it| it * 7_919 % self.ends.len()));
        let requests = Vec::from_iter(
            indexes
                .iter()
                .map(|it| produce_request(&[*it], &self.batch)),
        );
        self.broker.send(self.producer, &requests, PRODUCE_VERSION);
        for index in indexes {
            let response = (self.broker).response::<ProduceRequest>(self.producer, PRODUCE_VERSION);
            let result = &response.responses[0].partition_responses[0];
            assert_eq!(
                (result.error_code, result.base_offset),
                (0, self.ends[index])
            );
            self.ends[index] += self.records;
        }
    }

    fn tail(&mut self) {
        self.send_fetch(&self.ends.clone(), 500);
        self.broker.advance(Span::millis(2));
        self.produce(1);
        self.receive_batch();
    }

    fn send_fetch(&mut self, offsets: &[i64], wait_ms: i32) {
        let partitions = (0..).zip(offsets).map(|(index, offset)| {
            FetchPartition::default()
                .with_partition(index)
                .with_fetch_offset(*offset)
                .with_partition_max_bytes(1 << 20)
        });
        let mut partitions = Vec::from_iter(partitions);
        partitions.rotate_left(self.produced % offsets.len());
        let topic = FetchTopic::default()
            .with_topic_id(self.topic_id)
            .with_partitions(partitions);
        let request = FetchRequest::default()
            .with_max_wait_ms(wait_ms)
            .with_min_bytes(1)
            .with_max_bytes(50 << 20)
            .with_isolation_level(1)
            .with_topics(vec![topic]);
        self.broker.send(self.consumer, &[request], FETCH_VERSION);
    }

    fn receive_batch(&mut self) {
        let response = (self.broker).response::<FetchRequest>(self.consumer, FETCH_VERSION);
        let partitions = &response.responses[0].partitions;
        assert!(partitions.iter().all(|it| it.error_code == 0));
        let records = partitions.iter().filter_map(|it| it.records.as_ref());
        assert_eq!(records.map(Bytes::len).sum::<usize>(), self.batch.len());
    }
}
