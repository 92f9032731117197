//! The loads whose instructions are counted. Each checks its responses.

use bytes::Bytes;
use thalweg::base::Span;
use thalweg::runtime::sim::SocketId;
use thalweg::wire::StrBytes;
use thalweg::wire::batch::BatchBuilder;
use thalweg::wire::messages::create_topics_request::CreatableTopic;
use thalweg::wire::messages::fetch_request::{FetchPartition, FetchTopic};
use thalweg::wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use thalweg::wire::messages::{
    ApiVersionsRequest, CreateTopicsRequest, FetchRequest, ProduceRequest, TopicName,
};
use uuid::Uuid;

use super::broker::Broker;

/// The versions that librdkafka 2.x sends.
const PRODUCE_VERSION: i16 = 10;
const FETCH_VERSION: i16 = 16;

/// The 100-byte records in batches of 1 KiB and of 64 KiB.
const SMALL: i64 = 8;
const LARGE: i64 = 590;

pub const ONE_IN_FLIGHT: Load = load("produce 1 KiB, one in flight", Kind::Produce(1), SMALL, 1);
pub const CROWDED: Load = Load {
    idle_connections: 1_000,
    idle_partitions: 10_000,
    ..load(
        "the same beside 10,000 partitions and 1,000 connections",
        Kind::Produce(1),
        SMALL,
        1,
    )
};

pub const LOADS: [Load; 8] = [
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
];

pub struct Load {
    pub name: &'static str,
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
    Load {
        name,
        kind,
        records,
        partitions,
        idle_partitions: 0,
        idle_connections: 0,
    }
}

impl Load {
    /// Runs `warm_up` batches, and then `counted` ones.
    pub fn run(&self, warm_up: usize, counted: usize) {
        let mut run = Run::start(self);
        run.produce(1);
        run.repeat(self.kind, warm_up);
        run.broker.start_counting();
        run.repeat(self.kind, counted);
    }
}

impl Run {
    fn start(load: &Load) -> Self {
        let mut broker = Broker::start();
        let producer = broker.connect();
        let creation = CreatableTopic::default()
            .with_name(topic())
            .with_num_partitions((load.partitions + load.idle_partitions) as i32)
            .with_replication_factor(-1);
        let request = CreateTopicsRequest::default().with_topics(vec![creation]);
        let topic_id = broker.call(producer, request, 7).topics[0].topic_id;
        for _ in 0..load.idle_connections {
            let socket = broker.connect();
            broker.call(socket, ApiVersionsRequest::default(), 0);
        }
        let mut batch = BatchBuilder::new();
        for _ in 0..load.records {
            batch = batch.value(1_760_000_000_000, &[0x5C; 100]);
        }
        Self {
            consumer: broker.connect(),
            broker,
            producer,
            topic_id,
            batch: batch.build(),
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
        let requests = Vec::from_iter(indexes.iter().map(|it| produce_request(*it, &self.batch)));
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

fn topic() -> TopicName {
    TopicName(StrBytes::from_static_str("counted"))
}

fn produce_request(index: usize, batch: &Bytes) -> ProduceRequest {
    let part = PartitionProduceData::default()
        .with_index(index as i32)
        .with_records(Some(batch.clone()));
    let topic = TopicProduceData::default()
        .with_name(topic())
        .with_partition_data(vec![part]);
    ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(30_000)
        .with_topic_data(vec![topic])
}
