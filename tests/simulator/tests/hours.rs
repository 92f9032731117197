//! Hours of a simulated broker: memory stays flat, and the disk holds little more than the data.
//!
//!     cargo test -p simulator --test hours -- --nocapture
//!     THALWEG_SIM_PARTITIONS=20000 cargo test --profile sim -p simulator --test hours

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{CreateTopicsRequest, ProduceRequest, TopicName};
use kafka_protocol::protocol::{Request, StrBytes};
use simulator::broker::boot::{self, World};
use thalweg_base::{ByteCount, Span};
use thalweg_runtime::sim::{DiskFaults, Notice, SocketId};
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::client;

/// Counts the bytes that are allocated and not freed.
struct CountingAllocator;

static LIVE: AtomicU64 = AtomicU64::new(0);

// SAFETY: every call is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        LIVE.fetch_add(layout.size() as u64, Ordering::Relaxed);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        LIVE.fetch_sub(layout.size() as u64, Ordering::Relaxed);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::dealloc`.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Serializes the tests, because the allocation count is process-wide.
static SERIAL: Mutex<()> = Mutex::new(());

const TOPIC: &str = "long";

fn number_from(name: &str, otherwise: u64) -> u64 {
    let text = std::env::var(name).ok();
    text.map_or(otherwise, |text| text.parse().expect("a number"))
}

/// A simulated broker with one synchronous client.
struct Harness {
    world: World,
    socket: SocketId,
    inbox: Vec<u8>,
    next_id: i32,
}

impl Harness {
    fn new(segment: ByteCount, cache: ByteCount) -> Self {
        let mut world = World::new(1, 1, DiskFaults::NONE);
        let mut journal = boot::journal(segment, cache);
        // Blocks of 64 KiB and more are mapped directly, so `CountingAllocator` would miss them.
        journal.chunk_bytes = ByteCount::kib(32);
        let config = boot::config(1, journal);
        boot::boot(&mut world, 1, None, &config).expect("it boots");
        let socket = loop {
            if let Some(socket) = world.connect() {
                break socket;
            }
            let soon = world.now() + Span::millis(1);
            world.next(soon);
        };
        Self {
            world,
            socket,
            inbox: Vec::new(),
            next_id: 0,
        }
    }

    fn call<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        self.next_id += 1;
        let frame = client::encode(request, version, self.next_id, "long").expect("it encodes");
        self.world.send(self.socket, frame);
        let deadline = self.world.now() + Span::seconds(60);
        loop {
            if let Some(length) = self.inbox.first_chunk::<4>() {
                let length = u32::from_be_bytes(*length) as usize;
                if self.inbox.len() >= 4 + length {
                    let frame: Vec<u8> = self.inbox.drain(..4 + length).skip(4).collect();
                    let reply = client::decode::<R>(version, Bytes::from(frame));
                    return reply.expect("it decodes").1;
                }
            }
            match self.world.next(deadline) {
                Some(Notice::Readable(socket)) => self.inbox.extend(self.world.take(socket)),
                Some(other) => panic!("waiting for an answer brought {other:?}"),
                None => panic!("no answer within a minute"),
            }
        }
    }

    fn create(&mut self, partitions: u64, retention: Span) {
        let config = |name: &str, value: u64| {
            CreatableTopicConfig::default()
                .with_name(StrBytes::from_string(name.into()))
                .with_value(Some(StrBytes::from_string(value.to_string())))
        };
        let topic = CreatableTopic::default()
            .with_name(TopicName(StrBytes::from_static_str(TOPIC)))
            .with_num_partitions(partitions as i32)
            .with_replication_factor(1)
            .with_configs(vec![config("retention.ms", retention.0 / 1_000_000)]);
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(5_000);
        let reply = self.call(&request, 5);
        assert_eq!(reply.topics[0].error_code, 0, "{reply:?}");
    }

    /// Produces one batch of `records` records to each of `partitions`, in one request.
    fn produce(&mut self, partitions: std::ops::Range<u64>, records: usize, value: &[u8]) {
        let time = self.world.clocks().wall.0;
        let mut builder = BatchBuilder::new();
        for _ in 0..records {
            builder = builder.value(time, value);
        }
        let batch = builder.build();
        let data = partitions.map(|index| {
            PartitionProduceData::default()
                .with_index(index as i32)
                .with_records(Some(batch.clone()))
        });
        let topic = TopicProduceData::default()
            .with_name(TopicName(StrBytes::from_static_str(TOPIC)))
            .with_partition_data(data.collect());
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(5_000)
            .with_topic_data(vec![topic]);
        let reply = self.call(&request, 9);
        for part in &reply.responses[0].partition_responses {
            assert_eq!(part.error_code, 0, "partition {}", part.index);
        }
    }

    fn idle_until(&mut self, time: thalweg_base::Ticks) {
        while self.world.now() < time {
            self.world.next(time);
        }
    }

    /// Returns the allocated bytes of the process, excluding the simulated disks.
    fn memory(&mut self) -> u64 {
        let disk: u64 = self.world.disks().map(|disk| disk.resident_bytes()).sum();
        LIVE.load(Ordering::Relaxed).saturating_sub(disk)
    }
}

/// The duration of a round, which produces a 1 KiB batch to every partition.
const ROUND: Span = Span::seconds(120);
const RETENTION: Span = Span::seconds(1_800);
/// The first steady-state round. After twice the retention time, deletion keeps pace with writing.
/// Whole segments are deleted, so medians are used to smooth the steps.
const STEADY_FROM: u64 = 2 * RETENTION.0 / ROUND.0;
/// The minimum number of samples for the median of a third of them to be meaningful.
const SAMPLES_MIN: u64 = 15;

fn median(samples: &[u64]) -> u64 {
    let mut sorted = samples.to_vec();
    sorted.sort_unstable();
    sorted[sorted.len() / 2]
}

#[test]
fn memory_is_flat_over_hours_of_small_batches_to_many_partitions() {
    let _serial = SERIAL.lock();
    let partitions = number_from("THALWEG_SIM_PARTITIONS", 300);
    let rounds = number_from("THALWEG_SIM_ROUNDS", 90);
    let mut harness = Harness::new(ByteCount::mib(4), ByteCount::mib(2));
    let min = STEADY_FROM + SAMPLES_MIN;
    assert!(rounds >= min, "{rounds} rounds, at least {min}");
    harness.create(partitions, RETENTION);
    let mut samples = Vec::new();

    for round in 0..rounds {
        let end = harness.world.now() + ROUND;
        for first in (0..partitions).step_by(100) {
            harness.produce(first..(first + 100).min(partitions), 1, &[7; 930]);
        }
        harness.idle_until(end);
        if round >= STEADY_FROM {
            samples.push(harness.memory());
        }
    }

    let third = samples.len() / 3;
    let first = median(&samples[..third]);
    let last = median(&samples[samples.len() - third..]);
    println!("{partitions} partitions, {rounds} rounds of two simulated minutes; live bytes");
    println!("without the disk, from round {STEADY_FROM} on: {samples:?}");
    println!("median of the first third {first}, of the last third {last}");
    let slack = first / 20 + (1 << 20);
    assert!(
        last <= first + slack,
        "memory grew from {first} to {last} bytes"
    );
}

#[test]
fn a_shard_serves_15_000_connections_and_closes_the_next_one() {
    let _serial = SERIAL.lock();
    let mut harness = Harness::new(ByteCount::mib(4), ByteCount::mib(2));
    let connect = |_| harness.world.connect().expect("it listens");
    // Together with the harness's connection, this is one over the limit.
    let sockets: Vec<SocketId> = (0..15_000).map(connect).collect();

    // Less than the time after which a connection without a request is closed.
    let end = harness.world.now() + Span::seconds(5);
    let mut closed = Vec::new();
    while let Some(notice) = harness.world.next(end) {
        match notice {
            Notice::Closed(socket) => closed.push(socket),
            other => panic!("{other:?} of a connection that asked nothing"),
        }
    }

    assert_eq!(closed, sockets[14_999..], "closed");
    harness.create(1, RETENTION);
}

#[test]
fn a_trickle_keeps_the_disk_within_twice_the_data_and_four_segments() {
    let _serial = SERIAL.lock();
    // The limit is guaranteed for one hour of retention. With 2 MiB segments it is too tight to
    // test: 1,200 s need eight or nine segments, depending on the seed, and 8.4 are allowed.
    let seconds = number_from("THALWEG_SIM_SECONDS", 10_800);
    // A third of the run, which is the guaranteed hour in a full three-hour run.
    let retention = seconds / 3;
    let segment = ByteCount((2 << 20).max(retention * (16 << 20) / 3_600));
    let segment = ByteCount(segment.0.next_multiple_of(1 << 20));
    let mut harness = Harness::new(segment, ByteCount::mib(2));
    harness.create(6, Span::seconds(retention));
    let start = harness.world.now();
    let mut max = 0;

    // A hundred records a second, ten at a time.
    for request in 0..seconds * 10 {
        harness.idle_until(start + Span::millis(request * 100));
        let partition = request % 6;
        harness.produce(partition..partition + 1, 10, &[7; 100]);
        max = max.max(harness.world.disks().map(|disk| disk.used().0).sum());
    }

    // A 100-byte record takes 110 bytes, a batch header 61. Retention deletes whole segments every
    // few minutes, so up to one extra segment is retained.
    let batch = 10 * 110 + 61;
    let data = retention * 10 * batch;
    let allowed = 2 * data + 4 * segment.0;
    println!("{seconds} s, retention {retention} s: {data} bytes of data, segments of {segment},");
    println!("at most {max} bytes on disk, {allowed} allowed");
    assert!(max <= allowed, "{max} bytes on disk, {allowed} allowed");
}
