//! The routes that list topics and groups.

use serde_json::{Value, json};

use thalweg_base::WallMs;
use thalweg_base::activity::{GroupStatus, TopicShape};

use super::cluster::Coordinated;
use super::history::{Step, Subject};
use super::model::Model;
use super::page::{Cell, matches, page};
use super::rows::{Lag, TOPIC_RATES, TopicRow};
use crate::api::{ApiError, ApiRequest, Visibility};
use crate::status_notes::{UNKNOWN, stuck_partition};

/// The order of the column `status`.
const WORST_FIRST: [&str; 6] = [
    GroupStatus::Stalled.name(),
    GroupStatus::Stopped.name(),
    GroupStatus::FallingBehind.name(),
    GroupStatus::Rewound.name(),
    UNKNOWN,
    GroupStatus::Ok.name(),
];

/// The length of a row's sparkline.
const RECENT_SECONDS: usize = 30;

/// Returns `object` with the rates of `row` as further fields.
pub(super) fn with_rates(mut object: Value, row: &TopicRow) -> Value {
    for (name, rate) in TOPIC_RATES.into_iter().zip(row.rates.0) {
        object[name] = ((rate * 100.0).round() / 100.0).into();
    }
    object
}

/// Converts points of the history, without the digits that widening them would invent.
pub(super) fn points_to_json(points: Vec<f32>) -> Value {
    let widened = |point: f32| point.to_string().parse::<f64>().ok();
    points.into_iter().map(widened).collect()
}

fn recent(model: &Model, subject: &Subject) -> Value {
    points_to_json(
        model
            .history
            .points(subject, 0, Step::Second, RECENT_SECONDS),
    )
}

pub(super) fn topics(
    model: &Model,
    request: &ApiRequest,
    visibility: &Visibility,
) -> Result<Value, ApiError> {
    let with_internal = request.parameter("internal")?.unwrap_or(false);
    let name = request.query.get("name");
    let mut topics = model.cluster.topics();
    topics.retain(|(shape, _)| {
        name.map_or(with_internal || !shape.is_internal, |it| {
            **it == *shape.name
        }) && visibility.has_topic(&shape.name)
            && matches(request, &[&shape.name])
    });
    page(request, &topics, topic_cell, |(shape, row)| {
        let topic = json!({
            "name": shape.name,
            "partitions": shape.partitions,
            "replication_factor": shape.replication_factor,
            "is_internal": shape.is_internal,
            "stored_bytes": row.stored_bytes,
            "has_busy_owners": row.has_busy_owners,
            "is_tiered": row.remote.is_some(),
            "remote_bytes": remote_bytes(shape, row),
            "recent": recent(model, &Subject::Topic(shape.name.clone())),
        });
        with_rates(topic, row)
    })
}

/// Returns the bytes in the object store, if exactly one leader has reported each partition.
fn remote_bytes(shape: &TopicShape, row: &TopicRow) -> Option<u64> {
    let whole = row.remote.filter(|it| it.partitions == shape.partitions);
    whole.map(|it| it.bytes)
}

fn topic_cell<'a>((shape, row): &'a (&TopicShape, TopicRow), column: &str) -> Option<Cell<'a>> {
    Some(match column {
        "name" => Cell::Text(&shape.name),
        "partitions" => Cell::of(shape.partitions.into()),
        "replication_factor" => Cell::of(shape.replication_factor.into()),
        "stored_bytes" => Cell::of(row.stored_bytes as f64),
        "remote_bytes" => Cell::Number(remote_bytes(shape, row).map(|it| it as f64)),
        _ => Cell::of(row.rates.0[TOPIC_RATES.iter().position(|it| *it == column)?]),
    })
}

/// A group as one user may see it.
pub(super) struct VisibleGroup<'a> {
    group: Coordinated<'a>,
    /// The lag in the topics that the user may describe.
    lag_records: Option<u64>,
    pub lag_seconds: Option<f64>,
    pub is_partial: bool,
}

impl<'a> VisibleGroup<'a> {
    /// Returns `None` if the user may not describe the group. With a `topic`, only its lag counts,
    /// and a group that does not consume it is left out.
    pub fn of(
        group: Coordinated<'a>,
        visibility: &Visibility,
        topic: Option<&str>,
        now: WallMs,
    ) -> Option<Self> {
        let is_counted = |lag: &&Lag| {
            visibility.has_topic(&lag.topic) && topic.is_none_or(|it| *it == *lag.topic)
        };
        let lag = Lag::total(group.row.lags.iter().filter(is_counted), now);
        let is_listed = visibility.has_group(group.name) && (topic.is_none() || lag.is_some());
        // Without its coordinator's summaries, a group that commits would seem to fall behind.
        let lag = lag.filter(|_| !group.state.is_silent());
        is_listed.then(|| Self {
            group,
            lag_records: lag.as_ref().and_then(Lag::known_records),
            is_partial: lag.as_ref().is_some_and(|it| it.is_partial),
            lag_seconds: lag.and_then(|it| it.seconds(now)),
        })
    }

    fn status(&self) -> &str {
        match self.group.state.is_silent() {
            true => UNKNOWN,
            false => &self.group.row.status,
        }
    }

    fn cell(&self, column: &str) -> Option<Cell<'_>> {
        let row = self.group.row;
        Some(match column {
            "name" => Cell::Text(self.group.name),
            "kind" => Cell::Text(&row.kind),
            "status" => {
                let rank = WORST_FIRST.iter().position(|it| *it == self.status());
                Cell::Number(rank.map(|it| it as f64))
            }
            "node" => Cell::of(self.group.node.0.into()),
            "members" => Cell::of(row.members.into()),
            "rebalances" => Cell::of(row.rebalances as f64),
            "lag_records" => Cell::Number(self.lag_records.map(|it| it as f64)),
            "lag_seconds" => Cell::Number(self.lag_seconds),
            _ => return None,
        })
    }

    fn to_json(&self, model: &Model, visibility: &Visibility, now: WallMs) -> Value {
        let (name, row, state) = (self.group.name, self.group.row, self.group.state);
        let is_shown = |lag: &&Lag| !lag.topic.is_empty() && visibility.has_topic(&lag.topic);
        let topics = row.lags.iter().filter(is_shown).map(|lag| {
            json!({
                "topic": lag.topic,
                "lag_records": lag.known_records().map(|it| it.to_string()),
                "is_partial": lag.is_partial,
                "lag_seconds": lag.seconds(now).filter(|_| !state.is_silent()),
            })
        });
        // The notes and the history concern all of the group's topics.
        let (notes, recent) = match sees_all_topics(&self.group, visibility) {
            true => (&row.notes[..], recent(model, &Subject::Group(name.clone()))),
            false => (&[][..], json!([])),
        };
        let notes = if state.is_silent() { &[] } else { notes };
        json!({
            "name": name,
            "kind": row.kind,
            "members": row.members,
            "rebalances": row.rebalances,
            "status": self.status(),
            "notes": notes,
            "findings": self.group.findings(visibility),
            "stuck": notes.iter().filter_map(|it| stuck_partition(it)).collect::<Value>(),
            "node": self.group.node,
            "is_silent": state.is_silent(),
            "lag_records": self.lag_records.map(|it| it.to_string()),
            "lag_seconds": self.lag_seconds,
            "is_partial": self.is_partial,
            "topics": topics.collect::<Value>(),
            "recent": recent,
        })
    }
}

/// Returns whether the user may describe every topic that the group's total lag includes.
pub(super) fn sees_all_topics(group: &Coordinated<'_>, visibility: &Visibility) -> bool {
    (group.row.lags.iter()).all(|lag| visibility.has_topic(&lag.topic))
}

pub(super) fn groups(
    model: &Model,
    request: &ApiRequest,
    visibility: &Visibility,
    now: WallMs,
) -> Result<Value, ApiError> {
    let all = match request.query.get("name") {
        Some(name) => Vec::from_iter(model.cluster.group(&name.as_str().into())),
        None => model.cluster.groups(),
    };
    let topic = request.query.get("topic").map(String::as_str);
    let matching = all.into_iter().filter(|it| matches(request, &[it.name]));
    let visible = matching.filter_map(|group| VisibleGroup::of(group, visibility, topic, now));
    let groups: Vec<VisibleGroup<'_>> = visible.collect();
    page(request, &groups, VisibleGroup::cell, |group| {
        group.to_json(model, visibility, now)
    })
}
