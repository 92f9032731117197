//! Wakes a core that sleeps, without a system call while it is awake.
//!
//! A sender stores its message and then loads the flag, while the core stores the flag and then
//! loads its channel. Only sequentially consistent fences keep both from missing the other's store,
//! on x86-64 as on arm64. `tests/loom` checks this file, so it uses nothing else of the runtime.

use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicBool, Ordering, fence};

use crate::system::{self, Errno};

/// An eventfd that wakes a sleeping core.
pub(super) struct Doorbell {
    eventfd: OwnedFd,
    /// True while the core sleeps or is about to. The thread that clears it signals the eventfd.
    asleep: AtomicBool,
}

impl Doorbell {
    pub(super) fn new() -> Result<Self, Errno> {
        Ok(Self {
            eventfd: system::new_nonblocking_eventfd()?,
            asleep: AtomicBool::new(false),
        })
    }

    pub(super) fn descriptor(&self) -> RawFd {
        self.eventfd.as_raw_fd()
    }

    /// Returns another descriptor of the eventfd.
    pub(super) fn duplicate(&self) -> Result<OwnedFd, Errno> {
        let duplicate = self.eventfd.try_clone();
        duplicate.map_err(|error| system::errno_of(&error))
    }

    /// Resets the eventfd's count.
    pub(super) fn take_count(&self) {
        system::read_eventfd(self.descriptor());
    }

    /// Wakes the core if it sleeps. The message must already be in its channel.
    pub(super) fn ring(&self) {
        // Pairs with the fence in `mark_asleep`: either we see `asleep`, or the core sees our
        // message when it rechecks its channel.
        fence(Ordering::SeqCst);
        if self.asleep.load(Ordering::Relaxed) && self.asleep.swap(false, Ordering::Relaxed) {
            system::signal_eventfd(self.descriptor());
        }
    }

    /// Announces that the core is about to sleep. It must check its channel again afterwards.
    pub(super) fn mark_asleep(&self) {
        self.asleep.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    pub(super) fn mark_awake(&self) {
        self.asleep.store(false, Ordering::Relaxed);
    }
}
