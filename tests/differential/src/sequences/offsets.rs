//! The requests that commit, fetch and delete the offsets of a sequence's group.

use std::collections::BTreeMap;

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest};
use kafka_protocol::protocol::StrBytes;

use super::client::{Client, Fallible, first_error, succeeded};
use super::topics::{Partition, Topics, by_topic};

/// One offset, and the member that commits it.
#[derive(Clone, Debug)]
pub struct Commit {
    pub member_id: StrBytes,
    pub instance_id: Option<StrBytes>,
    pub epoch: i32,
    pub partition: Partition,
    pub offset: i64,
}

impl Commit {
    /// Creates a commit as sent by an admin tool or a consumer with manual assignment.
    pub fn without_member(partition: Partition, offset: i64) -> Self {
        Self {
            member_id: StrBytes::default(),
            instance_id: None,
            epoch: -1,
            partition,
            offset,
        }
    }

    /// Sends OffsetCommit, and returns the error code.
    pub fn send(&self, client: &mut Client, topics: &Topics) -> Fallible<i16> {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(self.partition.1)
            .with_committed_offset(self.offset);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topics.all[self.partition.0].name.clone())
            .with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(client.group())
            .with_member_id(self.member_id.clone())
            .with_group_instance_id(self.instance_id.clone())
            .with_generation_id_or_member_epoch(self.epoch)
            .with_topics(vec![topic]);
        let (code, _) = client.call_retrying(&request, 9, |response| {
            let partitions = response.topics.iter().flat_map(|it| &it.partitions);
            first_error(partitions.map(|it| it.error_code))
        })?;
        Ok(code)
    }
}

/// The stable offset or the error code of each existing partition that has either.
pub type Offsets = BTreeMap<Partition, Result<i64, i16>>;

pub fn fetch(client: &mut Client, topics: &Topics) -> Fallible<Offsets> {
    let partitions = topics.layout.partitions();
    let wanted = by_topic(&partitions).map(|(topic, partitions)| {
        let wanted = OffsetFetchRequestTopics::default().with_partition_indexes(partitions);
        wanted.with_name(topics.all[topic].name.clone())
    });
    let group = OffsetFetchRequestGroup::default()
        .with_group_id(client.group())
        .with_topics(Some(wanted.collect()));
    let request = OffsetFetchRequest::default().with_groups(vec![group]);
    let (code, response) = client.call_retrying(&request.with_require_stable(true), 9, |it| {
        first_error(it.groups.iter().map(|group| group.error_code))
    })?;
    succeeded("OffsetFetch", code)?;
    let mut offsets = Offsets::new();
    for topic in response.groups.iter().flat_map(|group| &group.topics) {
        let index = (topics.index_of_name(&topic.name)).ok_or("OffsetFetch: another topic")?;
        for partition in &topic.partitions {
            let found = match (partition.error_code, partition.committed_offset) {
                (0, -1) => continue,
                (0, offset) => Ok(offset),
                (code, _) => Err(code),
            };
            offsets.insert((index, partition.partition_index), found);
        }
    }
    Ok(offsets)
}

/// Sends OffsetDelete, and returns the error code.
pub fn delete(client: &mut Client, topics: &Topics, of: Partition) -> Fallible<i16> {
    let partition = OffsetDeleteRequestPartition::default().with_partition_index(of.1);
    let topic = OffsetDeleteRequestTopic::default()
        .with_name(topics.all[of.0].name.clone())
        .with_partitions(vec![partition]);
    let request = OffsetDeleteRequest::default().with_group_id(client.group());
    let (code, _) = client.call_retrying(&request.with_topics(vec![topic]), 0, |response| {
        let partitions = response.topics.iter().flat_map(|it| &it.partitions);
        first_error(
            partitions
                .map(|it| it.error_code)
                .chain([response.error_code]),
        )
    })?;
    Ok(code)
}
