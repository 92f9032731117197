//! The route that shows where a topic's records spend their time, and which partitions get them.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use thalweg_base::activity::TopicShape;
use thalweg_base::delays::{DELAY_BOUNDS_MS, DelayHistogram};

use super::cluster::Cluster;
use super::findings::{self, Finding};
use super::rows::ClientKey;
use super::sums::ClientSum;
use super::window::{MINUTE, mean_seconds, rate};
use crate::api::{ApiError, Visibility};

pub(super) fn traffic(
    cluster: &Cluster,
    name: &str,
    visibility: &Visibility,
) -> Result<Value, ApiError> {
    let shape = cluster.shapes.get(name);
    let absent = || ApiError::not_found("there is no topic of this name");
    let shape = (shape.filter(|_| visibility.has_topic(name))).ok_or_else(absent)?;
    let (topic, is_partial) = (
        cluster.topic_minute(&shape.name),
        !cluster.has_all_minutes(),
    );
    let partitions = (0..shape.partitions).map(|partition| {
        let idle = (!is_partial && !topic.has_more).then_some([0; 2]);
        let counts = topic.partitions.get(&partition).copied().or(idle);
        let share = |[records, _]: [u64; 2]| (records as f64 / topic.records as f64 * 1e3).round();
        json!({
            "partition": partition,
            "in_records_per_second": counts.map(|it| rate(it[0], topic.seconds)),
            "in_bytes_per_second": counts.map(|it| rate(it[1], topic.seconds)),
            "share": counts.filter(|_| !is_partial && topic.records > 0).map(|it| share(it) / 1e3),
        })
    });
    let [before_broker, until_commit, until_fetch] = topic.delays.map(delay_to_json);
    Ok(json!({
        "name": name,
        "window_seconds": MINUTE.0 / 1_000_000_000,
        "is_partial": is_partial,
        "delays": {
            "before_broker": before_broker,
            "until_commit": until_commit,
            "until_fetch": until_fetch,
        },
        "partitions": partitions.collect::<Value>(),
        "findings": hot_partition(cluster, shape, &cluster.clients(), visibility).as_slice(),
    }))
}

/// Returns a topic's finding, if the user may describe the topic.
pub(super) fn hot_partition(
    cluster: &Cluster,
    shape: &TopicShape,
    clients: &BTreeMap<&ClientKey, ClientSum>,
    visibility: &Visibility,
) -> Option<Finding> {
    let topic = cluster.topic_minute(&shape.name);
    let hot = findings::hot_partition(shape, &topic, clients, visibility.has_cluster());
    // The partitions of a missing node would look idle.
    hot.filter(|_| visibility.has_topic(&shape.name) && cluster.has_all_minutes())
}

fn delay_to_json(histogram: DelayHistogram) -> Value {
    let [buckets @ .., micros] = histogram.0;
    let records = buckets.into_iter().fold(0, u64::saturating_add);
    let mean = mean_seconds(micros, records);
    // As Prometheus does, the quantile is interpolated within its bucket.
    let (mut rank, mut low) = (records as f64 * 0.99, 0.0);
    for (count, bound) in buckets.into_iter().zip(DELAY_BOUNDS_MS) {
        let (count, bound) = (count as f64, bound as f64);
        if rank <= count {
            low += (bound - low) * rank / count.max(1.0);
            break;
        }
        (rank, low) = (rank - count, bound);
    }
    let p99 = mean.map(|mean| mean.max((low * 1e3).round() / 1e6));
    json!({ "mean_seconds": mean, "p99_seconds": p99 })
}
