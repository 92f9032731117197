//! A producer for one topic, with one batch per partition in flight.
//!
//! With acks=all it is idempotent, like Kafka's producers (KIP-98): the leader deduplicates by
//! producer id and base sequence, so a batch with an unknown outcome can be resent.

mod record;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;

use crate::{Client, Cluster, Failure, Round, lock, requests};
use thalweg_tls::wall_time;
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::{BATCH_HEADER_BYTES, BatchBuilder, Codec, NewRecord};
use thalweg_wire::messages::produce_response::PartitionProduceResponse;
use thalweg_wire::messages::{InitProducerIdRequest, ProduceRequest};
use thalweg_wire::partitioner::partition_of;

pub use record::{Header, ProducerRecord};

/// acks=0: the broker sends no response, not even for errors.
pub const ACKS_NONE: i16 = 0;
/// acks=all: acknowledged by all in-sync replicas.
pub const ACKS_ALL: i16 = -1;

/// Maximum batch size, a quarter of the default `max.message.bytes`.
const BATCH_BYTES_MAX: usize = 256 << 10;
/// Maximum overhead of a record besides key, value and headers: seven varints and the attributes.
const RECORD_FRAME_BYTES: usize = 36;
/// Maximum overhead of a header: the lengths of its key and value.
const HEADER_FRAME_BYTES: usize = 10;

/// The settings of a `Producer`. The default is acks=all without compression.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ProducerConfig {
    /// `ACKS_NONE`, 1 or `ACKS_ALL`.
    pub acks: i16,
    pub codec: Codec,
    /// Headers for every record, which precede its own.
    pub headers: Vec<Header>,
    /// How long the leader may wait for the other replicas.
    pub timeout: Duration,
    /// What error messages call a record, such as "line".
    pub record_noun: &'static str,
}

impl Default for ProducerConfig {
    fn default() -> Self {
        Self {
            acks: ACKS_ALL,
            codec: Codec::None,
            headers: Vec::new(),
            timeout: Duration::from_secs(30),
            record_noun: "record",
        }
    }
}

/// Producer ids for callers that send to one cluster often, with a new producer each time. Leaders
/// keep the state of each id for a day, so an id is reused with its next epoch, whose sequences
/// start at 0 (KIP-360). There are at most as many ids as there were concurrent calls.
#[derive(Debug, Default)]
pub struct ProducerPool {
    /// The ids that are not in use, each with an epoch that no batch has had.
    idle: Mutex<Vec<ProducerId>>,
}

impl ProducerPool {
    /// Sends `records` with acks=all. Those without a key go to an arbitrary partition.
    ///
    /// Even a single batch needs idempotence: a deposed leader returns NOT_LEADER_OR_FOLLOWER also
    /// for a batch that its successor has.
    pub fn send(&self, cluster: Cluster, records: &[ProducerRecord]) -> Result<(), Failure> {
        let mut producer = Producer {
            id: lock(&self.idle).pop().unwrap_or(ProducerId::Uninitialized),
            round_robin: wall_time().0 as usize,
            ..Producer::new(cluster, ProducerConfig::default())
        };
        // After a failure the id is dropped, since it may be the cause.
        producer.send(records)?;
        if let ProducerId::Assigned { id, epoch } = producer.id
            && epoch < i16::MAX - 1
        {
            let epoch = epoch + 1;
            lock(&self.idle).push(ProducerId::Assigned { id, epoch });
        }
        Ok(())
    }
}

/// The producer id and epoch, if any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProducerId {
    /// No leader has been contacted yet.
    Uninitialized,
    /// No producer id: a resent batch may be duplicated.
    NonIdempotent,
    Assigned {
        id: i64,
        epoch: i16,
    },
}

/// The unacknowledged records of one partition, in order.
#[derive(Debug, Default)]
struct Queue<'a> {
    records: Vec<&'a ProducerRecord>,
    /// The number of records per batch. Shrinks only after `MESSAGE_TOO_LARGE`: a batch with an
    /// unknown outcome must be resent with the same records to be deduplicated.
    batch_records: usize,
}

impl<'a> Queue<'a> {
    fn batch(&self) -> &[&'a ProducerRecord] {
        &self.records[..self.batch_records.min(self.records.len())]
    }
}

type Queues<'a> = BTreeMap<i32, Queue<'a>>;

/// Sends records to the leaders of one topic, and resends them when a leader changes.
#[derive(Debug)]
#[non_exhaustive]
pub struct Producer {
    pub cluster: Cluster,
    config: ProducerConfig,
    id: ProducerId,
    /// The next sequence number of each partition. Advances on acknowledgement, so that a resent
    /// batch keeps its sequence.
    sequences: BTreeMap<i32, i32>,
    /// The round-robin counter that picks the partition for records without a key.
    round_robin: usize,
    /// The advised total `bytes_of` of the records of one `send`. Shrinks if a batch is too large.
    pub batch_bytes_max: usize,
    /// The number of records acknowledged or, with acks=0, sent.
    pub sent: u64,
}

impl Producer {
    pub fn new(cluster: Cluster, config: ProducerConfig) -> Self {
        Self {
            cluster,
            config,
            id: ProducerId::Uninitialized,
            sequences: BTreeMap::new(),
            round_robin: 0,
            batch_bytes_max: BATCH_BYTES_MAX - BATCH_HEADER_BYTES,
            sent: 0,
        }
    }

    /// Returns an upper bound on the uncompressed size of `record` in a batch.
    pub fn bytes_of(&self, record: &ProducerRecord) -> usize {
        let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers = self.config.headers.iter().chain(&record.headers);
        let headers = headers.map(|(key, value)| HEADER_FRAME_BYTES + key.len() + length(value));
        RECORD_FRAME_BYTES + length(&record.key) + length(&record.value) + headers.sum::<usize>()
    }

    /// Sends `records` as one batch per partition, and returns once all are acknowledged (or
    /// written, with acks=0). A batch that is too large is split.
    ///
    /// # Errors
    /// A leader rejects a batch for good, or none responds within the retry timeout. Some records
    /// may have been written, and the producer must not be used again.
    pub fn send(&mut self, records: &[ProducerRecord]) -> Result<(), Failure> {
        self.cluster.freshen()?;
        let led = self.cluster.led();
        let keyless = led[self.round_robin % led.len()];
        self.round_robin += 1;
        let mut queues = by_partition(&self.cluster.partitions(), keyless, records);
        while !queues.is_empty() {
            let mut round = Round::default();
            let partitions: Vec<i32> = queues.keys().copied().collect();
            for (leader, partitions) in self.cluster.by_leader(&partitions) {
                self.send_to(leader, &partitions, &mut queues, &mut round)?;
            }
            queues.retain(|_, queue| !queue.records.is_empty());
            self.cluster.after(round)?;
        }
        Ok(())
    }

    /// Sends the next batch of each of `partitions` to their leader.
    fn send_to(
        &mut self,
        leader: i32,
        partitions: &[i32],
        queues: &mut Queues<'_>,
        round: &mut Round,
    ) -> Result<(), Failure> {
        // Connect first, so that no batch is encoded for a leader that is down.
        let identified = self
            .cluster
            .client(leader)
            .and_then(|client| match self.id {
                ProducerId::Uninitialized => init_producer_id(client, self.config.acks),
                id => Ok(id),
            });
        let Some(id) = round.note(identified)? else {
            return Ok(());
        };
        self.id = id;
        let request = self.request(partitions, queues);
        let Some(client) = round.note(self.cluster.client(leader))? else {
            return Ok(());
        };
        if self.config.acks == ACKS_NONE {
            client.send_only(&request)?;
            for partition in partitions {
                self.complete_batch(*partition, queues);
            }
            round.served = true;
            return Ok(());
        }
        let reply = client.call(&request);
        let reply = if self.is_idempotent() {
            round.note(reply)?
        } else {
            Some(reply?)
        };
        let topics = reply.iter().flat_map(|(_, reply)| &reply.responses);
        let mut ended = Ok(());
        for response in topics.flat_map(|topic| &topic.partition_responses) {
            match self.on_response(response, queues) {
                Ok(None) => round.served = true,
                Ok(refusal) => round.trouble = refusal,
                // Keep going: other partitions' records were written and must be counted.
                Err(failure) => ended = ended.and(Err(failure)),
            }
        }
        ended
    }

    /// Returns true if a batch with an unknown outcome can safely be resent.
    fn is_idempotent(&self) -> bool {
        matches!(self.id, ProducerId::Assigned { .. })
    }

    /// Handles one partition's Produce response. Returns `Some` for a retriable error.
    fn on_response(
        &mut self,
        response: &PartitionProduceResponse,
        queues: &mut Queues<'_>,
    ) -> Result<Option<Failure>, Failure> {
        let partition = response.index;
        let Some(queue) = queues.get_mut(&partition) else {
            return Ok(None);
        };
        let code =
            ErrorCode::from_i16(response.error_code).unwrap_or(ErrorCode::UnknownServerError);
        let is_ambiguous = matches!(
            code,
            ErrorCode::RequestTimedOut | ErrorCode::NotEnoughReplicasAfterAppend
        );
        let noun = self.config.record_noun;
        let mut what = format!("{} partition {partition}", self.cluster.topic);
        match (code, queue.batch()) {
            // A duplicate sequence means that the leader has the batch but no longer knows its
            // offset.
            (ErrorCode::None | ErrorCode::DuplicateSequenceNumber, _) => {
                report_offsets(queue.batch(), response);
                self.complete_batch(partition, queues);
                return Ok(None);
            }
            (ErrorCode::MessageTooLarge, [record]) => {
                let bytes = self.batch(partition, &[*record]).len();
                what = format!(
                    "{noun} {} for {what}, {bytes} bytes by itself",
                    record.number
                );
            }
            (ErrorCode::MessageTooLarge, batch) => {
                let bytes: usize = batch.iter().map(|record| self.bytes_of(record)).sum();
                self.batch_bytes_max = self.batch_bytes_max.min(bytes / 2);
                queue.batch_records = batch.len() / 2;
                return Ok(None);
            }
            _ if is_ambiguous && !self.is_idempotent() => {
                what += ", which may or may not have the records: check before resending them";
            }
            // Name an invalid record, such as one without a key in a compacted topic.
            (_, batch) => {
                let wrong = response.record_errors.first();
                let wrong = wrong.and_then(|error| batch.get(error.batch_index as usize));
                if let Some(record) = wrong {
                    what = format!("{noun} {} for {what}", record.number);
                }
            }
        }
        let (connector, message) = (self.cluster.connector(), response.error_message.as_deref());
        let refusal = connector.check(response.error_code, message, &what);
        if code.is_retriable() && (self.is_idempotent() || !is_ambiguous) {
            Ok(refusal.err())
        } else {
            refusal.map(|()| None)
        }
    }

    /// Removes the first batch from the queue of `partition` and advances its sequence.
    fn complete_batch(&mut self, partition: i32, queues: &mut Queues<'_>) {
        let Some(queue) = queues.get_mut(&partition) else {
            return;
        };
        let count = queue.batch().len();
        queue.records.drain(..count);
        self.sent += count as u64;
        let sequence = self.sequences.entry(partition).or_default();
        *sequence = sequence_after(*sequence, count);
    }

    fn batch(&self, partition: i32, records: &[&ProducerRecord]) -> Bytes {
        let mut builder = BatchBuilder::new().codec(self.config.codec);
        if let ProducerId::Assigned { id, epoch } = self.id {
            let sequence = self.sequences.get(&partition).copied().unwrap_or(0);
            builder = builder.producer(id, epoch, sequence);
        }
        let (mut headers, now_ms) = (Vec::new(), wall_time().0);
        for record in records {
            headers.clear();
            let all = self.config.headers.iter().chain(&record.headers);
            headers.extend(all.map(|(key, value)| (key.as_str(), value.as_deref())));
            builder.push(NewRecord {
                timestamp: record.timestamp_ms.unwrap_or(now_ms),
                key: record.key.as_deref(),
                value: record.value.as_deref(),
                headers: &headers,
            });
        }
        builder.build()
    }

    fn request(&self, partitions: &[i32], queues: &Queues<'_>) -> ProduceRequest {
        let topic = (self.cluster.topic.as_str(), self.cluster.topic_id);
        let batches = partitions.iter().filter_map(|partition| {
            let batch = self.batch(*partition, queues.get(partition)?.batch());
            Some((topic, *partition, batch))
        });
        let timeout_ms = self.config.timeout.as_millis() as i32;
        requests::produce(batches, self.config.acks, timeout_ms)
    }
}

/// Groups `records` by partition. Those without a partition and a key go to `keyless`.
fn by_partition<'a>(partitions: &[i32], keyless: i32, records: &'a [ProducerRecord]) -> Queues<'a> {
    let mut queues = Queues::new();
    for record in records {
        let partition = match (record.partition, &record.key) {
            (Some(partition), _) => partition,
            (None, Some(key)) => partitions[partition_of(key, partitions.len())],
            (None, None) => keyless,
        };
        let queue = queues.entry(partition).or_default();
        queue.records.push(record);
        queue.batch_records += 1;
    }
    queues
}

/// Passes each record of an acknowledged batch its offset, if the leader has reported one.
fn report_offsets(batch: &[&ProducerRecord], response: &PartitionProduceResponse) {
    if response.base_offset >= 0 {
        for (record, offset) in batch.iter().zip(response.base_offset..) {
            record.written.set(Some((response.index, offset)));
        }
    }
}

/// Requests a producer id. Falls back to non-idempotent mode if the broker is too old or denies it.
/// Returns retriable errors, which a broker may send for some seconds after startup.
fn init_producer_id(client: &mut Client, acks: i16) -> Result<ProducerId, Failure> {
    if acks != ACKS_ALL || client.version_for::<InitProducerIdRequest>().is_err() {
        return Ok(ProducerId::NonIdempotent);
    }
    let (_, reply) = client.call(&requests::init_producer_id())?;
    match client.check(reply.error_code, None, "a producer id") {
        Ok(()) => Ok(ProducerId::Assigned {
            id: reply.producer_id.0,
            epoch: reply.producer_epoch,
        }),
        Err(failure) if failure.is_retriable() => Err(failure),
        Err(_) => Ok(ProducerId::NonIdempotent),
    }
}

/// Adds `count` to a sequence number, wrapping to 0 after `i32::MAX`.
fn sequence_after(sequence: i32, count: usize) -> i32 {
    sequence.wrapping_add(count as i32) & i32::MAX
}

#[cfg(test)]
mod tests;
