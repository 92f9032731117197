//! Socket operations that the ports for clients and for peers share.

use std::thread;
use std::time::{Duration, Instant};

use thalweg_base::failure::Failure;
use thalweg_runtime::real::{BindError, Listeners};

/// How long to retry a port that is in use. The kernel frees a killed broker's ports up to 30 ms
/// after it exits, which an immediate restart must tolerate.
const BIND_TIMEOUT: Duration = Duration::from_millis(500);
const BIND_RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// Calls `bind`, retrying for up to `BIND_TIMEOUT` while the port is in use.
pub fn with_retry(bind: impl Fn() -> Result<Listeners, BindError>) -> Result<Listeners, BindError> {
    let started = Instant::now();
    loop {
        match bind() {
            Err(error) if error.is_taken() && started.elapsed() < BIND_TIMEOUT => {
                thread::sleep(BIND_RETRY_INTERVAL);
            }
            bound => return bound,
        }
    }
}

/// Converts a bind error into a `Failure` that suggests changing `key`.
pub fn unavailable(error: &BindError, key: &str) -> Failure {
    Failure::unavailable(bind_error_message(error, key, "another port"))
}

pub(crate) fn bind_error_message(error: &BindError, key: &str, another: &str) -> String {
    let advice = match error.error.kind() {
        std::io::ErrorKind::AddrInUse => {
            format!("another process listens there; stop it, or choose {another} with {key}")
        }
        std::io::ErrorKind::PermissionDenied => {
            "ports below 1024 need a privilege; choose another".to_owned()
        }
        _ => format!("choose an address of this machine with {key}"),
    };
    let (address, error) = (error.address, &error.error);
    format!("cannot listen on {address}: {error}; {advice}")
}
