//! The fault injection layer above the ring (feature `faults`): volatile writes, delayed flushes
//! and planted bugs.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::files::ShardDirectory;
use super::mesh::{Envelope, Mailbox};
use super::volatile::{self, Pending};
use crate::block::BlockPool;
use crate::disk::{DiskDone, DiskError, DiskOp, DiskOutput, FileId, Ticket};
use crate::faults::{self, Faults};
use thalweg_base::ByteCount;

/// How the shim handles an operation.
pub(super) enum Verdict {
    /// Pass the operation to the device.
    Pass(DiskOp),
    /// Complete the operation immediately.
    Complete(DiskDone),
    /// The shim's worker thread completes the operation later.
    Later,
}

pub(super) struct Shim {
    faults: Faults,
    worker: Sender<Work>,
}

/// A delayed flush.
struct Work {
    due: Instant,
    local: usize,
    directory: Arc<ShardDirectory>,
    file: FileId,
    writes: Vec<Pending>,
    /// The completion to report afterwards, or `None` if it was reported early.
    completion: Option<(Ticket, DiskOutput)>,
}

impl Shim {
    pub(super) fn new<M: std::marker::Send + 'static>(mailbox: Mailbox<M>) -> Self {
        let (worker, work) = channel();
        std::thread::spawn(move || do_work(work, mailbox));
        // `run` has already rejected an invalid THALWEG_FAULTS.
        let faults = faults::current().cloned().unwrap_or_default();
        Self { faults, worker }
    }

    fn is_idle(&self) -> bool {
        self.faults == Faults::default()
    }

    pub(super) fn intercept(
        &self,
        local: usize,
        directory: &Arc<ShardDirectory>,
        pool: &BlockPool,
        op: DiskOp,
    ) -> Verdict {
        if self.is_idle() {
            return Verdict::Pass(op);
        }
        match op {
            DiskOp::Write {
                ticket,
                file,
                durable,
                at,
                data,
            } => self.intercept_write((local, directory), (ticket, file), (at, data, durable)),
            DiskOp::Flush { ticket, file } => {
                let writes = directory.volatile.as_ref().map(|all| all.pending(file));
                let writes = writes.unwrap_or_default();
                self.flush(
                    local,
                    directory,
                    file,
                    writes,
                    done(ticket, Ok(DiskOutput::Flushed)),
                )
            }
            DiskOp::Read {
                ticket,
                file,
                at,
                length,
            } if directory.volatile.is_some() => {
                let mut block = pool.take(length);
                let memory = &mut block.spare()[..length.as_usize()];
                let result = volatile::read(directory, file, at, memory);
                let result = result.map(|count| {
                    block.advance(count);
                    DiskOutput::Read(block)
                });
                let result = result.map_err(|error| DiskError { at, ..error });
                Verdict::Complete(done(ticket, result))
            }
            DiskOp::Remove { file, .. } => {
                if let Some(volatile) = &directory.volatile {
                    volatile.forget(file);
                }
                Verdict::Pass(op)
            }
            DiskOp::Read { .. } | DiskOp::Prepare { .. } | DiskOp::Space { .. } => {
                Verdict::Pass(op)
            }
        }
    }

    fn intercept_write(
        &self,
        (local, directory): (usize, &Arc<ShardDirectory>),
        (ticket, file): (Ticket, FileId),
        (at, data, durable): (thalweg_base::Position, bytes::Bytes, bool),
    ) -> Verdict {
        let Some(volatile) = &directory.volatile else {
            // Without a volatile disk, the worker performs durable writes that are delayed or
            // acknowledged early. With `no-flush` they become plain writes.
            let does_flush = !self.faults.has_plant("no-flush");
            let early = self.faults.has_plant("ack-before-flush");
            let is_slow =
                !self.faults.flush_delay.is_zero() || self.faults.flushes_per_second.is_some();
            if durable && does_flush && (early || is_slow) {
                let writes = volatile::Volatile::default().put(file, at, data.clone());
                let written = DiskOutput::Written(ByteCount(data.len() as u64));
                return self.flush(local, directory, file, writes, done(ticket, Ok(written)));
            }
            return Verdict::Pass(DiskOp::Write {
                ticket,
                file,
                at,
                data,
                durable: durable && does_flush,
            });
        };
        if let Err(error) = directory.open_file(file, false) {
            return Verdict::Complete(done(ticket, Err(DiskError { at, ..error })));
        }
        let written = DiskOutput::Written(ByteCount(data.len() as u64));
        let done = done(ticket, Ok(written));
        if file == FileId::WRITE_BUFFER {
            // The write buffer is never flushed, and only the next process reads it.
            return Verdict::Complete(done);
        }
        let write = volatile.put(file, at, data);
        if durable {
            self.flush(local, directory, file, write, done)
        } else {
            Verdict::Complete(done)
        }
    }

    /// Returns when `flushes-per-second` lets one more flush begin.
    fn admit_flush(&self) -> Instant {
        const PERIOD: Duration = Duration::from_millis(100);
        /// The start of the last period that has flushes, and their number.
        static BUDGET: Mutex<Option<(Instant, u32)>> = Mutex::new(None);
        let now = Instant::now();
        let Some(rate) = self.faults.flushes_per_second else {
            return now;
        };
        let mut budget = BUDGET.lock().expect("no holder panics");
        let (start, used) = budget.get_or_insert((now, 0));
        if now >= *start + PERIOD || *used >= rate.get().div_ceil(10) {
            (*start, *used) = (now.max(*start + PERIOD), 0);
        }
        *used += 1;
        now.max(*start)
    }

    fn flush(
        &self,
        local: usize,
        directory: &Arc<ShardDirectory>,
        file: FileId,
        writes: Vec<Pending>,
        done: DiskDone,
    ) -> Verdict {
        if self.faults.has_plant("no-flush") {
            return Verdict::Complete(done);
        }
        let early = self.faults.has_plant("ack-before-flush");
        let (verdict, completion) = match (early, done) {
            (
                false,
                DiskDone {
                    ticket,
                    result: Ok(output),
                },
            ) => (Verdict::Later, Some((ticket, output))),
            (_, done) => (Verdict::Complete(done), None),
        };
        let work = Work {
            due: self.admit_flush() + self.faults.flush_delay,
            local,
            directory: directory.clone(),
            file,
            writes,
            completion,
        };
        // The worker lives until the shim is gone.
        let _ = self.worker.send(work);
        verdict
    }
}

fn done(ticket: Ticket, result: Result<DiskOutput, DiskError>) -> DiskDone {
    DiskDone { ticket, result }
}

fn do_work<M>(works: Receiver<Work>, mailbox: Mailbox<M>) {
    for work in works {
        std::thread::sleep(work.due.saturating_duration_since(Instant::now()));
        let settled = volatile::persist(&work.directory, work.file, &work.writes);
        if let Some((ticket, output)) = work.completion {
            mailbox.put(Envelope::Disk {
                local: work.local,
                removed: None,
                done: done(ticket, settled.map(|()| output)),
            });
        }
    }
}
