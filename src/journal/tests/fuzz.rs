//! Seeded fuzzing of the journal's on-disk parsers: superblock, group, footer page, checkpoint.
//!
//! No input may cause a panic, and memory use must follow the input's size, never a count that it
//! claims. Half of the inputs get a new checksum after corruption, since a mismatch would end
//! parsing early.
//!
//! THALWEG_FUZZ_SEED repeats a run, THALWEG_FUZZ_RUNS sets the executions of each test.

use bytes::Bytes;

use crate::entry::{Index, Sequence, StreamId, Term};
use crate::format::group::{
    HEADER_BYTES, Header, Kind, ROW_BYTES, Row, UNIT, VERSION, padded, put, rows,
};
use crate::format::packed::Packer;
use crate::format::pages::{
    FOOTER_ROW_BYTES, Footer, PageBatch, PageId, ROWS_PER_PAGE, RUNS_PER_PAGE, RowRecord, RunId,
    RunRecord, seal_page,
};
use crate::format::sorted::{FOOTER_AT, SortedHeader};
use crate::format::superblock::Superblock;
use crate::index::cache::PageCache;
use crate::index::parts::Part;
use crate::index::saved::{read_state, read_table, write_parts};
use thalweg_base::crc::crc32c;
use thalweg_base::random::{Random, fuzz_runs};
use thalweg_runtime::counting::rise;
use thalweg_runtime::{BlockPool, FileId};

const INCARNATION: u64 = 77;

/// Repeatedly corrupts the output of `make`, fixing its checksum half of the time. `read` returns
/// whether the input is accepted.
fn fuzz_parser(
    purpose: &str,
    make: impl Fn(&mut Random) -> Vec<u8>,
    fix_checksum: impl Fn(&mut [u8]),
    read: impl Fn(&[u8]) -> bool,
) {
    // The worst case is a stream state: 48 bytes per part on disk, 72 in memory, in a vector that
    // has doubled. The constant covers a map's first node or a vector's initial capacity.
    let bound = |length: usize| 1_024 + 4 * length;
    let mut random = Random::for_fuzz(purpose);
    let (mut taken, mut refused) = (0, 0);
    for _ in 0..fuzz_runs(3_000) {
        let mut bytes = make(&mut random);
        assert!(read(&bytes), "{purpose}: valid bytes are rejected");
        random.corrupt(&mut bytes);
        if random.one_in(2) {
            fix_checksum(&mut bytes);
        }

        let (is_taken, rise) = rise(|| read(&bytes));

        assert!(
            rise <= bound(bytes.len()),
            "{purpose}: {rise} bytes of memory for {} bytes: {bytes:02x?}",
            bytes.len()
        );
        taken += u64::from(is_taken);
        refused += u64::from(!is_taken);
    }
    println!("{purpose}: {taken} taken, {refused} refused");
    assert!(taken > 0 && refused > 0, "{purpose}: one way only");
}

fn some_row(random: &mut Random, payload: &[u8]) -> Row {
    let head = random.below(payload.len() as u64 + 1) as usize;
    Row {
        term: Term(3),
        count: 1 + random.below(5) as u32,
        length: payload.len() as u32,
        head_sum: crc32c(&payload[..head]),
        head_length: head as u16,
        body_sum: crc32c(&payload[head..]),
        ..Row::bare(
            Kind::Entry,
            StreamId(16 + random.below(4)),
            Index(random.below(1_000) as i64),
        )
    }
}

fn group(random: &mut Random) -> Vec<u8> {
    let mut bytes = vec![0; HEADER_BYTES];
    let mut table = Vec::new();
    for _ in 0..random.below(20) {
        let mut payload = vec![0; random.below(300) as usize];
        random.fill(&mut payload);
        let mut row = [0; ROW_BYTES];
        some_row(random, &payload).write(&mut row);
        bytes.extend(payload);
        table.extend(row);
    }
    let header = Header {
        version: VERSION,
        incarnation: INCARNATION,
        sequence: Sequence(9),
        flushed: Sequence(8),
        segment: 2,
        at: UNIT as u32,
        session: 1,
        length: padded(bytes.len() + table.len()) as u32,
        table_at: bytes.len() as u32,
        rows: (table.len() / ROW_BYTES) as u32,
        previous: 5,
    };
    bytes.extend(table);
    bytes.resize(header.length as usize, 0);
    header.seal(&mut bytes);
    bytes
}

/// Parses a group as a scan does: header, checksum, rows, payloads.
fn read_group(bytes: &[u8]) -> bool {
    let Ok(header) = Header::read(bytes) else {
        return false;
    };
    let Some(group) = bytes.get(..header.length as usize) else {
        return false;
    };
    if header.sum(group) != Header::stored_checksum(group) {
        return false;
    }
    let Some(rows) = rows(&header, group) else {
        return false;
    };
    rows.iter().all(|(row, at)| {
        let _ = (row.end(), row.head().end());
        let payload = group.get(*at as usize..(*at + row.length) as usize);
        payload.is_some_and(|payload| row.matches(payload))
    })
}

#[test]
fn corrupt_groups_never_panic_and_are_parsed_in_bounded_memory() {
    let fix_checksum = |bytes: &mut [u8]| {
        if let Ok(header) = Header::read(bytes)
            && let Some(group) = bytes.get_mut(..header.length as usize)
        {
            let sum = header.sum(group);
            put(group, 60, sum.to_le_bytes());
        }
    };

    fuzz_parser("group", group, fix_checksum, read_group);
}

fn superblock(random: &mut Random) -> Vec<u8> {
    let superblock = Superblock {
        generation: random.next_u64(),
        table: random.one_in(2).then_some((7, 3 * UNIT as u32)),
        ..Superblock::fresh(INCARNATION)
    };
    let mut bytes = vec![0; UNIT];
    superblock.write(&mut bytes);
    bytes
}

#[test]
fn corrupt_superblocks_never_panic_and_are_parsed_in_bounded_memory() {
    let fix_checksum = |bytes: &mut [u8]| {
        if bytes.len() >= 52 {
            let sum = crc32c(&bytes[..48]);
            put(bytes, 48, sum.to_le_bytes());
        }
    };
    let read = |bytes: &[u8]| match Superblock::read(bytes) {
        Some(Ok(superblock)) => superblock.at().0 <= UNIT as u64,
        Some(Err(_)) | None => false,
    };

    fuzz_parser("superblock", superblock, fix_checksum, read);
}

const PAGE: PageId = PageId {
    segment: 4,
    page: 16,
};

const FOOTER: Footer = Footer::plain(0, RUNS_PER_PAGE, ROWS_PER_PAGE);

/// Returns two encoded footer pages.
fn pages(random: &mut Random) -> Vec<u8> {
    let footer = FOOTER;
    let mut bytes = vec![0; 2 * UNIT];
    let (runs, rest) = bytes.split_at_mut(UNIT);
    for number in 0..RUNS_PER_PAGE {
        let record = RunRecord {
            stream: StreamId(16 + u64::from(number)),
            first: Index(random.below(100) as i64),
            end: Index(200),
            time_max: -1,
            bytes: 700,
            row_start: number,
            rows: 1,
            link: RunId {
                segment: random.below(9) as u32,
                run: 0,
            },
            packed_pages: [0; 2],
        };
        record.write(&mut runs[footer.run(number).1..]);
    }
    for number in 0..ROWS_PER_PAGE {
        let row = some_row(random, b"a payload");
        let record = RowRecord {
            row,
            at: 64,
            number,
        };
        record.write(&mut rest[footer.row(number).1..]);
    }
    seal_pages(&mut bytes);
    bytes
}

fn seal_pages(bytes: &mut [u8]) {
    for (number, page) in bytes.as_chunks_mut::<UNIT>().0.iter_mut().enumerate() {
        let page_number = PAGE.page + number as u32;
        let id = PageId {
            page: page_number,
            ..PAGE
        };
        seal_page(page, INCARNATION, id, FOOTER);
    }
}

/// Loads the pages into a cache and parses every record in them.
fn read_pages(bytes: &[u8]) -> bool {
    let footer = FOOTER;
    let mut cache = PageCache::default();
    let batch = Bytes::copy_from_slice(bytes);
    let pages = PageBatch {
        first: PAGE,
        count: 2,
    };
    let is_whole = bytes.len() == 2 * UNIT && cache.insert(INCARNATION, pages, &batch);
    if let Some(page) = cache.get(PAGE) {
        for number in 0..RUNS_PER_PAGE {
            let record = RunRecord::read(&page[footer.run(number).1..]);
            let _ = Part::of_run(
                &record,
                RunId {
                    segment: PAGE.segment,
                    run: number,
                },
            )
            .live_bytes();
        }
    }
    let second = PageId {
        page: PAGE.page + 1,
        ..PAGE
    };
    let rows = cache.get(second).map(|page| {
        let mut rows = page[64..].as_chunks::<FOOTER_ROW_BYTES>().0.iter();
        rows.all(|bytes| RowRecord::read(bytes).is_some_and(|read| read.row.end() >= Index(0)))
    });
    is_whole && rows == Some(true)
}

#[test]
fn corrupt_footer_pages_never_panic_and_are_parsed_in_bounded_memory() {
    fuzz_parser("footer", pages, seal_pages, read_pages);
}

#[test]
fn corrupt_pages_of_packed_rows_never_panic_and_are_parsed_in_bounded_memory() {
    let footer = Footer {
        packed_pages: 1,
        ..FOOTER
    };
    let page = |random: &mut Random| {
        let (mut packer, mut page) = (Packer::default(), vec![0; UNIT]);
        for number in 0..40 {
            let (row, at) = (some_row(random, b"a payload"), 64);
            packer.add(&RowRecord { row, at, number });
        }
        packer.finish_page(&mut page, 40);
        page
    };
    let read = |bytes: &[u8]| bytes.len() == UNIT && footer.records(1, bytes).is_some();

    fuzz_parser("packed", page, |_| {}, read);
}

fn part(first: i64, segment: u32) -> Part {
    let row = Row {
        count: 5,
        length: 70,
        ..Row::bare(Kind::Entry, StreamId(16), Index(first))
    };
    Part::of(&row, RunId { segment, run: 3 })
}

fn state(random: &mut Random) -> Vec<u8> {
    let mut parts = Vec::new();
    for number in 0..random.below(12) as i64 {
        let segment = 100 * number as u32 + random.below(20) as u32;
        let plain = part(number * 10, segment + 2);
        parts.push(if random.one_in(2) {
            plain.folded_with(&part(
                number * 10 + 5,
                segment + 3 + random.below(70) as u32,
            ))
        } else {
            plain
        });
    }
    let mut bytes = Vec::new();
    write_parts(&parts, &mut bytes);
    bytes.extend_from_slice(b"the caller's");
    bytes
}

#[test]
fn corrupt_stream_states_never_panic_and_are_parsed_in_bounded_memory() {
    let row = Row::bare(Kind::Checkpoint, StreamId(16), Index(0));
    let read = |bytes: &[u8]| {
        let Some(state) = read_state(&row, bytes) else {
            return false;
        };
        // Exercise everything that the index computes from a part.
        state.parts.iter().for_each(|part| {
            let _ = (part.spread(), part.segments().count(), part.live_bytes());
        });
        true
    };

    fuzz_parser("state", state, |_| {}, read);
}

#[test]
fn corrupt_segment_tables_never_panic_and_are_parsed_in_bounded_memory() {
    let table = |random: &mut Random| {
        let mut bytes = vec![0; 32 * random.below(20) as usize];
        random.fill(&mut bytes);
        bytes.extend([1; 32]);
        bytes
    };
    let read = |bytes: &[u8]| {
        let table = read_table(bytes);
        let footers = table.values().filter_map(|segment| segment.footer);
        footers.for_each(|footer| {
            let _ = (footer.bytes(), footer.run(u32::MAX), footer.row(u32::MAX));
        });
        !table.is_empty()
    };

    fuzz_parser("table", table, |_| {}, read);
}

#[test]
fn a_corrupt_header_of_a_sorted_file_is_rejected_or_has_valid_positions() {
    fuzz_sorted_header(0, 56);
    fuzz_sorted_header(1, 60);
}

fn fuzz_sorted_header(packed_pages: u32, checksum_at: usize) {
    let header = SortedHeader {
        incarnation: INCARNATION,
        segment: 2,
        first: Sequence(5),
        last: Sequence(9),
        generation: 1,
        file: FileId(4),
        origin: FileId(2),
        length: 8 * UNIT as u32,
        footer: Footer {
            at: FOOTER_AT,
            packed_pages,
            ..FOOTER
        },
    };
    let valid = header.encode(&BlockPool::default());
    let fix_checksum = |bytes: &mut [u8]| {
        if bytes.len() >= checksum_at + 4 {
            put(
                bytes,
                checksum_at,
                crc32c(&bytes[..checksum_at]).to_le_bytes(),
            );
        }
    };
    let read = |bytes: &[u8]| {
        let mut page = [0; UNIT];
        let length = bytes.len().min(UNIT);
        page[..length].copy_from_slice(&bytes[..length]);
        let footers = SortedHeader::read(&page).map(|header| header.footers());
        footers
            .inspect(|[first, second]| assert!(first.page_at(first.pages()) <= second.at))
            .is_some()
    };

    fuzz_parser(
        "sorted header",
        |_| valid[..checksum_at + 4].to_vec(),
        fix_checksum,
        read,
    );
}
