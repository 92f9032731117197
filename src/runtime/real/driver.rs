//! Selects the event loop's I/O backend: io_uring if available, or else epoll and threads. Another
//! crate can supply a third one.

use std::sync::Arc;
use std::time::Duration;

use super::doorbell::Doorbell;
use super::error::RunError;
use super::external::{ExecutorConfig, ExternalDriver};
use super::ring::Ring;
use super::ring::kernel::KernelRing;
use super::ring::threads::ThreadRing;
use crate::{probe, system};
use thalweg_base::Span;

/// The I/O backend for sockets and files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Driver {
    /// io_uring: fast, but blocked in many containers.
    Uring,
    /// epoll, and threads that write and read files: slower, and allowed everywhere.
    Threads,
    /// A driver of another crate.
    External(&'static ExternalDriver),
}

impl Driver {
    /// Returns the name shown by `--describe` and in the log.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uring => "io_uring",
            Self::Threads => "threads, without io_uring",
            Self::External(driver) => driver.name,
        }
    }

    /// Returns the fastest available driver.
    pub fn best() -> Self {
        #[cfg(test)]
        if std::env::var_os(super::tests::conformance::WITHOUT_URING).is_some() {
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
    External(&'static ExternalDriver, Arc<Doorbell>),
}

/// The settings of a core that depend on who runs its thread.
#[derive(Clone, Copy, Default)]
pub(super) struct CoreSettings {
    pub(super) cpu: Option<usize>,
    pub(super) idle_poll: Span,
    /// The descriptors that an external executor may keep open for files.
    pub(super) files_max: usize,
}

impl RingBuilder {
    pub(super) fn new(driver: Driver, core: usize, bell: Arc<Doorbell>) -> Result<Self, RunError> {
        match driver {
            Driver::Uring => Ok(Self::Uring),
            Driver::Threads => {
                let created = ThreadRing::new(core, bell);
                created.map(|ring| Self::Threads(Box::new(ring)))
            }
            Driver::External(driver) => Ok(Self::External(driver, bell)),
        }
    }

    /// Pins the calling thread, which must be the core's, and creates the ring.
    pub(super) fn ring(self, settings: CoreSettings) -> Result<Ring, RunError> {
        let pin = |cpu| system::pin_to(cpu).map_err(|errno| RunError::Pin { cpu, errno });
        match self {
            Self::Uring => {
                settings.cpu.map_or(Ok(()), pin)?;
                let created = KernelRing::new().map_err(RunError::refused("io_uring_setup"));
                created.map(Ring::Kernel)
            }
            Self::Threads(ring) => {
                settings.cpu.map_or(Ok(()), pin)?;
                Ok(Ring::Threads(*ring))
            }
            Self::External(driver, bell) => {
                let config = ExecutorConfig {
                    cpu: settings.cpu,
                    idle_poll: Duration::from_nanos(settings.idle_poll.0),
                    files_max: settings.files_max,
                    doorbell: bell.duplicate().map_err(RunError::refused("dup"))?,
                };
                (driver.start)(config).map(Ring::External)
            }
        }
    }
}
