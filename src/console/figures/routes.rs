//! The routes of the API that read only the console's memory.

use serde_json::{Map, Value, json};

use thalweg_base::WallMs;
use thalweg_base::stages::{SLOW_REQUESTS_MAX, TimedApi};

use super::cluster::Cluster;
use super::history::{Step, Subject};
use super::latency::{self, FLUSH, WINDOW_SECONDS};
use super::lists::{self, VisibleGroup, points_to_json, sees_all_topics, with_rates};
use super::model::Model;
use super::node::NodeFigures;
use super::rows::TopicRow;
use super::{client_list, topic_traffic};
use crate::api::{ApiError, ApiRequest, Method, Visibility};
use crate::collector::DENIALS_MAX;

/// Returns `None` if the request is for another route.
pub(super) fn respond(
    model: &mut Model,
    request: &ApiRequest,
    visibility: &Visibility,
    now: WallMs,
) -> Option<Result<Value, ApiError>> {
    let cluster = &model.cluster;
    let route = match (request.method, &request.segments()[..]) {
        (Method::Get, ["topics", name, "traffic"]) => {
            return Some(topic_traffic::traffic(cluster, name, visibility));
        }
        (Method::Get, [route]) => *route,
        _ => return None,
    };
    let permitted = || require_cluster(visibility);
    // A silent node's groups and clients may be missing from a list, and its rates from a sum.
    let marked = |mut list: Value| {
        list["is_partial"] = (!cluster.silent_nodes().is_empty()).into();
        list["is_starting"] = model.is_starting().into();
        list
    };
    Some(match route {
        "overview" => Ok(overview(cluster, visibility, now)),
        "topics" => lists::topics(model, request, visibility).map(marked),
        "groups" => lists::groups(model, request, visibility, now).map(marked),
        "history" => history(model, request, visibility),
        "clients" => (permitted())
            .and_then(|()| client_list::clients(cluster, request, visibility))
            .map(marked),
        "nodes" => permitted().map(|()| nodes(cluster)),
        "latency" => permitted().map(|()| latencies(cluster, visibility)),
        "security" => permitted().map(|()| security(cluster)),
        _ => return None,
    })
}

fn require_cluster(visibility: &Visibility) -> Result<(), ApiError> {
    let denied = || ApiError::forbidden("this needs the permission Describe on the cluster");
    visibility.has_cluster().then_some(()).ok_or_else(denied)
}

fn overview(cluster: &Cluster, visibility: &Visibility, now: WallMs) -> Value {
    let mut sum = TopicRow::default();
    if matches!(visibility, Visibility::All) {
        sum = cluster.all_topics();
    } else {
        let topics = cluster.topics().into_iter();
        for (_, row) in topics.filter(|(shape, _)| visibility.has_topic(&shape.name)) {
            sum.rates += row.rates;
            sum.stored_bytes += row.stored_bytes;
        }
    }
    let shapes = cluster.shapes.values();
    let shapes = shapes.filter(|it| visibility.has_topic(&it.name));
    let internal = shapes.clone().filter(|it| it.is_internal);
    let shapes = shapes.filter(|it| !it.is_internal);
    let groups = cluster.groups().into_iter();
    let groups = groups.filter_map(|group| VisibleGroup::of(group, visibility, None, now));
    let (lags, partial): (Vec<_>, Vec<_>) =
        groups.map(|it| (it.lag_seconds, it.is_partial)).unzip();
    let whole = visibility.has_cluster().then_some(cluster);
    let quantile = |api, quantile| {
        let histogram = whole?.latency(&latency::name_of(api, None));
        histogram.quantile_seconds(quantile)
    };
    let connected = |cluster: &Cluster| {
        let clients = cluster.clients().into_values();
        clients.filter(|it| it.row.connections > 0).count()
    };
    let overview = json!({
        "topics": shapes.clone().count(),
        "partitions": shapes.map(|it| u64::from(it.partitions)).sum::<u64>(),
        "internal_partitions": internal.map(|it| u64::from(it.partitions)).sum::<u64>(),
        "groups": lags.len(),
        "stored_bytes": sum.stored_bytes,
        "max_lag_seconds": lags.into_iter().flatten().reduce(f64::max),
        "is_partial": partial.contains(&true) || !cluster.silent_nodes().is_empty(),
        "clients": whole.map(connected),
        "nodes": whole.map(|it| it.local_state().figures.links.len() + 1),
        "silent_nodes": whole.map_or_else(Vec::new, Cluster::silent_nodes),
        "produce_p50_seconds": quantile(TimedApi::Produce, 0.5),
        "produce_p99_seconds": quantile(TimedApi::Produce, 0.99),
        "fetch_p99_seconds": quantile(TimedApi::Fetch, 0.99),
    });
    with_rates(overview, &sum)
}

fn nodes(cluster: &Cluster) -> Value {
    let rows = cluster.nodes.iter().map(|(node, state)| {
        let figures = &state.figures;
        // Other nodes may have taken over a silent node's partitions, and count them too.
        let if_current = |count: u64| (!state.is_silent()).then_some(count);
        let disk_age = figures.retention_disk_age_seconds;
        let row = json!({
            "node": node,
            "is_local": *node == cluster.local,
            "age_seconds": state.age.0 / 1_000_000_000,
            "is_silent": state.is_silent(),
            "is_ready": figures.is_ready,
            "is_controller": figures.is_controller,
            "is_disk_full": figures.is_disk_full,
            "connections": figures.shards.iter().map(|it| it.connections).sum::<u64>(),
            "leader_partitions": if_current(figures.leader_partitions),
            "under_replicated_partitions": if_current(figures.under_replicated_partitions),
            "flush_mean_seconds": figures.latencies.get(FLUSH).and_then(|it| it.mean_seconds()),
            "shards": figures.shards,
            "disks": figures.disks,
            "disk_use": figures.disk_use.filter(|_| !state.is_silent()),
            "retention_disk_age_seconds": disk_age.filter(|_| !state.is_silent()),
            "links": figures.links,
        });
        with_rates(row, &figures.topics)
    });
    json!({ "rows": rows.collect::<Value>() })
}

/// Returns one list of every reporting node, with the node's id in each row.
fn of_all_nodes(cluster: &Cluster, list: impl Fn(&NodeFigures) -> &Vec<Value>) -> Vec<Value> {
    let mut rows = Vec::new();
    for (node, state) in cluster.reporting() {
        for mut row in list(&state.figures)
            .iter()
            .filter_map(Value::as_object)
            .cloned()
        {
            row.insert("node".to_owned(), json!(node));
            rows.push(row.into());
        }
    }
    rows
}

fn latencies(cluster: &Cluster, visibility: &Visibility) -> Value {
    let apis = TimedApi::ALL.map(|api| {
        let stages = api.stages().iter().map(|stage| {
            let histogram = cluster.latency(&latency::name_of(api, Some(*stage)));
            json!({
                "stage": stage.name(),
                "mean_seconds": histogram.mean_seconds(),
                "p99_seconds": histogram.quantile_seconds(0.99),
            })
        });
        let total = cluster.latency(&latency::name_of(api, None));
        json!({
            "api": api.name(),
            "requests": total.count(),
            "mean_seconds": total.mean_seconds(),
            "p50_seconds": total.quantile_seconds(0.5),
            "p99_seconds": total.quantile_seconds(0.99),
            "stages": stages.collect::<Value>(),
        })
    });
    let mut slowest = of_all_nodes(cluster, |it| &it.slowest);
    let delay = |request: &Value| {
        let seconds = |value: &Value| value.as_f64().unwrap_or(0.0);
        seconds(&request["total_seconds"]) - seconds(&request["stage_seconds"]["wait"])
    };
    slowest.sort_by(|a, b| delay(b).total_cmp(&delay(a)));
    slowest.truncate(SLOW_REQUESTS_MAX);
    for request in &mut slowest {
        if (request["topic"].as_str()).is_some_and(|topic| !visibility.has_topic(topic)) {
            request["topic"] = Value::Null;
        }
    }
    json!({
        "window_seconds": WINDOW_SECONDS,
        "flush_mean_seconds": cluster.latency(FLUSH).mean_seconds(),
        "apis": apis,
        "slowest": slowest,
    })
}

fn security(cluster: &Cluster) -> Value {
    let mut denials = of_all_nodes(cluster, |it| &it.denials);
    denials.sort_by_key(|denial| std::cmp::Reverse(denial["at_ms"].as_i64()));
    denials.truncate(DENIALS_MAX);
    json!({
        "denials": denials,
        "certificates": of_all_nodes(cluster, |it| &it.certificates),
    })
}

fn history(
    model: &mut Model,
    request: &ApiRequest,
    visibility: &Visibility,
) -> Result<Value, ApiError> {
    let (step, step_seconds) = match request.query.get("range").map(String::as_str) {
        None | Some("10m") => (Step::Second, 1),
        Some("24h") => (Step::Minute, 60),
        Some(_) => return Err(ApiError::bad_request("parameter range: 10m or 24h")),
    };
    let subject = subject_of(request, &model.cluster, visibility)?;
    model.history.view(&subject);
    let series = subject
        .series()
        .into_iter()
        .enumerate()
        .map(|(index, name)| {
            let points = model.history.points(&subject, index, step, usize::MAX);
            (name.to_owned(), points_to_json(points))
        });
    Ok(json!({
        "step_seconds": step_seconds,
        "end_ms": model.updated_at.0 - model.history.age(step) as i64 * 1_000,
        "series": series.collect::<Map<_, _>>(),
    }))
}

/// Returns the subject that a request names. One that the user may not see gets the same error as
/// one that does not exist.
fn subject_of(
    request: &ApiRequest,
    cluster: &Cluster,
    visibility: &Visibility,
) -> Result<Subject, ApiError> {
    let name = || request.required::<String>("name");
    let subject = match request.required::<String>("of")?.as_str() {
        "cluster" => require_cluster(visibility).map(|()| Some(Subject::Cluster))?,
        "latency" => {
            let name = require_cluster(visibility).and_then(|()| name())?;
            let index = TimedApi::ALL.iter().position(|api| api.name() == name);
            index.map(Subject::Latency)
        }
        "topic" => {
            let shape = cluster.shapes.get(name()?.as_str());
            let shape = shape.filter(|it| visibility.has_topic(&it.name));
            shape.map(|it| Subject::Topic(it.name.clone()))
        }
        "group" => {
            let group = cluster.group(&name()?.into());
            let group = group.filter(|it| visibility.has_group(it.name));
            let group = group.filter(|it| sees_all_topics(it, visibility));
            group.map(|it| Subject::Group(it.name.clone()))
        }
        _ => {
            let message = "parameter of: cluster, latency, topic or group";
            return Err(ApiError::bad_request(message));
        }
    };
    subject.ok_or_else(|| ApiError::not_found("there is no history of this name"))
}
