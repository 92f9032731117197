//! Offsets of a group, and places in a topic.

use std::collections::BTreeMap;

use crate::cli::Failure;
use crate::cli::arguments::IsolationLevel;
use crate::cli::client::{NEWEST, check, text};
use crate::cli::cluster::{Cluster, Round};
use crate::cli::coordinator::Coordinator;
use crate::wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::wire::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use crate::wire::messages::{
    BrokerId, ListOffsetsRequest, OffsetCommitRequest, OffsetFetchRequest, TopicName,
};

/// Topic and number.
pub use crate::wire::membership::PartitionOf;

/// The timestamps by which ListOffsets asks for the ends of a partition.
pub const LATEST: i64 = -1;
pub const EARLIEST: i64 = -2;
/// The newest version that asks about one group; later ones ask about several.
const ONE_GROUP: i16 = 7;

/// A member of a group, as its coordinator knows it.
#[derive(Clone, Debug)]
pub struct Identity {
    pub member_id: String,
    pub generation: i32,
}

impl Identity {
    /// Without membership, which may commit for a group that has no members.
    pub fn nobody() -> Self {
        Self {
            member_id: String::new(),
            generation: -1,
        }
    }
}

/// What a group has committed, all topics.
pub fn committed(coordinator: &mut Coordinator) -> Result<BTreeMap<PartitionOf, i64>, Failure> {
    let request = OffsetFetchRequest::default()
        .with_group_id(coordinator.group_id())
        .with_topics(None);
    let reply = coordinator.ask(&request, ONE_GROUP, |reply| reply.error_code)?;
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

/// Commits; the coordinator's code tells whether `who` may.
pub fn commit(
    coordinator: &mut Coordinator,
    who: &Identity,
    offsets: &BTreeMap<PartitionOf, i64>,
) -> Result<i16, Failure> {
    let topics = topics_of(offsets.keys()).into_iter().map(|topic| {
        let own = offsets.iter().filter(|((name, _), _)| name == topic);
        let partitions = own.map(|((_, partition), offset)| {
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
        .with_member_id(text(&who.member_id))
        .with_generation_id_or_member_epoch(who.generation)
        .with_topics(topics.collect());
    let reply = coordinator.ask(&request, NEWEST, |reply| {
        let all = reply.topics.iter().flat_map(|topic| &topic.partitions);
        let mut codes = all.map(|partition| partition.error_code);
        codes.find(|code| *code != 0).unwrap_or(0)
    })?;
    let all = reply.topics.iter().flat_map(|topic| &topic.partitions);
    let mut codes = all.map(|partition| partition.error_code);
    Ok(codes.find(|code| *code != 0).unwrap_or(0))
}

/// Each topic once.
pub fn topics_of<'a>(partitions: impl Iterator<Item = &'a PartitionOf>) -> Vec<&'a str> {
    let mut topics: Vec<&str> = partitions.map(|(topic, _)| topic.as_str()).collect();
    topics.dedup();
    topics
}

/// The offset that each partition of `topic` has at a timestamp (or `LATEST`, `EARLIEST`); its end,
/// where nothing is as young as that.
pub fn at(
    bootstrap_server: &str,
    topic: &str,
    timestamp: i64,
) -> Result<BTreeMap<PartitionOf, i64>, Failure> {
    let mut cluster = Cluster::connect(bootstrap_server, topic, false)?;
    let mut places = Places::at(timestamp, cluster.partitions());
    places.find_all(&mut cluster)?;
    Ok(places.named(topic))
}

/// Where the partitions of `topic` end, as far as they have leaders that answer now.
pub fn ends(bootstrap_server: &str, topic: &str) -> Result<BTreeMap<PartitionOf, i64>, Failure> {
    let mut cluster = Cluster::connect(bootstrap_server, topic, false)?;
    let mut places = Places::at(LATEST, cluster.partitions());
    places.ask(&mut cluster, &mut Round::default())?;
    Ok(places.named(topic))
}

/// Offsets in one topic, by partition, which their leaders are asked for: some may be away.
#[derive(Debug, Default)]
pub struct Places {
    /// The timestamps (or `LATEST`, `EARLIEST`) of those that are not known yet.
    pub wanted: BTreeMap<i32, i64>,
    pub found: BTreeMap<i32, i64>,
    /// For who reads committed records only, a partition ends where the first open transaction
    /// begins.
    pub isolation: IsolationLevel,
}

impl Places {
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

    /// Asks until every offset is found, and waits for leaders that are away.
    pub fn find_all(&mut self, cluster: &mut Cluster) -> Result<(), Failure> {
        while !self.wanted.is_empty() {
            let mut round = Round::default();
            self.ask(cluster, &mut round)?;
            cluster.after(round)?;
        }
        Ok(())
    }

    /// Asks each leader once. Where nothing is as young as the timestamp, the end is wanted next.
    pub fn ask(&mut self, cluster: &mut Cluster, round: &mut Round) -> Result<(), Failure> {
        let partitions: Vec<i32> = self.wanted.keys().copied().collect();
        for (leader, partitions) in cluster.by_leader(&partitions) {
            let request = self.request(&cluster.topic, &partitions);
            let asked = cluster.client(leader).and_then(|it| it.call(&request));
            let Some((_, reply)) = round.note(asked)? else {
                continue;
            };
            for answer in reply.topics.iter().flat_map(|topic| &topic.partitions) {
                let number = answer.partition_index;
                let what = format!("{} partition {number}", cluster.topic);
                if !round.is_served(answer.error_code, &what)? {
                    continue;
                }
                if answer.offset < 0 {
                    self.wanted.insert(number, LATEST);
                } else {
                    self.wanted.remove(&number);
                    self.found.insert(number, answer.offset);
                }
            }
        }
        Ok(())
    }

    fn request(&self, topic: &str, partitions: &[i32]) -> ListOffsetsRequest {
        let asked = partitions.iter().map(|partition| {
            ListOffsetsPartition::default()
                .with_partition_index(*partition)
                .with_current_leader_epoch(-1)
                .with_timestamp(self.wanted[partition])
        });
        let named = ListOffsetsTopic::default()
            .with_name(TopicName(text(topic)))
            .with_partitions(asked.collect());
        ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_isolation_level(self.isolation as i8)
            .with_topics(vec![named])
    }
}
