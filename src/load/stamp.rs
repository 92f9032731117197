//! The stamp that identifies each record to the ledger.
//!
//! A value starts with a checksum (4 bytes), its stream (4), its position in the stream (8) and its
//! due time (4), all big-endian; filler follows. A stream is one producer's records for one
//! partition: `producer * partitions + partition`.
//!
//! The upper 20 bits of the position are the run's `Writer`.
//!
//! The checksum is the filler's CRC-32C, which is computed once per run, combined with a hash of
//! the other fields. So stamping a record does not read its filler.

use std::fmt;

use uuid::Uuid;

use thalweg_base::crc::crc32c;

pub const STAMP_BYTES: usize = 20;

const POSITION_BITS: u32 = 44;

/// A random number that tells the records of a run from those of other writers. It does not come
/// from the seed, which two generators may share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Writer(u64);

impl Writer {
    pub fn random() -> Self {
        // Zero is common in other producers' values.
        Self((Uuid::new_v4().as_u64_pair().0 >> POSITION_BITS).max(1))
    }

    /// Returns the `Stamp::position` of this writer's record at `position`.
    pub fn mark(self, position: u64) -> u64 {
        (self.0 << POSITION_BITS) | position
    }

    pub fn has_marked(self, stamp: Stamp) -> bool {
        stamp.position >> POSITION_BITS == self.0
    }

    /// Reverses `mark`.
    pub fn unmark(position: u64) -> u64 {
        position & ((1 << POSITION_BITS) - 1)
    }
}

impl fmt::Display for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:05x}", self.0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    pub stream: u32,
    pub position: u64,
    /// The due time in microseconds since the run began. It wraps after 71 minutes.
    pub due_us: u32,
}

impl Stamp {
    /// Encodes the stamp of a value whose remaining bytes have the checksum `filler_crc`.
    #[inline]
    pub fn encode(self, filler_crc: u32) -> [u8; STAMP_BYTES] {
        let mut bytes = [0; STAMP_BYTES];
        bytes[..4].copy_from_slice(&(filler_crc ^ self.hash()).to_be_bytes());
        bytes[4..8].copy_from_slice(&self.stream.to_be_bytes());
        bytes[8..16].copy_from_slice(&self.position.to_be_bytes());
        bytes[16..].copy_from_slice(&self.due_us.to_be_bytes());
        bytes
    }

    /// Parses the stamp without verifying it. Returns `None` if `value` is under 20 bytes.
    pub fn read(value: &[u8]) -> Option<Self> {
        Some(Self {
            stream: u32::from_be_bytes(value.get(4..8)?.try_into().ok()?),
            position: u64::from_be_bytes(value.get(8..16)?.try_into().ok()?),
            due_us: u32::from_be_bytes(value.get(16..20)?.try_into().ok()?),
        })
    }

    /// Parses the stamp, or returns `None` if the value's checksum does not match.
    pub fn read_checked(value: &[u8]) -> Option<Self> {
        let stamp = Self::read(value)?;
        let checksum = u32::from_be_bytes(*value.first_chunk()?);
        (crc32c(&value[STAMP_BYTES..]) ^ stamp.hash() == checksum).then_some(stamp)
    }

    /// Hashes the fields. The factors are odd, so a change of any one word changes the sum.
    fn hash(self) -> u32 {
        let words = [
            self.stream.wrapping_mul(0x9e37_79b1),
            ((self.position >> 32) as u32).wrapping_mul(0x85eb_ca6b),
            (self.position as u32).wrapping_mul(0xc2b2_ae35),
            self.due_us.wrapping_mul(0x27d4_eb2f),
        ];
        // A value of only zeroes must not be valid, so the sum starts at 1.
        words.into_iter().fold(1, u32::wrapping_add)
    }
}

/// Converts a time since the run began to the unit of `Stamp::due_us`.
pub fn wrapped_us(ns: u64) -> u32 {
    (ns / 1_000) as u32
}

/// Returns the time from `due_us` until `now_ns`.
pub fn waited_ns(due_us: u32, now_ns: u64) -> u64 {
    u64::from(wrapped_us(now_ns).wrapping_sub(due_us)) * 1_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_is_read_as_it_was_written_and_any_flipped_bit_shows() {
        let stamp = Stamp {
            stream: 7,
            position: 1 << 40,
            due_us: 3,
        };
        let filler = [0x5a; 80];
        let value = [&stamp.encode(crc32c(&filler))[..], &filler].concat();

        assert_eq!(Stamp::read_checked(&value), Some(stamp));
        for bit in 0..value.len() * 8 {
            let mut changed = value.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Stamp::read_checked(&changed), None, "bit {bit}");
        }
    }

    #[test]
    fn a_wait_is_right_across_the_wrap_of_the_due_time() {
        let due_ns = u64::from(u32::MAX) * 1_000;

        assert_eq!(waited_ns(wrapped_us(due_ns), due_ns + 5_000), 5_000);
    }
}
