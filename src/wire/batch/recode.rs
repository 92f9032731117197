//! Recompression of batches for topics with a fixed `compression.type`.

use std::io::BufRead;

use bytes::Bytes;

use super::builder::pack;
use super::check::CheckedBatch;
use super::compress::Compression;
use super::decompress;
use super::header::{BATCH_HEADER_BYTES, BatchHeader, Codec};
use super::walk::{Flaw, Walk, Wanted};

/// Recompresses a batch with `to`. Updates the length, CRC, codec and max timestamp; the other
/// header fields and the records are unchanged.
///
/// Also validates the records, since the broker will not decompress them again. `bytes_max` limits
/// their decompressed size, and so the temporary memory. Adds the bytes processed to `cost`, even
/// on failure.
pub fn recode(
    batch: &CheckedBatch,
    to: Compression,
    bytes_max: usize,
    cost: &mut usize,
) -> Result<CheckedBatch, Flaw> {
    let plain = plain(batch, bytes_max, cost)?;
    let walk = validate(&plain)?;
    let records = plain.bytes.get(BATCH_HEADER_BYTES..).unwrap_or_default();
    let header = BatchHeader {
        max_timestamp: walk.latest(),
        ..plain.header
    };
    let (header, bytes) = pack(header, to, records).ok_or(Flaw::Compression)?;
    Ok(CheckedBatch {
        header,
        codec: to.codec,
        bytes,
        validated: walk.validated(),
    })
}

/// Decompresses a batch. The header keeps the original length and CRC.
fn plain(batch: &CheckedBatch, bytes_max: usize, cost: &mut usize) -> Result<CheckedBatch, Flaw> {
    if batch.codec == Codec::None {
        *cost = cost.saturating_add(batch.bytes.len());
        return Ok(batch.clone());
    }
    let packed = batch.bytes.slice(BATCH_HEADER_BYTES..);
    let stream = decompress::open(batch.codec, packed, bytes_max);
    let mut stream = stream.map_err(|_| Flaw::Decompression)?;
    let mut header = batch.header;
    header.attributes &= !batch.codec.bits();
    let mut bytes = header.encode().to_vec();
    loop {
        let more = stream.fill_buf().map_err(decompress::flaw_of)?;
        let count = more.len();
        if count == 0 {
            break;
        }
        *cost = cost.saturating_add(count);
        if bytes.len().saturating_add(count) > bytes_max.saturating_add(BATCH_HEADER_BYTES) {
            return Err(Flaw::TooLarge);
        }
        bytes.extend_from_slice(more);
        stream.consume(count);
    }
    Ok(CheckedBatch {
        header,
        codec: Codec::None,
        bytes: Bytes::from(bytes),
        validated: None,
    })
}

/// Validates the records, and returns the finished walk.
fn validate(plain: &CheckedBatch) -> Result<Walk, Flaw> {
    let walk = Walk::new(plain, Wanted::ANYTHING, usize::MAX);
    let mut walk = walk.map_err(|_| Flaw::Decompression)?;
    while !walk.walk_until(plain, usize::MAX)? {}
    Ok(walk)
}
