//! Runs blocking work on threads. Each kind of work has its own limit, so none starves another.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::api::ApiError;

/// How long a request waits for a worker. The number of connections bounds the queue.
pub(super) const QUEUE_TIMEOUT: Duration = Duration::from_secs(15);

/// The workers for one kind of work. Their threads exist only while they are in use.
pub(super) struct Workers(Arc<Semaphore>);

/// The right to use one worker.
pub(super) struct Worker(OwnedSemaphorePermit);

impl Workers {
    pub fn new(count: usize) -> Self {
        Self(Arc::new(Semaphore::new(count)))
    }

    /// Waits for a free worker.
    pub async fn acquire(&self) -> Result<Worker, ApiError> {
        match tokio::time::timeout(QUEUE_TIMEOUT, self.0.clone().acquire_owned()).await {
            Ok(Ok(permit)) => Ok(Worker(permit)),
            _ => Err(busy()),
        }
    }
}

impl Worker {
    /// Runs `work`. The worker stays taken until that ends, even if the client has gone.
    pub async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let task = tokio::task::spawn_blocking(move || {
            let _permit = self.0;
            work()
        });
        let panicked = "the request failed; the broker's log has the cause";
        (task.await).unwrap_or_else(|_| Err(ApiError::new(500, "internal", panicked)))
    }
}

pub(super) fn busy() -> ApiError {
    ApiError::new(503, "busy", "the console has too many requests; try again")
}
