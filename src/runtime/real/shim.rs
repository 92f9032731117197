//! Between machine and ring, only with the feature `faults`: keeps writes volatile, delays flushes,
//! and plays the planted bugs.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::files::Home;
use super::mesh::{Door, Envelope};
use super::volatile::{self, Pending};
use crate::base::ByteCount;
use crate::runtime::block::BlockPool;
use crate::runtime::disk::{DiskDone, DiskError, DiskOp, DiskOutput, FileId, Ticket};
use crate::runtime::faults::{self, Faults};

/// How the shim handles an operation.
pub(super) enum Verdict {
    /// Hands it on to the device.
    Pass(DiskOp),
    /// Answers it at once.
    Answer(DiskDone),
    /// Answers it later, like the helper's work.
    Later,
}

pub(super) struct Shim {
    faults: Faults,
    worker: Sender<Work>,
}

/// A flush, and when it is due.
struct Work {
    due: Instant,
    local: usize,
    home: Arc<Home>,
    file: FileId,
    writes: Vec<Pending>,
    /// None: it was answered already.
    answer: Option<(Ticket, DiskOutput)>,
}

impl Shim {
    pub(super) fn new<M: std::marker::Send + 'static>(door: Door<M>) -> Self {
        let (worker, work) = channel();
        std::thread::spawn(move || do_work(work, door));
        // `run` has refused a variable that can not be read.
        let faults = faults::current().cloned().unwrap_or_default();
        Self { faults, worker }
    }

    fn is_idle(&self) -> bool {
        self.faults == Faults::default()
    }

    pub(super) fn judge(
        &self,
        local: usize,
        home: &Arc<Home>,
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
            } => self.judge_write((local, home), (ticket, file), (at, data, durable)),
            DiskOp::Flush { ticket, file } => {
                let writes = home.volatile.as_ref().map(|all| all.pending(file));
                let writes = writes.unwrap_or_default();
                self.flush(
                    local,
                    home,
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
            } if home.volatile.is_some() => {
                let mut block = pool.take(length);
                let memory = &mut block.spare()[..length.as_usize()];
                let result = volatile::read(home, file, at, memory);
                let result = result.map(|count| {
                    block.advance(count);
                    DiskOutput::Read(block)
                });
                let result = result.map_err(|error| DiskError { at, ..error });
                Verdict::Answer(done(ticket, result))
            }
            DiskOp::Remove { file, .. } => {
                if let Some(volatile) = &home.volatile {
                    volatile.forget(file);
                }
                Verdict::Pass(op)
            }
            DiskOp::Read { .. } | DiskOp::Prepare { .. } | DiskOp::Space { .. } => {
                Verdict::Pass(op)
            }
        }
    }

    fn judge_write(
        &self,
        (local, home): (usize, &Arc<Home>),
        (ticket, file): (Ticket, FileId),
        (at, data, durable): (crate::base::Position, bytes::Bytes, bool),
    ) -> Verdict {
        let Some(volatile) = &home.volatile else {
            // Without a volatile disk, a durable write that is to come late, after a delay or after
            // its answer, is the worker's. One that is never to be flushed is a plain one.
            let honest = !self.faults.has_plant("no-flush");
            let early = self.faults.has_plant("ack-before-flush");
            let is_slow =
                !self.faults.flush_delay.is_zero() || self.faults.flushes_per_second.is_some();
            if durable && honest && (early || is_slow) {
                let writes = volatile::Volatile::default().put(file, at, data.clone());
                let written = DiskOutput::Written(ByteCount(data.len() as u64));
                return self.flush(local, home, file, writes, done(ticket, Ok(written)));
            }
            return Verdict::Pass(DiskOp::Write {
                ticket,
                file,
                at,
                data,
                durable: durable && honest,
            });
        };
        if let Err(error) = home.open_file(file, false) {
            return Verdict::Answer(done(ticket, Err(DiskError { at, ..error })));
        }
        let written = DiskOutput::Written(ByteCount(data.len() as u64));
        let done = done(ticket, Ok(written));
        if file == FileId::WRITE_BUFFER {
            // It is never flushed, and only the next process reads it.
            return Verdict::Answer(done);
        }
        let write = volatile.put(file, at, data);
        if durable {
            self.flush(local, home, file, write, done)
        } else {
            Verdict::Answer(done)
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
        home: &Arc<Home>,
        file: FileId,
        writes: Vec<Pending>,
        done: DiskDone,
    ) -> Verdict {
        if self.faults.has_plant("no-flush") {
            return Verdict::Answer(done);
        }
        let early = self.faults.has_plant("ack-before-flush");
        let (verdict, answer) = match (early, done) {
            (
                false,
                DiskDone {
                    ticket,
                    result: Ok(output),
                },
            ) => (Verdict::Later, Some((ticket, output))),
            (_, done) => (Verdict::Answer(done), None),
        };
        let work = Work {
            due: self.admit_flush() + self.faults.flush_delay,
            local,
            home: home.clone(),
            file,
            writes,
            answer,
        };
        // The worker lives until the shim is gone.
        let _ = self.worker.send(work);
        verdict
    }
}

fn done(ticket: Ticket, result: Result<DiskOutput, DiskError>) -> DiskDone {
    DiskDone { ticket, result }
}

fn do_work<M>(works: Receiver<Work>, door: Door<M>) {
    for work in works {
        std::thread::sleep(work.due.saturating_duration_since(Instant::now()));
        let settled = volatile::settle(&work.home, work.file, &work.writes);
        if let Some((ticket, output)) = work.answer {
            door.put(Envelope::Disk {
                local: work.local,
                gone: None,
                done: done(ticket, settled.map(|()| output)),
            });
        }
    }
}
