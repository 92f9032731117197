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

use crate::requests::Reader;
use crate::sharing::device::{COST_MIN, DeviceBudget, QueuePosition};
use thalweg_base::limits::BACKGROUND_BYTES_MAX;
use thalweg_base::{ByteCount, IdMap, Position, Span, Ticks};
use thalweg_runtime::{
    Block, BlockPool, DiskDone, DiskError, DiskOp, DiskOutput, FileId, SharedCounters, Ticket,
};

/// A generator of unique ids for a journal's disk operations.
#[derive(Debug, Default)]
pub(super) struct Tickets(u64);

impl Tickets {
    pub fn allocate(&mut self) -> Ticket {
        self.0 += 1;
        Ticket(self.0)
    }
}

/// A read, of which some steps may be done.
pub struct Read {
    ticket: Ticket,
    file: FileId,
    at: Position,
    length: u64,
    /// The bytes of the completed steps.
    done: Option<Block>,
}

/// The reader of a read, and when its present step entered the queue or the device.
#[derive(Clone, Copy)]
struct Timing {
    reader: Reader,
    since: Ticks,
}

/// The disk reads of one reader. Each step of a large read counts as an operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadCounts {
    pub operations: u64,
    pub bytes: u64,
    /// The sum of the times that the operations were held back by the scheduler's limits.
    pub queued: Span,
    /// The sum of the times from their submission to their completion.
    pub on_device: Span,
}

/// A background operation that waits for the device.
enum Queued {
    Read(Read, Timing),
    Write(DiskOp),
}

/// A background operation in flight.
struct InFlight {
    bytes: u64,
    /// The read that this operation is a step of, unless it is the whole read.
    step_of: Option<Read>,
    /// `None` for a write or a flush.
    timing: Option<Timing>,
}

impl InFlight {
    fn write(op: &DiskOp) -> Self {
        let bytes = match op {
            DiskOp::Write { data, .. } => data.len() as u64,
            _ => 0,
        };
        Self {
            bytes,
            step_of: None,
            timing: None,
        }
    }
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
    /// The counts of each of `Reader::ALL`.
    pub read_counts: [ReadCounts; Reader::ALL.len()],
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
            read_counts: Default::default(),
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
    pub fn enqueue(&mut self, now: Ticks, reader: Reader, read: Read) {
        let timing = Timing { reader, since: now };
        self.queue.push_back(Queued::Read(read, timing));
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
        let cost = self.track(op.ticket(), InFlight::write(&op));
        self.device.skip_queue(cost);
        disk.push(op);
    }

    /// Submits the queued operations that the limits allow. If one stays queued, a completion or
    /// `wake_at` brings the next call.
    pub fn submit_reads(&mut self, now: Ticks, disk: &mut Vec<DiskOp>) {
        let admitted = self
            .waiting
            .take_if(|(_, position)| self.device.admits(now, *position));
        if let Some((op, _)) = admitted {
            self.start(now, op, disk);
        }
        let limit = self.device.shard_limit(now);
        while self.waiting.is_none()
            && let Some((op, in_flight)) = self.next_within(limit.saturating_sub(self.cost))
        {
            let cost = self.track(op.ticket(), in_flight);
            let position = self.device.enqueue(now, cost);
            if self.device.admits(now, position) {
                self.start(now, op, disk);
            } else {
                self.waiting = Some((op, position));
                self.waits += 1;
            }
        }
    }

    /// Passes an operation from the queue to the device.
    fn start(&mut self, now: Ticks, op: DiskOp, disk: &mut Vec<DiskOp>) {
        let in_flight = self.in_flight.get_mut(&op.ticket());
        if let Some(timing) = in_flight.and_then(|it| it.timing.as_mut()) {
            self.read_counts[timing.reader as usize].queued.0 += now.since(timing.since).0;
            timing.since = now;
        }
        disk.push(op);
    }

    /// Takes the next operation if it fits into `free` bytes, or else a step of it.
    fn next_within(&mut self, free: u64) -> Option<(DiskOp, InFlight)> {
        let step = BACKGROUND_BYTES_MAX.0;
        let bytes = match self.queue.front()? {
            Queued::Read(read, _) if read.left_bytes().max(COST_MIN) <= free => read.left_bytes(),
            _ if step <= free => free / step * step,
            _ => return None,
        };
        let (read, timing) = match self.queue.pop_front()? {
            Queued::Read(read, timing) => (read, timing),
            Queued::Write(op) => {
                let in_flight = InFlight::write(&op);
                return Some((op, in_flight));
            }
        };
        let op = DiskOp::Read {
            ticket: read.ticket,
            file: read.file,
            at: Position(read.at.0 + read.done_bytes()),
            length: ByteCount(bytes),
        };
        let in_flight = InFlight {
            bytes,
            step_of: (bytes < read.length).then_some(read),
            timing: Some(timing),
        };
        Some((op, in_flight))
    }

    /// Counts an operation as in flight, and returns its cost.
    fn track(&mut self, ticket: Ticket, in_flight: InFlight) -> u64 {
        let cost = in_flight.bytes.max(COST_MIN);
        let earlier = self.in_flight.insert(ticket, in_flight);
        assert!(earlier.is_none(), "{ticket:?} is in flight twice");
        self.cost += cost;
        cost
    }

    /// Handles the completion of any operation. Returns it for its owner, or `None` if it was a
    /// step of a read that goes on.
    #[inline]
    pub fn completed(&mut self, now: Ticks, done: DiskDone) -> Option<DiskDone> {
        let Some(in_flight) = self.in_flight.remove(&done.ticket) else {
            return Some(done);
        };
        let cost = in_flight.bytes.max(COST_MIN);
        self.cost -= cost;
        self.device.release(cost);
        let Some(Timing { reader, since }) = in_flight.timing else {
            return Some(done);
        };
        let DiskDone { ticket, result } = done;
        let counts = &mut self.read_counts[reader as usize];
        counts.operations += 1;
        counts.on_device.0 += now.since(since).0;
        if let Ok(DiskOutput::Read(block)) = &result {
            counts.bytes += block.filled() as u64;
        }
        let result = match (in_flight.step_of, result) {
            (Some(mut read), Ok(DiskOutput::Read(step))) => {
                let length = ByteCount(read.length);
                let block = read.done.get_or_insert_with(|| self.pool.take(length));
                block.append(step.filled_bytes());
                let is_at_end_of_file = (step.filled() as u64) < in_flight.bytes;
                if !is_at_end_of_file && read.left_bytes() > 0 {
                    self.enqueue(now, reader, read);
                    return None;
                }
                Ok(DiskOutput::Read(read.done?))
            }
            (Some(Read { at, .. }), Err(error)) => Err(DiskError { at, ..error }),
            (_, result) => result,
        };
        Some(DiskDone { ticket, result })
    }
}

#[cfg(test)]
mod tests;
