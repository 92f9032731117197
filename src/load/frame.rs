//! Produce requests, encoded once; between two sends only what differs is written.

use std::ops::Range;

use super::Plan;
use super::batch::{BatchShape, Identity, ProducerId};
use super::form::Form;
use super::mixed::Mixed;
use super::places::Places;
use super::sender::Job;

const PRODUCE: i16 = 0;
const TIMEOUT_MS: i32 = 30_000;
pub const CORRELATION_AT: usize = 8;

pub const CLIENT_ID: &str = "loadgen";

/// Puts requests together, as many as one send may carry.
pub enum Encoder<'a> {
    Equal(Frames<'a>),
    Mixed(Mixed<'a>),
}

impl<'a> Encoder<'a> {
    /// For the producer at `places`: `count` requests in a send, idempotent if it has an id.
    pub fn new(
        job: &Job<'a>,
        places: &Places<'_>,
        producer: Option<ProducerId>,
        count: usize,
    ) -> Self {
        let batches = places.request_batches() as u32;
        if job.plan.is_mixed() {
            Self::Mixed(Mixed::new(job, places, batches, producer, count))
        } else {
            Self::Equal(Frames::new(
                job.cargo.shape(),
                job.plan,
                job.form,
                batches,
                producer,
                count,
            ))
        }
    }

    pub fn producer(&self) -> Option<ProducerId> {
        match self {
            Self::Equal(it) => it.producer,
            Self::Mixed(it) => it.producer,
        }
    }

    /// Requests that fit into one send.
    pub fn capacity(&self) -> usize {
        match self {
            Self::Equal(it) => it.capacity(),
            Self::Mixed(it) => it.capacity,
        }
    }

    /// Makes the `at`-th request carry what `load` says for each of its batches. They are made in
    /// order, from 0 on.
    pub fn set(&mut self, at: usize, correlation_id: i32, load: impl FnMut() -> Load) {
        match self {
            Self::Equal(it) => it.set(at, correlation_id, load),
            Self::Mixed(it) => it.set(at, correlation_id, load),
        }
    }

    /// The first `count` requests.
    pub fn bytes(&self, count: usize) -> &[u8] {
        match self {
            Self::Equal(it) => it.bytes(count),
            Self::Mixed(it) => &it.bytes,
        }
    }

    /// This part of the requests that `set` has made.
    pub fn made(&self, part: Range<usize>) -> &[u8] {
        match self {
            Self::Equal(it) => &it.bytes[part],
            Self::Mixed(it) => &it.bytes[part],
        }
    }
}

/// Several equal requests in one buffer, so that one call sends many small ones.
pub struct Frames<'a> {
    shape: &'a BatchShape,
    bytes: Vec<u8>,
    request_bytes: usize,
    /// Where in a request each of its batches' partition index and batch begin.
    slots: Vec<Slot>,
    /// Which batch every slot of every request holds now.
    holds: Vec<Identity>,
    producer: Option<ProducerId>,
}

#[derive(Clone, Copy)]
struct Slot {
    partition_at: usize,
    batch_at: usize,
}

/// What one slot shall carry.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    pub partition: u32,
    pub identity: Identity,
}

impl<'a> Frames<'a> {
    pub fn new(
        shape: &'a BatchShape,
        plan: &Plan,
        form: Form,
        batches: u32,
        producer: Option<ProducerId>,
        count: usize,
    ) -> Self {
        let (mut request, slots) = encode(shape, plan, form, batches);
        if let Some(producer) = producer {
            for slot in &slots {
                let end = slot.batch_at + shape.bytes().len();
                shape.adopt(&mut request[slot.batch_at..end], producer);
            }
        }
        let request_bytes = request.len();
        let holds = vec![Identity::default(); slots.len() * count];
        Self {
            shape,
            bytes: request.repeat(count),
            request_bytes,
            slots,
            holds,
            producer,
        }
    }

    /// Requests that fit into one send.
    pub fn capacity(&self) -> usize {
        self.bytes.len() / self.request_bytes
    }

    /// Makes the `at`-th request carry what `load` says for each of its batches.
    pub fn set(&mut self, at: usize, correlation_id: i32, mut load: impl FnMut() -> Load) {
        let request = &mut self.bytes[at * self.request_bytes..][..self.request_bytes];
        request[CORRELATION_AT..CORRELATION_AT + 4].copy_from_slice(&correlation_id.to_be_bytes());
        let batch_bytes = self.shape.bytes().len();
        let holds = &mut self.holds[at * self.slots.len()..][..self.slots.len()];
        for (slot, held) in self.slots.iter().zip(holds) {
            let Load {
                partition,
                identity,
            } = load();
            request[slot.partition_at..slot.partition_at + 4]
                .copy_from_slice(&partition.to_be_bytes());
            let batch = &mut request[slot.batch_at..slot.batch_at + batch_bytes];
            self.shape.patch(batch, *held, identity);
            if self.producer.is_some() {
                self.shape
                    .patch_sequence(batch, held.number, identity.number);
            }
            *held = identity;
        }
    }

    /// The first `count` requests.
    pub fn bytes(&self, count: usize) -> &[u8] {
        &self.bytes[..count * self.request_bytes]
    }
}

fn encode(shape: &BatchShape, plan: &Plan, form: Form, batches: u32) -> (Vec<u8>, Vec<Slot>) {
    let mut out = vec![0; 4];
    push_produce_head(&mut out, form, plan.acks);
    // One topic.
    form.push_count(&mut out, 1);
    form.push_text(&mut out, &plan.topic);
    form.push_count(&mut out, batches);
    let mut slots = Vec::new();
    for _ in 0..batches {
        let partition_at = out.len();
        out.extend_from_slice(&[0; 4]);
        form.push_count(&mut out, shape.bytes().len() as u32);
        slots.push(Slot {
            partition_at,
            batch_at: out.len(),
        });
        out.extend_from_slice(shape.bytes());
        form.push_no_tags(&mut out);
    }
    // The topic's, and the request's.
    form.push_no_tags(&mut out);
    form.push_no_tags(&mut out);
    set_length(&mut out);
    (out, slots)
}

/// From the header to what comes before the topics.
pub fn push_produce_head(out: &mut Vec<u8>, form: Form, acks: i16) {
    push_header(out, form, PRODUCE, form.produce());
    // No transactional id.
    form.push_null_text(out);
    out.extend_from_slice(&acks.to_be_bytes());
    out.extend_from_slice(&TIMEOUT_MS.to_be_bytes());
}

/// Key, version, correlation id 0, client id, no tagged fields.
pub fn push_header(out: &mut Vec<u8>, form: Form, key: i16, version: i16) {
    out.extend_from_slice(&key.to_be_bytes());
    out.extend_from_slice(&version.to_be_bytes());
    out.extend_from_slice(&0_i32.to_be_bytes());
    out.extend_from_slice(&(CLIENT_ID.len() as i16).to_be_bytes());
    out.extend_from_slice(CLIENT_ID.as_bytes());
    form.push_no_tags(out);
}

pub fn set_length(out: &mut [u8]) {
    let length = (out.len() - 4) as u32;
    out[..4].copy_from_slice(&length.to_be_bytes());
}
