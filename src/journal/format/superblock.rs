//! File 0: two slots of 4 KiB, written in turn. The newer valid one counts.
//!
//! | at | size | field |
//! |---:|---:|---|
//! | 0 | 4 | magic `TWS1` |
//! | 4 | 2 | version: as in `group`, 3 with sorted files, or 4; raised before it is needed |
//! | 6 | 2 | 1 if the stop was clean |
//! | 8 | 8 | generation: rises with every write of either slot |
//! | 16 | 8 | incarnation |
//! | 24 | 8 | flushed: every group up to it was durable before this slot was written |
//! | 32 | 4 | session |
//! | 36 | 4 | replay from this segment on; what lies before is covered by checkpoints. 0: all |
//! | 40 | 4 | segment of the newest table of segments; 0 if there is none |
//! | 44 | 4 | position of the group that holds it, in units of 4 KiB |
//! | 48 | 4 | CRC-32C of bytes 0..48 |

use crate::entry::Sequence;
use crate::error::JournalError;
use thalweg_base::crc::crc32c;
use thalweg_base::{ByteCount, Position};
use thalweg_runtime::FileId;

use super::group::{UNIT, VERSION, VERSION_WITH_TRUNCATION, get_u16, get_u32, get_u64, put};

pub const SUPERBLOCK_FILE: FileId = FileId(0);
pub const SUPERBLOCK_BYTES: ByteCount = ByteCount(2 * UNIT as u64);
/// The format version once there may be sorted files, which older binaries would overwrite.
const VERSION_WITH_SORTING: u16 = 3;
/// The format version once sorted files may have packed rows.
const VERSION_WITH_PACKING: u16 = 4;

const MAGIC: u32 = u32::from_le_bytes(*b"TWS1");

/// The contents of one superblock slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Superblock {
    pub version: u16,
    pub generation: u64,
    pub incarnation: u64,
    pub clean: bool,
    pub flushed: Sequence,
    pub session: u32,
    pub replay_from: u32,
    /// Segment and position of the group with the newest table of segments.
    pub table: Option<(u32, u32)>,
}

impl Superblock {
    pub fn fresh(incarnation: u64) -> Self {
        Self {
            version: VERSION,
            generation: 0,
            incarnation,
            clean: false,
            flushed: Sequence(0),
            session: 0,
            replay_from: 1,
            table: None,
        }
    }

    pub fn allows_packed_files(&self) -> bool {
        self.version >= VERSION_WITH_PACKING
    }

    /// Raises the version to that of a sorted file. Only 0.4.0 and 0.5.0 wrote rows unpacked.
    pub fn allow_sorted_file(&mut self, is_packed: bool) {
        let needed = if is_packed {
            VERSION_WITH_PACKING
        } else {
            VERSION_WITH_SORTING
        };
        self.version = self.version.max(needed);
    }

    /// Returns the version of new write groups, which sorting does not change.
    pub fn group_version(&self) -> u16 {
        self.version.min(VERSION_WITH_TRUNCATION)
    }

    /// Returns the position of this generation's slot, which never overwrites the previous
    /// generation.
    pub fn at(&self) -> Position {
        Position((self.generation % 2) * UNIT as u64)
    }

    pub fn write(&self, out: &mut [u8]) {
        out[..UNIT].fill(0);
        let (segment, at) = self.table.unwrap_or((0, 0));
        put(out, 0, MAGIC.to_le_bytes());
        put(out, 4, self.version.to_le_bytes());
        put(out, 6, u16::from(self.clean).to_le_bytes());
        put(out, 8, self.generation.to_le_bytes());
        put(out, 16, self.incarnation.to_le_bytes());
        put(out, 24, self.flushed.0.to_le_bytes());
        put(out, 32, self.session.to_le_bytes());
        put(out, 36, self.replay_from.to_le_bytes());
        put(out, 40, segment.to_le_bytes());
        put(out, 44, (at / UNIT as u32).to_le_bytes());
        let sum = crc32c(&out[..48]);
        put(out, 48, sum.to_le_bytes());
    }

    /// Parses a slot. Returns `None` if it is torn or was never written.
    pub fn read(bytes: &[u8]) -> Option<Result<Self, JournalError>> {
        if bytes.len() < UNIT || get_u32(bytes, 0) != MAGIC {
            return None;
        }
        if get_u32(bytes, 48) != crc32c(&bytes[..48]) {
            return None;
        }
        let version = get_u16(bytes, 4);
        if !(VERSION..=VERSION_WITH_PACKING).contains(&version) {
            let found = u32::from(version);
            return Some(Err(JournalError::Format {
                file: SUPERBLOCK_FILE,
                found,
            }));
        }
        let table = (
            get_u32(bytes, 40),
            get_u32(bytes, 44).wrapping_mul(UNIT as u32),
        );
        Some(Ok(Self {
            version,
            clean: get_u16(bytes, 6) == 1,
            generation: get_u64(bytes, 8),
            incarnation: get_u64(bytes, 16),
            flushed: Sequence(get_u64(bytes, 24)),
            session: get_u32(bytes, 32),
            replay_from: get_u32(bytes, 36),
            table: (table.0 > 0).then_some(table),
        }))
    }
}
