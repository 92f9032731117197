//! The error of a command, and the process exit codes.

pub const FAILED: u8 = 1;
pub const USAGE: u8 = 2;
pub const UNAVAILABLE: u8 = 69;
pub const CANT_CREATE: u8 = 73;
/// Exit code that `shard` uses after a disk failure (EX_IOERR).
pub const DISK_FAILED: u8 = 74;
pub const TRY_AGAIN: u8 = 75;
pub const CONFIG: u8 = 78;

/// All exit codes and their meanings. Codes from 64 up follow sysexits.h.
pub const EXIT_CODES: [(u8, &str); 8] = [
    (0, "done"),
    (FAILED, "failed"),
    (USAGE, "wrong usage"),
    (UNAVAILABLE, "the machine lacks something"),
    (CANT_CREATE, "the data directory cannot be used"),
    (DISK_FAILED, "the disk failed"),
    (
        TRY_AGAIN,
        "a broker cannot be reached or is not ready: try again later",
    ),
    (CONFIG, "the configuration is wrong"),
];

/// A command's error: a message for the user and an exit code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub message: String,
    pub code: u8,
    pub cause: Cause,
}

/// Why a request to a broker has failed, for the callers that choose by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A broker responded with this error code.
    Broker(i16),
    /// The SASL login failed.
    LoginFailed,
    /// A response had no error, but lacked the topic, group or other item.
    NotFound,
    Other,
}

impl Failure {
    pub fn new(code: u8, message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            code,
            cause: Cause::Other,
        }
    }

    #[must_use]
    pub fn caused_by(self, cause: Cause) -> Self {
        Self { cause, ..self }
    }

    /// Creates the failure for an item that does not exist. `item` may end with advice.
    pub fn not_found(item: impl std::fmt::Display) -> Self {
        Self::failed(format!("there is no {item}")).caused_by(Cause::NotFound)
    }

    /// Creates a non-retriable failure.
    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(FAILED, message)
    }

    /// Creates a usage error, with the same exit code that clap uses.
    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(USAGE, message)
    }

    /// Creates a retriable failure (EX_TEMPFAIL): a broker is unreachable or sent a retriable
    /// error.
    pub fn try_again(message: impl Into<String>) -> Self {
        Self::new(TRY_AGAIN, message)
    }

    /// Returns true if the failure was created by `try_again`.
    pub fn is_retriable(&self) -> bool {
        self.code == TRY_AGAIN
    }

    /// Creates a failure for an unmet system requirement (EX_UNAVAILABLE).
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(UNAVAILABLE, message)
    }

    /// Creates a failure for an invalid configuration (EX_CONFIG).
    pub fn config(message: impl Into<String>) -> Self {
        Self::new(CONFIG, message)
    }

    /// Creates a failure for an unusable data directory (EX_CANTCREAT).
    pub fn data_dir(message: impl Into<String>) -> Self {
        Self::new(CANT_CREATE, message)
    }
}
