//! A simulated object store: a bucket that several worlds share, and each world's way to it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;

use super::world::{Due, World};
use crate::machine::Machine;
use crate::store::{STORE_TIMEOUT, StoreError, StoreOp, StoreOutput, StoreRequest, StoreResult};
use thalweg_base::Span;
use thalweg_base::random::Random;

/// The objects of a bucket, by key. Clones refer to the same bucket.
#[derive(Clone, Debug, Default)]
pub struct Bucket(Arc<Mutex<BTreeMap<String, Bytes>>>);

/// The behaviour of a store. A rate of 100 means one in 100 requests; zero means never.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct StoreFaults {
    /// The shortest and the longest time of a request, and of each page of a listing.
    pub latency: (Span, Span),
    /// The number of objects in a page of a listing.
    pub page_objects: usize,
    /// Rate of requests that are refused at once, as in an outage or by throttling.
    pub refused: u64,
    /// Rate of requests that get no response, and have no effect.
    pub hung: u64,
    /// Rate of requests that take effect, and fail.
    pub response_lost: u64,
    /// Rate of requests that fail, and take effect up to `STORE_TIMEOUT` later.
    pub late: u64,
    /// Rate of reads that return a flipped bit. Each object has at most one such read.
    pub read_flip: u64,
    /// Rate of listings that succeed, but end early, lack objects, or are empty.
    pub short_listing: u64,
    pub refuses_deletes: bool,
}

/// A world's connection to a bucket.
#[derive(Debug)]
#[non_exhaustive]
pub struct SimStore {
    pub bucket: Bucket,
    pub faults: StoreFaults,
    /// Requests for the objects whose keys begin with one of these are refused.
    pub refused_keys: Vec<String>,
    /// The number of listings so far.
    pub listings: u64,
    random: Random,
    flipped: BTreeSet<String>,
}

/// A request that reaches the store, even if its process has exited.
#[derive(Debug)]
pub(super) struct StoreStep<M> {
    slot: usize,
    bucket: Bucket,
    request: StoreRequest<Option<M>>,
    /// The earlier pages of a listing.
    listed: Vec<(String, u64)>,
}

impl Bucket {
    pub fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        self.0.lock().expect("no holder panics")
    }

    /// Performs an operation at once, and without faults.
    pub fn perform(&self, op: StoreOp) -> StoreResult {
        match op {
            StoreOp::Put { key, body } => {
                (self.objects()).insert(key, body.into_pieces().concat().into());
                Ok(StoreOutput::Done)
            }
            StoreOp::Get { key, range } => {
                let object = self.objects().get(&key).cloned();
                let object = object.ok_or(StoreError::NotFound)?;
                let [start, end] = [range.start, range.end].map(|it| object.len().min(it as usize));
                Ok(StoreOutput::Bytes(object.slice(start..end)))
            }
            StoreOp::List { prefix, count_max } => {
                Ok(StoreOutput::Listing(self.page(&prefix, "", count_max)))
            }
            StoreOp::Delete { key } => {
                self.objects().remove(&key);
                Ok(StoreOutput::Done)
            }
        }
    }

    fn page(&self, prefix: &str, after: &str, count: usize) -> Vec<(String, u64)> {
        let (objects, prefix) = (self.objects(), format!("{prefix}/"));
        let from = Bound::Excluded(after.max(&prefix));
        let rest = objects.range::<str, _>((from, Bound::Unbounded));
        let page = rest.take_while(|it| it.0.starts_with(&prefix)).take(count);
        Vec::from_iter(page.map(|(key, object)| (key.clone(), object.len() as u64)))
    }
}

impl StoreFaults {
    pub const NONE: Self = Self {
        latency: (Span::millis(1), Span::millis(20)),
        page_objects: 1_000,
        refused: 0,
        hung: 0,
        response_lost: 0,
        late: 0,
        read_flip: 0,
        short_listing: 0,
        refuses_deletes: false,
    };
}

impl SimStore {
    pub fn new(bucket: Bucket, seed: u64) -> Self {
        Self {
            bucket,
            faults: StoreFaults::NONE,
            refused_keys: Vec::new(),
            listings: 0,
            random: Random::with_seed(seed),
            flipped: BTreeSet::new(),
        }
    }

    fn latency(&mut self) -> Span {
        let (min, max) = self.faults.latency;
        Span(min.0 + self.random.below(max.0 - min.0 + 1))
    }

    fn denies(&self, op: &StoreOp) -> bool {
        match op {
            StoreOp::Delete { .. } if self.faults.refuses_deletes => true,
            StoreOp::Put { key, .. } | StoreOp::Get { key, .. } | StoreOp::Delete { key } => {
                self.refused_keys.iter().any(|it| key.starts_with(it))
            }
            StoreOp::List { .. } => false,
        }
    }

    fn shorten(&mut self, listed: &mut Vec<(String, u64)>) {
        match self.random.below(3) {
            0 => listed.clear(),
            1 => listed.truncate(self.random.below(listed.len() as u64 + 1) as usize),
            _ => listed.retain(|_| !self.random.one_in(4)),
        }
    }
}

impl<M: Machine> World<M> {
    /// Draws the faults of a request, and schedules its effect and its response.
    pub(super) fn submit_to_store(&mut self, slot: usize, request: StoreRequest<M::Message>) {
        let Some(store) = &mut self.store else {
            let message = (request.on_result)(Err(StoreError::not_configured()));
            return self.respond_from_store(slot, Span(0), message);
        };
        let (latency, faults, bucket) = (store.latency(), store.faults, store.bucket.clone());
        let is_denied = store.denies(&request.op);
        // The fault, the time until the error, and the time until the effect if there is one.
        let fault = if is_denied || store.random.one_in(faults.refused) {
            Some(("store: refused", latency, None))
        } else if store.random.one_in(faults.hung) {
            Some(("store: timeout", STORE_TIMEOUT, None))
        } else if store.random.one_in(faults.response_lost) {
            Some(("store: response lost", latency, Some(latency)))
        } else if store.random.one_in(faults.late) {
            let delay = Span(store.random.below(STORE_TIMEOUT.0));
            Some(("store: late effect", latency, Some(delay)))
        } else {
            None
        };
        let (request, delay) = match fault {
            None => (request.map(Some), latency),
            Some((fault, error_after, effect_after)) => {
                self.tally.hit(fault);
                let message = (request.on_result)(Err(StoreError::Failed(fault.to_owned())));
                self.respond_from_store(slot, error_after, message);
                let Some(delay) = effect_after else { return };
                (StoreRequest::new(request.op, |_| None), delay)
            }
        };
        let step = StoreStep {
            slot,
            bucket,
            request,
            listed: Vec::new(),
        };
        self.schedule(self.now + delay, Due::Store(Box::new(step)));
    }

    /// Performs a request, or the next page of a listing. `is_current` is false if the process that
    /// has sent it has exited.
    pub(super) fn perform_in_store(&mut self, mut step: StoreStep<M::Message>, is_current: bool) {
        let store = self.store.as_mut().filter(|_| is_current);
        let result = match (&step.request.op, store) {
            (StoreOp::List { prefix, count_max }, Some(store)) => {
                let after = step.listed.last().map_or("", |it| &it.0);
                let count = (store.faults.page_objects).min(count_max - step.listed.len());
                let page = step.bucket.page(prefix, after, count);
                let is_last = page.is_empty() || page.len() < count;
                step.listed.extend(page);
                if !is_last {
                    let at = self.now + store.latency();
                    return self.schedule(at, Due::Store(Box::new(step)));
                }
                store.listings += 1;
                if store.random.one_in(store.faults.short_listing) {
                    self.tally.hit("store: short listing");
                    store.shorten(&mut step.listed);
                }
                Ok(StoreOutput::Listing(step.listed))
            }
            (StoreOp::Get { key, .. }, Some(store)) => {
                let flips = store.random.one_in(store.faults.read_flip)
                    && store.flipped.insert(key.clone());
                match step.bucket.perform(step.request.op) {
                    Ok(StoreOutput::Bytes(bytes)) if flips && !bytes.is_empty() => {
                        self.tally.hit("store: flipped read");
                        let mut bytes = bytes.to_vec();
                        let at = store.random.below(bytes.len() as u64);
                        bytes[at as usize] ^= 4;
                        Ok(StoreOutput::Bytes(bytes.into()))
                    }
                    result => result,
                }
            }
            _ => step.bucket.perform(step.request.op),
        };
        if is_current && let Some(message) = (step.request.on_result)(result) {
            self.respond_from_store(step.slot, Span(0), message);
        }
    }

    fn respond_from_store(&mut self, slot: usize, delay: Span, message: M::Message) {
        let due = Due::Mesh(slot, self.slots[slot].shard, message);
        self.schedule(self.now + delay, due);
    }
}
