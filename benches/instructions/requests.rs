//! The topic and the batches that all loads use.

use bytes::Bytes;
use thalweg_runtime::sim::SocketId;
use thalweg_wire::StrBytes;
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use thalweg_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use thalweg_wire::messages::{CreateTopicsRequest, ProduceRequest, TopicName};
use uuid::Uuid;

use super::broker::Broker;

/// The versions that librdkafka 2.x sends.
pub const PRODUCE_VERSION: i16 = 10;
pub const FETCH_VERSION: i16 = 16;

/// Creates the topic, and returns its id.
pub fn create_topic(broker: &mut Broker, socket: SocketId, partitions: usize) -> Uuid {
    // With two shards, the counts include the messages between them.
    let width = CreatableTopicConfig::default()
        .with_name("shard.count".into())
        .with_value(Some("2".into()));
    let creation = CreatableTopic::default()
        .with_configs(vec![width])
        .with_name(topic())
        .with_num_partitions(partitions as i32)
        .with_replication_factor(-1);
    let request = CreateTopicsRequest::default().with_topics(vec![creation]);
    broker.call(socket, request, 7).topics[0].topic_id
}

/// Builds a batch of records with 100 bytes each.
pub fn batch_of(records: i64) -> Bytes {
    let mut batch = BatchBuilder::new();
    for _ in 0..records {
        batch = batch.value(1_760_000_000_000, &[0x5C; 100]);
    }
    batch.build()
}

/// Builds a request that appends `batch` to each of these partitions.
pub fn produce_request(indexes: &[usize], batch: &Bytes) -> ProduceRequest {
    let parts = indexes.iter().map(|index| {
        PartitionProduceData::default()
            .with_index(*index as i32)
            .with_records(Some(batch.clone()))
    });
    let topic = TopicProduceData::default()
        .with_name(topic())
        .with_partition_data(parts.collect());
    ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(30_000)
        .with_topic_data(vec![topic])
}

fn topic() -> TopicName {
    TopicName(StrBytes::from_static_str("counted"))
}
