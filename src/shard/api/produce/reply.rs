//! Builds the response to a completed Produce request.

use std::iter::Map;
use std::ops::Range;

use bytes::Bytes;

use crate::api::fields::text;
use crate::api::leader_hints::add_produce_leader_hints;
use crate::clients::Clients;
use crate::machine::Shard;
use crate::view::BrokerView;
use thalweg_cluster::Uuid;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::produce_response::{
    BatchIndexAndErrorMessage, PartitionProduceResponse, TopicProduceResponse,
};
use thalweg_wire::messages::{ProduceResponse, TopicName};
use thalweg_wire::produce_reply::{self, PartitionReply, TopicReply};

use super::call::{Part, ProduceCall};

/// The largest response that is copied to its connection's buffer. A larger one keeps its own.
const COPIED_BYTES_MAX: usize = 16 << 10;

impl Shard {
    pub(in crate::api) fn reply_to_produce(&mut self, call: &ProduceCall) {
        if let Some(traffic) = &mut self.requests.topic_traffic {
            let client = self.clients.client_row(call.context.connection);
            call.count_traffic(traffic, &self.metadata, client, self.turn.now);
        }
        let Some(slot) = call.context.slot else {
            let timed = self.clients.connections.timed(call.context.connection);
            if let Some(((stats, timings), slot)) = timed.zip(call.timed_slot) {
                stats.on_appended(timings, slot, self.turn.now.ticks);
            }
            return call.complete_acks_zero(&mut self.clients);
        };
        if call.parts.iter().any(Part::is_led_elsewhere) || !call.invalid_records.is_empty() {
            return self.respond(call.context, &call.detailed_response(&self.view()));
        }
        let buffer = std::mem::take(&mut self.requests.produce_reply);
        let topics = call.topic_replies(|position| call.partition_reply(position));
        let id = call.context.connection;
        match produce_reply::encode_in(buffer, call.context.to, topics) {
            Ok(frame) if frame.len() <= COPIED_BYTES_MAX && !self.is_throttled(id) => {
                self.count_reply(&call.context, frame.len());
                self.clients.connections.reply_with_copy(id, slot, &frame);
                self.requests.produce_reply = frame;
            }
            frame => self.send_frame(call.context, frame.map(Bytes::from)),
        }
    }
}

impl ProduceCall {
    /// Returns the topics of the response. `reply` gives the result at a position of `parts`.
    #[inline]
    pub(super) fn topic_replies<'a, F>(
        &'a self,
        reply: F,
    ) -> impl ExactSizeIterator<Item = TopicReply<'a, Map<Range<usize>, F>>>
    where
        F: Fn(usize) -> PartitionReply<'a> + Copy,
    {
        let topics = self.request.topics.iter().enumerate();
        topics.map(move |(position, topic)| {
            let (name, id) = self.request.topic(position);
            TopicReply {
                name,
                id: id.into_bytes(),
                partitions: topic.partitions.clone().map(reply),
            }
        })
    }

    #[inline]
    pub(super) fn partition_reply(&self, position: usize) -> PartitionReply<'_> {
        let blank = PartitionReply {
            index: self.request.partitions[position].index,
            error: ErrorCode::None,
            base_offset: -1,
            log_append_time: -1,
            log_start_offset: -1,
            blamed_record: None,
            message: None,
        };
        match &self.parts[position].outcome {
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

    /// Builds a Produce response with leader hints (KIP-951) and all invalid records. This is rare,
    /// so it uses the slower `kafka-protocol` encoder.
    #[cold]
    fn detailed_response(&self, view: &BrokerView<'_>) -> ProduceResponse {
        let topics = self.topic_replies(|position| self.partition_reply(position));
        let topics = topics.map(|topic| {
            TopicProduceResponse::default()
                .with_name(TopicName(text(topic.name)))
                .with_topic_id(Uuid::from_bytes(topic.id))
                .with_partition_responses(topic.partitions.map(partition_response).collect())
        });
        let mut response = ProduceResponse::default().with_responses(topics.collect());
        add_produce_leader_hints(view, self.context.connection, &mut response);
        self.name_invalid_records(&mut response);
        response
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

fn partition_response(reply: PartitionReply<'_>) -> PartitionProduceResponse {
    let text = reply.message.map(text);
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
