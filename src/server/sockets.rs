//! Socket operations that the ports for clients and for peers share.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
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
        ErrorKind::AddrInUse => {
            format!("another process listens there; stop it, or choose {another} with {key}")
        }
        ErrorKind::PermissionDenied => {
            "ports below 1024 need a privilege; choose another".to_owned()
        }
        _ => format!("choose an address of this machine with {key}"),
    };
    let (address, error) = (error.address, &error.error);
    format!("cannot listen on {address}: {error}; {advice}")
}

/// Sends a frame, and reads one of at most `bytes_max`. The timeout applies to each read and write.
pub(crate) fn exchange(
    mut stream: TcpStream,
    frame: &[u8],
    timeout: Duration,
    bytes_max: usize,
) -> io::Result<Vec<u8>> {
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    stream.write_all(frame)?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > bytes_max {
        return Err(ErrorKind::InvalidData.into());
    }
    let mut response = vec![0; length];
    stream.read_exact(&mut response)?;
    Ok(response)
}
