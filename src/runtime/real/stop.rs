//! Graceful shutdown, requested by a signal or a call.

use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering};
use std::time::Duration;

use super::error::RunError;
use crate::process::Signal;
use crate::{log_queue, system};

/// A cloneable handle to request shutdown from any thread.
#[derive(Clone)]
pub struct Stopper {
    shared: Arc<Shared>,
}

struct Shared {
    eventfd: OwnedFd,
    requested: AtomicBool,
    /// Number of cores that have exited.
    ended: AtomicUsize,
}

/// The shutdown state after a wake-up.
pub(super) struct Woken {
    pub(super) requested: bool,
    pub(super) ended: usize,
}

/// The eventfd that the signal handler writes to, or -1.
static SIGNAL_TO: AtomicI32 = AtomicI32::new(-1);
/// The eventfd of the thread of `Stopper::limit_shutdown`, or -1.
static DEADLINE_TO: AtomicI32 = AtomicI32::new(-1);
/// The last stop signal received, or 0.
static SIGNALLED: AtomicI32 = AtomicI32::new(0);
static IGNORES_SECOND_SIGINT: AtomicBool = AtomicBool::new(false);
static IGNORES_REPEATS: AtomicBool = AtomicBool::new(false);

impl Stopper {
    pub fn new() -> Result<Self, RunError> {
        let eventfd = system::new_eventfd().map_err(RunError::refused("eventfd"))?;
        Ok(Self {
            shared: Arc::new(Shared {
                eventfd,
                requested: AtomicBool::new(false),
                ended: AtomicUsize::new(0),
            }),
        })
    }

    /// Makes SIGTERM and SIGINT request shutdown. A second signal exits immediately, which loses no
    /// acknowledged data; `ignore_second_sigint` is for terminals that send several. The eventfd is
    /// leaked for the handler.
    pub fn on_signals(&self, ignore_second_sigint: bool) {
        IGNORES_SECOND_SIGINT.store(ignore_second_sigint, Ordering::SeqCst);
        std::mem::forget(self.clone());
        SIGNAL_TO.store(self.shared.eventfd.as_raw_fd(), Ordering::SeqCst);
        handle_signals(on_signal);
    }

    /// Sets whether a second signal of either kind is ignored, whatever `on_signals` was given.
    pub fn ignore_repeated_signals(ignores: bool) {
        IGNORES_REPEATS.store(ignores, Ordering::SeqCst);
    }

    /// Makes SIGTERM and SIGINT end the process until `on_signals` is called. They do so by
    /// default, except in the first process of a container, for which the kernel discards them.
    pub fn exit_on_signals() {
        if std::process::id() == 1 {
            handle_signals(exit_by);
        }
    }

    /// Ends the process `timeout` after a stop signal, as a second signal would, whatever its other
    /// threads wait for. Call it once, before `on_signals`.
    ///
    /// # Errors
    /// The thread or its eventfd cannot be created.
    pub fn limit_shutdown(timeout: Duration) -> Result<(), RunError> {
        let eventfd = system::new_eventfd().map_err(RunError::refused("eventfd"))?;
        let descriptor = eventfd.as_raw_fd();
        let enforce = move || {
            while SIGNALLED.load(Ordering::SeqCst) == 0 {
                system::read_eventfd(eventfd.as_raw_fd());
            }
            std::thread::sleep(timeout);
            thalweg_base::error!(
                "the shutdown has not finished after {timeout:?}, so the process exits without it; \
                 the next start recovers as after a crash"
            );
            log_queue::flush();
            exit_by(SIGNALLED.load(Ordering::SeqCst));
        };
        let thread = std::thread::Builder::new().name("stop-deadline".to_owned());
        thread.spawn(enforce).map_err(RunError::no_thread)?;
        DEADLINE_TO.store(descriptor, Ordering::SeqCst);
        Ok(())
    }

    pub fn stop(&self) {
        self.shared.requested.store(true, Ordering::SeqCst);
        system::signal_eventfd(self.shared.eventfd.as_raw_fd());
    }

    pub(super) fn core_ended(&self) {
        self.shared.ended.fetch_add(1, Ordering::SeqCst);
        system::signal_eventfd(self.shared.eventfd.as_raw_fd());
    }

    /// Returns true if a call or a signal has requested shutdown.
    pub fn is_requested(&self) -> bool {
        let ours = SIGNAL_TO.load(Ordering::SeqCst) == self.shared.eventfd.as_raw_fd();
        let signalled = ours && SIGNALLED.load(Ordering::SeqCst) != 0;
        signalled || self.shared.requested.load(Ordering::SeqCst)
    }

    /// Blocks until shutdown is requested. For processes that run no cores.
    pub fn await_request(&self) {
        while !self.is_requested() {
            system::read_eventfd(self.shared.eventfd.as_raw_fd());
        }
    }

    /// Re-raises the stop signal, if any, with its default action. After a plain exit, a calling
    /// shell loop would continue.
    pub fn end_by_signal(&self) {
        let signal = SIGNALLED.load(Ordering::SeqCst);
        if signal != 0 {
            Signal(signal).end_process();
        }
    }

    pub(super) fn wait(&self) -> Woken {
        system::read_eventfd(self.shared.eventfd.as_raw_fd());
        Woken {
            requested: self.is_requested(),
            ended: self.shared.ended.load(Ordering::SeqCst),
        }
    }
}

fn handle_signals(handler: extern "C" fn(libc::c_int)) {
    for signal in [libc::SIGTERM, libc::SIGINT] {
        // SAFETY: both handlers only use atomics, `write` and `_exit`, which are async-signal-safe.
        unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = handler as *const () as libc::sighandler_t;
            action.sa_flags = libc::SA_RESTART;
            libc::sigaction(signal, &action, std::ptr::null_mut());
        }
    }
}

extern "C" fn on_signal(signal: libc::c_int) {
    let ignored = IGNORES_REPEATS.load(Ordering::SeqCst)
        || (signal == libc::SIGINT && IGNORES_SECOND_SIGINT.load(Ordering::SeqCst));
    if SIGNALLED.swap(signal, Ordering::SeqCst) != 0 && !ignored {
        exit_by(signal);
    }
    for eventfd in [&SIGNAL_TO, &DEADLINE_TO].map(|it| it.load(Ordering::SeqCst)) {
        if eventfd >= 0 {
            system::signal_eventfd(eventfd);
        }
    }
}

/// Exits at once, with the code that a shell reports for `signal`.
extern "C" fn exit_by(signal: libc::c_int) {
    // SAFETY: `_exit` may be called from a handler, and from any thread.
    unsafe { libc::_exit(128 + signal) }
}
