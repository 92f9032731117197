//! The high watermarks of replicated partitions at the last clean stop.
//!
//! While a node runs they are in memory only. The next start reads them, so that committed records
//! stay readable below `min.insync.replicas`. `thalweg inspect` reads them, too.

use std::collections::BTreeMap;

use crate::base::crc::crc32c;
use crate::journal::{Entry, Index, Journal, JournalError, StreamId, Term};
use crate::log::PartitionFacts;
use crate::runtime::Directory;

use super::Owner;

const VERSION: u8 = 1;
/// Stream and offset.
const ROW_BYTES: usize = 16;
/// So many partitions share an entry of the journal.
const ROWS_MAX: usize = 8_192;
/// Of stops that did not know all: what was committed stays so.
const ENTRIES_MAX: i64 = 64;

/// Offsets below which records are committed.
pub type Committed = BTreeMap<StreamId, Index>;

impl Owner {
    /// Before the journal is closed. If it takes nothing more, the next start lacks nothing.
    pub fn keep_committed(&mut self, streams: impl Iterator<Item = StreamId>) {
        let mut knows_all = true;
        let facts = streams.filter_map(|stream| {
            // A node that stops before it has opened its partitions has their log ends in place of
            // high watermarks. What earlier stops have saved stays.
            let is_open = self.partitions.set_of(stream).is_some();
            let facts = self.partitions.facts(&self.journal, stream)?;
            knows_all &= is_open && facts.high_watermark == facts.end;
            is_open.then_some((stream, facts))
        });
        let facts: Vec<(StreamId, PartitionFacts)> = facts.collect();
        let rows = facts
            .iter()
            .map(|(stream, it)| (*stream, it.high_watermark.into()));
        let rows: Vec<(StreamId, Index)> = rows.collect();
        let before = self.journal.range(StreamId::COMMITTED);
        let (first, end) = before.unwrap_or_default();
        for (place, rows) in (end.0..).zip(rows.chunks(ROWS_MAX)) {
            if stage(&mut self.journal, Index(place), &encode(rows)).is_err() {
                return;
            }
        }
        let first = match knows_all {
            true => end,
            false => first.max(Index(end.0 - ENTRIES_MAX)),
        };
        if before.is_some_and(|(oldest, _)| oldest < first) {
            // It takes a few bytes until the next stop.
            let _ = self.journal.trim(StreamId::COMMITTED, first);
        }
    }
}

fn stage(journal: &mut Journal, first: Index, body: &[u8]) -> Result<(), JournalError> {
    let entry = Entry {
        stream: StreamId::COMMITTED,
        first,
        term: Term(0),
        count: 1,
        time_max: -1,
        note: [0; 16],
        head: &[],
        body,
        body_sum: crc32c(body),
        flush_within: None,
    };
    journal.stage(&entry).map(drop)
}

fn encode(rows: &[(StreamId, Index)]) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    for (stream, end) in rows {
        bytes.extend_from_slice(&stream.0.to_le_bytes());
        bytes.extend_from_slice(&end.0.to_le_bytes());
    }
    bytes
}

/// What a later version has written is passed over.
fn add_to(committed: &mut Committed, bytes: &[u8]) {
    let Some((&VERSION, rows)) = bytes.split_first() else {
        return;
    };
    for row in rows.chunks_exact(ROW_BYTES) {
        let number = |at: usize| {
            let bytes = row[at..at + 8].try_into();
            u64::from_le_bytes(bytes.expect("eight bytes"))
        };
        let (stream, end) = (StreamId(number(0)), Index(number(8) as i64));
        let known = committed.entry(stream).or_default();
        *known = end.max(*known);
    }
}

/// What a stopped node has written of it.
///
/// # Errors
/// The device refuses, or the entries are damaged.
pub fn read_committed(
    journal: &mut Journal,
    directory: &mut dyn Directory,
) -> Result<Committed, JournalError> {
    let mut committed = Committed::new();
    if let Some((first, _)) = journal.range(StreamId::COMMITTED) {
        for slice in journal.read_at_boot(directory, StreamId::COMMITTED, first)? {
            add_to(&mut committed, &slice.payload);
        }
    }
    Ok(committed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_several_stops_the_one_that_knew_most_counts_and_unknown_versions_do_not() {
        let mut committed = Committed::new();
        let row = |stream, end| (StreamId(stream), Index(end));

        add_to(&mut committed, &encode(&[row(16, 7), row(17, 0)]));
        add_to(&mut committed, &encode(&[row(16, 5), row(17, 9)]));
        add_to(&mut committed, &[9, 1, 2]);

        assert_eq!(committed, Committed::from([row(16, 7), row(17, 9)]));
    }
}
