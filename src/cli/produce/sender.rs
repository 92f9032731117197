//! A producer for one topic, with one batch per partition in flight.
//!
//! With `--acks all` it is idempotent, like Kafka's producers (KIP-98): the leader deduplicates by
//! producer id and base sequence, so a batch with an unknown outcome can be resent.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;

use super::input::Line;
use super::outgoing::Outgoing;
use super::{ACKS_ALL, ACKS_NONE};
use crate::Failure;
use crate::arguments::{Compression, Produce};
use crate::client::{Client, check, text};
use crate::cluster::{Cluster, Round};
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::{BATCH_HEADER_BYTES, BatchBuilder, Codec, NewRecord};
use thalweg_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use thalweg_wire::messages::produce_response::PartitionProduceResponse;
use thalweg_wire::messages::{InitProducerIdRequest, ProduceRequest, TopicName};
use thalweg_wire::partitioner::partition_of;

/// Maximum batch size, a quarter of the default `max.message.bytes`.
const BATCH_BYTES_MAX: usize = 256 << 10;
/// Maximum overhead of a record besides key, value and headers: seven varints and the attributes.
const RECORD_FRAME_BYTES: usize = 36;
/// Maximum overhead of a header: the lengths of its key and value.
const HEADER_FRAME_BYTES: usize = 10;
/// The Produce timeout: how long the leader may wait for the other replicas.
const PRODUCE_TIMEOUT: Duration = Duration::from_secs(30);

/// The producer ids that no `send_once` is using, each with an epoch that no batch has had. There
/// are at most as many as there were concurrent calls.
static IDLE_PRODUCERS: Mutex<Vec<Identity>> = Mutex::new(Vec::new());

/// The producer id and epoch, if any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Identity {
    /// No leader has been contacted yet.
    Uninitialized,
    /// No producer id: a resent batch may be duplicated.
    NonIdempotent,
    Producer {
        id: i64,
        epoch: i16,
    },
}

/// The unacknowledged lines of one partition, in order.
#[derive(Debug)]
struct Queue<'a, T> {
    lines: Vec<&'a T>,
    /// The number of lines per batch. Shrinks only after `MESSAGE_TOO_LARGE`: a batch with an
    /// unknown outcome must be resent with the same records to be deduplicated.
    batch_lines: usize,
}

impl<'a, T> Queue<'a, T> {
    fn batch(&self) -> &[&'a T] {
        &self.lines[..self.batch_lines.min(self.lines.len())]
    }
}

type Queues<'a, T = Line> = BTreeMap<i32, Queue<'a, T>>;

pub struct Sender<'a> {
    options: &'a Produce,
    identity: Identity,
    /// The next sequence number of each partition. Advances on acknowledgement, so that a resent
    /// batch keeps its sequence.
    sequences: BTreeMap<i32, i32>,
    /// The round-robin counter that picks the partition for lines without a key.
    round_robin: usize,
    /// The limit on the total `bytes_of` of lines sent together. Shrinks if a batch is too large.
    pub batch_bytes_max: usize,
    /// The number of records acknowledged or, with `--acks 0`, sent.
    pub sent: u64,
}

impl<'a> Sender<'a> {
    pub fn new(options: &'a Produce) -> Self {
        Self {
            options,
            identity: Identity::Uninitialized,
            sequences: BTreeMap::new(),
            round_robin: 0,
            batch_bytes_max: BATCH_BYTES_MAX - BATCH_HEADER_BYTES,
            sent: 0,
        }
    }

    /// Sends `lines` with a sender of their own. Lines without a key go to an arbitrary partition.
    ///
    /// It must be idempotent: a deposed leader returns NOT_LEADER_OR_FOLLOWER also for a batch that
    /// its successor has. Leaders keep the state of each producer id for a day, so a later call
    /// reuses the id with the next epoch, whose sequences start at 0 (KIP-360).
    pub fn send_once(
        options: &'a Produce,
        cluster: &mut Cluster,
        lines: &[impl Outgoing],
    ) -> Result<(), Failure> {
        let idle = || {
            IDLE_PRODUCERS
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        let mut sender = Self {
            identity: idle().pop().unwrap_or(Identity::Uninitialized),
            round_robin: now_ms() as usize,
            ..Self::new(options)
        };
        // After a failure the id is dropped, since it may be the cause.
        sender.send(cluster, lines)?;
        if let Identity::Producer { id, epoch } = sender.identity
            && epoch < i16::MAX - 1
        {
            let epoch = epoch + 1;
            idle().push(Identity::Producer { id, epoch });
        }
        Ok(())
    }

    /// Returns an upper bound on the uncompressed size of `line` in a batch.
    pub fn bytes_of(&self, line: &impl Outgoing) -> usize {
        let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let headers = self.headers_of(line);
        let headers = headers.map(|(key, value)| HEADER_FRAME_BYTES + key.len() + length(value));
        let record = line.record(0);
        RECORD_FRAME_BYTES + length(record.key) + length(record.value) + headers.sum::<usize>()
    }

    fn headers_of<'l>(
        &'l self,
        line: &'l impl Outgoing,
    ) -> impl Iterator<Item = (&'l str, Option<&'l [u8]>)> {
        let common = self.options.headers.iter();
        let common = common.map(|(key, value)| (key.as_str(), Some(value.as_bytes())));
        let of_record = line.headers().iter();
        common.chain(of_record.map(|(key, value)| (key.as_str(), value.as_deref())))
    }

    /// Sends `lines`, and returns once all are acknowledged (or written, with `--acks 0`).
    pub fn send(&mut self, cluster: &mut Cluster, lines: &[impl Outgoing]) -> Result<(), Failure> {
        cluster.freshen()?;
        let led = cluster.led();
        let keyless = led[self.round_robin % led.len()];
        self.round_robin += 1;
        let mut queues = self.queues(&cluster.partitions(), keyless, lines);
        while !queues.is_empty() {
            let round = self.attempt(cluster, &mut queues)?;
            cluster.after(round)?;
        }
        Ok(())
    }

    /// Groups `lines` by partition. Lines without a key go to partition `keyless`.
    fn queues<'l, T: Outgoing>(
        &self,
        partitions: &[i32],
        keyless: i32,
        lines: &'l [T],
    ) -> Queues<'l, T> {
        let mut queues = Queues::new();
        for line in lines {
            let chosen = line.partition().or(self.options.partition);
            let partition = match (chosen, line.record(0).key) {
                (Some(partition), _) => partition,
                (None, Some(key)) => partitions[partition_of(key, partitions.len())],
                (None, None) => keyless,
            };
            let queue = queues.entry(partition).or_insert(Queue {
                lines: Vec::new(),
                batch_lines: 0,
            });
            queue.lines.push(line);
            queue.batch_lines += 1;
        }
        queues
    }

    /// Sends the next batch of each queue to its leader.
    fn attempt(
        &mut self,
        cluster: &mut Cluster,
        queues: &mut Queues<'_, impl Outgoing>,
    ) -> Result<Round, Failure> {
        let mut round = Round::default();
        let partitions: Vec<i32> = queues.keys().copied().collect();
        for (leader, partitions) in cluster.by_leader(&partitions) {
            let topic_id = cluster.topic_id;
            if let Some(client) = round.note(cluster.client(leader))? {
                self.send_to(client, topic_id, &partitions, queues, &mut round)?;
            }
        }
        queues.retain(|_, queue| !queue.lines.is_empty());
        Ok(round)
    }

    fn send_to(
        &mut self,
        client: &mut Client,
        topic_id: uuid::Uuid,
        partitions: &[i32],
        queues: &mut Queues<'_, impl Outgoing>,
        round: &mut Round,
    ) -> Result<(), Failure> {
        if self.identity == Identity::Uninitialized {
            let result = match self.options.acks {
                ACKS_ALL => init_producer_id(client),
                _ => Ok(Identity::NonIdempotent),
            };
            let Some(identity) = round.note(result)? else {
                return Ok(());
            };
            self.identity = identity;
        }
        let request = self.request(topic_id, partitions, queues);
        if self.options.acks == ACKS_NONE {
            client.send_only(&request)?;
            for partition in partitions {
                self.complete_batch(*partition, queues);
            }
            round.served = true;
            return Ok(());
        }
        let reply = if self.is_idempotent() {
            round.note(client.call(&request))?
        } else {
            Some(client.call(&request)?)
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
        matches!(self.identity, Identity::Producer { .. })
    }

    /// Handles one partition's Produce response. Returns `Some` for a retriable error.
    fn on_response(
        &mut self,
        response: &PartitionProduceResponse,
        queues: &mut Queues<'_, impl Outgoing>,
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
        let mut what = format!("{} partition {partition}", self.options.topic);
        match (code, queue.batch()) {
            // A duplicate sequence means that the leader has the batch but no longer knows its
            // offset.
            (ErrorCode::None | ErrorCode::DuplicateSequenceNumber, _) => {
                report_offsets(queue.batch(), response);
                self.complete_batch(partition, queues);
                return Ok(None);
            }
            (ErrorCode::MessageTooLarge, [line]) => {
                let bytes = self.batch(partition, &[*line]).len();
                what = format!("{} for {what}, {bytes} bytes by itself", line.name());
            }
            (ErrorCode::MessageTooLarge, batch) => {
                let bytes: usize = batch.iter().map(|line| self.bytes_of(*line)).sum();
                self.batch_bytes_max = self.batch_bytes_max.min(bytes / 2);
                queue.batch_lines = batch.len() / 2;
                return Ok(None);
            }
            _ if is_ambiguous && !self.is_idempotent() => {
                what += ", which may or may not have the records: check before resending them";
            }
            // Name the line of an invalid record, such as one without a key in a compacted topic.
            (_, batch) => {
                let wrong = response.record_errors.first();
                let wrong = wrong.and_then(|error| batch.get(error.batch_index as usize));
                if let Some(line) = wrong {
                    what = format!("{} for {what}", line.name());
                }
            }
        }
        let refusal = check(
            response.error_code,
            response.error_message.as_deref(),
            &what,
        );
        if code.is_retriable() && (self.is_idempotent() || !is_ambiguous) {
            Ok(refusal.err())
        } else {
            refusal.map(|()| None)
        }
    }

    /// Removes the first batch from the queue of `partition` and advances its sequence.
    fn complete_batch(&mut self, partition: i32, queues: &mut Queues<'_, impl Outgoing>) {
        let Some(queue) = queues.get_mut(&partition) else {
            return;
        };
        let count = queue.batch().len();
        queue.lines.drain(..count);
        self.sent += count as u64;
        let sequence = self.sequences.entry(partition).or_default();
        *sequence = sequence_after(*sequence, count);
    }

    fn batch(&self, partition: i32, lines: &[&impl Outgoing]) -> Bytes {
        let mut builder = BatchBuilder::new().codec(codec_of(self.options.compression));
        if let Identity::Producer { id, epoch } = self.identity {
            let sequence = self.sequences.get(&partition).copied().unwrap_or(0);
            builder = builder.producer(id, epoch, sequence);
        }
        let mut headers = Vec::new();
        for line in lines {
            headers.clear();
            headers.extend(self.headers_of(*line));
            builder.push(NewRecord {
                headers: &headers,
                ..line.record(now_ms())
            });
        }
        builder.build()
    }

    fn request(
        &self,
        topic_id: uuid::Uuid,
        partitions: &[i32],
        queues: &Queues<'_, impl Outgoing>,
    ) -> ProduceRequest {
        let data = partitions.iter().filter_map(|partition| {
            let batch = self.batch(*partition, queues.get(partition)?.batch());
            let data = PartitionProduceData::default().with_index(*partition);
            Some(data.with_records(Some(batch)))
        });
        let topic = TopicProduceData::default()
            .with_name(TopicName(text(&self.options.topic)))
            .with_topic_id(topic_id)
            .with_partition_data(data.collect());
        ProduceRequest::default()
            .with_acks(self.options.acks)
            .with_timeout_ms(PRODUCE_TIMEOUT.as_millis() as i32)
            .with_topic_data(vec![topic])
    }
}

/// Passes each record of an acknowledged batch its offset, if the leader has reported one.
fn report_offsets(batch: &[&impl Outgoing], response: &PartitionProduceResponse) {
    if response.base_offset >= 0 {
        for (line, offset) in batch.iter().zip(response.base_offset..) {
            line.on_acknowledged(response.index, offset);
        }
    }
}

/// Requests a producer id. Falls back to non-idempotent mode if the broker is too old or denies it.
/// Returns retriable errors, which a broker may send for some seconds after startup.
fn init_producer_id(client: &mut Client) -> Result<Identity, Failure> {
    if client.version_for::<InitProducerIdRequest>().is_err() {
        return Ok(Identity::NonIdempotent);
    }
    let request = InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_producer_id((-1).into())
        .with_producer_epoch(-1);
    let (_, reply) = client.call(&request)?;
    match check(reply.error_code, None, "a producer id") {
        Ok(()) => Ok(Identity::Producer {
            id: reply.producer_id.0,
            epoch: reply.producer_epoch,
        }),
        Err(failure) if failure.is_retriable() => Err(failure),
        Err(_) => Ok(Identity::NonIdempotent),
    }
}

/// Adds `count` to a sequence number, wrapping to 0 after `i32::MAX`.
fn sequence_after(sequence: i32, count: usize) -> i32 {
    sequence.wrapping_add(count as i32) & i32::MAX
}

fn codec_of(compression: Compression) -> Codec {
    match compression {
        Compression::None => Codec::None,
        Compression::Gzip => Codec::Gzip,
        Compression::Snappy => Codec::Snappy,
        Compression::Lz4 => Codec::Lz4,
        Compression::Zstd => Codec::Zstd,
    }
}

fn now_ms() -> i64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
