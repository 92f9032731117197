//! Aborts the process when a core's event loop has stopped; see `Machine::stall_timeout`.
//!
//! A core that is blocked or loops forever serves no partition, while the other cores keep the node
//! registered in its cluster. As after a panic, only the end of the process lets other nodes take
//! over.

use std::backtrace::Backtrace;
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::doorbell::Doorbell;
use super::error::RunError;
use crate::log_queue;
use thalweg_base::Span;

/// The number of consecutive checks without progress that make a stall. Checks are counted instead
/// of time, because a paused process or virtual machine pauses the watchdog too.
const CHECKS: u32 = 20;

/// How long the stalled thread gets to print its backtrace.
const BACKTRACE_WAIT: Duration = Duration::from_secs(2);

/// The event loop's side of a watchdog. The watchdog's thread exits when this is dropped.
pub(super) struct Watchdog {
    has_run: Arc<AtomicBool>,
}

impl Watchdog {
    /// Watches the calling thread, which runs the event loop of `core`. Does nothing without a
    /// timeout.
    pub(super) fn start(
        core: usize,
        timeout: Option<Span>,
        bell: Arc<Doorbell>,
    ) -> Result<Self, RunError> {
        let has_run = Arc::new(AtomicBool::new(true));
        let Some(timeout) = timeout.map(|it| Duration::from_nanos(it.0)) else {
            return Ok(Self { has_run });
        };
        let watched = Arc::downgrade(&has_run);
        // SAFETY: the call has no preconditions.
        let thread = unsafe { libc::gettid() };
        let watch = move || {
            if await_stall(&watched, &bell, timeout) {
                abort(core, thread, timeout);
            }
        };
        let builder = std::thread::Builder::new().name(format!("watchdog-{core}"));
        builder.spawn(watch).map_err(RunError::no_thread)?;
        Ok(Self { has_run })
    }

    /// Records one iteration of the event loop.
    pub(super) fn note_progress(&self) {
        self.has_run.store(true, Ordering::Relaxed);
    }
}

/// Returns true when the event loop has stalled, and false when it has ended.
fn await_stall(has_run: &Weak<AtomicBool>, bell: &Doorbell, timeout: Duration) -> bool {
    let mut missed = 0;
    while missed < CHECKS {
        // An idle core runs its loop only when it is woken.
        bell.ring();
        std::thread::sleep(timeout / CHECKS);
        match has_run.upgrade() {
            Some(flag) if flag.swap(false, Ordering::Relaxed) => missed = 0,
            Some(_) => missed += 1,
            None => return false,
        }
    }
    true
}

/// Logs where the stalled thread is, and aborts the process.
fn abort(core: usize, thread: libc::pid_t, timeout: Duration) -> ! {
    // Logging blocks if the stalled thread holds one of its locks. SIGALRM then ends the process.
    let timeout_of_abort = log_queue::FLUSH_TIMEOUT + 2 * BACKTRACE_WAIT;
    // SAFETY: the call has no preconditions.
    unsafe { libc::alarm(timeout_of_abort.as_secs() as u32) };
    let kernel_wait = std::fs::read_to_string(format!("/proc/self/task/{thread}/wchan"));
    thalweg_base::error!(
        core,
        kernel_wait = kernel_wait.unwrap_or_default(),
        "a core has not run its event loop for {timeout:?}: this node aborts, so that other nodes \
         take over its partitions. Check its disk, and start it again"
    );
    log_queue::flush();
    // SAFETY: `print_backtrace` has the signature of a handler, and the thread is one of ours.
    unsafe {
        libc::signal(libc::SIGUSR2, print_backtrace as *const () as _);
        libc::syscall(libc::SYS_tgkill, libc::getpid(), thread, libc::SIGUSR2);
    }
    std::thread::sleep(BACKTRACE_WAIT);
    std::process::abort()
}

/// Runs on the stalled thread. A backtrace allocates and locks, so this handler may deadlock or
/// crash. It never returns, and the watchdog aborts the process in either case.
extern "C" fn print_backtrace(_: libc::c_int) {
    // The process aborts whether or not the write succeeds.
    let _ = writeln!(std::io::stderr(), "{}", Backtrace::force_capture());
    std::process::abort()
}
