//! Sealed write groups and their progress toward durability.

use bytes::Bytes;

use crate::entry::Sequence;
use thalweg_base::{Span, Ticks};
use thalweg_runtime::FileId;

/// The I/O state of a sealed group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    Queued,
    /// The write is in flight. If `durable`, its completion also means that the group is flushed.
    Writing {
        durable: bool,
    },
    Written,
    Flushed,
}

/// A write group that takes no more rows.
#[derive(Debug)]
pub struct SealedGroup {
    pub sequence: Sequence,
    pub file: FileId,
    pub segment: u32,
    pub at: u32,
    pub bytes: Bytes,
    /// The shortest `Entry::flush_within` among the group's entries.
    pub flush_within: Option<Span>,
    /// The flush deadline, set when the write is submitted.
    pub flush_by: Ticks,
    pub progress: Progress,
}

impl SealedGroup {
    /// Returns whether all entries are acknowledged once written, before the flush.
    pub fn is_relaxed(&self) -> bool {
        self.flush_within.is_some()
    }

    /// Returns whether the group's write was issued and needs a separate flush to be durable.
    pub fn needs_flush(&self) -> bool {
        matches!(
            self.progress,
            Progress::Writing { durable: false } | Progress::Written
        )
    }
}
