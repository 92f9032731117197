//! Encoding of ShareFetch and ShareAcknowledge responses.

use bytes::Bytes;

use crate::api::error::ApiError;
use crate::connection::share_sessions::SessionError;
use thalweg_base::Span;
use thalweg_wire::shares::{
    AcknowledgedPartition, AcknowledgedTopic, AcquiredRecords, FetchedPartition, FetchedTopic,
    ShareAcknowledgeResponse, ShareFetchResponse,
};
use thalweg_wire::{ApiKey, ErrorCode, StrBytes, WireError, reply, share_fetch_reply};

use super::by_topic;
use super::fetch::{Part, ShareCall};

impl ShareCall {
    /// Encodes the response. `lock` is the duration of the group's acquisition locks.
    pub(super) fn into_reply(self, lock: Span) -> Result<Vec<Bytes>, WireError> {
        let lock_ms = i32::try_from(lock.0 / Span::millis(1).0).unwrap_or(i32::MAX);
        match self.context.to.api {
            ApiKey::ShareFetch => self.into_fetch_reply(lock_ms),
            _ => self.into_acknowledge_reply(lock_ms),
        }
    }

    fn into_fetch_reply(self, lock_ms: i32) -> Result<Vec<Bytes>, WireError> {
        let results = self.parts.into_iter().filter(Part::has_result);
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
        share_fetch_reply::encode(self.context.to, &response, records)
    }

    fn into_acknowledge_reply(self, lock_ms: i32) -> Result<Vec<Bytes>, WireError> {
        let results = self.parts.into_iter().map(|part| {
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
            acquisition_lock_timeout_ms: lock_ms,
            responses: topics.collect(),
            ..Default::default()
        };
        Ok(vec![reply::encode(self.context.to, &response)?])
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
            SessionError::NoMemory => (
                ErrorCode::ShareSessionLimitReached,
                "the broker's memory for share sessions is used up",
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
