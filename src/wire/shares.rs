//! Share group messages as defined in Kafka 4.4. ShareFetch and ShareAcknowledge 2 add lock renewal
//! (KIP-1222) and a strict record limit (KIP-1206). DescribeShareGroupOffsets 1 adds the lag
//! (KIP-1226).

use bytes::{BufMut, Bytes};
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Message, Request, StrBytes, VersionRange,
};
use uuid::Uuid;

use super::ApiKey;
use super::layout::{Nullable, Tags, Value, exchanges, layouts, put_tags, take_tags};

impl NamedTopic {
    /// Returns the topic id and index of each partition.
    pub fn places(&self) -> impl Iterator<Item = (Uuid, i32)> {
        let partitions = self.partitions.iter();
        partitions.map(|part| (self.topic_id, part.partition_index))
    }
}

/// A share partition's lag in records, or -1 if unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lag(pub i64);

impl Default for Lag {
    fn default() -> Self {
        Self(-1)
    }
}

impl Value for Lag {
    fn put<B: BufMut>(&self, out: &mut B, version: i16) {
        self.0.put(out, version);
    }

    fn take<B: ByteBuf>(at: &mut B, version: i16) -> anyhow::Result<Self> {
        i64::take(at, version).map(Self)
    }
}

const FETCH_VERSIONS: VersionRange = VersionRange { min: 1, max: 2 };
const OFFSETS_VERSIONS: VersionRange = VersionRange { min: 0, max: 1 };

exchanges! {
    ShareFetchRequest -> ShareFetchResponse: ShareFetch, FETCH_VERSIONS;
    ShareAcknowledgeRequest -> ShareAcknowledgeResponse: ShareAcknowledge, FETCH_VERSIONS;
    DescribeShareGroupOffsetsRequest -> DescribeShareGroupOffsetsResponse:
        DescribeShareGroupOffsets, OFFSETS_VERSIONS;
}

layouts! {
    ShareFetchRequest {
        group_id: Option<StrBytes>;
        member_id: Option<StrBytes>;
        /// The share session epoch: 0 opens a session and -1 closes it.
        share_session_epoch: i32;
        max_wait_ms: i32;
        min_bytes: i32;
        max_bytes: i32;
        max_records: i32;
        batch_size: i32;
        /// The acquire mode: 0 acquires whole batches, and 1 enforces `max_records` strictly.
        share_acquire_mode: i8, in (2..);
        /// Whether the request renews acquisition locks, in which case nothing is fetched.
        is_renew_ack: bool, in (2..);
        topics: Vec<NamedTopic>;
        forgotten_topics_data: Vec<ForgottenTopic>;
    }

    ShareAcknowledgeRequest {
        group_id: Option<StrBytes>;
        member_id: Option<StrBytes>;
        share_session_epoch: i32;
        is_renew_ack: bool, in (2..);
        topics: Vec<NamedTopic>;
    }

    NamedTopic {
        topic_id: Uuid;
        partitions: Vec<NamedPartition>;
    }

    NamedPartition {
        partition_index: i32;
        acknowledgement_batches: Vec<AcknowledgementBatch>;
    }

    /// An acknowledged offset range, with one acknowledge type for all offsets or one for each.
    AcknowledgementBatch {
        first_offset: i64;
        last_offset: i64;
        acknowledge_types: Vec<i8>;
    }

    ForgottenTopic {
        topic_id: Uuid;
        partitions: Vec<i32>;
    }

    ShareFetchResponse {
        throttle_time_ms: i32;
        error_code: i16;
        error_message: Option<StrBytes>;
        acquisition_lock_timeout_ms: i32;
        responses: Vec<FetchedTopic>;
        node_endpoints: Vec<NodeEndpoint>;
    }

    FetchedTopic {
        topic_id: Uuid;
        partitions: Vec<FetchedPartition>;
    }

    FetchedPartition {
        partition_index: i32;
        error_code: i16;
        error_message: Option<StrBytes>;
        acknowledge_error_code: i16;
        acknowledge_error_message: Option<StrBytes>;
        current_leader: Leader;
        records: Option<Bytes>;
        acquired_records: Vec<AcquiredRecords>;
    }

    AcquiredRecords {
        first_offset: i64;
        last_offset: i64;
        delivery_count: i16;
    }

    ShareAcknowledgeResponse {
        throttle_time_ms: i32;
        error_code: i16;
        error_message: Option<StrBytes>;
        acquisition_lock_timeout_ms: i32, in (2..);
        responses: Vec<AcknowledgedTopic>;
        node_endpoints: Vec<NodeEndpoint>;
    }

    AcknowledgedTopic {
        topic_id: Uuid;
        partitions: Vec<AcknowledgedPartition>;
    }

    AcknowledgedPartition {
        partition_index: i32;
        error_code: i16;
        error_message: Option<StrBytes>;
        current_leader: Leader;
    }

    Leader {
        leader_id: i32;
        leader_epoch: i32;
    }

    NodeEndpoint {
        node_id: i32;
        host: StrBytes;
        port: i32;
        rack: Option<StrBytes>;
    }

    DescribeShareGroupOffsetsRequest {
        groups: Vec<GroupToDescribe>;
    }

    GroupToDescribe {
        group_id: StrBytes;
        /// The topics to describe, or `None` for all of the group's topics.
        topics: Option<Vec<TopicToDescribe>>;
    }

    TopicToDescribe {
        topic_name: StrBytes;
        partitions: Vec<i32>;
    }

    DescribeShareGroupOffsetsResponse {
        throttle_time_ms: i32;
        groups: Vec<GroupOffsets>;
    }

    GroupOffsets {
        group_id: StrBytes;
        topics: Vec<TopicOffsets>;
        error_code: i16;
        error_message: Option<StrBytes>;
    }

    TopicOffsets {
        topic_name: StrBytes;
        topic_id: Uuid;
        partitions: Vec<PartitionOffsets>;
    }

    PartitionOffsets {
        partition_index: i32;
        /// The share-partition start offset, or -1 if it is not initialized.
        start_offset: i64;
        leader_epoch: i32;
        lag: Lag, in (1..);
        error_code: i16;
        error_message: Option<StrBytes>;
    }
}
