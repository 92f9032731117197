//! What a read takes from the device: ranges that cover its payloads, and the slices cut from them.

use bytes::Bytes;

use crate::base::Position;
use crate::base::limits::CHECKED_BYTES_PER_TURN_MAX;
use crate::journal::entry::Slice;
use crate::journal::error::JournalError;
use crate::journal::format::group::UNIT;
use crate::journal::index::book::Book;
use crate::journal::requests::ReadToken;
use crate::runtime::{DiskError, DiskOutput, FileId};

use super::plan::Place;
use super::windows::WindowId;

/// Neighbours on disk are fetched in one read, up to this size and over gaps up to a quarter.
const RANGE_BYTES_MAX: u64 = 1 << 20;
const RANGE_GAP_MAX: u64 = RANGE_BYTES_MAX / 4;

/// Bytes of one segment.
#[derive(Debug)]
pub struct Range {
    pub segment: u32,
    pub file: FileId,
    pub start: u32,
    pub end: u32,
    /// The window that it is, if it is not read for this reader alone.
    pub window: Option<WindowId>,
    pub bytes: Option<Result<Bytes, DiskError>>,
}

impl Range {
    /// A window that is in memory, or that is on its way there.
    pub fn window(book: &Book, id: WindowId, start: u32, bytes: Option<Bytes>) -> Self {
        Self {
            segment: id.segment,
            file: file_of(book, id.segment),
            start,
            end: start,
            window: Some(id),
            bytes: bytes.map(Ok),
        }
    }
}

/// Where a payload comes from: memory, or the range of this number.
#[derive(Debug)]
pub enum Source {
    Memory(Bytes),
    Disk(usize),
}

/// The bytes read from the device whose checksums one turn may still compute.
#[derive(Debug, Default)]
pub struct CheckShare {
    taken: u64,
}

impl CheckShare {
    /// A payload that is larger than the share is checked alone.
    fn take(&mut self, length: u32) -> bool {
        let after = self.taken + u64::from(length);
        let fits = self.taken == 0 || after <= CHECKED_BYTES_PER_TURN_MAX.0;
        if fits {
            self.taken = after;
        }
        fits
    }
}

/// A read that waits for the device.
#[derive(Debug)]
pub struct Waiting {
    pub token: ReadToken,
    pub places: Vec<(Place, Source)>,
    pub ranges: Vec<Range>,
    pub missing: usize,
    /// Of the first places, as far as they have been checked.
    pub slices: Vec<Slice>,
    /// How often its first payload was read again, because it was not what was written.
    pub again: u32,
}

/// The range that covers `place`, made or made longer if none does.
pub fn cover(ranges: &mut Vec<Range>, book: &Book, place: &Place) -> usize {
    cover_within(ranges, book, place, RANGE_GAP_MAX)
}

/// As `cover`; a range grows over at most `gap_max` bytes that are not wanted.
#[inline]
pub fn cover_within(ranges: &mut Vec<Range>, book: &Book, place: &Place, gap_max: u64) -> usize {
    let start = place.at / UNIT as u32 * UNIT as u32;
    let end = (place.at + place.row.length.max(1)).next_multiple_of(UNIT as u32);
    if let Some(last) = ranges.last_mut() {
        let close = last.window.is_none()
            && last.segment == place.segment
            && start >= last.start
            && u64::from(start) <= u64::from(last.end) + gap_max
            && u64::from(end.max(last.end) - last.start) <= RANGE_BYTES_MAX;
        if close {
            last.end = last.end.max(end);
            return ranges.len() - 1;
        }
    }
    ranges.push(Range {
        segment: place.segment,
        file: file_of(book, place.segment),
        start,
        end,
        window: None,
        bytes: None,
    });
    ranges.len() - 1
}

pub fn file_of(book: &Book, segment: u32) -> FileId {
    let segment = book.segments.get(&segment);
    segment.map_or(FileId(0), |segment| segment.file)
}

impl Waiting {
    /// The slices in order, up to the first that can not be had; its error if it is the first.
    /// None: `share` does not suffice for the checksums of all; a later call goes on from there.
    pub fn assemble(&mut self, share: &mut CheckShare) -> Option<Result<Vec<Slice>, JournalError>> {
        for (place, source) in &self.places[self.slices.len()..] {
            let slice = match source {
                Source::Memory(payload) => Ok(payload.clone()),
                Source::Disk(_) if !share.take(place.row.length) => return None,
                Source::Disk(range) => cut(&self.ranges[*range], place),
            };
            match slice {
                Ok(payload) => self.slices.push(Slice {
                    head: place.row.head(),
                    payload,
                }),
                Err(error) if self.slices.iter().all(|slice| slice.head.is_hole()) => {
                    self.slices.clear();
                    return Some(Err(damaged(place, error)));
                }
                Err(_) => break,
            }
        }
        Some(Ok(std::mem::take(&mut self.slices)))
    }
}

/// The error of an entry that can not be read; a device that fails altogether says so itself.
fn damaged(place: &Place, error: JournalError) -> JournalError {
    let file = match error {
        JournalError::Checksum { file, .. } => file,
        JournalError::Device(error) if error.is_medium() => error.file,
        other => return other,
    };
    JournalError::Lost {
        file,
        at: Position(u64::from(place.at)),
        first: place.row.first,
        end: place.row.end(),
    }
}

fn cut(range: &Range, place: &Place) -> Result<Bytes, JournalError> {
    let at = Position(u64::from(place.at));
    let bytes = match &range.bytes {
        Some(Ok(bytes)) => bytes,
        Some(Err(error)) => return Err(JournalError::Device(*error)),
        None => return Err(JournalError::Device(unexpected(range.file, at))),
    };
    let start = (place.at - range.start) as usize;
    let end = start + place.row.length as usize;
    if end > bytes.len() {
        return Err(JournalError::Checksum {
            file: range.file,
            at,
            expected: place.row.body_sum,
            found: 0,
        });
    }
    let payload = bytes.slice(start..end);
    match place.row.check(&payload) {
        Ok(()) => Ok(payload),
        Err((expected, found)) => Err(JournalError::Checksum {
            file: range.file,
            at,
            expected,
            found,
        }),
    }
}

pub fn block_of(
    result: Result<DiskOutput, DiskError>,
    file: FileId,
    at: u32,
) -> Result<Bytes, DiskError> {
    match result {
        Ok(DiskOutput::Read(block)) => Ok(block.freeze()),
        Ok(_) => Err(unexpected(file, Position(u64::from(at)))),
        Err(error) => Err(error),
    }
}

fn unexpected(file: FileId, at: Position) -> DiskError {
    DiskError {
        call: "read (another operation's end)",
        file,
        at,
        errno: 0,
    }
}
