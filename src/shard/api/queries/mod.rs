//! Scatter and gather for requests about the state of partitions: ListOffsets, DeleteRecords,
//! OffsetForLeaderEpoch, DescribeProducers and DescribeLogDirs. Each encodes its reply in a file of
//! its own.

pub mod questions;

mod delete_records;
mod describe_log_dirs;
mod describe_producers;
mod list_offsets;
mod offset_for_leader_epoch;

use std::collections::BTreeMap;

use crate::base::{ShardId, Ticks};
use crate::log::LogError;
use crate::shard::api::calls::Call;
use crate::shard::api::error::ApiError;
use crate::shard::machine::Shard;
use crate::shard::message::{
    Message, PartitionQuery, Place, QueryAsk, QueryPart, QueryResult, RequestContext,
};
use crate::shard::timers::Token;
use crate::wire::messages::TopicName;

/// To build so many parts, and to encode what is said of them, takes as long as a small request.
pub(super) const PARTS_PER_REQUEST: usize = 8;

/// The memory of a part: here, and in the question to its owner.
const PART_BYTES: usize = size_of::<Part>() + size_of::<QueryPart>();

/// The memory of a partition in a decoded request.
const DECODED_BYTES: usize = 64;

/// The request, which decides how the reply is encoded.
#[derive(Clone, Copy, Debug)]
pub enum QueryKind {
    Offsets,
    DeleteRecords,
    EpochEnds,
    Producers,
    LogDirs,
}

/// A request that waits for the shards that own its partitions.
#[derive(Debug)]
pub struct QueryCall {
    pub context: RequestContext,
    pub kind: QueryKind,
    pub topics: Vec<TopicName>,
    /// In the request's order.
    pub parts: Vec<Part>,
    /// It is so long that its connection is not read until it is answered.
    pub holds: bool,
    /// When the client waits no longer. Only deletions wait, for replicas.
    pub until: Ticks,
    /// Followers answer it, too (`DEBUGGING_REPLICA_ID`).
    pub any_replica: bool,
    missing: usize,
    shares: BTreeMap<ShardId, Vec<QueryPart>>,
}

/// One partition.
#[derive(Debug)]
pub struct Part {
    /// An index of the call's `topics`.
    pub topic: usize,
    pub index: i32,
    /// The shard that was queried; None if the partition is unknown.
    pub owner: Option<ShardId>,
    /// None until its owner answers.
    outcome: Option<Result<QueryResult, ApiError>>,
}

impl Part {
    /// Its result, once every owner has answered.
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
            holds: false,
            until: Ticks::MAX,
            any_replica: false,
            missing: 0,
            shares: BTreeMap::new(),
        }
    }

    /// Makes room for so many partitions: a long list that grows is copied, all in one turn.
    pub(super) fn of_partitions(mut self, count: usize) -> Self {
        self.parts.reserve(count);
        self
    }

    /// The memory that it will take, and that the decoded request takes until then.
    pub(super) fn expected_bytes(&self) -> usize {
        self.parts.capacity() * (PART_BYTES + DECODED_BYTES)
    }

    /// The memory that it takes while it is under way.
    fn bytes(&self) -> usize {
        self.parts.len() * PART_BYTES
    }

    /// What `answer` makes of each partition, by topic, in the request's order. Every owner has
    /// answered.
    pub(super) fn by_topic<T>(
        self,
        answer: impl Fn(i32, Result<QueryResult, ApiError>) -> T,
    ) -> impl Iterator<Item = (TopicName, Vec<T>)> {
        let topics = self.topics.into_iter().map(|name| (name, Vec::new()));
        let mut topics: Vec<_> = topics.collect();
        for part in self.parts {
            let (topic, index) = (part.topic, part.index);
            topics[topic].1.push(answer(index, part.into_outcome()));
        }
        topics.into_iter()
    }

    /// The shards that will be queried.
    pub fn owners(&self) -> impl Iterator<Item = ShardId> + use<'_> {
        self.shares.keys().copied()
    }

    /// Adds a topic; `part` adds partitions to the last one.
    pub fn topic(&mut self, name: TopicName) {
        self.topics.push(name);
    }

    /// The one that was added last.
    pub(super) fn last_topic(&self) -> &TopicName {
        self.topics.last().expect("a partition follows its topic")
    }

    /// Adds a partition of the last topic: its owner and the query, or the error to reply.
    pub fn part(&mut self, index: i32, found: Result<(ShardId, QueryPart), ApiError>) {
        let place = Place(self.parts.len() as u32);
        let owner = found.as_ref().ok().map(|(shard, _)| *shard);
        let outcome = match found {
            Ok((shard, part)) => {
                let part = QueryPart { place, ..part };
                self.shares.entry(shard).or_default().push(part);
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
    /// A query about a partition, with the shard that owns it. An error in place of the query is
    /// that of a partition that is there.
    pub(super) fn partition_query(
        &self,
        name: &TopicName,
        index: i32,
        query: Result<PartitionQuery, ApiError>,
    ) -> Result<(ShardId, QueryPart), ApiError> {
        self.replica_query(name, index, query, false)
    }

    /// As `partition_query`. With `any_replica`, also about a partition that this node follows.
    fn replica_query(
        &self,
        name: &TopicName,
        index: i32,
        query: Result<PartitionQuery, ApiError>,
        any_replica: bool,
    ) -> Result<(ShardId, QueryPart), ApiError> {
        let topic = self.find_topic(name, crate::cluster::Uuid::nil())?;
        let place = self.served_partition(topic, index, any_replica)?;
        let part = QueryPart {
            place: Place(0),
            stream: place.stream,
            query: query?,
        };
        Ok((place.shard, part))
    }

    pub(super) fn query(&mut self, mut call: QueryCall) {
        let shares = std::mem::take(&mut call.shares);
        call.missing = shares.len();
        self.clients.budget.requests += call.parts.len() / PARTS_PER_REQUEST;
        if shares.is_empty() {
            return self.answer_query(call);
        }
        self.clients
            .connections
            .request_memory
            .reserve(call.bytes());
        let (token, until) = (self.turn.next_token(), call.until);
        self.requests.calls.open(token, Call::Query(Box::new(call)));
        for (shard, parts) in shares {
            let ask = QueryAsk { parts, until };
            self.turn.tell(shard, Message::Query { token, ask });
        }
    }

    /// An owner has answered.
    pub(in crate::shard) fn queried(
        &mut self,
        token: Token,
        parts: Vec<(Place, Result<QueryResult, LogError>)>,
    ) {
        let Some(Call::Query(call)) = self.requests.calls.get_mut(token) else {
            let (owner, turn) = (&self.owner, &mut self.turn);
            return self.lending.offset_found(token, parts, owner, turn);
        };
        for (place, outcome) in parts {
            call.parts[place.0 as usize].outcome = Some(outcome.map_err(ApiError::from));
        }
        call.missing -= 1;
        if call.missing > 0 {
            return;
        }
        if let Some(Call::Query(call)) = self.requests.calls.close(token) {
            self.clients
                .connections
                .request_memory
                .release(call.bytes());
            self.answer_query(*call);
            self.continue_log_dirs();
            self.after_brief_call();
        }
    }

    fn answer_query(&mut self, call: QueryCall) {
        if call.holds {
            self.clients.resume_decoding(call.context.connection);
        }
        match call.kind {
            QueryKind::Offsets => self.reply_to_query(call, list_offsets::encode),
            QueryKind::DeleteRecords => self.reply_to_query(call, delete_records::encode),
            QueryKind::EpochEnds => self.reply_to_query(call, offset_for_leader_epoch::encode),
            QueryKind::Producers => self.reply_to_query(call, describe_producers::encode),
            QueryKind::LogDirs => self.answer_describe_log_dirs(call),
        }
    }
}
