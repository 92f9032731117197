//! The device scheduler: write groups go to the device at once, and other I/O gets what is left.
//!
//! A device serves its requests more or less in order, so a write group waits for whatever was
//! submitted before it. While groups are being written, the scheduler therefore limits the bytes
//! of background I/O in flight, and divides large reads into steps. This covers the reads of
//! lagging consumers, catch-up, moves, cleaning and the scrub, and sorting, footers and zeroes.
//!
//! The limit rises to the bytes of the groups in flight. So producers that saturate the device
//! cannot starve a follower that catches up, or the cleaner that frees their space. The groups of
//! all shards on the device count, and `DeviceBudget` limits those shards together.
//!
//! The driver prepares and removes files in small steps. Writes of cleaning and catch-up
//! are rows of write groups, so they are limited before they are staged.

use std::collections::VecDeque;

use crate::sharing::device::{COST_MIN, DeviceBudget, QueuePosition};
use thalweg_base::limits::BACKGROUND_BYTES_MAX;
use thalweg_base::{ByteCount, IdMap, Position, Ticks};
use thalweg_runtime::{
    Block, BlockPool, DiskDone, DiskError, DiskOp, DiskOutput, FileId, SharedCounters, Ticket,
};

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
    pub device: DeviceBudget,
    /// The operation that waits in the device's queue. It counts as in flight.
    waiting: Option<(DiskOp, QueuePosition)>,
    /// The number of operations that had to wait there.
    pub waits: u64,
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

    fn left_bytes(&self) -> u64 {
        self.length - self.done_bytes()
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
            device: DeviceBudget::new(&SharedCounters::default(), 0),
            waiting: None,
            waits: 0,
            pool,
        }
    }

    /// Shares one budget with the other shards of the process that name this `device`.
    pub fn share_device(&mut self, device: usize) {
        assert!(self.is_idle(), "operations count against the old budget");
        self.device = DeviceBudget::new(self.pool.counters(), device);
    }

    /// Returns when `submit_reads` must follow its call at `now`, even without a completion.
    #[inline]
    pub fn wake_at(&self, now: Ticks) -> Option<Ticks> {
        let (_, position) = self.waiting.as_ref()?;
        Some(position.next_poll(now))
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
        !self.queue.is_empty() || self.waiting.is_some()
    }

    /// Returns whether no background operation is queued or in flight.
    pub fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.in_flight.is_empty()
    }

    /// Submits a background write or flush at once, and makes reads wait for it. These writes are
    /// never queued: checkpoints wait for footers, and write groups wait for overlapping zeroes.
    pub fn submit_write(&mut self, op: DiskOp, disk: &mut Vec<DiskOp>) {
        let cost = self.track(&op, None);
        self.device.skip_queue(cost);
        disk.push(op);
    }

    /// Submits the queued operations that the limits allow. If one stays queued, a completion or
    /// `wake_at` brings the next call.
    pub fn submit_reads(&mut self, now: Ticks, disk: &mut Vec<DiskOp>) {
        let admitted = self
            .waiting
            .take_if(|(_, position)| self.device.admits(now, *position));
        disk.extend(admitted.map(|(op, _)| op));
        let limit = self.device.shard_limit(now);
        while self.waiting.is_none()
            && let Some((op, step_of)) = self.next_within(limit.saturating_sub(self.cost))
        {
            let cost = self.track(&op, step_of);
            let position = self.device.enqueue(now, cost);
            if self.device.admits(now, position) {
                disk.push(op);
            } else {
                self.waiting = Some((op, position));
                self.waits += 1;
            }
        }
    }

    /// Takes the next operation if it fits into `free` bytes, or else a step of it with its read.
    fn next_within(&mut self, free: u64) -> Option<(DiskOp, Option<Read>)> {
        let step = BACKGROUND_BYTES_MAX.0;
        let bytes = match self.queue.front()? {
            Queued::Read(read) if read.left_bytes().max(COST_MIN) <= free => read.left_bytes(),
            _ if step <= free => free / step * step,
            _ => return None,
        };
        let read = match self.queue.pop_front()? {
            Queued::Read(read) => read,
            Queued::Write(op) => return Some((op, None)),
        };
        let op = DiskOp::Read {
            ticket: read.ticket,
            file: read.file,
            at: Position(read.at.0 + read.done_bytes()),
            length: ByteCount(bytes),
        };
        Some((op, (bytes < read.length).then_some(read)))
    }

    /// Counts an operation as in flight, and returns its cost.
    fn track(&mut self, op: &DiskOp, step_of: Option<Read>) -> u64 {
        let bytes = match op {
            DiskOp::Write { data, .. } => data.len() as u64,
            DiskOp::Read { length, .. } => length.0,
            _ => 0,
        };
        let earlier = self
            .in_flight
            .insert(op.ticket(), InFlight { bytes, step_of });
        assert!(earlier.is_none(), "{:?} is in flight twice", op.ticket());
        let cost = bytes.max(COST_MIN);
        self.cost += cost;
        cost
    }

    /// Handles the completion of any operation. Returns it for its owner, or `None` if it was a
    /// step of a read that goes on.
    #[inline]
    pub fn completed(&mut self, done: DiskDone) -> Option<DiskDone> {
        let Some(InFlight { bytes, step_of }) = self.in_flight.remove(&done.ticket) else {
            return Some(done);
        };
        self.cost -= bytes.max(COST_MIN);
        self.device.release(bytes.max(COST_MIN));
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
