//! Writes numbered records to one partition, one batch at a time, until each is acknowledged.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, UNIX_EPOCH};

use bytes::Bytes;

use crate::Failure;
use crate::client::{NEWEST, text};
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::{BatchBuilder, NewRecord};
use thalweg_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use thalweg_wire::messages::{InitProducerIdRequest, ProduceRequest, TopicName};

use super::TOPIC;
use super::pace::Ack;
use super::route::{Leader, Route, check_retriable};

const RECORD_BYTES: usize = 100;
/// Records per batch, about 210 KiB. Large because only one batch is in flight.
const BATCH_RECORDS: u64 = 2_000;
/// The Produce request's timeout, and the client's timeout for the response.
const PRODUCE_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// An idempotent producer (KIP-98). Leaders deduplicate batches, even across a failover, so
/// unacknowledged batches can be resent.
pub struct Producer {
    route: Route,
    partition: i32,
    id: i64,
    epoch: i16,
}

impl Producer {
    pub fn new(servers: Vec<String>, partition: i32) -> Result<Self, Failure> {
        let mut route = Route::new(servers, partition);
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_producer_id((-1).into())
            .with_producer_epoch(-1);
        let (id, epoch) = route.with_retries(|leader| {
            let (_, reply) = leader.client.call(&request)?;
            check_retriable(reply.error_code, "a producer id")?;
            Ok((reply.producer_id.0, reply.producer_epoch))
        })?;
        Ok(Self {
            route,
            partition,
            id,
            epoch,
        })
    }

    /// Produces until `is_over` is set. On return, every batch sent has been acknowledged.
    pub fn run(mut self, is_over: &AtomicBool) -> Result<Vec<Ack>, Failure> {
        let mut acks = Vec::new();
        let mut next = 0;
        while !is_over.load(Ordering::Relaxed) {
            let batch = self.batch(next);
            let partition = self.partition;
            self.route
                .with_retries(|leader| send(leader, partition, &batch))?;
            next += BATCH_RECORDS;
            acks.push(Ack {
                at: Instant::now(),
                records: next,
            });
        }
        Ok(acks)
    }

    /// Builds a batch of records whose values start with consecutive numbers from `first`.
    fn batch(&self, first: u64) -> Bytes {
        // Sequence numbers wrap to 0 after i32::MAX.
        let sequence = (first & i32::MAX as u64) as i32;
        let mut builder = BatchBuilder::new().producer(self.id, self.epoch, sequence);
        let since = UNIX_EPOCH.elapsed().unwrap_or_default();
        let timestamp = since.as_millis() as i64;
        let mut value = [b'.'; RECORD_BYTES];
        for number in first..first + BATCH_RECORDS {
            value[..8].copy_from_slice(&number.to_be_bytes());
            builder.push(NewRecord {
                timestamp,
                value: Some(&value),
                ..NewRecord::default()
            });
        }
        builder.build()
    }
}

fn send(leader: &mut Leader, partition: i32, batch: &Bytes) -> Result<(), Failure> {
    let data = PartitionProduceData::default()
        .with_index(partition)
        .with_records(Some(batch.clone()));
    let topic = TopicProduceData::default()
        .with_name(TopicName(text(TOPIC)))
        .with_topic_id(leader.topic_id)
        .with_partition_data(vec![data]);
    let request = ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(PRODUCE_TIMEOUT.as_millis() as i32)
        .with_topic_data(vec![topic]);
    let (_, reply) = leader
        .client
        .call_within(&request, NEWEST, RESPONSE_TIMEOUT)?;
    let mut results = reply
        .responses
        .iter()
        .flat_map(|it| &it.partition_responses);
    let result = results.next();
    let code = result.map_or(ErrorCode::UnknownServerError.code(), |it| it.error_code);
    if code == ErrorCode::DuplicateSequenceNumber.code() {
        // The leader has the batch, but no longer knows its offset.
        Ok(())
    } else {
        check_retriable(code, &format!("{TOPIC} partition {partition}"))
    }
}
