//! The write buffer: a small file in the page cache, with copies of the newest relaxed entries.
//!
//! A relaxed entry is acknowledged once it survives a kill of the process. The direct write of its
//! group achieves that, but costs a device operation and 4 KiB however small the entry is. So the
//! entry is also copied to this file, which is never flushed, and is acknowledged when the kernel
//! has the copy. Its group can then stay open for more entries. After a kill, recovery appends the
//! copies that the journal lacks (`recovery::buffered`).
//!
//! The two halves of the file are filled in turn, and a half is reused once the groups of all its
//! copies are written. The buffer is only a faster path: an entry that it cannot take is
//! acknowledged when its group is written.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use crate::entry::Sequence;
use crate::format::buffered::{COPY_HEADER_BYTES, CopyHeader};
use crate::format::group::Row;
use crate::requests::Settings;
use crate::tickets::Tickets;
use thalweg_base::limits::{BUFFERED_ENTRY_BYTES_MAX, WRITE_BUFFER_BYTES};
use thalweg_base::{ByteCount, Position, is_planted};
use thalweg_runtime::{DiskDone, DiskOp, DiskOutput, FileId, Ticket};

/// The file is at most 1/8 of a segment long.
const SEGMENT_SHARE: u64 = 8;
/// A half holds the copies of four full groups, so that it is rarely needed before it is free.
const GROUPS_PER_HALF: usize = 4;

/// The sequence number of a copy in the write buffer, starting at 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CopyNumber(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// There is no file, because no relaxed entry has been staged.
    Unused,
    Wanted,
    Creating(Ticket),
    Idle,
    /// One write is in flight at a time, so that the file has no gaps.
    Writing {
        ticket: Ticket,
        length: usize,
        last: CopyNumber,
    },
    /// The file is not used again before a restart.
    Failed,
}

/// The journal's progress at the time that an entry is offered to the buffer.
#[derive(Clone, Copy, Debug)]
pub struct Groups {
    /// The group that has the entry.
    pub open: Sequence,
    pub written: Sequence,
    /// The last write group with a row of this stream that has no copy. Recovery needs it to use
    /// this copy.
    pub requires: Sequence,
}

#[derive(Debug)]
pub struct WriteBuffer {
    state: State,
    incarnation: u64,
    session: u32,
    half_bytes: usize,
    /// The half that is being filled, and how many of its bytes are taken.
    half: usize,
    used: usize,
    /// The group of the last copy in each half.
    last_groups: [Sequence; 2],
    /// Copies that end at `used`, and are not queued yet.
    open: BytesMut,
    /// Writes that wait for the one in flight, each with its last copy.
    queued: VecDeque<(Position, Bytes, CopyNumber)>,
    copied: CopyNumber,
    stored: CopyNumber,
}

impl WriteBuffer {
    pub fn new(settings: &Settings, session: u32) -> Self {
        let length = WRITE_BUFFER_BYTES.min(ByteCount(settings.segment_bytes.0 / SEGMENT_SHARE));
        Self {
            state: State::Unused,
            incarnation: settings.incarnation,
            session,
            half_bytes: length.as_usize() / 2,
            half: 0,
            used: 0,
            last_groups: [Sequence(0); 2],
            open: BytesMut::new(),
            queued: VecDeque::new(),
            copied: CopyNumber(0),
            stored: CopyNumber(0),
        }
    }

    /// Returns the last copy that the kernel has. It has all earlier ones too.
    pub fn stored(&self) -> CopyNumber {
        self.stored
    }

    /// Returns whether a group of this size, whose entries all have copies, may wait for more.
    pub fn may_linger(&self, group_bytes: usize) -> bool {
        self.state != State::Failed && group_bytes < self.half_bytes / GROUPS_PER_HALF
    }

    pub fn is_busy(&self) -> bool {
        matches!(self.state, State::Creating(_) | State::Writing { .. })
    }

    /// Copies a relaxed entry. Returns `None` if it is too large, or the file is full or not ready.
    pub fn copy(&mut self, row: &Row, payload: [&[u8]; 2], groups: Groups) -> Option<CopyNumber> {
        let length = COPY_HEADER_BYTES + row.length as usize;
        if u64::from(row.length) > BUFFERED_ENTRY_BYTES_MAX.0 || length > self.half_bytes {
            return None;
        }
        if self.state == State::Unused {
            self.state = State::Wanted;
        }
        if !matches!(self.state, State::Idle | State::Writing { .. }) {
            return None;
        }
        if self.used + length > self.half_bytes {
            let other = 1 - self.half;
            if self.last_groups[other] > groups.written && !is_planted("copies overwritten early") {
                return None;
            }
            self.queue_open();
            (self.half, self.used) = (other, 0);
        }
        self.copied.0 += 1;
        let header = CopyHeader {
            session: self.session,
            number: self.copied.0,
            group: groups.open,
            requires: groups.requires,
            previous_group: self.last_groups[0].max(self.last_groups[1]),
            row: *row,
        };
        for piece in [&header.encode(self.incarnation), payload[0], payload[1]] {
            self.open.extend_from_slice(piece);
        }
        self.used += length;
        self.last_groups[self.half] = groups.open;
        Some(self.copied)
    }

    fn queue_open(&mut self) {
        if !self.open.is_empty() {
            let at = self.half * self.half_bytes + self.used - self.open.len();
            let data = self.open.split().freeze();
            self.queued
                .push_back((Position(at as u64), data, self.copied));
        }
    }

    /// Creates the file, or writes the copies of this turn.
    #[inline]
    pub fn end_turn(&mut self, tickets: &mut Tickets, disk: &mut Vec<DiskOp>) {
        if self.state == State::Wanted {
            let ticket = tickets.allocate();
            self.state = State::Creating(ticket);
            disk.push(DiskOp::Prepare {
                ticket,
                file: FileId::WRITE_BUFFER,
                length: ByteCount(2 * self.half_bytes as u64),
            });
        } else if self.state == State::Idle && self.stored < self.copied {
            self.write_next(tickets.allocate(), disk);
        }
    }

    fn write_next(&mut self, ticket: Ticket, disk: &mut Vec<DiskOp>) {
        if self.queued.is_empty() {
            self.queue_open();
        }
        let (at, data, last) = self.queued.pop_front().expect("a copy is not stored");
        self.state = State::Writing {
            ticket,
            length: data.len(),
            last,
        };
        disk.push(DiskOp::Write {
            ticket,
            file: FileId::WRITE_BUFFER,
            at,
            data,
            durable: false,
        });
    }

    /// Handles the end of an operation on the file. Returns false for any other operation.
    pub fn completed(&mut self, done: &DiskDone) -> bool {
        let succeeded = match self.state {
            State::Creating(ticket) if ticket == done.ticket => done.result.is_ok(),
            State::Writing {
                ticket,
                length,
                last,
            } if ticket == done.ticket => {
                let is_whole =
                    matches!(done.result, Ok(DiskOutput::Written(it)) if it.as_usize() == length);
                if is_whole {
                    self.stored = last;
                }
                is_whole
            }
            _ => return false,
        };
        self.state = State::Idle;
        if !succeeded {
            self.state = State::Failed;
            thalweg_base::warn!(
                result = ?done.result,
                "the write buffer has failed: until a restart, relaxed topics wait for the disk"
            );
        }
        true
    }
}
