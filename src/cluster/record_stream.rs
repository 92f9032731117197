//! Stores records of any length in a journal stream: metadata changes, snapshot parts, and the
//! records of the Raft log.
//!
//! A record is one journal entry. If it does not fit into a segment, it is stored in fragments.
//! A fragment is the byte `FRAGMENT`, with which no record starts, a byte of flags (1: first,
//! 2: last), and the record's next bytes. The record takes effect at the position of its last
//! fragment, so one that a crash has interrupted never does. Whole records may lie between
//! fragments, but the fragments of another record may not.

use bytes::Bytes;

use thalweg_base::crc::crc32c;
use thalweg_base::scale::fragment_bytes;
use thalweg_journal::{Entry, Index, Journal, JournalError, Sequence, Slice, StreamId, Term};
use thalweg_runtime::Directory;

const FRAGMENT: u8 = 255;
const FIRST: u8 = 1;
const LAST: u8 = 2;
/// A quarter of the smallest segment.
const FRAGMENT_BYTES: usize = 64 << 10;

/// The writing end of a stream of records.
pub(super) struct RecordStream {
    stream: StreamId,
    /// The index of the next journal entry.
    next: Index,
    /// The record whose fragments the journal has interrupted, and how many bytes are staged.
    interrupted: Option<(Vec<u8>, usize)>,
}

impl RecordStream {
    /// Appends to `stream` after the entries that it has.
    pub fn at_end(journal: &Journal, stream: StreamId) -> Self {
        Self {
            stream,
            next: journal.range(stream).map_or(Index(0), |(_, end)| end),
            interrupted: None,
        }
    }

    /// Returns an index at which the stream can be trimmed without harm to later records.
    pub fn trim_point(&mut self) -> Index {
        self.interrupted = None;
        self.next
    }

    /// Stages a record, and returns the write group with which it is durable.
    ///
    /// # Errors
    /// The journal has no space now, and the record has no effect. The journal prepares one segment
    /// at a time, so a retry with the same record continues after the fragments that are staged.
    pub fn stage(
        &mut self,
        journal: &mut Journal,
        record: &[u8],
    ) -> Result<Sequence, JournalError> {
        if let Some(bytes) = fragment_bytes().filter(|bytes| record.len() > *bytes) {
            return self.stage_fragments(journal, record, bytes);
        }
        match self.stage_whole(journal, record) {
            Err(JournalError::TooLarge { .. }) => {
                self.stage_fragments(journal, record, FRAGMENT_BYTES)
            }
            result => result,
        }
    }

    /// Stages a record as one journal entry, or not at all.
    pub fn stage_whole(
        &mut self,
        journal: &mut Journal,
        record: &[u8],
    ) -> Result<Sequence, JournalError> {
        debug_assert_ne!(record.first(), Some(&FRAGMENT));
        self.stage_entry(journal, &[], record)
    }

    #[cold]
    fn stage_fragments(
        &mut self,
        journal: &mut Journal,
        record: &[u8],
        fragment_bytes: usize,
    ) -> Result<Sequence, JournalError> {
        let resumed = self.interrupted.as_ref().filter(|it| it.0 == record);
        let mut staged = resumed.map_or(0, |it| it.1);
        loop {
            let end = record.len().min(staged + fragment_bytes);
            let (is_first, is_last) = (staged == 0, end == record.len());
            let flags = u8::from(is_first) * FIRST + u8::from(is_last) * LAST;
            let group = self.stage_entry(journal, &[FRAGMENT, flags], &record[staged..end])?;
            let earlier = self.interrupted.take().filter(|_| !is_first);
            if is_last {
                return Ok(group);
            }
            staged = end;
            self.interrupted = Some((earlier.map_or_else(|| record.to_vec(), |it| it.0), staged));
        }
    }

    fn stage_entry(
        &mut self,
        journal: &mut Journal,
        head: &[u8],
        body: &[u8],
    ) -> Result<Sequence, JournalError> {
        let placed = journal.stage(&Entry {
            stream: self.stream,
            first: self.next,
            term: Term(0),
            count: 1,
            time_max: -1,
            note: [0; 16],
            head,
            body,
            body_sum: crc32c(body),
            flush_within: None,
        })?;
        self.next = Index(self.next.0 + 1);
        Ok(placed.group)
    }
}

/// Reads all complete records of a stream at startup.
pub(super) fn read_records(
    journal: &mut Journal,
    directory: &mut dyn Directory,
    stream: StreamId,
) -> Result<Vec<Slice>, JournalError> {
    let Some((first, _)) = journal.range(stream) else {
        return Ok(Vec::new());
    };
    journal
        .read_at_boot(directory, stream, first)
        .map(reassemble)
}

/// Replaces fragments by their records. A fragment whose predecessors are missing stays, so that
/// the caller reports it as unreadable.
fn reassemble(entries: Vec<Slice>) -> Vec<Slice> {
    let mut open: Option<Vec<u8>> = None;
    let complete = |mut entry: Slice| {
        let Some((&[FRAGMENT, flags], bytes)) = entry.payload.split_first_chunk() else {
            return Some(entry);
        };
        if flags & FIRST != 0 {
            open = Some(Vec::new());
        }
        let Some(record) = &mut open else {
            return Some(entry);
        };
        record.extend_from_slice(bytes);
        entry.payload = Bytes::from(open.take_if(|_| flags & LAST != 0)?);
        Some(entry)
    };
    entries.into_iter().filter_map(complete).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::random::Random;
    use thalweg_log::test_world::World;
    use thalweg_runtime::BlockPool;

    const STREAM: StreamId = StreamId::METADATA;

    fn read(world: &mut World) -> Vec<Vec<u8>> {
        let mut directory = world.disk.directory(BlockPool::default(), None);
        let records = read_records(&mut world.journal, &mut directory, STREAM);
        let records = records.expect("the stream is readable");
        records.iter().map(|it| it.payload.to_vec()).collect()
    }

    /// Returns a short record, or one that needs up to three segments of 256 KiB.
    fn record(random: &mut Random) -> Vec<u8> {
        let length = [100, 100_000, 700_000][random.below(3) as usize];
        let (length, step) = (1 + random.below(length), 1 + random.below(250));
        (0..length).map(|at| (at * step % 251) as u8).collect()
    }

    #[test]
    fn exactly_the_staged_records_are_read_after_retries_trims_and_crashes() {
        let (mut resumed, mut crashed_between_fragments) = (0, 0);
        for seed in 0..20 {
            let (mut world, mut random) = (World::empty(), Random::with_seed(seed));
            let mut stream = RecordStream::at_end(&world.journal, STREAM);
            let mut pending = [record(&mut random), record(&mut random)];
            let mut staged = Vec::new();
            for _ in 0..40 {
                match random.below(10) {
                    0 => {
                        crashed_between_fragments += u32::from(stream.interrupted.is_some());
                        world.crash();
                        stream = RecordStream::at_end(&world.journal, STREAM);
                        assert!(read(&mut world) == staged, "seed {seed}");
                    }
                    1 if world.journal.trim(STREAM, stream.trim_point()).is_ok() => staged.clear(),
                    _ => {
                        let next = &mut pending[usize::from(random.one_in(4))];
                        let resumes = stream.interrupted.iter().any(|it| it.0 == *next);
                        if stream.stage(&mut world.journal, next).is_ok() {
                            resumed += u32::from(resumes);
                            staged.push(std::mem::replace(next, record(&mut random)));
                        }
                    }
                }
                world.flush();
            }
        }
        assert!(resumed > 0 && crashed_between_fragments > 0);
    }

    #[test]
    fn a_fragment_without_its_predecessors_is_not_skipped() {
        let mut world = World::empty();
        let mut stream = RecordStream::at_end(&world.journal, STREAM);
        let staged = stream.stage_entry(&mut world.journal, &[FRAGMENT, LAST], b"end");
        staged.expect("there is space");
        world.flush();
        world.crash();

        assert_eq!(read(&mut world), [b"\xff\x02end"]);
    }
}
