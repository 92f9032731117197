//! The disk operations of one core. Writes, flushes and reads use the ring; creating, closing and
//! removing files and querying space block, so they use a helper thread. So does opening a file,
//! unless the kernel has its name cached.

use std::collections::VecDeque;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::mpsc::Sender;

use bytes::Bytes;

use super::files::ShardDirectory;
use super::helper::{Job, Work};
use super::open_files::{Helper, OpenFile, OpenFiles};
use super::ring::{Completion, Deadline, Ring, Tag, Transfer, TransferKind};
use crate::block::{Block, BlockPool};
use crate::disk::{DiskDone, DiskError, DiskOp, DiskOutput, FileId, Ticket};
use crate::system;
use thalweg_base::{ByteCount, Position, Span};

/// An operation in flight, which owns its file and buffer until it completes.
struct InFlight {
    local: usize,
    ticket: Ticket,
    file: FileId,
    at: Position,
    open: Arc<OpenFile>,
    kind: Kind,
    /// Number of retries because the kernel had no worker thread.
    retries: u32,
    /// The deadline of the retry backoff, if any. The ring holds a pointer to it.
    pause: Option<Box<Deadline>>,
}

/// An operation before it has its open file.
struct Request {
    local: usize,
    ticket: Ticket,
    file: FileId,
    at: Position,
    kind: Kind,
}

enum Kind {
    Write { data: Bytes, durable: bool },
    Flush,
    Read { block: Block, length: ByteCount },
}

/// Maximum size of a write that the core issues inline; larger ones go to a kernel worker. Issuing
/// pins pages and builds block requests, and a durable write may even flush synchronously.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// The queue depth above which small writes go to a worker too, since issuing blocks on a full
/// device queue. Cores stalled there for up to 170 ms (2 x AMD EPYC).
const INLINE_DEPTH_MAX: usize = 4;

/// The backoff when the kernel has no worker thread. After `RETRIES_MAX` retries, five seconds, the
/// process limit must be too low.
const RETRY_BACKOFF: Span = Span::millis(5);
const RETRIES_MAX: u32 = 1_000;

impl InFlight {
    /// Returns true if a kernel worker issues the operation, so that it cannot block the core.
    ///
    /// An inline operation is only tried without blocking, and passed to a worker if it has to
    /// wait. But a file system may still wait for its extent lock or its own journal. Only the
    /// small writes that producers wait for accept that risk, because a worker would add two
    /// context switches to each. The kernel gives every flush to a worker by itself.
    fn is_for_worker(&self) -> bool {
        match &self.kind {
            Kind::Write { durable: false, .. } if self.file != FileId::WRITE_BUFFER => true,
            Kind::Write { data, .. } => data.len() > INLINE_BYTES_MAX,
            Kind::Flush => false,
            Kind::Read { .. } => true,
        }
    }

    fn transfer(&mut self, is_queue_deep: bool) -> Transfer {
        let is_slow = is_queue_deep || self.is_for_worker();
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
    shards: Vec<OpenFiles>,
    pool: BlockPool,
    in_flight: Vec<Option<InFlight>>,
    free: Vec<usize>,
    /// The core's helper thread, once for each shard.
    helpers: Vec<Helper>,
    /// The operations whose file the helper is opening, oldest first.
    unopened: Vec<Request>,
    /// Results of operations that completed or failed without the ring.
    immediate: VecDeque<(usize, DiskDone)>,
    #[cfg(any(test, feature = "faults"))]
    shim: Option<super::shim::Shim>,
}

impl Disks {
    pub(super) fn new(
        directories: Vec<Arc<ShardDirectory>>,
        pool: BlockPool,
        jobs: Sender<Job>,
    ) -> Self {
        let helper = |(local, directory)| Helper {
            local,
            directory,
            jobs: jobs.clone(),
        };
        let helpers: Vec<Helper> = directories.into_iter().enumerate().map(helper).collect();
        let files = |it: &Helper| OpenFiles::new(it.directory.clone(), Some(it.clone()));
        Self {
            shards: helpers.iter().map(files).collect(),
            pool,
            in_flight: Vec::new(),
            free: Vec::new(),
            helpers,
            unopened: Vec::new(),
            immediate: VecDeque::new(),
            #[cfg(any(test, feature = "faults"))]
            shim: None,
        }
    }

    pub(super) fn start(&mut self, ring: &mut Ring, local: usize, op: DiskOp) {
        op.assert_aligned();
        #[cfg(any(test, feature = "faults"))]
        let Some(op) = self.inject_faults(local, op) else {
            return;
        };
        let (ticket, file, at, kind) = match op {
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
            // A shard asks for its free space once per tick.
            DiskOp::Space { .. } => {
                self.shards[local].forget_deleted();
                return self.helpers[local].send(Work::Op(op));
            }
            // The descriptor of a recycled file would follow it if it was moved elsewhere.
            DiskOp::Prepare { file, .. } | DiskOp::Remove { file, .. } => {
                self.shards[local].forget(file);
                return self.helpers[local].send(Work::Op(op));
            }
        };
        let request = Request {
            local,
            ticket,
            file,
            at,
            kind,
        };
        if !(self.unopened.iter()).any(|it| (it.local, it.file) == (local, file)) {
            let files = &mut self.shards[local];
            if let Some(open) = files.get(file).or_else(|| files.try_open(file)) {
                return self.issue(ring, request, Ok(open));
            }
            self.helpers[local].send(Work::Open(file));
        }
        self.unopened.push(request);
    }

    /// Starts the operations that have waited for the helper to open their file. The helper works
    /// in order, so the result of a later removal arrives after this one.
    pub(super) fn on_opened(
        &mut self,
        ring: &mut Ring,
        local: usize,
        file: FileId,
        open: Result<File, DiskError>,
    ) {
        let open = open.map(|it| self.shards[local].insert(file, it));
        let is_ready = |it: &mut Request| (it.local, it.file) == (local, file);
        let ready: Vec<Request> = self.unopened.extract_if(.., is_ready).collect();
        for request in ready {
            self.issue(ring, request, open.clone());
        }
    }

    #[inline]
    fn issue(&mut self, ring: &mut Ring, request: Request, open: Result<Arc<OpenFile>, DiskError>) {
        let (local, ticket, at) = (request.local, request.ticket, request.at);
        match open {
            Ok(open) => self.submit(
                ring,
                InFlight {
                    local,
                    ticket,
                    file: request.file,
                    at,
                    open,
                    kind: request.kind,
                    retries: 0,
                    pause: None,
                },
            ),
            Err(error) => {
                let result = Err(DiskError { at, ..error });
                self.immediate
                    .push_back((local, DiskDone { ticket, result }));
            }
        }
    }

    #[cfg(any(test, feature = "faults"))]
    pub(super) fn with_faults(self, shim: super::shim::Shim) -> Self {
        Self {
            shim: Some(shim),
            ..self
        }
    }

    /// Applies the injected faults. Returns `None` if the shim took over the operation.
    #[cfg(any(test, feature = "faults"))]
    fn inject_faults(&mut self, local: usize, op: DiskOp) -> Option<DiskOp> {
        use super::shim::Verdict;
        let Some(shim) = &self.shim else {
            return Some(op);
        };
        match shim.intercept(local, self.shards[local].directory(), &self.pool, op) {
            Verdict::Pass(op) => Some(op),
            Verdict::Complete(done) => {
                self.immediate.push_back((local, done));
                None
            }
            Verdict::Later => None,
        }
    }

    fn submit(&mut self, ring: &mut Ring, operation: InFlight) {
        let is_queue_deep = self.in_flight.len() - self.free.len() > INLINE_DEPTH_MAX;
        let (slot, operation) = self.insert(operation);
        let transfer = operation.transfer(is_queue_deep);
        // SAFETY: file and memory are owned by the slot, and do not move when the slot does; it is
        // emptied only by the completion.
        unsafe { ring.transfer(transfer, Tag::Disk(slot as u64)) };
    }

    /// Submits a timeout, after which the operation is retried.
    fn retry_later(&mut self, ring: &mut Ring, operation: InFlight) {
        let (slot, operation) = self.insert(operation);
        let until = Deadline::new(system::ticks() + RETRY_BACKOFF);
        let until = operation.pause.insert(until);
        // SAFETY: the slot owns the box until the timeout has ended.
        unsafe { ring.timeout(until, Tag::Disk(slot as u64)) };
    }

    /// Stores the operation in a slot until its next completion.
    fn insert(&mut self, operation: InFlight) -> (usize, &mut InFlight) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.in_flight.push(None);
            self.in_flight.len() - 1
        });
        (slot, self.in_flight[slot].insert(operation))
    }

    /// Handles the completion of the operation or backoff in `slot`. Returns `None` on a retry.
    pub(super) fn completed(
        &mut self,
        ring: &mut Ring,
        slot: u64,
        completion: Completion,
    ) -> Option<(usize, DiskDone)> {
        let slot = slot as usize;
        let mut operation = self.in_flight.get_mut(slot)?.take()?;
        self.free.push(slot);
        let has_paused = operation.pause.take().is_some();
        // These errors mean that the operation never started, so it is safe to retry.
        match -completion.result {
            _ if has_paused => self.submit(ring, operation),
            libc::EINTR | libc::EAGAIN => self.submit(ring, operation),
            // The kernel may temporarily be out of worker threads.
            libc::ECANCELED if operation.retries < RETRIES_MAX => {
                operation.retries += 1;
                self.retry_later(ring, operation);
            }
            _ => return Some((operation.local, operation.done(completion.result))),
        }
        None
    }

    /// Closes a removed file. A concurrent operation may have reopened it, and later ones must not
    /// use the unlinked file.
    pub(super) fn on_removed(&mut self, local: usize, removed: Option<FileId>) {
        if let Some(file) = removed {
            self.shards[local].forget(file);
        }
    }

    /// Returns the next result of an operation that bypassed the ring.
    pub(super) fn next_immediate(&mut self) -> Option<(usize, DiskDone)> {
        self.immediate.pop_front()
    }

    pub(super) fn has_immediate(&self) -> bool {
        !self.immediate.is_empty()
    }

    /// Returns true while the kernel may access an operation's buffer.
    pub(super) fn has_in_flight(&self) -> bool {
        self.free.len() < self.in_flight.len()
    }
}

#[cfg(test)]
mod tests;
