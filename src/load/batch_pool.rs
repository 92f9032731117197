//! Encodes a run's batches from templates.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;

use super::Plan;
use super::batch::{BatchTemplate, CRC_AT, CRC_DATA_AT, HEAD_BYTES, LENGTH_AT, ProducerId};
use super::encoding::Encoding;
use super::plan::PACKED_PER_STREAM;
use super::records::KeySpread;
use thalweg_base::IdMap;
use thalweg_base::crc::crc32c;
use thalweg_base::random::Random;
use thalweg_wire::batch::{BatchBuilder, BatchHeader, Codec, NewRecord, records};

/// The batch templates of a run, and the properties that all full batches share.
pub struct BatchPool<'a> {
    /// The number of records in a full batch.
    pub records: u32,
    /// The size of a full batch on the wire.
    pub batch_bytes: u64,
    templates: Vec<BatchTemplate>,
    plan: &'a Plan,
    spread: Option<&'a KeySpread>,
}

/// The records of a batch. Encoding them again gives the same bytes, as a retry needs.
#[derive(Clone, Copy, Debug, Default)]
pub struct BatchContent<'a> {
    pub stream: u32,
    /// The position of the first record in the stream.
    pub first: u64,
    pub count: u32,
    /// The due time of each record. Empty in a closed loop.
    pub due_us: &'a [u32],
}

/// One producer's encoder.
pub struct BatchEncoder<'a> {
    pool: &'a BatchPool<'a>,
    producer: Option<ProducerId>,
    /// Compressed records by stream and position; see `BatchPool::position_cycle`.
    compressed: IdMap<(u32, u64), Bytes>,
}

impl<'a> BatchPool<'a> {
    pub fn new(plan: &'a Plan, spread: Option<&'a KeySpread>, records_max: u32) -> Self {
        let templates = BatchTemplate::all(plan, records_max);
        let records = templates[0].records();
        let mut pool = Self {
            records,
            batch_bytes: 0,
            templates,
            plan,
            spread,
        };
        let full = pool.compress(BatchContent {
            count: records,
            ..BatchContent::default()
        });
        pool.batch_bytes = (HEAD_BYTES + full.len()) as u64;
        pool
    }

    /// Returns the modulus of the positions in compressed batches, if they have one. A closed loop
    /// reuses 16 compressed batches per stream, so that it does not measure its own codec.
    pub fn position_cycle(&self) -> Option<u64> {
        let is_closed = self.plan.rate.is_none();
        is_closed.then_some(PACKED_PER_STREAM * u64::from(self.records))
    }

    pub fn encoder(&'a self, producer: Option<ProducerId>) -> BatchEncoder<'a> {
        BatchEncoder {
            pool: self,
            producer,
            compressed: IdMap::default(),
        }
    }

    fn template(&self, batch: BatchContent<'_>) -> &BatchTemplate {
        let turn = batch.first + u64::from(batch.stream);
        &self.templates[(turn % self.templates.len() as u64) as usize]
    }

    /// Appends the uncompressed records of `batch`.
    fn push_records(&self, out: &mut Vec<u8>, batch: BatchContent<'_>) {
        let template = self.template(batch);
        let from = out.len();
        template.push_stamped(out, batch);
        if let Some(spread) = self.spread {
            let partition = batch.stream % self.plan.partitions;
            let seed = self.plan.seed ^ (u64::from(batch.stream) << 32) ^ batch.first;
            let mut random = Random::with_seed(seed);
            let key = || spread.draw(partition, &mut random);
            template.set_keys(&mut out[from..], batch.count, key);
        }
    }

    /// Returns the records of `batch` in the plan's codec.
    fn compress(&self, batch: BatchContent<'_>) -> Bytes {
        let mut plain = vec![0; HEAD_BYTES];
        self.push_records(&mut plain, batch);
        seal(&mut plain, batch, Codec::None, None);
        let plain = Bytes::from(plain);
        let mut builder = BatchBuilder::new().codec(self.plan.compression);
        for record in records(&plain, plain.len()).expect("a template is a valid batch") {
            let record = record.expect("a template has valid records");
            builder.push(NewRecord {
                timestamp: record.timestamp,
                key: record.key.as_deref(),
                value: record.value.as_deref(),
                headers: &[],
            });
        }
        builder.build().slice(HEAD_BYTES..)
    }
}

impl BatchEncoder<'_> {
    /// Appends `batch` as the `records` field of a Produce request, and returns the batch's size.
    pub fn push(&mut self, out: &mut Vec<u8>, encoding: Encoding, batch: BatchContent<'_>) -> u32 {
        let codec = self.pool.plan.compression;
        let compressed = (codec != Codec::None).then(|| self.compressed(batch));
        let records_bytes = match &compressed {
            Some(records) => records.len(),
            None => self.pool.template(batch).bytes_of(batch.count),
        };
        let size = (HEAD_BYTES + records_bytes) as u32;
        encoding.push_count(out, size);
        let from = out.len();
        out.extend_from_slice(&[0; HEAD_BYTES]);
        match &compressed {
            Some(records) => out.extend_from_slice(records),
            None => self.pool.push_records(out, batch),
        }
        seal(&mut out[from..], batch, codec, self.producer);
        size
    }

    fn compressed(&mut self, mut batch: BatchContent<'_>) -> Bytes {
        let Some(cycle) = self.pool.position_cycle() else {
            return self.pool.compress(batch);
        };
        assert_eq!(batch.count, self.pool.records, "a closed loop's batch");
        batch.first %= cycle;
        let known = self.compressed.entry((batch.stream, batch.first));
        known.or_insert_with(|| self.pool.compress(batch)).clone()
    }
}

/// Writes the header, with its CRC, to the start of the batch in `bytes`.
fn seal(bytes: &mut [u8], batch: BatchContent<'_>, codec: Codec, producer: Option<ProducerId>) {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    let timestamp = since_1970.map_or(0, |it| it.as_millis() as i64);
    let header = BatchHeader {
        base_offset: 0,
        batch_length: (bytes.len() - LENGTH_AT - 4) as i32,
        leader_epoch: -1,
        magic: 2,
        crc: 0,
        attributes: codec.bits(),
        last_offset_delta: batch.count as i32 - 1,
        base_timestamp: timestamp,
        max_timestamp: timestamp,
        producer_id: producer.map_or(-1, |it| it.id),
        producer_epoch: producer.map_or(-1, |it| it.epoch),
        // Sequences count records, and wrap to 0 after 2^31 - 1.
        base_sequence: producer.map_or(-1, |_| (batch.first % (1 << 31)) as i32),
        count: batch.count as i32,
    };
    bytes[..HEAD_BYTES].copy_from_slice(&header.encode());
    let crc = crc32c(&bytes[CRC_DATA_AT..]);
    bytes[CRC_AT..CRC_DATA_AT].copy_from_slice(&crc.to_be_bytes());
}
