//! DescribeLogDirs 1-5 (KIP-113, KIP-827): the size of each replica here, and the free space.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::fields::text;
use crate::machine::Shard;
use crate::message::{PartitionQuery, QueryResult, RequestContext};
use crate::view::BrokerView;
use thalweg_base::limits::QUERIED_PARTITIONS_MAX;
use thalweg_base::{ByteCount, ShardId};
use thalweg_cluster::{Metadata, PartitionLocation, Topic};
use thalweg_runtime::DiskSpace;
use thalweg_wire::codes::{DISK_USE, LOG_END_OFFSET, REMOTE_BYTES, SET_ASIDE};
use thalweg_wire::messages::describe_log_dirs_request::DescribableLogDirTopic;
use thalweg_wire::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use thalweg_wire::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse, TopicName};
use thalweg_wire::{ErrorCode, StrBytes};

use super::{QueryCall, QueryKind, query_of};

/// The first version whose response has the file system's total and usable bytes.
const SIZES_SINCE: i16 = 4;
/// The first version whose response has tagged fields.
const TAGS_SINCE: i16 = 2;

impl Shard {
    pub(in crate::api) fn describe_log_dirs(
        &mut self,
        context: RequestContext,
        request: DescribeLogDirsRequest,
    ) {
        if let Some(cursor) = request.unknown_tagged_fields.get(&SET_ASIDE) {
            return self.list_set_aside(context, cursor);
        }
        if request.unknown_tagged_fields.contains_key(&DISK_USE) {
            return self.describe_disk_use(context);
        }
        let mut call = QueryCall::new(context, QueryKind::LogDirs);
        let topics: Vec<(TopicName, Vec<i32>)> = match request.topics {
            Some(topics) => distinct(topics),
            None if self.requests.calls.queried_parts() > QUERIED_PARTITIONS_MAX => {
                return self.requests.calls.waiting_log_dirs.push_back(context);
            }
            None => {
                let topics = self.metadata.image().into_iter().flat_map(Metadata::topics);
                topics.map(|topic| all_partitions(topic)).collect()
            }
        };
        for (name, partitions) in topics {
            call.topic(name.clone());
            for index in partitions {
                let query = PartitionQuery::Facts;
                let part = match local_replica(&self.view(), &name, index) {
                    Some(found) => Ok((found.shard, query_of(found.stream, query))),
                    None => self.metadata.partition_query(&name, index, Ok(query)),
                };
                let view = self.view();
                if part.as_ref().is_ok_and(|it| view.is_same_broker(it.0)) {
                    call.part(index, part);
                }
            }
        }
        self.query(call);
    }

    /// Starts queued DescribeLogDirs requests for all partitions, as far as memory allows.
    pub(super) fn continue_log_dirs(&mut self) {
        while self.requests.calls.queried_parts() <= QUERIED_PARTITIONS_MAX
            && let Some(context) = self.requests.calls.waiting_log_dirs.pop_front()
        {
            if !self.clients.is_gone(context.connection) {
                let request = DescribeLogDirsRequest::default().with_topics(None);
                self.describe_log_dirs(context, request);
            }
        }
    }
}

/// Lists each log directory and its partitions. As in Kafka, unknown ones are omitted. `space` is
/// that of this shard's disk.
pub(super) fn response(
    view: &BrokerView<'_>,
    space: Option<DiskSpace>,
    call: QueryCall,
) -> DescribeLogDirsResponse {
    let version = call.context.to.version;
    let mut dirs = log_dirs(view, space, &call.topics);
    for part in call.parts {
        let (topic, index, owner) = (part.topic, part.index, part.owner);
        let Ok(QueryResult::Facts(facts, space, remote_bytes)) = part.into_outcome() else {
            continue;
        };
        let Some(dir) = dirs.iter_mut().find(|dir| dir.has(owner)) else {
            continue;
        };
        let mut partition = DescribeLogDirsPartition::default()
            .with_partition_index(index)
            .with_partition_size(facts.bytes.0 as i64);
        if version >= TAGS_SINCE && is_leaderless_replica(view, &call.topics[topic], index) {
            let end = facts.end.0.to_be_bytes().to_vec();
            let tags = &mut partition.unknown_tagged_fields;
            tags.insert(LOG_END_OFFSET, end.into());
        }
        if let Some(bytes) = remote_bytes.filter(|_| version >= TAGS_SINCE) {
            let tags = &mut partition.unknown_tagged_fields;
            tags.insert(REMOTE_BYTES, bytes.to_be_bytes().to_vec().into());
        }
        dir.topics[topic].partitions.push(partition);
        dir.space = dir.space.or(space);
    }
    let results = dirs.into_iter().map(|dir| dir.into_result(version));
    DescribeLogDirsResponse::default().with_results(results.collect())
}

/// Returns the broker's log directories, ordered by the first shard in each.
fn log_dirs(view: &BrokerView<'_>, space: Option<DiskSpace>, topics: &[TopicName]) -> Vec<LogDir> {
    let named = |name: &TopicName| DescribeLogDirsTopic::default().with_name(name.clone());
    let mut dirs: Vec<LogDir> = Vec::new();
    let shards = view.config.shards.iter().zip(&view.config.log_dirs);
    for (shard, name) in shards.filter(|it| view.is_same_broker(*it.0)) {
        let position = dirs.iter().position(|dir| dir.name == *name);
        let position = position.unwrap_or_else(|| {
            dirs.push(LogDir {
                name: name.clone(),
                shards: Vec::new(),
                has_failed: true,
                space: None,
                topics: topics.iter().map(named).collect(),
            });
            dirs.len() - 1
        });
        let dir = &mut dirs[position];
        dir.shards.push(*shard);
        dir.has_failed &= view.metadata.failed.contains(shard);
        if *shard == view.shard {
            dir.space = space;
        }
    }
    dirs
}

/// Finds a partition of a cluster that has a replica on this node, whichever node leads it.
fn local_replica(view: &BrokerView<'_>, name: &TopicName, index: i32) -> Option<PartitionLocation> {
    let metadata = view.cluster_metadata()?;
    let location = metadata.partition(name, u32::try_from(index).ok()?)?;
    view.metadata.has_replica(location).then_some(location)
}

/// Returns true for a local replica without a leader. The response has its log end offset, so
/// that an operator sees what an unclean election would keep.
fn is_leaderless_replica(view: &BrokerView<'_>, name: &TopicName, index: i32) -> bool {
    let found = view.metadata.image().zip(local_replica(view, name, index));
    found.is_some_and(|(metadata, location)| metadata.leader_of(location).is_none())
}

/// One of the directories of `log.dirs`.
struct LogDir {
    name: String,
    shards: Vec<ShardId>,
    /// Whether all shards in this directory have failed.
    has_failed: bool,
    /// The file system's space, at most seconds old. `None` if no shard in this directory was
    /// queried.
    space: Option<DiskSpace>,
    topics: Vec<DescribeLogDirsTopic>,
}

impl LogDir {
    fn has(&self, shard: Option<ShardId>) -> bool {
        shard.is_some_and(|shard| self.shards.contains(&shard))
    }

    fn into_result(mut self, version: i16) -> DescribeLogDirsResult {
        self.topics.retain(|topic| !topic.partitions.is_empty());
        let mut result = DescribeLogDirsResult::default()
            .with_log_dir(StrBytes::from_string(self.name))
            .with_topics(self.topics);
        if self.has_failed {
            result.error_code = ErrorCode::KafkaStorageError.code();
        }
        if version >= SIZES_SINCE {
            let bytes = |bytes: ByteCount| i64::try_from(bytes.0).unwrap_or(i64::MAX);
            result.total_bytes = self.space.map_or(-1, |space| bytes(space.total));
            result.usable_bytes = self.space.map_or(-1, |space| bytes(space.usable));
        }
        result
    }
}

fn all_partitions(topic: &Topic) -> (TopicName, Vec<i32>) {
    let name = TopicName(text(&topic.name));
    (name, (0..topic.partition_count() as i32).collect())
}

/// Deduplicates the requested partitions, because tools add up the sizes.
fn distinct(topics: Vec<DescribableLogDirTopic>) -> Vec<(TopicName, Vec<i32>)> {
    let mut merged: BTreeMap<TopicName, BTreeSet<i32>> = BTreeMap::new();
    for one in topics {
        merged.entry(one.topic).or_default().extend(one.partitions);
    }
    let listed = |(name, partitions)| (name, Vec::from_iter(partitions));
    merged.into_iter().map(listed).collect()
}
