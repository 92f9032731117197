//! Removes records from batches during compaction.
//!
//! A batch keeps its offsets, producer and codec, and retained records keep their offsets and
//! timestamps. Tombstones outlive the records they delete, until the delete horizon stored in the
//! base timestamp (KIP-534).

use bytes::{BufMut, Bytes};

use super::builder::{pack, put_varlong, seal};
use super::check::BatchError;
use super::header::{BatchHeader, CODEC_MASK, TimestampType};
use super::views::{RecordView, look_at_records, view};
use crate::cursor::Cursor;

/// The result of filtering a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Thinned {
    /// The batch is unchanged.
    Same,
    Fewer(Bytes),
    /// No record is retained.
    Empty,
}

/// Filters a batch, calling `retain` once per record in order. If a tombstone or marker is
/// retained, sets the delete horizon to `removal_ms` unless the batch already has one.
///
/// `bytes_max` limits the decompressed size, and so the working memory and the result.
pub fn thin(
    batch: &Bytes,
    bytes_max: usize,
    removal_ms: i64,
    mut retain: impl FnMut(&RecordView<'_>) -> bool,
) -> Result<Thinned, BatchError> {
    let mut header = BatchHeader::parse(batch)?;
    let (mut count, mut latest) = (0_i32, -1);
    let mut needs_horizon = header.is_control();
    // Retained records are copied verbatim, since records do not refer to each other.
    let mut kept = Vec::new();
    look_at_records(batch, bytes_max, |record| {
        if retain(record) {
            count = count.saturating_add(1);
            latest = record.timestamp.max(latest);
            needs_horizon |= !record.has_value;
            put_varlong(&mut kept, record.bytes.len() as i64);
            kept.put_slice(record.bytes);
        }
    })?;
    if count == 0 {
        return Ok(Thinned::Empty);
    }
    let is_new = needs_horizon && header.removal_ms().is_none();
    if header.count == count && !is_new {
        return Ok(Thinned::Same);
    }
    if is_new {
        let before = header;
        header.set_delete_horizon(removal_ms);
        kept = rebase_timestamps(&kept, &before, &header)?;
    }
    header.count = count;
    if header.timestamp_type() == TimestampType::CreateTime {
        header.max_timestamp = latest;
    }
    let codec = header.valid_codec()?;
    let limit = kept.len();
    let (_, batch) = pack(header, codec.into(), &kept).ok_or(BatchError::TooLarge { limit })?;
    Ok(Thinned::Fewer(batch))
}

/// Returns the batch without records. The header preserves the producer state and offset range.
pub fn bare(batch: &Bytes) -> Result<Bytes, BatchError> {
    let mut header = BatchHeader::parse(batch)?;
    header.attributes &= !CODEC_MASK;
    header.count = 0;
    Ok(seal(header, &[]).1)
}

/// Re-encodes the records' timestamp deltas relative to the base timestamp of `header`.
fn rebase_timestamps(
    records: &[u8],
    before: &BatchHeader,
    header: &BatchHeader,
) -> Result<Vec<u8>, BatchError> {
    let mut rest = Cursor::new(records);
    let mut rebased = Vec::with_capacity(records.len());
    let mut start = Vec::new();
    while rest.remaining() > 0 {
        let record = next(&mut rest, before).ok_or(BatchError::RecordMalformed)?;
        start.clear();
        start.put_u8(0);
        put_varlong(
            &mut start,
            record.timestamp.wrapping_sub(header.base_timestamp),
        );
        let length = start.len().saturating_add(record.after_timestamp.len());
        put_varlong(&mut rebased, length as i64);
        rebased.put_slice(&start);
        rebased.put_slice(record.after_timestamp);
    }
    Ok(rebased)
}

fn next<'a>(rest: &mut Cursor<'a>, header: &BatchHeader) -> Option<RecordView<'a>> {
    let length = rest.varint().ok()?;
    let bytes = rest.take(usize::try_from(length).ok()?).ok()?;
    view(header, bytes)
}
