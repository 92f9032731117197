//! The threads that read and write one core's files.

use std::collections::VecDeque;
use std::fs::File;
use std::mem::ManuallyDrop;
use std::os::fd::FromRawFd;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::JoinHandle;

use super::super::{Completion, Tag, Transfer, TransferKind};
use crate::real::doorbell::Doorbell;
use crate::real::error::RunError;
use crate::system::{self, Errno};

/// Disk threads per core. Beside its reads, a journal has two write groups and a flush in flight,
/// and a write to its write buffer must not wait for those.
const WORKERS: usize = 8;

/// Maximum concurrent reads, which leaves threads free for the writes that producers wait for.
const READERS_MAX: usize = 4;

struct Job {
    transfer: Transfer,
    tag: Tag,
}

// SAFETY: by the contract of `Ring::transfer`, only the worker uses a job's file and memory until
// its completion has been reaped.
unsafe impl Send for Job {}

#[derive(Default)]
struct Queue {
    /// Writes and flushes.
    writes: VecDeque<Job>,
    reads: VecDeque<Job>,
    /// Number of workers that are currently reading.
    reading: usize,
    closed: bool,
}

impl Queue {
    fn next(&mut self) -> Option<Job> {
        if let Some(job) = self.writes.pop_front() {
            return Some(job);
        }
        if self.reading == READERS_MAX {
            return None;
        }
        let job = self.reads.pop_front()?;
        self.reading += 1;
        Some(job)
    }
}

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    more: Condvar,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().expect("no holder panics")
    }

    /// Waits for the next job. Returns `None` once the queue is closed.
    fn next(&self) -> Option<Job> {
        let mut queue = self.lock();
        loop {
            if queue.closed {
                return None;
            }
            if let Some(job) = queue.next() {
                return Some(job);
            }
            queue = self.more.wait(queue).expect("no holder panics");
        }
    }
}

pub(super) struct Workers {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    /// Jobs queued in this turn and not yet submitted.
    waiting: Vec<Job>,
    /// The number of submitted jobs whose completion has not been collected.
    running: usize,
    completions: Receiver<Completion>,
}

impl Workers {
    pub(super) fn start(core: usize, bell: &Arc<Doorbell>) -> Result<Self, RunError> {
        let (sender, completions) = channel();
        let mut workers = Self {
            shared: Arc::default(),
            threads: Vec::new(),
            waiting: Vec::new(),
            running: 0,
            completions,
        };
        for number in 0..WORKERS {
            let (shared, sender, bell) = (workers.shared.clone(), sender.clone(), bell.clone());
            let thread = std::thread::Builder::new()
                .name(format!("disk-{core}-{number}"))
                .spawn(move || work(&shared, &sender, &bell))
                .map_err(RunError::no_thread)?;
            workers.threads.push(thread);
        }
        Ok(workers)
    }

    /// Queues a file operation until the next `submit`.
    ///
    /// # Safety
    /// See `Ring::transfer`.
    pub(super) unsafe fn put(&mut self, transfer: Transfer, tag: Tag) {
        self.waiting.push(Job { transfer, tag });
    }

    /// Passes the queued jobs to the workers.
    pub(super) fn submit(&mut self) {
        if self.waiting.is_empty() {
            return;
        }
        let count = self.waiting.len();
        self.running += count;
        let mut queue = self.shared.lock();
        for job in self.waiting.drain(..) {
            match job.transfer.kind {
                TransferKind::Read => queue.reads.push_back(job),
                TransferKind::Write { .. } | TransferKind::Flush => queue.writes.push_back(job),
            }
        }
        drop(queue);
        for _ in 0..count.min(WORKERS) {
            self.shared.more.notify_one();
        }
    }

    /// Moves the workers' completions to `into`.
    pub(super) fn collect(&mut self, into: &mut VecDeque<Completion>) {
        while self.running > 0
            && let Ok(completion) = self.completions.try_recv()
        {
            self.running -= 1;
            into.push_back(completion);
        }
    }
}

/// Joins the workers, since they may be using memory that is freed afterwards.
impl Drop for Workers {
    fn drop(&mut self) {
        self.shared.lock().closed = true;
        self.shared.more.notify_all();
        for thread in self.threads.drain(..) {
            // A worker that panicked has exited too.
            let _ = thread.join();
        }
    }
}

fn work(shared: &Shared, completions: &Sender<Completion>, bell: &Doorbell) {
    while let Some(Job { transfer, tag }) = shared.next() {
        let result = match execute(transfer) {
            Ok(count) => count as i32,
            Err(errno) => -errno,
        };
        if transfer.kind == TransferKind::Read {
            shared.lock().reading -= 1;
        }
        if completions.send(Completion { tag, result }).is_ok() {
            bell.ring();
        }
    }
}

fn execute(transfer: Transfer) -> Result<usize, Errno> {
    let length = transfer.length as usize;
    // SAFETY: the descriptor is open until the completion has been taken, and is not closed here.
    let file = ManuallyDrop::new(unsafe { File::from_raw_fd(transfer.file) });
    match transfer.kind {
        TransferKind::Flush => flush(&file).map(|()| 0),
        TransferKind::Read => {
            // SAFETY: the memory is valid, initialised and this job's alone.
            let memory = unsafe { std::slice::from_raw_parts_mut(transfer.memory, length) };
            system::read_at(&file, memory, transfer.at)
        }
        TransferKind::Write { durable } => {
            // SAFETY: the memory is valid and is not written to.
            let data = unsafe { std::slice::from_raw_parts(transfer.memory, length) };
            write(&file, data, transfer.at, durable).map(|()| length)
        }
    }
}

fn write(file: &File, data: &[u8], at: u64, durable: bool) -> Result<(), Errno> {
    match durable {
        true => system::write_durably(file, data, at),
        false => system::write_at(file, data, at),
    }
}

fn flush(file: &File) -> Result<(), Errno> {
    file.sync_data().map_err(|error| system::errno_of(&error))
}
