//! Reads every partition from the start and verifies the acknowledged records.

use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::Failure;
use crate::client::text;
use thalweg_base::limits::BATCH_BYTES_MAX;
use thalweg_wire::batch::{BatchHeader, records};
use thalweg_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use thalweg_wire::messages::{BrokerId, FetchRequest, TopicName};

use super::TOPIC;
use super::pace::Ack;
use super::route::{Leader, Route, check_retriable};
use super::tally::{Tally, Verdict};

const FETCH_BYTES: i32 = 4 << 20;
/// The fetch wait when no records are available.
const FETCH_WAIT: Duration = Duration::from_millis(100);
/// How long to wait without progress before missing records count as lost.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(3);

/// Reads all partitions in parallel and returns the combined verdict.
pub fn read_back(servers: &[String], acks: &[Vec<Ack>]) -> Result<Verdict, Failure> {
    let readers = (0..).zip(acks).map(|(partition, acks)| {
        let route = Route::new(servers.to_vec(), partition);
        let written = acks.last().map_or(0, |ack| ack.records);
        thread::spawn(move || read(route, partition, written))
    });
    let readers: Vec<_> = readers.collect();
    let mut sum = Verdict::default();
    for reader in readers {
        let read = reader.join();
        sum += read.unwrap_or_else(|_| Err(Failure::failed("a reader panicked")))?;
    }
    Ok(sum)
}

/// Reads until all `written` records are seen, and on to the high watermark to find duplicates.
fn read(mut route: Route, partition: i32, written: u64) -> Result<Verdict, Failure> {
    let mut tally = Tally::new(written);
    let mut offset = 0;
    let mut moved = Instant::now();
    while moved.elapsed() < PROGRESS_TIMEOUT {
        let (bytes, end) = route.with_retries(|leader| fetch(leader, partition, offset))?;
        let next = count(bytes, offset, &mut tally)?;
        if next > offset {
            (offset, moved) = (next, Instant::now());
        }
        if offset >= end && tally.is_complete() {
            break;
        }
    }
    Ok(tally.verdict())
}

/// Fetches from `offset`. Returns the records and the high watermark.
fn fetch(leader: &mut Leader, partition: i32, offset: i64) -> Result<(Bytes, i64), Failure> {
    let requested = FetchPartition::default()
        .with_partition(partition)
        .with_current_leader_epoch(-1)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(FETCH_BYTES);
    let topic = FetchTopic::default()
        .with_topic(TopicName(text(TOPIC)))
        .with_topic_id(leader.topic_id)
        .with_partitions(vec![requested]);
    let request = FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_wait_ms(FETCH_WAIT.as_millis() as i32)
        .with_min_bytes(1)
        .with_max_bytes(FETCH_BYTES)
        .with_session_epoch(-1)
        .with_topics(vec![topic]);
    let (_, reply) = leader.client.call(&request)?;
    let what = format!("{TOPIC} partition {partition} at offset {offset}");
    check_retriable(reply.error_code, &what)?;
    let mut results = reply.responses.into_iter().flat_map(|it| it.partitions);
    let data = results.next();
    let data = data.ok_or_else(|| Failure::failed(format!("{what}: missing from the response")))?;
    check_retriable(data.error_code, &what)?;
    Ok((data.records.unwrap_or_default(), data.high_watermark))
}

/// Counts the records of whole batches from `from` on; returns the offset after the last.
fn count(mut bytes: Bytes, from: i64, tally: &mut Tally) -> Result<i64, Failure> {
    let broken = |error| Failure::failed(format!("a damaged batch: {error}"));
    let mut next = from;
    while let Ok(header) = BatchHeader::parse(&bytes) {
        let Some(size) = header.size().filter(|size| *size <= bytes.len()) else {
            break;
        };
        let batch = bytes.split_to(size);
        for record in records(&batch, BATCH_BYTES_MAX.as_usize()).map_err(broken)? {
            let record = record.map_err(broken)?;
            if record.offset >= next {
                let number = record.value.as_ref().and_then(|value| value.first_chunk());
                tally.add(number.map_or(u64::MAX, |number| u64::from_be_bytes(*number)));
            }
        }
        next = next.max(header.last_offset() + 1);
    }
    Ok(next)
}
