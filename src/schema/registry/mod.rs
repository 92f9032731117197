//! The client of a Confluent-compatible schema registry, with its cache.

mod cache;
mod lookup;
mod window;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::error::DecodeError;
use crate::frame::{Frame, Part};
use crate::limits::{Budget, RecordLimits};
use crate::schema::{Decoded, Schema};
use cache::Cache;
use lookup::{Key, Lookup};

pub use lookup::{Response, Transport};

/// The lookups of one request of the console, and the time after which it begins no further one.
const REQUEST_LOOKUPS_MAX: usize = 16;
const REQUEST_LOOKUP_TIME: Duration = Duration::from_secs(2);
/// The time for a schema and all its references.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a schema that only a warning needs. Records wait for it.
const WARNING_TIMEOUT: Duration = Duration::from_secs(2);
/// How many integers of keys, and of values, may name ids that the registry does not have.
const INTEGER_MISSES_MAX: usize = 8;

/// A registry and the schemas that it has returned. Threads share it.
pub struct Registry {
    transport: Box<dyn Transport>,
    /// It is not locked during a lookup, so a slow registry does not delay known schemas.
    cache: Mutex<Cache>,
}

/// Decodes the records of one topic, for one request or command.
pub struct Decoder {
    registry: Arc<Registry>,
    /// The topic's subjects, indexed by `Part`.
    subjects: [Arc<str>; 2],
    integer_misses: [usize; 2],
    /// Whether a key has named a schema that the registry has, other than by chance.
    has_framed_key: bool,
    limits: RecordLimits,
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
    /// Creates a decoder that looks up any number of schemas, and has the limits of a command.
    pub fn unlimited(registry: Arc<Registry>, topic: &str) -> Self {
        Self {
            registry,
            subjects: [Part::Key, Part::Value].map(|it| format!("{topic}-{}", it.name()).into()),
            integer_misses: [0; 2],
            has_framed_key: false,
            limits: RecordLimits::COMMAND,
            lookups_left: usize::MAX,
            time_left: Duration::MAX,
        }
    }

    /// Creates a decoder that looks up at most 16 schemas that are not in the cache.
    pub fn for_request(registry: Arc<Registry>, topic: &str) -> Self {
        Self {
            lookups_left: REQUEST_LOOKUPS_MAX,
            time_left: REQUEST_LOOKUP_TIME,
            limits: RecordLimits::default(),
            ..Self::unlimited(registry, topic)
        }
    }

    /// Decodes a key or value with the writer's schema. A lookup blocks for up to 5 seconds.
    pub fn decode(&mut self, frame: Frame<'_>) -> Result<Decoded, DecodeError> {
        let (id, part) = (Some(frame.id), frame.part);
        let subject = self.subjects[part as usize].clone();
        let key = Key { id, subject };
        if !frame.may_be_integer() {
            let schema = self.schema(key, TIMEOUT)?;
            self.has_framed_key |= part == Part::Key;
            return self.apply(&schema, frame);
        }
        let schema = self.schema_of_integer(key, part)?;
        let mut decoded = self.apply(&schema, frame)?;
        self.check_not_integer(part, &mut decoded)?;
        self.has_framed_key |= part == Part::Key && !decoded.is_guess;
        Ok(decoded)
    }

    /// Like `decode`, in the context of a subject that the user has chosen.
    pub(crate) fn decode_in(
        &mut self,
        subject: Arc<str>,
        frame: Frame<'_>,
    ) -> Result<Decoded, DecodeError> {
        let id = Some(frame.id);
        let schema = self.schema(Key { id, subject }, TIMEOUT)?;
        self.apply(&schema, frame)
    }

    fn apply(&self, schema: &Schema, frame: Frame<'_>) -> Result<Decoded, DecodeError> {
        let decode = |data: &[u8]| schema.decode(frame.indexes, data, self.limits);
        let decoded = decode(frame.data).or_else(|error| match frame.part {
            Part::Key => window::decode(frame.data, decode).ok_or(error),
            Part::Value => Err(error),
        });
        decoded.map_err(|it| it.explain(format_args!("schema {}", frame.id), self.limits))
    }

    /// Returns whether the topic has a subject for keys, or another key had a schema. If not, a
    /// key with an unknown id is a hash or an integer that happens to begin with a zero.
    pub fn keys_have_schemas(&mut self) -> Result<bool, DecodeError> {
        if self.has_framed_key {
            return Ok(true);
        }
        let subject = self.subjects[Part::Key as usize].clone();
        match self.latest(&subject) {
            Ok(_) => Ok(true),
            Err(DecodeError::Invalid(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns what a producer of plain text should know, if the topic has a schema for `part` or
    /// the registry does not say.
    pub fn warning_about_text(&mut self, part: Part) -> Option<String> {
        let (subject, part) = (self.subjects[part as usize].clone(), part.name());
        match self.schema(
            Key {
                id: None,
                subject: subject.clone(),
            },
            WARNING_TIMEOUT,
        ) {
            Ok(_) => Some(format!(
                "the topic has a schema in the subject {subject}, so its consumers will fail on a \
                 {part} of plain text"
            )),
            Err(DecodeError::Invalid(_)) => None,
            Err(why) => Some(format!("the topic may have a schema: {why}")),
        }
    }

    pub(crate) fn latest(&mut self, subject: &str) -> Result<Arc<Schema>, DecodeError> {
        let subject = subject.into();
        self.schema(Key { id: None, subject }, TIMEOUT)
    }

    /// Looks up the id in bytes that may be an integer. Integers can name any number of ids, so
    /// they leave half of a request's lookups to other data, and get no more after a few misses.
    fn schema_of_integer(&mut self, key: Key, part: Part) -> Result<Arc<Schema>, DecodeError> {
        let reserved = match self.integer_misses[part as usize] {
            INTEGER_MISSES_MAX.. => self.lookups_left,
            _ => self.lookups_left.min(REQUEST_LOOKUPS_MAX / 2),
        };
        self.lookups_left -= reserved;
        let before = self.lookups_left;
        let found = self.schema(key, TIMEOUT);
        self.integer_misses[part as usize] +=
            usize::from(found.is_err() && self.lookups_left < before);
        self.lookups_left += reserved;
        found
    }

    /// Refuses an integer that merely fits a schema. A type without a name can be registered only
    /// under the topic's subject. If the topic has none, any other type remains a guess.
    fn check_not_integer(&mut self, part: Part, decoded: &mut Decoded) -> Result<(), DecodeError> {
        let subject = self.subjects[part as usize].clone();
        match self.latest(&subject) {
            Ok(_) => {}
            Err(absent @ DecodeError::Invalid(_)) if decoded.type_name.is_none() => {
                return Err(absent);
            }
            Err(_) => decoded.is_guess = true,
        }
        Ok(())
    }

    fn schema(&mut self, key: Key, timeout: Duration) -> Result<Arc<Schema>, DecodeError> {
        let start = Instant::now();
        if let Some(cached) = self.registry.cache().get(&key, start) {
            return cached;
        }
        if self.lookups_left == 0 || self.time_left.is_zero() {
            return Err(DecodeError::Deferred);
        }
        let mut budget = Budget::default();
        let found = Lookup::run(&*self.registry.transport, &key, timeout, &mut budget);
        self.lookups_left -= 1;
        self.time_left = self.time_left.saturating_sub(start.elapsed());
        let mut cache = self.registry.cache();
        cache.insert(key, found.map(Arc::new), budget.spent_bytes, Instant::now())
    }
}
