//! The records of a full batch, encoded once. Every batch is a stamped copy of the first of them.

use super::batch_pool::BatchContent;
use super::records::{KEY_BYTES, draw};
use super::stamp::{STAMP_BYTES, Stamp};
use super::{Keys, Plan};
use thalweg_base::crc::crc32c;
use thalweg_base::random::Random;
use thalweg_wire::batch::{BatchBuilder, Codec, NewRecord};

/// The header size and field offsets of a Kafka record batch (magic 2).
pub const HEAD_BYTES: usize = 61;
pub const LENGTH_AT: usize = 8;
pub const MAGIC_AT: usize = 16;
pub const CRC_AT: usize = 17;
pub const PRODUCER_AT: usize = 43;
#[cfg(test)]
pub const SEQUENCE_AT: usize = 53;
/// The offset from which the CRC covers the rest of the batch.
pub const CRC_DATA_AT: usize = 21;
pub const LAST_DELTA_AT: usize = 23;
pub const COUNT_AT: usize = 57;

/// The memory for the templates of a run whose values differ in size.
const TEMPLATES_BYTES_MAX: usize = 16 << 20;

pub struct BatchTemplate {
    /// The records, without a batch header.
    bytes: Vec<u8>,
    slots: Vec<Slot>,
}

/// Where a record is in its template.
struct Slot {
    /// The offset after the key.
    key_end: u32,
    value_at: u32,
    end: u32,
    filler_crc: u32,
}

/// The id and epoch of an idempotent producer, from InitProducerId.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerId {
    pub id: i64,
    pub epoch: i16,
}

impl BatchTemplate {
    /// Builds the templates of a run, which have the same values. If those differ in size, each
    /// template starts at another one, so that short batches have all sizes too.
    pub fn all(plan: &Plan, records_max: u32) -> Vec<Self> {
        let mut values = values(plan, records_max);
        let mut templates = vec![Self::of(plan, &values)];
        if plan.record_bytes.classes().len() > 1 {
            for _ in 1..(TEMPLATES_BYTES_MAX / templates[0].bytes.len()).min(values.len()) {
                values.rotate_left(1);
                templates.push(Self::of(plan, &values));
            }
        }
        templates
    }

    fn of(plan: &Plan, values: &[Vec<u8>]) -> Self {
        let mut batch = BatchBuilder::new();
        let mut slots = Vec::new();
        for value in values {
            batch.push(record(plan, value));
            let end = (batch.size() - HEAD_BYTES) as u32;
            // The value follows its length, a zigzag varint, and precedes the number of headers.
            let value_at = end - 1 - value.len() as u32;
            let length_bytes = (value.len() * 2).ilog2() / 7 + 1;
            slots.push(Slot {
                key_end: value_at - length_bytes,
                value_at,
                end,
                filler_crc: crc32c(&value[STAMP_BYTES..]),
            });
        }
        let bytes = batch.build()[HEAD_BYTES..].to_vec();
        Self { bytes, slots }
    }

    pub fn records(&self) -> u32 {
        self.slots.len() as u32
    }

    /// Returns the size of the first `count` records, which is at least 1.
    pub fn bytes_of(&self, count: u32) -> usize {
        self.slots[count as usize - 1].end as usize
    }

    /// Appends the records of `batch` with their stamps.
    pub fn push_stamped(&self, out: &mut Vec<u8>, batch: BatchContent<'_>) {
        let from = out.len();
        out.extend_from_slice(&self.bytes[..self.bytes_of(batch.count)]);
        let records = &mut out[from..];
        for (index, slot) in self.slots[..batch.count as usize].iter().enumerate() {
            let stamp = Stamp {
                stream: batch.stream,
                position: batch.first + index as u64,
                due_us: batch.due_us.get(index).copied().unwrap_or(0),
            };
            let value = &mut records[slot.value_at as usize..];
            value[..STAMP_BYTES].copy_from_slice(&stamp.encode(slot.filler_crc));
        }
    }

    /// Sets the keys in a copy of the first `count` records.
    pub fn set_keys(
        &self,
        records: &mut [u8],
        count: u32,
        mut key: impl FnMut() -> [u8; KEY_BYTES],
    ) {
        for slot in &self.slots[..count as usize] {
            let end = slot.key_end as usize;
            records[end - KEY_BYTES..end].copy_from_slice(&key());
        }
    }
}

/// Generates as many values as fit in a batch, and at least one.
fn values(plan: &Plan, records_max: u32) -> Vec<Vec<u8>> {
    let sizes = plan.record_bytes.classes();
    let mut random = Random::with_seed(plan.seed);
    let mut lengths = random.fork(1);
    let mut batch = BatchBuilder::new();
    let mut values = Vec::new();
    while (values.len() as u32) < records_max.max(1) {
        let mut value = vec![0; sizes[draw(&sizes, &mut lengths)].0.max(STAMP_BYTES)];
        if plan.compression == Codec::None {
            random.fill(&mut value);
        } else {
            fill_with_words(&mut value, &mut random);
        }
        batch.push(record(plan, &value));
        if batch.size() > plan.batch_bytes.as_usize() && !values.is_empty() {
            break;
        }
        values.push(value);
    }
    values
}

fn record<'a>(plan: &Plan, value: &'a [u8]) -> NewRecord<'a> {
    NewRecord {
        timestamp: 0,
        key: (plan.keys != Keys::None).then_some(&[0; KEY_BYTES]),
        value: Some(value),
        headers: &[],
    }
}

/// Fills `value` with text that compresses like log lines, to between a third and a fifth.
fn fill_with_words(value: &mut [u8], random: &mut Random) {
    const WORDS: [&str; 16] = [
        "GET ",
        "POST ",
        "/orders/",
        "/users/",
        "status=200 ",
        "status=404 ",
        "ms ",
        "host=",
        "eu-west-1 ",
        "us-east-2 ",
        "INFO ",
        "WARN ",
        "\"id\":",
        "retry ",
        "commit ",
        "offset ",
    ];
    let mut at = 0;
    while at < value.len() {
        let number = random.below(1_000).to_string();
        let word = WORDS[random.below(WORDS.len() as u64) as usize];
        for byte in word.bytes().chain(number.bytes()) {
            if let Some(slot) = value.get_mut(at) {
                *slot = byte;
            }
            at += 1;
        }
    }
}

#[cfg(test)]
mod tests;
