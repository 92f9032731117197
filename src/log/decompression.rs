//! The limit on the decompressed size of a batch, which a broker with little memory lowers.

use thalweg_base::limits::BATCH_BYTES_MAX;
use thalweg_wire::batch::{BATCH_HEADER_BYTES, CheckedBatch, Codec, Flaw, Walk, Wanted};

/// The zstd window that the decoder accepts with any limit.
const ZSTD_WINDOW_BYTES: u64 = 8 << 20;

/// The limit and the cost of decompression on one shard.
#[derive(Clone, Copy, Debug)]
pub struct Decompression {
    /// The decompressed bytes of a produced batch that may be in memory at once. A power of two, as
    /// zstd's limit is.
    pub bytes_max: usize,
    /// Decompressed bytes validated by appends since the last `Partitions::take_walked`.
    pub walked: usize,
}

impl Default for Decompression {
    fn default() -> Self {
        Self {
            bytes_max: BATCH_BYTES_MAX.as_usize(),
            walked: 0,
        }
    }
}

/// Starts the validation of a produced batch, unless its compressed data cannot be valid.
///
/// Validation keeps only the codec's window in memory, so `bytes_max` limits all records only if
/// they need keys. Compaction holds those as a whole.
pub fn start_walk(batch: &CheckedBatch, wanted: Wanted, bytes_max: usize) -> Option<Walk> {
    let mut walk = Walk::new(batch, wanted, bytes_max).ok()?;
    if batch.codec != Codec::None && !wanted.key {
        walk.allow(BATCH_BYTES_MAX.as_usize());
    }
    Some(walk)
}

/// Returns the limit for a stored batch, given that for a produced one. The records of an
/// uncompressed batch always fit.
pub fn stored_bytes_max(batch: &[u8], bytes_max: usize) -> usize {
    (bytes_max + batch.len()).min(BATCH_BYTES_MAX.as_usize())
}

/// Returns `Flaw::TooLarge` if decompression has failed only because `bytes_max` is lowered. A
/// decoder reports a window or block above its limit as it reports corruption.
pub(super) fn cause_of(flaw: Flaw, batch: &CheckedBatch, bytes_max: usize) -> Flaw {
    let body = batch.bytes.get(BATCH_HEADER_BYTES..).unwrap_or_default();
    let (needed, allowed) = match (flaw, batch.codec) {
        (Flaw::Decompression, Codec::Zstd) => (zstd_window(body), ZSTD_WINDOW_BYTES),
        (Flaw::Decompression, Codec::Snappy) => (snappy_block(body), 0),
        _ => return flaw,
    };
    if needed > allowed.max(bytes_max as u64) && needed <= BATCH_BYTES_MAX.0 {
        Flaw::TooLarge
    } else {
        flaw
    }
}

/// Returns the window size in the header of a zstd frame (RFC 8878, 3.1.1.1), or else 0.
fn zstd_window(frame: &[u8]) -> u64 {
    match frame.strip_prefix(b"\x28\xb5\x2f\xfd") {
        Some(&[flags, window, ..]) if flags & 0x20 == 0 => {
            (8 + u64::from(window & 7)) << (7 + (window >> 3))
        }
        // The window of a single segment is its content size, which here has four bytes.
        Some(&[flags, a, b, c, d, ..]) if flags & 0xC3 == 0x80 => {
            u32::from_le_bytes([a, b, c, d]).into()
        }
        _ => 0,
    }
}

/// Returns the decompressed size with which a raw snappy block begins, as a varint.
fn snappy_block(block: &[u8]) -> u64 {
    let more = block.iter().take(4).take_while(|it| **it >= 0x80).count();
    let digits = block.iter().take(more + 1).rev();
    digits.fold(0, |size, digit| (size << 7) | u64::from(digit & 0x7F))
}
