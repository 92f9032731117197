//! Requests of streams groups (KIP-1071).

use super::*;
use thalweg_wire::streams::{
    KeyValue, StreamsGroupHeartbeatRequest, Subtopology, TaskIds, TopicInfo, Topology,
};

/// Returns a word count topology, whose repartition and changelog topics the broker must create.
pub fn topology(cleanup: &str) -> Topology {
    let words = TopicInfo {
        name: text("words"),
        ..TopicInfo::default()
    };
    let counts = TopicInfo {
        name: text("counts"),
        topic_configs: vec![KeyValue {
            key: text("cleanup.policy"),
            value: text(cleanup),
            ..KeyValue::default()
        }],
        ..TopicInfo::default()
    };
    let splits = Subtopology {
        subtopology_id: text("0"),
        source_topics: vec![text("lines")],
        repartition_sink_topics: vec![text("words")],
        ..Subtopology::default()
    };
    let counting = Subtopology {
        subtopology_id: text("1"),
        repartition_source_topics: vec![words],
        state_changelog_topics: vec![counts],
        ..Subtopology::default()
    };
    Topology {
        subtopologies: vec![splits, counting],
        ..Topology::default()
    }
}

pub fn join_request(member: &str) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        group_id: text("g"),
        member_id: text(member),
        rebalance_timeout_ms: 60_000,
        topology: Some(topology("compact")),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some(text(member)),
        ..StreamsGroupHeartbeatRequest::default()
    }
}

/// Builds a joined member's heartbeat, with its epoch and active tasks.
pub fn heartbeat_request(
    member: &str,
    epoch: i32,
    tasks: &[TaskIds],
) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        member_epoch: epoch,
        rebalance_timeout_ms: -1,
        topology: None,
        active_tasks: Some(tasks.to_vec()),
        ..join_request(member)
    }
}

pub fn count(tasks: &[TaskIds]) -> usize {
    tasks.iter().map(|ids| ids.partitions.len()).sum()
}
