//! The sources of a segment's rows during recovery: its footer, or else its groups.
//!
//! Reads are few and large. A footer is read through a sliding window, and nearby checkpoint
//! payloads are read together.

use std::collections::HashMap;
use std::ops::Range;

use crate::entry::{Sequence, StreamId};
use crate::error::JournalError;
use crate::format::group::{Row, UNIT, rows_in};
use crate::format::pages::{Footer, PageId, RUNS_PER_PAGE, Record, belongs_to, is_valid_page};
use crate::format::sorted::SortedHeader;
use crate::index::parts::NONE;
use crate::index::saved::SavedSegment;
use thalweg_base::{ByteCount, Position};
use thalweg_runtime::disk::Found as FoundFile;
use thalweg_runtime::{Directory, FileId};

use super::scan::{Item, Reader, ScanFilter, ScannedGroup, bytes_of, payload_of, scan};
use super::torn::Loss;

/// Payloads at most this far apart are coalesced into one read.
const GAP_BYTES_MAX: u64 = 64 << 10;
/// The maximum size of a coalesced read.
const RANGE_BYTES_MAX: u64 = 1 << 20;

/// A segment to recover, with the footer or scanned groups that provide its rows.
pub struct Source {
    pub segment: u32,
    pub file: FoundFile,
    pub first: Sequence,
    pub used: u32,
    /// The footer, if it is known to be durable. Otherwise the rows come from `groups`.
    pub footer: Option<Footer>,
    /// The retained groups, each with its scan item number if `checked` is set.
    pub groups: Vec<(usize, ScannedGroup)>,
    /// Whether the groups were checked for losses, so that a `Loss` may refer to them.
    pub checked: bool,
    /// The item number of a loss after the last group, if this segment was checked on its own.
    pub ends_at: Option<usize>,
    /// Whether the rows are replayed to the caller, rather than only indexed.
    pub replayed: bool,
    /// The footer's pages, cached from verification until replay. Empty if they did not fit in
    /// memory.
    pub pages: Vec<u8>,
    /// Whether the file has flushed groups that are not part of the log.
    pub has_diverged: bool,
    /// The file's header, if it is a sorted one.
    pub sorted: Option<SortedHeader>,
}

/// A segment listed in the segment table but missing from the directory.
#[derive(Clone, Copy, Debug)]
pub struct MissingSegment {
    pub segment: u32,
    pub file: FileId,
    /// The widest range of groups that the segment may have held.
    pub first: Sequence,
    pub last: Sequence,
    /// Whether recovery needs the segment. If not, it may have been freed since the table was
    /// written.
    pub needed: bool,
}

/// A row found during recovery, with its payload's position.
pub struct FoundRow {
    pub item: usize,
    pub row: Row,
    pub at: u32,
    /// The row's run, if it came from a footer.
    pub run: Option<u32>,
    /// Whether the payload fails its checksum. Not checked for rows of intact groups or from a
    /// footer.
    pub corrupt: bool,
}

impl Source {
    /// Creates the source for a sealed segment listed in the segment table.
    pub fn of(saved: &SavedSegment, file: FoundFile, replayed: bool) -> Self {
        Self {
            segment: saved.number,
            file,
            first: saved.first,
            used: saved.used,
            footer: saved.footer,
            groups: Vec::new(),
            checked: false,
            ends_at: None,
            replayed,
            pages: Vec::new(),
            has_diverged: false,
            sorted: None,
        }
    }

    /// Creates the source for a sorted file, which describes itself.
    pub fn of_sorted(header: SortedHeader, file: FoundFile, replayed: bool) -> Self {
        let saved = SavedSegment {
            number: header.segment,
            file: file.file,
            used: header.length,
            first: header.first,
            footer: Some(header.footer),
        };
        Self {
            sorted: Some(header),
            ..Self::of(&saved, file, replayed)
        }
    }

    /// Scans a sealed segment without a readable footer. `before` is the next segment's first
    /// group.
    pub fn scan(
        &mut self,
        directory: &mut dyn Directory,
        incarnation: u64,
        before: Sequence,
    ) -> Result<(), JournalError> {
        let mut reader = Reader::new(directory, self.file);
        let filter = ScanFilter {
            before,
            ..ScanFilter::all(incarnation, self.segment)
        };
        let (items, used) = scan(&mut reader, filter)?;
        let groups = items.iter().filter_map(Item::group);
        self.groups = groups.map(|group| (0, group.clone())).collect();
        self.used = used;
        self.has_diverged |= reader.has_diverged;
        self.footer = None;
        Ok(())
    }

    /// Scans a segment that a durable table lists as sealed, so all its groups were flushed, and
    /// adds the missing ones to `losses`. `end` is the next segment's first group. Items are
    /// numbered from `item`; returns the next number.
    pub fn find_losses(
        &mut self,
        directory: &mut dyn Directory,
        incarnation: u64,
        mut item: usize,
        end: Sequence,
        losses: &mut Vec<Loss>,
    ) -> Result<usize, JournalError> {
        // A footer must not overwrite a last group that may be only temporarily unreadable.
        let used = self.used;
        self.scan(directory, incarnation, end)?;
        self.used = self.used.max(used);
        self.checked = true;
        let mut due = self.first.0;
        let mut miss = |item, first, end: u64| {
            if first < end {
                let (first, last) = (Sequence(first), Sequence(end - 1));
                losses.push(Loss { item, first, last });
            }
        };
        for (number, group) in &mut self.groups {
            let sequence = group.header.sequence.0;
            miss(item, due, sequence);
            due = sequence + u64::from(group.intact);
            // A group with corrupt payloads is a separate loss, since its table is intact.
            miss(item, due, sequence + 1);
            due = sequence + 1;
            *number = item;
            item += 1;
        }
        if end.0 < u64::MAX {
            miss(item, due, end.0);
        }
        self.ends_at = Some(item);
        Ok(item + 1)
    }

    /// Returns the listed footer, unless the replay or a sorted file's header vouches for it.
    fn unverified_footer(&self) -> Option<Footer> {
        let is_verified = self.replayed || self.sorted.is_some();
        self.footer.filter(|it| !is_verified && it.pages() > 0)
    }

    /// Returns the range that `lacks_footer` reads, if any.
    pub fn unverified_footer_end(&self) -> Option<(FileId, Position, ByteCount)> {
        let footer = self.unverified_footer()?;
        let at = u64::from(footer.at) + footer.bytes() - UNIT as u64;
        Some((self.file.file, Position(at), ByteCount(UNIT as u64)))
    }

    /// Returns whether the file lacks the last page of its listed footer. That page was written
    /// last, so no other version of the file has it. Replay verifies its own footers.
    pub fn lacks_footer(
        &self,
        directory: &mut dyn Directory,
        incarnation: u64,
    ) -> Result<bool, JournalError> {
        let Some(footer) = self.unverified_footer() else {
            return Ok(false);
        };
        let mut reader = FooterReader::new(directory, incarnation, self, footer);
        Ok(reader.page(footer.pages() - 1)?.is_none())
    }

    /// Returns the rows of the scanned groups, in order.
    pub fn rows_of_groups(
        &self,
        directory: &mut dyn Directory,
    ) -> Result<Vec<FoundRow>, JournalError> {
        let mut seen = Vec::new();
        let mut reader = Reader::new(directory, self.file);
        for (item, group) in &self.groups {
            let start = group.header.at;
            let rows = rows_in(&group.header, &group.table)
                .unwrap_or_default()
                .into_iter();
            // If the bytes differ from what the scan read, all payloads count as lost.
            let bytes = if group.intact {
                &[]
            } else {
                bytes_of(&mut reader, group)?.unwrap_or_default()
            };
            let fits = |row: &Row, at| payload_of(bytes, row, at).is_some_and(|it| row.matches(it));
            seen.extend(rows.map(|(row, at)| FoundRow {
                item: *item,
                row,
                at: start + at,
                run: None,
                corrupt: !group.intact && !fits(&row, at),
            }));
        }
        Ok(seen)
    }

    /// Reads the payloads of `rows`, which must be in disk order, keyed by position. Omits
    /// unreadable and corrupt ones.
    pub fn payloads(
        &self,
        directory: &mut dyn Directory,
        rows: &[&FoundRow],
    ) -> Result<HashMap<u32, Vec<u8>>, JournalError> {
        let mut found = HashMap::with_capacity(rows.len());
        let mut reader = Reader::with_window(directory, self.file, UNIT as u64);
        let mut rest = rows;
        while let Some(first) = rest.first() {
            let start = u64::from(first.at) / UNIT as u64 * UNIT as u64;
            let mut end = start;
            let count = rest.iter().take_while(|seen| {
                let last =
                    (u64::from(seen.at) + u64::from(seen.row.length)).next_multiple_of(UNIT as u64);
                let close = end == start
                    || (u64::from(seen.at) <= end + GAP_BYTES_MAX
                        && last.max(end) - start <= RANGE_BYTES_MAX);
                if close {
                    end = end.max(last);
                }
                close
            });
            let (together, others) = rest.split_at(count.count());
            // One read for all. Payloads that fail their checksum are reread individually.
            reader.view(start, (end.max(start + UNIT as u64) - start) as usize)?;
            for seen in together {
                if let Some(payload) = payload(&mut reader, &seen.row, seen.at)? {
                    found.insert(seen.at, payload.to_vec());
                }
            }
            rest = others;
        }
        Ok(found)
    }
}

/// Returns a row's payload if it is readable and matches its checksum.
pub fn payload<'r>(
    reader: &'r mut Reader<'_>,
    row: &Row,
    at: u32,
) -> Result<Option<&'r [u8]>, JournalError> {
    let start = at as usize / UNIT * UNIT;
    let skip = at as usize - start;
    let inside = skip..skip + row.length as usize;
    let units = inside.end.next_multiple_of(UNIT).max(UNIT);
    let range = inside.clone();
    let bytes = reader.view_of(start as u64, units, |bytes| {
        let payload = bytes.get(range.clone());
        payload.is_some_and(|payload| row.matches(payload))
    })?;
    Ok(bytes.and_then(|bytes| bytes.get(inside)))
}

/// A sequential reader of a segment's footer.
pub struct FooterReader<'a> {
    reader: Reader<'a>,
    /// The footer pages that the source has cached, if any.
    pages: &'a [u8],
    incarnation: u64,
    segment: u32,
    footer: Footer,
    /// The second footer of a sorted file, for pages that are invalid in the first.
    pub second: Option<Footer>,
    /// The end of the pages that are needed next, and so are read together.
    needed_until: u32,
    /// The number and the records of the page that `records` has parsed last.
    current: Option<(u32, Vec<Record>)>,
}

/// Consecutive rows of a footer, with their pages and the number of their run.
#[derive(Clone)]
struct RowRange {
    rows: Range<u32>,
    pages: Range<u32>,
    run: u32,
}

impl<'a> FooterReader<'a> {
    /// Creates a reader for `footer`, which must belong to `source`.
    pub fn new(
        directory: &'a mut dyn Directory,
        incarnation: u64,
        source: &'a Source,
        footer: Footer,
    ) -> Self {
        Self {
            reader: Reader::new(directory, source.file),
            pages: &source.pages,
            incarnation,
            segment: source.segment,
            footer,
            second: source.sorted.map(|header| header.footers()[1]),
            needed_until: footer.pages(),
            current: None,
        }
    }

    /// Returns a footer page, or `None` if it is invalid.
    pub fn page(&mut self, page: u32) -> Result<Option<&[u8]>, JournalError> {
        let start = page as usize * UNIT;
        if let Some(known) = self.pages.get(start..start + UNIT) {
            return Ok(Some(known));
        }
        let mut at = u64::from(self.footer.at) + start as u64;
        let id = PageId {
            segment: self.segment,
            page,
        };
        let (incarnation, footer) = (self.incarnation, self.footer);
        let is_valid =
            |bytes: &[u8]| is_valid_page(bytes, incarnation, id) && belongs_to(bytes, footer);
        let needed = self.needed_until.saturating_sub(page);
        self.reader.limit_window(u64::from(needed) * UNIT as u64);
        if let Some(second) = self.second
            && self.reader.view_of(at, UNIT, is_valid)?.is_none()
        {
            at = second.page_at(page).into();
        }
        self.reader.view_of(at, UNIT, is_valid)
    }

    /// Returns all pages, or `None` if one is invalid.
    pub fn all_pages(&mut self) -> Result<Option<Vec<u8>>, JournalError> {
        let length = self.footer.bytes().min(self.reader.length());
        let mut pages = Vec::with_capacity(length as usize);
        for page in 0..self.footer.pages() {
            let Some(bytes) = self.page(page)? else {
                return Ok(None);
            };
            pages.extend_from_slice(bytes);
        }
        Ok(Some(pages))
    }

    /// Returns all rows in staging order, with their runs, or `None` if a page is invalid.
    pub fn all_rows(&mut self) -> Result<Option<Vec<FoundRow>>, JournalError> {
        self.rows_of(|_| true)
    }

    /// Like `all_rows`, but of the rows with data only those whose streams are wanted. `is_wanted`
    /// is called for each run that has rows.
    pub fn rows_of(
        &mut self,
        mut is_wanted: impl FnMut(StreamId) -> bool,
    ) -> Result<Option<Vec<FoundRow>>, JournalError> {
        let (mut wanted, mut last) = (Vec::new(), None::<RowRange>);
        self.needed_until = self.footer.run_pages();
        for number in 0..self.footer.runs {
            let end = last.map_or(0, |it| it.rows.end);
            let Some((stream, range)) = self.run(number)?.filter(|it| it.1.rows.start >= end)
            else {
                return Ok(None);
            };
            if !range.rows.is_empty() && is_wanted(stream) {
                wanted.push(range.clone());
            }
            last = Some(range);
        }
        wanted.push(self.unlinked_after(last));
        self.rows_in(wanted)
    }

    /// Returns the rows without data, which are stored last, in staging order. Returns `None` if a
    /// page is invalid.
    pub fn unlinked_rows(&mut self) -> Result<Option<Vec<FoundRow>>, JournalError> {
        self.needed_until = self.footer.run_pages();
        let last = match self.footer.runs.checked_sub(1) {
            Some(last) => self.run(last)?.map(|(_, range)| Some(range)),
            None => Some(None),
        };
        last.map_or(Ok(None), |last| {
            self.rows_in(vec![self.unlinked_after(last)])
        })
    }

    /// Returns the range of the rows that follow those of the last run, if there is one.
    fn unlinked_after(&self, last: Option<RowRange>) -> RowRange {
        let start = (0, self.footer.run_pages());
        let (row, page) = last.map_or(start, |it| (it.rows.end, it.pages.end - 1));
        RowRange {
            rows: row..self.footer.rows,
            pages: page..self.footer.pages(),
            run: NONE,
        }
    }

    /// Returns the records of a page, or `None` if it is invalid.
    fn records(&mut self, page: u32) -> Result<Option<&[Record]>, JournalError> {
        if self.current.as_ref().is_none_or(|it| it.0 != page) {
            let footer = self.footer;
            let records = self.page(page)?.and_then(|it| footer.records(page, it));
            self.current = records.map(|records| (page, records));
        }
        Ok(self.current.as_ref().map(|(_, records)| &records[..]))
    }

    /// Returns a run's stream and rows, or `None` if its page is invalid or the footer lacks them.
    fn run(&mut self, number: u32) -> Result<Option<(StreamId, RowRange)>, JournalError> {
        let (footer, place) = (self.footer, (number % RUNS_PER_PAGE) as usize);
        let records = self.records(footer.run(number).0)?;
        let Some(Record::Run(run)) = records.and_then(|it| it.get(place)) else {
            return Ok(None);
        };
        let range = footer.pages_of(run).map(|pages| RowRange {
            rows: run.row_start..run.row_start + run.rows,
            pages,
            run: number,
        });
        Ok(range.map(|range| (run.stream, range)))
    }

    /// Returns the rows of ascending ranges, in staging order.
    fn rows_in(
        &mut self,
        mut ranges: Vec<RowRange>,
    ) -> Result<Option<Vec<FoundRow>>, JournalError> {
        ranges.retain(|range| !range.rows.is_empty());
        let count = ranges.iter().map(|range| range.rows.len()).sum();
        let mut seen: Vec<(u32, FoundRow)> = Vec::with_capacity(count);
        for adjacent in ranges.chunk_by(|one, next| one.rows.end == next.rows.start) {
            self.needed_until = adjacent[adjacent.len() - 1].pages.end;
            for range in adjacent {
                for page in range.pages.clone() {
                    let Some(records) = self.records(page)? else {
                        return Ok(None);
                    };
                    seen.extend(range.rows_among(records));
                }
            }
        }
        seen.sort_unstable_by_key(|(number, _)| *number);
        Ok((seen.len() == count).then(|| seen.into_iter().map(|(_, seen)| seen).collect()))
    }
}

impl RowRange {
    /// Returns the range's rows among a page's records, each with its number in staging order.
    fn rows_among(&self, records: &[Record]) -> impl Iterator<Item = (u32, FoundRow)> {
        let is_before = |it: &Record| matches!(it, Record::Row(row, _) if *row < self.rows.start);
        let later = records[records.partition_point(is_before)..].iter();
        later.map_while(|record| match record {
            Record::Row(number, record) if *number < self.rows.end => {
                let found = FoundRow {
                    item: 0,
                    row: record.row,
                    at: record.at,
                    run: Some(self.run),
                    corrupt: false,
                };
                Some((record.number, found))
            }
            _ => None,
        })
    }
}
