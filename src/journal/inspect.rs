//! Journal introspection for `thalweg inspect`. Not on the data path.

use std::collections::BTreeMap;

use crate::format::group::{UNIT, rows};
use crate::format::pages::Record;
use crate::format::sorted::SortedHeader;
use crate::format::superblock::Superblock;
use crate::index::saved::SavedSegment;
use crate::recovery::scan::{Item, Reader, ScanFilter, ScannedGroup, bytes_of, scan};
use crate::recovery::sorted::header_at;
use crate::recovery::sources::{FooterReader, Source, payload};
use crate::sorting::policy::{Rules, RunTotals};
use thalweg_base::{ByteCount, Position};
use thalweg_runtime::disk::Found;
use thalweg_runtime::{Directory, FileId};

use super::entry::{Index, Sequence, StreamId};
use super::error::JournalError;
use super::journal::Journal;

/// A summary of one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentFacts {
    pub number: u32,
    pub file: FileId,
    /// The segment's first write group.
    pub first: Sequence,
    /// Bytes occupied by write groups, or the length of a sorted file.
    pub used: ByteCount,
    /// Bytes of payloads and rows that some stream still retains.
    pub live: ByteCount,
    /// Whether the segment's index is on disk.
    pub indexed: bool,
    /// Whether write groups are still appended to the segment.
    pub open: bool,
    /// Whether the file has the live entries by stream, instead of write groups.
    pub sorted: bool,
}

/// A summary of one stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamFacts {
    pub stream: StreamId,
    pub first: Index,
    pub end: Index,
    /// Retained payload bytes.
    pub bytes: ByteCount,
}

/// The result of verifying all write groups of one segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentCheck {
    /// The position and length of each readable group.
    pub groups: Vec<(Position, ByteCount)>,
    /// The number of rows: entries and the journal's internal rows.
    pub rows: u64,
    pub bytes: ByteCount,
    /// Positions of groups with a payload checksum mismatch, and of unreadable ranges that a valid
    /// group follows. In a sorted file, those of damaged headers, footer pages and payloads.
    pub bad: Vec<Position>,
    /// Entries with a payload checksum mismatch: stream, first index and exclusive end.
    pub spoilt: Vec<(StreamId, Index, Index)>,
}

/// Returns the incarnation of the journal whose file 0 has these bytes, or `None` if neither slot
/// of the superblock can be read.
pub fn incarnation_in(superblock: &[u8]) -> Option<u64> {
    let mut slots = superblock.chunks(UNIT).take(2);
    slots.find_map(|slot| Some(Superblock::read(slot)?.ok()?.incarnation))
}

/// Returns the length that a sorted file must have, or `None` if no such file starts with `front`.
pub fn sorted_length_in(front: &[u8]) -> Option<u64> {
    SortedHeader::read(front).map(|header| header.length.into())
}

impl Journal {
    /// Returns the last durable write group according to the superblock. Right after `open`, this
    /// is the last group left by earlier processes; a crash never takes it below an earlier
    /// `flushed`.
    pub fn superblock_flushed(&self) -> Sequence {
        self.writer.superblock.flushed
    }

    /// Returns the entries that `open` found only in the write buffer: stream, first index and
    /// exclusive end.
    pub fn recovered_from_write_buffer(&self) -> &[(StreamId, Index, Index)] {
        &self.buffered
    }

    /// Returns all segments, oldest first.
    pub fn segments(&self) -> Vec<SegmentFacts> {
        let open = self.writer.open_segment();
        let segments = self.writer.catalog.segments.values();
        let facts = segments.map(|segment| SegmentFacts {
            number: segment.number,
            file: segment.file,
            first: segment.first,
            used: ByteCount(u64::from(segment.used)),
            live: ByteCount(segment.live_bytes),
            indexed: segment.footer.is_some(),
            open: segment.number == open,
            sorted: segment.sorted.is_some(),
        });
        facts.collect()
    }

    /// Returns whether a sealed segment is worth sorting. Reads its runs from `directory`.
    pub fn is_sort_due(
        &self,
        directory: &mut dyn Directory,
        segment: &SegmentFacts,
    ) -> Result<bool, JournalError> {
        let (catalog, settings) = (&self.writer.catalog, &self.writer.settings);
        let known = catalog.segments.get(&segment.number);
        let rules = Rules::without_pressure(settings.segment_bytes);
        let known = known.filter(|it| rules.possible_reason(it).is_some());
        let Some((known, footer)) = known.and_then(|it| Some((it, it.footer?))) else {
            return Ok(false);
        };
        let saved = SavedSegment {
            number: known.number,
            file: known.file,
            used: known.used,
            first: known.first,
            footer: known.footer,
        };
        // The reader must not read ahead beyond the runs.
        let runs = Found {
            file: known.file,
            length: ByteCount(footer.page_at(footer.run_pages()).into()),
        };
        let source = Source::of(&saved, runs, false);
        let mut reader = FooterReader::new(directory, settings.incarnation, &source, footer);
        let mut totals = RunTotals::default();
        for page in 0..footer.run_pages() {
            let records = reader
                .page(page)?
                .and_then(|bytes| footer.records(page, bytes));
            for record in records.unwrap_or_default() {
                if let Record::Run(run) = record {
                    totals.add(&run, known.number, catalog);
                }
            }
        }
        Ok(totals
            .reason(known, totals.sorted_length(footer), &rules)
            .is_some())
    }

    /// Returns all streams, ordered by id.
    pub fn streams(&self) -> Vec<StreamFacts> {
        let streams = self.writer.catalog.streams.all();
        let facts = streams.map(|stream| StreamFacts {
            stream: stream.id,
            first: stream.first,
            end: stream.end,
            bytes: ByteCount(stream.bytes()),
        });
        let mut facts: Vec<StreamFacts> = facts.collect();
        facts.sort_unstable_by_key(|facts| facts.stream);
        facts
    }

    /// Reads every group of a segment and verifies its checksums. `directory` must be the one that
    /// this journal was opened from. A segment that no stream and no restart needs is skipped: it
    /// may have been freed before a crash, and its file partly zeroed for reuse.
    pub fn check_segment(
        &self,
        directory: &mut dyn Directory,
        segment: &SegmentFacts,
    ) -> Result<SegmentCheck, JournalError> {
        let mut check = SegmentCheck::default();
        let known = self.writer.catalog.segments.get(&segment.number);
        if known.is_some_and(|it| it.parts == 0 && it.number < self.writer.replay_from()) {
            return Ok(check);
        }
        let files = directory.list()?;
        let Some(found) = files.into_iter().find(|found| found.file == segment.file) else {
            return Ok(check);
        };
        if let Some(header) = known.and_then(|it| it.sorted) {
            return check_sorted(directory, found, header);
        }
        let wanted = ScanFilter {
            after: Sequence(segment.first.0.saturating_sub(1)),
            ..ScanFilter::all(self.writer.settings.incarnation, segment.number)
        };
        let mut reader = Reader::new(directory, found);
        let (items, _) = scan(&mut reader, wanted)?;
        let mut end = 0;
        for item in items {
            let Item::Group(group) = item else {
                check.bad.push(Position(u64::from(end)));
                continue;
            };
            end = group.header.at + group.header.length;
            let length = ByteCount(u64::from(group.header.length));
            let at = Position(u64::from(group.header.at));
            check.groups.push((at, length));
            check.rows += u64::from(group.header.rows);
            check.bytes.0 += length.0;
            if !group.intact {
                check.bad.push(at);
                check.spoilt.extend(corrupt_entries(&mut reader, &group)?);
            }
        }
        Ok(check)
    }
}

/// Verifies both headers, both footers and all payloads of a sorted file.
fn check_sorted(
    directory: &mut dyn Directory,
    found: Found,
    header: SortedHeader,
) -> Result<SegmentCheck, JournalError> {
    let mut check = SegmentCheck {
        rows: header.footer.rows.into(),
        bytes: ByteCount(header.length.into()),
        ..SegmentCheck::default()
    };
    let source = Source::of_sorted(header, found, false);
    let mut rows = BTreeMap::new();
    for footer in header.footers() {
        let mut reader = FooterReader::new(directory, header.incarnation, &source, footer);
        reader.second = None;
        for page in 0..footer.pages() {
            let Some(records) = reader
                .page(page)?
                .and_then(|bytes| footer.records(page, bytes))
            else {
                check.bad.push(Position(footer.page_at(page).into()));
                continue;
            };
            for record in records {
                if let Record::Row(_, record) = record
                    && record.row.length > 0
                {
                    rows.insert(record.at, record.row);
                }
            }
        }
    }
    let mut reader = Reader::new(directory, found);
    for (at, row) in rows {
        if payload(&mut reader, &row, at)?.is_none() {
            check.bad.push(Position(at.into()));
            check.spoilt.extend(
                row.kind
                    .is_data()
                    .then(|| (row.stream, row.first, row.end())),
            );
        }
    }
    for at in header.positions() {
        if header_at(&mut reader, at.0)? != Some(header) {
            check.bad.push(at);
        }
    }
    check.bad.sort_unstable();
    Ok(check)
}

/// Returns the entries with a payload checksum mismatch in a group whose header and table are
/// valid.
fn corrupt_entries(
    reader: &mut Reader<'_>,
    group: &ScannedGroup,
) -> Result<Vec<(StreamId, Index, Index)>, JournalError> {
    let Some(bytes) = bytes_of(reader, group)? else {
        return Ok(Vec::new());
    };
    let rows = rows(&group.header, bytes).unwrap_or_default();
    let bad = rows.iter().filter(|(row, at)| {
        let payload = bytes.get(*at as usize..(*at + row.length) as usize);
        row.kind.is_data() && payload.is_none_or(|payload| !row.matches(payload))
    });
    let named = bad.map(|(row, _)| (row.stream, row.first, row.end()));
    Ok(named.collect())
}
