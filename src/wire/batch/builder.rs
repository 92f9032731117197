//! Writing record batches: for clients, the load engine and tests.

use bytes::{BufMut, Bytes, BytesMut};

use super::compress::{Compression, compress};
use super::header::{BATCH_HEADER_BYTES, BatchHeader, Codec, LENGTH_END, batch_crc};

/// A record to be written.
#[derive(Clone, Copy, Debug, Default)]
pub struct NewRecord<'a> {
    /// Milliseconds since 1970.
    pub timestamp: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: &'a [(&'a str, Option<&'a [u8]>)],
}

/// Gathers records and writes them as one batch of magic 2.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    header: BatchHeader,
    codec: Codec,
    /// The encoded records, before compression.
    records: Vec<u8>,
    scratch: Vec<u8>,
}

impl Default for BatchBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl BatchBuilder {
    pub fn new() -> BatchBuilder {
        let header = BatchHeader {
            base_offset: 0,
            batch_length: 0,
            leader_epoch: -1,
            magic: 2,
            crc: 0,
            attributes: 0,
            last_offset_delta: -1,
            base_timestamp: -1,
            max_timestamp: -1,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            count: 0,
        };
        BatchBuilder {
            header,
            codec: Codec::None,
            records: Vec::new(),
            scratch: Vec::new(),
        }
    }

    pub fn codec(mut self, codec: Codec) -> Self {
        self.codec = codec;
        self
    }

    /// Sets the producer id, epoch and base sequence of an idempotent producer.
    pub fn producer(mut self, id: i64, epoch: i16, base_sequence: i32) -> Self {
        self.header.producer_id = id;
        self.header.producer_epoch = epoch;
        self.header.base_sequence = base_sequence;
        self
    }

    pub fn transactional(mut self) -> Self {
        self.header.attributes |= 0x10;
        self
    }

    /// Marks the batch as a control batch, which only brokers may write.
    pub fn control(mut self) -> Self {
        self.header.attributes |= 0x20;
        self
    }

    /// Sets the base offset, as in a stored batch. Producers leave it 0.
    pub fn base_offset(mut self, offset: i64) -> Self {
        self.header.base_offset = offset;
        self
    }

    /// Adds a record with this value, no key and no headers.
    pub fn value(self, timestamp: i64, value: &[u8]) -> Self {
        self.record(NewRecord {
            timestamp,
            value: Some(value),
            ..NewRecord::default()
        })
    }

    pub fn record(mut self, record: NewRecord<'_>) -> Self {
        self.push(record);
        self
    }

    /// Appends a record in place.
    pub fn push(&mut self, record: NewRecord<'_>) {
        let header = &mut self.header;
        if header.count == 0 {
            header.base_timestamp = record.timestamp;
        }
        header.max_timestamp = header.max_timestamp.max(record.timestamp);
        header.last_offset_delta = header.count;
        header.count = header.count.saturating_add(1);

        // The record's length precedes it as a varint, so the rest is encoded first.
        let body = &mut self.scratch;
        body.clear();
        body.put_u8(0);
        put_varlong(body, record.timestamp.wrapping_sub(header.base_timestamp));
        put_varlong(body, i64::from(header.last_offset_delta));
        put_nullable(body, record.key);
        put_nullable(body, record.value);
        put_varlong(body, record.headers.len() as i64);
        for (key, value) in record.headers {
            put_nullable(body, Some(key.as_bytes()));
            put_nullable(body, *value);
        }
        put_varlong(&mut self.records, body.len() as i64);
        self.records.put_slice(body);
    }

    pub fn count(&self) -> i32 {
        self.header.count
    }

    /// Returns the uncompressed size of the batch.
    pub fn size(&self) -> usize {
        self.records.len().saturating_add(BATCH_HEADER_BYTES)
    }

    pub fn build(self) -> Bytes {
        let packed = pack(self.header, self.codec.into(), &self.records);
        packed.unwrap_or_else(|| seal(self.header, &[])).1
    }
}

/// Compresses the records and builds the batch with `seal`. Returns `None` if allocation fails.
pub(super) fn pack(
    mut header: BatchHeader,
    to: Compression,
    records: &[u8],
) -> Option<(BatchHeader, Bytes)> {
    header.attributes |= to.codec.bits();
    match to.codec {
        Codec::None => Some(seal(header, records)),
        _ => Some(seal(header, &compress(to, records)?)),
    }
}

/// Builds a batch from a header and encoded records, filling in the length and CRC.
pub(super) fn seal(mut header: BatchHeader, records: &[u8]) -> (BatchHeader, Bytes) {
    let size = records.len().saturating_add(BATCH_HEADER_BYTES);
    header.batch_length = i32::try_from(size.saturating_sub(LENGTH_END)).unwrap_or(-1);

    let mut batch = BytesMut::with_capacity(size);
    batch.put_slice(&header.encode());
    batch.put_slice(records);
    header.crc = batch_crc(&batch);
    if let Some(field) = batch.get_mut(17..21) {
        field.copy_from_slice(&header.crc.to_be_bytes());
    }
    (header, batch.freeze())
}

/// Writes a zigzag varint, in which small numbers of either sign are short.
pub(super) fn put_varlong(out: &mut Vec<u8>, value: i64) {
    let mut rest = (value.wrapping_shl(1) ^ (value >> 63)) as u64;
    while rest >= 0x80 {
        out.put_u8((rest & 0x7f) as u8 | 0x80);
        rest >>= 7;
    }
    out.put_u8(rest as u8);
}

fn put_nullable(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        Some(bytes) => {
            put_varlong(out, bytes.len() as i64);
            out.put_slice(bytes);
        }
        None => put_varlong(out, -1),
    }
}
