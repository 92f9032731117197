//! The requests of streams groups (KIP-1071): StreamsGroupHeartbeat and StreamsGroupDescribe, as
//! Kafka 4.4's message definitions have them.

use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Message, Request, StrBytes, VersionRange,
};

use super::ApiKey;
use super::layout::{Nullable, Tags, Value, exchanges, layouts, put_tags, take_tags};

const BOTH: VersionRange = VersionRange { min: 0, max: 1 };

exchanges! {
    StreamsGroupHeartbeatRequest -> StreamsGroupHeartbeatResponse: StreamsGroupHeartbeat, BOTH;
    StreamsGroupDescribeRequest -> StreamsGroupDescribeResponse: StreamsGroupDescribe, BOTH;
}

/// Boxed, as it is larger than any other request.
impl Decodable for Box<StreamsGroupHeartbeatRequest> {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> anyhow::Result<Self> {
        StreamsGroupHeartbeatRequest::decode(buf, version).map(Box::new)
    }
}

layouts! {
    /// A streams group heartbeat. Null fields are unchanged since the previous one.
    StreamsGroupHeartbeatRequest {
        group_id: StrBytes;
        member_id: StrBytes;
        /// The member epoch: 0 to join, -1 to leave, -2 for a static member that will rejoin.
        member_epoch: i32;
        endpoint_information_epoch: i32;
        instance_id: Option<StrBytes>;
        rack_id: Option<StrBytes>;
        /// The rebalance timeout, or -1 if unchanged.
        rebalance_timeout_ms: i32;
        /// The topology, sent only when joining.
        topology: Option<Topology>;
        active_tasks: Option<Vec<TaskIds>>;
        standby_tasks: Option<Vec<TaskIds>>;
        warmup_tasks: Option<Vec<TaskIds>>;
        process_id: Option<StrBytes>;
        user_endpoint: Option<Endpoint>;
        client_tags: Option<Vec<KeyValue>>;
        task_offsets: Option<Vec<TaskOffset>>;
        task_end_offsets: Option<Vec<TaskOffset>>;
        shutdown_application: bool;
    }

    /// The topology of a streams application: the topics that it reads and writes.
    Topology {
        epoch: i32;
        subtopologies: Vec<Subtopology>;
    }

    Subtopology {
        subtopology_id: StrBytes;
        source_topics: Vec<StrBytes>;
        source_topic_regex: Vec<StrBytes>;
        state_changelog_topics: Vec<TopicInfo>;
        repartition_sink_topics: Vec<StrBytes>;
        repartition_source_topics: Vec<TopicInfo>;
        copartition_groups: Vec<CopartitionGroup>;
    }

    /// Topics that must be copartitioned, as indexes into the subtopology's lists.
    CopartitionGroup {
        source_topics: Vec<i16>;
        source_topic_regex: Vec<i16>;
        repartition_source_topics: Vec<i16>;
    }

    TopicInfo {
        name: StrBytes;
        /// The partition count, or 0 to derive it from the topology.
        partitions: i32;
        /// The replication factor, or 0 for the broker's default.
        replication_factor: i16;
        topic_configs: Vec<KeyValue>;
    }

    KeyValue {
        key: StrBytes;
        value: StrBytes;
    }

    Endpoint {
        host: StrBytes;
        port: u16;
    }

    TaskOffset {
        subtopology_id: StrBytes;
        partition: i32;
        offset: i64;
    }

    TaskIds {
        subtopology_id: StrBytes;
        partitions: Vec<i32>;
    }

    StreamsGroupHeartbeatResponse {
        throttle_time_ms: i32;
        error_code: i16;
        error_message: Option<StrBytes>;
        member_id: StrBytes;
        member_epoch: i32;
        heartbeat_interval_ms: i32;
        acceptable_recovery_lag_legacy: i32, in (0..=0);
        task_offset_interval_ms: i32;
        acceptable_recovery_lag: i64, in (1..);
        status: Option<Vec<Status>>;
        active_tasks: Option<Vec<TaskIds>>;
        standby_tasks: Option<Vec<TaskIds>>;
        warmup_tasks: Option<Vec<TaskIds>>;
        topology_description_required: bool, in (1..);
        endpoint_information_epoch: i32;
        partitions_by_user_endpoint: Option<Vec<EndpointToPartitions>>;
    }

    Status {
        status_code: i8;
        status_detail: StrBytes;
    }

    EndpointToPartitions {
        user_endpoint: Endpoint;
        active_partitions: Vec<TopicPartition>;
        standby_partitions: Vec<TopicPartition>;
    }

    TopicPartition {
        topic: StrBytes;
        partitions: Vec<i32>;
    }

    StreamsGroupDescribeRequest {
        group_ids: Vec<StrBytes>;
        include_authorized_operations: bool;
        include_topology_description: bool, in (1..);
    }

    StreamsGroupDescribeResponse {
        throttle_time_ms: i32;
        groups: Vec<DescribedGroup>;
    }

    DescribedGroup {
        error_code: i16;
        error_message: Option<StrBytes>;
        group_id: StrBytes;
        group_state: StrBytes;
        group_epoch: i32;
        assignment_epoch: i32;
        topology: Option<DescribedTopology>;
        members: Vec<DescribedMember>;
        authorized_operations: i32;
        /// The topology description. Always null, since Kafka stores it through a plugin.
        topology_description: Option<NoDescription>, in (1..);
        topology_description_status: i8, in (1..);
        assignor_name: Option<StrBytes>, in (1..);
    }

    NoDescription {}

    DescribedTopology {
        epoch: i32;
        subtopologies: Option<Vec<DescribedSubtopology>>;
    }

    DescribedSubtopology {
        subtopology_id: StrBytes;
        source_topics: Vec<StrBytes>;
        repartition_sink_topics: Vec<StrBytes>;
        state_changelog_topics: Vec<TopicInfo>;
        repartition_source_topics: Vec<TopicInfo>;
    }

    DescribedMember {
        member_id: StrBytes;
        member_epoch: i32;
        instance_id: Option<StrBytes>;
        rack_id: Option<StrBytes>;
        client_id: StrBytes;
        client_host: StrBytes;
        topology_epoch: i32;
        process_id: StrBytes;
        user_endpoint: Option<Endpoint>;
        client_tags: Vec<KeyValue>;
        task_offsets: Vec<TaskOffset>;
        task_end_offsets: Vec<TaskOffset>;
        assignment: Assignment;
        target_assignment: Assignment;
        is_classic: bool;
    }

    Assignment {
        active_tasks: Vec<TaskIds>;
        standby_tasks: Vec<TaskIds>;
        warmup_tasks: Vec<TaskIds>;
    }
}
