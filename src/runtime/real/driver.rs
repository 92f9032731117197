//! Selects the event loop's I/O backend: io_uring if available, or else epoll and threads.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use glommio::{LocalExecutor, LocalExecutorBuilder, Placement};

use super::error::RunError;
use super::mesh::Doorbell;
use super::ring::Ring;
use super::ring::kernel::KernelRing;
use super::ring::threads::ThreadRing;
use crate::probe;

/// glommio's minimum I/O memory, since it only runs one task that waits in our ring. Registered
/// with three shallow rings, it stays far below a locked-memory limit of 8 MiB.
const EXECUTOR_MEMORY_BYTES: usize = 64 << 10;
const EXECUTOR_RING_DEPTH: usize = 16;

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

    pub(super) fn executor(&self) -> Result<Executor, RunError> {
        match self {
            Self::Uring => glommio_executor().map(|executor| Executor::Glommio(Box::new(executor))),
            Self::Threads(_) => Ok(Executor::None),
        }
    }
}

/// The executor of a core's single task.
pub(super) enum Executor {
    Glommio(Box<LocalExecutor>),
    /// No executor: the task is polled in a loop, and blocks only in its ring.
    None,
}

impl Executor {
    pub(super) fn run<T>(&self, task: impl Future<Output = T>) -> T {
        match self {
            Self::Glommio(executor) => executor.run(task),
            Self::None => {
                let mut task = pin!(task);
                let mut context = Context::from_waker(Waker::noop());
                loop {
                    if let Poll::Ready(end) = task.as_mut().poll(&mut context) {
                        return end;
                    }
                }
            }
        }
    }
}

fn glommio_executor() -> Result<LocalExecutor, RunError> {
    LocalExecutorBuilder::new(Placement::Unbound)
        .io_memory(EXECUTOR_MEMORY_BYTES)
        .ring_depth(EXECUTOR_RING_DEPTH)
        .make()
        .map_err(|error| RunError::Executor(error.to_string()))
}
