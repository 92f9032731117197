//! Measures decoding a Produce request, validating its batches, and encoding a Fetch response.
//!
//! `cargo bench --bench wire_decode`

mod support;

use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use support::{Size, print_head, time};
use thalweg_base::random::Random;
use thalweg_wire::batch::{BatchBuilder, CheckedBatch, NewRecord, Walk, Wanted, check_produced};
use thalweg_wire::fetch_reply::{self, FetchReply, PartitionReply, TopicReply};
use thalweg_wire::messages::ProduceRequest;
use thalweg_wire::{ApiKey, ErrorCode, ReplyTo, Request, RequestHeader, StrBytes, client, request};

const SEED: u64 = 1;
const RECORD_BYTES: usize = 100;
const VERSION: i16 = 12;

/// Builds a batch of about `bytes`, from records of 100 random bytes.
fn batch_of(bytes: usize, random: &mut Random) -> Bytes {
    let mut value = [0; RECORD_BYTES];
    let mut builder = BatchBuilder::new();
    while builder.size() + RECORD_BYTES <= bytes {
        random.fill(&mut value);
        builder = builder.value(1_700_000_000_000, &value);
    }
    builder.build()
}

/// Encodes a Produce request with one batch per partition, without the length prefix.
fn produce_frame(partitions: usize, batch: &Bytes) -> Bytes {
    let data = (0..partitions).map(|index| {
        PartitionProduceData::default()
            .with_index(index as i32)
            .with_records(Some(batch.clone()))
    });
    let topic = TopicProduceData::default()
        .with_name(StrBytes::from_static_str("orders").into())
        .with_partition_data(data.collect());
    let request = ProduceRequest::default()
        .with_acks(-1)
        .with_topic_data(vec![topic]);
    let frame = client::encode(&request, VERSION, 7, "bench").expect("encodes");
    frame.slice(4..)
}

fn decode(frame: &Bytes) -> ProduceRequest {
    let mut frame = frame.clone();
    let header = RequestHeader::parse(&mut frame).expect("a header");
    match request::decode(&header, frame) {
        Ok(Request::Produce(produce)) => produce,
        other => panic!("not a Produce request: {other:?}"),
    }
}

fn bench_decode(partitions: usize, batch_bytes: usize, runs: u64) {
    let size = Size::from_args(100, runs);
    let batch = batch_of(batch_bytes, &mut Random::with_seed(SEED));
    let frame = produce_frame(partitions, &batch);
    let name = format!("decode/partitions={partitions},batch={batch_bytes}");

    let times = time(&size, || decode(&frame).topic_data.len() as u64);

    times.print(&name, None);
}

fn bench_check(batch_bytes: usize, runs: u64) {
    let size = Size::from_args(20, runs);
    let batch = batch_of(batch_bytes, &mut Random::with_seed(SEED));

    let times = time(&size, || {
        let CheckedBatch { header, .. } = check_produced(&batch).expect("a good batch");
        u64::from(header.crc)
    });

    times.print(&format!("check/batch={batch_bytes}"), Some(batch.len()));
}

/// Measures the per-record validation that follows the batch check.
fn bench_walk(name: &str, batch: Bytes, runs: u64) {
    let size = Size::from_args(20, runs);
    let batch = check_produced(&batch).expect("a good batch");
    let wanted = Wanted {
        key: false,
        times: [0, i64::MAX],
    };

    let times = time(&size, || {
        let mut walk = Walk::new(&batch, wanted, usize::MAX).expect("no codec to fail");
        assert_eq!(walk.walk_until(&batch, usize::MAX), Ok(true));
        walk.latest() as u64
    });

    let (records, bytes) = (batch.header.count, batch.bytes.len());
    let name = format!("walk/{name},batch={bytes},records={records}");
    times.print(&name, Some(bytes));
}

fn smallest_records(bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new();
    while builder.size() + 10 <= bytes {
        builder.push(NewRecord::default());
    }
    builder.build()
}

fn bench_fetch_reply(partitions: usize, piece_bytes: usize, runs: u64) {
    let size = Size::from_args(20, runs);
    let piece = Bytes::from(vec![1; piece_bytes]);
    let to = ReplyTo {
        api: ApiKey::Fetch,
        version: 17,
        correlation_id: 1,
    };
    let name = format!("fetch_reply/partitions={partitions},piece={piece_bytes}");

    let times = time(&size, || {
        let partitions = (0..partitions).map(|index| {
            let mut partition = PartitionReply::failed(index as i32, ErrorCode::None);
            partition.records.push(piece.clone());
            partition
        });
        let topic = TopicReply {
            name: Default::default(),
            id: [1; 16],
            partitions: partitions.collect(),
        };
        let reply = FetchReply {
            throttle_time_ms: 0,
            error: ErrorCode::None,
            session_id: 0,
            topics: vec![topic],
        };
        fetch_reply::encode(to, reply).expect("encodes").len() as u64
    });

    times.print(&name, None);
}

fn main() {
    print_head(SEED);
    bench_decode(1, 1 << 10, 2_000_000);
    bench_decode(6, 64 << 10, 500_000);
    bench_decode(1_000, 1 << 10, 5_000);
    for batch_bytes in [1 << 10, 16 << 10, 64 << 10, 1 << 20] {
        bench_check(batch_bytes, (4 << 30) / batch_bytes as u64);
        let batch = batch_of(batch_bytes, &mut Random::with_seed(SEED));
        bench_walk("values=100", batch, (4 << 30) / batch_bytes as u64);
    }
    bench_walk("empty", smallest_records(1 << 20), 2_000);
    bench_fetch_reply(6, 64 << 10, 200_000);
    bench_fetch_reply(100, 1 << 10, 20_000);
}
