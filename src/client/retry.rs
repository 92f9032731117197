//! Retries with a fixed backoff.

use std::thread;
use std::time::{Duration, Instant};

/// The pause between attempts, and the time from the first attempt after which none is repeated.
#[derive(Clone, Copy, Debug)]
pub struct Retry {
    pub backoff: Duration,
    pub timeout: Duration,
}

impl Retry {
    /// For finding a new leader while the failover is being measured. The backoff is short because
    /// it adds to the measured gap; the timeout is far longer than a failover takes.
    pub const FAILOVER: Self = Self {
        backoff: Duration::from_millis(5),
        timeout: Duration::from_secs(30),
    };

    /// Repeats `attempt` while its outcome `is_retriable`, until the timeout. Returns the last one.
    pub fn run<T>(self, mut attempt: impl FnMut() -> T, is_retriable: impl Fn(&T) -> bool) -> T {
        let started = Instant::now();
        loop {
            let outcome = attempt();
            if !is_retriable(&outcome) || started.elapsed() >= self.timeout {
                return outcome;
            }
            thread::sleep(self.backoff);
        }
    }

    /// Repeats `attempt` while it fails with an error that `is_retriable`, until the timeout.
    pub fn on_error<T, E>(
        self,
        attempt: impl FnMut() -> Result<T, E>,
        is_retriable: fn(&E) -> bool,
    ) -> Result<T, E> {
        self.run(attempt, |result| result.as_ref().is_err_and(is_retriable))
    }
}
