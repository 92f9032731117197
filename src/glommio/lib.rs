//! The driver on glommio. It is built only with the cargo feature `glommio`.
//!
//! Knows: glommio's executors, placement, timers, files and TCP streams.
//! Must not know: Kafka, the meaning of bytes, what the event loop does in a turn.
//! May use: `runtime`. Used by: `server`.
//!
//! Each core has a `LocalExecutor`, and the runtime's event loop is one of its tasks. Every file
//! operation and timeout is another. The process has no ring besides glommio's.
//!
//! The core itself issues every disk operation, whereas `uring` passes reads and large writes to a
//! kernel worker, so a full device queue can stall a core. Each disk write and read is copied once
//! more, and so is a response of several pieces. A core has 10 MiB of buffers for the disk, which
//! are locked if `ulimit -l` allows three times that.
//!
//! Start reading at `executor`, then `stream` and `files`.

#![cfg(feature = "driver")]

mod completions;
mod executor;
mod files;
mod stream;

use std::io;

use thalweg_runtime::real::Driver;
use thalweg_runtime::real::external::{Errno, ExternalDriver};

/// The driver that `--driver glommio` selects.
pub const DRIVER: Driver = Driver::External(&ExternalDriver {
    name: "glommio",
    start: executor::start,
});

fn errno_of(error: io::Error) -> Errno {
    error.raw_os_error().unwrap_or(libc::EIO)
}

/// Returns the errno of a file operation, which a conversion to `io::Error` would lose.
fn errno_of_glommio(error: glommio::GlommioError<()>) -> Errno {
    error.raw_os_error().unwrap_or(libc::EIO)
}
