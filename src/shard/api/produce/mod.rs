//! Produce 3-13: appends batches to their partitions, and replies when they are durable.
//!
//! A large request is validated and forwarded in slices, one per turn: 100 MiB at once blocked the
//! other connections of the core for 100 to 400 ms (`benches/stalls`). No later request of its
//! connection is decoded before the last slice, which keeps batches in order.

pub mod call;
pub mod conversions;
pub mod mirror;

use bytes::Bytes;

use crate::api::authorize::RefusedTopics;
use crate::api::calls::Call;
use crate::api::error::ApiError;
use crate::api::leader_hints::add_produce_leader_hints;
use crate::clients::Clients;
use crate::machine::Shard;
use crate::message::{
    AckWait, Message, PartIndex, PartsByShard, ProducePart, RequestContext, Results, TransactionOf,
    Verification,
};
use crate::metadata::MetadataCopy;
use crate::timers::{Token, TokenOwner};
use crate::turn::Turn;
use crate::view::BrokerView;
use crate::workarounds::Workaround;
use thalweg_base::limits::PRODUCE_BYTES_PER_TURN_MAX;
use thalweg_base::stages::AppendStages;
use thalweg_base::{ShardId, Span};
use thalweg_cluster::{PartitionLocation, Topic};
use thalweg_log::{Appended, Conversion, LogError};
use thalweg_runtime::ConnectionId;
use thalweg_wire::batch::{CheckedBatch, Codec, check_produced};
use thalweg_wire::messages::produce_request::PartitionProduceData;
use thalweg_wire::messages::produce_response::{
    BatchIndexAndErrorMessage, PartitionProduceResponse, TopicProduceResponse,
};
use thalweg_wire::messages::{ProduceRequest, ProduceResponse};
use thalweg_wire::produce_reply::{self, PartitionReply, TopicReply};
use thalweg_wire::{ErrorCode, StrBytes};

use call::{Part, ProduceCall, Unread};

/// The first version that allows zstd batches (KIP-110).
const ZSTD_SINCE: i16 = 7;

/// The first version with TRANSACTION_ABORTABLE (KIP-890). In later versions the broker also adds
/// partitions to transactions implicitly.
const ABORTABLE_SINCE: i16 = 11;

/// The fixed cost of a partition against the per-turn byte budget.
const PART_BYTES: usize = 256;

/// The batches of a Produce request that are forwarded in one turn.
struct Slice {
    by_owner: PartsByShard,
    /// The batches that need recompression, in request order.
    conversions: Vec<(PartIndex, Conversion)>,
}

impl Shard {
    pub(in crate::api) fn produce(
        &mut self,
        mut context: RequestContext,
        request: ProduceRequest,
        refused: RefusedTopics,
    ) {
        if mirror::is_mirror_append(&request) {
            return self.append_mirrored(context, request, refused);
        }
        let timed_slot = context.slot;
        let disconnects = &self.requests.disconnects;
        if request.acks == 0 {
            expect_no_reply(&mut self.clients, &mut context);
        } else if disconnects.is_due_at_produce(context.connection, self.turn.now.ticks) {
            return self.disconnect_at(context);
        }
        let timeout = Span::millis(u64::try_from(request.timeout_ms).unwrap_or(0));
        let until = self.turn.now.ticks + timeout;
        let topics = request.topic_data.iter();
        let part_count = topics.map(|topic| topic.partition_data.len()).sum();
        let memory = &self.clients.connections.request_memory;
        let call = Box::new(ProduceCall {
            context,
            timed_slot,
            topics: Vec::with_capacity(request.topic_data.len()),
            parts: Vec::with_capacity(part_count),
            missing: 0,
            _reserved: memory.reserve_produce(context.bytes),
            unread: Unread {
                acks: request.acks,
                refused,
                wait: match request.acks {
                    0 => AckWait::Nothing,
                    1 => AckWait::Leader(until),
                    _ => AckWait::Replicas(until),
                },
                transaction: request.transactional_id.map(|id| id.as_str().into()),
                topics: request.topic_data.into_iter(),
                partitions: Vec::new().into_iter(),
            },
        });
        let token = self.turn.next_token(TokenOwner::Call);
        let first = true;
        self.forward_slice(token, call, first);
    }

    /// Forwards the next slice of the next request.
    pub(crate) fn continue_long_produces(&mut self) {
        let Some(token) = self.requests.long.produces.pop_front() else {
            return;
        };
        match self.requests.calls.close(token) {
            Some(Call::Produce(call)) => self.forward_slice(token, call, false),
            Some(Call::Mirror(call)) => self.forward_mirror_slice(token, call, false),
            _ => {}
        }
    }

    /// Forwards one slice to the owners.
    fn forward_slice(&mut self, token: Token, mut call: Box<ProduceCall>, first: bool) {
        let slice = call.next_slice(&self.metadata);
        let (by_owner, whole) = (&slice.by_owner, !call.has_unread());
        let id = call.context.connection;
        if first {
            self.note_routed(id, by_owner.iter().map(|(owner, _)| *owner));
        }
        if !slice.conversions.is_empty() {
            return self.convert_slice(token, call, slice);
        }
        call.missing += by_owner.len();
        if whole && call.missing == 0 {
            if !first {
                self.clients.resume_decoding(id);
            }
            return self.conclude_produce(call);
        }
        if whole {
            call.time_forwarded(&mut self.clients, self.turn.now.ticks);
        }
        let wait = call.unread.wait;
        self.requests.calls.open(token, Call::Produce(call));
        send_to_owners(&mut self.turn, token, id, slice.by_owner, wait);
        if !whole {
            self.requests.long.produces.push_back(token);
            self.clients.hold_decoding(id);
        } else if !first {
            self.clients.resume_decoding(id);
        }
    }

    /// Handles the append results that an owning shard returns.
    pub(crate) fn on_produced(
        &mut self,
        token: Token,
        parts: Results<Appended>,
        stages: AppendStages,
    ) {
        let call = match self.requests.calls.get_mut(token) {
            Some(Call::Produce(call)) => call,
            Some(Call::Markers(_)) => return self.on_markers_written(token, parts),
            Some(Call::Mirror(_)) => return self.on_mirrored(token, parts, stages),
            _ => return,
        };
        let mut converted_bytes = 0;
        let knows_abortable = call.context.to.version >= ABORTABLE_SINCE;
        let (connections, id) = (&self.clients.connections, call.context.connection);
        let to_api_error = |error| match error {
            LogError::DuplicateSequence { .. }
                if connections.needs(id, Workaround::ConfirmOldRetry) =>
            {
                ApiError::code_only(ErrorCode::DuplicateSequenceNumber)
            }
            error => ApiError::from(error).for_client(knows_abortable),
        };
        let last = parts.last().map(|(part_index, _)| *part_index);
        for (part_index, outcome) in parts {
            let part = &mut call.parts[part_index.0 as usize];
            part.outcome = Some(outcome.map_err(to_api_error));
            converted_bytes += std::mem::take(&mut part.converted_bytes);
        }
        call.missing -= 1;
        if call.is_complete() {
            call.time_appended(&mut self.clients, last, stages, self.turn.now.ticks);
            self.end_produce(token);
        }
        if converted_bytes > 0 {
            self.release_converted(converted_bytes);
        }
    }

    /// Removes a completed Produce from the in-flight calls and responds to it.
    fn end_produce(&mut self, token: Token) {
        if let Some(Call::Produce(call)) = self.requests.calls.close(token) {
            self.conclude_produce(call);
            self.after_brief_call();
        }
    }

    pub(super) fn reply_to_produce(&mut self, call: &ProduceCall) {
        if let Some(traffic) = &mut self.requests.topic_traffic {
            let client = self.clients.client_row(call.context.connection);
            call.count_traffic(traffic, &self.metadata, client);
        }
        if call.context.slot.is_none() {
            let timed = self.clients.connections.timed(call.context.connection);
            if let Some(((stats, timings), slot)) = timed.zip(call.timed_slot) {
                stats.on_appended(timings, slot, self.turn.now.ticks);
            }
            return call.complete_acks_zero(&mut self.clients);
        }
        if call.parts.iter().any(Part::is_led_elsewhere) {
            return self.respond(call.context, &call.response_with_leader_hints(&self.view()));
        }
        let mut parts = &call.parts[..];
        let topics = call.topics.iter().enumerate().map(|(topic, (name, id))| {
            let count = parts.iter().take_while(|part| part.topic == topic).count();
            let (of_topic, others) = parts.split_at(count);
            parts = others;
            TopicReply {
                name,
                id: id.into_bytes(),
                partitions: of_topic.iter().map(partition_reply),
            }
        });
        let frame = produce_reply::encode(call.context.to, topics);
        self.send_frame(call.context, frame);
    }
}

fn send_to_owners(
    turn: &mut Turn,
    token: Token,
    from: ConnectionId,
    by_owner: PartsByShard,
    wait: AckWait,
) {
    for (shard, parts) in by_owner {
        let message = Message::Produce {
            token,
            connection: Some(from),
            parts,
            wait,
        };
        turn.send(shard, message);
    }
}

/// Frees the reply slot of an acks=0 request, which still counts as in flight.
fn expect_no_reply(clients: &mut Clients, context: &mut RequestContext) {
    let Some(slot) = context.slot.take() else {
        return;
    };
    if let Some(connection) = clients.connections.get_mut(context.connection) {
        connection.slots.fill(slot, Vec::new());
        connection.unacknowledged += 1;
    }
}

fn check_part(
    metadata: &MetadataCopy,
    topic: &Topic,
    index: i32,
    acks: i16,
) -> Result<PartitionLocation, ApiError> {
    if !(-1..=1).contains(&acks) {
        let message = format!("invalid acks {acks}: it can be -1 (all), 1 (leader) or 0 (none)");
        return Err(ApiError::new(ErrorCode::InvalidRequiredAcks, message));
    }
    let location = metadata.led_partition(topic, index)?;
    if topic.is_internal() {
        let message = format!("Cannot append to internal topic {}", topic.name);
        return Err(ApiError::new(ErrorCode::InvalidTopicException, message));
    }
    if metadata.is_leaderless(location.shard) {
        let message = "the disk of this partition has failed; it has no leader until the \
                           broker is restarted";
        return Err(ApiError::new(ErrorCode::KafkaStorageError, message));
    }
    Ok(location)
}

impl ProduceCall {
    /// Builds a Produce response with leader hints (KIP-951). This is rare, so it uses the slower
    /// `kafka-protocol` encoder.
    fn response_with_leader_hints(&self, view: &BrokerView<'_>) -> ProduceResponse {
        let topics = self.topics.iter().enumerate().map(|(topic, (name, id))| {
            let of_topic = self.parts.iter().filter(|part| part.topic == topic);
            TopicProduceResponse::default()
                .with_name(name.clone())
                .with_topic_id(*id)
                .with_partition_responses(of_topic.map(partition_response).collect())
        });
        let mut response = ProduceResponse::default().with_responses(topics.collect());
        add_produce_leader_hints(view, self.context.connection, &mut response);
        response
    }

    /// Validates the next batches: at least one, and otherwise up to `PRODUCE_BYTES_PER_TURN_MAX`.
    fn next_slice(&mut self, metadata: &MetadataCopy) -> Slice {
        let mut slice = Slice {
            // The requests of a steered client have one owner.
            by_owner: Vec::with_capacity(1),
            conversions: Vec::new(),
        };
        let mut bytes = 0;
        loop {
            let Some(next) = self.unread.partitions.as_slice().first() else {
                let Some(topic) = self.unread.topics.next() else {
                    return slice;
                };
                self.topics.push((topic.name, topic.topic_id));
                self.unread.partitions = topic.partition_data.into_iter();
                continue;
            };
            // Partitions without records take time as well.
            let more = PART_BYTES + next.records.as_ref().map_or(0, Bytes::len);
            if bytes > 0 && bytes + more > PRODUCE_BYTES_PER_TURN_MAX.as_usize() {
                break;
            }
            bytes += more;
            if let Some(partition) = self.unread.partitions.next() {
                self.add_batch(metadata, partition, &mut slice);
            }
        }
        slice
    }

    fn add_batch(
        &mut self,
        metadata: &MetadataCopy,
        partition: PartitionProduceData,
        slice: &mut Slice,
    ) {
        let topic = self.topics.len() - 1;
        let (name, id) = &self.topics[topic];
        let found = match self.unread.refused.get(&topic) {
            Some(error) => Err(error.clone()),
            None => metadata.find_topic(name, *id),
        };
        let checked = found.and_then(|found| {
            let location = check_part(metadata, found, partition.index, self.unread.acks)?;
            let transaction = self.unread.transaction.as_ref();
            let batch = check_batch(partition.records, self.context, transaction.is_some())?;
            let configs = &metadata.topic_configs;
            let conversion = configs.conversion(found, batch.codec);
            let transaction = transaction.filter(|_| batch.header.is_transactional());
            let unverified = transaction.map(|id| {
                Box::new(TransactionOf {
                    id: id.clone(),
                    place: (found.name.clone(), partition.index),
                    joins: self.context.to.version > ABORTABLE_SINCE,
                    verification: Verification::Needed,
                })
            });
            let part = ProducePart {
                place: PartIndex(self.parts.len() as u32),
                stream: location.stream,
                batch,
                unverified,
            };
            Ok((location.shard, part, conversion))
        });
        let mut part = Part {
            topic,
            index: partition.index,
            records: 0,
            bytes: 0,
            converted_bytes: 0,
            outcome: None,
        };
        match checked {
            Ok((owner, valid, conversion)) => {
                part.records = valid.batch.header.count.unsigned_abs();
                part.bytes = valid.batch.bytes.len() as u32;
                let conversion = conversion.map(|conversion| (valid.place, conversion));
                slice.conversions.extend(conversion);
                push_batch(&mut slice.by_owner, owner, valid);
            }
            Err(error) => part.outcome = Some(Err(error)),
        }
        self.parts.push(part);
    }

    /// Completes an acks=0 request. As in Kafka, an error closes the connection, because there is
    /// no reply to report it.
    fn complete_acks_zero(&self, clients: &mut Clients) {
        let id = self.context.connection;
        if let Some(connection) = clients.connections.get_mut(id) {
            connection.unacknowledged -= 1;
        }
        let error = self.parts.iter().find_map(|part| match &part.outcome {
            Some(Err(error)) => Some(error.code),
            Some(Ok(_)) | None => None,
        });
        if let Some(code) = error {
            let why = format!("a Produce request with acks=0 failed with {code}");
            clients.connections.refuse(id, &why, false);
        }
        clients.connections.touch(id);
    }
}

fn check_batch(
    records: Option<Bytes>,
    context: RequestContext,
    transactional: bool,
) -> Result<CheckedBatch, ApiError> {
    let batch = check_produced(&records.unwrap_or_default())?;
    if batch.header.is_transactional() && !transactional {
        let message = "the batch is transactional, and the request has no transactional id";
        let code = ErrorCode::TransactionalIdAuthorizationFailed;
        return Err(ApiError::new(code, message));
    }
    if batch.codec == Codec::Zstd && context.to.version < ZSTD_SINCE {
        let message = "zstd needs Produce version 7 or later";
        return Err(ApiError::new(
            ErrorCode::UnsupportedCompressionType,
            message,
        ));
    }
    Ok(batch)
}

/// Adds a batch to the list of the shard `owner`, creating that if needed.
#[inline]
fn push_batch(by_owner: &mut PartsByShard, owner: ShardId, part: ProducePart) {
    match by_owner.iter_mut().rfind(|(other, _)| *other == owner) {
        Some((_, parts)) => parts.push(part),
        None => by_owner.push((owner, vec![part])),
    }
}

fn partition_response(part: &Part) -> PartitionProduceResponse {
    let reply = partition_reply(part);
    let text = reply
        .message
        .map(|text| StrBytes::from_string(text.to_owned()));
    let blamed = reply.blamed_record.map(|record| {
        BatchIndexAndErrorMessage::default()
            .with_batch_index(record as i32)
            .with_batch_index_error_message(text.clone())
    });
    PartitionProduceResponse::default()
        .with_index(reply.index)
        .with_error_code(reply.error.code())
        .with_base_offset(reply.base_offset)
        .with_log_append_time_ms(reply.log_append_time)
        .with_log_start_offset(reply.log_start_offset)
        .with_record_errors(blamed.into_iter().collect())
        .with_error_message(text)
}

fn partition_reply(part: &Part) -> PartitionReply<'_> {
    let blank = PartitionReply {
        index: part.index,
        error: ErrorCode::None,
        base_offset: -1,
        log_append_time: -1,
        log_start_offset: -1,
        blamed_record: None,
        message: None,
    };
    match &part.outcome {
        Some(Ok(appended)) => PartitionReply {
            base_offset: appended.base_offset.0,
            log_append_time: appended.log_append_time,
            log_start_offset: appended.log_start.0,
            ..blank
        },
        Some(Err(error)) => PartitionReply {
            error: error.code,
            blamed_record: error.record,
            message: error.message.as_deref(),
            ..blank
        },
        None => unreachable!("an owner left out a part"),
    }
}
