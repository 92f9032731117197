//! The client of a Confluent-compatible schema registry, with its cache.

mod cache;
mod lookup;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::error::DecodeError;
use crate::frame::{Frame, SchemaId};
use crate::limits::Budget;
use crate::schema::{Decoded, Schema};
use cache::Cache;
use lookup::Lookup;

pub use lookup::{Response, Transport};

/// The lookups of one request of the console, and the time after which it begins no further one.
const REQUEST_LOOKUPS_MAX: usize = 16;
const REQUEST_LOOKUP_TIME: Duration = Duration::from_secs(2);

/// A registry and the schemas that it has returned. Threads share it.
pub struct Registry {
    transport: Box<dyn Transport>,
    /// It is not locked during a lookup, so a slow registry does not delay known schemas.
    cache: Mutex<Cache>,
}

/// Decodes the records of one request or command.
pub struct Decoder {
    registry: Arc<Registry>,
    lookups_left: usize,
    time_left: Duration,
}

impl Registry {
    /// Creates the client. It sends nothing until a record names a schema.
    pub fn new(transport: Box<dyn Transport>) -> Arc<Self> {
        let cache = Mutex::default();
        Arc::new(Self { transport, cache })
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Decoder {
    /// Creates a decoder that looks up any number of schemas.
    pub fn unlimited(registry: Arc<Registry>) -> Self {
        Self {
            registry,
            lookups_left: usize::MAX,
            time_left: Duration::MAX,
        }
    }

    /// Creates a decoder that looks up at most 16 schemas that are not in the cache.
    pub fn for_request(registry: Arc<Registry>) -> Self {
        Self {
            registry,
            lookups_left: REQUEST_LOOKUPS_MAX,
            time_left: REQUEST_LOOKUP_TIME,
        }
    }

    /// Decodes a key or value with the writer's schema. A lookup blocks for up to 5 seconds.
    pub fn decode(&mut self, frame: Frame<'_>) -> Result<Decoded, DecodeError> {
        let Frame { id, indexes, data } = frame;
        let decoded = self.schema(id)?.decode(indexes, data);
        decoded.map_err(|why| {
            DecodeError::Invalid(format!("the data does not match schema {id}: {why}"))
        })
    }

    /// Like `decode`, for bytes that may as well be an integer. Integers can name any number of
    /// ids, so they leave half of a request's lookups to other data.
    pub fn decode_ambiguous(&mut self, frame: Frame<'_>) -> Result<Decoded, DecodeError> {
        let reserved = self.lookups_left.min(REQUEST_LOOKUPS_MAX / 2);
        self.lookups_left -= reserved;
        let decoded = self.decode(frame);
        self.lookups_left += reserved;
        decoded
    }

    fn schema(&mut self, id: SchemaId) -> Result<Arc<Schema>, DecodeError> {
        let start = Instant::now();
        if let Some(cached) = self.registry.cache().get(id, start) {
            return cached;
        }
        if self.lookups_left == 0 || self.time_left.is_zero() {
            return Err(DecodeError::Deferred);
        }
        let mut budget = Budget::default();
        let found = Lookup::run(&*self.registry.transport, id, &mut budget).map(Arc::new);
        self.lookups_left -= 1;
        self.time_left = self.time_left.saturating_sub(start.elapsed());
        let mut cache = self.registry.cache();
        cache.insert(id, found, budget.spent_bytes, Instant::now())
    }
}
