//! The topics, groups and transactions that every case finds, and leaves as they are.
//!
//! Resources of different types have the same names, so that a check of the wrong type shows.

use serde_json::{Value, json};

use super::acls::{Acl, any};
use super::answer::Detail;
use super::case::{Case, Step};

/// The topics. Partition 0 of each has records, and partition 1 takes transaction markers.
pub const NAMES: [&str; 6] = ["a1", "a2", "ab3", "b1", "b2", "b3"];
/// Names that no resource ever has.
pub const MISSING: [&str; 2] = ["a9", "b9"];
/// Names of resources that exist only during a case.
pub const SCRATCH: [&str; 2] = ["a5", "b5"];

/// Groups without members, with an offset for each topic. Also transactions in progress.
pub const IDLE: [&str; 2] = ["a1", "b1"];
pub const CONSUMER_GROUP: &str = "a2";
pub const SHARE_GROUP: &str = "ab3";
pub const STREAMS_GROUP: &str = "b2";
/// A share group without members, with an offset for each topic.
pub const IDLE_SHARE_GROUP: &str = "b3";

const SUCCESS: &str = "\"ErrorCode\":0";

/// Creates the fixture, or resets it on a Kafka that is still running.
pub fn create(case: &mut Case) {
    set_acls(case, &[]);
    case.prepare(("CreateTopics", 7), new_topics(&NAMES, 2));
    for topic in NAMES {
        let partitions = json!([{"Records": {"Timestamp": case.time}}]);
        let topics = json!([{"Name": topic, "PartitionData": partitions}]);
        case.prepare(
            ("Produce", 9),
            json!({"Acks": -1, "TimeoutMs": 30_000, "TopicData": topics}),
        );
        case.until(SUCCESS);
    }
    case.prepare(("Metadata", 12), json!({"Topics": null}));
    // Kafka creates the topics of its coordinators when they are first looked up.
    for (key_type, key) in [(0, "a1"), (1, "a1"), (2, "b3:AAAAAAAAAAAAAAAAAAAAAQ:0")] {
        let keys = json!({"KeyType": key_type, "CoordinatorKeys": [key]});
        case.prepare(("FindCoordinator", 6), keys);
    }
    for name in IDLE {
        reset_offsets(case, name);
        case.until(SUCCESS);
        begin_transaction(case, name);
    }
    for (api, group, assigned) in [
        (("ConsumerGroupHeartbeat", 1), CONSUMER_GROUP, "TopicId"),
        (("ShareGroupHeartbeat", 1), SHARE_GROUP, "TopicId"),
        (("StreamsGroupHeartbeat", 0), STREAMS_GROUP, "SubtopologyId"),
    ] {
        case.prepare(api, join(api.0, group, &["a1", "b2"]));
        case.until(SUCCESS);
        case.prepare(api, join(api.0, group, &["a1", "b2"]));
        case.until(assigned);
    }
    reset_share_offsets(case);
    let groups = json!({"Groups": [{"GroupId": SHARE_GROUP, "Topics": null}]});
    for topic in ["a1", "b2"] {
        case.prepare(("DescribeShareGroupOffsets", 0), groups.clone());
        case.until(&format!("\"{topic}\""));
    }
}

/// Replaces all ACLs.
pub fn set_acls(case: &mut Case, acls: &[Acl]) {
    case.prepare(("DeleteAcls", 3), json!({"Filters": [any()]}));
    if !acls.is_empty() {
        let creations = Value::from_iter(acls.iter().map(Acl::creation));
        case.observe(
            ("CreateAcls", 3),
            Detail::Everything,
            json!({"Creations": creations}),
        );
    }
    case.steps.push(Step::Barrier);
}

pub fn new_topics(names: &[&str], partitions: i32) -> Value {
    let topic = |name| json!({"Name": name, "NumPartitions": partitions, "ReplicationFactor": 1});
    json!({"Topics": Value::from_iter(names.iter().map(topic))})
}

pub fn reset_offsets(case: &mut Case, group: &str) {
    let topics = NAMES.map(|name| json!({"Name": name, "Partitions": [{"CommittedOffset": 0}]}));
    case.prepare(
        ("OffsetCommit", 9),
        json!({"GroupId": group, "Topics": topics}),
    );
}

pub fn reset_share_offsets(case: &mut Case) {
    let topics = NAMES.map(|name| json!({"TopicName": name, "Partitions": [{"StartOffset": 0}]}));
    let request = json!({"GroupId": IDLE_SHARE_GROUP, "Topics": topics});
    case.prepare(("AlterShareGroupOffsets", 0), request);
}

fn begin_transaction(case: &mut Case, id: &str) {
    let request = json!({"TransactionalId": id, "TransactionTimeoutMs": 900_000});
    case.prepare(("InitProducerId", 4), request);
    case.until(SUCCESS);
    let topics = ["a2", "ab3", "b1"].map(|name| json!({"Name": name, "Partitions": [1]}));
    let request = json!({
        "V3AndBelowTransactionalId": id, "V3AndBelowProducerId": "$ProducerId",
        "V3AndBelowProducerEpoch": "$ProducerEpoch", "V3AndBelowTopics": topics,
    });
    case.prepare(("AddPartitionsToTxn", 3), request);
}

/// Returns the first heartbeat of a member of a consumer, share or streams group.
pub fn join(api: &str, group: &str, topics: &[&str]) -> Value {
    match api {
        "ConsumerGroupHeartbeat" => json!({
            "GroupId": group, "MemberId": "member", "RebalanceTimeoutMs": 3_600_000,
            "SubscribedTopicNames": topics, "TopicPartitions": [],
        }),
        "ShareGroupHeartbeat" => {
            json!({"GroupId": group, "MemberId": "member", "SubscribedTopicNames": topics})
        }
        _ => json!({
            "GroupId": group, "MemberId": "member", "RebalanceTimeoutMs": 3_600_000,
            "ProcessId": "process", "ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": [],
            "Topology": {"Subtopologies": [{"SubtopologyId": "0", "SourceTopics": topics}]},
        }),
    }
}

/// Returns the last heartbeat of the member that `join` adds.
pub fn leave(group: &str) -> Value {
    json!({"GroupId": group, "MemberId": "member", "MemberEpoch": -1})
}
