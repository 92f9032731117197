//! Encoding of ShareFetch and ShareAcknowledge responses.

use crate::api::error::ApiError;
use crate::connection::share_sessions::SessionError;
use crate::machine::Shard;
use crate::message::RequestContext;
use thalweg_base::Span;
use thalweg_wire::shares::{
    AcknowledgedPartition, AcknowledgedTopic, AcquiredRecords, FetchedPartition, FetchedTopic,
    ShareAcknowledgeResponse, ShareFetchResponse,
};
use thalweg_wire::{ErrorCode, StrBytes, reply, share_fetch_reply};

use super::by_topic;
use super::fetch::{Part, ShareCall};

impl Shard {
    pub(super) fn refuse_share_fetch(&mut self, context: RequestContext, error: ApiError) {
        let response = ShareFetchResponse {
            error_code: error.code.code(),
            error_message: error.message,
            ..Default::default()
        };
        let frame = reply::encode(context.to, &response);
        self.send_reply(context, frame.map(|frame| vec![frame]));
    }

    pub(super) fn refuse_share_acknowledge(&mut self, context: RequestContext, error: ApiError) {
        let response = ShareAcknowledgeResponse {
            error_code: error.code.code(),
            error_message: error.message,
            ..Default::default()
        };
        let frame = reply::encode(context.to, &response);
        self.send_reply(context, frame.map(|frame| vec![frame]));
    }

    pub(super) fn reply_share_fetch(&mut self, call: ShareCall) {
        let lock_ms = self.lock_ms_of(&call.group);
        let results = call.parts.into_iter().filter(Part::has_result);
        let results = results.map(|mut part| {
            let records = std::mem::take(&mut part.fetched.batches);
            (part.id.0, (fetched_part(part), records))
        });
        let mut records = Vec::new();
        let topics = by_topic(results).into_iter().map(|(id, partitions)| {
            let (partitions, batches): (Vec<_>, Vec<_>) = partitions.into_iter().unzip();
            records.extend(batches);
            FetchedTopic {
                topic_id: id,
                partitions,
                ..Default::default()
            }
        });
        let response = ShareFetchResponse {
            acquisition_lock_timeout_ms: lock_ms,
            responses: topics.collect(),
            ..Default::default()
        };
        let frame = share_fetch_reply::encode(call.context.to, &response, records);
        self.send_reply(call.context, frame);
    }

    fn lock_ms_of(&self, group: &str) -> i32 {
        let lock = self.share_partitions.lock_duration(group).0 / Span::millis(1).0;
        i32::try_from(lock).unwrap_or(i32::MAX)
    }

    pub(super) fn reply_share_acknowledge(&mut self, call: ShareCall) {
        let results = call.parts.into_iter().map(|part| {
            let (code, message) = code_and_message(part.ack_error);
            let results = AcknowledgedPartition {
                partition_index: part.id.1,
                error_code: code,
                error_message: message,
                ..Default::default()
            };
            (part.id.0, results)
        });
        let topics = by_topic(results).into_iter();
        let topics = topics.map(|(topic_id, partitions)| AcknowledgedTopic {
            topic_id,
            partitions,
            ..Default::default()
        });
        let response = ShareAcknowledgeResponse {
            acquisition_lock_timeout_ms: self.lock_ms_of(&call.group),
            responses: topics.collect(),
            ..Default::default()
        };
        let frame = reply::encode(call.context.to, &response);
        self.send_reply(call.context, frame.map(|frame| vec![frame]));
    }
}

impl From<SessionError> for ApiError {
    fn from(error: SessionError) -> Self {
        let (code, message) = match error {
            SessionError::NotFound => (
                ErrorCode::ShareSessionNotFound,
                "this connection has no such share session; begin one with epoch 0",
            ),
            SessionError::InvalidEpoch => (
                ErrorCode::InvalidShareSessionEpoch,
                "the share session expects another epoch; begin one with epoch 0",
            ),
            SessionError::TooMany => (
                ErrorCode::ShareSessionLimitReached,
                "this connection has too many share sessions",
            ),
        };
        Self::new(code, message)
    }
}

fn code_and_message(error: Option<ApiError>) -> (i16, Option<StrBytes>) {
    let code = error.as_ref().map_or(ErrorCode::None, |error| error.code);
    (code.code(), error.and_then(|error| error.message))
}

fn fetched_part(part: Part) -> FetchedPartition {
    let (code, message) = code_and_message(part.fetch_error);
    let (ack_code, ack_message) = code_and_message(part.ack_error);
    let acquired = part.fetched.acquired.iter().map(|range| AcquiredRecords {
        first_offset: range.first,
        last_offset: range.last,
        delivery_count: range.deliveries,
        ..Default::default()
    });
    FetchedPartition {
        partition_index: part.id.1,
        error_code: code,
        error_message: message,
        acknowledge_error_code: ack_code,
        acknowledge_error_message: ack_message,
        acquired_records: acquired.collect(),
        ..Default::default()
    }
}
