//! Requests about configs and about the cluster.

use serde_json::{Value, json};

use crate::security::acls::{Acl, READ, TOPIC};
use crate::security::answer::Detail;
use crate::security::case::{Case, Generator, generator};

pub const GENERATORS: &[Generator] = &[
    generator("DescribeCluster", "operations", describe_cluster),
    generator("DescribeConfigs", "resources", describe_configs),
    generator("AlterConfigs", "validated", alter_configs),
    generator("IncrementalAlterConfigs", "validated", alter_configs),
    generator("ListConfigResources", "topics", |case| {
        case.send(json!({"ResourceTypes": [2]}))
    }),
    generator("DescribeClientQuotas", "all", |case| case.send(json!({}))),
    generator("AlterClientQuotas", "validated", alter_quotas),
    generator("DescribeAcls", "none", |case| {
        case.send(unused_acl().filter())
    }),
    generator("CreateAcls", "one", create_acl),
    generator("DeleteAcls", "one", delete_acl),
    generator("DescribeLogDirs", "named or all", log_dirs),
    generator("DescribeQuorum", "metadata", quorum),
    generator("ListPartitionReassignments", "all", |case| {
        case.send(json!({}))
    }),
    generator(
        "AlterPartitionReassignments",
        "cancel",
        cancel_reassignments,
    ),
    generator("ElectLeaders", "preferred", elect),
    generator("UpdateFeatures", "unknown", update_features),
    generator(
        "DescribeUserScramCredentials",
        "named",
        describe_credentials,
    ),
    generator("AlterUserScramCredentials", "one", alter_credentials),
];

/// The types of config resources.
const TOPIC_CONFIG: i8 = 2;
const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;
const GROUP_CONFIG: i8 = 32;

fn describe_cluster(case: &mut Case) {
    let operations = !case.one_in(4);
    case.send(json!({"IncludeClusterAuthorizedOperations": operations}));
}

/// Draws config resources, each with the value that `field` has for a key and value of its type.
fn config_resources(case: &mut Case, field: &str, value: fn(&str, &str) -> Value) -> Value {
    let types = [
        TOPIC_CONFIG,
        GROUP_CONFIG,
        BROKER,
        BROKER_LOGGER,
        CLIENT_METRICS,
    ];
    let names = case.resources();
    let resource = |(name, at): (&str, usize)| {
        let kind = if at == 0 {
            case.pick(&types)
        } else {
            case.pick(&types[..2])
        };
        let (name, value) = match kind {
            TOPIC_CONFIG => (name, value("retention.ms", "86400000")),
            GROUP_CONFIG => (name, value("share.auto.offset.reset", "earliest")),
            BROKER => ("1000", value("log.retention.ms", "86400000")),
            BROKER_LOGGER => ("1000", value("root", "WARN")),
            _ => (name, value("interval.ms", "60000")),
        };
        json!({"ResourceType": kind, "ResourceName": name, field: value})
    };
    names.into_iter().zip(0..).map(resource).collect()
}

fn describe_configs(case: &mut Case) {
    let resources = config_resources(case, "ConfigurationKeys", |key, _| json!([key]));
    case.send(json!({"Resources": resources}));
}

fn alter_configs(case: &mut Case) {
    let configs = |key: &str, value: &str| json!([{"Name": key, "Value": value}]);
    let resources = config_resources(case, "Configs", configs);
    case.send(json!({"Resources": resources, "ValidateOnly": true}));
}

fn alter_quotas(case: &mut Case) {
    let entries = case.each(|name| {
        let entity = json!([{"EntityType": "user", "EntityName": name}]);
        json!({"Entity": entity, "Ops": [{"Key": "producer_byte_rate", "Value": 1000}]})
    });
    case.send(json!({"Entries": entries, "ValidateOnly": true}));
}

fn unused_acl() -> Acl {
    Acl::allow("unused", READ, TOPIC, "unused")
}

fn create_acl(case: &mut Case) {
    case.send(json!({"Creations": [unused_acl().creation()]}));
    case.observe(
        ("DeleteAcls", 3),
        Detail::Everything,
        json!({"Filters": [unused_acl().filter()]}),
    );
}

fn delete_acl(case: &mut Case) {
    let request = json!({"Filters": [unused_acl().filter()]});
    case.prepare(
        ("CreateAcls", 3),
        json!({"Creations": [unused_acl().creation()]}),
    );
    case.send(request.clone());
    case.observe(("DeleteAcls", 3), Detail::Everything, request);
}

fn log_dirs(case: &mut Case) {
    let topics = case.each_or_all(|name| json!({"Topic": name, "Partitions": [0]}));
    case.send(json!({"Topics": topics}));
}

fn quorum(case: &mut Case) {
    case.send(json!({"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{}]}]}));
}

fn cancel_reassignments(case: &mut Case) {
    let topics = case.each(|name| json!({"Name": name, "Partitions": [{"Replicas": null}]}));
    case.send(json!({"Topics": topics}));
}

fn elect(case: &mut Case) {
    let topics = case.each(|name| json!({"Topic": name, "Partitions": [0, 1]}));
    case.send(json!({"TopicPartitions": topics}));
}

fn update_features(case: &mut Case) {
    case.send(json!({"FeatureUpdates": [{"Feature": "unknown", "MaxVersionLevel": 1}]}));
}

fn describe_credentials(case: &mut Case) {
    let users = case.each(|name| json!({"Name": name}));
    case.send(json!({"Users": users}));
}

fn alter_credentials(case: &mut Case) {
    let upsertion = json!({
        "Name": "unused", "Mechanism": 1, "Iterations": 4096, "Salt": "salt",
        "SaltedPassword": "p".repeat(32),
    });
    let deletion = json!({"Name": "unknown", "Mechanism": 1});
    case.send(json!({"Upsertions": [upsertion], "Deletions": [deletion]}));
    let request = json!({"Deletions": [{"Name": "unused", "Mechanism": 1}]});
    case.observe((case.api, 0), Detail::Everything, request);
}
