//! Packed rows: the pages of rows in a sorted file of format 4.
//!
//! Each row is stored as its difference from the previous one, in about 19 bytes instead of 72. The
//! differences restart on every page, so a damaged page costs only its own rows.
//!
//! ```text
//! page header (64) | a summary of 12 bytes for each row | the other fields of each row | zeros
//! ```
//!
//! Summary: CRC-32C of the body (4) and of the head (4), length (2), count (1), flags (1). That is
//! all that a stretch needs, so its reader skips the other fields. They follow in this order, each
//! only if its flag is set. A *delta* is a zigzag varint.
//!
//! | flag | fields | value without the flag |
//! |---:|---|---|
//! | 1 | delta of the stream | the previous row's |
//! | 2 | delta of the first index, from the previous row's end | that end |
//! | 4 | position of the payload (4) | the end of the previous payload |
//! | 8 | kind (1), length of the head (2) | the previous row's |
//! | 16 | length (4), count (4) | those of the summary |
//! | 32 | delta of the term | the previous row's |
//! | 64 | a bitmap of the note's bytes that differ (2), and those bytes | the previous row's |
//! | 128 | delta of the largest timestamp | the previous row's |
//! | | delta of the number in staging order | |

use crate::entry::{Index, StreamId, Term};

use super::group::{Kind, Row, UNIT, get_u16, get_u32, put};

/// The bytes of a footer page before its records.
pub const PAGE_HEADER_BYTES: usize = 64;
const SUMMARY_BYTES: usize = 12;
const CONTENT_BYTES: usize = UNIT - PAGE_HEADER_BYTES;
pub const PACKED_ROWS_PER_PAGE_MAX: u32 = (CONTENT_BYTES / SUMMARY_BYTES) as u32;

/// The page header's fields for the number of the page's first row (4) and its row count (2).
const FIRST_ROW_AT: usize = 36;
const ROW_COUNT_AT: usize = 40;

const STREAM: u8 = 1;
const FIRST: u8 = 2;
const POSITION: u8 = 4;
const SHAPE: u8 = 8;
const SIZES: u8 = 16;
const TERM: u8 = 32;
const NOTE: u8 = 64;
const TIME: u8 = 128;

/// A row as stored in a footer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowRecord {
    pub row: Row,
    pub at: u32,
    /// The row's number in staging order.
    pub number: u32,
}

/// The record that precedes the first row of a page.
const START: RowRecord = RowRecord {
    row: Row::bare(Kind::Entry, StreamId(0), Index(0)),
    at: 0,
    number: 0,
};

/// The part of a packed row that has a fixed length.
pub type Summary = [u8; SUMMARY_BYTES];

/// A row that continues the previous one's indexes and payload, with the same length of the head.
#[derive(Clone, Copy, Debug)]
pub struct AdjacentRow {
    pub length: u32,
    pub count: u32,
    pub head_sum: u32,
    pub body_sum: u32,
}

impl AdjacentRow {
    /// Returns `None` unless the summary is that of such a row.
    #[inline(always)]
    pub fn of(summary: &Summary) -> Option<Self> {
        let is_adjacent = summary[11] & (STREAM | FIRST | POSITION | SHAPE | SIZES) == 0;
        is_adjacent.then(|| Self::read(summary))
    }

    #[inline(always)]
    fn read(summary: &Summary) -> Self {
        Self {
            body_sum: get_u32(summary, 0),
            head_sum: get_u32(summary, 4),
            length: get_u16(summary, 8).into(),
            count: summary[10].into(),
        }
    }
}

/// Divides rows into pages before the positions of their payloads are known.
#[derive(Debug)]
pub struct PageBreaks {
    /// The number of each page's first row.
    pub first_rows: Vec<u32>,
    rows: u32,
    previous: RowRecord,
    free_bytes: usize,
}

impl Default for PageBreaks {
    fn default() -> Self {
        Self {
            first_rows: Vec::new(),
            rows: 0,
            previous: START,
            free_bytes: 0,
        }
    }
}

impl PageBreaks {
    /// Adds the next row. `is_adjacent` promises that its payload will follow the previous one.
    pub fn add(&mut self, record: &RowRecord, is_adjacent: bool) {
        let bytes_after = |previous, is_adjacent| {
            let mut bytes = SUMMARY_BYTES;
            encode(previous, record, is_adjacent, &mut |_| bytes += 1);
            bytes
        };
        let bytes = bytes_after(&self.previous, is_adjacent);
        self.free_bytes = self.free_bytes.checked_sub(bytes).unwrap_or_else(|| {
            self.first_rows.push(self.rows);
            CONTENT_BYTES - bytes_after(&START, false)
        });
        self.previous = *record;
        self.rows += 1;
    }

    /// Returns the page with a row, counted from the first page of rows.
    pub fn page_of(&self, row: u32) -> u32 {
        self.first_rows.partition_point(|first| *first <= row) as u32 - 1
    }

    /// Returns whether `row` is the last one of its page.
    pub fn ends_page(&self, page: u32, row: u32) -> bool {
        let next = self.first_rows.get(page as usize + 1);
        row + 1 == next.copied().unwrap_or(self.rows)
    }
}

/// Encodes the rows of one page.
#[derive(Debug, Default)]
pub struct Packer {
    summaries: Vec<Summary>,
    fields: Vec<u8>,
    previous: Option<RowRecord>,
}

impl Packer {
    pub fn add(&mut self, record: &RowRecord) {
        let (previous, row) = (self.previous.replace(*record).unwrap_or(START), &record.row);
        let is_adjacent = record.at == previous.at + previous.row.length;
        let flags = encode(&previous, record, is_adjacent, &mut |it| {
            self.fields.push(it)
        });
        let mut summary = [0; SUMMARY_BYTES];
        put(&mut summary, 0, row.body_sum.to_le_bytes());
        put(&mut summary, 4, row.head_sum.to_le_bytes());
        put(&mut summary, 8, (row.length as u16).to_le_bytes());
        put(&mut summary, 10, [row.count as u8, flags]);
        self.summaries.push(summary);
    }

    /// Moves the rows into a zeroed page. `end` is the number of the row after them.
    pub fn finish_page(&mut self, page: &mut [u8], end: u32) {
        let count = self.summaries.len();
        let summaries = self.summaries.as_flattened();
        let bytes = summaries.len() + self.fields.len();
        assert!(bytes <= CONTENT_BYTES, "{count} rows take {bytes} bytes");
        put(page, FIRST_ROW_AT, (end - count as u32).to_le_bytes());
        put(page, ROW_COUNT_AT, (count as u16).to_le_bytes());
        let (front, back) = page[PAGE_HEADER_BYTES..][..bytes].split_at_mut(summaries.len());
        front.copy_from_slice(summaries);
        back.copy_from_slice(&self.fields);
        self.summaries.clear();
        self.fields.clear();
        self.previous = None;
    }
}

/// Decodes the rows of one page.
#[derive(Clone, Debug)]
pub struct Unpacker<'a> {
    /// The number of the page's first row.
    pub first_row: u32,
    pub summaries: &'a [Summary],
    /// The fields of the rows that are not decoded yet.
    fields: &'a [u8],
    decoded: usize,
    last: RowRecord,
}

impl<'a> Unpacker<'a> {
    /// Returns `None` if the page cannot hold the rows that it claims.
    pub fn new(page: &'a [u8]) -> Option<Self> {
        let count = usize::from(get_u16(page, ROW_COUNT_AT));
        let content = &page[PAGE_HEADER_BYTES..UNIT];
        let (summaries, fields) = content.split_at_checked(count * SUMMARY_BYTES)?;
        (count > 0).then(|| Self {
            first_row: get_u32(page, FIRST_ROW_AT),
            summaries: summaries.as_chunks().0,
            fields,
            decoded: 0,
            last: START,
        })
    }

    /// Returns the row at `place` in the page, or `None` if it is invalid. The place must not be
    /// below that of an earlier call.
    #[inline]
    pub fn get(&mut self, place: usize) -> Option<RowRecord> {
        assert!(place + 1 >= self.decoded, "row {place} was passed");
        while self.decoded <= place {
            let summary = self.summaries.get(self.decoded)?;
            decode(&mut self.last, summary, &mut self.fields)?;
            self.decoded += 1;
        }
        Some(self.last)
    }
}

/// Emits the fields that follow a row's summary, and returns its flags.
#[inline(always)]
fn encode(old: &RowRecord, new: &RowRecord, is_adjacent: bool, out: &mut impl FnMut(u8)) -> u8 {
    let (previous, row) = (&old.row, &new.row);
    let mut flags = 0;
    let mut has = |flag: u8, is_set: bool| {
        flags |= if is_set { flag } else { 0 };
        is_set
    };
    if has(STREAM, row.stream != previous.stream) {
        put_delta(row.stream.0.wrapping_sub(previous.stream.0) as i64, out);
    }
    if has(FIRST, row.first != previous.end()) {
        put_delta(row.first.0.wrapping_sub(previous.end().0), out);
    }
    if has(POSITION, !is_adjacent) {
        put_bytes(new.at.to_le_bytes(), out);
    }
    let shape = |row: &Row| (row.kind, row.head_length);
    if has(SHAPE, shape(row) != shape(previous)) {
        out(row.kind as u8);
        put_bytes(row.head_length.to_le_bytes(), out);
    }
    if has(SIZES, row.length > 0xFFFF || row.count > 0xFF) {
        put_bytes(row.length.to_le_bytes(), out);
        put_bytes(row.count.to_le_bytes(), out);
    }
    if has(TERM, row.term != previous.term) {
        put_delta(row.term.0.wrapping_sub(previous.term.0).into(), out);
    }
    if has(NOTE, row.note != previous.note) {
        let differs = |at: usize| u16::from(row.note[at] != previous.note[at]) << at;
        let mut bitmap = (0..row.note.len()).fold(0, |bitmap, at| bitmap | differs(at));
        put_bytes(bitmap.to_le_bytes(), out);
        while bitmap != 0 {
            out(row.note[bitmap.trailing_zeros() as usize]);
            bitmap &= bitmap - 1;
        }
    }
    if has(TIME, row.time_max != previous.time_max) {
        put_delta(row.time_max.wrapping_sub(previous.time_max), out);
    }
    put_delta((new.number.wrapping_sub(old.number) as i32).into(), out);
    flags
}

/// Turns `record` into the next one. Returns `None` if that is invalid.
#[inline(always)]
fn decode(record: &mut RowRecord, summary: &Summary, fields: &mut &[u8]) -> Option<()> {
    let has = |flag: u8| summary[11] & flag != 0;
    let (row, fixed) = (&mut record.row, AdjacentRow::read(summary));
    record.at = record.at.wrapping_add(row.length);
    row.first = row.end();
    (row.length, row.count) = (fixed.length, fixed.count);
    (row.head_sum, row.body_sum) = (fixed.head_sum, fixed.body_sum);
    if has(STREAM) {
        row.stream = StreamId(row.stream.0.wrapping_add_signed(take_delta(fields)?));
    }
    if has(FIRST) {
        row.first = Index(row.first.0.wrapping_add(take_delta(fields)?));
    }
    if has(POSITION) {
        record.at = u32::from_le_bytes(take_bytes(fields)?);
    }
    if has(SHAPE) {
        row.kind = Kind::from_byte(*fields.split_off_first()?)?;
        row.head_length = u16::from_le_bytes(take_bytes(fields)?);
    }
    if has(SIZES) {
        row.length = u32::from_le_bytes(take_bytes(fields)?);
        row.count = u32::from_le_bytes(take_bytes(fields)?);
    }
    if has(TERM) {
        row.term = Term(row.term.0.wrapping_add(take_delta(fields)? as i32));
    }
    if has(NOTE) {
        let mut bitmap = u16::from_le_bytes(take_bytes(fields)?);
        while bitmap != 0 {
            row.note[bitmap.trailing_zeros() as usize] = *fields.split_off_first()?;
            bitmap &= bitmap - 1;
        }
    }
    if has(TIME) {
        row.time_max = row.time_max.wrapping_add(take_delta(fields)?);
    }
    record.number = record.number.wrapping_add(take_delta(fields)? as u32);
    (u32::from(row.head_length) <= row.length).then_some(())
}

#[inline(always)]
fn put_bytes<const N: usize>(bytes: [u8; N], out: &mut impl FnMut(u8)) {
    bytes.into_iter().for_each(out);
}

#[inline(always)]
fn take_bytes<const N: usize>(fields: &mut &[u8]) -> Option<[u8; N]> {
    fields.split_off(..N)?.first_chunk().copied()
}

#[inline(always)]
fn put_delta(delta: i64, out: &mut impl FnMut(u8)) {
    let mut rest = ((delta << 1) ^ (delta >> 63)) as u64;
    while rest >= 0x80 {
        out(rest as u8 | 0x80);
        rest >>= 7;
    }
    out(rest as u8);
}

#[inline(always)]
fn take_delta(fields: &mut &[u8]) -> Option<i64> {
    let (mut zigzag, mut shift) = (0_u64, 0);
    loop {
        let byte = *fields.split_off_first()?;
        zigzag |= u64::from(byte & 0x7F).checked_shl(shift)?;
        if byte < 0x80 {
            return Some((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64));
        }
        shift += 7;
    }
}
