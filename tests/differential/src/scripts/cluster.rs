//! The small admin APIs on a single node: partitions, producers, transactions, log directories,
//! quorum, elections, reassignments, features, ACLs, quotas and credentials.

use kafka_protocol::messages::alter_partition_reassignments_request as moved;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::describe_producers_request::TopicRequest as ProducersOf;
use kafka_protocol::messages::describe_quorum_request as quorum;
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::list_partition_reassignments_request as moving;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use thalweg_wire::ApiKey;

use super::Case;
use super::helpers::*;
use crate::run::{Outcome, Run, Topic};

pub const CASES: &[Case] = &[
    Case::new(ApiKey::DescribeTopicPartitions, "topics", topic_partitions),
    Case::new(ApiKey::DescribeTopicPartitions, "pages", pages),
    Case::new(ApiKey::DescribeProducers, "producers", producers),
    Case::new(ApiKey::DescribeTransactions, "unknown", transactions),
    Case::new(ApiKey::ListTransactions, "none", no_transactions),
    Case::new(ApiKey::DescribeLogDirs, "dirs", log_dirs),
    Case::new(ApiKey::DescribeQuorum, "metadata", metadata_quorum),
    Case::new(ApiKey::DescribeQuorum, "unknown", no_quorum),
    Case::new(ApiKey::UnregisterBroker, "unknown", unregister),
    Case::new(ApiKey::AddRaftVoter, "other-cluster", add_voter),
    Case::new(ApiKey::RemoveRaftVoter, "other-cluster", remove_voter),
    Case::new(ApiKey::ElectLeaders, "elections", elections),
    Case::new(ApiKey::AlterPartitionReassignments, "moves", moves),
    Case::new(ApiKey::ListPartitionReassignments, "none", no_moves),
    Case::new(ApiKey::UpdateFeatures, "unknown", features),
    Case::new(ApiKey::DescribeAcls, "filters", describe_acls),
    Case::new(ApiKey::CreateAcls, "one", create_acls),
    Case::new(ApiKey::DeleteAcls, "one", delete_acls),
    Case::new(ApiKey::DescribeClientQuotas, "filters", quotas),
    Case::new(ApiKey::DescribeUserScramCredentials, "users", credentials),
];

pub(super) fn partitions_of(topics: &[TopicName], limit: i32) -> DescribeTopicPartitionsRequest {
    let named = |name: &TopicName| TopicRequest::default().with_name(name.clone());
    DescribeTopicPartitionsRequest::default()
        .with_topics(topics.iter().map(named).collect())
        .with_response_partition_limit(limit)
}

fn topic_partitions(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(3)?.name;
    let nowhere = unknown_topic(run).name;
    let one = std::slice::from_ref(&topic);
    run.call("one", &partitions_of(one, 2000), version)?;
    run.call(
        "unknown",
        &partitions_of(std::slice::from_ref(&nowhere), 2000),
        version,
    )?;
    run.call(
        "both",
        &partitions_of(&[topic.clone(), nowhere], 2000),
        version,
    )?;
    run.call(
        "twice",
        &partitions_of(&[topic.clone(), topic.clone()], 2000),
        version,
    )?;
    for name in ["", "..", "a b"] {
        let bad = partitions_of(&[named(name).name], 2000);
        run.call(&format!("{name:?}"), &bad, version)?;
    }
    for limit in [0, -1, i32::MAX] {
        run.call(
            &format!("limit {limit}"),
            &partitions_of(one, limit),
            version,
        )?;
    }
    Ok(())
}

fn pages(run: &mut Run, version: i16) -> Outcome {
    let (a, b) = (
        run.topic_with("a", 3, &[])?.name,
        run.topic_with("b", 2, &[])?.name,
    );
    let both = [a.clone(), b.clone()];
    run.call("two of five", &partitions_of(&both, 2), version)?;
    let from = |topic: &TopicName, partition: i32| {
        let cursor = Cursor::default()
            .with_topic_name(topic.clone())
            .with_partition_index(partition);
        partitions_of(&both, 2).with_cursor(Some(cursor))
    };
    run.call("from the third", &from(&a, 2), version)?;
    run.call("from the end of one", &from(&a, 3), version)?;
    run.call("from the last", &from(&b, 1), version)?;
    run.call("from beyond", &from(&b, 7), version)?;
    run.call("from before", &from(&a, -1), version)?;
    run.call("from nowhere", &from(&unknown_topic(run).name, 0), version)?;
    Ok(())
}

fn producers(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(2)?;
    let (id, epoch) = producer(run)?;
    let batch = records(run, 3).producer(id, epoch, 0).build();
    fill(run, &topic, 0, batch)?;
    let of = |name: &TopicName, parts: &[i32]| {
        let topic = ProducersOf::default()
            .with_name(name.clone())
            .with_partition_indexes(parts.to_vec());
        DescribeProducersRequest::default().with_topics(vec![topic])
    };
    run.call("one", &of(&topic.name, &[0, 1]), version)?;
    run.call("unknown partitions", &of(&topic.name, &[2, -1]), version)?;
    run.call("no partitions", &of(&topic.name, &[]), version)?;
    run.call(
        "unknown topic",
        &of(&unknown_topic(run).name, &[0]),
        version,
    )?;
    run.call("bad topic", &of(&named("..").name, &[0]), version)?;
    run.call("none", &DescribeProducersRequest::default(), version)?;
    Ok(())
}

fn transactions(run: &mut Run, version: i16) -> Outcome {
    let of = |ids: &[StrBytes]| {
        let ids = ids.iter().map(|id| TransactionalId(id.clone()));
        DescribeTransactionsRequest::default().with_transactional_ids(ids.collect())
    };
    let unknown = run.name("unknown");
    run.call("unknown", &of(&[unknown]), version)?;
    run.call("none", &of(&[]), version)?;
    Ok(())
}

fn no_transactions(run: &mut Run, version: i16) -> Outcome {
    let all = ListTransactionsRequest::default();
    run.call("all", &all, version)?;
    for state in ["Ongoing", "Empty", "Nonsense", ""] {
        let request = all.clone().with_state_filters(vec![state.into()]);
        run.call(&format!("state {state:?}"), &request, version)?;
    }
    let request = all.clone().with_producer_id_filters(vec![7.into()]);
    run.call("a producer", &request, version)?;
    if version >= 1 {
        for time in [0, 5, -2] {
            let request = all.clone().with_duration_filter(time);
            run.call(&format!("since {time}"), &request, version)?;
        }
    }
    if version >= 2 {
        for pattern in ["a.*", "", "("] {
            let pattern = Some(StrBytes::from_static_str(pattern));
            let request = all.clone().with_transactional_id_pattern(pattern.clone());
            run.call(&format!("pattern {pattern:?}"), &request, version)?;
        }
    }
    Ok(())
}

fn log_dirs(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(2)?;
    let batch = batch(run, 3);
    fill(run, &topic, 0, batch)?;
    let of = |name: &TopicName, parts: &[i32]| {
        let topic = DescribableLogDirTopic::default()
            .with_topic(name.clone())
            .with_partitions(parts.to_vec());
        DescribeLogDirsRequest::default().with_topics(Some(vec![topic]))
    };
    run.call("some", &of(&topic.name, &[0, 1]), version)?;
    run.call("one", &of(&topic.name, &[1]), version)?;
    run.call("unknown partitions", &of(&topic.name, &[2, -1]), version)?;
    run.call("no partitions", &of(&topic.name, &[]), version)?;
    run.call(
        "unknown topic",
        &of(&unknown_topic(run).name, &[0]),
        version,
    )?;
    let none = DescribeLogDirsRequest::default().with_topics(Some(Vec::new()));
    run.call("none", &none, version)?;
    Ok(())
}

pub(super) fn quorum_of(name: &'static str, parts: &[i32]) -> DescribeQuorumRequest {
    let parts = parts.iter();
    let parts = parts.map(|part| quorum::PartitionData::default().with_partition_index(*part));
    let topic = quorum::TopicData::default()
        .with_topic_name(named(name).name)
        .with_partitions(parts.collect());
    DescribeQuorumRequest::default().with_topics(vec![topic])
}

fn metadata_quorum(run: &mut Run, version: i16) -> Outcome {
    run.call("metadata", &quorum_of("__cluster_metadata", &[0]), version)?;
    Ok(())
}

fn no_quorum(run: &mut Run, version: i16) -> Outcome {
    run.call("another topic", &quorum_of("topic", &[0]), version)?;
    run.call(
        "another partition",
        &quorum_of("__cluster_metadata", &[1]),
        version,
    )?;
    run.call(
        "no partition",
        &quorum_of("__cluster_metadata", &[]),
        version,
    )?;
    run.call(
        "two partitions",
        &quorum_of("__cluster_metadata", &[0, 1]),
        version,
    )?;
    run.call("none", &DescribeQuorumRequest::default(), version)?;
    Ok(())
}

pub(super) fn elect(
    version: i16,
    topic: &TopicName,
    parts: &[i32],
    kind: i8,
) -> ElectLeadersRequest {
    let topic = TopicPartitions::default()
        .with_topic(topic.clone())
        .with_partitions(parts.to_vec());
    let request = ElectLeadersRequest::default()
        .with_topic_partitions(Some(vec![topic]))
        .with_timeout_ms(30_000);
    match version {
        // Version 0 supports only preferred elections.
        ..1 => request,
        _ => request.with_election_type(kind),
    }
}

fn elections(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(2)?;
    let of = |name: &TopicName, parts: &[i32], kind: i8| elect(version, name, parts, kind);
    for kind in [0, 1] {
        run.call(&format!("{kind}"), &of(&topic.name, &[0, 1], kind), version)?;
    }
    run.call(
        "unknown partition",
        &of(&topic.name, &[0, 2, -1], 0),
        version,
    )?;
    run.call("no partition", &of(&topic.name, &[], 0), version)?;
    run.call(
        "unknown topic",
        &of(&unknown_topic(run).name, &[0], 0),
        version,
    )?;
    let none = of(&topic.name, &[0], 0).with_topic_partitions(Some(Vec::new()));
    run.call("none", &none, version)?;
    if version >= 1 {
        run.call("no such election", &of(&topic.name, &[0], 5), version)?;
    }
    Ok(())
}

pub(super) fn reassign(
    name: &TopicName,
    index: i32,
    replicas: Option<&[i32]>,
) -> AlterPartitionReassignmentsRequest {
    let ids = replicas.map(|ids| ids.iter().map(|id| BrokerId(*id)).collect());
    let partition = moved::ReassignablePartition::default()
        .with_partition_index(index)
        .with_replicas(ids);
    let topic = moved::ReassignableTopic::default()
        .with_name(name.clone())
        .with_partitions(vec![partition]);
    AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(30_000)
        .with_topics(vec![topic])
}

fn moves(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(2)?;
    let current = Some(&[1000][..]);
    run.call("where it is", &reassign(&topic.name, 0, current), version)?;
    run.call("none in progress", &reassign(&topic.name, 0, None), version)?;
    run.call(
        "unknown broker",
        &reassign(&topic.name, 0, Some(&[7])),
        version,
    )?;
    run.call("no broker", &reassign(&topic.name, 0, Some(&[])), version)?;
    run.call(
        "twice",
        &reassign(&topic.name, 0, Some(&[1000, 1000])),
        version,
    )?;
    run.call(
        "unknown partition",
        &reassign(&topic.name, 9, current),
        version,
    )?;
    run.call(
        "unknown topic",
        &reassign(&unknown_topic(run).name, 0, current),
        version,
    )?;
    let none = reassign(&topic.name, 0, current).with_topics(Vec::new());
    run.call("none", &none, version)?;
    Ok(())
}

fn no_moves(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(2)?;
    let all = ListPartitionReassignmentsRequest::default().with_timeout_ms(30_000);
    let of = |topic: &Topic, parts: &[i32]| {
        let topic = moving::ListPartitionReassignmentsTopics::default()
            .with_name(topic.name.clone())
            .with_partition_indexes(parts.to_vec());
        all.clone().with_topics(Some(vec![topic]))
    };
    run.call("all", &all.clone().with_topics(None), version)?;
    run.call("some", &of(&topic, &[0, 1]), version)?;
    run.call("unknown partition", &of(&topic, &[9]), version)?;
    run.call("unknown topic", &of(&unknown_topic(run), &[0]), version)?;
    run.call("none", &all.clone().with_topics(Some(Vec::new())), version)?;
    Ok(())
}

/// The broker id of a node that does not exist.
const ABSENT_BROKER: i32 = 7_000;

fn unregister(run: &mut Run, version: i16) -> Outcome {
    let request = UnregisterBrokerRequest::default().with_broker_id(ABSENT_BROKER.into());
    run.call("unknown", &request, version)?;
    Ok(())
}

fn add_voter(run: &mut Run, version: i16) -> Outcome {
    let request = AddRaftVoterRequest::default()
        .with_cluster_id(Some(StrBytes::from_static_str("another")))
        .with_timeout_ms(30_000)
        .with_voter_id(ABSENT_BROKER);
    run.call("other cluster", &request, version)?;
    Ok(())
}

fn remove_voter(run: &mut Run, version: i16) -> Outcome {
    let request = RemoveRaftVoterRequest::default()
        .with_cluster_id(Some(StrBytes::from_static_str("another")))
        .with_voter_id(ABSENT_BROKER);
    run.call("other cluster", &request, version)?;
    Ok(())
}

fn features(run: &mut Run, version: i16) -> Outcome {
    let to = |name: &str, level: i16| {
        let update = FeatureUpdateKey::default()
            .with_feature(StrBytes::from_string(name.to_string()))
            .with_max_version_level(level);
        UpdateFeaturesRequest::default()
            .with_timeout_ms(30_000)
            .with_feature_updates(vec![update])
    };
    run.call("unknown", &to("no.such.feature", 1), version)?;
    run.call("no name", &to("", 1), version)?;
    run.call("unknown, to nothing", &to("no.such.feature", 0), version)?;
    let none = to("x", 1).with_feature_updates(Vec::new());
    run.call("none", &none, version)?;
    run.call("too high", &to("transaction.version", 3), version)?;
    run.call("as it is", &to("transaction.version", 2), version)?;
    if version >= 1 {
        run.call(
            "trial",
            &to("no.such.feature", 1).with_validate_only(true),
            version,
        )?;
    }
    Ok(())
}

fn describe_acls(run: &mut Run, version: i16) -> Outcome {
    // Resource type, pattern type, operation and permission. 1 means ANY in each.
    for (kind, pattern, operation, permission) in [
        (1, 1, 1, 1),
        (2, 3, 3, 3),
        (0, 1, 1, 1),
        (2, 3, 99, 3),
        (-1, 1, 1, 1),
    ] {
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(kind)
            .with_resource_name_filter((kind == 2).then(|| "t".into()))
            .with_pattern_type_filter(pattern)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(operation)
            .with_permission_type(permission);
        // A closed connection is also a result to compare.
        let _ = run.call(
            &format!("{kind} {pattern} {operation} {permission}"),
            &request,
            version,
        );
    }
    Ok(())
}

fn create_acls(run: &mut Run, version: i16) -> Outcome {
    let good = AclCreation::default()
        .with_resource_type(2)
        .with_resource_name("t".into())
        .with_resource_pattern_type(3)
        .with_principal("User:someone".into())
        .with_host("*".into())
        .with_operation(3)
        .with_permission_type(3);
    let of = |creations| CreateAclsRequest::default().with_creations(creations);
    run.call("one", &of(vec![good.clone()]), version)?;
    run.call("two", &of(vec![good.clone(), good.clone()]), version)?;
    run.call("none", &of(Vec::new()), version)?;
    let bad = good.clone().with_principal("nobody".into());
    run.call("a bad principal", &of(vec![bad]), version)?;
    let any = good.with_resource_type(1);
    run.call("of any kind", &of(vec![any]), version)?;
    Ok(())
}

fn delete_acls(run: &mut Run, version: i16) -> Outcome {
    let all = DeleteAclsFilter::default()
        .with_resource_type_filter(1)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(1)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(1)
        .with_permission_type(1);
    let of = |filters| DeleteAclsRequest::default().with_filters(filters);
    run.call("all", &of(vec![all.clone()]), version)?;
    run.call("two", &of(vec![all.clone(), all.clone()]), version)?;
    run.call("none", &of(Vec::new()), version)?;
    let bad = all.with_operation(99);
    run.call("no operation", &of(vec![bad]), version)?;
    Ok(())
}

fn quotas(run: &mut Run, version: i16) -> Outcome {
    let of = |kind: &'static str, how: i8, name: Option<&'static str>| {
        let component = ComponentData::default()
            .with_entity_type(kind.into())
            .with_match_type(how)
            .with_match(name.map(StrBytes::from_static_str));
        DescribeClientQuotasRequest::default().with_components(vec![component])
    };
    run.call("all", &DescribeClientQuotasRequest::default(), version)?;
    run.call("a user", &of("user", 0, Some("someone")), version)?;
    run.call("the default user", &of("user", 1, None), version)?;
    run.call("any client", &of("client-id", 2, None), version)?;
    run.call("an address", &of("ip", 0, Some("10.0.0.1")), version)?;
    run.call("a bad address", &of("ip", 0, Some("no address")), version)?;
    run.call("no entity", &of("", 2, None), version)?;
    run.call("unknown entity", &of("planet", 2, None), version)?;
    run.call("no such match", &of("user", 9, None), version)?;
    run.call("a name that is none", &of("user", 0, None), version)?;
    let strict = of("user", 2, None).with_strict(true);
    run.call("strict", &strict, version)?;
    let mut twice = of("user", 2, None);
    twice.components.extend(twice.components.clone());
    run.call("one entity twice", &twice, version)?;
    Ok(())
}

fn credentials(run: &mut Run, version: i16) -> Outcome {
    let of = |names: &[&'static str]| {
        let users = names
            .iter()
            .map(|name| UserName::default().with_name((*name).into()));
        DescribeUserScramCredentialsRequest::default().with_users(Some(users.collect()))
    };
    let all = DescribeUserScramCredentialsRequest::default().with_users(None);
    run.call("all", &all, version)?;
    run.call("one", &of(&["someone"]), version)?;
    run.call("no name", &of(&[""]), version)?;
    run.call("twice", &of(&["someone", "someone"]), version)?;
    run.call("none", &of(&[]), version)?;
    Ok(())
}
