//! Finds the topics in a bucket, and resolves the listings of their partitions.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use crate::Failure;
use thalweg_client::{Retry, explain_wait, shown};
use thalweg_log::{Offset, TierId};
use thalweg_runtime::store::{StoreError, StoreOp, StoreOutput};
use thalweg_store::{Bucket, Store};
use thalweg_tier::{
    FOOTER_GUESS_BYTES, Footer, FooterError, Object, RemoteIndex, Span, partition_prefix,
};

/// How long a failed request is repeated at once. A wrong bucket or password must fail soon.
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);
/// The limit for a whole listing. The client limits each of its pages, and any other request.
const CALL_TIMEOUT: Duration = Duration::from_secs(1_800);
/// The most objects of one partition. They would hold 64 TiB.
const OBJECTS_MAX: usize = 1 << 22;
/// More than an object has that holds the largest batch.
pub(super) const OBJECT_BYTES_MAX: u32 = 128 << 20;
/// The most objects that are read to find the name of a topic.
const NAME_ATTEMPTS_MAX: usize = 8;
/// A count for `Store::start` that yields two threads.
const CORES: usize = 8;

/// A bucket that is open for reading.
pub(super) struct Catalog {
    store: Store,
    pub url: String,
    generation_max: u32,
}

/// The objects under one tier id.
pub(super) struct StoredTopic {
    pub id: TierId,
    /// The name in its objects, unless they cannot be read.
    pub name: Option<String>,
    /// The partitions that have objects, in order.
    pub partitions: Vec<StoredPartition>,
}

/// The resolved listing of one partition.
pub(super) struct StoredPartition {
    pub index: u32,
    pub prefix: String,
    /// The log start offset.
    pub start: i64,
    /// The offsets that each object decides, in order.
    pub spans: Vec<Span>,
    /// The generations of all objects, also of those that `--generation` excludes.
    pub generations: BTreeSet<u32>,
}

impl Catalog {
    pub fn new(bucket: Bucket, url: &str, generation: Option<u32>) -> Result<Self, Failure> {
        if let Some(why) = bucket.missing_credentials() {
            return Err(Failure::config(format!("{url}: {why}")));
        }
        let store = Store::start(bucket, CORES)
            .map_err(|error| Failure::unavailable(format!("cannot start a thread: {error}")))?;
        Ok(Self {
            store,
            url: url.to_owned(),
            generation_max: generation.unwrap_or(u32::MAX),
        })
    }

    pub fn ids(&self) -> Result<Vec<TierId>, Failure> {
        let names = self.folders("")?;
        Ok(Vec::from_iter(
            names.iter().filter_map(|it| TierId::parse(it)),
        ))
    }

    /// Returns the only topic that has this name or tier id. Of several, that which `copy` returns
    /// does not count.
    pub fn find(
        &self,
        wanted: &str,
        copy: impl FnOnce() -> Result<Option<TierId>, Failure>,
    ) -> Result<StoredTopic, Failure> {
        let mut ids = self.ids()?;
        match TierId::parse(wanted).filter(|id| ids.contains(id)) {
            Some(id) => ids = vec![id],
            None => {
                for id in std::mem::take(&mut ids) {
                    ids.extend((self.name(id)?.as_deref() == Some(wanted)).then_some(id));
                }
            }
        }
        if ids.len() > 1 {
            let copy = copy()?;
            ids.retain(|id| Some(*id) != copy);
        }
        let (url, wanted) = (&self.url, shown(wanted));
        match ids[..] {
            [id] => self.topic(id),
            [] => Err(Failure::failed(format!(
                "{url} has no objects of {wanted}; 'thalweg tier list' shows its topics"
            ))),
            _ => Err(Failure::failed(format!(
                "{url} has several topics named {wanted}; give one of their ids: {}",
                Vec::from_iter(ids.iter().map(TierId::to_string)).join(", ")
            ))),
        }
    }

    pub fn topic(&self, id: TierId) -> Result<StoredTopic, Failure> {
        let mut partitions = Vec::new();
        for index in self.partition_indexes(id)? {
            let prefix = partition_prefix(id, index);
            let mut objects = self.objects(&prefix)?;
            let generations = BTreeSet::from_iter(objects.iter().map(|it| it.rank().generation));
            objects.retain(|it| it.rank().generation <= self.generation_max);
            let resolved = RemoteIndex::resolve(objects, Offset(i64::MAX));
            partitions.push(StoredPartition {
                index,
                prefix,
                start: resolved.start().0,
                spans: resolved.spans_from(Offset(0)).copied().collect(),
                generations,
            });
        }
        partitions.retain(|it| !it.generations.is_empty());
        Ok(StoredTopic {
            id,
            name: self.name(id)?,
            partitions,
        })
    }

    /// Reads a range of an object. Returns `None` if the object no longer exists.
    pub fn get(&self, key: &str, range: Range<u64>) -> Result<Option<Bytes>, Failure> {
        let get = || {
            let (key, range) = (key.to_owned(), range.clone());
            match self.store.call(StoreOp::Get { key, range }, CALL_TIMEOUT) {
                Ok(StoreOutput::Bytes(bytes)) => Ok(Some(bytes)),
                Ok(_) | Err(StoreError::NotFound) => Ok(None),
                Err(error) => Err(error),
            }
        };
        self.retry(&format!("read {key} in"), get)
    }

    /// Returns the topic's name in the first readable footer.
    fn name(&self, id: TierId) -> Result<Option<String>, Failure> {
        for (object, bytes, prefix) in self.some_objects(id)? {
            let (key, mut length) = (object.key(&prefix), FOOTER_GUESS_BYTES);
            for _ in 0..2 {
                let tail = self.get(&key, bytes.saturating_sub(length.into())..bytes)?;
                match Footer::parse(&tail.unwrap_or_default(), &key, bytes) {
                    Ok(footer) => return Ok(Some(footer.topic)),
                    Err(FooterError::Longer(needed)) => length = needed.min(OBJECT_BYTES_MAX),
                    Err(_) => break,
                }
            }
        }
        Ok(None)
    }

    /// Returns a few objects of a topic, with their sizes and the prefixes of their partitions.
    fn some_objects(&self, id: TierId) -> Result<Vec<(Object, u64, String)>, Failure> {
        let listed = self.list(&id.to_string(), NAME_ATTEMPTS_MAX)?.into_iter();
        Ok(Vec::from_iter(listed.filter_map(|(key, bytes)| {
            let (_, index, object) = Object::parse(&key, bytes)?;
            Some((object, bytes, partition_prefix(id, index)))
        })))
    }

    fn partition_indexes(&self, id: TierId) -> Result<BTreeSet<u32>, Failure> {
        let names = self.folders(&id.to_string())?;
        Ok(names.iter().filter_map(|it| it.parse().ok()).collect())
    }

    /// Lists a partition's objects. A key that no broker writes is reported.
    fn objects(&self, prefix: &str) -> Result<Vec<Object>, Failure> {
        let listed = self.list(prefix, OBJECTS_MAX)?;
        if listed.len() == OBJECTS_MAX {
            return Err(Failure::failed(format!("{prefix} has too many objects")));
        }
        Ok(Vec::from_iter(listed.into_iter().filter_map(
            |(key, bytes)| {
                let parsed = Object::parse(&key, bytes);
                if parsed.is_none() {
                    eprintln!("ignored {key:?}, which is not the key of an object of Thalweg");
                }
                Some(parsed?.2)
            },
        )))
    }

    fn list(&self, prefix: &str, count_max: usize) -> Result<Vec<(String, u64)>, Failure> {
        let list = || {
            let prefix = prefix.to_owned();
            match self
                .store
                .call(StoreOp::List { prefix, count_max }, CALL_TIMEOUT)?
            {
                StoreOutput::Listing(listed) => Ok(listed),
                other => Err(StoreError::Failed(format!("the result is {other:?}"))),
            }
        };
        self.retry("list", list)
    }

    fn folders(&self, prefix: &str) -> Result<Vec<String>, Failure> {
        self.retry("list", || self.store.folders(prefix, CALL_TIMEOUT))
    }

    fn retry<T>(
        &self,
        action: &str,
        mut attempt: impl FnMut() -> Result<T, StoreError>,
    ) -> Result<T, Failure> {
        let attempt = || {
            explain_wait(&format!(
                "no response to a request to {action} {}",
                self.url
            ));
            attempt()
        };
        let result = Retry::within(RETRY_TIMEOUT).on_error(attempt, |_| true);
        result.map_err(|error| Failure::try_again(format!("cannot {action} {}: {error}", self.url)))
    }
}

impl StoredTopic {
    /// Returns the number of partitions, up to the last one that has objects.
    pub fn partition_count(&self) -> u32 {
        (self.partitions.last()).map_or(0, |it| it.index.saturating_add(1))
    }
}

impl StoredPartition {
    /// Returns the offset after the last one in the bucket.
    pub fn end(&self) -> i64 {
        self.spans.last().map_or(self.start, |span| span.end.0)
    }

    /// Returns the size of the objects that decide an offset.
    pub fn bytes(&self) -> u64 {
        let objects = BTreeSet::from_iter(self.spans.iter().map(|span| span.object));
        objects.iter().map(|it| u64::from(it.bytes)).sum()
    }

    /// Returns the ranges between the start and the end that no object covers.
    pub fn uncovered(&self) -> impl Iterator<Item = Range<i64>> {
        let starts = [self.start].into_iter();
        let starts = starts.chain(self.spans.iter().map(|span| span.end.0));
        let ranges = starts.zip(&self.spans).map(|(start, it)| start..it.first.0);
        ranges.filter(|range| !range.is_empty())
    }
}

/// Formats a range that is not empty by its first and last offset.
pub(super) fn offsets(range: &Range<i64>) -> String {
    format!("{}-{}", range.start, range.end - 1)
}
