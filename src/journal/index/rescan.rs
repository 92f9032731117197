//! Rebuilding a sealed segment's index from its groups when the footer is unreadable.
//!
//! Headers and tables have their own checksums, so a bad footer page costs only this scan, and a
//! bad group only its own entries. Payloads are verified when they are read.
//!
//! Entries not found here count as lost until the next restart. So a bad block is retried on its
//! own, more often than elsewhere, before it is skipped, and the cleaner does not touch a segment
//! with an incomplete index.
//!
//! A sorted file has no groups. It gets here if a page is unreadable in both of its footers, and
//! its index is rebuilt from the other pages of rows.

use crate::entry::Sequence;
use crate::format::group::{BadHeader, Header, Row, UNIT, rows};
use crate::format::pages::{PageId, Record, is_valid_page};
use crate::format::sorted::SortedHeader;
use thalweg_base::limits::{READS_AGAIN_MAX, RESCAN_TRIES, UNREADABLE_IN_RESCAN_MAX};
use thalweg_base::{ByteCount, Position};
use thalweg_runtime::{DiskError, FileId};

use super::catalog::Segment;
use super::runs::Runs;
use super::segment::SegmentIndex;

/// The read size, unless a group is longer.
const WINDOW_BYTES: u64 = 1 << 20;

/// An incremental scan over the write groups of a segment.
#[derive(Debug)]
pub struct Rescan {
    segment: u32,
    file: FileId,
    incarnation: u64,
    /// The header of a sorted file.
    sorted: Option<SortedHeader>,
    /// The position of the next read, and the end of the segment's groups. In a sorted file, they
    /// count from the start of a footer.
    at: u64,
    end: u64,
    window: u64,
    /// Whether the next read covers exactly one group.
    one_group: bool,
    /// Retries at the current position, and retries left for the whole scan.
    tries: u32,
    retries_left: u32,
    /// The last group found.
    sequence: Sequence,
    session: u32,
    index: SegmentIndex,
    runs: Runs,
    /// The number of 4 KiB units that belong to no readable group.
    lost: u32,
    /// The number of 4 KiB units whose reads failed.
    unreadable: u32,
    error: Option<DiskError>,
}

/// Retries for a block without a group's magic number, which is usually the inside of a lost group.
const FOREIGN_TRIES: u32 = 1;

/// The result of parsing the bytes at one position.
enum Parsed {
    Group(Header, Vec<(Row, u32)>),
    /// A group of this length, which extends past the bytes read.
    Longer(u64),
    /// A group that is corrupt or belongs to another segment.
    Damaged,
    /// Bytes that do not start with a group header.
    Foreign,
}

impl Rescan {
    pub fn of(segment: &Segment, incarnation: u64) -> Self {
        let range = match segment.sorted {
            Some(SortedHeader { footer, .. }) => {
                u64::from(footer.run_pages()) * UNIT as u64..footer.bytes()
            }
            None => 0..u64::from(segment.used),
        };
        Self {
            segment: segment.number,
            file: segment.file,
            incarnation,
            sorted: segment.sorted,
            at: range.start,
            end: range.end,
            window: WINDOW_BYTES,
            one_group: false,
            tries: 0,
            retries_left: READS_AGAIN_MAX,
            sequence: Sequence(0),
            session: 0,
            index: SegmentIndex::default(),
            runs: Runs::default(),
            lost: 0,
            unreadable: 0,
            error: None,
        }
    }

    /// Returns the next range to read, or `None` when the scan is over.
    pub fn next_read(&self) -> Option<(FileId, Position, ByteCount)> {
        let left = self.end.saturating_sub(self.at);
        let more = left > 0 && self.error.is_none();
        more.then(|| {
            if let Some(header) = self.sorted {
                let footer = header.footers()[self.tries as usize % 2];
                let at = Position(u64::from(footer.at) + self.at);
                return (self.file, at, ByteCount(UNIT as u64));
            }
            let length = ByteCount(self.window.min(left));
            (self.file, Position(self.at), length)
        })
    }

    /// Processes the result of the read that `next_read` returned.
    pub fn on_read(&mut self, piece: Result<&[u8], DiskError>) {
        if let Some(header) = self.sorted {
            return self.on_page_read(header, piece);
        }
        let one_group = std::mem::take(&mut self.one_group);
        let may_be_smaller = self.window > UNIT as u64 && !one_group;
        match piece {
            Ok(bytes) if bytes.len() >= UNIT => self.walk(bytes),
            Ok(_) if may_be_smaller => self.window = UNIT as u64,
            // Not a media error, so skipping the block would not help.
            Err(error) if !error.is_medium() => self.error = Some(error),
            Err(_) if may_be_smaller => self.window = UNIT as u64,
            Ok(_) | Err(_) if self.retry(RESCAN_TRIES) => {}
            Ok(_) => self.skip(),
            Err(error) => self.skip_unreadable(error),
        }
    }

    fn on_page_read(&mut self, header: SortedHeader, piece: Result<&[u8], DiskError>) {
        let id = PageId {
            segment: self.segment,
            page: (self.at / UNIT as u64) as u32,
        };
        let page = piece
            .ok()
            .filter(|page| is_valid_page(page, self.incarnation, id));
        match (
            page.and_then(|page| header.footer.records(id.page, page)),
            piece,
        ) {
            (Some(records), _) => {
                for record in records {
                    // The runs of a footer are truncated already, so only their rows count.
                    if let Record::Row(_, record) = record
                        && record.row.kind.is_data()
                    {
                        self.runs.push(&mut self.index, &record.row, record.at);
                    }
                }
                self.advance(UNIT as u64);
            }
            (None, Err(error)) if !error.is_medium() => self.error = Some(error),
            (None, _) if self.tries < RESCAN_TRIES => self.tries += 1,
            (None, Ok(_)) => self.skip(),
            (None, Err(error)) => self.skip_unreadable(error),
        }
    }

    fn skip_unreadable(&mut self, error: DiskError) {
        self.skip();
        self.unreadable += 1;
        if self.unreadable > UNREADABLE_IN_RESCAN_MAX {
            self.error = Some(error);
        }
    }

    /// Schedules a retry of the current block. Returns false if the retries are used up.
    fn retry(&mut self, max: u32) -> bool {
        let may = self.tries < max && self.retries_left > 0;
        if may {
            self.tries += 1;
            self.retries_left -= 1;
            self.window = UNIT as u64;
        }
        may
    }

    fn skip(&mut self) {
        self.lost += 1;
        self.window = self.window.min(WINDOW_BYTES);
        self.advance(UNIT as u64);
    }

    fn advance(&mut self, bytes: u64) {
        self.at += bytes;
        self.tries = 0;
    }

    fn walk(&mut self, bytes: &[u8]) {
        let start = self.at;
        let window = self.window;
        self.window = (window * 2).min(WINDOW_BYTES);
        while let Some(left) = bytes.get((self.at - start) as usize..)
            && left.len() >= UNIT
        {
            match self.parse(left) {
                Parsed::Group(header, rows) => {
                    self.sequence = header.sequence;
                    self.session = header.session;
                    rows.iter().for_each(|(row, at)| self.add(row, *at));
                    self.advance(u64::from(header.length));
                }
                Parsed::Longer(_) if self.at > start => return,
                // A group longer than the read is read again in full. An incomplete group is lost.
                Parsed::Longer(length) if length > window && self.at + length <= self.end => {
                    (self.window, self.one_group) = (length, true);
                    return;
                }
                Parsed::Foreign if self.retry(FOREIGN_TRIES) => return,
                Parsed::Longer(_) | Parsed::Damaged if self.retry(RESCAN_TRIES) => return,
                Parsed::Longer(_) | Parsed::Damaged | Parsed::Foreign => self.skip(),
            }
        }
    }

    fn parse(&self, bytes: &[u8]) -> Parsed {
        let header = match Header::read(bytes) {
            Ok(header) => header,
            Err(BadHeader::Foreign) => return Parsed::Foreign,
            Err(BadHeader::Malformed | BadHeader::Version(_)) => return Parsed::Damaged,
        };
        let is_ours = header.incarnation == self.incarnation
            && header.segment == self.segment
            && u64::from(header.at) == self.at
            && header.sequence > self.sequence
            && header.session >= self.session;
        if !is_ours {
            return Parsed::Damaged;
        }
        let Some(group) = bytes.get(..header.length as usize) else {
            return Parsed::Longer(u64::from(header.length));
        };
        if header.sum(group) != Header::stored_checksum(group) {
            return Parsed::Damaged;
        }
        match rows(&header, group) {
            Some(rows) => Parsed::Group(header, rows),
            None => Parsed::Damaged,
        }
    }

    fn add(&mut self, row: &Row, at: u32) {
        let offset = self.at as u32 + at;
        self.runs.push(&mut self.index, row, offset);
    }

    /// Returns the rebuilt index and whether it is complete.
    ///
    /// # Errors
    /// More than a few blocks were unreadable, or the device failed.
    pub fn finish(self) -> Result<(SegmentIndex, bool), DiskError> {
        if let Some(error) = self.error {
            return Err(error);
        }
        thalweg_base::error!(
            segment = self.segment,
            file = self.file.0,
            lost_bytes = u64::from(self.lost) * UNIT as u64,
            "the footer of a segment is damaged; its index was rebuilt from the rest of its file"
        );
        Ok((self.index, self.lost == 0))
    }
}

#[cfg(test)]
mod tests;
