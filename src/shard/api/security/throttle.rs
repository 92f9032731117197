//! Enforces client quotas. As in Kafka (KIP-219), a response leaves at once and carries the
//! throttle time, and the connection is not read for that long.

use std::sync::Arc;

use bytes::Bytes;

use crate::api::error::ApiError;
use crate::machine::Shard;
use crate::message::{AccessMessage, Message, RequestContext};
use crate::timers::Timer;
use thalweg_access::quota::{QuotaKind, QuotaUsage};
use thalweg_base::{ShardId, Span};
use thalweg_runtime::ConnectionId;
use thalweg_wire::{ApiKey, ErrorCode, WireError, throttle};

/// A shard has no clock within a turn, so `request_percentage` charges this per request, and one
/// nanosecond per byte. Both are about what a Produce request costs.
const REQUEST_COST: Span = Span::micros(10);

/// How long a shard collects usage before it reports it to the others.
const REPORT_INTERVAL: Span = Span::millis(100);

impl Shard {
    /// Charges a request to its client's quotas of bytes and time.
    #[inline]
    pub(in crate::api) fn charge_request(
        &mut self,
        context: RequestContext,
        client_id: Option<&str>,
    ) {
        if !self.metadata.access().quotas.is_empty() {
            self.charge_to_quotas(context, client_id.unwrap_or_default());
        }
    }

    #[inline(never)]
    fn charge_to_quotas(&mut self, context: RequestContext, client_id: &str) {
        let id = context.connection;
        let Some(connection) = self.clients.connections.get_mut(id) else {
            return;
        };
        let access = &mut connection.access;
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
            ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => return,
            ApiKey::Produce => self.charge(id, QuotaKind::ProducerByteRate, bytes),
            _ => {}
        }
        self.charge(id, QuotaKind::RequestPercentage, REQUEST_COST.0 + bytes);
    }

    /// Charges the partitions that a request creates or deletes in one topic (KIP-599).
    ///
    /// # Errors
    /// The quota was used up before this topic. Versions that do not know this error are delayed
    /// instead.
    pub(in crate::api) fn charge_mutation(
        &mut self,
        context: RequestContext,
        partitions: u32,
    ) -> Result<(), ApiError> {
        if self.metadata.access().quotas.is_empty() {
            return Ok(());
        }
        let (id, kind) = (context.connection, QuotaKind::ControllerMutationRate);
        let strict_since = match context.to.api {
            ApiKey::CreateTopics => 6,
            ApiKey::CreatePartitions => 3,
            _ => 5,
        };
        if context.to.version < strict_since {
            self.charge(id, kind, partitions.into());
        } else if !self.try_charge_mutation(id, partitions) {
            // This sets the throttle time, after which the client retries.
            self.charge(id, kind, 0);
            let message = "the client has exceeded its controller_mutation_rate";
            return Err(ApiError::new(ErrorCode::ThrottlingQuotaExceeded, message));
        }
        Ok(())
    }

    /// Charges the partitions of one topic and returns true, unless the client's mutation quota is
    /// used up. It never throttles the connection.
    pub(in crate::api) fn try_charge_mutation(
        &mut self,
        id: ConnectionId,
        partitions: u32,
    ) -> bool {
        let kind = QuotaKind::ControllerMutationRate;
        let connection = self.clients.connections.get(id);
        let limit = connection.and_then(|it| it.access.limit(kind));
        // A connection still has its limits after the last quota is removed.
        let Some(limit) = limit.filter(|_| !self.metadata.access().quotas.is_empty()) else {
            return true;
        };
        if self.is_over_quota(id, kind) {
            return false;
        }
        (self.access.meter).charge(limit, partitions.into(), self.turn.now.ticks);
        self.schedule_usage_report();
        true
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

    /// Returns whether a response on this connection must carry a throttle time.
    #[inline]
    pub(in crate::api) fn is_throttled(&self, id: ConnectionId) -> bool {
        let connection = || self.clients.connections.get(id);
        !self.metadata.access().quotas.is_empty()
            && connection().is_some_and(|it| it.access.throttled_until.is_some())
    }

    /// Returns the most record bytes that the client's quota allows in one Fetch or ShareFetch. It
    /// is 0 while the quota is used up, so that a new connection does not escape the throttling.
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
