//! The requests of `thalweg cluster set-aside`: see `thalweg_wire::set_aside`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::api::error::ApiError;
use crate::machine::Shard;
use crate::message::{PartitionQuery, QueryPart, QueryResult, RequestContext};
use crate::metadata::MetadataCopy;
use crate::view::BrokerView;
use thalweg_base::ShardId;
use thalweg_cluster::{PartitionLocation, Topic};
use thalweg_journal::StreamId;
use thalweg_log::{CopyFacts, CopyId};
use thalweg_wire::ErrorCode;
use thalweg_wire::codes::SET_ASIDE;
use thalweg_wire::messages::{DescribeLogDirsResponse, TopicName};
use thalweg_wire::set_aside::{CopyAddress, ListedCopy, Listing, ListingCursor, encode_tag};

use super::{QueryCall, QueryKind, query_of};

impl Shard {
    /// Queries one shard for the next page of its copies.
    pub(super) fn list_set_aside(&mut self, context: RequestContext, cursor: &Bytes) {
        let cursor = serde_json::from_slice(cursor).map_err(|_| invalid());
        let found = cursor.and_then(|ListingCursor { shard, after, .. }| {
            let part = query_of(StreamId(after), PartitionQuery::ListSetAside);
            Ok((self.metadata.local_shard(ShardId(shard))?, part))
        });
        let mut call = QueryCall::new(context, QueryKind::SetAside);
        call.topic(TopicName::default());
        call.part(0, found);
        self.query(call);
    }
}

impl MetadataCopy {
    /// Returns the location of the copy that the value of a tagged field names.
    #[cold]
    pub(in crate::api) fn set_aside_copy(
        &self,
        topic: &Topic,
        index: i32,
        address: &Bytes,
    ) -> Result<PartitionLocation, ApiError> {
        let location = self.find_partition(topic, index)?;
        let CopyAddress { shard, number, .. } =
            serde_json::from_slice(address).map_err(|_| invalid())?;
        let original = location.stream;
        Ok(PartitionLocation {
            stream: CopyId { original, number }.stream().ok_or_else(invalid)?,
            shard: self.local_shard(shard)?,
            ..location
        })
    }

    /// Returns the owning shard and the query that deletes a copy.
    pub(super) fn copy_deletion(
        &self,
        name: &TopicName,
        index: i32,
        address: &Bytes,
    ) -> Result<(ShardId, QueryPart), ApiError> {
        let copy = self.set_aside_copy(self.topic_named(name)?, index, address)?;
        let part = query_of(copy.stream, PartitionQuery::DeleteSetAside);
        Ok((copy.shard, part))
    }

    fn local_shard(&self, shard: ShardId) -> Result<ShardId, ApiError> {
        self.runs_shard(shard).then_some(shard).ok_or_else(invalid)
    }
}

fn invalid() -> ApiError {
    ApiError::code_only(ErrorCode::InvalidRequest)
}

/// Builds the response to a listing. An empty page leads to the next shard.
pub(super) fn response(view: &BrokerView<'_>, mut call: QueryCall) -> DescribeLogDirsResponse {
    let part = call.parts.pop().expect("a listing has one part");
    let (shard, copies, has_former_replicas) = match (part.owner, part.into_outcome()) {
        (
            Some(shard),
            Ok(QueryResult::SetAside {
                copies,
                has_former_replicas,
            }),
        ) => (shard, copies, has_former_replicas),
        (_, outcome) => {
            let code = outcome.err().unwrap_or_else(invalid).code.code();
            return DescribeLogDirsResponse::default().with_error_code(code);
        }
    };
    let mut next = ListingCursor::default();
    (next.shard, next.after) = match copies.last().and_then(|last| last.id.stream()) {
        Some(StreamId(after)) => (shard.0, after),
        None => (shard.0 + 1, 0),
    };
    let mut listing = Listing::default();
    listing.copies = listed(view, shard, &copies);
    listing.has_former_replicas = has_former_replicas;
    listing.next = Some(next).filter(|it| view.metadata.runs_shard(ShardId(it.shard)));
    let tags = BTreeMap::from([(SET_ASIDE, encode_tag(&listing))]);
    DescribeLogDirsResponse::default().with_unknown_tagged_fields(tags)
}

fn listed(view: &BrokerView<'_>, shard: ShardId, copies: &[CopyFacts]) -> Vec<ListedCopy> {
    let streams = BTreeSet::from_iter(copies.iter().map(|copy| copy.id.original));
    let located = view.metadata.image().map(|it| it.locate(&streams));
    let located = located.into_iter().flatten();
    let located = BTreeMap::from_iter(located.map(|it| (it.1.stream, it)));
    let listed = copies.iter().filter_map(|copy| {
        let (topic, location) = located.get(&copy.id.original)?;
        let mut listed = ListedCopy::default();
        listed.address.shard = shard;
        listed.address.number = copy.id.number;
        listed.topic = topic.name.to_string();
        listed.topic_id = topic.id;
        listed.partition = location.partition;
        listed.start_offset = copy.offsets.start.0;
        listed.end_offset = copy.offsets.end.0;
        listed.bytes = copy.bytes.0;
        listed.is_incomplete = copy.is_incomplete;
        Some(listed)
    });
    listed.collect()
}
