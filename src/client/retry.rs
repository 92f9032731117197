//! Retries with a fixed backoff.

use std::thread;
use std::time::{Duration, Instant};

use crate::{Connector, Failure, Waiting, explain_wait};

/// Default retry timeout. Covers a failover (Kafka's broker.session.timeout.ms is 9 s) and,
/// usually, log recovery after a restart.
pub(crate) const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_BACKOFF: Duration = Duration::from_millis(250);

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

    /// Returns the retries of a command that waits for this long.
    pub fn within(timeout: Duration) -> Self {
        let backoff = RETRY_BACKOFF;
        Self { backoff, timeout }
    }

    /// Repeats `attempt` while its outcome `is_retriable`, until the timeout. Returns the last one.
    /// `is_retriable` should say why with `explain_wait`.
    pub fn run<T>(self, attempt: impl FnMut() -> T, is_retriable: impl Fn(&T) -> bool) -> T {
        let mut policy = RetryPolicy::with(self);
        policy.since = Some(Instant::now());
        policy.repeat(attempt, is_retriable)
    }

    /// Repeats `attempt` while it fails with an error that `is_retriable`, until the timeout.
    pub fn on_error<T, E>(
        self,
        attempt: impl FnMut() -> Result<T, E>,
        is_retriable: fn(&E) -> bool,
    ) -> Result<T, E> {
        self.run(attempt, |result| result.as_ref().is_err_and(is_retriable))
    }

    /// Like `on_error`, but each attempt goes to the next of `servers`, from index `first` on,
    /// since the last one may be down or partitioned. `servers` must not be empty.
    pub fn on_any<S, T, E>(
        self,
        servers: &[S],
        first: usize,
        mut attempt: impl FnMut(&S) -> Result<T, E>,
        is_retriable: fn(&E) -> bool,
    ) -> Result<T, E> {
        let mut servers = servers.iter().cycle().skip(first);
        let on_next = || attempt(servers.next().expect("there is a server"));
        self.on_error(on_next, is_retriable)
    }

    /// Returns the pause before the next attempt, or `None` if the timeout has expired. The
    /// blocking and the nonblocking client differ only in how they wait for it.
    pub(crate) fn pause_after(self, elapsed: Duration) -> Option<Duration> {
        (elapsed < self.timeout).then_some(self.backoff)
    }
}

/// A fixed backoff with a timeout that runs from the first consecutive failure.
#[derive(Debug)]
pub struct RetryPolicy {
    retry: Retry,
    since: Option<Instant>,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self::new(RETRY_TIMEOUT)
    }
}

impl RetryPolicy {
    pub fn new(limit: Duration) -> Self {
        Self::with(Retry::within(limit))
    }

    pub(crate) fn with(retry: Retry) -> Self {
        Self { retry, since: None }
    }

    /// Calls `attempt` until it succeeds, fails with a non-retriable error, or the timeout expires.
    pub fn run<T>(self, attempt: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
        self.repeat(attempt, |it| it.as_ref().is_err_and(is_worth_waiting))
    }

    /// Repeats `attempt` while its outcome `is_retriable`, until the timeout. Returns the last one.
    pub(crate) fn repeat<T>(
        mut self,
        mut attempt: impl FnMut() -> T,
        is_retriable: impl Fn(&T) -> bool,
    ) -> T {
        let _waiting = Waiting::begin(|| "a request fails, and is retried".to_owned());
        loop {
            let outcome = attempt();
            if !is_retriable(&outcome) || !self.back_off() {
                return outcome;
            }
        }
    }

    /// Sleeps before the next attempt, or returns `failure` if the timeout has expired.
    pub fn wait(&mut self, failure: Failure) -> Result<(), Failure> {
        let start = self.since.unwrap_or_else(Instant::now);
        let _waiting = Waiting::since(start, || failure.message.clone());
        self.back_off().then_some(()).ok_or(failure)
    }

    /// Sleeps before the next attempt. Returns false at once if the timeout has expired.
    fn back_off(&mut self) -> bool {
        let since = self.since.get_or_insert_with(Instant::now);
        let pause = self.retry.pause_after(since.elapsed());
        pause.map(thread::sleep).is_some()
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

/// Returns whether a failure is retriable, and gives it as the reason of the current wait.
pub fn is_worth_waiting(failure: &Failure) -> bool {
    explain_wait(&failure.message);
    failure.is_retriable()
}

impl Connector {
    /// Calls `attempt` until it succeeds, fails for good, or `retry_timeout` expires.
    pub fn with_retries<T>(
        &self,
        attempt: impl FnMut() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        RetryPolicy::new(self.retry_timeout).run(attempt)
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
    fn servers_are_tried_in_turn_until_an_error_is_not_retriable() {
        let mut tried = Vec::new();
        let attempt = |server: &char| {
            tried.push(*server);
            Err::<(), _>(*server)
        };

        let ended = Retry::FAILOVER.on_any(&['a', 'b', 'c'], 4, attempt, |it| *it != 'a');

        assert_eq!((ended, tried), (Err('a'), vec!['b', 'c', 'a']));
    }

    #[test]
    fn only_retriable_failures_are_retried() {
        let tried = |fail: fn(&'static str) -> Failure| {
            let mut tries = 0;
            let ended = RetryPolicy::default().run(|| {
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
