//! The process's log output: a bounded queue of lines, and the thread that writes them to standard
//! error.
//!
//! A write to standard error waits for as long as the reader of its pipe does. So a thread that
//! logs only appends to the queue, and a line that does not fit is dropped and counted.

use std::io::{self, Write};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The capacity of the queue, some 6,000 lines. The writer holds as much again while it writes.
const QUEUED_BYTES_MAX: usize = 1 << 20;
/// The further capacity for errors, so that a full queue still takes the reason of an exit.
const ERROR_BYTES_MAX: usize = 256 << 10;
/// How long `flush` waits for a reader that has stalled.
pub const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest time between two calls of the `report` function of `start`.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

static LINES: Mutex<Lines> = Mutex::new(Lines::new());
static HAS_LINES: Condvar = Condvar::new();
static HAS_WRITTEN: Condvar = Condvar::new();

/// Whether a line may use the capacity that is reserved for errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    Routine,
    Error,
}

/// The queue and its counters, which count lines since the start of the process.
struct Lines {
    has_writer: bool,
    queued: Vec<Box<[u8]>>,
    queued_bytes: usize,
    accepted: u64,
    /// The accepted lines whose write has returned.
    finished: u64,
    /// The lines that did not fit, or whose write failed.
    dropped: u64,
    /// The lines that did not fit since the last `take`.
    unreported: u64,
}

impl Lines {
    const fn new() -> Self {
        Self {
            has_writer: false,
            queued: Vec::new(),
            queued_bytes: 0,
            accepted: 0,
            finished: 0,
            dropped: 0,
            unreported: 0,
        }
    }

    fn push(&mut self, line: &[u8], severity: Severity) {
        let capacity = match severity {
            Severity::Routine => QUEUED_BYTES_MAX,
            Severity::Error => QUEUED_BYTES_MAX + ERROR_BYTES_MAX,
        };
        if self.queued_bytes + line.len() > capacity {
            self.dropped += 1;
            self.unreported += 1;
            return;
        }
        self.queued.push(line.into());
        self.queued_bytes += line.len();
        self.accepted += 1;
    }

    /// Returns the queued lines, and the number of lines that did not fit beside them.
    fn take(&mut self) -> (Vec<Box<[u8]>>, u64) {
        self.queued_bytes = 0;
        let unreported = std::mem::take(&mut self.unreported);
        (std::mem::take(&mut self.queued), unreported)
    }
}

/// Starts the writer, once per process. It calls `report` whenever it has emptied the queue, with
/// the number of lines that were dropped since the last call. `report` may log.
///
/// # Errors
/// The thread cannot be started. `write` then goes on writing by itself.
pub fn start(report: fn(u64)) -> io::Result<()> {
    let thread = std::thread::Builder::new().name("log".to_owned());
    thread.spawn(move || write_queued(report))?;
    lock().has_writer = true;
    Ok(())
}

/// Queues a line, including its line break, or drops it. Before `start`, writes it instead.
pub fn write(line: &[u8], severity: Severity) {
    let mut lines = lock();
    if !lines.has_writer {
        drop(lines);
        // There is no other place to report a failure.
        let _ = io::stderr().write_all(line);
        return;
    }
    lines.push(line, severity);
    drop(lines);
    HAS_LINES.notify_one();
}

/// Waits until the lines queued so far are written, for at most `FLUSH_TIMEOUT`. A core may call it
/// only before it aborts the process.
pub fn flush() {
    let lines = lock();
    let accepted = lines.accepted;
    drop(HAS_WRITTEN.wait_timeout_while(lines, FLUSH_TIMEOUT, |it| it.finished < accepted));
}

/// Returns the number of lines that did not fit into the queue, or whose write failed.
pub fn dropped() -> u64 {
    lock().dropped
}

/// Aborts the process after a `flush`, so that the log has the reason.
pub(crate) fn abort() -> ! {
    flush();
    std::process::abort()
}

fn write_queued(report: fn(u64)) {
    loop {
        let waited =
            HAS_LINES.wait_timeout_while(lock(), REPORT_INTERVAL, |it| it.queued.is_empty());
        let (batch, unreported) = waited.unwrap_or_else(PoisonError::into_inner).0.take();
        report(unreported);
        // One write per line, so that other writers of the same pipe do not split a line.
        let writes = batch.iter().map(|line| io::stderr().write_all(line));
        let failed = writes.filter(Result::is_err).count();
        let mut lines = lock();
        lines.finished += batch.len() as u64;
        lines.dropped += failed as u64;
        drop(lines);
        HAS_WRITTEN.notify_all();
    }
}

fn lock() -> MutexGuard<'static, Lines> {
    LINES.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_and_counts_routine_lines_but_takes_an_error() {
        let mut lines = Lines::new();
        let fitting = QUEUED_BYTES_MAX / 1024;

        for _ in 0..fitting + 3 {
            lines.push(&[b'.'; 1024], Severity::Routine);
        }
        lines.push(b"error", Severity::Error);
        let (batch, unreported) = lines.take();
        lines.push(&[b'.'; 1024], Severity::Routine);

        assert_eq!((batch.len(), unreported), (fitting + 1, 3));
        assert_eq!(&*batch[fitting], b"error");
        assert_eq!((lines.queued.len(), lines.unreported), (1, 0));
        assert_eq!(lines.dropped, 3);
    }
}
