//! Requests about the members and offsets of groups.

use serde_json::{Value, json};

use crate::security::answer::Detail;
use crate::security::case::{Case, Generator, generator};
use crate::security::fixture::{
    CONSUMER_GROUP, IDLE, MISSING, NAMES, SCRATCH, SHARE_GROUP, STREAMS_GROUP, join, leave,
    reset_offsets,
};

pub const GENERATORS: &[Generator] = &[
    generator("FindCoordinator", "keys", coordinators),
    generator("JoinGroup", "unknown member", join_group),
    generator("SyncGroup", "unknown member", sync_group),
    generator("Heartbeat", "unknown member", classic_heartbeat),
    generator("LeaveGroup", "unknown member", leave_group),
    generator("OffsetCommit", "topics", commit),
    generator("OffsetFetch", "named or all", fetch_offsets),
    generator("OffsetDelete", "topics", delete_offsets),
    generator("DescribeGroups", "groups", describe_classic),
    generator("DeleteGroups", "groups", delete_groups),
    generator("ListGroups", "all", |case| case.send(json!({}))),
    generator("ConsumerGroupHeartbeat", "join", heartbeat),
    generator("ShareGroupHeartbeat", "join", heartbeat),
    generator("StreamsGroupHeartbeat", "join", heartbeat),
    generator("ConsumerGroupDescribe", "groups", |case| {
        describe(case, CONSUMER_GROUP)
    }),
    generator("ShareGroupDescribe", "groups", |case| {
        describe(case, SHARE_GROUP)
    }),
    generator("StreamsGroupDescribe", "groups", |case| {
        describe(case, STREAMS_GROUP)
    }),
];

fn coordinators(case: &mut Case) {
    let key_type = case.pick(if case.version < 6 {
        &[0, 1]
    } else {
        &[0, 1, 2]
    });
    let suffix = if key_type == 2 {
        ":AAAAAAAAAAAAAAAAAAAAAQ:0"
    } else {
        ""
    };
    let keys = case.each(|name| json!(format!("{name}{suffix}")));
    case.send(json!({"Key": keys[0], "KeyType": key_type, "CoordinatorKeys": keys}));
}

fn join_group(case: &mut Case) {
    let request = json!({
        "GroupId": case.resource(), "MemberId": "unknown", "SessionTimeoutMs": 30_000,
        "RebalanceTimeoutMs": 30_000, "ProtocolType": "consumer", "Protocols": [{"Name": "range"}],
    });
    case.send(request);
}

fn sync_group(case: &mut Case) {
    let request = json!({
        "GroupId": case.resource(), "MemberId": "unknown", "GenerationId": 1,
        "ProtocolType": "consumer", "ProtocolName": "range",
    });
    case.send(request);
}

fn classic_heartbeat(case: &mut Case) {
    let group = case.resource();
    case.send(json!({"GroupId": group, "MemberId": "unknown", "GenerationId": 1}));
}

fn leave_group(case: &mut Case) {
    let (group, members) = (case.resource(), json!([{"MemberId": "unknown"}]));
    case.send(json!({"GroupId": group, "MemberId": "unknown", "Members": members}));
}

fn compare_and_reset_offsets(case: &mut Case, group: &str) {
    let request = json!({"Groups": [{"GroupId": group, "Topics": null}]});
    case.observe(("OffsetFetch", 9), Detail::Everything, request);
    reset_offsets(case, group);
}

fn commit(case: &mut Case) {
    let (group, partitions) = (case.pick(&IDLE), json!([{"CommittedOffset": 1}]));
    let topics = case.each(|it| json!({"Name": it, "TopicId": it, "Partitions": partitions}));
    case.send(json!({"GroupId": group, "Topics": topics}));
    compare_and_reset_offsets(case, group);
}

fn fetch_offsets(case: &mut Case) {
    let groups = case.some(&[IDLE, MISSING].concat());
    let request = if case.version < 8 {
        let topic = |name| json!({"Name": name, "PartitionIndexes": [0, 1]});
        let topics = if case.version < 2 {
            case.each(topic)
        } else {
            case.each_or_all(topic)
        };
        json!({"GroupId": groups[0], "Topics": topics})
    } else {
        let topic = |name| json!({"Name": name, "TopicId": name, "PartitionIndexes": [0, 1]});
        let group = |id| json!({"GroupId": id, "Topics": case.each_or_all(topic)});
        json!({"Groups": Value::from_iter(groups.iter().map(group))})
    };
    case.send(request);
}

fn delete_offsets(case: &mut Case) {
    let group = case.pick(&IDLE);
    let topics = case.each(|name| json!({"Name": name, "Partitions": [{}]}));
    case.send(json!({"GroupId": group, "Topics": topics}));
    compare_and_reset_offsets(case, group);
}

fn describe_classic(case: &mut Case) {
    let groups = case.some(&[IDLE, MISSING].concat());
    let operations = !case.one_in(3);
    case.send(json!({"Groups": groups, "IncludeAuthorizedOperations": operations}));
}

fn describe(case: &mut Case, existing: &str) {
    let mut groups = case.some(&["a1", "b9"]);
    groups.push(existing);
    let operations = !case.one_in(3);
    case.send(json!({"GroupIds": groups, "IncludeAuthorizedOperations": operations}));
}

fn delete_groups(case: &mut Case) {
    let scratch = case.pick(&SCRATCH);
    reset_offsets(case, scratch);
    let groups = case.some(&[scratch, CONSUMER_GROUP, STREAMS_GROUP, "a9"]);
    case.send(json!({"GroupsNames": groups}));
    case.observe(
        ("DeleteGroups", 2),
        Detail::Everything,
        json!({"GroupsNames": [scratch]}),
    );
}

/// Joins a new group, whose existence afterwards shows whether the heartbeat had an effect.
fn heartbeat(case: &mut Case) {
    let (group, topics) = (case.pick(&SCRATCH), case.resources());
    let mut request = join(case.api, group, &topics);
    if case.api == "ShareGroupHeartbeat" {
        // Kafka stores the state of existing topics in the background, which delays the deletion.
        request["SubscribedTopicNames"] = json!(case.some(&MISSING));
    } else if case.api == "StreamsGroupHeartbeat" {
        // An internal topic that is missing would be created.
        let (other, subtopology) = (
            case.pick(&NAMES),
            &mut request["Topology"]["Subtopologies"][0],
        );
        if !topics.contains(&other) && case.one_in(2) {
            subtopology["StateChangelogTopics"] = json!([{"Name": other}]);
        }
    }
    case.send(request);
    case.prepare((case.api, case.version), leave(group));
    case.observe(
        ("DeleteGroups", 2),
        Detail::Everything,
        json!({"GroupsNames": [group]}),
    );
}
