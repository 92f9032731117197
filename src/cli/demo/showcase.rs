//! The light load of `demo --stay`, which gives the console something to show: a shop's topics,
//! producers whose rates vary, two groups that keep up, and one that falls behind.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use thalweg_base::random::Random;
use thalweg_client::EARLIEST;
use thalweg_client::member::{GroupMember, MemberStatus};
use thalweg_wire::batch::{BatchBuilder, BatchHeader, NewRecord};
use thalweg_wire::membership::{assignment, subscription};
use thalweg_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use thalweg_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use thalweg_wire::messages::{FetchRequest, ProduceRequest, TopicName};
use thalweg_wire::partitioner::partition_of;

use crate::Failure;
use crate::client::{Client, check, text};
use crate::cluster::Cluster;
use crate::coordinator::Coordinator;
use crate::group::offsets::{self, OffsetLookup};
use thalweg_client::admin::TopicCounts;
use thalweg_client::coordinator::KeyType;
use thalweg_client::{Admin, Connector};

/// Bounds the disk space of a demo that is left running.
const RETENTION_MS: &str = "3600000";
const INTERVAL: Duration = Duration::from_millis(250);
/// The slow group reads half of what is written for four minutes, and catches up in the fifth.
const LAG_PERIOD_SECONDS: u64 = 300;
const SLOW_SECONDS: u64 = 240;
/// The last version of Produce and Fetch with topic names.
const BY_NAME: i16 = 12;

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
    type Work = fn(&Stream, &str, &Connector) -> Result<(), Failure>;
    for stream in &STREAMS {
        for (client_id, work) in [(stream.producer, produce as Work), (stream.group, consume)] {
            let servers = servers.to_owned();
            thread::spawn(move || {
                let mut connector = Connector::plaintext();
                connector.config.client_id = client_id;
                // The user may stop a node or delete a topic, to see what the console makes of it.
                while work(stream, &servers, &connector).is_err() {
                    thread::sleep(Duration::from_secs(1));
                }
            });
        }
    }
    let load = "\nA light load goes on in orders, payments and page-views; the group analytics \
                falls behind.\n";
    let console = console.map(|url| format!("The console is at {url}\n"));
    load.to_owned() + &console.unwrap_or_default()
}

fn produce(stream: &Stream, servers: &str, connector: &Connector) -> Result<(), Failure> {
    let mut cluster = Cluster::open(connector, servers, stream.topic, false)?;
    let now_ms = || jiff::Timestamp::now().as_millisecond();
    let mut random = Random::with_seed(now_ms() as u64);
    loop {
        let timestamp = now_ms();
        let wave = |period: f64| (timestamp as f64 / 1e3 / period + stream.records).sin();
        let count = stream.records * (1.0 + 0.35 * wave(14.0) + 0.15 * wave(2.3));
        let mut batches: BTreeMap<i32, BatchBuilder> = BTreeMap::new();
        for _ in 0..count as u64 + random.below(3) {
            // Squared, so that some customers, and their partitions, are busier than others.
            let key = format!("customer-{}", random.below(40).pow(2) / 8 + 100);
            let partition = partition_of(key.as_bytes(), stream.partitions as usize) as i32;
            let value = (stream.value)(&mut random).to_string();
            let batch = batches.entry(partition).or_default();
            batch.push(NewRecord {
                timestamp,
                key: Some(key.as_bytes()),
                value: Some(value.as_bytes()),
                ..NewRecord::default()
            });
        }
        for (partition, batch) in batches {
            let data = PartitionProduceData::default().with_index(partition);
            let topic = TopicProduceData::default()
                .with_name(TopicName(text(stream.topic)))
                .with_partition_data(vec![data.with_records(Some(batch.build()))]);
            let request = ProduceRequest::default()
                .with_acks(-1)
                .with_timeout_ms(5_000);
            let leader = leader(&mut cluster, partition)?;
            let (_, reply) = leader.call_at_most(&request.with_topic_data(vec![topic]), BY_NAME)?;
            let mut results = reply
                .responses
                .iter()
                .flat_map(|it| &it.partition_responses);
            results.try_for_each(|it| check(it.error_code, None, stream.topic))?;
        }
        thread::sleep(INTERVAL);
    }
}

/// Reads the topic as the only member of its group.
fn consume(stream: &Stream, servers: &str, connector: &Connector) -> Result<(), Failure> {
    let mut coordinator = Coordinator::open(connector, servers, KeyType::Group, stream.group)?;
    let mut member = GroupMember::nobody();
    let result = consume_as(&mut member, &mut coordinator, stream, servers, connector);
    member.leave(&mut coordinator);
    result
}

fn consume_as(
    member: &mut GroupMember,
    coordinator: &mut Coordinator,
    stream: &Stream,
    servers: &str,
    connector: &Connector,
) -> Result<(), Failure> {
    let mut cluster = Cluster::open(connector, servers, stream.topic, false)?;
    let mut earliest = OffsetLookup::at(EARLIEST, cluster.partitions());
    earliest.find_all(&mut cluster)?;
    let committed = offsets::committed(coordinator)?;
    let positions = earliest.found.into_iter().map(|(partition, start)| {
        let at = (stream.topic.to_owned(), partition);
        let offset = committed.get(&at).map_or(start, |it| start.max(*it));
        (at, offset)
    });
    let mut positions: BTreeMap<_, _> = positions.collect();
    let unencodable = |error| Failure::failed(format!("{error:?}"));
    let topics = subscription(&[stream.topic]).map_err(unencodable)?;
    while (member.join(coordinator, topics.clone(), Duration::from_secs(10))?).is_none() {}
    let all = [(stream.topic.to_owned(), cluster.partitions())];
    let all = assignment(&all, None).map_err(unencodable)?;
    member.sync(coordinator, [(member.member_id.clone(), all)].into())?;
    let started = Instant::now();
    while member.heartbeat(coordinator)? == MemberStatus::Member {
        let second = started.elapsed().as_secs() % LAG_PERIOD_SECONDS;
        let is_slow = stream.is_slow && second < SLOW_SECONDS;
        for ((_, partition), offset) in &mut positions {
            // With a limit of 1 byte, a response has one batch.
            let bytes_max = if is_slow { 1 } else { 1 << 20 };
            *offset = fetch(&mut cluster, *partition, *offset, bytes_max)?;
        }
        member.commit(coordinator, positions.clone())?;
        thread::sleep(if is_slow { 2 * INTERVAL } else { INTERVAL });
    }
    Err(Failure::try_again("the group is rebalancing"))
}

/// Fetches from `offset`, and returns the offset after the response's batches.
fn fetch(cluster: &mut Cluster, partition: i32, offset: i64, bytes: i32) -> Result<i64, Failure> {
    let wanted = FetchPartition::default()
        .with_partition(partition)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(bytes);
    let topic = FetchTopic::default().with_topic(TopicName(text(&cluster.topic)));
    let request = FetchRequest::default().with_topics(vec![topic.with_partitions(vec![wanted])]);
    let (_, reply) = leader(cluster, partition)?.call_at_most(&request, BY_NAME)?;
    let mut next = offset;
    for found in reply.responses.into_iter().flat_map(|it| it.partitions) {
        check(found.error_code, None, &cluster.topic)?;
        next = next.max(end_of(&found.records.unwrap_or_default()));
    }
    Ok(next)
}

/// Returns the offset after the last whole batch of `records`, or 0.
fn end_of(mut records: &[u8]) -> i64 {
    let mut end = 0;
    while let Ok(header) = BatchHeader::parse(records)
        && let Some(rest) = header.size().and_then(|size| records.get(size..))
    {
        (end, records) = (header.last_offset() + 1, rest);
    }
    end
}

fn leader(cluster: &mut Cluster, partition: i32) -> Result<&mut Client, Failure> {
    let leader = cluster.by_leader(&[partition]).into_keys().next();
    cluster.client(leader.unwrap_or(-1))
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
