//! Writes numbered records to each partition, and reads them back.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::Failure;
use thalweg_client::offsets::OffsetLookup;
use thalweg_client::{Cluster, Connector, Consumer, ConsumerConfig, LATEST, Retry};
use thalweg_client::{Producer, ProducerConfig, ProducerRecord};
use thalweg_load::Verdict;

use super::TOPIC;
use super::pace::Ack;
use super::tally::Tally;

const RECORD_BYTES: usize = 100;
/// Records per batch, about 210 KiB. Large because only one batch is in flight.
const BATCH_RECORDS: usize = 2_000;
/// The Produce request's timeout, and the client's timeout for a response.
const PRODUCE_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const FETCH_BYTES: i32 = 4 << 20;
/// How long to wait without progress before missing records count as lost.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(3);

/// What the producers share.
#[derive(Debug, Default)]
pub struct Progress {
    /// Set when the time is over, or when a producer has failed or has used up the records.
    pub is_over: AtomicBool,
    /// The records that all producers have begun to send.
    pub records: AtomicU64,
}

/// Produces until the load is over, or until all producers have sent `records_max`. On return,
/// every batch sent has been acknowledged.
pub fn write(
    servers: &[String],
    partition: i32,
    progress: &Progress,
    records_max: u64,
) -> Result<Vec<Ack>, Failure> {
    let mut config = ProducerConfig::default();
    config.timeout = PRODUCE_TIMEOUT;
    let mut producer = Producer::new(connect(servers)?, config);
    let mut records = vec![ProducerRecord::default(); BATCH_RECORDS];
    let mut acks = Vec::new();
    let reserve = || (progress.records).fetch_add(BATCH_RECORDS as u64, Ordering::Relaxed);
    while !progress.is_over.load(Ordering::Relaxed) && reserve() < records_max {
        let now_ms = jiff::Timestamp::now().as_millisecond();
        for (number, record) in (producer.sent..).zip(&mut records) {
            let value = record.value.get_or_insert_with(|| vec![b'.'; RECORD_BYTES]);
            value[..8].copy_from_slice(&number.to_be_bytes());
            (record.partition, record.timestamp_ms) = (Some(partition), Some(now_ms));
        }
        producer.send(&records).map_err(timed_out(partition))?;
        acks.push(Ack {
            at: Instant::now(),
            records: producer.sent,
        });
    }
    Ok(acks)
}

/// Reads all partitions in parallel and returns the combined verdict.
pub fn read_back(servers: &[String], acks: &[Vec<Ack>]) -> Result<Verdict, Failure> {
    let readers = (0..).zip(acks).map(|(partition, acks)| {
        let (servers, written) = (servers.to_vec(), acks.last().map_or(0, |ack| ack.records));
        thread::spawn(move || read(&servers, partition, written).map_err(timed_out(partition)))
    });
    let readers: Vec<_> = readers.collect();
    let mut sum = Verdict::default();
    for reader in readers {
        let read = reader.join();
        sum.add_wrongs(read.unwrap_or_else(|_| Err(Failure::failed("a reader panicked")))?);
    }
    Ok(sum)
}

/// Reads until all `written` records are seen, and on to the high watermark to find duplicates.
fn read(servers: &[String], partition: i32, written: u64) -> Result<Verdict, Failure> {
    let mut config = ConsumerConfig::default();
    config.partition_bytes_max = FETCH_BYTES;
    let mut consumer = Consumer::open(connect(servers)?, config, &[partition])?;
    consumer.assign(partition, Some(0));
    let mut ends = OffsetLookup::at(LATEST, vec![partition]);
    ends.find_all(&mut consumer.cluster)?;
    let mut tally = Tally::new(written);
    let mut moved = Instant::now();
    while !tally.is_complete() || consumer.positions[&partition] < ends.found[&partition] {
        let round = consumer.fetch(&mut |_, record| {
            let number = record.value.as_ref().and_then(|value| value.first_chunk());
            tally.add(number.map_or(u64::MAX, |number| u64::from_be_bytes(*number)));
            Ok(())
        })?;
        // Records are not lost just because their leader is unavailable.
        if !consumer.is_idle || !round.served {
            moved = Instant::now();
        } else if moved.elapsed() >= PROGRESS_TIMEOUT {
            break;
        }
        consumer.cluster.after(round)?;
    }
    Ok(tally.verdict)
}

/// Finds the leaders, with retries that add as little as possible to the measured gap.
fn connect(servers: &[String]) -> Result<Cluster, Failure> {
    let mut connector = Connector::plaintext();
    connector.config.timeout = RESPONSE_TIMEOUT;
    let open = || Cluster::open(&connector, &servers.join(","), TOPIC, false);
    Ok(connector.with_retries(open)?.with_retry(Retry::FAILOVER))
}

/// Words the failure of a partition whose retries have timed out.
fn timed_out(partition: i32) -> impl Fn(Failure) -> Failure {
    move |failure| {
        if !failure.is_retriable() {
            return failure;
        }
        Failure::failed(format!(
            "partition {partition}: no response for {} s; last error: {}",
            Retry::FAILOVER.timeout.as_secs(),
            failure.message
        ))
    }
}
