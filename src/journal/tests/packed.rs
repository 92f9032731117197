//! Tests of packed rows: their encoding, their size, and the change to format 4.

use super::sorting::full_size;
use crate::format::group::{Kind, Row, UNIT};
use crate::format::packed::{Packer, PageBreaks, RowRecord, Unpacker};
use crate::{Index, StreamId, Term};
use thalweg_base::random::Random;

/// Returns a value that is often the same as `previous` or near it, and sometimes extreme.
fn vary(random: &mut Random, previous: u64) -> u64 {
    match random.below(24) {
        0 => random.next_u64(),
        1 => [0, 255, 256, 65_535, 65_536, 1 << 63, u64::MAX][random.below(7) as usize],
        2..5 => previous.wrapping_add(random.below(300)).wrapping_sub(150),
        _ => previous,
    }
}

fn next_record(random: &mut Random, previous: &RowRecord) -> RowRecord {
    let old = &previous.row;
    let length = vary(random, old.length.into()) as u32 % (1 << 24);
    let note = u128::from_le_bytes(old.note);
    let note = [note as u64, (note >> 64) as u64].map(|it| vary(random, it).to_le_bytes());
    let row = Row {
        stream: StreamId(vary(random, old.stream.0)),
        first: Index(vary(random, old.end().0 as u64) as i64),
        time_max: vary(random, old.time_max as u64) as i64,
        note: note.as_flattened().try_into().expect("sixteen bytes"),
        term: Term(vary(random, old.term.0 as u64) as i32),
        count: vary(random, old.count.into()) as u32,
        length,
        body_sum: random.next_u64() as u32,
        head_sum: random.next_u64() as u32,
        head_length: (vary(random, old.head_length.into()) as u32).min(length) as u16,
        kind: Kind::from_byte(vary(random, old.kind as u64) as u8 % 7).expect("a kind"),
    };
    RowRecord {
        row,
        at: vary(random, (previous.at + old.length).into()) as u32 % (1 << 30),
        number: vary(random, previous.number.into()) as u32,
    }
}

#[test]
fn any_rows_fit_the_pages_that_were_planned_for_them_and_are_read_back() {
    let mut random = Random::for_fuzz("packed rows");
    let mut previous = RowRecord {
        row: Row::bare(Kind::Entry, StreamId(16), Index(0)),
        at: 8_192,
        number: 0,
    };
    let (mut records, mut breaks) = (Vec::new(), PageBreaks::default());
    for _ in 0..50_000 {
        let record = next_record(&mut random, &previous);
        // The census may not know that a payload is adjacent.
        let is_adjacent = record.at == previous.at + previous.row.length && !random.one_in(9);
        breaks.add(&record, is_adjacent);
        records.push(record);
        previous = record;
    }

    let (mut packer, mut read) = (Packer::default(), Vec::new());
    for (number, record) in (0..).zip(&records) {
        packer.add(record);
        if breaks.ends_page(breaks.page_of(number), number) {
            let mut page = [0; UNIT];
            packer.finish_page(&mut page, number + 1);
            let mut rows = Unpacker::new(&page).expect("a valid page");
            assert_eq!(rows.first_row as usize, read.len());
            read.extend((0..rows.summaries.len()).map(|place| rows.get(place).expect("a row")));
        }
    }

    assert!(read == records);
}

#[test]
fn small_entries_take_little_more_disk_and_cache_than_their_payloads() {
    let mut world = full_size(256);
    world.tick();
    world.interleave(64, 4_000, 150);
    world.sort_all();

    let usage = world.journal.disk_usage();
    let per_byte = |bytes: u64| bytes as f64 / usage.batches.0 as f64;
    let writer = &world.journal.writer;
    let (stored, cached) = (writer.catalog.totals.sorted_bytes, writer.cache.bytes());
    // The tests' notes are random, which costs 6 bytes more per row than a producer's.
    assert!(per_byte(stored) < 1.4, "{}", per_byte(stored));
    assert!(
        per_byte(usage.index.0) < 0.4 && per_byte(usage.dead.0) < 0.02,
        "{usage:?}"
    );
    assert!(
        (1.0..1.3).contains(&per_byte(cached)),
        "{}",
        per_byte(cached)
    );
    assert_eq!(writer.catalog.index_bytes, 0);
}
