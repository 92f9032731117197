//! Bare servers: a thread that reads a request from loopback, stores it and responds. Their latency
//! is what the machine needs for one request in flight, without a broker's work.

use std::fmt;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::Instant;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use super::device::{ALIGN_BYTES, FILE_BYTES, IoMode, Scratch, histogram};
use super::host::pair;

/// About the sizes of a Produce request with one record of 100 bytes, and of its response.
const REQUEST_BYTES: usize = 200;
const RESPONSE_BYTES: usize = 64;
const SECONDS_MAX: f64 = 4.0;

/// The latency of one bare server.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct BareServer {
    pub flushes: bool,
    pub p50_us: f64,
    pub p99_us: f64,
    pub p99_9_us: f64,
}

impl BareServer {
    /// The preset with the same load.
    pub const PRESET: &str = "one-in-flight";

    /// Measures a server that flushes and one that appends to the page cache, with files in `dir`.
    pub fn measure_both(dir: &Path, seconds: Option<f64>) -> io::Result<Vec<Self>> {
        let seconds = seconds.unwrap_or(SECONDS_MAX).min(SECONDS_MAX);
        let scratch = Scratch::new(dir)?;
        let direct = scratch.open(IoMode::FlushedWrites)?;
        let mut buffer = vec![0; 2 * ALIGN_BYTES];
        let start = buffer.as_ptr().align_offset(ALIGN_BYTES);
        let block = &mut buffer[start..start + ALIGN_BYTES];
        let mut position = 0;
        let flushed = round_trips(seconds, |request| {
            block[..request.len()].copy_from_slice(request);
            position = (position + ALIGN_BYTES as u64) % FILE_BYTES;
            direct.write_all_at(block, position)
        })?;
        let mut buffered = File::create(scratch.directory.join("appended"))?;
        let appended = round_trips(seconds, |request| buffered.write_all(request))?;
        Ok(vec![Self::new(true, &flushed), Self::new(false, &appended)])
    }

    fn new(flushes: bool, times_ns: &Histogram<u64>) -> Self {
        let [p50_us, p99_us, p99_9_us] =
            [0.5, 0.99, 0.999].map(|it| times_ns.value_at_quantile(it) as f64 / 1e3);
        Self {
            flushes,
            p50_us,
            p99_us,
            p99_9_us,
        }
    }
}

impl fmt::Display for BareServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let work = if self.flushes {
            "writes 4 KiB directly and flushes"
        } else {
            "appends to the page cache"
        };
        write!(
            f,
            "a bare server that {work}: p50 {:.0} us, p99 {:.0} us, p99.9 {:.0} us",
            self.p50_us, self.p99_us, self.p99_9_us
        )
    }
}

/// Times at least one request to a server that calls `store` before each response.
fn round_trips(
    seconds: f64,
    mut store: impl FnMut(&[u8]) -> io::Result<()> + Send,
) -> io::Result<Histogram<u64>> {
    let (mut client, mut server) = pair()?;
    let serve = move || -> io::Result<()> {
        let mut request = [0; REQUEST_BYTES];
        while server.read_exact(&mut request).is_ok() {
            store(&request)?;
            server.write_all(&[0; RESPONSE_BYTES])?;
        }
        Ok(())
    };
    let mut drive = move || {
        let (begun, mut times_ns) = (Instant::now(), histogram());
        while times_ns.is_empty() || begun.elapsed().as_secs_f64() < seconds {
            let sent = Instant::now();
            client.write_all(&[0x5a; REQUEST_BYTES])?;
            client.read_exact(&mut [0; RESPONSE_BYTES])?;
            times_ns.saturating_record(sent.elapsed().as_nanos() as u64);
        }
        Ok(times_ns)
    };
    thread::scope(|scope| {
        let serving = scope.spawn(serve);
        let times_ns = drive();
        // This closes the client's socket, which ends the server.
        drop(drive);
        serving
            .join()
            .map_err(|_| io::Error::other("a thread panicked"))??;
        times_ns
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_timed_request_was_stored() {
        let mut stored = Vec::new();

        let times = round_trips(0.01, |request| stored.write_all(request)).unwrap();

        assert_eq!(stored.len(), times.len() as usize * REQUEST_BYTES);
    }

    #[test]
    fn a_failed_write_ends_the_measurement_with_its_error() {
        let failed = round_trips(0.0, |_| Err(io::ErrorKind::StorageFull.into()));

        assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::StorageFull);
    }
}
