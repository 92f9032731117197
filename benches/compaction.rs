//! Measures how compaction affects produce latency on the same core.
//!
//! `cargo bench --bench compaction`. An open-loop producer writes to an uncompacted topic at half
//! of its closed-loop rate. Meanwhile a keyed topic grows, which is compacted only in every other
//! run. Both kinds of run write the same data.

mod support;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use support::broker::Broker;
use support::wire::{Wire, topic_name};
use support::{Size, print_head};
use thalweg_base::ByteCount;
use thalweg_client::Connector;
use thalweg_load::admin::Admin;
use thalweg_load::{Latencies, Length, Plan};
use thalweg_wire::batch::{BatchBuilder, NewRecord};
use thalweg_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use thalweg_wire::messages::{DescribeLogDirsRequest, ProduceRequest, TopicName};

const SEED: u64 = 1;
const KEYS: u64 = 400_000;
const BATCH_RECORDS: u64 = 500;
/// Interval that gives 25 MB/s with batches of 60 KB.
const BATCH_EVERY: Duration = Duration::from_micros(2_400);
const PARTITIONS: i32 = 4;
const PRODUCE_VERSION: i16 = 9;

fn main() {
    let size = Size::from_args(1, 4);
    print_head(SEED);
    let broker = Broker::start_on("compaction", "1");
    let mut plan = Plan::new(broker.address, "measured");
    plan.batch_bytes = ByteCount::kib(16);
    plan.length = Length::Time(Duration::from_secs(if size.is_full { 5 } else { 1 }));
    let (closed, _) = broker.run(&plan);
    let fastest = closed.produced.records as f64 / closed.elapsed.as_secs_f64();
    plan.rate = Some((fastest / 2.0) as u64);
    plan.length = Length::Time(Duration::from_secs(if size.is_full { 30 } else { 1 }));
    println!("half of the fastest: {} records/s", (fastest / 2.0) as u64);
    let none = Latencies::default();
    let mut all = [("kept", none.clone()), ("compacted", none)];
    for run in 0..size.runs {
        for (name, sum) in &mut all {
            let topic = format!("{name}-{run}");
            let of_run = measure_with_writer(&broker, &plan, &topic, *name == "compacted");
            print_latencies(&topic, &of_run);
            sum.add(&of_run);
        }
    }
    for (name, sum) in &all {
        print_latencies(&format!("all runs beside a topic that is {name}"), sum);
    }
}

/// Measures produce latencies while the keyed topic is being written.
fn measure_with_writer(broker: &Broker, plan: &Plan, topic: &str, is_compacted: bool) -> Latencies {
    let policy = if is_compacted { "compact" } else { "delete" };
    let mut keyed = Plan::new(broker.address, topic);
    keyed.partitions = PARTITIONS as u32;
    keyed.configs = vec![
        ("cleanup.policy".into(), policy.into()),
        ("min.cleanable.dirty.ratio".into(), "0.1".into()),
    ];
    let mut admin =
        Admin::connect(broker.address, &Connector::plaintext()).expect("the broker listens");
    admin.create_topics(&keyed).expect("a new topic");
    let stop = Arc::new(AtomicBool::new(false));
    let written = Arc::new(AtomicU64::new(0));
    let writer = {
        let (address, topic) = (broker.address, topic_name(topic));
        let (stop, written) = (stop.clone(), written.clone());
        thread::spawn(move || write(address, &topic, &stop, &written))
    };
    let (outcome, _) = broker.run(plan);
    stop.store(true, Ordering::Relaxed);
    writer.join().expect("a writer that did its work");
    let mut wire = Wire::connect(broker.address);
    let batches = written.load(Ordering::Relaxed);
    assert!(batches > 0);
    let all = batches * batch(0).len() as u64;
    println!(
        "{topic}: {} of {} MB are left",
        size_of(&mut wire, topic) / 1_000_000,
        all / 1_000_000
    );
    wire.delete(topic);
    outcome.produced.latencies
}

/// Returns the topic's size on disk, which shows whether compaction ran.
fn size_of(wire: &mut Wire, topic: &str) -> u64 {
    let reply = wire.call(&DescribeLogDirsRequest::default().with_topics(None), 4);
    let topics = reply.results.iter().flat_map(|folder| &folder.topics);
    let matching = topics.filter(|it| it.name == topic_name(topic));
    let sizes = matching.flat_map(|it| &it.partitions);
    sizes.map(|it| it.partition_size.unsigned_abs()).sum()
}

/// Produces at a steady rate, one request at a time.
fn write(address: SocketAddr, topic: &TopicName, stop: &AtomicBool, written: &AtomicU64) {
    let mut wire = Wire::connect(address);
    let began = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        let number = written.fetch_add(1, Ordering::Relaxed);
        let part = PartitionProduceData::default()
            .with_index((number % PARTITIONS as u64) as i32)
            .with_records(Some(batch(number)));
        let data = TopicProduceData::default()
            .with_name(topic.clone())
            .with_partition_data(vec![part]);
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(60_000)
            .with_topic_data(vec![data]);
        let reply = wire.call(&request, PRODUCE_VERSION);
        let code = reply.responses[0].partition_responses[0].error_code;
        assert_eq!(code, 0, "{reply:?}");
        let due = BATCH_EVERY * (number + 1) as u32;
        thread::sleep(due.saturating_sub(began.elapsed()));
    }
}

/// Builds a batch whose keys recur in later batches, interleaved with other keys.
fn batch(number: u64) -> Bytes {
    let mut batch = BatchBuilder::new();
    for record in 0..BATCH_RECORDS {
        let key = (number * BATCH_RECORDS + record).wrapping_mul(0x9E37_79B9_7F4A_7C15) % KEYS;
        batch.push(NewRecord {
            timestamp: 1_760_000_000_000,
            key: Some(&key.to_be_bytes()),
            value: Some(&[7; 100]),
            headers: &[],
        });
    }
    batch.build()
}

fn print_latencies(what: &str, latencies: &Latencies) {
    let at = |share: f64| latencies.value_at_quantile(share) as f64 / 1e6;
    println!(
        "{what}: p50 {:.2} ms, p99 {:.2} ms, p99.9 {:.2} ms, max {:.2} ms",
        at(0.5),
        at(0.99),
        at(0.999),
        at(1.0)
    );
}
