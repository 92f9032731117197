//! The requests to the object store that are in flight: their limits, their backoff after failures,
//! and what they say about the store's health.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::downloads::{ChunksRead, FooterRead};
use super::format::{Footer, FooterError};
use super::load::Loaded;
use thalweg_base::{Span, Ticks};
use thalweg_log::{Leadership, Offset, TierId};
use thalweg_runtime::store::{StoreError, StoreOp, StoreOutput, StoreRequest};

const BACKOFF_MIN: Span = Span::millis(50);
const BACKOFF_MAX: Span = Span::seconds(5);
/// The consecutive failures that are reported. A store throttles single requests in ordinary work.
const FAILURES_REPORTED: u32 = 3;
/// A failure is no longer reported after this time, because nothing has needed a retry.
const FAILURE_REPORT_SPAN: Span = Span::seconds(30);
/// The duration of a request from which the store is reported as slow.
const SLOW_AFTER: Span = Span::seconds(15);

/// A class of requests. Each has its own limit and backoff, because a store may refuse only one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Identity,
    List,
    Marker,
    Upload,
    Read,
    Delete,
}

/// What a request is for.
#[derive(Debug)]
pub(super) enum Purpose {
    ReadIdentity(TierId),
    StoreIdentity(TierId),
    List(Leadership),
    /// The marker of a partition whose records were deleted before it was tiered.
    FirstMarker(Leadership),
    Marker(Leadership),
    /// The upload of the object that begins at this offset.
    Upload(Leadership, Offset),
    Footer(FooterRead),
    Chunks(ChunksRead),
    Delete(String),
    ListTombstone(TierId),
}

/// The response of the store, as its thread has parsed and verified it.
#[derive(Debug)]
pub(super) enum Response {
    Done,
    /// A partition's resolved listing, and whether that had no object.
    Partition(Box<Loaded>, bool),
    Keys(Vec<String>),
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

#[derive(Debug, Default)]
pub(super) struct Store {
    /// The requests that the shard has yet to send.
    pub requests: Vec<StoreRequest<Completion>>,
    /// The earliest time at which some work can continue without a completion.
    pub wake_at: Option<Ticks>,
    pub errors: u64,
    /// The purpose and the start of each request in flight, by its number.
    in_flight: BTreeMap<u64, (Purpose, Ticks)>,
    last_number: u64,
    kinds: [KindState; 6],
}

#[derive(Debug, Default)]
struct KindState {
    in_flight: usize,
    /// The failures since the last success.
    failures: u32,
    last_failure: Option<(String, Ticks)>,
    /// The earliest start of the next request, after a failure or because of a rate limit.
    start_at: Ticks,
}

impl Kind {
    fn in_flight_max(self) -> usize {
        match self {
            Self::Identity => 1,
            Self::Upload => 4,
            Self::Delete => 8,
            Self::List | Self::Marker => 32,
            Self::Read => 64,
        }
    }
}

impl Purpose {
    fn kind(&self) -> Kind {
        match self {
            Self::ReadIdentity(_) | Self::StoreIdentity(_) => Kind::Identity,
            Self::List(_) | Self::ListTombstone(_) => Kind::List,
            Self::FirstMarker(_) | Self::Marker(_) => Kind::Marker,
            Self::Upload(..) => Kind::Upload,
            Self::Footer(_) | Self::Chunks(_) => Kind::Read,
            Self::Delete(_) => Kind::Delete,
        }
    }

    fn action(&self) -> &'static str {
        match self {
            Self::List(_) | Self::ListTombstone(_) => "list objects",
            Self::ReadIdentity(_) | Self::Footer(_) | Self::Chunks(_) => "read an object",
            Self::Delete(_) => "delete an object",
            Self::StoreIdentity(_) | Self::FirstMarker(_) | Self::Marker(_) | Self::Upload(..) => {
                "write an object"
            }
        }
    }

    /// Describes the failure, or returns `None` if it concerns only the object that was read.
    fn describe(&self, error: &StoreError) -> Option<String> {
        match (self, error) {
            (Self::Footer(_) | Self::Chunks(_), StoreError::NotFound) => None,
            (Self::ReadIdentity(name), StoreError::NotFound) => Some(format!(
                "this is not the cluster's bucket, because it lacks the object {}. Correct \
                 remote.log.storage.url, or copy that object along with the others. To give up \
                 the remote records and use this bucket, store any text under that key",
                super::identity_key(*name)
            )),
            _ => Some(format!("cannot {}: {error}", self.action())),
        }
    }
}

impl Store {
    pub fn wake_by(&mut self, at: Ticks) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }

    pub fn in_flight(&self, kind: Kind) -> usize {
        self.kinds[kind as usize].in_flight
    }

    /// Returns whether a request of this kind may start. If not, a step follows when it may.
    pub fn may_start(&mut self, kind: Kind, now: Ticks) -> bool {
        let state = &self.kinds[kind as usize];
        let (start_at, has_capacity) = (state.start_at, state.in_flight < kind.in_flight_max());
        if now < start_at {
            self.wake_by(start_at);
        }
        has_capacity && start_at <= now
    }

    /// Delays the next request of this kind, so that `bytes` stay within `rate` bytes a second.
    pub fn pace(&mut self, kind: Kind, bytes: u64, rate: Option<u64>, now: Ticks) {
        if let Some(rate) = rate {
            let delay = bytes.saturating_mul(Span::seconds(1).0) / rate.max(1);
            self.kinds[kind as usize].start_at = now + Span(delay.min(u64::MAX / 4));
        }
    }

    /// Starts a request whose response has no content.
    pub fn start(&mut self, purpose: Purpose, op: StoreOp, now: Ticks) {
        self.start_parsed(purpose, op, now, |_| Ok(Response::Done));
    }

    /// Starts a request. `parse` runs on the store's thread.
    pub fn start_parsed(
        &mut self,
        purpose: Purpose,
        op: StoreOp,
        now: Ticks,
        parse: impl FnOnce(StoreOutput) -> Result<Response, StoreError> + Send + 'static,
    ) {
        self.last_number += 1;
        let number = self.last_number;
        self.kinds[purpose.kind() as usize].in_flight += 1;
        self.in_flight.insert(number, (purpose, now));
        self.requests.push(StoreRequest::new(op, move |result| {
            let result = result.and_then(parse);
            Completion { number, result }
        }));
    }

    /// Ends a request. Returns its purpose, its start and its result.
    pub fn complete(
        &mut self,
        Completion { number, result }: Completion,
        now: Ticks,
    ) -> (Purpose, Ticks, Result<Response, StoreError>) {
        let (purpose, started) = self.in_flight.remove(&number).expect("it completes once");
        let state = &mut self.kinds[purpose.kind() as usize];
        state.in_flight -= 1;
        match result.as_ref().err().and_then(|it| purpose.describe(it)) {
            Some(message) => {
                self.errors += 1;
                state.failures = state.failures.saturating_add(1);
                let backoff = Span(BACKOFF_MIN.0 << (state.failures - 1).min(16));
                state.start_at = state.start_at.max(now + backoff.min(BACKOFF_MAX));
                if state.failures == FAILURES_REPORTED {
                    thalweg_base::warn!("the object store fails, and is retried: {message}");
                }
                state.last_failure = Some((message, now));
            }
            None if std::mem::take(&mut state.failures) >= FAILURES_REPORTED => {
                thalweg_base::info!("the object store can {} again", purpose.action());
            }
            None => {}
        }
        (purpose, started, result)
    }

    /// Describes why the store does not work, if so.
    pub fn problem(&self, now: Ticks) -> Option<String> {
        let failing = self.kinds.iter();
        let failing = failing.filter(|it| it.failures >= FAILURES_REPORTED);
        let mut failures = failing.filter_map(|it| it.last_failure.as_ref());
        if let Some((message, _)) = failures.find(|it| now.since(it.1) < FAILURE_REPORT_SPAN) {
            return Some(message.clone());
        }
        let (purpose, started) = self.in_flight.values().next()?;
        let (action, seconds) = (purpose.action(), SLOW_AFTER.0 / Span::seconds(1).0);
        let slow = || format!("it is slow: a request to {action} has taken over {seconds} s");
        (now.since(*started) > SLOW_AFTER).then(slow)
    }
}

/// Returns the error for a response that does not belong to its operation.
pub(super) fn unexpected_output() -> StoreError {
    StoreError::Failed("the response is of another kind than the request".to_owned())
}
