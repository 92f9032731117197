//! The device scheduler: write groups go to the device at once, and other I/O gets what is left.
//!
//! A device serves its requests more or less in order, so a write group waits for whatever was
//! submitted before it. While groups are being written, the scheduler therefore limits the bytes
//! of background I/O in flight, and divides large reads into steps. This covers the reads of
//! lagging consumers, catch-up, moves, cleaning and the scrub, and sorting, footers and zeroes.
//!
//! The limit rises to the bytes of the groups in flight. So producers that saturate the device
//! cannot starve a follower that catches up, or the cleaner that frees their space. A journal
//! without recent groups has no limit.
//!
//! The driver prepares and removes files in small steps. Writes of cleaning and catch-up
//! are rows of write groups, so they are limited before they are staged.

use std::collections::VecDeque;

use thalweg_base::limits::{BACKGROUND_BYTES_MAX, BACKGROUND_LIMIT_SPAN};
use thalweg_base::{ByteCount, IdMap, Position, Ticks};
use thalweg_runtime::{Block, BlockPool, DiskDone, DiskError, DiskOp, DiskOutput, FileId, Ticket};

/// A smaller operation takes about as long as one of this size. So 16 of them may be in flight,
/// which a device with a high latency needs for its throughput.
const COST_MIN: u64 = BACKGROUND_BYTES_MAX.0 / 16;

/// A read, of which some steps may be done.
pub struct Read {
    ticket: Ticket,
    file: FileId,
    at: Position,
    length: u64,
    /// The bytes of the completed steps.
    done: Option<Block>,
}

/// A background operation that waits for the device.
enum Queued {
    Read(Read),
    Write(DiskOp),
}

/// A background operation in flight.
struct InFlight {
    bytes: u64,
    /// The read that this operation is a step of, unless it is the whole read.
    step_of: Option<Read>,
}

pub struct Scheduler {
    /// Operations take turns after each step.
    queue: VecDeque<Queued>,
    in_flight: IdMap<Ticket, InFlight>,
    /// The sum of the costs of `in_flight`.
    cost: u64,
    /// The time until which background I/O is limited.
    limited_until: Ticks,
    pool: BlockPool,
}

impl Read {
    pub fn new(ticket: Ticket, file: FileId, at: Position, length: ByteCount) -> Self {
        Self {
            ticket,
            file,
            at,
            length: length.0,
            done: None,
        }
    }

    fn done_bytes(&self) -> u64 {
        self.done.as_ref().map_or(0, |block| block.filled() as u64)
    }
}

impl Scheduler {
    pub fn new(pool: BlockPool) -> Self {
        Self {
            queue: VecDeque::new(),
            in_flight: IdMap::default(),
            cost: 0,
            limited_until: Ticks(0),
            pool,
        }
    }

    /// Records that a write group was submitted.
    pub fn on_group(&mut self, now: Ticks) {
        self.limited_until = now + BACKGROUND_LIMIT_SPAN;
    }

    /// Queues a read until the next `submit_reads`.
    pub fn enqueue(&mut self, read: Read) {
        self.queue.push_back(Queued::Read(read));
    }

    /// Queues a write of at most one step, which takes its turn among the reads.
    pub fn enqueue_write(&mut self, op: DiskOp) {
        self.queue.push_back(Queued::Write(op));
    }

    pub fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Returns whether no background operation is queued or in flight.
    pub fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.in_flight.is_empty()
    }

    /// Submits a background write or flush at once, and makes reads wait for it. These writes are
    /// never queued: checkpoints wait for footers, and write groups wait for overlapping zeroes.
    pub fn submit_write(&mut self, op: DiskOp, disk: &mut Vec<DiskOp>) {
        let bytes = match &op {
            DiskOp::Write { data, .. } => data.len() as u64,
            _ => 0,
        };
        self.submit(op, bytes, None, disk);
    }

    /// Submits the queued operations that fit beside `group_bytes` of write groups in flight. If
    /// one stays queued, another operation is in flight, whose completion brings the next call.
    pub fn submit_reads(&mut self, now: Ticks, group_bytes: u64, disk: &mut Vec<DiskOp>) {
        let step = BACKGROUND_BYTES_MAX.0;
        let limit = match now < self.limited_until {
            true => group_bytes.max(step),
            false => u64::MAX,
        };
        while let Some(queued) = self.queue.pop_front() {
            let free = limit.saturating_sub(self.cost);
            let read = match queued {
                Queued::Read(read) => read,
                Queued::Write(op) if step <= free => {
                    self.submit_write(op, disk);
                    continue;
                }
                Queued::Write(_) => return self.queue.push_front(queued),
            };
            let done = read.done_bytes();
            let bytes = match read.length - done {
                left if left.max(COST_MIN) <= free => left,
                _ if step <= free => free / step * step,
                _ => return self.queue.push_front(Queued::Read(read)),
            };
            let op = DiskOp::Read {
                ticket: read.ticket,
                file: read.file,
                at: Position(read.at.0 + done),
                length: ByteCount(bytes),
            };
            let step_of = (bytes < read.length).then_some(read);
            self.submit(op, bytes, step_of, disk);
        }
    }

    fn submit(&mut self, op: DiskOp, bytes: u64, step_of: Option<Read>, disk: &mut Vec<DiskOp>) {
        self.cost += bytes.max(COST_MIN);
        let earlier = self
            .in_flight
            .insert(op.ticket(), InFlight { bytes, step_of });
        assert!(earlier.is_none(), "{:?} is in flight twice", op.ticket());
        disk.push(op);
    }

    /// Handles the completion of any operation. Returns it for its owner, or `None` if it was a
    /// step of a read that goes on.
    #[inline]
    pub fn completed(&mut self, done: DiskDone) -> Option<DiskDone> {
        let Some(InFlight { bytes, step_of }) = self.in_flight.remove(&done.ticket) else {
            return Some(done);
        };
        self.cost -= bytes.max(COST_MIN);
        let DiskDone { ticket, result } = done;
        let result = match (step_of, result) {
            (Some(read), Ok(DiskOutput::Read(step))) => {
                Ok(DiskOutput::Read(self.append_step(read, &step, bytes)?))
            }
            (Some(Read { at, .. }), Err(error)) => Err(DiskError { at, ..error }),
            (_, result) => result,
        };
        Some(DiskDone { ticket, result })
    }

    /// Adds a step that asked for `bytes` to its read. Returns the bytes of the whole read if that
    /// is complete or has reached the end of the file, and otherwise queues it again.
    fn append_step(&mut self, mut read: Read, step: &Block, bytes: u64) -> Option<Block> {
        let length = ByteCount(read.length);
        let block = read.done.get_or_insert_with(|| self.pool.take(length));
        block.append(step.filled_bytes());
        if (step.filled() as u64) < bytes || read.done_bytes() == read.length {
            return read.done;
        }
        self.queue.push_back(Queued::Read(read));
        None
    }
}

#[cfg(test)]
mod tests;
