//! Background loads that may stall the broker's core. Each function runs one iteration.

use std::io::Read;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use thalweg_base::random::Random;
use thalweg_wire::batch::{BatchBuilder, Codec};
use thalweg_wire::client;
use thalweg_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use thalweg_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use thalweg_wire::messages::*;

use crate::support::wire::{Wire, topic_name};

/// The version of the large Produce.
const LARGE_VERSION: i16 = 9;

#[derive(Clone, Copy)]
pub struct Kind {
    pub name: &'static str,
    pub run: fn(&LoadConfig, &AtomicBool),
}

pub const KINDS: &[Kind] = &[
    Kind {
        name: "requests of 100 MiB",
        run: large_request,
    },
    Kind {
        name: "a slow reader of 50 MB",
        run: slow_reader,
    },
    Kind {
        name: "1,000 pipelined requests",
        run: pipelined,
    },
    Kind {
        name: "Metadata of every partition, never the same twice",
        run: metadata,
    },
];

/// The recompression load. It is not in `KINDS`, since it would distort their combined result.
pub const RECODED: Kind = Kind {
    name: "batches recompressed from lz4 to zstd 19",
    run: recoded,
};

/// The broker's address and the sizes of the background loads.
#[derive(Clone)]
pub struct LoadConfig {
    address: SocketAddr,
    partitions: i32,
    batch_bytes: usize,
    pipelined: usize,
}

impl LoadConfig {
    pub fn new(address: SocketAddr, is_full: bool) -> Self {
        Self {
            address,
            // A batch is at most 1 MiB: many partitions make the request and the reply large.
            partitions: if is_full { 100 } else { 5 },
            batch_bytes: 1_000_000,
            pipelined: if is_full { 1_000 } else { 50 },
        }
    }

    /// Creates the topics, and fills the one that the slow reader fetches.
    pub fn prepare(&self) {
        let mut wire = Wire::connect(self.address);
        let zstd = [
            ("compression.type", "zstd"),
            ("compression.zstd.level", "19"),
        ];
        wire.create_with("squeezed", 1, &zstd);
        wire.create("bulk", self.partitions);
        large_request(self, &AtomicBool::new(false));
    }

    fn batch(&self) -> Bytes {
        let value = vec![7; self.batch_bytes];
        BatchBuilder::new().value(1_760_000_000_000, &value).build()
    }
}

/// Sends the large Produce. It is encoded only once: repeatedly allocating and freeing 100 MiB
/// would delay all threads on this core, including the probe client.
fn large_request(config: &LoadConfig, _stop: &AtomicBool) {
    static FRAME: OnceLock<Bytes> = OnceLock::new();
    let mut wire = Wire::connect(config.address);
    let frame = FRAME.get_or_init(|| {
        let request = produce("bulk", &config.batch(), 0..config.partitions);
        wire.frame(&request, LARGE_VERSION)
    });
    wire.send_bytes(frame);
    let reply = wire.receive();
    let reply = client::decode::<ProduceRequest>(LARGE_VERSION, reply);
    let (_, reply) = reply.expect("its reply");
    for part in &reply.responses[0].partition_responses {
        assert_eq!(part.error_code, 0, "{part:?}");
    }
}

/// Builds a request that produces `batch` to each of `partitions`.
fn produce(topic: &str, batch: &Bytes, partitions: Range<i32>) -> ProduceRequest {
    let part = |index| {
        PartitionProduceData::default()
            .with_index(index)
            .with_records(Some(batch.clone()))
    };
    let topic = TopicProduceData::default()
        .with_name(topic_name(topic))
        .with_partition_data(partitions.map(part).collect());
    ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(60_000)
        .with_topic_data(vec![topic])
}

/// Fetches 50 MB and reads 2 MB of the response every 20 ms.
fn slow_reader(config: &LoadConfig, stop: &AtomicBool) {
    let part = |partition| {
        FetchPartition::default()
            .with_partition(partition)
            .with_fetch_offset(0)
            .with_partition_max_bytes(2 << 20)
    };
    let topic = FetchTopic::default()
        .with_topic(topic_name("bulk"))
        .with_partitions((0..config.partitions).map(part).collect());
    let request = FetchRequest::default()
        .with_replica_id((-1).into())
        .with_max_wait_ms(500)
        .with_min_bytes(1)
        .with_max_bytes(50_000_000)
        .with_topics(vec![topic]);
    let mut wire = Wire::connect(config.address);
    wire.send(&request, 11);
    let mut length = [0; 4];
    wire.stream.read_exact(&mut length).expect("a reply");
    let mut left = u32::from_be_bytes(length) as usize;
    let mut piece = vec![0; 2 << 20];
    while left > 0 {
        let limit = left.min(piece.len());
        let got = wire.stream.read(&mut piece[..limit]).expect("more of it");
        assert!(got > 0, "the reply ended {left} bytes early");
        left -= got;
        if !stop.load(Ordering::Relaxed) {
            thread::sleep(Duration::from_millis(20));
        }
    }
}

fn pipelined(config: &LoadConfig, _stop: &AtomicBool) {
    let mut wire = Wire::connect(config.address);
    let part = PartitionProduceData::default()
        .with_index(0)
        .with_records(Some(
            BatchBuilder::new().value(1_760_000_000_000, b"x").build(),
        ));
    let topic = TopicProduceData::default()
        .with_name(topic_name("bulk"))
        .with_partition_data(vec![part]);
    let request = ProduceRequest::default()
        .with_acks(1)
        .with_timeout_ms(60_000)
        .with_topic_data(vec![topic]);
    let mut all = Vec::new();
    for _ in 0..config.pipelined {
        all.extend_from_slice(&wire.frame(&request, 9));
    }
    wire.send_bytes(&all);
    for _ in 0..config.pipelined {
        wire.receive();
    }
}

/// Sends an lz4 batch to a topic that recompresses it with a slow zstd level.
fn recoded(config: &LoadConfig, _stop: &AtomicBool) {
    static BATCH: OnceLock<Bytes> = OnceLock::new();
    let batch = BATCH.get_or_init(|| {
        // Words from a small dictionary, as in log lines.
        let mut random = Random::with_seed(7);
        let mut text = Vec::with_capacity(config.batch_bytes);
        while text.len() < config.batch_bytes {
            text.extend_from_slice(format!("word-{} ", random.below(5_000)).as_bytes());
        }
        let batch = BatchBuilder::new().codec(Codec::Lz4);
        batch.value(1_760_000_000_000, &text).build()
    });
    let reply = Wire::connect(config.address).call(&produce("squeezed", batch, 0..1), 9);
    let part = &reply.responses[0].partition_responses[0];
    assert_eq!(part.error_code, 0, "{part:?}");
}

/// Requests all metadata, after creating a topic to invalidate the cached response.
fn metadata(config: &LoadConfig, _stop: &AtomicBool) {
    let mut wire = Wire::connect(config.address);
    wire.create("passing", 1);
    let reply = wire.call(&MetadataRequest::default().with_topics(None), 9);
    assert!(reply.topics.len() >= 3, "{}", reply.topics.len());
    wire.delete("passing");
}
