//! The requests to the object store that are in flight: their limits, their backoff after failures,
//! and what they say about the store's health.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::conflicts::Step;
use super::downloads::{ChunksRead, FooterRead};
use super::format::{Footer, FooterError};
use super::listing::Listing;
use super::writes::{Unverified, Write};
use thalweg_base::{Span, Ticks, is_planted};
use thalweg_log::{Leadership, TierId};
use thalweg_runtime::store::{STORE_TIMEOUT, StoreError, StoreOp, StoreOutput, StoreRequest};

const BACKOFF_MIN: Span = Span::millis(50);
const BACKOFF_MAX: Span = Span::seconds(5);
/// The consecutive failures that are reported. A store throttles single requests in ordinary work.
const FAILURES_REPORTED: u32 = 3;
/// A failure is no longer reported after this time, because nothing has needed a retry.
const FAILURE_REPORT_SPAN: Span = Span::seconds(30);
/// The duration from which a request is reported as slow. An upload has `STORE_TIMEOUT`.
const SLOW_AFTER: Span = Span::seconds(15);

/// A class of requests. Each has its own limit and backoff, because a store may refuse only one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Identity,
    List,
    Marker,
    Upload,
    ReadBack,
    Compare,
    Read,
    Delete,
}

/// Requests with a common backoff. Those for objects that have failed before are apart from the
/// others of their kind, because a store may refuse only some objects.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lane {
    kind: Kind,
    is_retry: bool,
}

/// What a request is for.
#[derive(Debug)]
pub(super) enum Purpose {
    ReadIdentity(TierId),
    StoreIdentity(TierId),
    List(Leadership),
    Put(Write),
    ReadBack(Unverified),
    Compare,
    Footer(FooterRead),
    Chunks(ChunksRead),
    /// The deletion of an object below a marker, or of one that this leader has abandoned.
    Delete(Option<Leadership>),
    ListTombstone,
    DeleteOfTombstone,
}

/// The response of the store, as its thread has parsed and verified it.
#[derive(Debug)]
pub(super) enum Response {
    Done,
    Partition(Box<Listing>),
    /// The keys of a broker's objects, and whether the listing has reached its end.
    Keys(Vec<String>, bool),
    Comparison(Step),
    Footer(Result<Footer, FooterError>),
    /// The bytes of adjacent chunks, and how many of them precede the first damaged one.
    Chunks(Bytes, usize),
}

/// The result of a request, for `Tiering::on_completed`.
#[derive(Debug)]
pub struct Completion {
    number: u64,
    result: Result<Response, StoreError>,
}

#[derive(Debug)]
pub(super) struct Request {
    pub purpose: Purpose,
    /// The key of the object, or the prefix of a listing.
    pub key: String,
    pub started: Ticks,
    pub is_retry: bool,
}

#[derive(Debug, Default)]
pub(super) struct Store {
    /// The requests that the shard has yet to send.
    pub requests: Vec<StoreRequest<Completion>>,
    /// The earliest time at which some work can continue without a completion.
    pub wake_at: Option<Ticks>,
    pub errors: u64,
    /// By their numbers, and so in the order of their starts.
    in_flight: BTreeMap<u64, Request>,
    last_number: u64,
    kinds: [KindState; Kind::ALL.len()],
}

#[derive(Debug, Default)]
struct KindState {
    in_flight: usize,
    /// The limit in bytes a second, if there is one.
    rate: Option<u64>,
    /// The earliest start of the next request that `rate` allows.
    paced_until: Ticks,
    /// That of first attempts, and that of retries.
    backoffs: [Backoff; 2],
}

#[derive(Debug, Default)]
struct Backoff {
    /// The failures since the last success.
    failures: u32,
    last_failure: Option<(String, Ticks)>,
    /// The earliest start of the next request.
    until: Ticks,
}

impl Kind {
    const ALL: [Self; 8] = [
        Self::Identity,
        Self::List,
        Self::Marker,
        Self::Upload,
        Self::ReadBack,
        Self::Compare,
        Self::Read,
        Self::Delete,
    ];

    pub fn lane(self, is_retry: bool) -> Lane {
        Lane {
            kind: self,
            is_retry: is_retry && !is_planted("one object's failure is the store's"),
        }
    }

    fn in_flight_max(self) -> usize {
        match self {
            Self::Identity | Self::Compare => 1,
            Self::Upload => 4,
            Self::Delete => 8,
            Self::List | Self::Marker | Self::ReadBack => 32,
            Self::Read => 64,
        }
    }
}

impl Purpose {
    fn kind(&self) -> Kind {
        match self {
            Self::ReadIdentity(_) | Self::StoreIdentity(_) => Kind::Identity,
            Self::List(_) | Self::ListTombstone => Kind::List,
            Self::Put(Write::FirstMarker(_) | Write::Marker(_)) => Kind::Marker,
            Self::Put(Write::Upload(..)) => Kind::Upload,
            Self::ReadBack(_) => Kind::ReadBack,
            Self::Compare => Kind::Compare,
            Self::Footer(_) | Self::Chunks(_) => Kind::Read,
            Self::Delete(_) | Self::DeleteOfTombstone => Kind::Delete,
        }
    }

    fn action(&self) -> &'static str {
        match self {
            Self::List(_) | Self::ListTombstone => "list objects",
            Self::ReadIdentity(_) | Self::Compare | Self::Footer(_) | Self::Chunks(_) => {
                "read an object"
            }
            Self::ReadBack(_) => "read an object that was just stored",
            Self::Delete(_) | Self::DeleteOfTombstone => "delete an object",
            Self::StoreIdentity(_) | Self::Put(_) => "write an object",
        }
    }
}

impl Request {
    /// Describes the failure, or returns `None` if the store has said that an object is missing.
    fn describe(&self, error: &StoreError) -> Option<String> {
        let (action, key) = (self.purpose.action(), &self.key);
        match (&self.purpose, error) {
            (Purpose::Footer(_) | Purpose::Chunks(_) | Purpose::Compare, StoreError::NotFound) => {
                None
            }
            (Purpose::ReadIdentity(_), StoreError::NotFound) => Some(format!(
                "this is not the cluster's bucket, because it lacks the object {key}. Correct \
                 remote.log.storage.url, or copy that object along with the others. To use this \
                 bucket without the remote records, store any text under that key"
            )),
            // First attempts fail for all objects alike, and a changing key would change the hold.
            _ if !self.is_retry => Some(format!("cannot {action}: {error}")),
            _ => Some(format!("cannot {action}: {error}, at {key}")),
        }
    }
}

impl Backoff {
    fn problem(&self, now: Ticks) -> Option<String> {
        let (message, at) = self.last_failure.as_ref()?;
        let is_reported =
            self.failures >= FAILURES_REPORTED && now.since(*at) < FAILURE_REPORT_SPAN;
        is_reported.then(|| message.clone())
    }
}

impl Store {
    pub fn wake_by(&mut self, at: Ticks) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }

    pub fn in_flight(&self, kind: Kind) -> usize {
        self.kinds[kind as usize].in_flight
    }

    /// Returns whether a request may start in this lane. If not, a step follows when it may.
    pub fn may_start(&mut self, Lane { kind, is_retry }: Lane, now: Ticks) -> bool {
        let state = &self.kinds[kind as usize];
        let start_at = (state.paced_until).max(state.backoffs[usize::from(is_retry)].until);
        let has_capacity = state.in_flight < kind.in_flight_max();
        if now < start_at {
            self.wake_by(start_at);
        }
        has_capacity && start_at <= now
    }

    /// Sets the limit of a kind in bytes a second. A change ends the delay that the old one caused.
    pub fn set_rate(&mut self, kind: Kind, rate: Option<u64>) {
        let state = &mut self.kinds[kind as usize];
        if std::mem::replace(&mut state.rate, rate) != rate {
            state.paced_until = Ticks(0);
        }
    }

    /// Delays the next request of this kind, so that `bytes` stay within its rate.
    pub fn pace(&mut self, kind: Kind, bytes: u64, now: Ticks) {
        let state = &mut self.kinds[kind as usize];
        if let Some(rate) = state.rate {
            let delay = bytes.saturating_mul(Span::seconds(1).0) / rate.max(1);
            state.paced_until = now + Span(delay.min(u64::MAX / 4));
        }
    }

    /// Starts a request whose response has no content.
    pub fn start(&mut self, purpose: (Purpose, bool), op: StoreOp, now: Ticks) {
        self.start_parsed(purpose, op, now, |_| Ok(Response::Done));
    }

    /// Starts a request, which is a retry if its object has failed before. `parse` runs on the
    /// store's thread.
    pub fn start_parsed(
        &mut self,
        (purpose, is_retry): (Purpose, bool),
        op: StoreOp,
        now: Ticks,
        parse: impl FnOnce(StoreOutput) -> Result<Response, StoreError> + Send + 'static,
    ) {
        self.last_number += 1;
        let number = self.last_number;
        self.kinds[purpose.kind() as usize].in_flight += 1;
        let request = Request {
            purpose,
            key: key_of(&op).to_owned(),
            started: now,
            is_retry,
        };
        self.in_flight.insert(number, request);
        self.requests.push(StoreRequest::new(op, move |result| {
            let result = result.and_then(parse);
            Completion { number, result }
        }));
    }

    /// Ends a request, and returns it with its result.
    pub fn complete(
        &mut self,
        Completion { number, result }: Completion,
        now: Ticks,
    ) -> (Request, Result<Response, StoreError>) {
        let request = self.in_flight.remove(&number).expect("it completes once");
        let Lane { kind, is_retry } = request.purpose.kind().lane(request.is_retry);
        let state = &mut self.kinds[kind as usize];
        state.in_flight -= 1;
        let Some(message) = result.as_ref().err().and_then(|it| request.describe(it)) else {
            // A retry that succeeds shows that the store works, but a first attempt says nothing
            // about the objects that have failed.
            let ended = state.backoffs[..=usize::from(is_retry)].iter_mut();
            if ended.map(|it| std::mem::take(&mut it.failures)).max() >= Some(FAILURES_REPORTED) {
                thalweg_base::info!("the object store can {} again", request.purpose.action());
            }
            return (request, result);
        };
        self.errors += 1;
        let backoff = &mut state.backoffs[usize::from(is_retry)];
        backoff.failures = backoff.failures.saturating_add(1);
        let wait = Span(BACKOFF_MIN.0 << (backoff.failures - 1).min(16));
        backoff.until = backoff.until.max(now + wait.min(BACKOFF_MAX));
        if backoff.failures == FAILURES_REPORTED {
            thalweg_base::warn!("the object store fails, and is retried: {message}");
        }
        backoff.last_failure = Some((message, now));
        (request, result)
    }

    /// Describes why the store does not work as a whole, if so.
    pub fn problem(&self, now: Ticks) -> Option<String> {
        let mut kinds = Kind::ALL.into_iter().filter(|it| *it != Kind::Delete);
        let failure = kinds.find_map(|it| self.kinds[it as usize].backoffs[0].problem(now));
        failure.or_else(|| self.slow_request(|it| it != Kind::Upload, SLOW_AFTER, now))
    }

    /// Describes an object that cannot be read or written, if there is one.
    pub fn object_problem(&self, now: Ticks) -> Option<String> {
        let mut kinds = Kind::ALL.into_iter().filter(|it| *it != Kind::Delete);
        let failure = kinds.find_map(|it| self.kinds[it as usize].backoffs[1].problem(now));
        failure.or_else(|| self.slow_request(|it| it == Kind::Upload, STORE_TIMEOUT, now))
    }

    /// Describes why objects cannot be deleted, if so.
    pub fn delete_problem(&self, now: Ticks) -> Option<String> {
        let mut backoffs = self.kinds[Kind::Delete as usize].backoffs.iter().rev();
        backoffs.find_map(|it| it.problem(now))
    }

    fn slow_request(&self, is_meant: fn(Kind) -> bool, limit: Span, now: Ticks) -> Option<String> {
        let mut requests = self.in_flight.values();
        let oldest = requests.find(|it| is_meant(it.purpose.kind()))?;
        let (action, seconds) = (oldest.purpose.action(), limit.0 / Span::seconds(1).0);
        let slow = || format!("it is slow: a request to {action} has taken over {seconds} s");
        (now.since(oldest.started) > limit).then(slow)
    }
}

fn key_of(op: &StoreOp) -> &str {
    match op {
        StoreOp::Put { key, .. } | StoreOp::Get { key, .. } | StoreOp::Delete { key } => key,
        StoreOp::List { prefix, .. } => prefix,
        _ => "",
    }
}

/// Returns the error for a response that does not belong to its operation.
pub(super) fn unexpected_output() -> StoreError {
    StoreError::Failed("the response is of another kind than the request".to_owned())
}
