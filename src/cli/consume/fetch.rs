//! The Fetch request of a reader without a session, and the batches of its response.

use bytes::Bytes;

use crate::client::text;
use crate::cluster::Cluster;
use thalweg_wire::batch::BatchHeader;
use thalweg_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use thalweg_wire::messages::fetch_response::PartitionData;
use thalweg_wire::messages::{BrokerId, FetchRequest, TopicName};

/// Builds a request for partitions of the cluster's topic, each from its offset in `positions`.
pub fn fetch_request(
    cluster: &Cluster,
    positions: impl Iterator<Item = (i32, i64)>,
    partition_bytes_max: i32,
) -> FetchRequest {
    let requested = positions.map(|(partition, offset)| {
        FetchPartition::default()
            .with_partition(partition)
            .with_current_leader_epoch(-1)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(partition_bytes_max)
    });
    let topic = FetchTopic::default()
        .with_topic(TopicName(text(&cluster.topic)))
        .with_topic_id(cluster.topic_id)
        .with_partitions(requested.collect());
    FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_min_bytes(1)
        .with_session_epoch(-1)
        .with_topics(vec![topic])
}

/// Returns a partition's batches, without a last one that the byte limit has cut.
pub fn whole_batches(data: &PartitionData) -> impl Iterator<Item = (BatchHeader, Bytes)> {
    let mut bytes = data.records.clone().unwrap_or_default();
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(&bytes).ok()?;
        let size = header.size().filter(|size| *size <= bytes.len())?;
        Some((header, bytes.split_to(size)))
    })
}
