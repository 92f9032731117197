//! A group's committed offsets, and offset lookups with ListOffsets.

use std::collections::BTreeMap;

use crate::Failure;
use crate::arguments::IsolationLevel;
use crate::client::{NEWEST, check, text};
use crate::cluster::{Cluster, Round};
use crate::coordinator::Coordinator;
use thalweg_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use thalweg_wire::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use thalweg_wire::messages::{
    BrokerId, ListOffsetsRequest, OffsetCommitRequest, OffsetFetchRequest, TopicName,
};

/// A topic name and partition index.
pub use thalweg_wire::membership::PartitionOf;

/// The ListOffsets sentinel timestamps for the latest and the earliest offset.
pub const LATEST: i64 = -1;
pub const EARLIEST: i64 = -2;
/// The last OffsetFetch version for a single group; later versions are batched.
const SINGLE_GROUP_VERSION: i16 = 7;

/// The member id and generation that identify a group member to its coordinator.
#[derive(Clone, Debug)]
pub struct Identity {
    pub member_id: String,
    pub generation: i32,
}

impl Identity {
    /// Returns the identity of a non-member, which may commit offsets for an empty group.
    pub fn nobody() -> Self {
        Self {
            member_id: String::new(),
            generation: -1,
        }
    }
}

/// Fetches a group's committed offsets for all topics.
pub fn committed(coordinator: &mut Coordinator) -> Result<BTreeMap<PartitionOf, i64>, Failure> {
    let request = OffsetFetchRequest::default()
        .with_group_id(coordinator.group_id())
        .with_topics(None);
    let reply = coordinator.call(&request, SINGLE_GROUP_VERSION, |reply| reply.error_code)?;
    check(reply.error_code, None, "the group's offsets")?;
    let mut found = BTreeMap::new();
    for topic in &reply.topics {
        for partition in &topic.partitions {
            check(partition.error_code, None, topic.name.0.as_str())?;
            if partition.committed_offset >= 0 {
                let at = (topic.name.0.to_string(), partition.partition_index);
                found.insert(at, partition.committed_offset);
            }
        }
    }
    Ok(found)
}

/// Commits `offsets` as `member`. Returns the first error code in the response, or 0.
pub fn commit(
    coordinator: &mut Coordinator,
    member: &Identity,
    offsets: &BTreeMap<PartitionOf, i64>,
) -> Result<i16, Failure> {
    let topics = topics_of(offsets.keys()).into_iter().map(|topic| {
        let of_topic = offsets.iter().filter(|((name, _), _)| name == topic);
        let partitions = of_topic.map(|((_, partition), offset)| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(*partition)
                .with_committed_offset(*offset)
                .with_committed_metadata(Some(text("")))
        });
        OffsetCommitRequestTopic::default()
            .with_name(TopicName(text(topic)))
            .with_partitions(partitions.collect())
    });
    let request = OffsetCommitRequest::default()
        .with_group_id(coordinator.group_id())
        .with_member_id(text(&member.member_id))
        .with_generation_id_or_member_epoch(member.generation)
        .with_topics(topics.collect());
    let reply = coordinator.call(&request, NEWEST, |reply| {
        let all = reply.topics.iter().flat_map(|topic| &topic.partitions);
        let mut codes = all.map(|partition| partition.error_code);
        codes.find(|code| *code != 0).unwrap_or(0)
    })?;
    let all = reply.topics.iter().flat_map(|topic| &topic.partitions);
    let mut codes = all.map(|partition| partition.error_code);
    Ok(codes.find(|code| *code != 0).unwrap_or(0))
}

/// Returns the distinct topics of `partitions`, which must be grouped by topic.
pub fn topics_of<'a>(partitions: impl Iterator<Item = &'a PartitionOf>) -> Vec<&'a str> {
    let mut topics: Vec<&str> = partitions.map(|(topic, _)| topic.as_str()).collect();
    topics.dedup();
    topics
}

/// Returns each partition's offset at `timestamp` (or `LATEST`, `EARLIEST`), or its end offset if
/// no record is that recent.
pub fn at(
    bootstrap_server: &str,
    topic: &str,
    timestamp: i64,
) -> Result<BTreeMap<PartitionOf, i64>, Failure> {
    let mut cluster = Cluster::connect(bootstrap_server, topic, false)?;
    let mut lookup = OffsetLookup::at(timestamp, cluster.partitions());
    lookup.find_all(&mut cluster)?;
    Ok(lookup.named(topic))
}

/// Returns the end offsets of those partitions of `topic` whose leaders respond.
pub fn ends(bootstrap_server: &str, topic: &str) -> Result<BTreeMap<PartitionOf, i64>, Failure> {
    let mut cluster = Cluster::connect(bootstrap_server, topic, false)?;
    let mut lookup = OffsetLookup::at(LATEST, cluster.partitions());
    lookup.poll(&mut cluster, &mut Round::default())?;
    Ok(lookup.named(topic))
}

/// A ListOffsets lookup for partitions of one topic, which may take several rounds.
#[derive(Debug, Default)]
pub struct OffsetLookup {
    /// The timestamp (or `LATEST`, `EARLIEST`) of each partition that is not resolved yet.
    pub wanted: BTreeMap<i32, i64>,
    pub found: BTreeMap<i32, i64>,
    /// The isolation level. With `read_committed`, the latest offset is the last stable offset.
    pub isolation: IsolationLevel,
}

impl OffsetLookup {
    pub fn at(timestamp: i64, partitions: Vec<i32>) -> Self {
        let wanted = partitions.into_iter().map(|number| (number, timestamp));
        Self {
            wanted: wanted.collect(),
            ..Self::default()
        }
    }

    fn named(self, topic: &str) -> BTreeMap<PartitionOf, i64> {
        let found = self.found.into_iter();
        let named = found.map(|(number, offset)| ((topic.to_owned(), number), offset));
        named.collect()
    }

    /// Polls until every offset is resolved, retrying unavailable leaders.
    pub fn find_all(&mut self, cluster: &mut Cluster) -> Result<(), Failure> {
        while !self.wanted.is_empty() {
            let mut round = Round::default();
            self.poll(cluster, &mut round)?;
            cluster.after(round)?;
        }
        Ok(())
    }

    /// Sends one ListOffsets to each leader. A timestamp after the last record falls back to
    /// `LATEST` in the next round.
    pub fn poll(&mut self, cluster: &mut Cluster, round: &mut Round) -> Result<(), Failure> {
        let partitions: Vec<i32> = self.wanted.keys().copied().collect();
        for (leader, partitions) in cluster.by_leader(&partitions) {
            let request = self.request(&cluster.topic, &partitions);
            let result = cluster.client(leader).and_then(|it| it.call(&request));
            let Some((_, reply)) = round.note(result)? else {
                continue;
            };
            for listed in reply.topics.iter().flat_map(|topic| &topic.partitions) {
                let number = listed.partition_index;
                let what = format!("{} partition {number}", cluster.topic);
                if !round.is_served(listed.error_code, &what)? {
                    continue;
                }
                if listed.offset < 0 {
                    self.wanted.insert(number, LATEST);
                } else {
                    self.wanted.remove(&number);
                    self.found.insert(number, listed.offset);
                }
            }
        }
        Ok(())
    }

    fn request(&self, topic: &str, partitions: &[i32]) -> ListOffsetsRequest {
        let requested = partitions.iter().map(|partition| {
            ListOffsetsPartition::default()
                .with_partition_index(*partition)
                .with_current_leader_epoch(-1)
                .with_timestamp(self.wanted[partition])
        });
        let named = ListOffsetsTopic::default()
            .with_name(TopicName(text(topic)))
            .with_partitions(requested.collect());
        ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_isolation_level(self.isolation as i8)
            .with_topics(vec![named])
    }
}
