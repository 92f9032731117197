//! Requests about the records and offsets of share groups (KIP-932).

use serde_json::{Value, json};

use crate::security::answer::Detail;
use crate::security::case::{Case, Generator, generator};
use crate::security::fixture::{IDLE_SHARE_GROUP, SHARE_GROUP, reset_share_offsets};

pub const GENERATORS: &[Generator] = &[
    generator("ShareFetch", "session", fetch),
    generator("ShareAcknowledge", "session", acknowledge),
    generator(
        "DescribeShareGroupOffsets",
        "named or all",
        describe_offsets,
    ),
    generator("AlterShareGroupOffsets", "topics", alter_offsets),
    generator("DeleteShareGroupOffsets", "topics", delete_offsets),
];

/// Returns a request of a share session, with `partition` for some topics of the group.
fn of_session(case: &mut Case, epoch: i32, partition: Option<Value>) -> Value {
    // An unknown topic id makes a Kafka with an authorizer fail with a NullPointerException.
    let names = case.some(&["a1", "b2"]);
    let topic = |name| json!({"TopicId": name, "Partitions": [partition]});
    let topics = names.iter().filter(|_| partition.is_some()).map(topic);
    json!({
        "GroupId": SHARE_GROUP, "MemberId": format!("member-{}", case.time),
        "ShareSessionEpoch": epoch, "Topics": Value::from_iter(topics),
    })
}

/// Returns a partition with an acknowledgement of a record that is not acquired.
fn acknowledged() -> Option<Value> {
    let batch = json!({"FirstOffset": 1 << 30, "LastOffset": 1 << 30, "AcknowledgeTypes": [1]});
    Some(json!({"AcknowledgementBatches": [batch]}))
}

fn send_fetch(case: &mut Case, label: &str, mut request: Value) {
    request["MaxRecords"] = json!(1);
    request["BatchSize"] = json!(1);
    case.call(
        case.user,
        ("ShareFetch", case.version),
        label,
        Detail::Refusals,
        request,
    );
}

fn close(case: &mut Case) {
    let request = of_session(case, -1, None);
    case.call(
        case.user,
        ("ShareAcknowledge", 1),
        "close",
        Detail::Nothing,
        request,
    );
}

fn fetch(case: &mut Case) {
    let first = of_session(case, 0, Some(json!({})));
    send_fetch(case, "request", first);
    let second = of_session(case, 1, acknowledged());
    send_fetch(case, "with acknowledgements", second);
    close(case);
}

fn acknowledge(case: &mut Case) {
    let first = of_session(case, 0, Some(json!({})));
    send_fetch(case, "open", first);
    let request = of_session(case, 1, acknowledged());
    case.send_with("request", Detail::Denials, request);
    close(case);
}

fn describe_offsets(case: &mut Case) {
    let groups = case.some(&[IDLE_SHARE_GROUP, "a9"]);
    let topic = |name| json!({"TopicName": name, "Partitions": [0]});
    let group = |id| json!({"GroupId": id, "Topics": case.each_or_all(topic)});
    let groups = Value::from_iter(groups.iter().map(group));
    case.send(json!({"Groups": groups}));
}

fn compare_and_reset_offsets(case: &mut Case) {
    let request = json!({"Groups": [{"GroupId": IDLE_SHARE_GROUP, "Topics": null}]});
    case.observe(("DescribeShareGroupOffsets", 0), Detail::Decisions, request);
    reset_share_offsets(case);
}

fn alter_offsets(case: &mut Case) {
    let topics = case.each(|name| json!({"TopicName": name, "Partitions": [{"StartOffset": 1}]}));
    case.send(json!({"GroupId": IDLE_SHARE_GROUP, "Topics": topics}));
    compare_and_reset_offsets(case);
}

fn delete_offsets(case: &mut Case) {
    let topics = case.each(|name| json!({"TopicName": name}));
    case.send(json!({"GroupId": IDLE_SHARE_GROUP, "Topics": topics}));
    compare_and_reset_offsets(case);
}
