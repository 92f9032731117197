//! A member of a share group (KIP-932), and its requests.

use super::*;
use thalweg_wire::ErrorCode;
use thalweg_wire::shares::{
    AcknowledgementBatch, FetchedPartition, NamedPartition, NamedTopic, ShareAcknowledgeRequest,
    ShareFetchRequest, ShareFetchResponse,
};

pub const ACCEPT: i8 = 1;
pub const REJECT: i8 = 3;
pub const RENEW: i8 = 4;

/// A share consumer's session state for one partition of topic `t`.
pub struct Reader {
    pub name: &'static str,
    pub topic: thalweg_cluster::Uuid,
    pub partition: i32,
    pub epoch: i32,
}

pub type Acks<'a> = &'a [(i64, i64, i8)];

pub fn heartbeat_of(member: &str) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_member_id(text(member))
        .with_subscribed_topic_names(Some(vec![name("t")]))
}

impl Reader {
    /// Creates a reader from a heartbeat response. Returns `None` if it has no assignment yet.
    pub fn joined(name: &'static str, response: &ShareGroupHeartbeatResponse) -> Option<Self> {
        let retriable = [
            0,
            ErrorCode::CoordinatorNotAvailable.code(),
            ErrorCode::CoordinatorLoadInProgress.code(),
            ErrorCode::NotCoordinator.code(),
        ];
        assert!(retriable.contains(&response.error_code), "{response:?}");
        let given = response.assignment.as_ref()?;
        let topic = given.topic_partitions.first()?.topic_id;
        Some(Self {
            name,
            topic,
            partition: 0,
            epoch: 0,
        })
    }

    pub fn fetch(&mut self, wait_ms: i32, acks: Acks<'_>) -> ShareFetchRequest {
        self.epoch += 1;
        ShareFetchRequest {
            group_id: Some(text("g")),
            member_id: Some(text(self.name)),
            share_session_epoch: self.epoch - 1,
            max_wait_ms: wait_ms,
            min_bytes: 1,
            max_bytes: 1 << 20,
            max_records: 100,
            batch_size: 100,
            topics: vec![self.named(acks)],
            ..Default::default()
        }
    }

    pub fn acknowledge(&mut self, acks: Acks<'_>) -> ShareAcknowledgeRequest {
        self.epoch += 1;
        ShareAcknowledgeRequest {
            group_id: Some(text("g")),
            member_id: Some(text(self.name)),
            share_session_epoch: self.epoch - 1,
            is_renew_ack: acks.iter().any(|(.., kind)| *kind == RENEW),
            topics: vec![self.named(acks)],
            ..Default::default()
        }
    }

    fn named(&self, acks: Acks<'_>) -> NamedTopic {
        let batch = |(first, last, kind): &(i64, i64, i8)| AcknowledgementBatch {
            first_offset: *first,
            last_offset: *last,
            acknowledge_types: vec![*kind],
            ..Default::default()
        };
        let part = NamedPartition {
            partition_index: self.partition,
            acknowledgement_batches: acks.iter().map(batch).collect(),
            ..Default::default()
        };
        NamedTopic {
            topic_id: self.topic,
            partitions: vec![part],
            ..Default::default()
        }
    }
}

pub fn fetched_partition(reply: ShareFetchResponse) -> Option<FetchedPartition> {
    assert_eq!(reply.error_code, 0, "{reply:?}");
    let mut parts = reply
        .responses
        .into_iter()
        .flat_map(|topic| topic.partitions);
    let part = parts.next()?;
    assert_eq!(part.error_code, 0, "{part:?}");
    Some(part)
}

pub fn values_of(part: Option<FetchedPartition>) -> Vec<(Vec<u8>, i16)> {
    let Some(part) = part else {
        return Vec::new();
    };
    assert_eq!(part.acknowledge_error_code, 0, "{part:?}");
    let mut values = Vec::new();
    let mut rest = part.records.unwrap_or_default();
    while rest.len() >= 12 {
        let length = i32::from_be_bytes(*rest[8..].first_chunk().unwrap()) as usize + 12;
        for record in records(&rest.split_to(length), 64 << 20).expect("a whole batch") {
            let record = record.expect("a whole record");
            let mut acquired = part.acquired_records.iter();
            let range = acquired
                .find(|range| (range.first_offset..=range.last_offset).contains(&record.offset));
            let value = record.value.unwrap_or_default().to_vec();
            values.extend(range.map(|range| (value, range.delivery_count)));
        }
    }
    values
}
