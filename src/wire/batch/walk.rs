//! Record validation for produced batches: checks the encoding and the topic's constraints, and
//! finds the max timestamp.
//!
//! A record consists of its length, attributes, timestamp delta, offset delta, key, value, header
//! count, and each header's key and value. Lengths and deltas are zigzag varints; a length of -1 is
//! null.

use super::check::{BatchError, CheckedBatch};
use super::header::{BATCH_HEADER_BYTES, BatchHeader, Codec};
use super::record_stream::RecordStream;
use super::uniform::Pattern;
use crate::cursor::Cursor;

/// The zigzag encoding of the null length, -1.
pub(super) const NULL: u64 = 1;
/// The maximum number of headers per fast-path call. A header can be as small as two bytes.
const QUICK_HEADERS_MAX: u64 = 1 << 16;

/// The cost of a record or header, relative to one decompressed byte. The 130,000 records that fit
/// in a MiB thus take two steps of half a millisecond.
const RECORD_COST: usize = 14;

/// The topic's constraints on every record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wanted {
    pub key: bool,
    /// The inclusive range of valid timestamps. A timestamp of -1 (none) is always accepted.
    pub times: [i64; 2],
}

impl Wanted {
    pub const ANYTHING: Self = Self {
        key: false,
        times: [i64::MIN, i64::MAX],
    };
}

/// The reason a batch's records are rejected. Record indexes are zero-based.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// The record is missing, surplus or malformed.
    Malformed {
        record: u32,
    },
    NoKey {
        record: u32,
    },
    /// The record's timestamp is outside `Wanted::times`.
    Time {
        record: u32,
        time: i64,
    },
    /// The records cannot be decompressed.
    Decompression,
    /// Recompression failed to allocate memory.
    Compression,
    /// The decompressed records exceed the caller's limit.
    TooLarge,
}

/// What a validation has found out about well-formed records. It fits into the padding of a
/// `CheckedBatch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validated {
    /// Whether every record is known to have a key.
    pub has_keys: bool,
    /// The largest timestamp, as a little-endian delta from the batch's base timestamp.
    latest: [u8; 4],
}

impl Validated {
    /// Returns the max timestamp of the records, or -1 if none has one.
    pub fn latest(self, header: &BatchHeader) -> i64 {
        let delta = i32::from_le_bytes(self.latest);
        header.base_timestamp.saturating_add(delta.into()).max(-1)
    }
}

/// A resumable validation of a batch's records. A few compressed kilobytes can hold millions of
/// them.
pub struct Walk {
    tally: Tally,
    source: Source,
}

enum Source {
    /// An uncompressed batch, with the position reached.
    Whole(usize),
    /// A compressed batch, or one that the fast path cannot handle.
    Stream(Box<RecordStream>),
}

impl Walk {
    /// Starts validating a batch. `bytes_max` limits the decompressed size of its records.
    pub fn new(batch: &CheckedBatch, wanted: Wanted, bytes_max: usize) -> Result<Self, BatchError> {
        let source = match batch.codec {
            Codec::None => Source::Whole(BATCH_HEADER_BYTES),
            Codec::Gzip | Codec::Snappy | Codec::Lz4 | Codec::Zstd => {
                let stream = RecordStream::open(batch, BATCH_HEADER_BYTES, bytes_max)?;
                Source::Stream(Box::new(stream))
            }
        };
        let tally = Tally::new(&batch.header, wanted);
        Ok(Self { tally, source })
    }

    /// Raises the limit on the decompressed size to `bytes_max`. That on memory stays.
    pub fn allow(&mut self, bytes_max: usize) {
        if let Source::Stream(stream) = &mut self.source {
            stream.allow(bytes_max);
        }
    }

    /// Continues validating the same batch until `cost` is reached. Returns true once all records
    /// are validated. After `Flaw::NoKey` or `Flaw::Time`, the next call continues behind the
    /// record.
    pub fn walk_until(&mut self, batch: &CheckedBatch, cost: usize) -> Result<bool, Flaw> {
        let at = match &mut self.source {
            Source::Whole(at) => at,
            Source::Stream(stream) => return stream.walk_until(&mut self.tally, cost),
        };
        let more = cost.saturating_sub(self.tally.cost());
        let more = more.div_ceil(RECORD_COST);
        let more = u32::try_from(more).unwrap_or(u32::MAX);
        let until = self
            .tally
            .count
            .saturating_add(more)
            .min(self.tally.claimed);
        let rest = batch.bytes.get(*at..).unwrap_or_default();
        let walked = self.tally.walk(rest, until);
        *at = at.saturating_add(walked);
        if self.tally.count == until {
            return self.tally.has_ended(walked == rest.len());
        }
        let stream = RecordStream::open(batch, *at, usize::MAX);
        self.source = Source::Stream(Box::new(stream.map_err(|_| Flaw::Decompression)?));
        self.walk_until(batch, cost)
    }

    /// Returns the cost so far, in units of the time to decompress one byte.
    pub fn cost(&self) -> usize {
        let decompressed = match &self.source {
            Source::Whole(_) => 0,
            Source::Stream(stream) => stream.cost(),
        };
        self.tally.cost().saturating_add(decompressed)
    }

    /// Returns the max timestamp of the validated records, or -1 if none has one.
    pub fn latest(&self) -> i64 {
        self.tally.time(self.tally.latest).max(-1)
    }

    /// Returns the result of a validation that has ended without a flaw. Returns `None` if the
    /// timestamps are more than 24 days apart.
    pub fn validated(&self) -> Option<Validated> {
        Some(Validated {
            has_keys: self.tally.wants_key,
            latest: i32::try_from(self.tally.latest).ok()?.to_le_bytes(),
        })
    }
}

impl std::fmt::Debug for Walk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "record {} of {}", self.tally.count, self.tally.claimed)
    }
}

/// The running totals and constraints of a validation. Timestamps are deltas, as in the records.
pub(super) struct Tally {
    pub count: u32,
    /// The record count in the batch header.
    pub claimed: u32,
    headers: u64,
    latest: i64,
    wants_key: bool,
    times_wanted: [i64; 2],
    base_time: i64,
    /// Whether a record may violate a constraint, so that the rest must be checked one by one.
    needs_slow_path: bool,
}

/// The state of the fast loop, small enough to stay in registers.
struct Scan {
    /// Where the last record ended.
    end: usize,
    count: u32,
    earliest: i64,
    latest: i64,
    /// `NULL` if any key was null.
    nulls: u64,
}

impl Scan {
    /// Skips the records that match the pattern of the last one, which starts at `begin`. Passed by
    /// value and not inlined, so that the hot loop keeps its registers.
    #[inline(never)]
    fn skip_uniform(mut self, bytes: &[u8], begin: usize, until: u32) -> Self {
        let last = bytes.get(begin..self.end);
        let Some(pattern) = last.and_then(Pattern::of) else {
            return self;
        };
        let rest = bytes.get(self.end..).unwrap_or_default();
        let mut times = [self.earliest, self.latest];
        let count = pattern.count_matches(rest, until.wrapping_sub(self.count), &mut times);
        [self.earliest, self.latest] = times;
        self.count = self.count.wrapping_add(count);
        self.end = self.end.wrapping_add(pattern.bytes(count));
        self
    }
}

impl Tally {
    fn new(header: &BatchHeader, wanted: Wanted) -> Self {
        let base_time = header.base_timestamp;
        Self {
            count: 0,
            claimed: u32::try_from(header.count).unwrap_or(0),
            headers: 0,
            latest: i64::MIN,
            wants_key: wanted.key,
            times_wanted: wanted.times.map(|time| time.saturating_sub(base_time)),
            base_time,
            needs_slow_path: false,
        }
    }

    /// Validates records from the start of `bytes` until the count reaches `until`, and returns the
    /// bytes consumed. Stops before a record that is incomplete, malformed or has too many headers,
    /// and consumes nothing if one violates a constraint. `RecordStream` handles those cases.
    ///
    /// This is the hot path of Produce: 5 ns per record, because each depends on the previous
    /// `end`, and less for uniform records. Each extra instruction in the loop costs one percent.
    pub fn walk(&mut self, bytes: &[u8], until: u32) -> usize {
        if self.needs_slow_path {
            return 0;
        }
        let mut headers = QUICK_HEADERS_MAX;
        let mut scan = Scan {
            end: 0,
            count: self.count,
            earliest: i64::MAX,
            latest: i64::MIN,
            nulls: 0,
        };
        while scan.count < until {
            let Some((end, time, key)) = record(bytes, scan.end, scan.count, &mut headers) else {
                break;
            };
            scan.earliest = scan.earliest.min(time);
            scan.latest = scan.latest.max(time);
            scan.nulls |= key & NULL;
            scan.count = scan.count.wrapping_add(1);
            let begin = std::mem::replace(&mut scan.end, end);
            if same_length(bytes, begin, end) {
                scan = scan.skip_uniform(bytes, begin, until);
            }
        }
        let [earliest, latest] = self.times_wanted;
        let in_time = scan.earliest >= earliest && scan.latest <= latest;
        if !in_time || (self.wants_key && scan.nulls == NULL) {
            self.needs_slow_path = true;
            return 0;
        }
        let headers = QUICK_HEADERS_MAX.saturating_sub(headers);
        self.headers = self.headers.saturating_add(headers);
        self.latest = self.latest.max(scan.latest);
        self.count = scan.count;
        scan.end
    }

    /// Counts the next record, and checks its key and timestamp against the constraints.
    pub fn take(&mut self, time: i64, has_key: bool) -> Result<(), Flaw> {
        let record = self.count;
        self.count = record.saturating_add(1);
        if self.wants_key && !has_key {
            return Err(Flaw::NoKey { record });
        }
        let [earliest, latest] = self.times_wanted;
        let stated = self.time(time);
        if !(earliest..=latest).contains(&time) && stated != -1 {
            return Err(Flaw::Time {
                record,
                time: stated,
            });
        }
        self.latest = self.latest.max(time);
        Ok(())
    }

    fn time(&self, delta: i64) -> i64 {
        self.base_time.saturating_add(delta)
    }

    /// Returns whether all claimed records were read. Fails if data follows the last one.
    pub fn has_ended(&self, is_at_end: bool) -> Result<bool, Flaw> {
        match self.count == self.claimed {
            true if !is_at_end => Err(Flaw::Malformed { record: self.count }),
            is_last => Ok(is_last),
        }
    }

    pub fn cost(&self) -> usize {
        let walked = self.headers.saturating_add(u64::from(self.count));
        (walked as usize).saturating_mul(RECORD_COST)
    }
}

/// Returns whether the records at `one` and `other` start with the same two bytes, which suggests
/// equal length.
#[inline(always)]
fn same_length(bytes: &[u8], one: usize, other: usize) -> bool {
    let length = |at| bytes.get(at..).and_then(<[u8]>::first_chunk::<2>);
    length(one) == length(other)
}

/// Parses record `number` at `at`, and returns its end, timestamp delta and encoded key length.
/// Returns `None` if it is malformed, incomplete or exceeds the `headers` budget.
#[inline(always)]
fn record(bytes: &[u8], at: usize, number: u32, headers: &mut u64) -> Option<(usize, i64, u64)> {
    let mut at = at;
    let length = varint(bytes, &mut at, false)?;
    let end = at.checked_add(decode_length(length))?;
    // Skip the unused attributes byte.
    at = at.wrapping_add(1);
    let time = varint(bytes, &mut at, true)?;
    let offset = varint(bytes, &mut at, false)?;
    if offset != u64::from(number) << 1 || length & 1 != 0 {
        return None;
    }
    let key = skip_field(bytes, &mut at)?;
    skip_field(bytes, &mut at)?;
    match bytes.get(at)? {
        0 => at = at.wrapping_add(1),
        _ => at = headers_end(bytes, at, headers)?,
    }
    (at == end).then_some((end, unzigzag(time), key))
}

/// Returns the end of the headers whose count is at `at`, and deducts the count from `left`.
#[inline(never)]
pub(super) fn headers_end(bytes: &[u8], mut at: usize, left: &mut u64) -> Option<usize> {
    let count = varint(bytes, &mut at, false)?;
    if count & 1 != 0 {
        return None;
    }
    *left = left.checked_sub(count >> 1)?;
    for _ in 0..count >> 1 {
        if skip_field(bytes, &mut at)? == NULL {
            return None;
        }
        skip_field(bytes, &mut at)?;
    }
    (at <= bytes.len()).then_some(at)
}

/// Skips a key or value, which may end beyond `bytes`, and returns its encoded length.
#[inline(always)]
pub(super) fn skip_field(bytes: &[u8], at: &mut usize) -> Option<u64> {
    let length = varint(bytes, at, false)?;
    if length & 1 == 0 {
        *at = at.checked_add(decode_length(length))?;
    } else if length != NULL {
        return None;
    }
    Some(length)
}

/// Decodes a non-negative zigzag length.
#[inline(always)]
pub(super) fn decode_length(encoded: u64) -> usize {
    (encoded >> 1) as usize
}

pub(super) fn unzigzag(encoded: u64) -> i64 {
    ((encoded >> 1) as i64) ^ 0i64.wrapping_sub((encoded & 1) as i64)
}

/// Reads a 32-bit or 64-bit varint without zigzag decoding, and advances `at`.
#[inline(always)]
pub(super) fn varint(bytes: &[u8], at: &mut usize, is_long: bool) -> Option<u64> {
    let low = u64::from(*bytes.get(*at)?);
    if low < 0x80 {
        *at = at.wrapping_add(1);
        return Some(low);
    }
    let high = u64::from(*bytes.get(at.wrapping_add(1))?);
    if high < 0x80 {
        *at = at.wrapping_add(2);
        // Subtract the first byte's continuation bit.
        return Some((high << 7).wrapping_add(low).wrapping_sub(0x80));
    }
    let (number, end) = long_varint(bytes, *at, is_long)?;
    *at = end;
    Some(number)
}

/// Reads a varint of more than two bytes. Passed by value and not inlined, so that the hot loop
/// keeps its registers.
#[inline(never)]
fn long_varint(bytes: &[u8], at: usize, is_long: bool) -> Option<(u64, usize)> {
    // Three bytes are common: offset deltas from 8,192 on.
    if let Some(&[low, middle, high]) = bytes.get(at..)?.first_chunk()
        && high < 0x80
    {
        let number = u64::from(high) << 14 | u64::from(middle & 0x7f) << 7 | u64::from(low & 0x7f);
        return Some((number, at.wrapping_add(3)));
    }
    let mut rest = Cursor::new(bytes.get(at..)?);
    let number = if is_long {
        rest.uvarlong()
    } else {
        rest.uvarint().map(u64::from)
    };
    Some((number.ok()?, bytes.len().wrapping_sub(rest.remaining())))
}
