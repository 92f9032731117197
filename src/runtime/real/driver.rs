//! Selects the event loop's I/O backend: io_uring if available, or else epoll and threads.

use std::sync::Arc;

use super::error::RunError;
use super::mesh::Doorbell;
use super::ring::Ring;
use super::ring::kernel::KernelRing;
use super::ring::threads::ThreadRing;
use crate::probe;

/// The I/O backend for sockets and files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Driver {
    /// io_uring: fast, but blocked in many containers.
    Uring,
    /// epoll, and threads that write and read files: slower, and allowed everywhere.
    Threads,
}

impl Driver {
    /// Returns the name shown by `--describe` and in the log.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uring => "io_uring",
            Self::Threads => "threads, without io_uring",
        }
    }

    /// Returns the fastest available driver.
    pub fn best() -> Self {
        #[cfg(test)]
        if std::env::var_os(super::conformance_tests::WITHOUT_URING).is_some() {
            return Self::Threads;
        }
        match probe::ring() {
            Ok(()) => Self::Uring,
            Err(_) => Self::Threads,
        }
    }
}

/// The parts of a ring that are created before its core's thread starts.
pub(super) enum RingBuilder {
    Uring,
    Threads(Box<ThreadRing>),
}

impl RingBuilder {
    pub(super) fn new(driver: Driver, core: usize, bell: Arc<Doorbell>) -> Result<Self, RunError> {
        match driver {
            Driver::Uring => Ok(Self::Uring),
            Driver::Threads => {
                let created = ThreadRing::new(core, bell);
                created.map(|ring| Self::Threads(Box::new(ring)))
            }
        }
    }

    /// Creates the ring. Must be called on the core's thread.
    pub(super) fn ring(self) -> Result<Ring, RunError> {
        match self {
            Self::Uring => {
                let created = KernelRing::new().map_err(RunError::refused("io_uring_setup"));
                created.map(Ring::Kernel)
            }
            Self::Threads(ring) => Ok(Ring::Threads(*ring)),
        }
    }
}
