//! The write buffer: a file in the page cache, with copies of the newest relaxed entries.
//!
//! A relaxed entry is acknowledged once it survives a kill of the process. The direct write of its
//! group achieves that, but has to wait for the device. So the entry is also copied to this file,
//! which is never flushed, and is acknowledged when the kernel has the copy. Its group can then
//! stay open for more entries. After a kill, recovery appends the copies that the journal lacks
//! (`recovery::buffered`).
//!
//! The file is divided into slots, and a slot is reused once the groups of all its copies are
//! written. The first free slot is always taken. So while the device keeps up, a few slots stay in
//! the CPU's cache and the kernel has little to write back, and the file grows only during a stall.
//! An entry that the buffer cannot take is acknowledged when its group is written.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::{Bytes, BytesMut};

use crate::entry::Sequence;
use crate::format::buffered::{COPY_HEADER_BYTES, CopyHeader, slot_bytes};
use crate::format::group::{Row, UNIT};
use crate::requests::Settings;
use crate::scheduler::Tickets;
use thalweg_base::limits::WRITE_BUFFER_BYTES;
use thalweg_base::{ByteCount, Position, is_planted};
use thalweg_runtime::{DiskDone, DiskOp, DiskOutput, FileId, Ticket};

/// The file is at most 1/2 of a segment long, so that it fits into the free-space reserve.
const SEGMENT_SHARE: u64 = 2;
/// The file is created with the slots that it needs while the device keeps up.
const INITIAL_SLOTS: usize = 2;
/// A group lingers until it has 1/4 of a slot's bytes.
const GROUPS_PER_SLOT: usize = 4;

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

/// The last copy in a slot, and the write group that has its entry.
#[derive(Clone, Copy, Debug, Default)]
struct LastCopy {
    number: CopyNumber,
    group: Sequence,
}

#[derive(Debug)]
pub struct WriteBuffer {
    state: State,
    incarnation: u64,
    session: u32,
    slot_bytes: usize,
    slots: Vec<LastCopy>,
    /// The slots that are being filled: one, unless the first copy in them is longer.
    filling: Range<usize>,
    /// The position in the file of the next copy.
    at: usize,
    /// The end of the last page in `filling` that a queued or earlier write covers.
    padded_to: usize,
    /// Copies that end at `at`, and are not queued yet.
    open: BytesMut,
    /// Writes that wait for the one in flight, each with its last copy. Their slots are not reused,
    /// so they hold no more than the file.
    queued: VecDeque<(Position, Bytes, CopyNumber)>,
    copied: LastCopy,
    stored: CopyNumber,
}

impl WriteBuffer {
    pub fn new(settings: &Settings, session: u32) -> Self {
        let length = WRITE_BUFFER_BYTES.min(ByteCount(settings.segment_bytes.0 / SEGMENT_SHARE));
        let slot_bytes = slot_bytes(settings.segment_bytes);
        Self {
            state: State::Unused,
            incarnation: settings.incarnation,
            session,
            slot_bytes,
            slots: vec![LastCopy::default(); length.as_usize() / slot_bytes],
            filling: 0..0,
            at: 0,
            padded_to: 0,
            open: BytesMut::new(),
            queued: VecDeque::new(),
            copied: LastCopy::default(),
            stored: CopyNumber(0),
        }
    }

    /// Returns the last copy that the kernel has. It has all earlier ones too.
    pub fn stored(&self) -> CopyNumber {
        self.stored
    }

    /// Returns whether a group of this size, whose entries all have copies, may wait for more.
    pub fn may_linger(&self, group_bytes: usize) -> bool {
        self.state != State::Failed && group_bytes < self.slot_bytes / GROUPS_PER_SLOT
    }

    pub fn is_busy(&self) -> bool {
        matches!(self.state, State::Creating(_) | State::Writing { .. })
    }

    /// Copies a relaxed entry. Returns `None` if it does not fit, or the file is not ready.
    pub fn copy(&mut self, row: &Row, payload: [&[u8]; 2], groups: Groups) -> Option<CopyNumber> {
        if self.state == State::Unused {
            self.state = State::Wanted;
        }
        if !matches!(self.state, State::Idle | State::Writing { .. }) {
            return None;
        }
        let length = COPY_HEADER_BYTES + row.length as usize;
        if self.at + length > self.filling.end * self.slot_bytes {
            let free = self.free_slots(length.div_ceil(self.slot_bytes), groups.written)?;
            self.queue_open();
            self.at = free.start * self.slot_bytes;
            (self.filling, self.padded_to) = (free, self.at);
        }
        let header = CopyHeader {
            session: self.session,
            number: self.copied.number.0 + 1,
            group: groups.open,
            requires: groups.requires,
            previous_group: self.copied.group,
            row: *row,
        };
        self.open.reserve(length + UNIT);
        for piece in [&header.encode(self.incarnation), payload[0], payload[1]] {
            self.open.extend_from_slice(piece);
        }
        self.at += length;
        self.copied = LastCopy {
            number: CopyNumber(header.number),
            group: groups.open,
        };
        // Recovery finds a copy only from the first of these slots, so they become free together.
        self.slots[self.filling.clone()].fill(self.copied);
        Some(self.copied.number)
    }

    /// Returns the first `count` consecutive slots whose copies are no longer needed.
    fn free_slots(&self, count: usize, written: Sequence) -> Option<Range<usize>> {
        let is_free = |slot: &LastCopy| {
            let is_written = slot.group <= written || is_planted("copies overwritten early");
            is_written && slot.number <= self.stored
        };
        let mut candidates = self.slots.windows(count);
        let first = candidates.position(|slots| slots.iter().all(is_free))?;
        Some(first..first + count)
    }

    fn queue_open(&mut self) {
        if self.open.is_empty() {
            return;
        }
        let start = self.at - self.open.len();
        // The kernel reads a page from the device before it writes a part of it, unless it is
        // cached. So the first write to a page covers all of it.
        if self.at > self.padded_to {
            let end = self.filling.end * self.slot_bytes;
            self.padded_to = self.at.next_multiple_of(UNIT).min(end);
            self.open.resize(self.padded_to - start, 0);
        }
        // The memory of a long copy is not kept for later ones.
        let data = match self.filling.len() {
            1 => self.open.split(),
            _ => std::mem::take(&mut self.open),
        };
        let write = (Position(start as u64), data.freeze(), self.copied.number);
        self.queued.push_back(write);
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
                length: ByteCount((INITIAL_SLOTS * self.slot_bytes) as u64),
            });
        } else if self.state == State::Idle && self.stored < self.copied.number {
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
