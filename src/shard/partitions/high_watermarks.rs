//! The high watermarks of replicated partitions at the last clean stop.
//!
//! While a node runs they are in memory only. The next start reads them, so that committed records
//! stay readable below `min.insync.replicas`. `thalweg inspect` reads them, too.

use std::collections::BTreeMap;

use thalweg_base::crc::crc32c;
use thalweg_journal::{Entry, Index, Journal, JournalError, StreamId, Term};
use thalweg_log::PartitionFacts;
use thalweg_runtime::Directory;

use super::ReplicaManager;

const VERSION: u8 = 1;
/// The size of a checkpoint row: a stream id and an offset.
const ROW_BYTES: usize = 16;
/// The maximum number of partitions per journal entry.
const ROWS_MAX: usize = 8_192;
/// The number of older entries kept when a shutdown does not know all high watermarks. Old values
/// remain valid lower bounds.
const ENTRIES_MAX: i64 = 64;

/// The checkpointed high watermark of each stream.
pub type Committed = BTreeMap<StreamId, Index>;

impl ReplicaManager {
    /// Checkpoints the high watermarks before the journal closes. Best effort: a failure loses no
    /// data.
    pub fn checkpoint_high_watermarks(&mut self, streams: impl Iterator<Item = StreamId>) {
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
        for (index, rows) in (end.0..).zip(rows.chunks(ROWS_MAX)) {
            if stage(&mut self.journal, Index(index), &encode(rows)).is_err() {
                return;
            }
        }
        let first = if knows_all {
            end
        } else {
            first.max(Index(end.0 - ENTRIES_MAX))
        };
        if before.is_some_and(|(oldest, _)| oldest < first) {
            // A failed trim only wastes a few bytes until the next shutdown.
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

/// Merges a checkpoint entry into `committed`. Skips entries of unknown versions.
fn add_to(committed: &mut Committed, bytes: &[u8]) {
    let Some((&VERSION, rows)) = bytes.split_first() else {
        return;
    };
    for row in rows.as_chunks::<ROW_BYTES>().0 {
        let number = |at: usize| {
            let bytes = row[at..at + 8].try_into();
            u64::from_le_bytes(bytes.expect("eight bytes"))
        };
        let (stream, end) = (StreamId(number(0)), Index(number(8) as i64));
        let highest = committed.entry(stream).or_default();
        *highest = end.max(*highest);
    }
}

/// Reads the high watermarks that earlier clean shutdowns have checkpointed.
///
/// # Errors
/// The read fails, or the entries are damaged.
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
    fn the_highest_checkpointed_offset_wins_and_unknown_versions_are_skipped() {
        let mut committed = Committed::new();
        let row = |stream, end| (StreamId(stream), Index(end));

        add_to(&mut committed, &encode(&[row(16, 7), row(17, 0)]));
        add_to(&mut committed, &encode(&[row(16, 5), row(17, 9)]));
        add_to(&mut committed, &[9, 1, 2]);

        assert_eq!(committed, Committed::from([row(16, 7), row(17, 9)]));
    }
}
