//! Checkpoint payloads: stream states and the segment table.
//!
//! A stream's payload has the number of parts (4 bytes), the parts (48 bytes each), then the
//! caller's snapshot. The last four bytes of a part are zero unless it is folded, and count the
//! 8-byte words that follow: its lowest older segment, then the bitmap from there. The row's note
//! holds the stream's end (8 bytes), `Stream::stale_below` (4) and a bitmap of the parts with exact
//! sizes (4). Earlier releases ignore that bitmap, and write zeros.
//!
//! The table's payload has 32 bytes per segment. The first 8 bytes of its row's note are
//! `saved_from`, without which recovery would read all footers for as long as it finds an old loss.
//! The next 4 are `Catalog::freed_file_max` plus 1, where earlier releases write zeros.
//! Each quarantined file has a record before those of the segments, with its segment in place of
//! `used`. It repeats the first segment's number, so that segment's record replaces it in earlier
//! releases.

use std::collections::BTreeMap;

use crate::entry::{Index, Sequence, StreamId, Term};
use crate::format::group::{Kind, Row, get_u32, get_u64, put};
use crate::format::pages::Footer;
use crate::format::sorted::FOOTER_AT;
use crate::requests::Snapshots;
use thalweg_base::crc::crc32c;
use thalweg_runtime::FileId;

use super::catalog::{Catalog, Quarantined};
use super::parts::{FOLD_WORDS_MAX, Part, Segments};
use super::streams::Stream;

const PART_BYTES: usize = 48;
const SEGMENT_BYTES: usize = 32;

fn note_of(number: u64, segment: u32, exact: u32) -> [u8; 16] {
    let mut note = [0; 16];
    put(&mut note, 0, number.to_le_bytes());
    put(&mut note, 8, segment.to_le_bytes());
    put(&mut note, 12, exact.to_le_bytes());
    note
}

/// Returns how many adjacent parts share a bit in the bitmap of exact sizes.
fn parts_per_bit(parts: &[Part]) -> usize {
    parts.len().div_ceil(u32::BITS as usize).max(1)
}

fn exact_bitmap(parts: &[Part]) -> u32 {
    let chunks = parts.chunks(parts_per_bit(parts)).enumerate();
    let exact = chunks.filter(|(_, chunk)| chunk.iter().all(|part| part.is_exact));
    exact.fold(0, |bitmap, (bit, _)| bitmap | 1 << bit)
}

/// Encodes a stream's state into `out` and returns the row to stage it with.
pub fn state_of(stream: &Stream, snapshots: &dyn Snapshots, out: &mut Vec<u8>) -> Row {
    write_parts(&stream.parts, out);
    snapshots.snapshot(stream.id, out);
    Row {
        term: stream.term,
        note: note_of(
            stream.end.0 as u64,
            stream.stale_below,
            exact_bitmap(&stream.parts),
        ),
        length: out.len() as u32,
        body_sum: crc32c(out),
        ..Row::bare(Kind::Checkpoint, stream.id, stream.first)
    }
}

pub fn write_parts(parts: &[Part], out: &mut Vec<u8>) {
    out.extend_from_slice(&(parts.len() as u32).to_le_bytes());
    for part in parts {
        let words = part.older.as_ref().map_or(0, |older| older.bits.len() + 1);
        let mut bytes = [0; PART_BYTES];
        put(&mut bytes, 0, part.first.0.to_le_bytes());
        put(&mut bytes, 8, part.end.0.to_le_bytes());
        put(&mut bytes, 16, part.time_max.to_le_bytes());
        put(&mut bytes, 24, part.bytes.to_le_bytes());
        put(&mut bytes, 32, part.rows.to_le_bytes());
        put(&mut bytes, 36, part.segment.to_le_bytes());
        put(&mut bytes, 40, part.run.to_le_bytes());
        put(&mut bytes, 44, (words as u32).to_le_bytes());
        out.extend_from_slice(&bytes);
        if let Some(older) = &part.older {
            out.extend_from_slice(&u64::from(older.lowest).to_le_bytes());
            let bits = older.bits.iter().flat_map(|word| word.to_le_bytes());
            out.extend(bits);
        }
    }
}

/// Decodes parts from the front of `bytes`. Returns `None` if they are malformed.
fn read_parts(bytes: &mut &[u8]) -> Option<Vec<Part>> {
    let count = get_u32(bytes.split_off(..4)?, 0);
    (0..count).map(|_| read_part(bytes)).collect()
}

fn read_part(bytes: &mut &[u8]) -> Option<Part> {
    let part = bytes.split_off(..PART_BYTES)?;
    let words = get_u32(part, 44) as usize;
    if words > FOLD_WORDS_MAX {
        return None;
    }
    let older = bytes.split_off(..words.checked_mul(8)?)?;
    let segment = get_u32(part, 36);
    let older = match older.split_at_checked(8) {
        Some((lowest, bits)) => Some(Box::new(Segments {
            lowest: u32::try_from(get_u64(lowest, 0)).ok()?,
            bits: bits
                .as_chunks::<8>()
                .0
                .iter()
                .map(|word| get_u64(word, 0))
                .collect(),
        })),
        None => None,
    };
    let ordered = older.as_ref().is_none_or(|it| it.are_below(segment));
    ordered.then_some(Part {
        first: Index(get_u64(part, 0) as i64),
        end: Index(get_u64(part, 8) as i64),
        time_max: get_u64(part, 16) as i64,
        bytes: get_u64(part, 24),
        rows: get_u32(part, 32),
        is_exact: true,
        segment,
        run: get_u32(part, 40),
        older,
    })
}

/// Returns the stream's end from a checkpoint row, without needing the payload.
pub fn end_of(row: &Row) -> Index {
    Index(get_u64(&row.note, 0) as i64)
}

/// Returns `Stream::stale_below` from a checkpoint row.
pub fn stale_below_of(row: &Row) -> u32 {
    get_u32(&row.note, 8)
}

/// A stream's state as stored in a checkpoint.
#[derive(Debug)]
pub struct SavedState<'a> {
    pub first: Index,
    pub end: Index,
    pub term: Term,
    pub stale_below: u32,
    pub parts: Vec<Part>,
    pub snapshot: &'a [u8],
}

/// Decodes a stream's state. Returns `None` if the payload is malformed.
pub fn read_state<'a>(row: &Row, payload: &'a [u8]) -> Option<SavedState<'a>> {
    let mut rest = payload;
    let mut parts = read_parts(&mut rest)?;
    let (exact, per_bit) = (get_u32(&row.note, 12), parts_per_bit(&parts));
    for (number, part) in parts.iter_mut().enumerate() {
        part.is_exact = exact >> (number / per_bit) & 1 == 1;
    }
    Some(SavedState {
        first: row.first,
        end: end_of(row),
        term: row.term,
        stale_below: stale_below_of(row),
        parts,
        snapshot: rest,
    })
}

/// A segment as stored in the segment table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavedSegment {
    pub number: u32,
    pub file: FileId,
    pub used: u32,
    pub first: Sequence,
    /// The table does not say whether the rows are packed. A sorted file's header does.
    pub footer: Option<Footer>,
}

impl SavedSegment {
    /// Returns whether the listed file is a sorted one. Other footers follow the used bytes.
    pub fn is_sorted(&self) -> bool {
        self.used > FOOTER_AT && self.footer.is_some_and(|footer| footer.at == FOOTER_AT)
    }
}

/// Encodes the segment table into `out` and returns the row to stage it with.
pub fn table_of(catalog: &Catalog, saved_from: Sequence, out: &mut Vec<u8>) -> Row {
    out.reserve_exact((catalog.quarantined.len() + catalog.segments.len()) * SEGMENT_BYTES);
    let first = catalog.segments.keys().next().copied().unwrap_or(0);
    for (file, segment) in &catalog.quarantined {
        let mut bytes = [0; SEGMENT_BYTES];
        put(&mut bytes, 0, first.to_le_bytes());
        put(&mut bytes, 4, file.0.to_le_bytes());
        put(&mut bytes, 8, segment.to_le_bytes());
        out.extend_from_slice(&bytes);
    }
    for segment in catalog.segments.values() {
        let mut bytes = [0; SEGMENT_BYTES];
        put(&mut bytes, 0, segment.number.to_le_bytes());
        put(&mut bytes, 4, segment.file.0.to_le_bytes());
        put(&mut bytes, 8, segment.used.to_le_bytes());
        put(&mut bytes, 12, segment.first.0.to_le_bytes());
        if let Some(footer) = segment.footer {
            put(&mut bytes, 20, footer.at.to_le_bytes());
            put(&mut bytes, 24, footer.runs.to_le_bytes());
            put(&mut bytes, 28, footer.rows.to_le_bytes());
        }
        out.extend_from_slice(&bytes);
    }
    Row {
        note: note_of(saved_from.0, catalog.freed_file_max + 1, 0),
        length: out.len() as u32,
        body_sum: crc32c(out),
        ..Row::bare(Kind::Segments, StreamId::JOURNAL, Index(0))
    }
}

/// Returns, from a segment table's row, the group since which every stream has been checkpointed.
pub fn saved_from(table: &Row) -> Sequence {
    Sequence(get_u64(&table.note, 0))
}

/// Returns `Catalog::freed_file_max` from a segment table's row, unless it predates that field.
pub fn freed_file_max(table: &Row) -> Option<u32> {
    get_u32(&table.note, 8).checked_sub(1)
}

/// Reads the quarantined files from a table of segments.
pub fn read_quarantined(payload: &[u8]) -> Quarantined {
    let records = payload.as_chunks::<SEGMENT_BYTES>().0.iter();
    let pairs = records.clone().zip(records.skip(1));
    let replaced = pairs.take_while(|(one, next)| get_u32(*one, 0) == get_u32(*next, 0));
    let files = replaced.map(|(bytes, _)| (FileId(get_u32(bytes, 4)), get_u32(bytes, 8)));
    files.collect()
}

/// Reads a table of segments. Of several records with one number, the last counts.
pub fn read_table(payload: &[u8]) -> BTreeMap<u32, SavedSegment> {
    let segments = payload.as_chunks::<SEGMENT_BYTES>().0.iter().map(|bytes| {
        let footer = Footer::plain(get_u32(bytes, 20), get_u32(bytes, 24), get_u32(bytes, 28));
        let segment = SavedSegment {
            number: get_u32(bytes, 0),
            file: FileId(get_u32(bytes, 4)),
            used: get_u32(bytes, 8),
            first: Sequence(get_u64(bytes, 12)),
            footer: (footer.at > 0).then_some(footer),
        };
        (segment.number, segment)
    });
    segments.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::pages::RunId;

    fn part(first: i64, segment: u32) -> Part {
        let row = Row {
            count: 5,
            length: 70,
            ..Row::bare(Kind::Entry, StreamId(16), Index(first))
        };
        Part::of(&row, RunId { segment, run: 3 })
    }

    #[test]
    fn parts_are_read_as_they_were_written_folded_or_not() {
        let folded = part(0, 2)
            .folded_with(&part(5, 90))
            .folded_with(&part(10, 91));
        let parts = vec![folded, part(15, 92)];
        let mut bytes = Vec::new();
        write_parts(&parts, &mut bytes);
        bytes.extend_from_slice(b"the caller's");

        let mut rest = bytes.as_slice();
        let read = read_parts(&mut rest);

        assert_eq!(read, Some(parts));
        assert_eq!(rest, b"the caller's");
    }

    #[test]
    fn a_part_with_a_bitmap_length_beyond_the_payload_is_rejected() {
        let mut bytes = Vec::new();
        write_parts(&[part(0, 2).folded_with(&part(5, 3))], &mut bytes);

        for words in [3, 65, 1_000, u32::MAX] {
            bytes[48..52].copy_from_slice(&words.to_le_bytes());
            assert_eq!(read_parts(&mut bytes.as_slice()), None, "{words}");
        }
    }
}
