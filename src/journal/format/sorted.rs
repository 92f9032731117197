//! The format of a sorted file, which replaces the write groups of a sealed segment.
//!
//! ```text
//! header (4 KiB) | footer | payloads, by stream and without padding | footer | header (4 KiB)
//! ```
//!
//! The footer has the format of `pages`. It is stored twice because there are no group tables from
//! which it could be rebuilt. The headers are written after everything else is durable, so one
//! valid header proves that the file is complete. No sorted file has the length of a segment.
//!
//! | at | size | field |
//! |---:|---:|---|
//! | 0 | 4 | magic `TWO1`, or `TWO2` if the rows are packed |
//! | 4 | 4 | segment number |
//! | 8 | 8 | incarnation |
//! | 16 | 8 | the segment's first write group |
//! | 24 | 8 | the last write group before the next segment |
//! | 32 | 4 | generation |
//! | 36 | 4 | number of this file |
//! | 40 | 4 | number of the file that held the write groups |
//! | 44 | 4 | length of this file |
//! | 48 | 4 | runs in the footer |
//! | 52 | 4 | rows in the footer |
//! | 56 | 4 | only with `TWO2`: pages of packed rows in the footer |
//! | 56 or 60 | 4 | CRC-32C of the bytes before it |

use bytes::Bytes;

use crate::entry::Sequence;
use thalweg_base::crc::crc32c;
use thalweg_base::{ByteCount, Position};
use thalweg_runtime::{BlockPool, FileId};

use super::group::{UNIT, get_u32, get_u64, put};
use super::packed::PACKED_ROWS_PER_PAGE_MAX;
use super::pages::Footer;

const MAGIC: u32 = u32::from_le_bytes(*b"TWO1");
const PACKED_MAGIC: u32 = u32::from_le_bytes(*b"TWO2");

/// The position of the first footer.
pub const FOOTER_AT: u32 = UNIT as u32;

/// The header of a sorted file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortedHeader {
    pub incarnation: u64,
    pub segment: u32,
    /// The write groups that the file stands for, including those of freed segments after it.
    pub first: Sequence,
    pub last: Sequence,
    /// How often the segment has been sorted. A file supersedes those of lower generations.
    pub generation: u32,
    /// The file to which the header was written, which exposes a misdirected write.
    pub file: FileId,
    /// The file that held the segment's write groups. It keeps them until it is overwritten.
    pub origin: FileId,
    pub length: u32,
    /// The first of the two footers.
    pub footer: Footer,
}

impl SortedHeader {
    /// Returns the length of a sorted file with this footer and these bytes of payloads.
    pub fn length_for(footer: Footer, payload_bytes: u64) -> u64 {
        2 * (UNIT as u64 + footer.bytes()) + payload_bytes.next_multiple_of(UNIT as u64)
    }

    /// Returns the positions of both headers.
    pub fn positions(&self) -> [Position; 2] {
        [Position(0), Position(u64::from(self.length) - UNIT as u64)]
    }

    /// Returns both footers.
    pub fn footers(&self) -> [Footer; 2] {
        let at = self.length - UNIT as u32 - self.footer.bytes() as u32;
        [self.footer, Footer { at, ..self.footer }]
    }

    pub fn encode(&self, pool: &BlockPool) -> Bytes {
        let mut block = pool.take(ByteCount(UNIT as u64));
        let out = &mut block.spare()[..UNIT];
        out.fill(0);
        let is_packed = self.footer.is_packed();
        let magic = if is_packed { PACKED_MAGIC } else { MAGIC };
        put(out, 0, magic.to_le_bytes());
        put(out, 4, self.segment.to_le_bytes());
        put(out, 8, self.incarnation.to_le_bytes());
        put(out, 16, self.first.0.to_le_bytes());
        put(out, 24, self.last.0.to_le_bytes());
        put(out, 32, self.generation.to_le_bytes());
        put(out, 36, self.file.0.to_le_bytes());
        put(out, 40, self.origin.0.to_le_bytes());
        put(out, 44, self.length.to_le_bytes());
        put(out, 48, self.footer.runs.to_le_bytes());
        put(out, 52, self.footer.rows.to_le_bytes());
        put(out, 56, self.footer.packed_pages.to_le_bytes());
        let sum = crc32c(&out[..checksum_at(is_packed)]);
        put(out, checksum_at(is_packed), sum.to_le_bytes());
        block.advance(UNIT);
        block.freeze()
    }

    /// Parses a header. Returns `None` if it is damaged or was never written.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let magic = get_u32(bytes.get(..UNIT)?, 0);
        let is_packed = magic == PACKED_MAGIC;
        let checksum_at = checksum_at(is_packed);
        let is_intact = get_u32(bytes, checksum_at) == crc32c(&bytes[..checksum_at]);
        if !is_intact || magic != MAGIC && !is_packed {
            return None;
        }
        let header = Self {
            segment: get_u32(bytes, 4),
            incarnation: get_u64(bytes, 8),
            first: Sequence(get_u64(bytes, 16)),
            last: Sequence(get_u64(bytes, 24)),
            generation: get_u32(bytes, 32),
            file: FileId(get_u32(bytes, 36)),
            origin: FileId(get_u32(bytes, 40)),
            length: get_u32(bytes, 44),
            footer: Footer {
                at: FOOTER_AT,
                runs: get_u32(bytes, 48),
                rows: get_u32(bytes, 52),
                packed_pages: if is_packed { get_u32(bytes, 56) } else { 0 },
            },
        };
        let Footer {
            rows, packed_pages, ..
        } = header.footer;
        let possible_pages = rows.div_ceil(PACKED_ROWS_PER_PAGE_MAX)..=header.length / UNIT as u32;
        let is_consistent = header.length.is_multiple_of(UNIT as u32)
            && (!is_packed || possible_pages.contains(&packed_pages))
            && u64::from(header.length) >= Self::length_for(header.footer, 0)
            && header.footer.rows > 0
            && (Sequence(1)..=header.last).contains(&header.first);
        is_consistent.then_some(header)
    }
}

fn checksum_at(is_packed: bool) -> usize {
    if is_packed { 60 } else { 56 }
}
