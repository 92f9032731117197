//! Bytes of the write buffer: copies of relaxed entries, back to back from the start of a slot of
//! the file. A copy that is longer than a slot continues in the following ones. Earlier versions
//! wrote, and read, only two slots. Little-endian throughout.
//!
//! | at | size | field |
//! |---:|---:|---|
//! | 0 | 4 | CRC-32C of the journal's incarnation and of bytes 4..104 |
//! | 4 | 4 | session, as in a write group |
//! | 8 | 8 | number: counts the copies of a session, from 1 |
//! | 16 | 8 | the write group that has the entry |
//! | 24 | 8 | the last earlier write group with a row of this stream that was not copied |
//! | 32 | 8 | the write group of the previous copy |
//! | 40 | 64 | the entry's row, which has the checksums of its payload |
//! | 104 | | the payload |

use super::group::{ROW_BYTES, Row, get_u32, get_u64, put};
use crate::entry::Sequence;
use thalweg_base::ByteCount;
use thalweg_base::crc::{crc32c, crc32c_append};
use thalweg_base::limits::WRITE_BUFFER_SLOT_BYTES;

pub const COPY_HEADER_BYTES: usize = 40 + ROW_BYTES;

/// A slot is at most 1/16 of a segment long.
const SLOT_SHARE: u64 = 16;

/// Returns the length of a slot in a journal with segments of this length.
pub fn slot_bytes(segment: ByteCount) -> usize {
    WRITE_BUFFER_SLOT_BYTES.0.min(segment.0 / SLOT_SHARE) as usize
}

/// The header that precedes each payload in the write buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyHeader {
    pub session: u32,
    pub number: u64,
    pub group: Sequence,
    /// The entry continues its stream only in a journal that has this write group.
    pub requires: Sequence,
    pub previous_group: Sequence,
    pub row: Row,
}

impl CopyHeader {
    pub fn encode(&self, incarnation: u64) -> [u8; COPY_HEADER_BYTES] {
        let mut bytes = [0; COPY_HEADER_BYTES];
        put(&mut bytes, 4, self.session.to_le_bytes());
        put(&mut bytes, 8, self.number.to_le_bytes());
        put(&mut bytes, 16, self.group.0.to_le_bytes());
        put(&mut bytes, 24, self.requires.0.to_le_bytes());
        put(&mut bytes, 32, self.previous_group.0.to_le_bytes());
        self.row.write(&mut bytes[40..]);
        let sum = checksum(incarnation, &bytes);
        put(&mut bytes, 0, sum.to_le_bytes());
        bytes
    }

    /// Decodes the copy at the start of `bytes` and its payload. Returns `None` if it is corrupt.
    pub fn decode(bytes: &[u8], incarnation: u64) -> Option<(Self, &[u8])> {
        let (header, rest) = bytes.split_at_checked(COPY_HEADER_BYTES)?;
        if get_u32(header, 0) != checksum(incarnation, header) {
            return None;
        }
        let row = Row::read(&header[40..])?;
        let payload = rest.get(..row.length as usize)?;
        let header = Self {
            session: get_u32(header, 4),
            number: get_u64(header, 8),
            group: Sequence(get_u64(header, 16)),
            requires: Sequence(get_u64(header, 24)),
            previous_group: Sequence(get_u64(header, 32)),
            row,
        };
        row.matches(payload).then_some((header, payload))
    }
}

/// Returns whether `bytes` begin with a row and its payload, whichever journal has copied them.
pub fn starts_with_copy(bytes: &[u8]) -> bool {
    let Some((header, rest)) = bytes.split_at_checked(COPY_HEADER_BYTES) else {
        return false;
    };
    let row = Row::read(&header[40..]).filter(|row| row.length > 0);
    row.is_some_and(|row| {
        rest.get(..row.length as usize)
            .is_some_and(|it| row.matches(it))
    })
}

fn checksum(incarnation: u64, header: &[u8]) -> u32 {
    crc32c_append(crc32c(&incarnation.to_le_bytes()), &header[4..])
}
