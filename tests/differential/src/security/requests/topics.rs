//! Requests about topics and their records.

use serde_json::{Value, json};

use crate::security::answer::Detail;
use crate::security::case::{Case, Generator, generator};
use crate::security::fixture::{MISSING, NAMES, SCRATCH, new_topics};

pub const GENERATORS: &[Generator] = &[
    generator("Produce", "plain", |case| produce(case, false)),
    generator("Produce", "transactional", |case| produce(case, true)),
    generator("Fetch", "consumer", consumer_fetch),
    generator("Fetch", "session", session_fetch),
    generator("Fetch", "replica", replica_fetch),
    generator("ListOffsets", "latest", list_offsets),
    generator("OffsetForLeaderEpoch", "first", leader_epoch),
    generator("Metadata", "named", metadata),
    generator("Metadata", "all", all_metadata),
    generator("Metadata", "creating", creating_metadata),
    generator("DescribeTopicPartitions", "named or all", topic_partitions),
    generator("CreateTopics", "mixed", create_topics),
    generator("DeleteTopics", "mixed", delete_topics),
    generator("DeleteRecords", "none", delete_records),
    generator("CreatePartitions", "validated", create_partitions),
    generator("DescribeProducers", "named", producers),
];

fn produce(case: &mut Case, is_transactional: bool) {
    // An id without a transactional batch needs no permission.
    let id = (is_transactional != case.one_in(6)).then(|| case.resource());
    let time = case.time;
    let topics = case.each(|name| {
        let records = json!({"Timestamp": time, "IsTransactional": is_transactional});
        json!({"Name": name, "TopicId": name, "PartitionData": [{"Records": records}]})
    });
    case.send(json!({"TransactionalId": id, "Acks": -1, "TimeoutMs": 30_000, "TopicData": topics}));
    let topics = NAMES.map(|name| json!({"Name": name, "Partitions": [{"Timestamp": time}]}));
    let request = json!({"ReplicaId": -1, "Topics": topics});
    case.observe(("ListOffsets", 7), Detail::Decisions, request);
}

fn fetch(case: &mut Case) -> Value {
    let partitions = json!([{"PartitionMaxBytes": 1000}]);
    let topics = case.each(|it| json!({"Topic": it, "TopicId": it, "Partitions": partitions}));
    json!({"IsolationLevel": case.pick(&[0, 1]), "Topics": topics})
}

fn consumer_fetch(case: &mut Case) {
    let request = fetch(case);
    case.send(request);
}

/// Opens a session, adds topics to it, and closes it.
fn session_fetch(case: &mut Case) {
    case.version = case.version.max(7);
    let (mut first, mut second) = (fetch(case), fetch(case));
    first["SessionEpoch"] = json!(0);
    case.send(first);
    second["SessionId"] = json!("$SessionId");
    second["SessionEpoch"] = json!(1);
    case.send_with("incremental", Detail::Decisions, second);
    case.send_with("close", Detail::Nothing, json!({"SessionId": "$SessionId"}));
}

fn replica_fetch(case: &mut Case) {
    let mut request = fetch(case);
    request["ReplicaId"] = json!(7);
    request["ReplicaState"] = json!({"ReplicaId": 7});
    case.send_with("request", Detail::Denials, request);
}

fn list_offsets(case: &mut Case) {
    let partitions = json!([{"Timestamp": -1}, {"PartitionIndex": 1, "Timestamp": -2}]);
    let topics = case.each(|name| json!({"Name": name, "Partitions": partitions}));
    case.send(json!({"ReplicaId": -1, "Topics": topics, "TimeoutMs": 30_000}));
}

fn leader_epoch(case: &mut Case) {
    let topics = case.each(|name| json!({"Topic": name, "Partitions": [{}]}));
    case.send(json!({"ReplicaId": -1, "Topics": topics}));
}

fn send_metadata(case: &mut Case, topics: Value) {
    let request = json!({
        "Topics": topics, "AllowAutoTopicCreation": false,
        "IncludeClusterAuthorizedOperations": case.one_in(2),
        "IncludeTopicAuthorizedOperations": case.one_in(2),
    });
    case.send(request);
}

fn metadata(case: &mut Case) {
    let is_by_id = case.one_in(2);
    let topics = match case.version {
        // These versions would create a missing topic.
        ..4 => case
            .some(&NAMES)
            .iter()
            .map(|it| json!({"Name": it}))
            .collect(),
        12.. if is_by_id => case.each(|name| json!({"Name": null, "TopicId": name})),
        _ => case.each(|name| json!({"Name": name})),
    };
    send_metadata(case, topics);
}

fn all_metadata(case: &mut Case) {
    let all = if case.version == 0 {
        json!([])
    } else {
        Value::Null
    };
    send_metadata(case, all);
}

/// Kafka creates the topics after it has responded, so each has a name that is used once.
fn creating_metadata(case: &mut Case) {
    let prefixes = case.some(&["a", "ab", "b"]);
    let names = Vec::from_iter(prefixes.iter().map(|it| format!("{it}-{}", case.time)));
    let topics = Value::from_iter(names.iter().map(|name| json!({"Name": name})));
    case.send_with("request", Detail::Denials, json!({"Topics": topics}));
    let request = json!({"TopicNames": names, "TimeoutMs": 30_000});
    case.observe(("DeleteTopics", 5), Detail::Decisions, request);
}

fn topic_partitions(case: &mut Case) {
    let named = case.each(|name| json!({"Name": name}));
    let topics = if case.one_in(3) { json!([]) } else { named };
    case.send(json!({"Topics": topics}));
}

fn create_topics(case: &mut Case) {
    let mut request = new_topics(&case.some(&[&SCRATCH[..], &["a1", "b1"]].concat()), 1);
    request["validateOnly"] = json!(case.one_in(2));
    case.send(request);
    let request = json!({"TopicNames": SCRATCH, "TimeoutMs": 30_000});
    case.observe(("DeleteTopics", 5), Detail::Decisions, request);
}

fn delete_topics(case: &mut Case) {
    let names = case.some(&[SCRATCH, MISSING].concat());
    let existing = Vec::from_iter(SCRATCH.into_iter().filter(|it| names.contains(it)));
    case.prepare(("CreateTopics", 7), new_topics(&existing, 1));
    let topics = Value::from_iter(names.iter().map(|name| {
        if case.one_in(3) {
            json!({"Name": name})
        } else {
            json!({"TopicId": name})
        }
    }));
    case.send(json!({"Topics": topics, "TopicNames": names, "TimeoutMs": 30_000}));
    let request = json!({"TopicNames": SCRATCH, "TimeoutMs": 30_000});
    case.observe(("DeleteTopics", 5), Detail::Decisions, request);
}

fn delete_records(case: &mut Case) {
    let topics = case.each(|name| json!({"Name": name, "Partitions": [{"Offset": 0}]}));
    case.send(json!({"Topics": topics, "TimeoutMs": 30_000}));
}

fn create_partitions(case: &mut Case) {
    let topics = case.each(|name| json!({"Name": name, "Count": 3, "Assignments": null}));
    case.send(json!({"Topics": topics, "TimeoutMs": 30_000, "ValidateOnly": true}));
}

fn producers(case: &mut Case) {
    let topics = case.each(|name| json!({"Name": name, "PartitionIndexes": [0, 1]}));
    case.send(json!({"Topics": topics}));
}
