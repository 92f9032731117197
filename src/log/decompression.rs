//! The limit on the decompressed size of a batch, which a broker with little memory lowers.

use thalweg_base::limits::BATCH_BYTES_MAX;
use thalweg_wire::batch::{CheckedBatch, Codec, Walk, Wanted};

/// The limit and the cost of decompression on one shard.
#[derive(Clone, Copy, Debug)]
pub struct Decompression {
    /// The decompressed bytes of a produced batch that may be in memory at once.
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
