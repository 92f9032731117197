//! Streaming record validation. It needs only the codec's window in memory, regardless of record
//! size, and can pause at any point.

use std::io::BufRead;

use super::check::{BatchError, CheckedBatch};
use super::decompress::{self, Stream};
use super::header::Codec;
use super::walk::{Flaw, NULL, Tally, decode_length, unzigzag};
use crate::cursor::Cursor;

/// The longest varint.
const NUMBER_BYTES_MAX: usize = 10;
/// The cost of reading a single byte.
const SINGLE_BYTE_COST: usize = 8;

/// The records of a batch that remain to be validated.
///
/// Records that are complete in the decoder's buffer take the fast path; others are read field by
/// field.
pub(super) struct RecordStream {
    stream: Stream,
    /// The remaining allowance of decompressed bytes.
    bytes_left: usize,
    /// The cost of the bytes that were read one by one.
    single_cost: usize,
    next: Next,
    /// The zero-based index of the current record.
    record: u32,
    time: i64,
    has_key: bool,
    /// The unread bytes of the current record.
    left: usize,
    /// The bytes of the current key or value that remain to be skipped.
    to_skip: usize,
}

/// The next field to parse.
#[derive(Clone, Copy)]
enum Next {
    Record,
    Value,
    HeaderCount,
    /// A header key, with the number of remaining headers including this one.
    HeaderKey(u64),
    HeaderValue(u64),
}

impl RecordStream {
    /// Opens the batch at byte `start`, allowing up to `bytes_max` decompressed bytes.
    pub fn open(batch: &CheckedBatch, start: usize, bytes_max: usize) -> Result<Self, BatchError> {
        let body = batch.bytes.slice(start..);
        // Kafka refuses these too.
        if batch.codec == Codec::Lz4 && decompress::has_linked_blocks(&body) {
            return Err(BatchError::Decompression);
        }
        Ok(Self {
            stream: decompress::open(batch.codec, body, bytes_max)?,
            bytes_left: bytes_max,
            single_cost: 0,
            next: Next::Record,
            record: 0,
            time: 0,
            has_key: false,
            left: 0,
            to_skip: 0,
        })
    }

    /// Raises the allowance of decompressed bytes, before the first is read.
    pub fn allow(&mut self, bytes_max: usize) {
        self.bytes_left = self.bytes_left.max(bytes_max);
    }

    /// Returns the cost of the bytes decoded, excluding that per record and header in `Tally`.
    pub fn cost(&self) -> usize {
        self.single_cost.saturating_add(self.stream.decoded())
    }

    /// Validates records until `cost` is reached; see `Walk::walk_until`.
    pub fn walk_until(&mut self, tally: &mut Tally, cost: usize) -> Result<bool, Flaw> {
        loop {
            if self.cost().saturating_add(tally.cost()) >= cost {
                return Ok(false);
            }
            if self.to_skip > 0 {
                self.skip()?;
                continue;
            }
            self.next = match self.next {
                Next::Record if tally.count == tally.claimed => {
                    return tally.has_ended(self.buffer()?.is_empty());
                }
                Next::Record => self.records(tally)?,
                Next::Value => {
                    self.field()?;
                    Next::HeaderCount
                }
                Next::HeaderCount => match self.number(false)? {
                    count if count & 1 == 0 => self.header(count >> 1, tally)?,
                    _ => return Err(self.malformed()),
                },
                Next::HeaderKey(left) => {
                    if self.field()? {
                        Next::HeaderValue(left)
                    } else {
                        return Err(self.malformed());
                    }
                }
                Next::HeaderValue(left) => {
                    self.field()?;
                    self.header(left.saturating_sub(1), tally)?
                }
            };
        }
    }

    /// Validates the complete records in the buffer or, if there are none, starts parsing the next
    /// one.
    fn records(&mut self, tally: &mut Tally) -> Result<Next, Flaw> {
        self.record = tally.count;
        let whole = tally.walk(self.buffer()?, tally.claimed);
        if whole > 0 {
            self.consume(whole)?;
            return Ok(Next::Record);
        }
        self.left = NUMBER_BYTES_MAX;
        let length = self.number(false)?;
        self.left = decode_length(length);
        if length & 1 != 0 {
            return Err(self.malformed());
        }
        if self.left > self.bytes_left {
            return Err(Flaw::TooLarge);
        }
        self.byte()?; // unused attributes
        self.time = unzigzag(self.number(true)?);
        if self.number(false)? != u64::from(self.record) << 1 {
            return Err(self.malformed());
        }
        self.has_key = self.field()?;
        Ok(Next::Value)
    }

    /// Advances to the next of `left` headers, or finishes the record.
    fn header(&mut self, left: u64, tally: &mut Tally) -> Result<Next, Flaw> {
        if left > 0 {
            return Ok(Next::HeaderKey(left));
        }
        // Only the last value may remain to be skipped.
        if self.left != self.to_skip {
            return Err(self.malformed());
        }
        // The walk may go on after a record that violates a constraint.
        self.next = Next::Record;
        tally.take(self.time, self.has_key)?;
        Ok(Next::Record)
    }

    /// Reads a key or value length and schedules its bytes for skipping. Returns false for null.
    fn field(&mut self) -> Result<bool, Flaw> {
        let length = self.number(false)?;
        if length == NULL {
            return Ok(false);
        }
        self.to_skip = decode_length(length);
        if length & 1 == 0 && self.to_skip <= self.left {
            Ok(true)
        } else {
            Err(self.malformed())
        }
    }

    fn skip(&mut self) -> Result<(), Flaw> {
        let skipped = self.buffer()?.len().min(self.to_skip);
        if skipped == 0 {
            return Err(self.malformed());
        }
        self.to_skip = self.to_skip.saturating_sub(skipped);
        self.left = self.left.saturating_sub(skipped);
        self.consume(skipped)
    }

    /// Reads a 32-bit or 64-bit varint without zigzag decoding.
    fn number(&mut self, is_long: bool) -> Result<u64, Flaw> {
        let mut bytes = [0; NUMBER_BYTES_MAX];
        for byte in &mut bytes {
            *byte = self.byte()?;
            if *byte < 0x80 {
                break;
            }
        }
        let mut bytes = Cursor::new(&bytes);
        let number = if is_long {
            bytes.uvarlong()
        } else {
            bytes.uvarint().map(u64::from)
        };
        number.map_err(|_| self.malformed())
    }

    fn byte(&mut self) -> Result<u8, Flaw> {
        let malformed = self.malformed();
        self.left = self.left.checked_sub(1).ok_or(malformed)?;
        let byte = *self.buffer()?.first().ok_or(malformed)?;
        self.single_cost = self.single_cost.saturating_add(SINGLE_BYTE_COST);
        self.consume(1)?;
        Ok(byte)
    }

    /// Returns the next decompressed bytes, or an empty slice at the end.
    fn buffer(&mut self) -> Result<&[u8], Flaw> {
        self.stream.fill_buf().map_err(decompress::flaw_of)
    }

    fn consume(&mut self, bytes: usize) -> Result<(), Flaw> {
        self.stream.consume(bytes);
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(Flaw::TooLarge)?;
        Ok(())
    }

    fn malformed(&self) -> Flaw {
        Flaw::Malformed {
            record: self.record,
        }
    }
}
