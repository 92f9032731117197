//! The rules for configs and for the administration of the cluster.

use super::check::{Check, Verdict};
use crate::api::configs::alter_configs::{edit_result, replacement_result};
use crate::api::error::ApiError;
use crate::api::fields::WithError;
use thalweg_access::acl::Operation::{
    Alter, AlterConfigs, ClusterAction, Describe, DescribeConfigs, Write,
};
use thalweg_access::acl::{Action, CLUSTER_NAME, Operation, ResourceType};
use thalweg_wire::StrBytes;
use thalweg_wire::messages::alter_partition_reassignments_response as reassigned;
use thalweg_wire::messages::describe_configs_response::DescribeConfigsResult;
use thalweg_wire::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use thalweg_wire::messages::*;
use thalweg_wire::mirror::MIRROR_STATE;

/// The `resource_type` of topic and group configs. All other configs belong to the cluster.
const TOPIC: i8 = 2;
const GROUP: i8 = 32;

/// The `config_operation` that sets a value.
const SET: i8 = 0;

/// The first version of DescribeLogDirs with a top-level error. Older ones just list nothing.
const LOG_DIRS_ERROR_SINCE: i16 = 3;
/// The first version of ElectLeaders with a top-level error.
const ELECTION_ERROR_SINCE: i16 = 1;

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

fn on_config(operation: Operation, resource_type: i8, name: &str) -> Action<'_> {
    match resource_type {
        TOPIC => operation.on_topic(name),
        GROUP => operation.on_group(name),
        _ => operation.on_cluster(),
    }
}

pub fn describe_cluster(check: &Check<'_>, request: &DescribeClusterRequest) -> Verdict {
    if !request.include_cluster_authorized_operations {
        return Verdict::Allow;
    }
    check.amend(|visible, response: &mut DescribeClusterResponse| {
        if response.error_code == 0 {
            let operations = visible.operations(ResourceType::Cluster, CLUSTER_NAME);
            response.cluster_authorized_operations = operations;
        }
    })
}

pub fn describe_configs(check: &mut Check<'_>, request: &mut DescribeConfigsRequest) -> Verdict {
    let refused = check.remove_denied(&mut request.resources, |check, it| {
        let error = check.denial(on_config(
            DescribeConfigs,
            it.resource_type,
            &it.resource_name,
        ))?;
        let result = DescribeConfigsResult::default().with_resource_type(it.resource_type);
        let result = result.with_resource_name(it.resource_name.clone());
        Some((result.with_error_code(error.code.code())).with_error_message(error.message))
    });
    check.append(refused, |it: &mut DescribeConfigsResponse| &mut it.results)
}

/// Checks a change of configs. The broker writes dead letters without a further check, so choosing
/// their topic needs permission to write it.
fn alteration_denial<'a>(
    check: &mut Check<'_>,
    resource_type: i8,
    name: &str,
    configs: impl Iterator<Item = (&'a StrBytes, &'a Option<StrBytes>)>,
) -> Option<ApiError> {
    let of_resource = check.denial(on_config(AlterConfigs, resource_type, name));
    let configs =
        configs.filter(|(key, _)| resource_type == GROUP && key.trim() == DEAD_LETTER_TOPIC);
    let topics = configs.filter_map(|(_, value)| Some(value.as_ref()?.trim()));
    let mut topics = topics.filter(|topic| !topic.is_empty());
    of_resource.or_else(|| topics.find_map(|topic| check.denial(Write.on_topic(topic))))
}

pub fn alter_configs(check: &mut Check<'_>, request: &mut AlterConfigsRequest) -> Verdict {
    let refused = check.remove_denied(&mut request.resources, |check, it| {
        let configs = it.configs.iter().map(|it| (&it.name, &it.value));
        let error = alteration_denial(check, it.resource_type, &it.resource_name, configs)?;
        let resource = (it.resource_type, it.resource_name.clone());
        Some(replacement_result(resource, error))
    });
    check.append(refused, |it: &mut AlterConfigsResponse| &mut it.responses)
}

pub fn incremental_alter_configs(
    check: &mut Check<'_>,
    request: &mut IncrementalAlterConfigsRequest,
) -> Verdict {
    let refused = check.remove_denied(&mut request.resources, |check, it| {
        let configs = it.configs.iter().map(|it| (&it.name, &it.value));
        let mut set = it.configs.iter().filter(|it| it.config_operation == SET);
        let sets_state =
            it.resource_type == TOPIC && set.any(|it| it.name.as_str() == MIRROR_STATE);
        let error = match alteration_denial(check, it.resource_type, &it.resource_name, configs) {
            None if sets_state => check.denial(ClusterAction.on_cluster()),
            denial => denial,
        }?;
        let resource = (it.resource_type, it.resource_name.clone());
        Some(edit_result(resource, error))
    });
    check.append(refused, |it: &mut IncrementalAlterConfigsResponse| {
        &mut it.responses
    })
}

pub fn describe_log_dirs(check: &mut Check<'_>) -> Verdict {
    let has_error = check.version() >= LOG_DIRS_ERROR_SINCE;
    check.whole(Describe.on_cluster(), |error| {
        let code = if has_error { error.code.code() } else { 0 };
        DescribeLogDirsResponse::default().with_error_code(code)
    })
}

pub fn elect_leaders(check: &mut Check<'_>, request: &ElectLeadersRequest) -> Verdict {
    let has_error = check.version() >= ELECTION_ERROR_SINCE;
    check.whole(Alter.on_cluster(), |mut error| {
        let code = error.code.code();
        let results = request.topic_partitions.iter().flatten().map(|topic| {
            let partitions = topic.partitions.iter().map(|index| {
                let result = PartitionResult::default().with_partition_id(*index);
                (result.with_error_code(code)).with_error_message(error.message.take())
            });
            ReplicaElectionResult::default()
                .with_topic(topic.topic.clone())
                .with_partition_result(partitions.collect())
        });
        ElectLeadersResponse::default()
            .with_replica_election_results(results.collect())
            .with_error_code(if has_error { code } else { 0 })
    })
}

pub fn alter_reassignments(
    check: &mut Check<'_>,
    request: &AlterPartitionReassignmentsRequest,
) -> Verdict {
    check.whole(Alter.on_cluster(), |error| {
        let results = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                reassigned::ReassignablePartitionResponse::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(error.code.code())
            });
            reassigned::ReassignableTopicResponse::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        let results = results.collect();
        AlterPartitionReassignmentsResponse::of_error(error).with_responses(results)
    })
}
