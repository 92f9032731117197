//! Enforces client quotas. As in Kafka (KIP-219), a response leaves at once and carries the
//! throttle time, and the connection is not read for that long.

use std::sync::Arc;

use bytes::Bytes;

use crate::machine::Shard;
use crate::message::{AccessMessage, Message, RequestContext};
use crate::timers::Timer;
use thalweg_access::quota::{QuotaKind, QuotaUsage};
use thalweg_base::{ShardId, Span};
use thalweg_runtime::ConnectionId;
use thalweg_wire::messages::create_partitions_response::CreatePartitionsTopicResult;
use thalweg_wire::messages::create_topics_response::CreatableTopicResult;
use thalweg_wire::messages::delete_topics_response::DeletableTopicResult;
use thalweg_wire::messages::{
    CreatePartitionsResponse, CreateTopicsResponse, DeleteTopicsResponse,
};
use thalweg_wire::{ApiKey, ErrorCode, Request, WireError, reply, throttle};

/// A shard has no clock within a turn, so `request_percentage` charges this per request, and one
/// nanosecond per byte. Both are about what a Produce request costs.
const REQUEST_COST: Span = Span::micros(10);

/// How long a shard collects usage before it reports it to the others.
const REPORT_INTERVAL: Span = Span::millis(100);

impl Shard {
    /// Charges a request to its client's quotas. Returns the response if a quota rejects it.
    pub(in crate::api) fn charge_request(
        &mut self,
        context: RequestContext,
        request: &Request,
        client_id: &str,
    ) -> Option<Result<Bytes, WireError>> {
        let id = context.connection;
        let access = &mut self.clients.connections.get_mut(id)?.access;
        let principal = access.principal.clone();
        let limits = &mut access.cache(self.access.version).limits;
        if limits.as_ref().is_none_or(|(last, _)| **last != *client_id) {
            let quotas = &self.metadata.access().quotas;
            *limits = Some((
                client_id.into(),
                quotas.resolve(principal.name(), client_id),
            ));
        }
        let bytes = context.bytes as u64;
        match context.to.api {
            ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => return None,
            ApiKey::Produce => self.charge(id, QuotaKind::ProducerByteRate, bytes),
            _ => {}
        }
        self.charge(id, QuotaKind::RequestPercentage, REQUEST_COST.0 + bytes);
        let partitions = self.mutated_partitions(request)?;
        let kind = QuotaKind::ControllerMutationRate;
        let rejection = self
            .is_over_quota(id, kind)
            .then(|| rejection(context, request));
        let rejection = rejection.flatten();
        let charged = if rejection.is_some() { 0 } else { partitions };
        self.charge(id, kind, charged);
        rejection
    }

    /// Charges a response to its client's quotas, and sets its throttle time.
    pub(in crate::api) fn charge_reply(
        &mut self,
        context: RequestContext,
        pieces: Vec<Bytes>,
    ) -> Result<Vec<Bytes>, WireError> {
        if matches!(context.to.api, ApiKey::Fetch | ApiKey::ShareFetch) {
            let bytes = pieces.iter().map(|piece| piece.len() as u64).sum();
            self.charge(context.connection, QuotaKind::ConsumerByteRate, bytes);
        }
        let connection = self.clients.connections.get(context.connection);
        let Some(until) = connection.and_then(|it| it.access.throttled_until) else {
            return Ok(pieces);
        };
        let time_ms = until.since(self.turn.now.ticks).0.div_ceil(1_000_000);
        let time_ms = i32::try_from(time_ms).unwrap_or(i32::MAX);
        throttle::with_throttle_time(context.to, pieces, time_ms)
    }

    /// Returns the most record bytes that the client's quota allows in one Fetch response. It is 0
    /// while the quota is used up, so that a new connection does not escape the throttling.
    pub(in crate::api) fn fetch_allowance(&self, id: ConnectionId) -> Option<usize> {
        if self.metadata.access().quotas.is_empty() {
            return None;
        }
        let kind = QuotaKind::ConsumerByteRate;
        let limit = self.clients.connections.get(id)?.access.limit(kind)?;
        if self.is_over_quota(id, kind) {
            return Some(0);
        }
        // One second's worth, so that consumers that share a quota take turns often.
        Some((limit.per_second as usize).max(1))
    }

    fn is_over_quota(&self, id: ConnectionId, kind: QuotaKind) -> bool {
        let connection = self.clients.connections.get(id);
        let limit = connection.and_then(|it| it.access.limit(kind));
        limit.is_some_and(|it| self.access.meter.delay(it, self.turn.now.ticks) > Span(0))
    }

    fn charge(&mut self, id: ConnectionId, kind: QuotaKind, amount: u64) {
        let now = self.turn.now.ticks;
        let Some(connection) = self.clients.connections.get_mut(id) else {
            return;
        };
        let Some(limit) = connection.access.limit(kind) else {
            return;
        };
        let until = now + self.access.meter.charge(limit, amount, now);
        match &mut connection.access.throttled_until {
            Some(before) => *before = until.max(*before),
            None if until > now => {
                connection.access.throttled_until = Some(until);
                if let Some(timings) = &mut connection.timings {
                    timings.on_paused(now);
                }
                self.access.counts.throttles += 1;
                self.turn.timers.set(until, Timer::Throttle(id));
            }
            None => {}
        }
        self.schedule_usage_report();
    }

    /// Resumes a throttled connection if its time is over, and otherwise sets the timer again.
    pub(crate) fn end_throttle(&mut self, id: ConnectionId) {
        let Some(connection) = self.clients.connections.get_mut(id) else {
            return;
        };
        match connection.access.throttled_until {
            Some(until) if until > self.turn.now.ticks => {
                self.turn.timers.set(until, Timer::Throttle(id));
            }
            Some(_) => {
                connection.access.throttled_until = None;
                if let Some(timings) = &mut connection.timings {
                    timings.on_resumed(self.turn.now.ticks, connection.inbound.has_whole_frame());
                }
                connection.note_request(self.turn.now.ticks);
                self.clients.connections.touch(id);
            }
            None => {}
        }
    }

    /// Returns how many partitions a request creates or deletes, or `None` for other requests.
    fn mutated_partitions(&self, request: &Request) -> Option<u64> {
        let existing = |name: &str, id| {
            let topic = self.metadata.find_topic(name, id);
            topic.map_or(0, |topic| u64::from(topic.partition_count()))
        };
        let nil = thalweg_cluster::Uuid::nil();
        let count = |count: i32| u64::try_from(count).ok();
        match request {
            Request::CreateTopics(request) if !request.validate_only => {
                let default = u64::from(self.config.defaults.partitions);
                let topics = request
                    .topics
                    .iter()
                    .filter(|it| existing(&it.name, nil) == 0);
                let sizes = topics.map(|topic| match topic.assignments.len() {
                    0 => count(topic.num_partitions).unwrap_or(default),
                    assigned => assigned as u64,
                });
                Some(sizes.sum())
            }
            Request::CreatePartitions(request) if !request.validate_only => {
                let added = request.topics.iter().map(|topic| {
                    (count(topic.count).unwrap_or(0)).saturating_sub(existing(&topic.name, nil))
                });
                Some(added.sum())
            }
            Request::DeleteTopics(request) => {
                let named = request.topic_names.iter().map(|name| existing(name, nil));
                let others = request
                    .topics
                    .iter()
                    .map(|topic| existing(topic.name.as_ref().map_or("", |it| it), topic.topic_id));
                Some(named.chain(others).sum())
            }
            _ => None,
        }
    }

    fn schedule_usage_report(&mut self) {
        if !std::mem::replace(&mut self.access.is_report_due, true) {
            let at = self.turn.now.ticks + REPORT_INTERVAL;
            self.turn.timers.set(at, Timer::QuotaUsage);
        }
    }

    /// Sends this shard's usage to shard 0, which passes that of all shards on to the others.
    pub(crate) fn report_usage(&mut self) {
        self.access.is_report_due = false;
        let mut usage = std::mem::take(&mut self.access.relayed_usage);
        let local = self.access.meter.take_unreported().into_iter();
        usage.extend(local.map(|(bucket, amount)| QuotaUsage {
            shard: self.id,
            bucket,
            amount,
        }));
        let usage: Arc<[QuotaUsage]> = usage.into();
        let message = || Message::Access(AccessMessage::QuotaUsage(usage.clone()));
        if self.id == ShardId::ZERO {
            self.turn.broadcast(message);
        } else {
            self.turn.send(ShardId::ZERO, message());
        }
    }

    pub(crate) fn on_usage(&mut self, usage: &[QuotaUsage]) {
        for used in usage.iter().filter(|used| used.shard != self.id) {
            (self.access.meter).add_remote(used.bucket, used.amount, self.turn.now.ticks);
        }
        if self.id == ShardId::ZERO {
            self.access.relayed_usage.extend_from_slice(usage);
            self.schedule_usage_report();
        }
    }
}

/// Builds THROTTLING_QUOTA_EXCEEDED for the versions that know it (KIP-599). Older clients are only
/// delayed.
fn rejection(context: RequestContext, request: &Request) -> Option<Result<Bytes, WireError>> {
    let (to, code) = (context.to, ErrorCode::ThrottlingQuotaExceeded.code());
    let message = Some("the client has exceeded its controller_mutation_rate".into());
    Some(match request {
        Request::CreateTopics(request) if to.version >= 6 => {
            let result = CreatableTopicResult::default().with_error_code(code);
            let result = result.with_error_message(message);
            let topics =
                (request.topics.iter()).map(|it| result.clone().with_name(it.name.clone()));
            reply::encode(
                to,
                &CreateTopicsResponse::default().with_topics(topics.collect()),
            )
        }
        Request::CreatePartitions(request) if to.version >= 3 => {
            let result = CreatePartitionsTopicResult::default().with_error_code(code);
            let result = result.with_error_message(message);
            let topics =
                (request.topics.iter()).map(|it| result.clone().with_name(it.name.clone()));
            let response = CreatePartitionsResponse::default().with_results(topics.collect());
            reply::encode(to, &response)
        }
        Request::DeleteTopics(request) if to.version >= 5 => {
            let result = DeletableTopicResult::default().with_error_code(code);
            let result = result.with_error_message(message);
            let named = request.topic_names.iter();
            let named = named.map(|name| result.clone().with_name(Some(name.clone())));
            let others = request
                .topics
                .iter()
                .map(|it| (result.clone().with_name(it.name.clone())).with_topic_id(it.topic_id));
            let results = named.chain(others).collect();
            reply::encode(to, &DeleteTopicsResponse::default().with_responses(results))
        }
        _ => return None,
    })
}
