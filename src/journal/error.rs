//! Journal errors.

use thalweg_base::Position;
use thalweg_runtime::{DiskError, FileId};

use super::entry::Index;

/// A journal error. Callers match on the variant; the fields are for diagnostics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalError {
    /// A disk operation failed. The journal accepts no more work.
    Device(DiskError),
    /// The journal has stopped after an earlier device failure.
    Stopped,
    /// The write would use the free-space reserve. Reads and deletions continue; producers wait.
    Full,
    /// The limit on staged bytes is reached. Retry after the next disk completion.
    Busy,
    /// One entry is larger than a segment can hold.
    TooLarge { length: u64 },
    /// The bytes were read in full but do not match their checksum.
    Checksum {
        file: FileId,
        at: Position,
        expected: u32,
        found: u32,
    },
    /// The acknowledged entries `first..end` are damaged or missing, as detected in `file` at `at`.
    Lost {
        file: FileId,
        at: Position,
        first: Index,
        end: Index,
    },
    /// The index is outside the stream's current range.
    OutOfRange,
    /// The directory holds a journal in a format that this version cannot read.
    Format { file: FileId, found: u32 },
    /// The directory holds another journal, or another history of this one, as `file` shows.
    Foreign { file: FileId },
}

impl From<DiskError> for JournalError {
    fn from(error: DiskError) -> Self {
        Self::Device(error)
    }
}

const _: () = assert!(size_of::<JournalError>() <= 48);
