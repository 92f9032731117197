//! The response of `GET mirror`: the totals, and a page of the topics.

use serde_json::{Value, json};

use crate::api::{ApiError, ApiRequest};
use crate::backend::body::exact;
use crate::figures::page::{Cell, matches, page};
use thalweg_mirror::{Status, Timing, TopicState, TopicStatus};

/// The most groups that a response names.
const GROUPS_MAX: usize = 50;

struct Row<'a> {
    topic: &'a TopicStatus,
    /// `None` also if the report has become outdated while the status was cached.
    lag: Option<i64>,
    age_seconds: Option<f64>,
}

impl<'a> Row<'a> {
    fn of(topic: &'a TopicStatus, now_ms: i64) -> Self {
        let age_ms = topic.reported_ms.map(|it| now_ms.saturating_sub(it).max(0));
        let age_seconds = age_ms.map(|it| it as f64 / 1e3);
        let stale_seconds = Timing::default().stale.0 as f64 / 1e9;
        let is_current = age_seconds.is_some_and(|it| it <= stale_seconds);
        Self {
            topic,
            lag: topic.lag.filter(|_| is_current && !topic.state.has_ended()),
            age_seconds,
        }
    }

    fn is_promoted(&self) -> bool {
        self.topic.state == TopicState::Promoted
    }

    /// A backup is meant to outlast its source, so that must not make the total unknown for good.
    fn counts_in_total(&self) -> bool {
        let is_kept = self.topic.is_backup && self.topic.state == TopicState::SourceDeleted;
        !(self.is_promoted() || is_kept)
    }

    fn unverified(&self) -> u32 {
        // The last report precedes the promotion.
        match self.is_promoted() {
            true => 0,
            false => self.topic.unverified,
        }
    }

    fn cell(&self, column: &str) -> Option<Cell<'a>> {
        Some(match column {
            "name" => Cell::Text(&self.topic.name),
            "state" => Cell::of(rank(self.topic.state).into()),
            // An unknown lag may be the largest.
            "lag_offsets" if self.is_promoted() => Cell::Number(None),
            "lag_offsets" => Cell::of(self.lag.map_or(f64::INFINITY, |it| it as f64)),
            "age_seconds" => Cell::Number(self.age_seconds),
            "unverified_partitions" => Cell::of(self.unverified().into()),
            _ => return None,
        })
    }

    fn to_json(&self) -> Value {
        json!({
            "name": &*self.topic.name,
            "state": self.topic.state.name(),
            "lag_offsets": exact(self.lag),
            "age_seconds": self.age_seconds,
            "reason": self.topic.reason,
            "is_backup": self.topic.is_backup,
            "unverified_partitions": self.unverified(),
        })
    }
}

/// Orders the states from the one that needs the operator most.
fn rank(state: TopicState) -> u8 {
    match state {
        TopicState::Stopped => 0,
        TopicState::NotRunning | TopicState::SourceDeleted => 1,
        TopicState::ReadOnly => 2,
        TopicState::Waiting => 3,
        TopicState::Copying => 4,
        TopicState::Promoted => 5,
    }
}

pub fn report(request: &ApiRequest, status: &Status, now_ms: i64) -> Result<Value, ApiError> {
    let mut rows = Vec::from_iter(status.topics.iter().map(|it| Row::of(it, now_ms)));
    let count = |state| rows.iter().filter(|it| it.topic.state == state).count();
    let states = Value::from_iter(TopicState::ALL.map(|it| (it.name(), count(it))));
    let lags = rows
        .iter()
        .filter(|it| it.counts_in_total())
        .map(|it| it.lag);
    let lag = lags.reduce(|sum, lag| Some(sum?.saturating_add(lag?)));
    rows.retain(|it| matches(request, &[&it.topic.name]));
    let mut report = page(request, &rows, Row::cell, Row::to_json)?;
    report["states"] = states;
    report["lag_offsets"] = exact(lag.flatten());
    report["copied_groups"] = groups(request, &status.copied_groups);
    report["moved_groups"] = groups(request, &status.moved_groups);
    report["errors"] = json!(status.errors);
    Ok(report)
}

fn groups(request: &ApiRequest, names: &[String]) -> Value {
    let matching = names.iter().filter(|it| matches(request, &[it]));
    json!({"total": names.len(), "names": Vec::from_iter(matching.take(GROUPS_MAX))})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(topics: &[(TopicState, Option<i64>)], query: &[(&str, &str)], now_ms: i64) -> Value {
        let topics = topics.iter().enumerate().map(|(index, it)| TopicStatus {
            name: format!("t{index}").into(),
            state: it.0,
            lag: it.1,
            reason: None,
            is_backup: index == 0,
            unverified: 0,
            reported_ms: Some(0),
        });
        let status = Status {
            topics: topics.collect(),
            ..Status::default()
        };
        let query = query.iter().map(|it| (it.0.to_owned(), it.1.to_owned()));
        let request = ApiRequest {
            query: query.collect(),
            ..ApiRequest::default()
        };
        report(&request, &status, now_ms).unwrap()
    }

    #[test]
    fn the_total_lag_is_known_only_if_each_unpromoted_topic_has_a_current_one() {
        let copying = (TopicState::Copying, Some(3));
        let promoted = (TopicState::Promoted, None);
        let lag = |topics: &[_], now_ms| check(topics, &[], now_ms)["lag_offsets"].clone();

        assert_eq!(lag(&[copying, copying, promoted], 30_000), "6");
        assert!(lag(&[copying], 30_001).is_null());
        assert!(lag(&[copying, (TopicState::Waiting, None)], 0).is_null());
        assert!(lag(&[copying, (TopicState::Stopped, Some(0))], 0).is_null());
        // Only the first topic is a backup.
        let deleted = (TopicState::SourceDeleted, None);
        assert_eq!(lag(&[deleted, copying], 0), "3");
        assert!(lag(&[copying, deleted], 0).is_null());
        assert!(lag(&[], 0).is_null());
    }

    #[test]
    fn a_stopped_topic_leads_the_first_page_of_ten_thousand() {
        let mut topics = vec![(TopicState::Copying, Some(1)); 10_000];
        topics[7_000] = (TopicState::Stopped, None);

        let by_state = check(&topics, &[("sort", "state")], 0);
        let by_lag = check(&topics, &[("sort", "lag_offsets"), ("order", "desc")], 0);
        let filtered = check(&topics, &[("filter", "t9999")], 0);

        assert_eq!(by_state["rows"].as_array().unwrap().len(), 50);
        assert_eq!(by_state["rows"][0]["name"], "t7000");
        assert_eq!(by_lag["rows"][0]["name"], "t7000");
        assert_eq!(filtered["total"], 1);
        assert_eq!(filtered["states"]["stopped"], 1);
    }
}
