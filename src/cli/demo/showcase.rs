//! The light load of `demo --stay`, which gives the console something to show: a shop's topics,
//! producers whose rates vary, two groups that keep up, and one that falls behind.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::Failure;
use thalweg_base::random::Random;
use thalweg_client::admin::TopicCounts;
use thalweg_client::coordinator::KeyType;
use thalweg_client::member::MemberStatus;
use thalweg_client::{Admin, Connector, Consumer, ConsumerConfig, EARLIEST, Membership};
use thalweg_client::{Producer, ProducerConfig, ProducerRecord};

/// Bounds the disk space of a demo that is left running.
const RETENTION_MS: &str = "3600000";
const INTERVAL: Duration = Duration::from_millis(250);
/// The slow group reads half of what is written for four minutes, and catches up in the fifth.
const LAG_PERIOD_SECONDS: u64 = 300;
const SLOW_SECONDS: u64 = 240;
/// How long the console's figures still include the benchmark. Its charts start after that, since
/// the benchmark's peak would flatten this load.
const FIGURES_DELAY_SECONDS: i64 = 8;

struct Stream {
    topic: &'static str,
    partitions: i32,
    producer: &'static str,
    /// The mean number of records in each `INTERVAL`.
    records: f64,
    value: fn(&mut Random) -> Value,
    group: &'static str,
    is_slow: bool,
}

static STREAMS: [Stream; 3] = [
    Stream {
        topic: "orders",
        partitions: 6,
        producer: "checkout",
        records: 20.0,
        value: order,
        group: "shipping",
        is_slow: false,
    },
    Stream {
        topic: "payments",
        partitions: 3,
        producer: "payment-gateway",
        records: 12.0,
        value: payment,
        group: "billing",
        is_slow: false,
    },
    Stream {
        topic: "page-views",
        partitions: 6,
        producer: "storefront",
        records: 70.0,
        value: page_view,
        group: "analytics",
        is_slow: true,
    },
];

/// Creates the topics, with the default number of replicas.
pub fn create_topics(servers: &str) -> Result<(), Failure> {
    let admin = Admin::new(&Connector::plaintext(), servers);
    let configs = [("retention.ms".to_owned(), RETENTION_MS.to_owned())];
    STREAMS.iter().try_for_each(|stream| {
        let counts = TopicCounts {
            partitions: stream.partitions,
            replication_factor: -1,
        };
        admin.create_topic(stream.topic, counts, &configs)
    })
}

/// Starts the clients, which run until the process exits. Returns what to say about them.
pub fn start(servers: &str, console: Option<&str>) -> String {
    type Work = fn(&Stream, &Admin) -> Result<(), Failure>;
    for stream in &STREAMS {
        for (client_id, work) in [(stream.producer, produce as Work), (stream.group, consume)] {
            let servers = servers.to_owned();
            thread::spawn(move || {
                let mut connector = Connector::plaintext();
                connector.config.client_id = client_id;
                // The user may stop a node or delete a topic, to see what the console makes of it.
                while work(stream, &Admin::new(&connector, &servers)).is_err() {
                    thread::sleep(Duration::from_secs(1));
                }
            });
        }
    }
    let load = "\nA light load goes on in orders, payments and page-views.\nThe group analytics \
                reads too slowly, which its status shows after about 100 s.\n";
    let since = jiff::Timestamp::now().as_second() + FIGURES_DELAY_SECONDS;
    let console = console.map(|url| format!("The console is at {url}#/?since={since}\n"));
    load.to_owned() + &console.unwrap_or_default()
}

fn produce(stream: &Stream, admin: &Admin) -> Result<(), Failure> {
    let mut producer = Producer::new(admin.leaders_of(stream.topic)?, ProducerConfig::default());
    let now_ms = || jiff::Timestamp::now().as_millisecond();
    let mut random = Random::with_seed(now_ms() as u64);
    loop {
        let timestamp = now_ms();
        let wave = |period: f64| (timestamp as f64 / 1e3 / period + stream.records).sin();
        let count = stream.records * (1.0 + 0.35 * wave(14.0) + 0.15 * wave(2.3));
        let records = (0..count as u64 + random.below(3)).map(|number| {
            // Squared, so that some customers, and their partitions, are busier than others.
            let key = format!("customer-{}", random.below(40).pow(2) / 8 + 100);
            let value = (stream.value)(&mut random).to_string();
            ProducerRecord::new(number, Some(key.into()), Some(value.into()))
        });
        producer.send(&Vec::from_iter(records))?;
        thread::sleep(INTERVAL);
    }
}

/// Reads the topic in its group, until that rebalances.
fn consume(stream: &Stream, admin: &Admin) -> Result<(), Failure> {
    let coordinator = admin.coordinator(KeyType::Group, stream.group)?;
    let mut member = Membership::new(coordinator, stream.topic);
    let result = consume_as(&mut member, stream, admin);
    member.leave();
    result
}

fn consume_as(member: &mut Membership, stream: &Stream, admin: &Admin) -> Result<(), Failure> {
    let earliest = admin.offsets_at(stream.topic, EARLIEST)?;
    let partitions = member.join()?;
    let mut positions = member.committed()?;
    for ((_, partition), start) in earliest {
        let position = positions.entry(partition).or_default();
        *position = start.max(*position);
    }
    positions.retain(|partition, _| partitions.contains(partition));
    let mut config = ConsumerConfig::default();
    config.fetch_wait = Duration::ZERO;
    let mut consumer = Consumer::open(admin.leaders_of(stream.topic)?, config, &partitions)?;
    let started = Instant::now();
    while member.status()? == MemberStatus::Member {
        let second = started.elapsed().as_secs() % LAG_PERIOD_SECONDS;
        let is_slow = stream.is_slow && second < SLOW_SECONDS;
        // With a limit of 1 byte, a response has one batch, so each partition needs its own.
        consumer.config.partition_bytes_max = if is_slow { 1 } else { 1 << 20 };
        for partition in &partitions {
            consumer.reassign(&[*partition], &positions);
            consumer.poll(&mut |_, _| Ok(()))?;
            positions.extend(&consumer.positions);
        }
        member.commit(&positions)?;
        thread::sleep(if is_slow { 2 * INTERVAL } else { INTERVAL });
    }
    Err(Failure::try_again("the group is rebalancing"))
}

fn pick<'a>(random: &mut Random, choices: &[&'a str]) -> &'a str {
    choices[random.below(choices.len() as u64) as usize]
}

fn order(random: &mut Random) -> Value {
    json!({
        "order": 1_000_000 + random.below(9_000_000),
        "item": pick(random, &["kayak", "paddle", "dry bag", "helmet", "river map"]),
        "quantity": 1 + random.below(4),
        "ship_to": {"country": pick(random, &["BR", "DE", "IN", "JP", "KE", "US"])},
    })
}

fn payment(random: &mut Random) -> Value {
    json!({
        "order": 1_000_000 + random.below(9_000_000),
        "cents": 500 + random.below(90_000),
        "method": pick(random, &["card", "invoice", "transfer"]),
        "status": if random.one_in(25) { "declined" } else { "settled" },
    })
}

fn page_view(random: &mut Random) -> Value {
    json!({
        "path": pick(random, &["/", "/kayaks", "/paddles", "/search", "/cart"]),
        "device": pick(random, &["phone", "tablet", "desktop"]),
        "load_ms": 40 + random.below(400),
    })
}
