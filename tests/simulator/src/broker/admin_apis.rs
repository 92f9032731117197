//! Deletes records, and reads the log start offset.

use super::*;
use thalweg_wire::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use thalweg_wire::messages::delete_records_response::DeleteRecordsPartitionResult;
use thalweg_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};

pub fn deletion_of(topic: &str, parts: &[(i32, i64)]) -> DeleteRecordsRequest {
    let part = |(index, offset): &(i32, i64)| {
        DeleteRecordsPartition::default()
            .with_partition_index(*index)
            .with_offset(*offset)
    };
    let topic = DeleteRecordsTopic::default()
        .with_name(name(topic))
        .with_partitions(parts.iter().map(part).collect());
    DeleteRecordsRequest::default().with_topics(vec![topic])
}

impl Broker {
    pub fn delete(&mut self, topic: &str, index: i32, offset: i64) -> DeleteRecordsPartitionResult {
        let socket = self.connect();
        let response = self.call(socket, &deletion_of(topic, &[(index, offset)]), 2);
        response.topics[0].partitions[0].clone()
    }

    pub fn earliest(&mut self, topic: &str, index: i32) -> i64 {
        let socket = self.connect();
        let part = ListOffsetsPartition::default()
            .with_partition_index(index)
            .with_timestamp(-2);
        let topic = ListOffsetsTopic::default()
            .with_name(name(topic))
            .with_partitions(vec![part]);
        let request = ListOffsetsRequest::default().with_topics(vec![topic]);
        let response = self.call(socket, &request, 5);
        response.topics[0].partitions[0].offset
    }
}
