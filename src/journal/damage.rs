//! Descriptions of acknowledged data that was lost.

use thalweg_base::Position;
use thalweg_runtime::FileId;

use super::entry::{EntryHead, Index, Sequence, StreamId, Term};
use super::error::JournalError;

/// A range of acknowledged write groups that recovery could not read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The file in which the damage was detected.
    pub file: FileId,
    pub at: Position,
    pub first: Sequence,
    pub last: Sequence,
    /// The affected streams, each with its end before the damage and the index at which it resumes.
    /// A stream without a later entry cannot be identified. Entries whose rows are intact are not
    /// listed; reading them fails.
    pub streams: Vec<(StreamId, Index, Index)>,
    /// Whether a whole segment is missing: its file was deleted or holds none of its groups. The
    /// range may then include some groups after the segment's last.
    pub gone: bool,
}

/// Indexes of one stream that a read could not return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostRange {
    pub stream: StreamId,
    pub first: Index,
    pub end: Index,
    /// The entry's metadata if only its payload is lost, or `None` if the rows are lost too.
    pub row: Option<EntryHead>,
    /// The term of the lost entry if known, otherwise that of the entry after the range, if any.
    pub term: Option<Term>,
    /// The file in which the damage was detected.
    pub file: FileId,
    pub at: Position,
}

impl LostRange {
    /// Returns the range of an entry whose row is intact and whose payload is damaged.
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
        thalweg_base::error!(
            file = self.file.0,
            at = self.at.0,
            first = self.first.0,
            last = self.last.0,
            streams = ?self.streams,
            gone = self.gone,
            "acknowledged groups of the journal cannot be read; what follows them is served"
        );
    }
}

/// Logs a quarantined file that the journal does not read.
pub(super) fn report_quarantined(file: FileId) {
    thalweg_base::warn!(
        file = file.name(),
        "this file was damaged or replaced, and may hold records that are not served; it is no \
         longer used, and never deleted. To free its space, delete it while the broker is stopped"
    );
}
