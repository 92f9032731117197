//! A record batch of stamped records, encoded once and then patched in place for each send.

use std::time::{SystemTime, UNIX_EPOCH};

use super::crc_delta::{CrcDeltas, FieldCrcDeltas, IDENTITY_BYTES, Value};
use super::records::{SIZES_MAX, draw};
use super::stamp::{CHECKSUM_BYTES, PATCHED_BYTES, STAMP_BYTES, Stamp};
use thalweg_base::crc::crc32c;
use thalweg_base::random::Random;
use thalweg_wire::batch::{BatchBuilder, NewRecord};

/// The header size and field offsets of a Kafka record batch (magic 2).
pub const HEAD_BYTES: usize = 61;
pub const LENGTH_AT: usize = 8;
pub const MAGIC_AT: usize = 16;
pub const CRC_AT: usize = 17;
pub const PRODUCER_AT: usize = 43;
pub const SEQUENCE_AT: usize = 53;
/// The offset from which the CRC covers the rest of the batch.
pub const CRC_DATA_AT: usize = 21;
pub const LAST_DELTA_AT: usize = 23;
pub const COUNT_AT: usize = 57;

/// The layout shared by a run's batches, with the encoded bytes of the first batch.
pub struct BatchTemplate {
    pub records: u32,
    bytes: Vec<u8>,
    /// The byte offsets of the values, by size class. Kept compact because patching visits every
    /// record of every batch sent.
    offsets: Vec<Vec<u32>>,
    crcs: CrcDeltas,
    sequence_crcs: FieldCrcDeltas,
}

/// The parameters for generating a batch's records.
#[derive(Clone, Debug)]
pub struct BatchSpec {
    /// The value sizes and their weights.
    pub sizes: Vec<(usize, u64)>,
    pub batch_bytes: usize,
    pub records_max: u32,
    /// Whether values are compressible text instead of random bytes.
    pub text: bool,
    pub seed: u64,
}

/// The id and epoch of an idempotent producer, from InitProducerId.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerId {
    pub id: i64,
    pub epoch: i16,
}

/// The stream and batch number that identify a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BatchId {
    pub stream: u32,
    pub number: u64,
}

impl BatchTemplate {
    /// Builds a batch with as many records as fit, at least one. The value sizes depend only on the
    /// seed, not on the keys, which must all have the same length.
    pub fn new<const N: usize>(
        spec: &BatchSpec,
        mut key: impl FnMut(&mut Random) -> Option<[u8; N]>,
    ) -> Self {
        let mut random = Random::with_seed(spec.seed);
        let (mut lengths, mut keys) = (random.fork(1), random.fork(2));
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
        let timestamp = since_1970.map_or(0, |it| it.as_millis() as i64);
        // A builder cannot remove a record, so `trial` shows first whether it fits.
        let (mut batch, mut trial) = (BatchBuilder::new(), BatchBuilder::new());
        let mut values: Vec<Value> = Vec::new();
        while (values.len() as u32) < spec.records_max.max(1) {
            let class = draw(&spec.sizes, &mut lengths);
            let mut value = vec![0; spec.sizes[class].0.max(STAMP_BYTES)];
            if spec.text {
                fill_with_words(&mut value, &mut random)
            } else {
                random.fill(&mut value)
            }
            let stamp = Stamp {
                stream: 0,
                number: 0,
                index: values.len() as u32,
            };
            stamp.write(&mut value);
            let key = key(&mut keys);
            let record = NewRecord {
                timestamp,
                key: key.as_ref().map(|it| it.as_slice()),
                value: Some(&value),
                headers: &[],
            };
            trial.push(record);
            if trial.size() > spec.batch_bytes && !values.is_empty() {
                break;
            }
            batch.push(record);
            // The value is followed by one byte, the number of headers.
            let (at, bytes) = (batch.size() - 1 - value.len(), value.len());
            values.push(Value { at, bytes, class });
        }
        Self::finish(batch.build().into(), &values)
    }

    /// Precomputes what patching the batch in `bytes` needs.
    fn finish(bytes: Vec<u8>, values: &[Value]) -> Self {
        let covered = |it: &Value| Value {
            at: it.at - CRC_DATA_AT,
            ..*it
        };
        let covered: Vec<Value> = values.iter().map(covered).collect();
        let crcs = CrcDeltas::new(bytes.len() - CRC_DATA_AT, &covered);
        let sequence_crcs =
            FieldCrcDeltas::new(bytes.len() - CRC_DATA_AT, SEQUENCE_AT - CRC_DATA_AT);
        let mut offsets = vec![Vec::new(); SIZES_MAX];
        for value in values {
            offsets[value.class].push(value.at as u32);
        }
        Self {
            records: values.len() as u32,
            bytes,
            offsets,
            crcs,
            sequence_crcs,
        }
    }

    /// Changes the base sequence from that of batch number `old` to that of `new`, and updates the
    /// CRC. Sequences count records and wrap to 0 after 2^31 - 1.
    pub fn patch_sequence(&self, bytes: &mut [u8], old: u64, new: u64) {
        let (old, new) = (self.sequence(old), self.sequence(new));
        let change = self.sequence_crcs.change((old ^ new).to_be_bytes());
        bytes[SEQUENCE_AT..COUNT_AT].copy_from_slice(&new.to_be_bytes());
        xor_crc(bytes, change);
    }

    pub fn sequence(&self, number: u64) -> u32 {
        (number * u64::from(self.records) % (1 << 31)) as u32
    }

    /// Returns the encoded first batch: stream 0, number 0.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Restamps the batch in `bytes` from `old` to `new`, updating the checksums incrementally.
    pub fn patch(&self, bytes: &mut [u8], old: BatchId, new: BatchId) {
        let difference = old.difference(new);
        let record_changes = self.crcs.record_changes(difference);
        for (offsets, record_change) in self.offsets.iter().zip(record_changes) {
            let mut mask = [0; PATCHED_BYTES];
            mask[..CHECKSUM_BYTES].copy_from_slice(&record_change.to_be_bytes());
            mask[CHECKSUM_BYTES..].copy_from_slice(&difference);
            let mask = u128::from_ne_bytes(mask);
            for at in offsets {
                if let Some(stamp) = bytes[*at as usize..].first_chunk_mut::<PATCHED_BYTES>() {
                    *stamp = (u128::from_ne_bytes(*stamp) ^ mask).to_ne_bytes();
                }
            }
        }
        xor_crc(bytes, self.crcs.batch_change(difference));
    }
}

/// Writes the producer id, epoch and base sequence into a batch, and recomputes its CRC.
pub fn set_producer(bytes: &mut [u8], producer: ProducerId, sequence: u32) {
    bytes[PRODUCER_AT..PRODUCER_AT + 8].copy_from_slice(&producer.id.to_be_bytes());
    bytes[PRODUCER_AT + 8..SEQUENCE_AT].copy_from_slice(&producer.epoch.to_be_bytes());
    bytes[SEQUENCE_AT..COUNT_AT].copy_from_slice(&sequence.to_be_bytes());
    let crc = crc32c(&bytes[CRC_DATA_AT..]);
    bytes[CRC_AT..CRC_DATA_AT].copy_from_slice(&crc.to_be_bytes());
}

fn xor_crc(bytes: &mut [u8], change: u32) {
    if let Some(crc) = bytes[CRC_AT..].first_chunk_mut::<4>() {
        *crc = (u32::from_be_bytes(*crc) ^ change).to_be_bytes();
    }
}

impl BatchId {
    fn difference(self, other: Self) -> [u8; IDENTITY_BYTES] {
        let mut difference = [0; IDENTITY_BYTES];
        difference[..4].copy_from_slice(&(self.stream ^ other.stream).to_be_bytes());
        difference[4..].copy_from_slice(&(self.number ^ other.number).to_be_bytes());
        difference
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
