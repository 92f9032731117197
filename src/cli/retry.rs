//! Retries for transient failures of client commands.

use std::time::{Duration, Instant};

use super::Failure;
use super::console::caller;

/// Default retry timeout. Covers a failover (Kafka's broker.session.timeout.ms is 9 s) and,
/// usually, log recovery after a restart.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// The console's workers are few, and its pages repeat a request by themselves.
const CONSOLE_RETRY_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_BACKOFF: Duration = Duration::from_millis(250);

/// A fixed backoff with a timeout that runs from the first consecutive failure.
#[derive(Debug)]
pub struct RetryPolicy {
    limit: Duration,
    since: Option<Instant>,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self::new(caller::current().map_or(RETRY_TIMEOUT, |_| CONSOLE_RETRY_TIMEOUT))
    }
}

impl RetryPolicy {
    pub fn new(limit: Duration) -> Self {
        Self { limit, since: None }
    }

    /// Sleeps before the next attempt, or returns `failure` if the timeout has expired.
    pub fn wait(&mut self, failure: Failure) -> Result<(), Failure> {
        let since = *self.since.get_or_insert_with(Instant::now);
        if since.elapsed() >= self.limit {
            return Err(failure);
        }
        std::thread::sleep(RETRY_BACKOFF);
        Ok(())
    }

    /// Returns true if an attempt has failed since the last `reset`.
    pub fn is_retrying(&self) -> bool {
        self.since.is_some()
    }

    /// Resets the timeout after a success.
    pub fn reset(&mut self) {
        self.since = None;
    }
}

/// Calls `attempt` until it succeeds, fails with a non-retriable error, or `RETRY_TIMEOUT` expires.
pub fn with_retries<T>(mut attempt: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    let mut retry = RetryPolicy::default();
    loop {
        match attempt() {
            Err(failure) if failure.is_retriable() => retry.wait(failure)?,
            done => return done,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_stop_at_the_timeout_and_a_success_resets_it() {
        let failure = || Failure::try_again("trouble");
        let mut retry = RetryPolicy::new(RETRY_BACKOFF);

        assert_eq!(retry.wait(failure()), Ok(()));
        assert_eq!(retry.wait(failure()), Err(failure()));
        retry.reset();
        assert_eq!(retry.wait(failure()), Ok(()));
    }

    #[test]
    fn only_retriable_failures_are_retried() {
        let tried = |fail: fn(&'static str) -> Failure| {
            let mut tries = 0;
            let ended = with_retries(|| {
                tries += 1;
                match tries {
                    1 => Err(fail("trouble")),
                    _ => Ok(()),
                }
            });
            (tries, ended)
        };

        assert_eq!(tried(Failure::try_again), (2, Ok(())));
        let failure = Failure::failed("trouble");
        assert_eq!(tried(Failure::failed), (1, Err(failure)));
    }
}
