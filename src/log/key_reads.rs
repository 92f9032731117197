//! The reads that learn the keys of a partition. While another thread works on what one has
//! brought, the next is made: so memory holds what two of them bring.

use super::compaction::Task;
use super::offset::Offset;
use crate::base::limits::{COMPACTION_ENTRIES, COMPACTION_READ_BYTES};
use crate::journal::{
    Journal, JournalError, PASSING, ReadDone, ReadRequest, ReadToken, Slice, StreamId,
};

/// Of these reads.
pub const COMPACTION_READ: ReadToken = PASSING;

#[derive(Debug)]
pub(super) struct KeyReads {
    pub stream: StreamId,
    /// Where the next one begins, and where the last one ends.
    from: Offset,
    until: Offset,
    is_under_way: bool,
    /// What the last one has brought.
    found: Option<Found>,
}

#[derive(Debug)]
pub(super) enum Found {
    Entries(Vec<Slice>),
    /// Nothing can be read up to here.
    Lost(Offset),
    Failed,
}

impl KeyReads {
    pub fn new(task: &Task) -> Self {
        Self {
            stream: task.stream,
            from: task.from,
            until: task.until,
            is_under_way: false,
            found: None,
        }
    }

    /// Begins the next one, once what the last has brought is taken.
    pub fn go_on(&mut self, journal: &mut Journal) {
        if self.is_under_way || self.found.is_some() || self.from >= self.until {
            return;
        }
        self.is_under_way = true;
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

    /// What the last one has brought.
    pub fn take(&mut self) -> Option<Found> {
        self.found.take()
    }

    pub fn is_under_way(&self) -> bool {
        self.is_under_way
    }

    pub fn ended(&mut self, done: ReadDone) {
        self.is_under_way = false;
        let (next, found) = match done.result {
            Ok(slices) => {
                let last = slices.last().map(|slice| slice.head.end().into());
                (last.unwrap_or(self.until), Found::Entries(slices))
            }
            Err(JournalError::Lost { end, .. }) => (end.into(), Found::Lost(end.into())),
            Err(_) => (self.until, Found::Failed),
        };
        self.from = next;
        self.found = Some(found);
    }
}
