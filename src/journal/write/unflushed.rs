//! Tracking of written but unflushed groups, and when to flush them.
//!
//! Most groups are acknowledged when flushed, so their flush is due immediately. Relaxed groups are
//! acknowledged when written, and flushed at their deadline, when many bytes accumulate, when the
//! segment rolls, or when the journal is idle. A later durable write does not count as their flush,
//! because its effect on earlier writes depends on the file system. Only an fdatasync started after
//! they completed does.

use std::collections::VecDeque;

use crate::entry::Sequence;
use thalweg_base::Ticks;
use thalweg_base::limits::{FLUSH_BYTES, UNFLUSHED_BYTES_MAX};
use thalweg_runtime::{FileId, Ticket};

use super::sealed::SealedGroup;

/// The flush state of a range of groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Written,
    Flushing(Ticket),
    Flushed,
}

/// Consecutive written groups of one file.
#[derive(Clone, Copy, Debug)]
struct GroupRange {
    file: FileId,
    segment: u32,
    last: Sequence,
    bytes: u64,
    /// The number of groups that are not relaxed.
    strict: usize,
    /// The flush deadline.
    flush_by: Ticks,
    progress: Progress,
}

/// Written but unflushed groups, coalesced into a few ranges.
#[derive(Debug, Default)]
pub struct Unflushed {
    ranges: VecDeque<GroupRange>,
}

impl Unflushed {
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Returns the last written group.
    pub fn last(&self) -> Option<Sequence> {
        self.ranges.back().map(|range| range.last)
    }

    /// Returns the segment of the oldest unflushed group.
    pub fn first_segment(&self) -> Option<u32> {
        self.ranges.front().map(|range| range.segment)
    }

    /// Returns the number of non-relaxed groups, whose acknowledgement waits for the flush.
    pub fn strict(&self) -> usize {
        self.ranges.iter().map(|range| range.strict).sum()
    }

    fn bytes(&self) -> u64 {
        self.ranges.iter().map(|range| range.bytes).sum()
    }

    /// Adds the next written group.
    pub fn push(&mut self, group: &SealedGroup) {
        let range = GroupRange {
            file: group.file,
            segment: group.segment,
            last: group.sequence,
            bytes: group.bytes.len() as u64,
            strict: usize::from(!group.is_relaxed()),
            flush_by: group.flush_by,
            progress: Progress::Written,
        };
        match self.ranges.back_mut() {
            Some(back) if back.progress == Progress::Written && back.file == group.file => {
                back.last = range.last;
                back.bytes += range.bytes;
                back.strict += range.strict;
                back.flush_by = back.flush_by.min(range.flush_by);
            }
            _ => self.ranges.push_back(range),
        }
    }

    /// Returns whether a busy journal must flush now. A non-relaxed group always requires it. If no
    /// flush is in flight, so do an expired deadline, many unflushed bytes, or groups outside the
    /// `open` segment.
    #[inline]
    pub fn is_due(&self, now: Ticks, open: u32) -> bool {
        if self.is_empty() {
            return false;
        }
        let late = |range: &GroupRange| range.flush_by <= now || range.segment != open;
        let much = self.bytes() >= FLUSH_BYTES.0;
        let free = !self.is_flushing();
        let mut written = self.written();
        written.any(|range| range.strict > 0 || (free && (much || late(range))))
    }

    /// Returns whether writes must pause until a flush completes. One is then in flight or due.
    pub fn is_full(&self) -> bool {
        self.bytes() >= UNFLUSHED_BYTES_MAX.0
    }

    /// Returns the earliest flush deadline, or `None` if a flush is in flight or none is needed.
    #[inline]
    pub fn flush_by(&self) -> Option<Ticks> {
        if self.is_empty() || self.is_flushing() {
            None
        } else {
            self.written().map(|range| range.flush_by).min()
        }
    }

    fn is_flushing(&self) -> bool {
        let flushing = |range: &GroupRange| matches!(range.progress, Progress::Flushing(_));
        self.ranges.iter().any(flushing)
    }

    fn written(&self) -> impl Iterator<Item = &GroupRange> {
        let written = |range: &&GroupRange| range.progress == Progress::Written;
        self.ranges.iter().filter(written)
    }

    /// Returns the next file to flush, and a ticket that covers all its written groups.
    pub fn next_flush(&mut self, ticket: impl FnOnce() -> Ticket) -> Option<(Ticket, FileId)> {
        let file = self.written().next()?.file;
        let ticket = ticket();
        for range in &mut self.ranges {
            if range.file == file && range.progress == Progress::Written {
                range.progress = Progress::Flushing(ticket);
            }
        }
        Some((ticket, file))
    }

    /// Marks the groups covered by a completed flush as flushed.
    pub fn flushed_by(&mut self, ticket: Ticket) {
        for range in &mut self.ranges {
            if range.progress == Progress::Flushing(ticket) {
                range.progress = Progress::Flushed;
            }
        }
    }

    /// Removes the oldest range if it is flushed, and returns its last group.
    pub fn pop_flushed(&mut self) -> Option<Sequence> {
        let front = self.ranges.front()?;
        let flushed = front.progress == Progress::Flushed;
        flushed.then(|| self.ranges.pop_front())?.map(|s| s.last)
    }
}
