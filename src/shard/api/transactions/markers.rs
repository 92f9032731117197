//! WriteTxnMarkers 1-2: writes transaction markers on a client's request. Operators send it with
//! `kafka-transactions abort` to end a hanging transaction. The coordinator's markers go through
//! `Shard::write_txn_marker` instead.

use std::collections::BTreeMap;

use crate::api::calls::Call;
use crate::api::error::ApiError;
use crate::machine::Shard;
use crate::message::{Message, PartIndex, ProducePart, RequestContext, Results};
use crate::timers::Token;
use thalweg_base::ShardId;
use thalweg_cluster::Uuid;
use thalweg_log::Appended;
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::Marker;
use thalweg_wire::messages::write_txn_markers_request::WritableTxnMarker;
use thalweg_wire::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use thalweg_wire::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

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
                    let part_index = PartIndex(codes.len() as u32);
                    let found = self.metadata.find_topic(&topic.name, Uuid::nil());
                    let found = found.and_then(|it| self.metadata.led_partition(it, *index));
                    let batch = found.and_then(|it| Ok((it, marker.batch(self.turn.now.wall.0)?)));
                    let (found, batch) = match batch {
                        Ok(found) => found,
                        Err(error) => {
                            codes.push(error.code);
                            continue;
                        }
                    };
                    codes.push(ErrorCode::None);
                    by_shard.entry(found.shard).or_default().push(ProducePart {
                        place: part_index,
                        stream: found.stream,
                        batch,
                        unverified: None,
                    });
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
            return self.respond(context, &response(call.markers, call.codes));
        }
        let call = Call::Markers(Box::new(call));
        let token = self.requests.calls.start(call, &mut self.turn);
        for (owner, parts) in by_shard {
            self.turn
                .send(owner, Message::internal_produce(token, parts));
        }
    }

    /// Records one shard's append results, and replies once all shards have responded.
    pub(in crate::api) fn on_markers_written(&mut self, token: Token, parts: Results<Appended>) {
        let Some(Call::Markers(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        for (part_index, outcome) in parts {
            if let Err(error) = outcome {
                call.codes[part_index.0 as usize] = ApiError::from(error).code;
            }
        }
        call.missing -= 1;
        if call.missing == 0
            && let Some(Call::Markers(call)) = self.requests.calls.close(token)
        {
            self.respond(call.context, &response(call.markers, call.codes));
            self.after_brief_call();
        }
    }
}

/// Builds the response from the error code of each partition, in request order.
pub fn response(
    markers: Vec<WritableTxnMarker>,
    codes: impl IntoIterator<Item = ErrorCode>,
) -> WriteTxnMarkersResponse {
    let mut codes = codes.into_iter();
    let markers = markers.into_iter().map(|one| {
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
    WriteTxnMarkersResponse::default().with_markers(markers.collect())
}
