//! The reads that feed compaction's offset map. The next read overlaps with the worker's processing
//! of the previous one, so at most two results are in memory.

use super::compaction::Task;
use super::offset::Offset;
use thalweg_base::limits::{COMPACTION_ENTRIES, COMPACTION_READ_BYTES};
use thalweg_journal::{
    Journal, JournalError, ReadDone, ReadRequest, ReadToken, Slice, StreamId, UNCACHED,
};

/// The journal read token of compaction's offset map reads.
pub const COMPACTION_READ: ReadToken = UNCACHED;

#[derive(Debug)]
pub(super) struct KeyReads {
    pub stream: StreamId,
    /// The range of offsets that is left to read.
    from: Offset,
    until: Offset,
    is_in_flight: bool,
    /// The result of the last read, until it is taken.
    found: Option<KeyRead>,
}

#[derive(Debug)]
pub(super) enum KeyRead {
    Entries(Vec<Slice>),
    /// The records up to this offset are unreadable.
    Lost(Offset),
    Failed,
}

impl KeyReads {
    pub fn new(task: &Task) -> Self {
        Self {
            stream: task.stream,
            from: task.from,
            until: task.until,
            is_in_flight: false,
            found: None,
        }
    }

    /// Starts the next read, once the previous result has been taken.
    pub fn read_next(&mut self, journal: &mut Journal) {
        if self.is_in_flight || self.found.is_some() || self.from >= self.until {
            return;
        }
        self.is_in_flight = true;
        let done = journal.read(ReadRequest {
            token: COMPACTION_READ,
            stream: self.stream,
            from: self.from.into(),
            until: self.until.into(),
            bytes_max: COMPACTION_READ_BYTES,
            first_whole: true,
            entries_max: COMPACTION_ENTRIES,
        });
        if let Some(done) = done {
            self.ended(done);
        }
    }

    /// Takes the result of the last read.
    pub fn take(&mut self) -> Option<KeyRead> {
        self.found.take()
    }

    pub fn is_in_flight(&self) -> bool {
        self.is_in_flight
    }

    pub fn ended(&mut self, done: ReadDone) {
        self.is_in_flight = false;
        let (next, found) = match done.result {
            Ok(slices) => {
                let last = slices.last().map(|slice| slice.head.end().into());
                (last.unwrap_or(self.until), KeyRead::Entries(slices))
            }
            Err(JournalError::Lost { end, .. }) => (end.into(), KeyRead::Lost(end.into())),
            Err(_) => (self.until, KeyRead::Failed),
        };
        self.from = next;
        self.found = Some(found);
    }
}
