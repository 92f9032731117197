//! The threads that run a bucket's operations.

use std::io;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};

use crate::bucket::Bucket;
use crate::causes::TIMEOUT;
use thalweg_runtime::lower_priority;
use thalweg_runtime::store::{ObjectStore, StoreError, StoreOp, StoreRequest, StoreResult};

const CORES_PER_THREAD: usize = 4;
/// The further threads that look up host names and access a directory. They exit when idle.
const BLOCKING_THREADS_MAX: usize = 4;

/// A running client. Dropping it abandons the requests in flight.
#[derive(Debug)]
pub struct Store {
    bucket: Arc<Bucket>,
    handle: Handle,
    /// It is `None` only during `drop`.
    runtime: Option<Runtime>,
}

impl Store {
    /// Starts one thread of low priority for every four `cores`. The caller must not be pinned,
    /// since they inherit its affinity.
    ///
    /// # Errors
    /// The threads cannot be started.
    pub fn start(bucket: Bucket, cores: usize) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(cores.div_ceil(CORES_PER_THREAD).max(1))
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("store")
            .on_thread_start(lower_priority)
            .enable_all()
            .build()?;
        Ok(Self {
            bucket: Arc::new(bucket),
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }

    /// Performs an operation, and blocks until it ends or `timeout` has passed.
    ///
    /// # Errors
    /// See `StoreError`.
    pub fn call(&self, op: StoreOp, timeout: Duration) -> StoreResult {
        let bucket = self.bucket.clone();
        self.wait(async move { bucket.perform(op).await }, timeout)
    }

    /// Like `call`, and returns the names between `prefix`, which may be empty, and the next slash.
    ///
    /// # Errors
    /// See `StoreError`.
    pub fn folders(&self, prefix: &str, timeout: Duration) -> Result<Vec<String>, StoreError> {
        let (bucket, prefix) = (self.bucket.clone(), prefix.to_owned());
        self.wait(async move { bucket.folders(&prefix).await }, timeout)
    }

    /// Like `call`, and returns whether a listing of `prefix`, which must have two objects,
    /// continues after its first page.
    ///
    /// # Errors
    /// See `StoreError`.
    pub fn continues_listings(&self, prefix: &str, timeout: Duration) -> Result<bool, StoreError> {
        let (bucket, prefix) = (self.bucket.clone(), prefix.to_owned());
        self.wait(
            async move { bucket.continues_listings(&prefix).await },
            timeout,
        )
    }

    fn wait<T: Send + 'static>(
        &self,
        request: impl Future<Output = Result<T, StoreError>> + Send + 'static,
        timeout: Duration,
    ) -> Result<T, StoreError> {
        let (sender, receiver) = mpsc::channel();
        self.spawn(request, move |result| drop(sender.send(result)));
        let timed_out = |_| Err(StoreError::Failed(TIMEOUT.to_owned()));
        receiver.recv_timeout(timeout).unwrap_or_else(timed_out)
    }

    fn spawn<T: Send + 'static>(
        &self,
        request: impl Future<Output = Result<T, StoreError>> + Send + 'static,
        on_result: impl FnOnce(Result<T, StoreError>) + Send + 'static,
    ) {
        self.handle.spawn(async move {
            // The library panics on some invalid credentials. The request must get a result anyway.
            let message = "the store's client has failed: check its options and credentials";
            let has_panicked = |_| Err(StoreError::Failed(message.to_owned()));
            on_result(tokio::spawn(request).await.unwrap_or_else(has_panicked));
        });
    }
}

impl ObjectStore for Store {
    fn submit(&self, request: StoreRequest<()>) {
        let (bucket, op) = (self.bucket.clone(), request.op);
        self.spawn(async move { bucket.perform(op).await }, request.on_result);
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        // The default would wait for a hung file system or name server.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
