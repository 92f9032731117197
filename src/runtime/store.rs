//! Requests to an object store, such as S3. The state machine retries those that fail.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;

use thalweg_base::Span;

/// The time after which a request fails. It may still take effect later.
pub const STORE_TIMEOUT: Span = Span::seconds(60);

/// An operation on an object store. Keys are relative to the configured URL, with `/` between their
/// parts.
#[derive(Debug)]
#[non_exhaustive]
pub enum StoreOp {
    /// Stores an object atomically and durably. The result is `StoreOutput::Done`.
    Put { key: String, body: ObjectBody },
    /// Reads a range of an object. The result is `StoreOutput::Bytes`, which is shorter if the
    /// object is.
    Get { key: String, range: Range<u64> },
    /// Lists up to `count_max` of the objects whose keys begin with `prefix` and a slash, in any
    /// order. The result is `StoreOutput::Listing`.
    List { prefix: String, count_max: usize },
    /// Deletes an object, if it exists. The result is `StoreOutput::Done`.
    Delete { key: String },
}

/// The content of an object. It is completed on the store's thread, which has time for checksums.
pub struct ObjectBody(Box<dyn FnOnce() -> Vec<Bytes> + Send>);

/// The result of a successful operation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreOutput {
    Done,
    Bytes(Bytes),
    /// The key and the size of each object.
    Listing(Vec<(String, u64)>),
}

/// The reason why an operation has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreError {
    /// The store has answered that the object to read does not exist.
    NotFound,
    /// Any other failure, with a message for the operator that contains no credentials. A write may
    /// have taken effect, or may do so later.
    Failed(String),
}

pub type StoreResult = Result<StoreOutput, StoreError>;

/// An operation, and the function that turns its result into a message to the requesting shard.
/// That function runs on the store's thread, and must not panic.
#[non_exhaustive]
pub struct StoreRequest<M> {
    pub op: StoreOp,
    pub on_result: Box<dyn FnOnce(StoreResult) -> M + Send>,
}

/// The client of an object store, which the real driver passes `Actions::store` to.
pub trait ObjectStore: Send + Sync {
    /// Starts a request without blocking. `on_result` is called exactly once, on another thread.
    fn submit(&self, request: StoreRequest<()>);
}

impl ObjectBody {
    /// Creates a body whose pieces are those that `complete` returns.
    pub fn new(complete: impl FnOnce() -> Vec<Bytes> + Send + 'static) -> Self {
        Self(Box::new(complete))
    }

    pub fn into_pieces(self) -> Vec<Bytes> {
        self.0()
    }
}

impl StoreError {
    /// Returns the error of a process that has no object store.
    pub fn not_configured() -> Self {
        Self::Failed("this node has no remote.log.storage.url".to_owned())
    }
}

impl<M: 'static> StoreRequest<M> {
    pub fn new(op: StoreOp, on_result: impl FnOnce(StoreResult) -> M + Send + 'static) -> Self {
        let on_result = Box::new(on_result);
        Self { op, on_result }
    }

    /// Returns the request with `then` applied to its message.
    pub fn map<N: 'static>(self, then: impl FnOnce(M) -> N + Send + 'static) -> StoreRequest<N> {
        let on_result = self.on_result;
        StoreRequest::new(self.op, move |result| then(on_result(result)))
    }
}

impl fmt::Debug for ObjectBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ObjectBody")
    }
}

impl<M> fmt::Debug for StoreRequest<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.op.fmt(f)
    }
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotFound => f.write_str("the object does not exist"),
            Self::Failed(message) => f.write_str(message),
        }
    }
}

impl std::error::Error for StoreError {}
