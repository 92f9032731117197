//! The route that lists the clients, with their findings.

use serde_json::{Value, json};

use thalweg_base::client_activity::Count;
use thalweg_wire::batch::Codec;

use super::cluster::Cluster;
use super::findings::{self, Finding};
use super::page::{Cell, matches, page};
use super::rows::ClientKey;
use super::sums::ClientSum;
use super::topic_traffic;
use super::window::MINUTE;
use crate::api::{ApiError, ApiRequest, Visibility};

/// The most findings that are listed beside the rows.
const FINDINGS_MAX: usize = 100;

type Figure = fn(&ClientSum) -> Option<f64>;

/// The figures at the top of a row.
const FIGURES: [(&str, Figure); 8] = [
    ("requests_per_second", |it| it.rate(Count::Requests)),
    ("in_bytes_per_second", |it| it.rate(Count::InBytes)),
    ("out_bytes_per_second", |it| it.rate(Count::OutBytes)),
    ("throttled_share", |it| {
        let connections = f64::from(it.row.connections.max(1));
        Some((it.rate(Count::ThrottledMs)? / 1e3 / connections).min(1.0))
    }),
    ("own_core_share", |it| {
        let (own, mesh) = (it.rate(Count::RoutedOwn)?, it.rate(Count::RoutedMesh)?);
        (own + mesh > 0.0).then(|| own / (own + mesh))
    }),
    ("new_connections_per_second", |it| {
        it.rate(Count::OpenedConnections)
    }),
    ("new_producer_ids_per_second", |it| {
        it.rate(Count::ProducerIds)
    }),
    ("errors_per_second", |it| it.rate(Count::Errors)),
];

struct Client<'a> {
    key: &'a ClientKey,
    sum: ClientSum,
    findings: Vec<Finding>,
}

pub(super) fn clients(
    cluster: &Cluster,
    request: &ApiRequest,
    visibility: &Visibility,
) -> Result<Value, ApiError> {
    let sums = cluster.clients();
    let shapes = cluster.shapes.values();
    let hot = shapes.filter_map(|it| topic_traffic::hot_partition(cluster, it, &sums, visibility));
    let mut all = Vec::from_iter(hot);
    let groups = cluster.groups().into_iter();
    all.extend(groups.flat_map(|group| group.findings(visibility)));
    let mut clients = Vec::from_iter(sums.into_iter().map(|(key, sum)| {
        let mut findings = findings::of_client(&sum);
        findings.iter_mut().for_each(|finding| finding.name(key));
        Client { key, sum, findings }
    }));
    let of_requests = clients.iter().flat_map(|client| client.findings.clone());
    let of_requests = Vec::from_iter(of_requests.take(FINDINGS_MAX));
    for finding in &all {
        let first =
            clients.partition_point(|it| Some(&it.key.client_id) < finding.client_id.as_ref());
        let same_id = |it: &&mut Client<'_>| Some(&it.key.client_id) == finding.client_id.as_ref();
        for client in clients[first..].iter_mut().take_while(same_id) {
            client.add_if_named(finding);
        }
    }
    all.extend(of_requests);
    all.sort_by(|one, other| {
        other
            .delay_seconds
            .unwrap_or(0.0)
            .total_cmp(&one.delay_seconds.unwrap_or(0.0))
    });
    all.truncate(FINDINGS_MAX);
    clients.retain_mut(|client| {
        let row = &mut client.sum.row;
        row.produces.retain(|it| visibility.has_topic(it));
        row.consumes.retain(|it| visibility.has_topic(it));
        client.is_selected(request)
    });
    let is_partial = !cluster.silent_nodes().is_empty();
    let mut list = page(request, &clients, Client::cell, |client| {
        client.to_json(is_partial)
    })?;
    list["findings"] = json!(all);
    list["window_seconds"] = (MINUTE.0 / 1_000_000_000).into();
    list["is_truncated"] = (cluster.reporting().any(|it| it.1.figures.lacks_clients)).into();
    Ok(list)
}

impl Client<'_> {
    /// Adds a finding of a topic or a group that has the client's id. A group knows no users.
    fn add_if_named(&mut self, finding: &Finding) {
        let is_user = match &finding.user {
            Some(user) => *user == self.key.user,
            None => !self.sum.row.consumes.is_empty(),
        };
        if is_user && finding.host.as_ref() == Some(&self.key.host) {
            let mut finding = finding.clone();
            finding.name(self.key);
            self.findings.push(finding);
        }
    }

    fn is_selected(&self, request: &ApiRequest) -> bool {
        let (key, row) = (self.key, &self.sum.row);
        let allows = |name, value: &str| request.query.get(name).is_none_or(|it| it == value);
        let mut topics = row.produces.iter().chain(&row.consumes);
        (!request.query.contains_key("topic") || topics.any(|topic| allows("topic", topic)))
            && allows("client_id", &key.client_id)
            && allows("user", &key.user)
            && allows("host", &key.host)
            && matches(
                request,
                &[&key.client_id, &key.user, &key.host, &row.software],
            )
    }

    fn records_per_batch(&self) -> Option<f64> {
        let [records, batches] =
            [Count::BatchRecords, Count::Batches].map(|it| self.sum.counts[it]);
        (batches > 0).then(|| (records as f64 / batches as f64 * 10.0).round() / 10.0)
    }

    fn readable_seconds(&self) -> Option<f64> {
        (self.sum).mean_seconds(Count::ReadableMicros, Count::ReadRecords)
    }

    fn cell(&self, column: &str) -> Option<Cell<'_>> {
        let (key, sum) = (self.key, &self.sum);
        Some(match column {
            "client_id" => Cell::Text(&key.client_id),
            "user" => Cell::Text(&key.user),
            "host" => Cell::Text(&key.host),
            "software" => Cell::Text(&sum.row.software),
            "connections" => Cell::of(sum.row.connections.into()),
            "findings" => Cell::of(self.findings.len() as f64),
            "in_records_per_second" => Cell::Number(sum.rate(Count::ProducedRecords)),
            "out_records_per_second" => Cell::Number(sum.rate(Count::FetchedRecords)),
            "records_per_batch" => Cell::Number(self.records_per_batch()),
            "age_seconds" => Cell::Number(findings::age_seconds(&sum.counts)),
            "readable_seconds" => Cell::Number(self.readable_seconds()),
            _ => Cell::Number(FIGURES.iter().find(|(name, _)| *name == column)?.1(sum)),
        })
    }

    fn to_json(&self, is_partial: bool) -> Value {
        let (key, sum) = (self.key, &self.sum);
        let mut client = json!({
            "user": key.user,
            "client_id": key.client_id,
            "host": key.host,
            "software": sum.row.software,
            "nodes": sum.nodes,
            "connections": sum.row.connections,
            "produces": sum.row.produces,
            "consumes": sum.row.consumes,
            "is_partial": is_partial,
            "producer": self.producer(),
            "consumer": self.consumer(),
            "findings": self.findings,
        });
        for (name, figure) in FIGURES {
            client[name] = figure(sum).into();
        }
        client
    }

    fn producer(&self) -> Option<Value> {
        let (sum, settings) = (&self.sum, self.sum.producer);
        let acks = settings.map(|it| match it.acks {
            -1 => "all".to_owned(),
            acks => acks.to_string(),
        });
        (sum.counts[Count::ProducedRecords] > 0).then(|| {
            json!({
                "records_per_second": sum.rate(Count::ProducedRecords),
                "bytes_per_second": sum.rate(Count::ProducedBytes),
                "records_per_batch": self.records_per_batch(),
                "acks": acks,
                "codec": settings.and_then(|it| Codec::from_bits(it.codec)).map(Codec::name),
                "age_seconds": findings::age_seconds(&sum.counts),
                "ack_seconds": sum.mean_seconds(Count::ProduceMicros, Count::Produces),
            })
        })
    }

    fn consumer(&self) -> Option<Value> {
        let (sum, settings) = (&self.sum, self.sum.consumer);
        let interval = sum.mean_seconds(Count::FetchIntervalMicros, Count::RepeatedFetches);
        (sum.counts[Count::Fetches] > 0 || sum.counts[Count::FetchedRecords] > 0).then(|| {
            json!({
                "records_per_second": sum.rate(Count::FetchedRecords),
                "bytes_per_second": sum.rate(Count::FetchedBytes),
                "min_bytes": settings.map(|it| it.min_bytes),
                "max_wait_seconds": settings.map(|it| f64::from(it.max_wait_ms) / 1e3),
                "fetch_interval_seconds": interval,
                "readable_seconds": self.readable_seconds(),
            })
        })
    }
}
