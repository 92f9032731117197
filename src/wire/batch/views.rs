//! Borrowed views of a batch's records, for compaction, which inspects all and keeps few.
//!
//! The reference-counted slices of a `Record` cost several times as much as parsing its fields.

use std::io::Read;

use bytes::{Buf, Bytes};

use super::check::BatchError;
use super::header::{BatchHeader, TimestampType};
use super::records::{Source, records};
use super::walk::{NULL, decode_length, headers_end, skip_field, unzigzag, varint};

/// A borrowed view of one record.
#[derive(Clone, Copy, Debug)]
pub struct RecordView<'a> {
    pub offset: i64,
    /// The timestamp, as in `Record::timestamp`.
    pub timestamp: i64,
    pub key: Option<&'a [u8]>,
    pub has_value: bool,
    /// The encoded record, without its length prefix.
    pub(super) bytes: &'a [u8],
    /// The part of `bytes` after the timestamp delta.
    pub(super) after_timestamp: &'a [u8],
}

/// Calls `visit` for each record in order, up to the first malformed one. Limits and errors are as
/// for `records`, except that headers use no memory.
pub fn look_at_records(
    batch: &Bytes,
    bytes_max: usize,
    mut visit: impl FnMut(&RecordView<'_>),
) -> Result<(), BatchError> {
    let mut records = records(batch, bytes_max)?;
    let mut copy = Vec::new();
    for _ in 0..records.header.count {
        let length = records.begin_one()?;
        let bytes: &[u8] = match &mut records.source {
            Source::Plain(rest) => rest.get(..length).ok_or(BatchError::RecordMalformed)?,
            Source::Compressed(stream) => {
                copy.clear();
                // The buffer grows with the actual data, not with the claimed length.
                let read = stream.by_ref().take(length as u64).read_to_end(&mut copy);
                if read.ok() != Some(length) {
                    return Err(BatchError::Decompression);
                }
                &copy
            }
        };
        let seen = view(&records.header, bytes).ok_or(BatchError::RecordMalformed)?;
        visit(&seen);
        if let Source::Plain(rest) = &mut records.source {
            rest.advance(length);
        }
    }
    Ok(())
}

/// Parses an encoded record, or returns `None` if it is malformed.
pub(super) fn view<'a>(header: &BatchHeader, bytes: &'a [u8]) -> Option<RecordView<'a>> {
    // Skip the unused attributes byte.
    let mut at = 1;
    let time = unzigzag(varint(bytes, &mut at, true)?);
    let behind_time = bytes.get(at..)?;
    let offset = unzigzag(varint(bytes, &mut at, false)?);
    let key = field(bytes, &mut at)?;
    let value = field(bytes, &mut at)?;
    let mut headers_max = u64::MAX;
    let end = match bytes.get(at)? {
        0 => at.wrapping_add(1),
        _ => headers_end(bytes, at, &mut headers_max)?,
    };
    let timestamp = match header.timestamp_type() {
        TimestampType::CreateTime => header.base_timestamp.checked_add(time)?,
        TimestampType::LogAppendTime => header.max_timestamp,
    };
    (end == bytes.len()).then_some(RecordView {
        offset: header.base_offset.checked_add(offset)?,
        timestamp,
        key,
        has_value: value.is_some(),
        bytes,
        after_timestamp: behind_time,
    })
}

/// Reads a key or value. The outer `None` is an error, the inner one a null.
#[inline(always)]
fn field<'a>(bytes: &'a [u8], at: &mut usize) -> Option<Option<&'a [u8]>> {
    let length = skip_field(bytes, at)?;
    if length == NULL {
        return Some(None);
    }
    let start = at.checked_sub(decode_length(length))?;
    bytes.get(start..*at).map(Some)
}
