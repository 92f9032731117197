//! The routes that describe, create, grow, empty and delete a topic.

use std::time::Instant;

use serde_json::{Value, json};

use crate::api::ApiError;
use thalweg_base::failure::Cause;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::BrokerId;
use thalweg_wire::messages::describe_configs_response::DescribeConfigsResourceResult;

use super::api_error;
use super::body::{Body, exact, invalid};
use super::configs::{self, Requested};
use super::mirror::{self, check_not_mirrored};
use thalweg_base::failure::Failure;
use thalweg_client::admin::TopicCounts;
use thalweg_client::admin::configs::ConfigResource;
use thalweg_client::admin::durability::Durability;
use thalweg_client::admin::partition_stats::Logs;
use thalweg_client::{Admin, shown};

/// Returns the topic's partitions and configs, and the number of its partitions.
pub(super) fn describe(name: &str, admin: &Admin) -> Result<(Value, usize), Failure> {
    let started = Instant::now();
    let mut client = admin.connect()?;
    let reply = client.describe_topics(Some(name))?;
    let absent = || Failure::not_found(format!("topic {}", shown(name)));
    let topic = reply.topics.first().ok_or_else(absent)?;
    let numbers = client.node_numbers();
    let nodes = |ids: &[BrokerId]| Vec::from_iter(ids.iter().map(|id| numbers.of(id.0)));
    let logs = Logs::fetch(&reply, client, started);
    let at_ms = jiff::Timestamp::now().as_millisecond();
    let rows = topic.partitions.iter().map(|it| {
        let [start, end, bytes] = logs.of(topic, it.partition_index);
        json!({
            "partition": it.partition_index,
            "leader": (it.leader_id.0 >= 0).then(|| numbers.of(it.leader_id.0)),
            "replicas": nodes(&it.replica_nodes),
            "isr": nodes(&it.isr_nodes),
            "start_offset": exact(start),
            "end_offset": exact(end),
            "size_bytes": bytes,
            "remote_bytes": logs.remote(topic, it.partition_index).bytes(),
        })
    });
    // DescribeConfigs needs a permission that Metadata does not.
    let configs = admin.describe_configs(ConfigResource::Topic(name));
    let config_rows = configs.iter().flatten().map(configs::row);
    let durability = configs.as_deref().ok().and_then(Durability::of);
    let description = json!({
        "name": name,
        "id": topic.topic_id.to_string(),
        "is_internal": topic.is_internal,
        "durability": durability.map(Durability::name),
        "mirror_state": configs.as_deref().ok().map(mirror::state_of),
        "is_tiered": logs.is_tiered(topic) || configs.iter().flatten().any(enables_tiering),
        "at_ms": at_ms,
        "partitions": rows.collect::<Value>(),
        "configs": config_rows.collect::<Value>(),
        "configs_error": configs.as_ref().err().map(|it| &it.message),
    });
    Ok((description, topic.partitions.len()))
}

fn enables_tiering(config: &DescribeConfigsResourceResult) -> bool {
    let is_true = |value: &str| value.eq_ignore_ascii_case("true");
    config.name.as_str() == "remote.storage.enable" && config.value.as_deref().is_some_and(is_true)
}

pub(super) fn create(body: &Body, admin: &Admin) -> Result<Value, ApiError> {
    body.allow_only(&[
        "name",
        "partitions",
        "replication_factor",
        "durability",
        "configs",
    ])?;
    let name = body.text("name")?;
    let counts = TopicCounts {
        partitions: body.count("partitions")?.unwrap_or(-1),
        replication_factor: body.count("replication_factor")?.unwrap_or(-1),
    };
    let configs = Requested::parse(body)?.set;
    admin
        .create_topic(name, counts, &configs)
        .map_err(api_error)?;
    Ok(json!({ "name": name }))
}

/// Takes the new total, so that a repeated request adds no more.
pub(super) fn add_partitions(name: &str, body: &Body, admin: &Admin) -> Result<Value, ApiError> {
    body.allow_only(&["partitions"])?;
    let missing = || invalid("partitions", "the new number of partitions");
    let count: i32 = body.count("partitions")?.ok_or_else(missing)?;
    check_not_mirrored(name, "adding partitions", admin)?;
    admin.create_partitions(name, count).map_err(api_error)?;
    Ok(json!({ "name": name }))
}

pub(super) fn empty(name: &str, body: &Body, admin: &Admin) -> Result<Value, ApiError> {
    body.allow_only(&["confirm"])?;
    body.check_confirmed(name, "this deletes all records of the topic")?;
    check_not_mirrored(name, "emptying it", admin)?;
    let starts = admin.empty_topic(name).map_err(|mut failure| {
        if failure.cause == Cause::Broker(ErrorCode::PolicyViolation.code()) {
            failure.message += ": a topic can be emptied only if its cleanup.policy has delete";
        }
        api_error(failure)
    })?;
    let rows = (starts.iter())
        .map(|(index, start)| json!({"partition": index, "start_offset": start.to_string()}));
    Ok(json!({"name": name, "partitions": rows.collect::<Value>()}))
}

pub(super) fn delete(name: &str, body: &Body, admin: &Admin) -> Result<Value, ApiError> {
    body.allow_only(&["confirm"])?;
    body.check_confirmed(name, "this deletes the topic and all its records")?;
    admin.delete_topic(name).map_err(api_error)?;
    Ok(json!({ "name": name }))
}
