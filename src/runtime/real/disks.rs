//! The disk operations of one core's shards: writes, flushes and reads through the ring, the rest
//! through a helper thread, because making, removing and measuring files waits in the kernel.

use std::collections::VecDeque;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::mpsc::Sender;

use bytes::Bytes;

use super::files::{Files, Home, failed};
use super::helper::Job;
use super::patience::Wait;
use super::ring::{Completion, Ring, Tag, Transfer, TransferKind, Until};
use crate::base::{ByteCount, Position, Span};
use crate::runtime::block::{Block, BlockPool};
use crate::runtime::disk::{DiskDone, DiskError, DiskOp, DiskOutput, FileId, Ticket};
use crate::runtime::system;

/// An operation that the kernel holds, or will. What it points to lives here until it ends.
struct UnderWay {
    local: usize,
    ticket: Ticket,
    file: FileId,
    at: Position,
    open: Arc<File>,
    kind: Kind,
    /// How often the kernel had no thread for it.
    refused: u32,
    /// Until when it waits to be tried again, if it does. The ring reads it.
    pause: Option<Box<Until>>,
}

enum Kind {
    Write { data: Bytes, durable: bool },
    Flush,
    Read { block: Block, length: ByteCount },
}

/// A worker of the kernel begins operations that are larger than this, not the core itself.
/// Beginning one pins its pages, builds its requests one by one and makes memory for a read; and a
/// durable write that the device ends before all of it was handed over is flushed on the spot. On
/// the 2-core reference machine this held up a core for up to 300 ms while readers were behind the
/// tail.
const BEGUN_BY_CORE_MAX: usize = 64 << 10;

/// With more than 4 operations under way, small ones are left to a worker, too. The device's queue
/// may be full, and the thread that begins one more waits for a place in it: cores waited for up to
/// 170 ms while readers came for small batches of 100 partitions (2 x AMD EPYC, 2026-12-22).
const BEGUN_BY_CORE_BESIDE: usize = 4;

/// An operation for which the kernel has no thread is tried again every 5 ms, up to 1,000 times. If
/// there is none for five seconds, there will be none: a limit on processes is too low.
const REFUSED_WAIT: Span = Span::millis(5);
const REFUSALS_MAX: u32 = 1_000;

impl UnderWay {
    /// True if a worker of the kernel is to begin it.
    fn is_for_worker(&self) -> bool {
        match &self.kind {
            Kind::Write { data, .. } => data.len() > BEGUN_BY_CORE_MAX,
            Kind::Flush => false,
            Kind::Read { length, .. } => length.as_usize() > BEGUN_BY_CORE_MAX,
        }
    }

    fn transfer(&mut self, is_crowded: bool) -> Transfer {
        let is_slow = is_crowded || self.is_for_worker();
        let (kind, memory, length) = match &mut self.kind {
            Kind::Write { data, durable } => {
                let kind = TransferKind::Write { durable: *durable };
                (kind, data.as_ptr().cast_mut(), data.len())
            }
            Kind::Flush => (TransferKind::Flush, std::ptr::null_mut(), 0),
            Kind::Read { block, length } => {
                let memory = &mut block.spare()[..length.as_usize()];
                (TransferKind::Read, memory.as_mut_ptr(), memory.len())
            }
        };
        Transfer {
            file: self.open.as_raw_fd(),
            kind,
            memory,
            length: length as u32,
            at: self.at.0,
            is_slow,
        }
    }

    fn done(self, result: i32) -> DiskDone {
        let count = ByteCount(result.max(0) as u64);
        let (call, output) = match self.kind {
            Kind::Write { .. } => ("write", DiskOutput::Written(count)),
            Kind::Flush => ("fdatasync", DiskOutput::Flushed),
            Kind::Read { mut block, .. } => {
                block.advance(count.as_usize());
                ("read", DiskOutput::Read(block))
            }
        };
        let error = DiskError {
            call,
            file: self.file,
            at: self.at,
            errno: -result,
        };
        DiskDone {
            ticket: self.ticket,
            result: if result < 0 { Err(error) } else { Ok(output) },
        }
    }
}

/// The disks of a core, one directory per shard.
pub(super) struct Disks {
    shards: Vec<Files>,
    pool: BlockPool,
    under_way: Vec<Option<UnderWay>>,
    free: Vec<usize>,
    helper: Sender<Job>,
    /// Ended without the kernel: refused at once.
    ended: VecDeque<(usize, DiskDone)>,
    #[cfg(any(test, feature = "faults"))]
    shim: Option<super::shim::Shim>,
}

impl Disks {
    pub(super) fn new(homes: Vec<Arc<Home>>, pool: BlockPool, helper: Sender<Job>) -> Self {
        Self {
            shards: homes.into_iter().map(Files::new).collect(),
            pool,
            under_way: Vec::new(),
            free: Vec::new(),
            helper,
            ended: VecDeque::new(),
            #[cfg(any(test, feature = "faults"))]
            shim: None,
        }
    }

    pub(super) fn begin(&mut self, ring: &mut Ring, local: usize, op: DiskOp) {
        op.assert_aligned();
        #[cfg(any(test, feature = "faults"))]
        let Some(op) = self.judge(local, op) else {
            return;
        };
        let (ticket, file, at, kind) = match op {
            DiskOp::Write {
                ticket,
                file: FileId::WRITE_BUFFER,
                at,
                data,
                ..
            } => return self.write_buffered(local, ticket, at, &data),
            DiskOp::Write {
                ticket,
                file,
                at,
                data,
                durable,
            } => (ticket, file, at, Kind::Write { data, durable }),
            DiskOp::Flush { ticket, file } => (ticket, file, Position(0), Kind::Flush),
            DiskOp::Read {
                ticket,
                file,
                at,
                length,
            } => {
                let block = self.pool.take(length);
                (ticket, file, at, Kind::Read { block, length })
            }
            DiskOp::Prepare { .. } | DiskOp::Space { .. } => return self.delegate(local, op),
            DiskOp::Remove { file, .. } => {
                self.shards[local].forget(file);
                return self.delegate(local, op);
            }
        };
        match self.shards[local].get(file, false) {
            Ok(open) => self.hand_over(
                ring,
                UnderWay {
                    local,
                    ticket,
                    file,
                    at,
                    open,
                    kind,
                    refused: 0,
                    pause: None,
                },
            ),
            Err(error) => {
                let result = Err(DiskError { at, ..error });
                self.ended.push_back((local, DiskDone { ticket, result }));
            }
        }
    }

    /// Writes to the page cache on the core itself. That takes microseconds, whereas io_uring hands
    /// a buffered write on ext4 to a worker thread.
    fn write_buffered(&mut self, local: usize, ticket: Ticket, at: Position, data: &[u8]) {
        let file = FileId::WRITE_BUFFER;
        let written = self.shards[local].get(file, false).and_then(|open| {
            system::write_at(&open, data, at.0).map_err(|errno| failed("write", file, errno))
        });
        let result = written.map(|()| DiskOutput::Written(ByteCount(data.len() as u64)));
        self.ended.push_back((local, DiskDone { ticket, result }));
    }

    #[cfg(any(test, feature = "faults"))]
    pub(super) fn with_faults(self, shim: super::shim::Shim) -> Self {
        Self {
            shim: Some(shim),
            ..self
        }
    }

    /// Plays the faults; None: the device is not asked.
    #[cfg(any(test, feature = "faults"))]
    fn judge(&mut self, local: usize, op: DiskOp) -> Option<DiskOp> {
        use super::shim::Verdict;
        let Some(shim) = &self.shim else {
            return Some(op);
        };
        match shim.judge(local, self.shards[local].home(), &self.pool, op) {
            Verdict::Pass(op) => Some(op),
            Verdict::Answer(done) => {
                self.ended.push_back((local, done));
                None
            }
            Verdict::Later => None,
        }
    }

    fn hand_over(&mut self, ring: &mut Ring, operation: UnderWay) {
        let is_crowded = self.under_way.len() - self.free.len() > BEGUN_BY_CORE_BESIDE;
        let (slot, operation) = self.keep(operation);
        let transfer = operation.transfer(is_crowded);
        // SAFETY: file and memory are owned by the slot, and do not move when the slot does; it is
        // emptied only by the completion.
        unsafe { ring.transfer(transfer, Tag::Disk(slot as u64)) };
    }

    /// Hands over a timeout in place of the operation, whose turn comes when that has ended.
    fn hand_over_later(&mut self, ring: &mut Ring, operation: UnderWay) {
        let (slot, operation) = self.keep(operation);
        let until = Until::new(system::ticks() + REFUSED_WAIT);
        let until = operation.pause.insert(until);
        // SAFETY: the slot owns the box until the timeout has ended.
        unsafe { ring.timeout(until, Tag::Disk(slot as u64)) };
    }

    /// Gives it a slot until the next completion.
    fn keep(&mut self, operation: UnderWay) -> (usize, &mut UnderWay) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.under_way.push(None);
            self.under_way.len() - 1
        });
        (slot, self.under_way[slot].insert(operation))
    }

    fn delegate(&mut self, local: usize, op: DiskOp) {
        let home = self.shards[local].home().clone();
        // The helper outlives the core's loop.
        let _ = self.helper.send(Job { local, home, op });
    }

    /// The operation in `slot` ended, or its pause; None if it must be tried again.
    pub(super) fn completed(
        &mut self,
        ring: &mut Ring,
        slot: u64,
        completion: Completion,
    ) -> Option<(usize, DiskDone)> {
        let slot = slot as usize;
        let mut operation = self.under_way.get_mut(slot)?.take()?;
        self.free.push(slot);
        let has_paused = operation.pause.take().is_some();
        // If nothing was begun, the medium has not failed.
        match -completion.result {
            _ if has_paused => self.hand_over(ring, operation),
            libc::EINTR | libc::EAGAIN => self.hand_over(ring, operation),
            // The kernel may have no thread for it, for now.
            libc::ECANCELED if operation.refused < REFUSALS_MAX => {
                operation.refused += 1;
                self.hand_over_later(ring, operation);
            }
            _ => return Some((operation.local, operation.done(completion.result))),
        }
        None
    }

    /// A file was removed. An operation that was handed over meanwhile may have opened it once
    /// more: that descriptor must go, or later ones would use a file without a name.
    pub(super) fn are_without(&mut self, local: usize, gone: Option<FileId>) {
        if let Some(file) = gone {
            self.shards[local].forget(file);
        }
    }

    /// The next operation that ended without the kernel.
    pub(super) fn next_ended(&mut self) -> Option<(usize, DiskDone)> {
        self.ended.pop_front()
    }

    pub(super) fn has_ended(&self) -> bool {
        !self.ended.is_empty()
    }

    /// What a core with nothing to do waits for.
    pub(super) fn waits_for(&self) -> Wait {
        let mut under_way = self.under_way.iter().flatten().peekable();
        if under_way.peek().is_none() {
            return Wait::Others;
        }
        match under_way.any(UnderWay::is_for_worker) {
            true => Wait::Workers,
            false => Wait::Device,
        }
    }

    /// True while the kernel may touch our memory.
    pub(super) fn is_under_way(&self) -> bool {
        self.free.len() < self.under_way.len()
    }
}

#[cfg(test)]
#[path = "disks_tests.rs"]
mod tests;
