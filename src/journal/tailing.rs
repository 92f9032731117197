//! Access to the journal's tail for replication. A leader reads sealed write groups from memory,
//! whether written yet or not, and a follower decodes their entries.

use std::ops::Range;

use bytes::Bytes;

use thalweg_base::crc::crc32c;

use super::entry::{Entry, EntryHead, Index, Sequence, Slice, StreamId};
use super::format::group::{HEADER_BYTES, Header, Kind, ROW_BYTES, Row, get_u64};
use super::journal::Journal;
use super::write::backlog::BacklogShare;

/// A write group that is still in memory, or its last rows.
#[derive(Clone, Copy, Debug)]
pub struct TailGroup<'a> {
    bytes: &'a Bytes,
    sequence: Sequence,
    table_at: usize,
    rows: usize,
    payloads_at: usize,
}

/// A copy of the newest rows of the open write group, and of their payloads.
#[derive(Debug)]
pub struct OpenRows {
    bytes: Bytes,
    sequence: Sequence,
    pub count: usize,
}

impl OpenRows {
    pub fn group(&self) -> TailGroup<'_> {
        TailGroup {
            bytes: &self.bytes,
            sequence: self.sequence,
            table_at: 0,
            rows: self.count,
            payloads_at: self.count * ROW_BYTES,
        }
    }
}

/// An entry of a sealed group.
#[derive(Clone, Debug)]
pub struct TailEntry<'a> {
    pub head: EntryHead,
    group: TailGroup<'a>,
    row: Range<usize>,
    payload: Range<usize>,
}

impl Journal {
    /// Returns the bytes that one connection or other source should have waiting for the device.
    #[inline]
    pub fn backlog_limit(&self) -> usize {
        self.writer.speed.limit() as usize
    }

    /// Returns whether a source of records may stage `bytes` more. If not, it must ask again after
    /// the next disk operation.
    #[inline]
    pub fn admits(&self, share: &mut BacklogShare, bytes: impl FnOnce() -> usize) -> bool {
        let (writer, limit) = (&self.writer, self.writer.speed.limit());
        writer.unwritten_bytes() <= limit
            || share.admits(
                bytes() as u64,
                limit,
                writer.written(),
                writer.newest_staged(),
            )
    }

    /// Seals the open write group, so that followers get it without waiting for the local device.
    pub fn seal(&mut self) {
        if self.writer.is_running() && !self.writer.is_closing() {
            self.writer.seal_open_rows();
        }
    }

    /// Returns the newest sealed write group, which may not be written yet.
    pub fn sealed(&self) -> Sequence {
        Sequence(self.staged().0 - 1)
    }

    /// Returns the groups sealed after `last`, oldest first; very cheap if there are none. Returns
    /// `None` if some have left the cache, in which case the caller must use `read`.
    pub fn sealed_after(
        &self,
        last: Sequence,
    ) -> Option<impl ExactSizeIterator<Item = TailGroup<'_>>> {
        let count = self.sealed().0.saturating_sub(last.0);
        let groups = self.writer.cache.newest(count)?;
        Some(groups.map(TailGroup::sealed))
    }

    /// Returns the rows of the open group after the first `skipped`.
    pub fn open_rows(&mut self, skipped: usize) -> OpenRows {
        let (bytes, count) = self.writer.appender.copy_open_rows(skipped);
        OpenRows {
            bytes: bytes.into(),
            sequence: self.staged(),
            count,
        }
    }
}

impl<'a> TailGroup<'a> {
    fn sealed(bytes: &'a Bytes) -> Self {
        let table = Header::read(bytes).map_or(0..0, |header| header.table());
        Self {
            bytes,
            sequence: Sequence(get_u64(bytes, 16)),
            table_at: table.start,
            rows: table.len() / ROW_BYTES,
            payloads_at: HEADER_BYTES,
        }
    }

    pub fn sequence(self) -> Sequence {
        self.sequence
    }

    /// Returns the group without its first `count` rows.
    pub fn skip(self, count: usize) -> Self {
        let last = self.rows().take(count).last();
        Self {
            table_at: self.table_at + count * ROW_BYTES,
            rows: self.rows - count,
            payloads_at: last.map_or(self.payloads_at, |(_, _, payload)| payload.end),
            ..self
        }
    }

    /// Returns the group's entries in staging order, without the journal's internal rows.
    pub fn entries(self) -> impl Iterator<Item = TailEntry<'a>> {
        let entries = self.rows().filter(|(row, _, _)| row.kind == Kind::Entry);
        entries.map(move |(row, at, payload)| TailEntry {
            head: row.head(),
            group: self,
            row: at..at + ROW_BYTES,
            payload,
        })
    }

    /// Returns the streams trimmed in this group, each with its new first index.
    pub fn trims(self) -> impl Iterator<Item = (StreamId, Index)> {
        let trims = self.rows().filter(|(row, _, _)| row.kind == Kind::Trim);
        trims.map(|(row, _, _)| (row.stream, row.first))
    }

    /// Returns each row with its position and the byte range of its payload.
    fn rows(self) -> impl Iterator<Item = (Row, usize, Range<usize>)> {
        let table = self.table_at..self.table_at + self.rows * ROW_BYTES;
        let mut end = self.payloads_at;
        table.step_by(ROW_BYTES).map_while(move |at| {
            let row = Row::read(&self.bytes[at..at + ROW_BYTES])?;
            let start = end;
            end += row.length as usize;
            Some((row, at, start..end))
        })
    }

    /// Returns a byte range of the group without copying it.
    pub fn slice(self, range: Range<usize>) -> Bytes {
        self.bytes.slice(range)
    }
}

impl TailEntry<'_> {
    /// Returns the encoded row (metadata and checksums, `Entry::ROW_BYTES` long) for
    /// `Entry::received`.
    pub fn row(&self) -> Bytes {
        self.group.slice(self.row.clone())
    }

    pub fn payload(&self) -> Bytes {
        self.group.slice(self.payload.clone())
    }

    /// Returns the payload's byte range in its group, so adjacent payloads can be sent together.
    pub fn payload_range(&self) -> Range<usize> {
        self.payload.clone()
    }
}

impl<'a> Entry<'a> {
    /// The length of a row.
    pub const ROW_BYTES: usize = ROW_BYTES;

    /// Returns the payload length stated in an encoded row, or `None` if the row is invalid.
    pub fn payload_bytes(row: &[u8]) -> Option<usize> {
        Row::read(row.get(..ROW_BYTES)?).map(|row| row.length as usize)
    }

    /// Encodes the row of an entry that was read back, with a newly computed checksum.
    pub fn row_of(slice: &Slice) -> [u8; ROW_BYTES] {
        let mut row = Row::of(Kind::Entry, &slice.head, slice.head.length);
        row.body_sum = crc32c(&slice.payload);
        let mut bytes = [0; ROW_BYTES];
        row.write(&mut bytes);
        bytes
    }

    /// Converts an entry read from another journal for staging at the same index and term.
    pub fn copy_of(slice: &'a Slice) -> Self {
        let head = &slice.head;
        Self {
            stream: head.stream,
            first: head.first,
            term: head.term,
            count: head.count,
            time_max: head.time_max,
            note: head.note,
            head: &[],
            body: &slice.payload,
            body_sum: crc32c(&slice.payload),
            flush_within: None,
        }
    }

    /// Decodes an entry received from the leader, for staging at the same index and term. Returns
    /// `None` if the row is invalid or does not match the payload. The result has the leader's
    /// stream id, and no `flush_within`, so it is flushed immediately.
    pub fn received(row: &[u8], payload: &'a [u8]) -> Option<Self> {
        let row = Row::read(row.get(..ROW_BYTES)?)?;
        let is_entry = row.kind == Kind::Entry && row.count > 0;
        let is_whole = row.length as usize == payload.len() && row.matches(payload);
        let (head, body) = payload.split_at_checked(usize::from(row.head_length))?;
        (is_entry && is_whole).then_some(Self {
            stream: row.stream,
            first: row.first,
            term: row.term,
            count: row.count,
            time_max: row.time_max,
            note: row.note,
            head,
            body,
            body_sum: row.body_sum,
            flush_within: None,
        })
    }
}
