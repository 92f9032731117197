//! CreateTopics, DeleteTopics, CreatePartitions and the topics of Metadata.

use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{
    BrokerId, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_wire::ApiKey;

use super::Case;
use super::helpers::*;
use crate::run::{Outcome, Run, Topic};

pub const CASES: &[Case] = &[
    Case::new(ApiKey::CreateTopics, "plain", plain),
    Case::new(ApiKey::CreateTopics, "names", names),
    Case::new(ApiKey::CreateTopics, "counts", counts),
    Case::new(ApiKey::CreateTopics, "good-configs", good_configs),
    Case::new(ApiKey::CreateTopics, "bad-configs", bad_configs),
    Case::new(ApiKey::CreateTopics, "assignments", assignments),
    Case::new(ApiKey::CreateTopics, "validate-only", validate_only),
    Case::new(ApiKey::DeleteTopics, "by-name", by_name),
    Case::new(ApiKey::DeleteTopics, "by-id", by_id).since(6),
    Case::new(ApiKey::CreatePartitions, "counts", partition_counts),
    Case::new(
        ApiKey::CreatePartitions,
        "assignments",
        partition_assignments,
    ),
    Case::new(
        ApiKey::CreatePartitions,
        "validate-only",
        partitions_validate_only,
    ),
];

pub(super) fn creatable(name: StrBytes, partitions: i32, replicas: i16) -> CreatableTopic {
    CreatableTopic::default()
        .with_name(TopicName(name))
        .with_num_partitions(partitions)
        .with_replication_factor(replicas)
}

pub(super) fn create(topics: Vec<CreatableTopic>) -> CreateTopicsRequest {
    CreateTopicsRequest::default()
        .with_topics(topics)
        .with_timeout_ms(30_000)
}

/// The first CreateTopics version in which a count of -1 selects the broker's default.
const DEFAULTS_SINCE: i16 = 4;

fn plain(run: &mut Run, version: i16) -> Outcome {
    let one = creatable(run.name("one"), 3, 1);
    run.call("one", &create(vec![one.clone()]), version)?;
    run.call("again", &create(vec![one.clone()]), version)?;
    let two = creatable(run.name("two"), 1, 1);
    run.call("one old, one new", &create(vec![one, two.clone()]), version)?;
    run.call("none", &create(Vec::new()), version)?;
    let three = creatable(run.name("three"), 1, 1);
    run.call(
        "one twice",
        &create(vec![three.clone(), three, two]),
        version,
    )?;
    run.call(
        "its own counts",
        &create(vec![creatable(run.name("own"), -1, -1)]),
        version,
    )?;
    let collides = run.name("a.b");
    run.call("a dot", &create(vec![creatable(collides, 1, 1)]), version)?;
    let collides = run.name("a_b");
    run.call(
        "an underscore",
        &create(vec![creatable(collides, 1, 1)]),
        version,
    )?;
    Ok(())
}

fn names(run: &mut Run, version: i16) -> Outcome {
    let long = StrBytes::from_string("n".repeat(250));
    run.call(
        "250 characters",
        &create(vec![creatable(long, 1, 1)]),
        version,
    )?;
    for name in [
        "",
        ".",
        "..",
        "a b",
        "a/b",
        "é",
        "a\0b",
        "a,b",
        "__consumer_offsets\n",
    ] {
        let request = create(vec![creatable(name.into(), 1, 1)]);
        run.call(&format!("{name:?}"), &request, version)?;
    }
    let length = 249 - run.name("").len();
    let longest = run.name(&"n".repeat(length));
    run.call(
        "249 characters",
        &create(vec![creatable(longest, 1, 1)]),
        version,
    )?;
    Ok(())
}

fn counts(run: &mut Run, version: i16) -> Outcome {
    for (partitions, replicas) in [
        (0, 1),
        (-2, 1),
        (1, 0),
        (1, -2),
        (1, 2),
        (1, 3),
        (i32::MIN, 1),
        (-1, 1),
        (1, -1),
        (1, 99),
    ] {
        let name = run.name(&format!("p{partitions}r{replicas}"));
        let request = create(vec![creatable(name, partitions, replicas)]);
        run.call(
            &format!("{partitions} partitions, {replicas} replicas"),
            &request,
            version,
        )?;
    }
    Ok(())
}

fn with_config(
    topic: CreatableTopic,
    key: &'static str,
    value: Option<&'static str>,
) -> CreatableTopic {
    let config = CreatableTopicConfig::default()
        .with_name(key.into())
        .with_value(value.map(StrBytes::from_static_str));
    topic.with_configs(vec![config])
}

fn good_configs(run: &mut Run, version: i16) -> Outcome {
    let good = [
        ("cleanup.policy", "compact"),
        ("cleanup.policy", "compact,delete"),
        ("retention.ms", "-1"),
        ("retention.ms", "1000"),
        ("retention.bytes", "1000000"),
        ("max.message.bytes", "0"),
        ("min.insync.replicas", "2"),
        ("message.timestamp.type", "LogAppendTime"),
        ("segment.bytes", "1048576"),
        ("segment.ms", "1"),
        ("flush.messages", "1"),
        ("unclean.leader.election.enable", "true"),
        ("min.cleanable.dirty.ratio", "0.75"),
        ("compression.type", "producer"),
        ("delete.retention.ms", "5"),
        ("preallocate", "true"),
        ("follower.replication.throttled.replicas", "*"),
    ];
    for (at, (key, value)) in good.into_iter().enumerate() {
        let topic = creatable(run.name(&at.to_string()), 1, 1);
        let request = create(vec![with_config(topic, key, Some(value))]);
        run.call(&format!("{key}={value}"), &request, version)?;
    }
    Ok(())
}

fn bad_configs(run: &mut Run, version: i16) -> Outcome {
    let bad = [
        ("no.such.key", Some("1")),
        ("", Some("1")),
        ("retention.ms", Some("-2")),
        ("retention.ms", Some("soon")),
        ("retention.ms", Some("")),
        ("retention.ms", Some("9223372036854775808")),
        ("retention.ms", None),
        ("cleanup.policy", Some("shred")),
        ("cleanup.policy", Some("")),
        ("max.message.bytes", Some("-1")),
        ("min.insync.replicas", Some("0")),
        ("message.timestamp.type", Some("Never")),
        ("segment.bytes", Some("13")),
        ("compression.type", Some("rar")),
        ("min.cleanable.dirty.ratio", Some("1.5")),
        ("preallocate", Some("maybe")),
        ("flush.messages", Some("0")),
        ("follower.replication.throttled.replicas", Some("x")),
        ("message.format.version", Some("3.0")),
    ];
    for (at, (key, value)) in bad.into_iter().enumerate() {
        let topic = creatable(run.name(&at.to_string()), 1, 1);
        let request = create(vec![with_config(topic, key, value)]);
        run.call(&format!("{key}={value:?}"), &request, version)?;
    }
    let config = |value: &'static str| {
        CreatableTopicConfig::default()
            .with_name("retention.ms".into())
            .with_value(Some(value.into()))
    };
    let twice = creatable(run.name("twice"), 1, 1).with_configs(vec![config("1"), config("2")]);
    run.call("one key twice", &create(vec![twice]), version)?;
    Ok(())
}

/// A test case: (label, partition count, replication factor, replica assignment).
type Assigned = (&'static str, i32, i16, &'static [(i32, &'static [i32])]);

pub(super) fn assigned(parts: &[(i32, &[i32])]) -> Vec<CreatableReplicaAssignment> {
    let parts = parts.iter().map(|(partition, brokers)| {
        CreatableReplicaAssignment::default()
            .with_partition_index(*partition)
            .with_broker_ids(brokers.iter().map(|id| BrokerId(*id)).collect())
    });
    parts.collect()
}

fn assignments(run: &mut Run, version: i16) -> Outcome {
    let cases: &[Assigned] = &[
        ("good", -1, -1, &[(0, &[1000]), (1, &[1000])]),
        ("with counts", 1, 1, &[(0, &[1000])]),
        ("unknown broker", -1, -1, &[(0, &[7])]),
        ("no broker", -1, -1, &[(0, &[])]),
        ("a broker twice", -1, -1, &[(0, &[1000, 1000])]),
        ("a gap", -1, -1, &[(0, &[1000]), (2, &[1000])]),
        ("a partition twice", -1, -1, &[(0, &[1000]), (0, &[1000])]),
        ("negative", -1, -1, &[(-1, &[1000])]),
        ("negative broker", -1, -1, &[(0, &[-1])]),
    ];
    for (label, partitions, replicas, parts) in cases {
        let topic = creatable(run.name(&label.replace(' ', "-")), *partitions, *replicas);
        let request = create(vec![topic.with_assignments(assigned(parts))]);
        run.call(label, &request, version)?;
    }
    Ok(())
}

fn validate_only(run: &mut Run, version: i16) -> Outcome {
    let topic = creatable(run.name("one"), 3, 1);
    for label in ["once", "again"] {
        let request = create(vec![topic.clone()]).with_validate_only(true);
        run.call(label, &request, version)?;
    }
    let bad = with_config(topic.clone(), "retention.ms", Some("soon"));
    run.call(
        "bad config",
        &create(vec![bad]).with_validate_only(true),
        version,
    )?;
    let bad = topic.clone().with_replication_factor(3);
    run.call(
        "too many replicas",
        &create(vec![bad]).with_validate_only(true),
        version,
    )?;
    run.call("then in earnest", &create(vec![topic.clone()]), version)?;
    run.call(
        "it exists",
        &create(vec![topic]).with_validate_only(true),
        version,
    )?;
    let defaults = creatable(run.name("own"), -1, -1);
    if version >= DEFAULTS_SINCE {
        run.call(
            "its own counts",
            &create(vec![defaults]).with_validate_only(true),
            version,
        )?;
    }
    Ok(())
}

fn delete(version: i16, names: &[TopicName]) -> DeleteTopicsRequest {
    let request = DeleteTopicsRequest::default().with_timeout_ms(30_000);
    match version {
        ..6 => request.with_topic_names(names.to_vec()),
        _ => {
            let named =
                |name: &TopicName| DeleteTopicState::default().with_name(Some(name.clone()));
            request.with_topics(names.iter().map(named).collect())
        }
    }
}

fn by_name(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    let nowhere = unknown_topic(run);
    run.call("none", &delete(version, &[]), version)?;
    run.call(
        "unknown",
        &delete(version, std::slice::from_ref(&nowhere.name)),
        version,
    )?;
    for name in ["", "..", "a b"] {
        run.call(
            &format!("{name:?}"),
            &delete(version, &[named(name).name]),
            version,
        )?;
    }
    run.call(
        "some",
        &delete(version, &[topic.name.clone(), nowhere.name]),
        version,
    )?;
    run.call(
        "gone",
        &delete(version, std::slice::from_ref(&topic.name)),
        version,
    )?;
    let other = run.topic_with("other", 1, &[])?;
    run.call(
        "twice",
        &delete(version, &[other.name.clone(), other.name]),
        version,
    )?;
    Ok(())
}

fn by_id(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    let nowhere = unknown_topic(run);
    let of = |states: Vec<DeleteTopicState>| delete(version, &[]).with_topics(states);
    let id = |topic: &Topic| {
        DeleteTopicState::default()
            .with_name(None)
            .with_topic_id(topic.id)
    };
    let nothing = DeleteTopicState::default().with_name(None);
    run.call("unknown", &of(vec![id(&nowhere)]), version)?;
    run.call("neither id nor name", &of(vec![nothing]), version)?;
    let both = id(&topic).with_name(Some(topic.name.clone()));
    run.call("both id and name", &of(vec![both]), version)?;
    run.call("known", &of(vec![id(&topic)]), version)?;
    run.call("gone", &of(vec![id(&topic)]), version)?;
    Ok(())
}

pub(super) fn grow(topic: &Topic, count: i32) -> CreatePartitionsRequest {
    let wanted = CreatePartitionsTopic::default()
        .with_name(topic.name.clone())
        .with_count(count)
        .with_assignments(None);
    CreatePartitionsRequest::default()
        .with_topics(vec![wanted])
        .with_timeout_ms(30_000)
}

/// Builds a CreatePartitions request for `count` partitions, with `parts` as the new ones'
/// replicas.
pub(super) fn grow_on(topic: &Topic, count: i32, parts: &[&[i32]]) -> CreatePartitionsRequest {
    let parts = parts.iter().map(|brokers| {
        let ids = brokers.iter().map(|id| BrokerId(*id)).collect();
        CreatePartitionsAssignment::default().with_broker_ids(ids)
    });
    let mut request = grow(topic, count);
    request.topics[0].assignments = Some(parts.collect());
    request
}

fn partition_counts(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(2)?;
    for count in [2, 1, 0, -1, 3] {
        run.call(&format!("{count}"), &grow(&topic, count), version)?;
    }
    run.wait_for_leaders(&topic.name, 3)?;
    run.call("3 again", &grow(&topic, 3), version)?;
    run.call("unknown topic", &grow(&unknown_topic(run), 3), version)?;
    run.call("a bad name", &grow(&named(".."), 3), version)?;
    run.call("nothing", &grow(&topic, 3).with_topics(Vec::new()), version)?;
    let mut twice = grow(&topic, 4);
    twice.topics.extend(grow(&topic, 5).topics);
    run.call("one topic twice", &twice, version)?;
    Ok(())
}

fn partition_assignments(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    let cases: &[(&str, i32, &[&[i32]])] = &[
        ("unknown broker", 2, &[&[7]]),
        ("no broker", 2, &[&[]]),
        ("too few", 3, &[&[1000]]),
        ("too many", 2, &[&[1000], &[1000]]),
        ("two replicas", 2, &[&[1000, 1000]]),
        ("good", 3, &[&[1000], &[1000]]),
    ];
    for (label, count, parts) in cases {
        run.call(label, &grow_on(&topic, *count, parts), version)?;
    }
    Ok(())
}

fn partitions_validate_only(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    for count in [3, 1, 0] {
        let request = grow(&topic, count).with_validate_only(true);
        run.call(&format!("{count}"), &request, version)?;
    }
    run.call("in earnest", &grow(&topic, 3), version)?;
    Ok(())
}
