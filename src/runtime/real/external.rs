//! The interface for a driver in another crate, which is built on an async executor.
//!
//! Such a driver pins a core's thread, runs the event loop as a task, and performs its socket and
//! file I/O. The loop itself, TLS, listeners and the helper threads are the same for all drivers.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use super::error::RunError;
pub use super::ring::{Completion, Tag, Transfer, TransferKind, Until};
pub use crate::system::Errno;

/// A future that stays on its core.
pub type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The event loop of a core, which returns the largest exit code of its shards.
pub type EventLoop<'a> = Pin<&'a mut dyn Future<Output = Result<u8, RunError>>>;

/// A driver that another crate implements. Its name identifies it.
#[derive(Debug)]
pub struct ExternalDriver {
    pub name: &'static str,
    /// Creates the executor of a core. It is called on the core's thread.
    pub start: fn(ExecutorConfig) -> Result<Rc<dyn Executor>, RunError>,
}

impl PartialEq for ExternalDriver {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for ExternalDriver {}

/// The settings of one core's executor.
#[derive(Debug)]
pub struct ExecutorConfig {
    /// The CPU to which the executor must pin the thread, if any.
    pub cpu: Option<usize>,
    /// The longest that an idle core busy-polls before it sleeps.
    pub idle_poll: Duration,
    /// The number of descriptors that the executor may keep open for files.
    pub files_max: usize,
    /// The non-blocking eventfd by which other threads wake the core.
    pub doorbell: OwnedFd,
}

/// The executor of one core. Each operation that has a tag completes exactly once, and no two
/// operations in flight have the same tag. All methods but `block_on` are called by its task.
pub trait Executor {
    /// Runs the event loop to its end, and then cancels all operations.
    fn block_on(&self, task: EventLoop<'_>) -> Result<u8, RunError>;

    /// Submits the queued operations, and suspends the event loop as long as `until` says.
    fn enter(&self, until: Until) -> LocalFuture<'_, ()>;

    /// Moves at most `count_max` of the available completions to `into`.
    fn reap(&self, into: &mut VecDeque<Completion>, count_max: usize);

    /// Completes `Tag::Doorbell` when the doorbell is signalled.
    fn poll_doorbell(&self);

    /// Completes `tag` when `listener` may have a connection, or is shut down.
    fn poll_listener(&self, listener: BorrowedFd<'_>, tag: Tag);

    /// Completes `tag` once `delay` has passed.
    fn timeout(&self, delay: Duration, tag: Tag);

    /// Starts a file operation. Its result is a byte count, or a negated errno.
    ///
    /// # Safety
    /// The file must stay open, and the memory valid and otherwise untouched, until the completion
    /// has been reaped or the event loop has ended.
    unsafe fn transfer(&self, transfer: Transfer, tag: Tag);

    /// Takes over a connected TCP socket.
    fn adopt(&self, socket: OwnedFd) -> Box<dyn Stream>;
}

/// A TCP connection of an executor. No method blocks, and polls may complete spuriously.
pub trait Stream: AsFd {
    /// Receives like `recv`. It may also fail with `EAGAIN` until the executor has noticed the
    /// bytes, but not directly after a receive into empty `memory` has succeeded.
    fn receive(&self, memory: &mut [u8]) -> Result<usize, Errno>;

    /// Sends like `sendmsg`, as much as the socket accepts now.
    fn send(&self, pieces: &[IoSlice<'_>]) -> Result<usize, Errno>;

    /// Completes `tag` when a receive can proceed, which includes a shutdown and a reset.
    fn poll_readable(&self, tag: Tag);

    /// Completes `tag` when the socket accepts the rest of the last send, or is closed.
    fn poll_writable(&self, tag: Tag);

    /// Completes the pending `poll_readable` now.
    fn cancel_poll_readable(&self);
}
