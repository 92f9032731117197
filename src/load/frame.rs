//! Pre-encoded Produce requests; only the changing fields are rewritten between sends.

use std::ops::Range;

use super::batch::{BatchId, BatchTemplate, ProducerId, set_producer};
use super::encoding::Encoding;
use super::mixed::Mixed;
use super::progress::LaneProgress;
use super::sender::Job;

const PRODUCE: i16 = 0;
const TIMEOUT_MS: i32 = 30_000;
/// The size up to which small requests are combined into one write.
const SEND_BYTES: usize = 256 << 10;
pub const CORRELATION_AT: usize = 8;

pub const CLIENT_ID: &str = "loadgen";

/// An encoder for the Produce requests of one socket write.
pub enum Encoder<'a> {
    Equal(Frames<'a>),
    Mixed(Mixed<'a>),
}

impl<'a> Encoder<'a> {
    /// Creates an encoder for as many requests as fit in one write, at most `window`. They are
    /// idempotent if `producer` is set.
    pub fn new(
        job: &Job<'a>,
        progress: &LaneProgress<'_>,
        producer: Option<ProducerId>,
        window: u32,
    ) -> Self {
        let request_bytes = job.batches.batch_bytes * progress.request_batches();
        let count = (SEND_BYTES / request_bytes.max(1) as usize).clamp(1, window as usize);
        let batches = progress.request_batches() as u32;
        if job.plan.is_mixed() {
            Self::Mixed(Mixed::new(job, progress, batches, producer, count))
        } else {
            Self::Equal(Frames::new(job, batches, producer, count))
        }
    }

    pub fn producer(&self) -> Option<ProducerId> {
        match self {
            Self::Equal(it) => it.producer,
            Self::Mixed(it) => it.producer,
        }
    }

    /// Returns the maximum number of requests per write.
    pub fn capacity(&self) -> usize {
        match self {
            Self::Equal(it) => it.capacity(),
            Self::Mixed(it) => it.capacity,
        }
    }

    /// Encodes request `at`, calling `next_batch` for each of its batches. Requests must be set in
    /// order, starting at 0.
    pub fn set(&mut self, at: usize, correlation_id: i32, next_batch: impl FnMut() -> NextBatch) {
        match self {
            Self::Equal(it) => it.set(at, correlation_id, next_batch),
            Self::Mixed(it) => it.set(at, correlation_id, next_batch),
        }
    }

    /// Returns the bytes of the first `count` requests.
    pub fn bytes(&self, count: usize) -> &[u8] {
        match self {
            Self::Equal(it) => it.bytes(count),
            Self::Mixed(it) => &it.bytes,
        }
    }

    /// Returns a byte range of the encoded requests.
    pub fn slice(&self, part: Range<usize>) -> &[u8] {
        match self {
            Self::Equal(it) => &it.bytes[part],
            Self::Mixed(it) => &it.bytes[part],
        }
    }
}

/// Several requests with the same layout in one buffer, so that one write sends them all.
pub struct Frames<'a> {
    template: &'a BatchTemplate,
    bytes: Vec<u8>,
    request_bytes: usize,
    /// The offsets of each batch and its partition index within a request.
    slots: Vec<Slot>,
    /// The batch currently encoded in each slot of each request.
    current: Vec<BatchId>,
    producer: Option<ProducerId>,
}

#[derive(Clone, Copy)]
struct Slot {
    partition_at: usize,
    batch_at: usize,
}

/// The partition and id of a batch to send.
#[derive(Clone, Copy, Debug)]
pub struct NextBatch {
    pub partition: u32,
    pub identity: BatchId,
}

impl<'a> Frames<'a> {
    fn new(job: &Job<'a>, batches: u32, producer: Option<ProducerId>, count: usize) -> Self {
        let template = job.batches.template();
        let (mut request, slots) = encode(job, batches);
        if let Some(producer) = producer {
            for slot in &slots {
                let end = slot.batch_at + template.bytes().len();
                set_producer(&mut request[slot.batch_at..end], producer, 0);
            }
        }
        let request_bytes = request.len();
        let current = vec![BatchId::default(); slots.len() * count];
        Self {
            template,
            bytes: request.repeat(count),
            request_bytes,
            slots,
            current,
            producer,
        }
    }

    /// Returns the maximum number of requests per write.
    pub fn capacity(&self) -> usize {
        self.bytes.len() / self.request_bytes
    }

    /// Patches request `at` in place, calling `next_batch` for each of its batches.
    pub fn set(
        &mut self,
        at: usize,
        correlation_id: i32,
        mut next_batch: impl FnMut() -> NextBatch,
    ) {
        let request = &mut self.bytes[at * self.request_bytes..][..self.request_bytes];
        request[CORRELATION_AT..CORRELATION_AT + 4].copy_from_slice(&correlation_id.to_be_bytes());
        let batch_bytes = self.template.bytes().len();
        let current = &mut self.current[at * self.slots.len()..][..self.slots.len()];
        for (slot, held) in self.slots.iter().zip(current) {
            let NextBatch {
                partition,
                identity,
            } = next_batch();
            request[slot.partition_at..slot.partition_at + 4]
                .copy_from_slice(&partition.to_be_bytes());
            let batch = &mut request[slot.batch_at..slot.batch_at + batch_bytes];
            self.template.patch(batch, *held, identity);
            if self.producer.is_some() {
                self.template
                    .patch_sequence(batch, held.number, identity.number);
            }
            *held = identity;
        }
    }

    /// Returns the bytes of the first `count` requests.
    pub fn bytes(&self, count: usize) -> &[u8] {
        &self.bytes[..count * self.request_bytes]
    }
}

fn encode(job: &Job<'_>, batches: u32) -> (Vec<u8>, Vec<Slot>) {
    let Job { plan, encoding, .. } = *job;
    let template = job.batches.template();
    let mut out = vec![0; 4];
    push_produce_head(&mut out, encoding, plan.acks);
    // One topic.
    encoding.push_count(&mut out, 1);
    encoding.push_text(&mut out, &plan.topic);
    encoding.push_count(&mut out, batches);
    let mut slots = Vec::new();
    for _ in 0..batches {
        let partition_at = out.len();
        out.extend_from_slice(&[0; 4]);
        encoding.push_count(&mut out, template.bytes().len() as u32);
        slots.push(Slot {
            partition_at,
            batch_at: out.len(),
        });
        out.extend_from_slice(template.bytes());
        encoding.push_no_tags(&mut out);
    }
    // Tagged fields of the topic and of the request.
    encoding.push_no_tags(&mut out);
    encoding.push_no_tags(&mut out);
    set_length(&mut out);
    (out, slots)
}

/// Appends the request header and the Produce fields that precede the topics.
pub fn push_produce_head(out: &mut Vec<u8>, encoding: Encoding, acks: i16) {
    push_header(out, encoding, PRODUCE, encoding.produce());
    // No transactional id.
    encoding.push_null_text(out);
    out.extend_from_slice(&acks.to_be_bytes());
    out.extend_from_slice(&TIMEOUT_MS.to_be_bytes());
}

/// Appends a request header: API key, version, correlation id 0, client id, no tagged fields.
pub fn push_header(out: &mut Vec<u8>, encoding: Encoding, key: i16, version: i16) {
    out.extend_from_slice(&key.to_be_bytes());
    out.extend_from_slice(&version.to_be_bytes());
    out.extend_from_slice(&0_i32.to_be_bytes());
    out.extend_from_slice(&(CLIENT_ID.len() as i16).to_be_bytes());
    out.extend_from_slice(CLIENT_ID.as_bytes());
    encoding.push_no_tags(out);
}

pub fn set_length(out: &mut [u8]) {
    let length = (out.len() - 4) as u32;
    out[..4].copy_from_slice(&length.to_be_bytes());
}
