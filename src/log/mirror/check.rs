//! Stateless validation of a mirror append. It reads only headers and checksums, because the source
//! has accepted the records.

use bytes::Bytes;

use super::{ENTRY_COST, MirrorError};
use crate::offset::Offset;
use crate::partitions::Appended;
use thalweg_base::crc::crc32c;
use thalweg_base::limits::BATCH_BYTES_MAX;
use thalweg_wire::batch::{BATCH_HEAD_BYTES, BATCH_HEADER_BYTES, BatchError, BatchHeader};
use thalweg_wire::mirror::{APPEND_BYTES_MAX, APPEND_GAPS_MAX, MirrorAppend};

/// The most offsets in all gaps of one append. A hole covers up to `u32::MAX` of them.
const GAP_OFFSETS_MAX: i64 = APPEND_GAPS_MAX as i64 * u32::MAX as i64;
/// The highest offset at which a copied batch or log may begin, so that no later one overflows.
const OFFSET_MAX: i64 = 1 << 62;
/// The position of the magic byte, in every message format.
const MAGIC_AT: usize = 16;

/// One partition's mirror append that has passed every check that needs no state.
#[derive(Clone, Debug)]
pub struct CheckedAppend {
    pub(super) request: MirrorAppend,
    /// The batches, back to back.
    pub(super) batches: Bytes,
    /// The size and the first offset of the largest batch.
    pub(super) largest: (usize, Offset),
    pub(super) has_transactions: bool,
}

/// A validation in progress, which may take several turns.
#[derive(Debug)]
pub struct MirrorCheck {
    append: CheckedAppend,
    /// The number of bytes that are checked, and the offset after their last batch.
    position: usize,
    end: Offset,
    gaps: usize,
    gap_offsets: i64,
    records: u32,
}

impl CheckedAppend {
    /// Returns the append that must follow this one's commit, unless this one is complete.
    ///
    /// The log start never passes the high watermark: replicas take all that is below a log start
    /// for committed. So one beyond it is set in a further round.
    pub fn next_round(&self, appended: &Appended) -> Option<Self> {
        let (end, log_start) = (appended.base_offset.0, self.request.log_start);
        let has_start = appended.log_start.0.max(0) >= log_start;
        if end == self.request.expected_end && !(has_start && self.batches.is_empty()) {
            return Some(self.clone());
        }
        if has_start {
            return None;
        }
        Some(MirrorCheck::new(MirrorAppend::new(end, log_start), Bytes::new()).append)
    }
}

impl MirrorCheck {
    pub fn new(request: MirrorAppend, batches: Bytes) -> Self {
        Self {
            append: CheckedAppend {
                request,
                batches,
                largest: (0, Offset(0)),
                has_transactions: false,
            },
            position: 0,
            end: Offset(request.expected_end),
            gaps: 0,
            gap_offsets: 0,
            records: 0,
        }
    }

    /// Returns the numbers of records and bytes that are checked.
    pub fn counts(&self) -> (u32, u32) {
        (self.records, self.position as u32)
    }

    /// Checks batches, and deducts their cost from `budget`. Returns `None` if that runs out first.
    ///
    /// # Errors
    /// The reason why the append cannot be stored.
    pub fn step(&mut self, budget: &mut usize) -> Result<Option<CheckedAppend>, MirrorError> {
        let CheckedAppend {
            request, batches, ..
        } = &self.append;
        let (log_start, length) = (Offset(request.log_start), batches.len());
        if request.closes && (length > 0 || log_start.0 >= 0) {
            return Err(MirrorError::ClosesWithContent);
        }
        while self.position < length {
            if *budget == 0 {
                return Ok(None);
            }
            let size = self.check_next()?;
            *budget = budget.saturating_sub(size + ENTRY_COST);
        }
        self.skip_to(log_start.max(self.end))?;
        Ok(Some(self.append.clone()))
    }

    /// Checks the next batch, and returns its size.
    fn check_next(&mut self) -> Result<usize, MirrorError> {
        let rest = &self.append.batches[self.position..];
        let claimed = rest.first_chunk().copied().map(i64::from_be_bytes);
        let first = claimed.map_or(self.end, Offset);
        let (header, bytes) = check_batch(rest).map_err(|why| MirrorError::Batch(first, why))?;
        let exceeds_append = self.position > 0 && self.position + bytes > APPEND_BYTES_MAX;
        if exceeds_append || bytes > BATCH_BYTES_MAX.as_usize() {
            return Err(MirrorError::TooLarge { first, bytes });
        }
        if first < self.end {
            let end = self.end;
            return Err(MirrorError::Overlap { first, end });
        }
        self.gaps += usize::from(first > self.end);
        self.skip_to(first)?;
        self.end = Offset(header.last_offset() + 1);
        self.position += bytes;
        self.records = self.records.saturating_add(header.count.unsigned_abs());
        self.append.largest = self.append.largest.max((bytes, first));
        self.append.has_transactions |= header.is_transactional();
        Ok(bytes)
    }

    /// Accounts for the holes from the end so far up to `next`.
    fn skip_to(&mut self, next: Offset) -> Result<(), MirrorError> {
        self.gap_offsets = self.gap_offsets.saturating_add(next.0 - self.end.0);
        if self.gaps > APPEND_GAPS_MAX || self.gap_offsets > GAP_OFFSETS_MAX || next.0 > OFFSET_MAX
        {
            return Err(MirrorError::Gaps(next));
        }
        Ok(())
    }
}

/// Checks the batch that `bytes` begin with. Returns its header and size.
fn check_batch(bytes: &[u8]) -> Result<(BatchHeader, usize), BatchError> {
    match bytes.get(MAGIC_AT).map(|magic| magic.cast_signed()) {
        Some(2) | None => {}
        Some(found @ (0 | 1)) => return Err(BatchError::OldMagic { found }),
        Some(found) => return Err(BatchError::UnknownMagic { found }),
    }
    let header = BatchHeader::parse(bytes)?;
    let (claimed, found) = (header.batch_length, bytes.len());
    let size = header
        .size()
        .filter(|size| (BATCH_HEADER_BYTES..=found).contains(size));
    let size = size.ok_or(BatchError::LengthMismatch { claimed, found })?;
    let (claimed, found) = (header.crc, crc32c(&bytes[BATCH_HEAD_BYTES..size]));
    if claimed != found {
        return Err(BatchError::Crc { claimed, found });
    }
    if header.codec().is_none() {
        let bits = header.attributes & 0x07;
        return Err(BatchError::UnknownCodec { bits });
    }
    let (count, last_offset_delta) = (header.count, header.last_offset_delta);
    if count < 0 || last_offset_delta < (count - 1).max(0) {
        return Err(BatchError::CountMismatch {
            count,
            last_offset_delta,
        });
    }
    if header.is_transactional() && !header.has_producer_id() {
        return Err(BatchError::BadProducerFields);
    }
    Ok((header, size))
}
