//! A core's completion queue for disk operations, socket readiness, the timer and the doorbell.
//!
//! Its two implementations differ only in speed: `kernel` uses io_uring, and `threads` uses epoll
//! and disk threads where io_uring is blocked, as in most containers. A third one can come from
//! another crate, as an `Executor`.

pub(super) mod kernel;
pub(super) mod threads;

use std::collections::VecDeque;
use std::os::fd::{BorrowedFd, RawFd};
use std::rc::Rc;
use std::time::Duration;

use io_uring::types;

use self::kernel::KernelRing;
use self::threads::ThreadRing;
use super::error::RunError;
use super::external::Executor;
use crate::system::{self, Errno};
use thalweg_base::Ticks;

/// The operation that a completion belongs to, with an id chosen by its submitter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Tag {
    Readable(u64),
    Writable(u64),
    /// The kernel no longer reads the memory of a zero-copy send.
    Released(u64),
    Acceptable(u64),
    Disk(u64),
    Timer(u64),
    Doorbell,
}

/// The completion of a ring operation.
#[derive(Clone, Copy, Debug)]
pub struct Completion {
    pub tag: Tag,
    /// The system call's result: a count, or a negated errno.
    pub result: i32,
}

impl Completion {
    /// Returns true if, for `Tag::Released`, the kernel copied the bytes anyway.
    pub(super) fn was_copied(self) -> bool {
        self.result & kernel::NOTIF_USAGE_ZC_COPIED != 0
    }
}

/// The outcome of `Ring::send_zero_copy`.
pub(super) struct ZeroCopySent {
    /// The result, as for `sendmsg` with `MSG_DONTWAIT`.
    pub(super) result: Result<usize, Errno>,
    /// Whether a `Tag::Released` will follow, which is possible even after an error.
    pub(super) is_held: bool,
}

/// An operation on an open file.
#[derive(Clone, Copy, Debug)]
pub struct Transfer {
    pub file: RawFd,
    pub kind: TransferKind,
    /// The buffer of a write or read.
    pub memory: *mut u8,
    pub length: u32,
    pub at: u64,
    /// Whether issuing the operation may block, so that a worker must do it.
    pub is_slow: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferKind {
    /// A write. If `durable`, it completes once the bytes are on stable storage.
    Write {
        durable: bool,
    },
    Flush,
    Read,
}

/// A deadline in the kernel's format, boxed so that its address is stable.
pub(super) struct Deadline {
    at: Ticks,
    time: types::Timespec,
}

impl Deadline {
    pub(super) fn new(at: Ticks) -> Box<Self> {
        let time = types::Timespec::new()
            .sec(at.0 / 1_000_000_000)
            .nsec((at.0 % 1_000_000_000) as u32);
        Box::new(Self { at, time })
    }
}

/// How long `Ring::enter` waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// Until the queued operations are submitted.
    Submitted,
    /// Until a completion is available. The wait may end spuriously.
    Completion,
}

/// Maximum completions reaped at once, so that a flood does not delay the turn.
const REAP_MAX: usize = 256;

pub(super) enum Ring {
    Kernel(KernelRing),
    Threads(ThreadRing),
    /// An executor of another crate. It submits and waits only in `enter`, and polls connections
    /// through their `Endpoint`.
    External(Rc<dyn Executor>),
}

impl Ring {
    pub(super) fn executor(&self) -> Option<Rc<dyn Executor>> {
        match self {
            Self::Kernel(_) | Self::Threads(_) => None,
            Self::External(executor) => Some(executor.clone()),
        }
    }

    /// Queues a one-shot poll for `events`, which also completes on shutdown or reset.
    pub(super) fn poll(&mut self, descriptor: RawFd, events: i16, tag: Tag) {
        match self {
            Self::Kernel(ring) => ring.poll(descriptor, events, tag),
            Self::Threads(ring) => ring.poll(descriptor, events, tag),
            Self::External(executor) if tag == Tag::Doorbell => executor.poll_doorbell(),
            Self::External(executor) => {
                // SAFETY: the caller's listener is open during this call.
                executor.poll_listener(unsafe { BorrowedFd::borrow_raw(descriptor) }, tag);
            }
        }
    }

    /// Cancels a poll. Its completion is still delivered, exactly once.
    pub(super) fn cancel_poll(&mut self, descriptor: RawFd, tag: Tag) {
        match self {
            Self::Kernel(ring) => ring.cancel_poll(tag),
            Self::Threads(ring) => ring.cancel_poll(descriptor, tag),
            Self::External(_) => unreachable!("only the polls of connections are cancelled"),
        }
    }

    /// Deregisters a descriptor that migrates to another core. It must have no pending poll.
    pub(super) fn forget(&mut self, descriptor: RawFd) {
        match self {
            Self::Kernel(_) | Self::External(_) => {}
            Self::Threads(ring) => ring.forget(descriptor),
        }
    }

    /// Queues a timeout at an absolute monotonic time.
    ///
    /// # Safety
    /// `until` must not move until the completion has been reaped.
    pub(super) unsafe fn timeout(&mut self, until: &Deadline, tag: Tag) {
        match self {
            // SAFETY: the caller upholds this function's contract.
            Self::Kernel(ring) => unsafe { ring.timeout(&raw const until.time, tag) },
            Self::Threads(ring) => ring.timeout(until.at, tag),
            Self::External(executor) => {
                let delay = Duration::from_nanos(until.at.since(system::ticks()).0);
                executor.timeout(delay, tag);
            }
        }
    }

    /// Queues a file operation.
    ///
    /// # Safety
    /// The file must stay open, and the memory valid and otherwise untouched, until the completion
    /// has been reaped or the ring is dropped.
    pub(super) unsafe fn transfer(&mut self, transfer: Transfer, tag: Tag) {
        match self {
            // SAFETY: the caller upholds this function's contract.
            Self::Kernel(ring) => unsafe { ring.transfer(transfer, tag) },
            // SAFETY: the caller upholds this function's contract.
            Self::Threads(ring) => unsafe { ring.transfer(transfer, tag) },
            // SAFETY: the caller upholds this function's contract.
            Self::External(executor) => unsafe { executor.transfer(transfer, tag) },
        }
    }

    /// Sends as much as the socket accepts now, without copying it.
    ///
    /// # Safety
    /// The memory of `iovecs` stays valid and unchanged during the call and, if the send is held,
    /// until `Tag::Released(id)` has been taken. Closing the socket or the ring does not end that.
    pub(super) unsafe fn send_zero_copy(
        &mut self,
        socket: RawFd,
        iovecs: &[libc::iovec],
        id: u64,
    ) -> ZeroCopySent {
        match self {
            // SAFETY: the caller upholds this function's contract.
            Self::Kernel(ring) => unsafe { ring.send_zero_copy(socket, iovecs, id) },
            Self::Threads(_) | Self::External(_) => ZeroCopySent {
                result: Err(libc::EOPNOTSUPP),
                is_held: false,
            },
        }
    }

    /// Submits the queued operations and waits. Only an external executor suspends the caller; the
    /// other rings block its thread.
    pub(super) async fn enter(&mut self, until: Until) -> Result<(), RunError> {
        match (&*self, until) {
            (Self::External(executor), _) => {
                executor.enter(until).await;
                Ok(())
            }
            (_, Until::Submitted) => self.submit(),
            (_, Until::Completion) => self.wait(),
        }
    }

    /// Submits the queued operations without waiting.
    pub(super) fn submit(&mut self) -> Result<(), RunError> {
        match self {
            Self::Kernel(ring) => ring.submit().map_err(enter_error),
            Self::Threads(ring) => ring.submit().map_err(epoll_error),
            Self::External(_) => Ok(()),
        }
    }

    /// Submits the queued operations and waits for a completion. May return spuriously.
    pub(super) fn wait(&mut self) -> Result<(), RunError> {
        match self {
            Self::Kernel(ring) => ring.wait().map_err(enter_error),
            Self::Threads(ring) => ring.wait().map_err(epoll_error),
            Self::External(_) => Ok(()),
        }
    }

    /// Moves the available completions to `into`.
    pub(super) fn reap(&mut self, into: &mut VecDeque<Completion>) {
        match self {
            Self::Kernel(ring) => ring.reap(into),
            Self::Threads(ring) => ring.reap(into),
            Self::External(executor) => executor.reap(into, REAP_MAX),
        }
    }
}

fn enter_error(errno: Errno) -> RunError {
    RunError::refused("io_uring_enter")(errno)
}

fn epoll_error(errno: Errno) -> RunError {
    RunError::refused("epoll_wait")(errno)
}
