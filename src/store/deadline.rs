//! The time that a request may take. That of an upload grows with its size and with the slowness of
//! the link, because an upload that restarts at each deadline never ends.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use crate::causes::TIMEOUT;
use thalweg_runtime::store::{STORE_TIMEOUT, StoreError};

/// The speed that each upload is first expected to have: 64 s for an object of 16 MiB.
const UPLOAD_BYTES_PER_SECOND: f64 = 262_144.0;
/// That speed is halved at most this often.
const HALVINGS_MAX: u32 = 6;

#[derive(Debug)]
pub(crate) struct Deadlines {
    /// The limit for a small request. `None` if the option `timeout` limits all requests instead.
    base: Option<Duration>,
    halvings: AtomicU32,
    /// The requests that have ended in time.
    responses: AtomicU64,
}

impl Deadlines {
    pub fn new(has_timeout_option: bool) -> Self {
        Self::with_base((!has_timeout_option).then_some(Duration::from_nanos(STORE_TIMEOUT.0)))
    }

    fn with_base(base: Option<Duration>) -> Self {
        Self {
            base,
            halvings: AtomicU32::new(0),
            responses: AtomicU64::new(0),
        }
    }

    /// Awaits a small request, or the next piece of a response.
    pub async fn in_time<T>(&self, request: impl Future<Output = T>) -> Result<T, StoreError> {
        self.within(Duration::ZERO, request).await
    }

    /// Awaits the upload of `bytes`.
    pub async fn upload<T>(
        &self,
        bytes: usize,
        request: impl Future<Output = T>,
    ) -> Result<T, StoreError> {
        let (halvings, responses) = (self.halvings.load(Relaxed), self.responses.load(Relaxed));
        let expected = Duration::from_secs_f64(bytes as f64 / UPLOAD_BYTES_PER_SECOND);
        let (allowed, started) = (expected * (1 << halvings), tokio::time::Instant::now());
        let result = self.within(allowed, request).await;
        if result.is_ok() && started.elapsed() < allowed / 4 {
            self.halvings.fetch_min(halvings.saturating_sub(1), Relaxed);
        } else if result.is_err() && self.responses.load(Relaxed) > responses {
            // A store that responds to other requests does not hang, so the link is slow.
            (self.halvings).fetch_max((halvings + 1).min(HALVINGS_MAX), Relaxed);
        }
        result
    }

    async fn within<T>(
        &self,
        more: Duration,
        request: impl Future<Output = T>,
    ) -> Result<T, StoreError> {
        let Some(base) = self.base else {
            return Ok(request.await);
        };
        let result = tokio::time::timeout(base + more, request).await;
        self.responses.fetch_add(result.is_ok().into(), Relaxed);
        result.map_err(|_| StoreError::Failed(TIMEOUT.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};

    /// An upload of this size has 1 ms at first.
    const BYTES: usize = 262;

    fn run<T>(work: impl Future<Output = T>) -> T {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime
            .enable_time()
            .build()
            .expect("a runtime")
            .block_on(work)
    }

    #[test]
    fn uploads_get_more_time_only_while_the_store_responds_to_other_requests() {
        let deadlines = Deadlines::with_base(Some(Duration::ZERO));
        let beside_a_response = || async {
            deadlines.in_time(ready(())).await.expect("it is ready");
            pending::<()>().await;
        };

        assert!(run(deadlines.upload(BYTES, pending::<()>())).is_err());
        assert_eq!(deadlines.halvings.load(Relaxed), 0);
        for expected in 1..=HALVINGS_MAX + 1 {
            assert!(run(deadlines.upload(BYTES, beside_a_response())).is_err());
            assert_eq!(deadlines.halvings.load(Relaxed), expected.min(HALVINGS_MAX));
        }
        assert_eq!(run(deadlines.upload(16 << 20, ready(()))), Ok(()));
        assert_eq!(deadlines.halvings.load(Relaxed), HALVINGS_MAX - 1);
    }

    #[test]
    fn a_large_upload_and_any_request_under_the_timeout_option_outlast_the_base() {
        let slow = || async { tokio::time::sleep(Duration::from_millis(20)).await };
        let deadlines = Deadlines::with_base(Some(Duration::ZERO));

        assert!(run(deadlines.in_time(pending::<()>())).is_err());
        assert_eq!(run(deadlines.upload(16 << 20, slow())), Ok(()));
        assert_eq!(Deadlines::new(true).base, None);
    }
}
