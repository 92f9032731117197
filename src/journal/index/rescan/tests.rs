//! Tests of rebuilding the index of small segments.

use crate::entry::{Index, StreamId};
use crate::format::group::{HEADER_BYTES, Kind, ROW_BYTES, VERSION, group_bytes};

use super::*;

const INCARNATION: u64 = 9;

/// Appends a group with one row of `length` payload bytes.
fn group(out: &mut Vec<u8>, sequence: u64, stream: u64, first: i64, length: usize) {
    let mut bytes = vec![0; group_bytes(length, 1)];
    let table_at = HEADER_BYTES + length;
    let row = Row {
        count: 1,
        length: length as u32,
        ..Row::bare(Kind::Entry, StreamId(stream), Index(first))
    };
    row.write(&mut bytes[table_at..table_at + ROW_BYTES]);
    let header = Header {
        version: VERSION,
        incarnation: INCARNATION,
        sequence: Sequence(sequence),
        flushed: Sequence(0),
        segment: 3,
        at: out.len() as u32,
        session: 1,
        length: bytes.len() as u32,
        table_at: table_at as u32,
        rows: 1,
        previous: 0,
    };
    header.seal(&mut bytes);
    out.extend(bytes);
}

/// Scans `bytes`. Returns each row's stream, first index and position, and the number of lost
/// units.
fn walk(bytes: &[u8], mut refused: impl FnMut(u64) -> bool) -> (Vec<(u64, i64, u32)>, u32) {
    let mut segment = Segment::new(3, FileId(3));
    segment.used = bytes.len() as u32;
    let mut rescan = Rescan::of(&segment, INCARNATION);
    while let Some((file, at, length)) = rescan.next_read() {
        let end = (at.0 + length.0).min(bytes.len() as u64);
        let error = DiskError {
            call: "read",
            file,
            at,
            errno: 5,
        };
        if (at.0..end).step_by(UNIT).any(&mut refused) {
            rescan.on_read(Err(error))
        } else {
            rescan.on_read(Ok(&bytes[at.0 as usize..end as usize]))
        }
    }
    let lost = rescan.lost;
    let (index, is_whole) = rescan.finish().expect("few places are bad");
    assert_eq!(is_whole, lost == 0);
    let rows = index.entries.iter();
    let rows = rows.map(|entry| (entry.row.stream.0, entry.row.first.0, entry.at));
    (rows.collect(), lost)
}

fn segment() -> Vec<u8> {
    let mut bytes = Vec::new();
    group(&mut bytes, 1, 16, 0, 100);
    group(&mut bytes, 2, 17, 0, 6_000);
    group(&mut bytes, 3, 16, 1, 100);
    bytes
}

#[test]
fn every_row_of_an_intact_segment_is_found_at_its_position() {
    let (rows, lost) = walk(&segment(), |_| false);

    assert_eq!(
        rows,
        [(16, 0, 64), (17, 0, 4096 + 64), (16, 1, 3 * 4096 + 64)]
    );
    assert_eq!(lost, 0);
}

#[test]
fn a_group_with_a_bad_header_or_table_costs_its_own_rows_only() {
    for at in [4096 + 30, 4096 + 64 + 6_000 + 8] {
        let mut bytes = segment();
        bytes[at] ^= 1;

        let (rows, lost) = walk(&bytes, |_| false);

        assert_eq!(rows, [(16, 0, 64), (16, 1, 3 * 4096 + 64)], "a bit at {at}");
        assert_eq!(lost, 2);
    }
}

#[test]
fn an_unreadable_block_loses_only_its_group() {
    let (rows, lost) = walk(&segment(), |at| at == 8192);

    assert_eq!(rows, [(16, 0, 64), (16, 1, 3 * 4096 + 64)]);
    assert_eq!(lost, 2);
}

/// Otherwise a restart would bring back a group that was reported to readers as lost.
#[test]
fn a_transient_read_error_loses_nothing() {
    let mut refusals = 0;
    let (rows, lost) = walk(&segment(), |at| {
        let refused = at == 8192 && refusals < RESCAN_TRIES;
        refusals += u32::from(refused);
        refused
    });

    assert_eq!(refusals, RESCAN_TRIES);
    assert_eq!((rows.len(), lost), (3, 0));
}

#[test]
fn a_header_that_is_read_wrong_at_first_costs_nothing() {
    let good = segment();
    let mut bad = good.clone();
    bad[4096 + 30] ^= 1;
    let mut segment = Segment::new(3, FileId(3));
    segment.used = good.len() as u32;
    let mut rescan = Rescan::of(&segment, INCARNATION);
    let mut reads = 0;

    while let Some((_, at, length)) = rescan.next_read() {
        let inside = at.0 as usize..(at.0 + length.0) as usize;
        rescan.on_read(Ok(if reads < 3 {
            &bad[inside]
        } else {
            &good[inside]
        }));
        reads += 1;
    }

    assert_eq!(rescan.lost, 0);
    let (index, _) = rescan.finish().expect("nothing is bad");
    assert_eq!(index.entries.len(), 3);
}

#[test]
fn a_group_longer_than_a_window_is_read_whole() {
    let mut bytes = Vec::new();
    group(&mut bytes, 1, 16, 0, 100);
    group(&mut bytes, 2, 17, 0, 3 << 20);
    group(&mut bytes, 3, 16, 1, 100);

    let (rows, lost) = walk(&bytes, |_| false);

    assert_eq!((rows.len(), lost), (3, 0));
}

#[test]
fn the_scan_fails_if_every_read_fails() {
    let mut segment = Segment::new(3, FileId(3));
    segment.used = 128 << 20;
    let mut rescan = Rescan::of(&segment, INCARNATION);
    let mut reads = 0;

    while let Some((file, at, _)) = rescan.next_read() {
        reads += 1;
        rescan.on_read(Err(DiskError {
            call: "read",
            file,
            at,
            errno: 5,
        }));
    }

    let places = UNREADABLE_IN_RESCAN_MAX + 1;
    assert_eq!(reads, 1 + places * (1 + RESCAN_TRIES));
    assert!(rescan.finish().is_err());
}
