//! The broker's log on standard error.

use std::sync::Arc;

use thalweg_admin::Loggers;
use thalweg_runtime::Watched;
use thalweg_runtime::log_queue::{self, Severity};
use thalweg_server::logs::{self, LogFormat};

use super::has_colours;

/// Starts the log, with colours on a terminal. See `thalweg_server::logs::start`.
pub fn start(format: LogFormat) -> Arc<Watched<Loggers>> {
    logs::start(format, has_colours(&std::io::stderr()))
}

/// Prints the last line of the process to standard error, after the log's lines if there is a log.
pub(crate) fn print_last(line: &str) {
    log_queue::write(format!("{line}\n").as_bytes(), Severity::Error);
    log_queue::flush();
}
