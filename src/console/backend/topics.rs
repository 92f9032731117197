//! The routes that describe and create a topic.

use std::time::Instant;

use serde_json::{Value, json};

use crate::api::ApiError;
use thalweg_wire::messages::BrokerId;

use super::api_error;
use super::body::{Body, exact};
use thalweg_base::failure::Failure;
use thalweg_client::admin::TopicCounts;
use thalweg_client::admin::configs::{ConfigResource, DEFAULT_SOURCE};
use thalweg_client::admin::partition_stats::Logs;
use thalweg_client::{Admin, shown};

/// Returns the topic's partitions and configs, and the number of its partitions.
pub(super) fn describe(name: &str, admin: &Admin) -> Result<(Value, usize), Failure> {
    let started = Instant::now();
    let mut client = admin.connect()?;
    let reply = client.describe_topics(Some(name))?;
    let absent = || Failure::failed(format!("there is no topic {}", shown(name)));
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
        })
    });
    // DescribeConfigs needs a permission that Metadata does not.
    let configs = admin.describe_configs(ConfigResource::Topic(name));
    let config_rows = configs.iter().flatten().map(|it| {
        json!({
            "name": it.name.as_str(),
            "value": it.value.as_deref(),
            "is_default": it.config_source == DEFAULT_SOURCE,
        })
    });
    let description = json!({
        "name": name,
        "id": topic.topic_id.to_string(),
        "at_ms": at_ms,
        "partitions": rows.collect::<Value>(),
        "configs": config_rows.collect::<Value>(),
        "configs_error": configs.as_ref().err().map(|it| &it.message),
    });
    Ok((description, topic.partitions.len()))
}

pub(super) fn create(body: &Body, admin: &Admin) -> Result<Value, ApiError> {
    body.allow_only(&["name", "partitions", "replication_factor"])?;
    let name = body.text("name")?;
    let counts = TopicCounts {
        partitions: body.count("partitions")?.unwrap_or(-1),
        replication_factor: body.count("replication_factor")?.unwrap_or(-1),
    };
    admin.create_topic(name, counts, &[]).map_err(api_error)?;
    Ok(json!({ "name": name }))
}
