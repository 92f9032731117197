//! Waiting for a `Network`: timers, calls, retries, and several futures at once.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use super::Timing;
use super::network::{Call, CallError, CallId, Network, Notice, Peer, Reply, time_left};
use crate::Retry;
use crate::responses::Entries;
use thalweg_base::failure::{Cause, Failure, UNAVAILABLE};
use thalweg_base::{Span, Ticks};
use thalweg_wire::client::{self, Message};
use thalweg_wire::{ApiKey, ErrorCode};

/// The driver and the timeouts, which every procedure needs.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    pub net: &'a dyn Network,
    pub timing: Timing,
}

/// A response, and the version of the API that the broker has used.
pub struct Versioned<T> {
    pub response: T,
    pub version: i16,
}

/// Cancels its call when it is dropped before the result was taken.
struct Pending<'a> {
    net: &'a dyn Network,
    call: Option<CallId>,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if let Some(call) = self.call {
            self.net.cancel(call);
        }
    }
}

impl Context<'_> {
    pub fn now(&self) -> Ticks {
        self.net.now()
    }

    /// Returns a copy whose requests have another timeout.
    pub fn with_timeout(mut self, timeout: Span) -> Self {
        self.timing.request = timeout;
        self
    }

    /// Returns the time that a broker gets for a request, so that its error arrives in time.
    pub fn broker_timeout_ms(&self) -> i32 {
        i32::try_from(millis(self.timing.request) * 2 / 3).unwrap_or(i32::MAX)
    }

    pub fn info(&self, message: impl Into<String>) {
        self.net.notify(Notice::Info(message.into()));
    }

    pub async fn sleep(&self, span: Span) {
        let until = self.now() + span;
        poll_fn(|_| self.poll_time(until)).await;
    }

    fn poll_time(&self, until: Ticks) -> Poll<()> {
        if self.now() >= until {
            return Poll::Ready(());
        }
        self.net.wake_at(until);
        Poll::Pending
    }

    /// Sends a request that is valid in all of `versions`.
    pub async fn call<R: Message + Send + 'static>(
        &self,
        peer: &Peer,
        versions: RangeInclusive<i16>,
        request: R,
    ) -> Result<R::Response, Failure> {
        Ok(self.call_by(peer, versions, |_| request).await?.response)
    }

    /// Sends the request that `build` returns for the negotiated version.
    pub async fn call_by<R: Message>(
        &self,
        peer: &Peer,
        versions: RangeInclusive<i16>,
        build: impl FnOnce(i16) -> R + Send + 'static,
    ) -> Result<Versioned<R::Response>, Failure> {
        let client_id = self.net.client_id();
        let call = Call {
            peer: peer.clone(),
            api_key: R::KEY,
            min_version: *versions.start(),
            max_version: *versions.end(),
            encode: Box::new(move |version, id| {
                client::encode(&build(version), version, id, client_id)
            }),
            deadline: self.now() + self.timing.request,
        };
        let Reply { version, frame } = self.perform(call).await?;
        let (_, response) = client::decode::<R>(version, frame).map_err(|error| {
            let (side, address) = (peer.side, &peer.address);
            Failure::try_again(format!(
                "{side} at {address} sent an invalid response: {error}"
            ))
        })?;
        Ok(Versioned { response, version })
    }

    async fn perform(&self, call: Call) -> Result<Reply, Failure> {
        let (side, address) = (call.peer.side, call.peer.address.clone());
        let (key, version, deadline) = (call.api_key, call.min_version, call.deadline);
        let id = self.net.start(call);
        let mut pending = Pending {
            net: self.net,
            call: Some(id),
        };
        let result = poll_fn(|_| match self.net.take(id) {
            Some(result) => {
                pending.call = None;
                Poll::Ready(result)
            }
            None => (self.poll_time(deadline)).map(|()| {
                Err(CallError::Connection(format!(
                    "no response from {address} in time"
                )))
            }),
        });
        result.await.map_err(|error| match error {
            CallError::Connection(why) => Failure::try_again(format!("{side}: {why}")),
            CallError::Security(why) => Failure::config(format!("{side}: {why}")),
            CallError::LoginFailed(why) => {
                Failure::config(format!("{side}: {why}")).caused_by(Cause::LoginFailed)
            }
            CallError::Unsupported => {
                let api = ApiKey::try_from(key).map_or(key.to_string(), |it| format!("{it:?}"));
                Failure::unavailable(format!(
                    "{side} at {address} lacks version {version} of {api}"
                ))
            }
        })
    }

    /// Repeats `attempt` while its failure is retriable, until `Timing::command` has passed.
    pub async fn retry<T>(
        &self,
        attempt: impl AsyncFnMut() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.retry_until(self.now() + self.timing.command, attempt)
            .await
    }

    /// Repeats `attempt` while its failure is retriable, and reports what it waits for.
    pub async fn retry_until<T>(
        &self,
        deadline: Ticks,
        mut attempt: impl AsyncFnMut() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let started = self.now();
        let retry = Retry {
            backoff: Duration::from_nanos(self.timing.retry.0),
            timeout: Duration::from_nanos(time_left(started, deadline).0),
        };
        let mut report_at = started + Span(self.timing.retry.0 * 4);
        loop {
            let result = attempt().await;
            let pause = retry.pause_after(Duration::from_nanos(self.now().since(started).0));
            let failure = result.as_ref().err().filter(|it| it.is_retriable());
            let Some((failure, pause)) = failure.zip(pause) else {
                return result;
            };
            if self.now() >= report_at {
                self.info(format!("waiting: {}", failure.message));
                report_at = self.now() + self.timing.stale;
            }
            self.sleep(Span(pause.as_nanos() as u64)).await;
        }
    }
}

/// Futures that run concurrently, at most one for each key.
pub struct Tasks<'a, K, T> {
    running: BTreeMap<K, Pin<Box<dyn Future<Output = T> + 'a>>>,
}

impl<K, T> Default for Tasks<'_, K, T> {
    fn default() -> Self {
        Self {
            running: BTreeMap::new(),
        }
    }
}

impl<'a, K: Ord + Copy, T> Tasks<'a, K, T> {
    pub fn contains(&self, key: K) -> bool {
        self.running.contains_key(&key)
    }

    pub fn spawn(&mut self, key: K, task: impl Future<Output = T> + 'a) {
        let previous = self.running.insert(key, Box::pin(task));
        assert!(previous.is_none(), "two tasks have the same key");
    }

    pub fn cancel(&mut self, key: K) {
        self.running.remove(&key);
    }

    /// Returns the result of the next task that ends, or `None` at the time `until`.
    pub async fn next(&mut self, context: &Context<'_>, until: Ticks) -> Option<T> {
        poll_fn(|waker| {
            let ended =
                self.running
                    .iter_mut()
                    .find_map(|(key, task)| match task.as_mut().poll(waker) {
                        Poll::Ready(result) => Some((*key, result)),
                        Poll::Pending => None,
                    });
            let Some((key, result)) = ended else {
                return context.poll_time(until).map(|()| None);
            };
            self.running.remove(&key);
            Poll::Ready(Some(result))
        })
        .await
    }
}

/// Runs futures concurrently, and returns their results in the order of their completion.
pub async fn join_all<'a, T>(
    context: &Context<'_>,
    futures: impl IntoIterator<Item = impl Future<Output = T> + 'a>,
) -> Vec<T> {
    let (mut tasks, mut results) = (Tasks::default(), Vec::new());
    for (index, future) in futures.into_iter().enumerate() {
        tasks.spawn(index, future);
    }
    while !tasks.running.is_empty() {
        let until = context.now() + context.timing.request;
        results.extend(tasks.next(context, until).await);
    }
    results
}

pub fn millis(span: Span) -> u64 {
    span.0 / 1_000_000
}

/// Returns a failure of the same kind whose message begins with `subject`.
pub fn about(subject: impl std::fmt::Display, failure: Failure) -> Failure {
    Failure {
        message: format!("{subject}: {}", failure.message),
        ..failure
    }
}

/// Fails with one line for each failure. The result is retriable only if all of them are.
pub fn fail_with_all<'a>(failures: impl IntoIterator<Item = &'a Failure>) -> Result<(), Failure> {
    let failures = Vec::from_iter(failures);
    let Some(worst) = failures.iter().min_by_key(|it| it.is_retriable()) else {
        return Ok(());
    };
    Err(Failure {
        message: Vec::from_iter(failures.iter().map(|it| it.message.as_str())).join("\n"),
        code: worst.code,
        cause: worst.cause,
    })
}

/// Returns whether a call has failed because the broker lacks the API or its version.
pub fn is_unsupported(failure: &Failure) -> bool {
    failure.code == UNAVAILABLE
}

/// Turns the error code of a response into a failure. `what` names the operation.
pub fn check_code(
    code: i16,
    message: Option<&str>,
    what: impl std::fmt::Display,
) -> Result<(), Failure> {
    match code {
        0 => Ok(()),
        _ => Err(rejection(code, message, what)),
    }
}

pub(super) fn rejection(code: i16, message: Option<&str>, what: impl std::fmt::Display) -> Failure {
    let known = ErrorCode::from_i16(code);
    let detail = message.filter(|it| !it.is_empty());
    let detail = detail.map(|it| format!(" ({it})")).unwrap_or_default();
    let needs = known.and_then(needed_permissions);
    let needs = needs.map(|it| format!("; the mirror's user needs {it}"));
    let name = known.map_or_else(|| format!("error {code}"), |it| it.name().to_owned());
    let message = format!(
        "{what} failed with {name}{detail}{}",
        needs.unwrap_or_default()
    );
    let is_transient = |it: ErrorCode| it.is_retriable() || it == ErrorCode::BrokerNotAvailable;
    let failure = match known.is_some_and(is_transient) {
        true => Failure::try_again(message),
        false => Failure::failed(message),
    };
    failure.caused_by(Cause::Broker(code))
}

/// Like `check_code`, for each entry of a response.
pub fn check_all(response: &impl Entries, what: impl std::fmt::Display) -> Result<(), Failure> {
    let mut outcomes = response.outcomes();
    outcomes.try_for_each(|it| check_code(it.code, it.message, &what))
}

/// Returns the permissions that the mirror needs on the kind of resource that an error denies.
fn needed_permissions(code: ErrorCode) -> Option<&'static str> {
    match code {
        ErrorCode::TopicAuthorizationFailed => Some(
            "Read and DescribeConfigs on the topics, and on the target also Create, Alter, \
             AlterConfigs and Delete, including _thalweg_mirror",
        ),
        ErrorCode::GroupAuthorizationFailed => Some(
            "Describe on the source's groups, Read and Delete on the target's, and for share \
             groups DescribeConfigs on the source and AlterConfigs on the target",
        ),
        ErrorCode::ClusterAuthorizationFailed => Some(
            "Describe and DescribeConfigs on the cluster, and on the target also ClusterAction, \
             Alter and AlterConfigs",
        ),
        _ => None,
    }
}

/// Joins the first few of `names`, and counts the others.
pub fn some_of(names: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    const SHOWN: usize = 10;
    let mut names = names.into_iter();
    let shown = Vec::from_iter(names.by_ref().take(SHOWN).map(|it| it.to_string())).join(", ");
    match names.count() {
        0 => shown,
        others => format!("{shown} and {others} more"),
    }
}
