//! Holds back the requests whose responses can be large while the memory for responses is used up.
//!
//! Such a request has no empty response, so it waits until there is memory, before all fetches.
//! The one with the smallest estimated response goes first. A response that is assembled in later
//! turns is not counted until it is complete, so only a few of them are in flight at a time.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::machine::Shard;
use crate::message::RequestContext;
use crate::metadata::MetadataCopy;
use crate::reservation::Reservation;
use crate::timers::Timer;
use thalweg_base::{ByteCount, Span, Ticks};
use thalweg_runtime::ConnectionId;
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::{ApiKey, Request, RequestHeader, StrBytes, request};

use super::has_large_response;

/// Response sizes are estimated in entries. One is a partition in Metadata, of about 40 bytes. A
/// response with no more than this never waits.
const SMALL_ENTRIES_MAX: usize = 200;
/// The configs of one resource.
const CONFIG_ENTRIES: usize = 60;
/// A response whose size follows from the state of other shards.
const UNKNOWN_ENTRIES: usize = 5_000;
/// The response to a request that is too large to decode in one turn.
const LONG_REQUEST_ENTRIES: usize = 50_000;

/// One large response may be in flight for each 4 MiB of `request.memory.bytes`.
const BYTES_PER_RESPONSE: ByteCount = ByteCount::mib(4);
/// A response counts as in flight for this long at most, so that requests that wait for a stalled
/// disk or for the controller do not block all others.
const IN_FLIGHT_WAIT_MAX: Span = Span::millis(500);
const POLL_WAIT: Span = Span::millis(10);
/// The held requests that start in one turn.
const STARTED_PER_TURN_MAX: usize = 16;

/// The requests with large responses that wait for memory or are in flight.
#[derive(Debug, Default)]
pub struct LargeResponses {
    /// A connection has one at most, because its later requests are not decoded.
    held: BTreeMap<ConnectionId, HeldRequest>,
    /// The estimated entries and the arrival of each held request.
    order: BTreeSet<(usize, Ticks, ConnectionId)>,
    /// The sum of `HeldRequest::bytes`.
    held_bytes: usize,
    in_flight: Vec<RequestContext>,
    /// The time of the `Timer::HeldRequests` that was set last.
    next_poll: Ticks,
}

/// A request that is kept encoded, because that form is smaller and pins no receive buffer.
#[derive(Debug)]
struct HeldRequest {
    context: RequestContext,
    header: RequestHeader,
    body: Bytes,
    /// Whether the body can be decoded in one turn.
    is_short: bool,
    entries: usize,
    /// The memory of the body, and of the connection's later requests.
    bytes: usize,
    /// The request memory of the body.
    reserved: Reservation,
}

impl LargeResponses {
    fn insert(&mut self, request: HeldRequest) {
        let id = request.context.connection;
        self.order
            .insert((request.entries, request.context.since, id));
        self.held_bytes += request.bytes;
        self.held.insert(id, request);
    }

    fn remove(&mut self, id: ConnectionId) -> Option<HeldRequest> {
        let request = self.held.remove(&id)?;
        self.order
            .remove(&(request.entries, request.context.since, id));
        self.held_bytes -= request.bytes;
        Some(request)
    }

    /// Returns the connection to close while the held requests take more than half of `memory`.
    fn excess(&self, memory: ByteCount) -> Option<ConnectionId> {
        if self.held_bytes <= memory.as_usize() / 2 {
            return None;
        }
        let largest = self.held.values().max_by_key(|it| it.bytes)?;
        Some(largest.context.connection)
    }

    /// Returns whether one more response may be in flight. `memory` is `request.memory.bytes`.
    fn has_capacity(&mut self, memory: ByteCount, now: Ticks) -> bool {
        self.in_flight
            .retain(|it| now.since(it.since) < IN_FLIGHT_WAIT_MAX);
        (self.in_flight.len() as u64) < (memory.0 / BYTES_PER_RESPONSE.0).max(1)
    }
}

impl Shard {
    /// Starts or holds a request. `request` is `None` if `body` is too large to decode in one turn.
    /// An ordinary Produce or Fetch does not come here.
    #[inline(never)]
    pub(super) fn start_or_hold(
        &mut self,
        context: RequestContext,
        header: RequestHeader,
        body: Bytes,
        request: Option<Request>,
    ) {
        if self.clients.connections.reply_memory.is_full() {
            // Small responses add up if a client pipelines its requests and does not read.
            self.clients.connections.limit_unsent(context.connection);
            self.poll_held_requests();
        }
        let entries = estimated_entries(&self.metadata, &header, request.as_ref());
        if entries > SMALL_ENTRIES_MAX {
            if !self.requests.large.held.is_empty() || !self.may_start_large() {
                return self.hold_request(context, header, &body, entries, request.is_some());
            }
            self.count_in_flight(context);
        }
        self.start_request(context, header, body, request);
    }

    /// Handles the response to a request other than Produce and Fetch.
    #[inline(never)]
    pub(super) fn on_other_response(&mut self, context: RequestContext) {
        if has_large_response(context.to.api) {
            self.clients.resume_decoding(context.connection);
        }
        let (large, key) = (&mut self.requests.large, (context.connection, context.slot));
        let mut in_flight = large.in_flight.iter();
        let Some(index) = in_flight.position(|it| (it.connection, it.slot) == key) else {
            return;
        };
        large.in_flight.swap_remove(index);
        if !large.held.is_empty() {
            let now = self.turn.now.ticks;
            self.turn.timers.set(now, Timer::HeldRequests);
        }
    }

    /// Starts the held requests for which there is memory.
    pub(super) fn resume_held_requests(&mut self) {
        for _ in 0..STARTED_PER_TURN_MAX {
            let first = self.requests.large.order.first().map(|(_, _, id)| *id);
            let first = first.filter(|_| self.may_start_large());
            let Some(held) = first.and_then(|id| self.requests.large.remove(id)) else {
                break;
            };
            drop(held.reserved);
            self.clients.resume_decoding(held.context.connection);
            self.count_in_flight(held.context);
            // A short body was decoded before it was held, so this does not fail.
            let decode = || request::decode(&held.header, held.body.clone()).ok();
            let request = held.is_short.then(decode).flatten();
            self.start_request(held.context, held.header, held.body, request);
            if self.clients.budget.is_spent() {
                break;
            }
        }
        let connections = &mut self.clients.connections;
        if connections.reply_memory.is_full() || !self.requests.large.held.is_empty() {
            return self.poll_held_requests();
        }
        connections.reply_memory.is_holding = false;
        connections.restore_unsent_limits();
    }

    /// Drops the held request of a closed connection.
    pub(crate) fn drop_held_request(&mut self, id: ConnectionId) {
        self.requests.large.remove(id);
    }

    fn start_request(
        &mut self,
        context: RequestContext,
        header: RequestHeader,
        body: Bytes,
        request: Option<Request>,
    ) {
        if has_large_response(header.api) {
            self.clients.hold_decoding(context.connection);
        }
        if let Some(Request::DescribeConfigs(it)) = &request {
            // Each resource counts as one request, so that a turn builds one large response at
            // most. Nothing is sent during a turn, and a small broker closes a connection as
            // stalled after 2 s without a completed send.
            self.clients.budget.requests += it.resources.len();
        }
        match request {
            Some(request) => self.handle_request(context, request, header.client_id),
            None => self.decode_offloaded(context, header, body),
        }
    }

    fn may_start_large(&mut self) -> bool {
        let (memory, now) = (self.config.request_memory, self.turn.now.ticks);
        !self.clients.connections.reply_memory.is_full()
            && self.requests.large.has_capacity(memory, now)
    }

    fn count_in_flight(&mut self, context: RequestContext) {
        let since = self.turn.now.ticks;
        let started = RequestContext { since, ..context };
        self.requests.large.in_flight.push(started);
    }

    fn hold_request(
        &mut self,
        context: RequestContext,
        mut header: RequestHeader,
        body: &[u8],
        entries: usize,
        is_short: bool,
    ) {
        self.clients.hold_decoding(context.connection);
        let later_bytes = self.clients.shrink_inbound(context.connection);
        let copy = |text: StrBytes| StrBytes::from_string(text.to_string());
        header.client_id = header.client_id.map(copy);
        let id_bytes = header.client_id.as_ref().map_or(0, |it| it.len());
        self.requests.large.insert(HeldRequest {
            context,
            header,
            body: Bytes::copy_from_slice(body),
            is_short,
            entries,
            bytes: body.len() + id_bytes + later_bytes,
            reserved: self.clients.reserve_request(body.len()),
        });
        // Producers need the other half of the request memory.
        while let Some(id) = self.requests.large.excess(self.config.request_memory) {
            self.requests.large.remove(id);
            let why = "too many requests wait for the memory of responses (request.memory.bytes)";
            self.clients.connections.refuse(id, &why, true);
        }
        self.poll_held_requests();
    }

    /// Makes the shard wake up soon, to close stalled connections and to `resume_held_requests`.
    fn poll_held_requests(&mut self) {
        self.clients.connections.reply_memory.is_holding = true;
        let (large, now) = (&mut self.requests.large, self.turn.now.ticks);
        if large.next_poll <= now {
            large.next_poll = now + POLL_WAIT;
            self.turn.timers.set(large.next_poll, Timer::HeldRequests);
        }
    }
}

/// Estimates the size of a response. It is 0 for an API whose responses are about as large as its
/// requests, or that producers, consumers and group members need to go on.
fn estimated_entries(
    metadata: &MetadataCopy,
    header: &RequestHeader,
    request: Option<&Request>,
) -> usize {
    match (header.api, request) {
        (_, Some(Request::Metadata(it))) => {
            // In version 0, an empty list means all topics.
            let named = it.topics.as_deref();
            let named = named.filter(|topics| header.version > 0 || !topics.is_empty());
            metadata_entries(metadata, named)
        }
        (_, Some(Request::DescribeConfigs(it))) => it.resources.len() * CONFIG_ENTRIES,
        (_, Some(Request::CreateTopics(it))) => it.topics.len() * CONFIG_ENTRIES,
        (ApiKey::Metadata | ApiKey::DescribeConfigs | ApiKey::CreateTopics, None) => {
            LONG_REQUEST_ENTRIES
        }
        // A consumer needs this to start, so it goes first.
        (ApiKey::OffsetFetch, _) => SMALL_ENTRIES_MAX + 1,
        (api, _) if has_large_response(api) || lists_state(api) => UNKNOWN_ENTRIES,
        _ => 0,
    }
}

/// Counts the topics and partitions of a Metadata response.
fn metadata_entries(metadata: &MetadataCopy, named: Option<&[MetadataRequestTopic]>) -> usize {
    let Some(named) = named else {
        let Some(image) = metadata.image() else {
            return 0;
        };
        // Only the first topics are visited, because a cached response must stay cheap.
        let first = image.topics().take(SMALL_ENTRIES_MAX);
        let partitions: usize = first.map(|it| it.partition_count() as usize).sum();
        return image.topic_count() + partitions;
    };
    let entries = named.iter().map(|topic| {
        let name = topic.name.as_ref().map_or("", |name| name.0.as_str());
        let found = metadata.find_topic(name, topic.topic_id);
        1 + found.map_or(0, |it| it.partition_count() as usize)
    });
    entries.sum()
}

/// Returns whether the size of the API's response follows from the state that it lists.
fn lists_state(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::ConsumerGroupDescribe
            | ApiKey::ShareGroupDescribe
            | ApiKey::StreamsGroupDescribe
            | ApiKey::DescribeShareGroupOffsets
            | ApiKey::DescribeTransactions
            | ApiKey::ListTransactions
            | ApiKey::DescribeTopicPartitions
            | ApiKey::ListConfigResources
            | ApiKey::ListPartitionReassignments
            | ApiKey::DescribeAcls
            | ApiKey::DescribeClientQuotas
            | ApiKey::DescribeUserScramCredentials
    )
}
