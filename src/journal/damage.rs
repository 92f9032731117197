//! What is lost though it had been acknowledged.

use crate::base::Position;
use crate::runtime::FileId;

use super::entry::{EntryHead, Index, Sequence, StreamId, Term};
use super::error::JournalError;

/// Acknowledged bytes that could not be read, and whose they were.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// Where it was noticed.
    pub file: FileId,
    pub at: Position,
    pub first: Sequence,
    pub last: Sequence,
    /// Streams that miss entries: the index where they end before the damage, and the index where
    /// they go on. A stream that has no later entry can not be named. Entries that can be named by
    /// their group's table are not among these: reading them fails.
    pub streams: Vec<(StreamId, Index, Index)>,
    /// A whole segment is not there: its file is gone, or holds nothing of it. Some groups behind
    /// the last one that it held may be counted in.
    pub gone: bool,
}

/// Indexes of one stream that a read could not return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostRange {
    pub stream: StreamId,
    pub first: Index,
    pub end: Index,
    /// The entry, if only its payload is lost. None: the rows are lost too.
    pub row: Option<EntryHead>,
    /// The term of that entry, or else of the one after the range, if there is one.
    pub term: Option<Term>,
    /// Where it was noticed.
    pub file: FileId,
    pub at: Position,
}

impl LostRange {
    /// The range of an entry whose row is known and whose payload is damaged.
    pub(super) fn of_payload(row: EntryHead, file: FileId, at: Position) -> Self {
        Self {
            stream: row.stream,
            first: row.first,
            end: row.end(),
            row: Some(row),
            term: Some(row.term),
            file,
            at,
        }
    }
}

impl From<LostRange> for JournalError {
    fn from(lost: LostRange) -> Self {
        Self::Lost {
            file: lost.file,
            at: lost.at,
            first: lost.first,
            end: lost.end,
        }
    }
}

impl Damage {
    /// Logs the damage.
    pub(super) fn report(&self) {
        tracing::error!(
            file = self.file.0,
            at = self.at.0,
            first = self.first.0,
            last = self.last.0,
            streams = ?self.streams,
            gone = self.gone,
            "acknowledged groups of the journal can not be read; what follows them is served"
        );
    }
}
