//! Scatter and gather for requests about the state of partitions: ListOffsets, DeleteRecords,
//! OffsetForLeaderEpoch, DescribeProducers and DescribeLogDirs. Each encodes its reply in a file of
//! its own.

pub mod slices;

mod delete_records;
mod describe_log_dirs;
mod describe_producers;
mod disk_use;
mod list_offsets;
mod offset_for_leader_epoch;
mod set_aside;

use std::collections::BTreeMap;

use crate::api::calls::Call;
use crate::api::error::ApiError;
use crate::machine::Shard;
use crate::message::{
    OffloadResult, PartIndex, PartitionQuery, QueryPart, QueryResult, RequestContext, Results,
    ShardQuery,
};
use crate::metadata::MetadataCopy;
use crate::reservation::Reservation;
use crate::timers::Token;
use thalweg_base::limits::ELEMENTS_PER_TURN_MAX;
use thalweg_base::{ShardId, Ticks};
use thalweg_journal::StreamId;
use thalweg_wire::messages::TopicName;

/// The number of partitions that cost as much CPU time as one small request.
pub(super) const PARTS_PER_REQUEST: usize = 8;

/// The memory per queried partition, in the call and in the message to its owner.
const PART_BYTES: usize = size_of::<Part>() + size_of::<QueryPart>();

/// The memory of a partition in a decoded request.
const DECODED_BYTES: usize = 64;

/// Estimated memory per partition during encoding: its result, typed response and encoded bytes.
const ENCODING_BYTES: usize = 256;

/// The API of a query, which determines how the reply is encoded.
#[derive(Clone, Copy, Debug)]
pub enum QueryKind {
    Offsets,
    DeleteRecords,
    EpochEnds,
    Producers,
    LogDirs,
    SetAside,
    DiskUse,
}

/// A request that waits for the shards that own its partitions.
#[derive(Debug)]
pub struct QueryCall {
    pub context: RequestContext,
    pub kind: QueryKind,
    pub topics: Vec<TopicName>,
    /// The queried partitions, in request order.
    pub parts: Vec<Part>,
    /// Whether the request is so large that its connection is paused until the response.
    pub pauses_connection: bool,
    /// The request's deadline. DeleteRecords waits for replication, and both it and ListOffsets
    /// for the object store.
    pub until: Ticks,
    /// Whether followers serve this query too (`DEBUGGING_REPLICA_ID`).
    pub any_replica: bool,
    by_owner: BTreeMap<ShardId, Vec<QueryPart>>,
}

/// A query that was sent to the owners. Unlike this, a `QueryCall` may go to another thread.
#[derive(Debug)]
pub struct SentQuery {
    pub call: QueryCall,
    /// The number of owners that have not responded.
    missing: usize,
    reserved: Reservation,
}

/// One partition of a query.
#[derive(Debug)]
pub struct Part {
    /// An index into `QueryCall::topics`.
    pub topic: usize,
    pub index: i32,
    /// The shard that was queried; None if the partition is unknown.
    pub owner: Option<ShardId>,
    /// The partition's result, or `None` until its owner responds.
    outcome: Option<Result<QueryResult, ApiError>>,
}

impl Part {
    /// Returns the partition's result. Panics unless its owner has responded.
    pub fn into_outcome(self) -> Result<QueryResult, ApiError> {
        self.outcome.expect("every owner has answered every part")
    }
}

impl QueryCall {
    pub fn new(context: RequestContext, kind: QueryKind) -> Self {
        Self {
            context,
            kind,
            topics: Vec::new(),
            parts: Vec::new(),
            pauses_connection: false,
            until: Ticks::MAX,
            any_replica: false,
            by_owner: BTreeMap::new(),
        }
    }

    /// Reserves capacity for `count` partitions, to avoid a large reallocation within one turn.
    pub(super) fn with_capacity(mut self, count: usize) -> Self {
        self.parts.reserve(count);
        self
    }

    /// Returns the expected memory of the fully built query plus its decoded request.
    pub(super) fn expected_bytes(&self) -> usize {
        self.parts.capacity() * (PART_BYTES + DECODED_BYTES)
    }

    /// Maps each partition's result with `to_response`, grouped by topic in request order. All
    /// owners must have responded.
    pub(super) fn by_topic<T>(
        self,
        to_response: impl Fn(i32, Result<QueryResult, ApiError>) -> T,
    ) -> impl Iterator<Item = (TopicName, Vec<T>)> {
        let topics = self.topics.into_iter().map(|name| (name, Vec::new()));
        let mut topics: Vec<_> = topics.collect();
        for part in self.parts {
            let (topic, index) = (part.topic, part.index);
            topics[topic]
                .1
                .push(to_response(index, part.into_outcome()));
        }
        topics.into_iter()
    }

    /// Returns the shards that will be queried.
    pub fn owners(&self) -> impl Iterator<Item = ShardId> + use<'_> {
        self.by_owner.keys().copied()
    }

    /// Adds a topic; `part` adds partitions to the last one.
    pub fn topic(&mut self, name: TopicName) {
        self.topics.push(name);
    }

    /// Returns the topic that was added last.
    pub(super) fn last_topic(&self) -> &TopicName {
        self.topics.last().expect("a partition follows its topic")
    }

    /// Adds a partition of the last topic: its owner and the query, or the error to reply.
    pub fn part(&mut self, index: i32, found: Result<(ShardId, QueryPart), ApiError>) {
        let owner = found.as_ref().ok().map(|(shard, _)| *shard);
        let outcome = match found {
            Ok((shard, mut part)) => {
                part.place = PartIndex(self.parts.len() as u32);
                self.by_owner.entry(shard).or_default().push(part);
                None
            }
            Err(error) => Some(Err(error)),
        };
        let topic = self.topics.len().saturating_sub(1);
        self.parts.push(Part {
            topic,
            index,
            owner,
            outcome,
        });
    }
}

impl Shard {
    pub(super) fn query(&mut self, mut call: QueryCall) {
        let by_owner = std::mem::take(&mut call.by_owner);
        self.clients.budget.requests += call.parts.len() / PARTS_PER_REQUEST;
        if by_owner.is_empty() {
            return self.complete_query(call);
        }
        let until = call.until;
        let sent = Call::Query(Box::new(SentQuery {
            missing: by_owner.len(),
            reserved: self.clients.reserve_request(call.parts.len() * PART_BYTES),
            call,
        }));
        let token = self.requests.calls.start(sent, &mut self.turn);
        for (shard, parts) in by_owner {
            let request = ShardQuery { parts, until };
            self.turn.send_query(shard, token, request);
        }
    }

    /// Handles an owning shard's query results, and responds once all owners have replied.
    pub(crate) fn on_queried(&mut self, token: Token, parts: Results<QueryResult>) {
        let Some(Call::Query(sent)) = self.requests.calls.get_mut(token) else {
            return;
        };
        for (part_index, outcome) in parts {
            sent.call.parts[part_index.0 as usize].outcome = Some(outcome.map_err(ApiError::from));
        }
        sent.missing -= 1;
        if sent.missing == 0
            && let Some(Call::Query(sent)) = self.requests.calls.close(token)
        {
            drop(sent.reserved);
            self.complete_query(sent.call);
            self.continue_log_dirs();
            self.after_brief_call();
        }
    }

    /// Encodes a completed query's response, on another thread if it is large, and sends it.
    fn complete_query(&mut self, call: QueryCall) {
        let (context, partitions) = (call.context, call.parts.len());
        if call.pauses_connection {
            self.clients.resume_decoding(context.connection);
        }
        let encode = match call.kind {
            QueryKind::Offsets => list_offsets::encode,
            QueryKind::DeleteRecords => delete_records::encode,
            QueryKind::EpochEnds => offset_for_leader_epoch::encode,
            QueryKind::Producers => describe_producers::encode,
            QueryKind::LogDirs => {
                let space = self.replicas.journal.disk_space();
                let response = describe_log_dirs::response(&self.view(), space, call);
                return self.respond(context, &response);
            }
            QueryKind::DiskUse => {
                let response = disk_use::response(self.metadata.image(), call);
                return self.respond(context, &response);
            }
            QueryKind::SetAside => {
                let response = set_aside::response(&self.view(), call);
                return self.respond(context, &response);
            }
        };
        if partitions <= ELEMENTS_PER_TURN_MAX as usize {
            return self.send_frame(context, encode(call));
        }
        let held = partitions * ENCODING_BYTES;
        let work = move || OffloadResult::Reply(encode(call).map(|frame| vec![frame]));
        self.offload(context, held, work);
    }
}

impl MetadataCopy {
    /// Resolves a partition that this node leads to its owning shard and query. A lookup error
    /// takes precedence over an error in `query`.
    pub(super) fn partition_query(
        &self,
        name: &TopicName,
        index: i32,
        query: Result<PartitionQuery, ApiError>,
    ) -> Result<(ShardId, QueryPart), ApiError> {
        self.replica_query(name, index, query, false)
    }

    /// Like `partition_query`, but `any_replica` also allows partitions that this node follows.
    fn replica_query(
        &self,
        name: &TopicName,
        index: i32,
        query: Result<PartitionQuery, ApiError>,
        any_replica: bool,
    ) -> Result<(ShardId, QueryPart), ApiError> {
        let topic = self.find_topic(name, thalweg_cluster::Uuid::nil())?;
        let location = self.served_partition(topic, index, any_replica)?;
        Ok((location.shard, query_of(location.stream, query?)))
    }
}

/// Creates a query whose index `QueryCall::part` sets.
fn query_of(stream: StreamId, query: PartitionQuery) -> QueryPart {
    QueryPart {
        place: PartIndex(0),
        stream,
        query,
    }
}
