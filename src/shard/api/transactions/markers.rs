//! WriteTxnMarkers 1-2: writes transaction markers on a client's request. Operators send it with
//! `kafka-transactions abort` to end a hanging transaction. The coordinator's markers go through
//! `Shard::write_txn_marker` instead.

use std::collections::BTreeMap;

use crate::api::calls::Call;
use crate::api::error::ApiError;
use crate::machine::Shard;
use crate::message::{Message, PartIndex, ProducePart, RequestContext};
use crate::timers::Token;
use thalweg_base::ShardId;
use thalweg_cluster::{PartitionLocation, Uuid};
use thalweg_log::{Appended, LogError};
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::Marker;
use thalweg_wire::messages::write_txn_markers_request::WritableTxnMarker;
use thalweg_wire::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use thalweg_wire::messages::{TopicName, WriteTxnMarkersRequest, WriteTxnMarkersResponse};

/// A request that waits until its markers are durable.
#[derive(Debug)]
pub struct MarkersCall {
    context: RequestContext,
    markers: Vec<WritableTxnMarker>,
    /// The error code of each partition, in request order.
    codes: Vec<ErrorCode>,
    /// The number of owner shards that have not responded yet.
    missing: usize,
}

impl Shard {
    pub(in crate::api) fn write_txn_markers(
        &mut self,
        context: RequestContext,
        request: WriteTxnMarkersRequest,
    ) {
        let mut by_shard: BTreeMap<ShardId, Vec<ProducePart>> = BTreeMap::new();
        let mut codes = Vec::new();
        for one in &request.markers {
            let marker = Marker {
                producer_id: one.producer_id.0,
                producer_epoch: one.producer_epoch,
                commits: one.transaction_result,
                coordinator_epoch: one.coordinator_epoch,
            };
            for topic in &one.topics {
                for index in &topic.partition_indexes {
                    let place = PartIndex(codes.len() as u32);
                    let part = self.marker_part(&topic.name, *index, place, marker);
                    let (owner, part) = match part {
                        Ok(found) => found,
                        Err(error) => {
                            codes.push(error.code);
                            continue;
                        }
                    };
                    codes.push(ErrorCode::None);
                    by_shard.entry(owner).or_default().push(part);
                }
            }
        }
        let call = MarkersCall {
            context,
            markers: request.markers,
            codes,
            missing: by_shard.len(),
        };
        if by_shard.is_empty() {
            return self.finish_write_txn_markers(call);
        }
        let token = self.turn.next_token();
        self.requests
            .calls
            .open(token, Call::Markers(Box::new(call)));
        for (owner, parts) in by_shard {
            self.turn
                .send(owner, Message::internal_produce(token, parts));
        }
    }

    fn marker_part(
        &self,
        topic: &TopicName,
        index: i32,
        place: PartIndex,
        marker: Marker,
    ) -> Result<(ShardId, ProducePart), ApiError> {
        let topic = self.metadata.find_topic(topic, Uuid::nil())?;
        let found: PartitionLocation = self.metadata.led_partition(topic, index)?;
        let part = ProducePart {
            place,
            stream: found.stream,
            batch: marker.batch(self.turn.now.wall.0)?,
            unverified: None,
        };
        Ok((found.shard, part))
    }

    /// Records one shard's append results, and replies once all shards have responded.
    pub(in crate::api) fn on_markers_written(
        &mut self,
        token: Token,
        parts: Vec<(PartIndex, Result<Appended, LogError>)>,
    ) {
        let Some(Call::Markers(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        for (place, outcome) in parts {
            if let Err(error) = outcome {
                call.codes[place.0 as usize] = ApiError::from(error).code;
            }
        }
        call.missing -= 1;
        if call.missing == 0
            && let Some(Call::Markers(call)) = self.requests.calls.close(token)
        {
            self.finish_write_txn_markers(*call);
            self.after_brief_call();
        }
    }

    fn finish_write_txn_markers(&mut self, call: MarkersCall) {
        let mut codes = call.codes.into_iter();
        let markers = call.markers.into_iter().map(|one| {
            let topics = one.topics.into_iter().map(|topic| {
                let results = topic.partition_indexes.into_iter().map(|index| {
                    let code = codes.next().unwrap_or(ErrorCode::UnknownServerError);
                    WritableTxnMarkerPartitionResult::default()
                        .with_partition_index(index)
                        .with_error_code(code.code())
                });
                WritableTxnMarkerTopicResult::default()
                    .with_name(topic.name)
                    .with_partitions(results.collect())
            });
            WritableTxnMarkerResult::default()
                .with_producer_id(one.producer_id)
                .with_topics(topics.collect())
        });
        let response = WriteTxnMarkersResponse::default().with_markers(markers.collect());
        self.respond(call.context, &response);
    }
}
