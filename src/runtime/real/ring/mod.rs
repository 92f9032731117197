//! What a core hands its waits to, and sleeps in: the disk's operations, the readiness of sockets,
//! the timer and the doorbell go in, and come out as completions.
//!
//! There are two kinds, which differ in speed only for the code above them: `kernel` is io_uring;
//! `threads` is for where that is refused, as containers do by default: epoll, and a few threads
//! that read and write files.

pub(super) mod kernel;
pub(super) mod threads;

use std::collections::VecDeque;
use std::os::fd::RawFd;

use io_uring::types;

use self::kernel::KernelRing;
use self::threads::ThreadRing;
use super::error::RunError;
use crate::base::{Span, Ticks};
use crate::runtime::system::{self, Errno};

/// The operation that a completion belongs to. The number is its owner's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tag {
    Readable(u64),
    Writable(u64),
    /// The kernel no longer reads the memory of a zero-copy send.
    Released(u64),
    Acceptable(u64),
    Disk(u64),
    Timer(u64),
    Doorbell,
}

/// The end of something handed to the ring.
#[derive(Clone, Copy, Debug)]
pub(super) struct Completion {
    pub(super) tag: Tag,
    /// As of the system call: a count, or an errno below zero.
    pub(super) result: i32,
}

impl Completion {
    /// Of `Tag::Released`: true if the kernel copied the bytes anyway.
    pub(super) fn was_copied(self) -> bool {
        self.result & kernel::NOTIF_USAGE_ZC_COPIED != 0
    }
}

/// The outcome of `Ring::send_zero_copy`.
pub(super) struct ZeroCopySent {
    /// As of `sendmsg` with `MSG_DONTWAIT`.
    pub(super) result: Result<usize, Errno>,
    /// `Tag::Released` follows. It may do so after an error, too.
    pub(super) is_held: bool,
}

/// An operation on an open file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transfer {
    pub(super) file: RawFd,
    pub(super) kind: TransferKind,
    /// Of writes and reads: where the bytes are, or are to go.
    pub(super) memory: *mut u8,
    pub(super) length: u32,
    pub(super) at: u64,
    /// Beginning it takes long and must not hold up the core.
    pub(super) is_slow: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TransferKind {
    /// Durable: it has ended when the bytes are on stable storage.
    Write {
        durable: bool,
    },
    Flush,
    Read,
}

/// A time as the kernel reads it, in a place that does not move.
pub(super) struct Until {
    at: Ticks,
    time: types::Timespec,
}

impl Until {
    pub(super) fn new(at: Ticks) -> Box<Self> {
        let time = types::Timespec::new()
            .sec(at.0 / 1_000_000_000)
            .nsec((at.0 % 1_000_000_000) as u32);
        Box::new(Self { at, time })
    }
}

/// The result of watching for completions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Watch {
    /// One is there.
    Ended,
    /// Another thread took the processor for this long.
    Crowded(Span),
    /// Nothing happened.
    Quiet,
}

/// Completions taken at a time, so that a flood of them does not keep a turn from its events.
const REAP_MAX: usize = 256;

/// Offering the processor takes at most a microsecond if no other thread wants it.
const YIELD_ALONE_MAX: Span = Span::micros(5);

pub(super) enum Ring {
    Kernel(KernelRing),
    Threads(ThreadRing),
}

impl Ring {
    /// Asks for one completion when the descriptor has one of `events` (or was shut or reset).
    pub(super) fn poll(&mut self, descriptor: RawFd, events: i16, tag: Tag) {
        match self {
            Self::Kernel(ring) => ring.poll(descriptor, events, tag),
            Self::Threads(ring) => ring.poll(descriptor, events, tag),
        }
    }

    /// Ends a poll early: its completion comes at once, if it was not there already.
    pub(super) fn cancel_poll(&mut self, descriptor: RawFd, tag: Tag) {
        match self {
            Self::Kernel(ring) => ring.cancel_poll(tag),
            Self::Threads(ring) => ring.cancel_poll(descriptor, tag),
        }
    }

    /// The descriptor stays open, and is no longer this core's. No poll of it is under way.
    pub(super) fn forget(&mut self, descriptor: RawFd) {
        match self {
            Self::Kernel(_) => {}
            Self::Threads(ring) => ring.forget(descriptor),
        }
    }

    /// Asks for one completion at this time of the monotonic clock.
    ///
    /// # Safety
    /// `until` stays where it is until the completion has been taken.
    pub(super) unsafe fn timeout(&mut self, until: &Until, tag: Tag) {
        match self {
            // SAFETY: the caller's.
            Self::Kernel(ring) => unsafe { ring.timeout(&raw const until.time, tag) },
            Self::Threads(ring) => ring.timeout(until.at, tag),
        }
    }

    /// Asks for an operation on a file.
    ///
    /// # Safety
    /// The file stays open, and the memory valid and untouched by others, until the completion has
    /// been taken, or the ring is gone.
    pub(super) unsafe fn transfer(&mut self, transfer: Transfer, tag: Tag) {
        match self {
            // SAFETY: the caller's.
            Self::Kernel(ring) => unsafe { ring.transfer(transfer, tag) },
            // SAFETY: the caller's.
            Self::Threads(ring) => unsafe { ring.transfer(transfer, tag) },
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
            // SAFETY: the caller's.
            Self::Kernel(ring) => unsafe { ring.send_zero_copy(socket, iovecs, id) },
            Self::Threads(_) => ZeroCopySent {
                result: Err(libc::EOPNOTSUPP),
                is_held: false,
            },
        }
    }

    /// Hands everything over, without waiting.
    pub(super) fn submit(&mut self) -> Result<(), RunError> {
        match self {
            Self::Kernel(ring) => ring.submit().map_err(entering),
            Self::Threads(ring) => ring.submit().map_err(polling),
        }
    }

    /// Hands everything over and waits until at least one completion is there. It may return
    /// without one.
    pub(super) fn wait(&mut self) -> Result<(), RunError> {
        match self {
            Self::Kernel(ring) => ring.wait().map_err(entering),
            Self::Threads(ring) => ring.wait().map_err(polling),
        }
    }

    /// Moves completions that are there to `into`.
    pub(super) fn reap(&mut self, into: &mut VecDeque<Completion>) {
        match self {
            Self::Kernel(ring) => ring.reap(into),
            Self::Threads(ring) => ring.reap(into),
        }
    }

    fn has_ended(&mut self) -> bool {
        match self {
            Self::Kernel(ring) => ring.has_ended(),
            Self::Threads(ring) => ring.has_ended(),
        }
    }

    /// Threads of this process do the disk's work, and need a processor for it.
    pub(super) fn needs_processors(&self) -> bool {
        matches!(self, Self::Threads(_))
    }

    /// Lets other tasks run on this core, if an executor has any.
    pub(super) async fn give_way(&self) {
        match self {
            Self::Kernel(_) => glommio::yield_if_needed().await,
            Self::Threads(_) => {}
        }
    }

    /// Hands everything over and polls for a completion, for `at_most`. Offers the processor to
    /// other threads between looks, and stops polling once one has taken it.
    pub(super) fn poll_for(&mut self, at_most: Span) -> Result<Watch, RunError> {
        let mut now = system::ticks();
        let until = now + at_most;
        loop {
            self.submit()?;
            if self.has_ended() {
                return Ok(Watch::Ended);
            }
            let before = system::ticks();
            std::thread::yield_now();
            now = system::ticks();
            let lost = now.since(before);
            if lost > YIELD_ALONE_MAX {
                return Ok(Watch::Crowded(lost));
            }
            if now >= until {
                return Ok(Watch::Quiet);
            }
        }
    }
}

fn entering(errno: Errno) -> RunError {
    RunError::refused("io_uring_enter")(errno)
}

fn polling(errno: Errno) -> RunError {
    RunError::refused("epoll_wait")(errno)
}
