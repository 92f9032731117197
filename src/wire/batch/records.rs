//! Iteration over the records of a batch, in bounded memory.
//!
//! Used for timestamp searches, compacted topics and the console consumer, but not by Produce or
//! Fetch. `marks` yields only the offset, timestamp and key presence, in memory independent of
//! record size.

use std::io::Read;

use bytes::Bytes;

use super::check::BatchError;
use super::decompress::{self, Stream};
use super::header::{BATCH_HEADER_BYTES, BatchHeader, Codec, TimestampType};
use crate::cursor::Cursor;

/// A decoded record. Its fields are slices of the batch, or of a copy if the batch is compressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub offset: i64,
    /// The timestamp in Unix milliseconds, or -1. Under `LogAppendTime` it is the batch's
    /// timestamp.
    pub timestamp: i64,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    /// The record headers, in order. Keys are not validated as UTF-8.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

/// A record summary for searches: offset, timestamp and key presence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    pub offset: i64,
    /// The timestamp, as in `Record::timestamp`.
    pub timestamp: i64,
    pub has_key: bool,
}

/// The maximum combined size of a record's attributes, timestamp delta, offset delta and key
/// length.
const MARK_BYTES: usize = 1 + 10 + 5 + 5;

/// The records of one batch, in order. Ends after the first error.
pub struct Records {
    pub(super) header: BatchHeader,
    pub(super) source: Source,
    left: i32,
    /// Bytes of records that may still be read.
    budget: usize,
    limit: usize,
}

pub(super) enum Source {
    Plain(Bytes),
    Compressed(Stream),
}

/// Iterates over the records of one whole batch (`header.size()` bytes, more are ignored).
///
/// At most `bytes_max` bytes of records are read in all, decompressed, and memory holds one
/// record and the codec's window at a time. The CRC is not checked.
pub fn records(batch: &Bytes, bytes_max: usize) -> Result<Records, BatchError> {
    let header = BatchHeader::parse(batch)?;
    if header.magic != 2 {
        return Err(BatchError::UnknownMagic {
            found: header.magic,
        });
    }
    let size = header.size_within(batch.len())?;
    let body = batch.slice(BATCH_HEADER_BYTES..size);
    let codec = header.valid_codec()?;
    let source = match codec {
        Codec::None => Source::Plain(body),
        Codec::Gzip | Codec::Snappy | Codec::Lz4 | Codec::Zstd => {
            Source::Compressed(decompress::open(codec, body, bytes_max)?)
        }
    };
    Ok(Records {
        header,
        source,
        left: header.count,
        budget: bytes_max,
        limit: bytes_max,
    })
}

impl Iterator for Records {
    type Item = Result<Record, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_by(Self::read_one)
    }
}

/// An iterator over the record summaries of a batch. Ends after the first error.
pub struct Marks {
    records: Records,
    /// The bytes of the last record that remain to be skipped.
    rest: usize,
}

/// Like `records`, but yields summaries and needs only the codec's window in memory.
pub fn marks(batch: &Bytes, bytes_max: usize) -> Result<Marks, BatchError> {
    let records = records(batch, bytes_max)?;
    Ok(Marks { records, rest: 0 })
}

impl Marks {
    /// Returns the number of decompressed bytes consumed so far.
    pub fn walked(&self) -> usize {
        self.records.walked().saturating_sub(self.rest)
    }

    /// Skips the rest of the last record, up to `until` bytes in total. Returns false if that limit
    /// was reached; `next` would then skip the rest regardless of its size.
    pub fn walk_until(&mut self, until: usize) -> Result<bool, BatchError> {
        let passed = self.rest.min(until.saturating_sub(self.walked()));
        self.records.source.skip(passed)?;
        self.rest = self.rest.saturating_sub(passed);
        Ok(self.walked() < until)
    }
}

impl Iterator for Marks {
    type Item = Result<Mark, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let rest = std::mem::take(&mut self.rest);
        if let Err(error) = self.records.source.skip(rest) {
            self.records.left = 0;
            return Some(Err(error));
        }
        let marked = self.records.next_by(Records::mark_one)?;
        Some(marked.map(|(mark, rest)| {
            self.rest = rest;
            mark
        }))
    }
}

impl Records {
    /// Returns the decompressed bytes of the records that were begun so far.
    pub fn walked(&self) -> usize {
        self.limit.saturating_sub(self.budget)
    }

    fn next_by<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, BatchError>,
    ) -> Option<Result<T, BatchError>> {
        if self.left <= 0 {
            return None;
        }
        self.left = self.left.saturating_sub(1);
        let record = read(self);
        if record.is_err() {
            self.left = 0;
        }
        Some(record)
    }

    fn spend(&mut self, bytes: usize) -> Result<(), BatchError> {
        let too_large = BatchError::TooLarge { limit: self.limit };
        self.budget = self.budget.checked_sub(bytes).ok_or(too_large)?;
        Ok(())
    }

    /// Reads the next record's length and charges it to the budget.
    pub(super) fn begin_one(&mut self) -> Result<usize, BatchError> {
        let length = self.source.length()?;
        let length = usize::try_from(length).map_err(|_| BatchError::RecordMalformed)?;
        self.spend(length)?;
        Ok(length)
    }

    fn read_one(&mut self) -> Result<Record, BatchError> {
        let length = self.begin_one()?;
        let bytes = self.source.take(length)?;
        let (record, headers) = parse(&self.header, &bytes).ok_or(BatchError::RecordMalformed)?;
        // A header can be two bytes on the wire but many times that in memory.
        self.spend(headers.count.saturating_mul(HEADER_MEMORY))?;
        let headers = headers.read(&bytes).ok_or(BatchError::RecordMalformed)?;
        Ok(Record { headers, ..record })
    }

    /// Reads the next record's summary, and returns it with the record's unread byte count.
    fn mark_one(&mut self) -> Result<(Mark, usize), BatchError> {
        let length = self.begin_one()?;
        let mut head = [0; MARK_BYTES];
        let head = head
            .get_mut(..length.min(MARK_BYTES))
            .ok_or(BatchError::RecordMalformed)?;
        self.source.read_into(head)?;
        let mark = mark(&self.header, head, length).ok_or(BatchError::RecordMalformed)?;
        Ok((mark, length.saturating_sub(head.len())))
    }
}

impl Source {
    fn length(&mut self) -> Result<i32, BatchError> {
        match self {
            Source::Plain(rest) => {
                let mut at = Cursor::new(rest);
                let length = at.varint().map_err(|_| BatchError::RecordMalformed)?;
                let read = rest.len().saturating_sub(at.remaining());
                bytes::Buf::advance(rest, read);
                Ok(length)
            }
            Source::Compressed(stream) => {
                let mut prefix = [0; 5];
                for byte in &mut prefix {
                    stream
                        .read_exact(std::slice::from_mut(byte))
                        .map_err(|_| BatchError::Decompression)?;
                    if *byte < 0x80 {
                        break;
                    }
                }
                Cursor::new(&prefix)
                    .varint()
                    .map_err(|_| BatchError::RecordMalformed)
            }
        }
    }

    fn read_into(&mut self, out: &mut [u8]) -> Result<(), BatchError> {
        match self {
            Source::Plain(rest) => {
                bytes::Buf::try_copy_to_slice(rest, out).map_err(|_| BatchError::RecordMalformed)
            }
            Source::Compressed(stream) => stream
                .read_exact(out)
                .map_err(|_| BatchError::Decompression),
        }
    }

    fn skip(&mut self, length: usize) -> Result<(), BatchError> {
        match self {
            // A small record is fully consumed by its summary.
            _ if length == 0 => Ok(()),
            Source::Plain(rest) if length <= rest.len() => {
                bytes::Buf::advance(rest, length);
                Ok(())
            }
            Source::Plain(_) => Err(BatchError::RecordMalformed),
            Source::Compressed(stream) => {
                let mut passed = stream.by_ref().take(length as u64);
                match std::io::copy(&mut passed, &mut std::io::sink()) {
                    Ok(count) if count == length as u64 => Ok(()),
                    Ok(_) | Err(_) => Err(BatchError::Decompression),
                }
            }
        }
    }

    fn take(&mut self, length: usize) -> Result<Bytes, BatchError> {
        match self {
            Source::Plain(rest) if length <= rest.len() => Ok(rest.split_to(length)),
            Source::Plain(_) => Err(BatchError::RecordMalformed),
            Source::Compressed(stream) => {
                // The buffer grows with the actual data, not with the claimed length.
                let mut bytes = Vec::with_capacity(length.min(64 << 10));
                let read = stream.by_ref().take(length as u64).read_to_end(&mut bytes);
                if read.ok() != Some(length) {
                    return Err(BatchError::Decompression);
                }
                Ok(bytes.into())
            }
        }
    }
}

/// The in-memory size of one decoded header.
const HEADER_MEMORY: usize = size_of::<(Bytes, Option<Bytes>)>();

/// The headers of a record, not read yet.
struct Headers<'a> {
    count: usize,
    at: Cursor<'a>,
}

impl Headers<'_> {
    /// Decodes the headers as slices of the record `whole`.
    fn read(mut self, whole: &Bytes) -> Option<Vec<(Bytes, Option<Bytes>)>> {
        let at = &mut self.at;
        let mut headers = Vec::with_capacity(self.count);
        for _ in 0..self.count {
            headers.push((nullable(at, whole)??, nullable(at, whole)?));
        }
        (at.remaining() == 0).then_some(headers)
    }
}

/// Decodes a record, leaving its headers unread.
fn parse<'a>(header: &BatchHeader, bytes: &'a Bytes) -> Option<(Record, Headers<'a>)> {
    let mut at = Cursor::new(bytes);
    let (offset, timestamp) = offset_and_timestamp(header, &mut at)?;
    let key = nullable(&mut at, bytes)?;
    let value = nullable(&mut at, bytes)?;
    let count = usize::try_from(at.varint().ok()?).ok()?;
    // A header takes two bytes at least.
    if count > at.remaining() / 2 {
        return None;
    }
    let record = Record {
        offset,
        timestamp,
        key,
        value,
        headers: Vec::new(),
    };
    Some((record, Headers { count, at }))
}

/// Decodes the summary of a record of `length` bytes from its first bytes, `head`.
fn mark(header: &BatchHeader, head: &[u8], length: usize) -> Option<Mark> {
    let mut at = Cursor::new(head);
    let (offset, timestamp) = offset_and_timestamp(header, &mut at)?;
    let key = at.varint().ok()?;
    let before = head.len().checked_sub(at.remaining())?;
    // A null key has length -1.
    let key_bytes = usize::try_from(key.max(0)).ok()?;
    let fits = key >= -1 && key_bytes <= length.checked_sub(before)?;
    fits.then_some(Mark {
        offset,
        timestamp,
        has_key: key >= 0,
    })
}

/// Skips a record's attributes, and reads its offset and timestamp.
fn offset_and_timestamp(header: &BatchHeader, at: &mut Cursor<'_>) -> Option<(i64, i64)> {
    at.u8().ok()?;
    let timestamp_delta = at.varlong().ok()?;
    let offset_delta = at.varint().ok()?;
    let offset = header.base_offset.checked_add(i64::from(offset_delta))?;
    let timestamp = match header.timestamp_type() {
        TimestampType::CreateTime => header.base_timestamp.checked_add(timestamp_delta)?,
        TimestampType::LogAppendTime => header.max_timestamp,
    };
    Some((offset, timestamp))
}

/// Reads varint-prefixed bytes. The outer `None` is an error, the inner one a null.
fn nullable(at: &mut Cursor<'_>, whole: &Bytes) -> Option<Option<Bytes>> {
    let length = at.varint().ok()?;
    if length == -1 {
        return Some(None);
    }
    let bytes = at.take(usize::try_from(length).ok()?).ok()?;
    Some(Some(whole.slice_ref(bytes)))
}
