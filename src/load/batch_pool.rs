//! Encodes a run's batches from templates.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;

use super::Plan;
use super::batch::{BatchTemplate, CRC_AT, CRC_DATA_AT, HEAD_BYTES, LENGTH_AT, ProducerId};
use super::encoding::Encoding;
use super::payloads::LineOrder;
use super::plan::PACKED_PER_STREAM;
use super::records::{KEY_BYTES, KeySpread};
use super::stamp::{Stamp, Writer};
use thalweg_base::IdMap;
use thalweg_base::crc::crc32c;
use thalweg_base::random::Random;
use thalweg_wire::batch::{BatchBuilder, BatchHeader, Codec, NewRecord, records};

/// The attribute of a batch that belongs to a transaction.
pub const TRANSACTIONAL_BIT: u8 = 0x10;

/// The batch templates of a run, and the properties that all full batches share.
pub struct BatchPool<'a> {
    /// The number of records in a full batch.
    pub records: u32,
    /// The size of a full batch on the wire.
    pub batch_bytes: u64,
    /// Its size before compression.
    pub uncompressed_bytes: u64,
    pub writer: Writer,
    /// The payloads. With them, full batches differ, and the numbers above are their means.
    pub lines: Option<LineOrder<'a>>,
    /// Empty with payloads.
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

/// The size of a batch, including its header.
#[derive(Clone, Copy, Debug, Default)]
pub struct BatchSizes {
    pub wire: u32,
    pub uncompressed: u32,
}

/// The records of a batch in the plan's codec, and their size without it.
type Encoded = (Bytes, usize);

/// One producer's encoder.
pub struct BatchEncoder<'a> {
    pool: &'a BatchPool<'a>,
    producer: Option<ProducerId>,
    /// Compressed records by stream and position; see `BatchPool::position_cycle`.
    compressed: IdMap<(u32, u64), Encoded>,
}

impl<'a> BatchPool<'a> {
    pub fn new(
        plan: &'a Plan,
        spread: Option<&'a KeySpread>,
        records_max: u32,
        writer: Writer,
    ) -> Self {
        let lines = LineOrder::of(plan);
        let templates = match lines {
            Some(_) => Vec::new(),
            None => BatchTemplate::all(plan, records_max),
        };
        let records = lines.map_or_else(|| templates[0].records(), LineOrder::mean_batch_records);
        let mut pool = Self {
            records,
            batch_bytes: 0,
            uncompressed_bytes: 0,
            writer,
            lines,
            templates,
            plan,
            spread,
        };
        let (full, plain_bytes) = pool.compress(BatchContent {
            count: records,
            ..BatchContent::default()
        });
        // The first lines may be much longer or shorter than the mean.
        let mean_bytes = lines.map_or(plain_bytes, |it| it.record_bytes() * records as usize);
        pool.batch_bytes = (HEAD_BYTES + full.len() * mean_bytes / plain_bytes) as u64;
        pool.uncompressed_bytes = (HEAD_BYTES + mean_bytes) as u64;
        pool
    }

    /// Returns the modulus of the positions in compressed batches, if they have one. A closed loop
    /// reuses 16 compressed batches per stream, so that it does not measure its own codec.
    pub fn position_cycle(&self) -> Option<u64> {
        self.plan
            .reuses_batches()
            .then_some(PACKED_PER_STREAM * u64::from(self.records))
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
        let first = self.writer.mark(batch.first);
        template.push_stamped(out, BatchContent { first, ..batch });
        if let Some(key) = self.keys(batch) {
            template.set_keys(&mut out[from..], batch.count, key);
        }
    }

    /// Returns the source of the keys of `batch`, if the plan has keys.
    fn keys(&self, batch: BatchContent<'_>) -> Option<impl FnMut() -> [u8; KEY_BYTES]> {
        let spread = self.spread?;
        let partition = batch.stream % self.plan.partitions;
        let seed = self.plan.seed ^ (u64::from(batch.stream) << 32) ^ batch.first;
        let mut random = Random::with_seed(seed);
        Some(move || spread.draw(partition, &mut random))
    }

    /// Returns the records of `batch`, each with its line after the stamp.
    fn encode_lines(&self, lines: LineOrder<'_>, batch: BatchContent<'_>) -> Encoded {
        let mut builder = BatchBuilder::new().codec(self.plan.compression);
        let mut keys = self.keys(batch);
        let mut value = Vec::new();
        for (index, position) in (batch.first..).take(batch.count as usize).enumerate() {
            let (line, crc) = lines.line(batch.stream, position);
            let stamp = Stamp {
                stream: batch.stream,
                position: self.writer.mark(position),
                due_us: batch.due_us.get(index).copied().unwrap_or(0),
            };
            value.clear();
            value.extend_from_slice(&stamp.encode(crc));
            value.extend_from_slice(line);
            let key = keys.as_mut().map(|draw| draw());
            builder.push(NewRecord {
                timestamp: 0,
                key: key.as_ref().map(<[u8; KEY_BYTES]>::as_slice),
                value: Some(&value),
                headers: &[],
            });
        }
        let plain_bytes = builder.size() - HEAD_BYTES;
        (builder.build().slice(HEAD_BYTES..), plain_bytes)
    }

    /// Returns the records of `batch` in the plan's codec.
    fn compress(&self, batch: BatchContent<'_>) -> Encoded {
        if let Some(lines) = self.lines {
            return self.encode_lines(lines, batch);
        }
        let mut plain = vec![0; HEAD_BYTES];
        self.push_records(&mut plain, batch);
        seal(&mut plain, batch, 0, None);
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
        (
            builder.build().slice(HEAD_BYTES..),
            plain.len() - HEAD_BYTES,
        )
    }
}

impl BatchEncoder<'_> {
    /// Appends `batch` as the `records` field of a Produce request, and returns the batch's size.
    pub fn push(
        &mut self,
        out: &mut Vec<u8>,
        encoding: Encoding,
        batch: BatchContent<'_>,
    ) -> BatchSizes {
        let codec = self.pool.plan.compression;
        let is_copy = codec == Codec::None && self.pool.lines.is_none();
        let compressed = (!is_copy).then(|| self.compressed(batch));
        let (records_bytes, plain_bytes) = match &compressed {
            Some((records, plain_bytes)) => (records.len(), *plain_bytes),
            None => [self.pool.template(batch).bytes_of(batch.count); 2].into(),
        };
        let size = (HEAD_BYTES + records_bytes) as u32;
        encoding.push_count(out, size);
        let from = out.len();
        out.extend_from_slice(&[0; HEAD_BYTES]);
        match &compressed {
            Some((records, _)) => out.extend_from_slice(records),
            None => self.pool.push_records(out, batch),
        }
        let transactional = self.pool.plan.transaction.map_or(0, |_| TRANSACTIONAL_BIT);
        let attributes = codec.bits() | i16::from(transactional);
        seal(&mut out[from..], batch, attributes, self.producer);
        BatchSizes {
            wire: size,
            uncompressed: (HEAD_BYTES + plain_bytes) as u32,
        }
    }

    fn compressed(&mut self, mut batch: BatchContent<'_>) -> Encoded {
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
fn seal(bytes: &mut [u8], batch: BatchContent<'_>, attributes: i16, producer: Option<ProducerId>) {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    let timestamp = since_1970.map_or(0, |it| it.as_millis() as i64);
    let header = BatchHeader {
        base_offset: 0,
        batch_length: (bytes.len() - LENGTH_AT - 4) as i32,
        leader_epoch: -1,
        magic: 2,
        crc: 0,
        attributes,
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
