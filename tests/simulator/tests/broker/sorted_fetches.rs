//! Compares fetches from sorted files, which take stretches, with the batches that were cached.

use super::transactions::{Producer, aborted};
use super::*;
use simulator::broker::boot::metric_by_shard;
use thalweg_base::limits::FETCH_BATCHES_MAX;
use thalweg_base::random::Random;
use thalweg_wire::batch::BatchHeader;
use thalweg_wire::messages::fetch_response::PartitionData;

const PARTITIONS: i32 = 4;

/// A partition as a consumer has read it from the cache.
#[derive(Default)]
struct Log {
    /// The last offset and the bytes of each batch.
    batches: Vec<(i64, Bytes)>,
    /// The first offset of each aborted transaction, and that of its marker.
    aborted: Vec<(i64, i64)>,
}

fn batches_in(part: &PartitionData) -> Vec<(i64, Bytes)> {
    let mut rest = part.records.clone().unwrap_or_default();
    let mut batches = Vec::new();
    while !rest.is_empty() {
        let header = BatchHeader::parse(&rest).expect("a whole header");
        batches.push((header.last_offset(), rest.split_to(header.size().unwrap())));
    }
    batches
}

fn fetch(broker: &mut Broker, socket: SocketId, request: FetchRequest) -> Vec<PartitionData> {
    let response = broker.call(socket, &request.with_isolation_level(1), 11);
    let topics = response.responses.into_iter();
    topics.flat_map(|topic| topic.partitions).collect()
}

/// Writes small batches to all partitions, and transactions among those of partition 0.
fn write(broker: &mut Broker, random: &mut Random) -> Vec<Log> {
    let mut logs = Vec::from_iter((0..PARTITIONS).map(|_| Log::default()));
    let (socket, mut producer) = (broker.connect(), Producer::init(broker));
    for _ in 0..40 {
        assert_eq!(producer.add(broker, &[0]), [0]);
        let first = logs[0].batches.len() as i64;
        assert_eq!(producer.send(broker, 0, b"transactional"), 0);
        producer.next += 1;
        for partition in (0..PARTITIONS).cycle().take(600) {
            let batch = batch_of(&vec![7; random.below(150) as usize]);
            broker.send(socket, &produce_of("t", partition, 1, batch), 9);
        }
        (0..600).for_each(|_| drop(broker.reply::<ProduceRequest>(socket, 9)));
        let commits = random.one_in(2);
        assert_eq!(producer.end(broker, commits), 0);
        broker.advance(Span::millis(50));
        for (partition, log) in (0..).zip(&mut logs) {
            let from = log.batches.len() as i64;
            let parts = fetch(broker, socket, fetch_of(&[("t", partition, from)], 0, 0));
            log.batches.extend(batches_in(&parts[0]));
        }
        let marker = logs[0].batches.len() as i64 - 1;
        logs[0]
            .aborted
            .extend((!commits).then_some((first, marker)));
    }
    logs
}

/// Checks one partition of a response, and returns the sizes of its batches.
fn check(part: &PartitionData, from: i64, log: &Log) -> Vec<usize> {
    assert_eq!(part.error_code, 0);
    let batches = batches_in(part);
    assert!(log.batches[from as usize..].starts_with(&batches), "{from}");
    if let Some((last, _)) = batches.last() {
        let overlapping = log
            .aborted
            .iter()
            .filter(|it| it.0 <= *last && it.1 >= from);
        let listed = aborted(part).into_iter().map(|(_, first)| first);
        assert!(listed.eq(overlapping.map(|it| it.0)), "{from}");
    }
    batches.iter().map(|(_, batch)| batch.len()).collect()
}

fn with_small_segments(config: &mut thalweg_shard::ShardConfig) {
    config.journal.cache_bytes = ByteCount::mib(32);
    config.journal.segment_bytes = ByteCount::mib(2);
    config.journal.chunk_bytes = ByteCount::kib(256);
}

/// Returns a broker whose partitions begin in sorted files, which it still has in its cache.
fn sorted_broker() -> (Broker, Vec<Log>) {
    let mut broker = Broker::start_with(2, with_small_segments);
    broker.create_topic("t", PARTITIONS);
    let logs = write(&mut broker, &mut Random::with_seed(1));
    broker.advance(Span::seconds(60));
    let sorted = metric_by_shard(&broker.world, 2, "thalweg_journal_sorted_segments");
    assert!(sorted.iter().all(|count| *count > 0), "{sorted:?}");
    (broker, logs)
}

fn empty_caches(broker: &mut Broker) {
    broker.world.crash(false);
    broker.boot(2);
}

/// Returns the bytes that fetches have read from the disk, which is this metric's first sample.
fn read_bytes(broker: &Broker) -> u64 {
    let shards = metric_by_shard(&broker.world, 2, "thalweg_journal_read_bytes_total");
    shards.iter().sum()
}

#[test]
fn a_fetch_of_several_shards_with_large_limits_reads_its_stretches_once() {
    let (mut broker, _) = sorted_broker();
    empty_caches(&mut broker);
    let socket = broker.connect();
    let starts = Vec::from_iter((0..PARTITIONS).map(|it| ("t", it, 0)));
    let mut request = fetch_of(&starts, 0, 0);
    for topic in &mut request.topics {
        topic.partitions[0].partition_max_bytes = 50 << 20;
    }

    let parts = fetch(&mut broker, socket, request);

    let fetched = parts.iter().flat_map(|it| &it.records).map(Bytes::len);
    let ratio = read_bytes(&broker) as f64 / fetched.sum::<usize>() as f64;
    assert!((1.0..1.3).contains(&ratio), "{ratio}");
}

#[test]
fn fetches_of_sorted_records_return_whole_batches_within_their_limits() {
    let (mut broker, logs) = sorted_broker();

    check_random_fetches(&mut broker, &logs);
    assert_eq!(read_bytes(&broker), 0, "the sorted files are cached");
    empty_caches(&mut broker);
    check_random_fetches(&mut broker, &logs);
    assert!(read_bytes(&broker) > 0);
}

fn check_random_fetches(broker: &mut Broker, logs: &[Log]) {
    let mut random = Random::with_seed(2);
    let socket = broker.connect();

    let whole = fetch(broker, socket, fetch_of(&[("t", 0, 0)], 0, 0));
    assert!(check(&whole[0], 0, &logs[0]).len() > FETCH_BATCHES_MAX);
    for _ in 0..100 {
        let starts = (0..PARTITIONS).map(|it| ("t", it, random.below(5_000) as i64));
        let starts = Vec::from_iter(starts);
        let mut limit = || 1 + random.below(1 << 20) as i32 / (1 << random.below(14));
        let (bytes_max, partition_max) = (limit(), limit());
        let mut request = fetch_of(&starts, 0, 0).with_max_bytes(bytes_max);
        for topic in &mut request.topics {
            topic.partitions[0].partition_max_bytes = partition_max;
        }

        let mut sizes = Vec::new();
        for part in fetch(broker, socket, request) {
            let index = part.partition_index as usize;
            let found = check(&part, starts[index].2, &logs[index]);
            assert!(found.len() == 1 || found.iter().sum::<usize>() <= partition_max as usize);
            sizes.extend(found);
        }
        let fits = sizes.iter().sum::<usize>() <= bytes_max as usize;
        assert!(sizes.len() == 1 || fits && !sizes.is_empty(), "{sizes:?}");
    }
}
