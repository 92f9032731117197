//! Fatal errors of the real driver, with advice for the operator.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use crate::system::{Errno, errno_of};
use thalweg_base::ShardId;

/// The reason why `run` failed to start or had to stop.
#[derive(Debug)]
pub enum RunError {
    /// No shards, no cores, or a shard named twice.
    Config(&'static str),
    /// THALWEG_FAULTS is invalid.
    #[cfg(any(test, feature = "faults"))]
    Faults(String),
    /// A thread could not be pinned to this CPU.
    Pin { cpu: usize, errno: Errno },
    /// An essential system call failed.
    System { call: &'static str, errno: Errno },
    /// The executor of an external driver could not be created.
    Executor(String),
    /// A shard's directory cannot be used.
    Directory { path: PathBuf, errno: Errno },
    /// A shard failed to start.
    Boot { shard: ShardId, message: String },
}

impl RunError {
    /// Returns a function that converts an errno of `call` to an error.
    pub(super) fn refused(call: &'static str) -> impl FnOnce(Errno) -> Self {
        move |errno| Self::System { call, errno }
    }

    /// Converts a failure to spawn a thread.
    pub(super) fn no_thread(error: io::Error) -> Self {
        let (call, errno) = ("clone", errno_of(&error));
        Self::System { call, errno }
    }
}

/// Why an address could not be bound.
#[derive(Debug)]
pub struct BindError {
    pub address: SocketAddr,
    pub error: io::Error,
}

impl BindError {
    /// Returns true if the address is already in use.
    pub fn is_taken(&self) -> bool {
        self.error.kind() == io::ErrorKind::AddrInUse
    }
}

fn text(errno: Errno) -> io::Error {
    io::Error::from_raw_os_error(errno)
}

impl fmt::Display for RunError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Config(what) => write!(f, "{what}"),
            #[cfg(any(test, feature = "faults"))]
            Self::Faults(what) => write!(f, "{what}"),
            Self::Pin { cpu, errno } => write!(
                f,
                "processor {cpu} cannot be used ({}); name others, or fewer, with --cores",
                text(*errno)
            ),
            Self::System { call, errno } => {
                write!(f, "{call}: {}; {}", text(*errno), advice(call, *errno))
            }
            Self::Executor(message) => write!(f, "the executor did not start: {message}"),
            Self::Directory { path, errno } => {
                write!(f, "{}: {}", path.display(), text(*errno))
            }
            Self::Boot { shard, message } => write!(f, "shard {shard}: {message}"),
        }
    }
}

fn advice(call: &str, errno: Errno) -> &'static str {
    match (call, errno) {
        ("io_uring_setup", libc::ENOSYS) => "Linux 5.15 or newer is needed",
        ("io_uring_setup", libc::EPERM) => {
            "set the sysctl kernel.io_uring_disabled to 0; in a container allow the io_uring calls \
             (docker run --security-opt seccomp=unconfined)"
        }
        ("io_uring_setup", libc::ENOMEM) => "raise the limit of locked memory (`ulimit -l`)",
        (_, libc::EMFILE | libc::ENFILE) => "raise the limit of open files (`ulimit -n`)",
        (_, libc::EAGAIN) => "raise the limit of threads (`ulimit -u`, cgroup pids.max)",
        _ => "the system gives no other reason",
    }
}

impl fmt::Display for BindError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let advice = match self.error.kind() {
            io::ErrorKind::AddrInUse => {
                "another process listens there; stop it, or choose another port with --listen"
            }
            io::ErrorKind::AddrNotAvailable => "this machine has no such address",
            io::ErrorKind::PermissionDenied => "ports below 1024 need a privilege",
            _ => "choose another address with --listen",
        };
        write!(f, "{}: {}; {advice}", self.address, self.error)
    }
}

impl std::error::Error for RunError {}
impl std::error::Error for BindError {}
