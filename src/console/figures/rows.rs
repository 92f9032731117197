//! One node's figures for a topic, a group or a client. Summaries carry them as JSON.

use std::cmp::Reverse;
use std::ops::AddAssign;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use thalweg_base::WallMs;
use thalweg_base::activity::{GroupActivity, RemoteSize};

use crate::status_notes::status_of;

/// How many of a group's topics a summary names.
const SHARED_LAGS_MAX: usize = 50;

/// The subject of a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Key {
    Topic(Arc<str>),
    Group(Arc<str>),
    Client(ClientKey),
}

/// What the connections of one client have in common.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct ClientKey {
    pub client_id: Arc<str>,
    pub user: Arc<str>,
    pub host: Arc<str>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Row {
    Topic(TopicRow),
    Group(GroupRow),
    Client(ClientRow),
}

/// A subject's new row, or `None` if the subject is gone.
pub(super) type Change = (Key, Option<Row>);

impl Row {
    /// Returns how busy the subject is, in bytes per second or in records of lag.
    pub fn weight(&self) -> u64 {
        match self {
            Self::Topic(topic) => (topic.rates.0[1] + topic.rates.0[3]) as u64,
            Self::Group(group) => {
                (group.lags.iter()).fold(0, |sum, it| it.records.saturating_add(sum))
            }
            Self::Client(client) => (client.rates.0[1] + client.rates.0[2]) as u64,
        }
    }

    /// Returns the row for a summary, in which a group's smallest lags are one lag without a name.
    pub fn shared(&self, now: WallMs) -> Self {
        let mut row = self.clone();
        if let Self::Group(GroupRow { lags, .. }) = &mut row
            && lags.len() > SHARED_LAGS_MAX
        {
            lags.sort_by_key(|lag| Reverse(lag.records));
            let rest = lags.split_off(SHARED_LAGS_MAX);
            lags.extend(Lag::total(&rest, now));
        }
        row
    }
}

/// Amounts per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Rates<A>(pub A);

impl<const N: usize> AddAssign for Rates<[f64; N]> {
    fn add_assign(&mut self, more: Self) {
        for (rate, more) in self.0.iter_mut().zip(more.0) {
            *rate += more;
        }
    }
}

/// The fields of `TopicRow::rates` in the API.
pub(super) const TOPIC_RATES: [&str; 5] = [
    "in_records_per_second",
    "in_bytes_per_second",
    "out_records_per_second",
    "out_bytes_per_second",
    "errors_per_second",
];

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct TopicRow {
    pub rates: Rates<[f64; 5]>,
    pub stored_bytes: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote: Option<RemoteSize>,
    /// See `busy_owners`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_busy_owners: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct GroupRow {
    pub kind: String,
    pub members: u32,
    pub rebalances: u64,
    pub status: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    pub lags: Vec<Lag>,
}

impl From<&GroupActivity> for GroupRow {
    fn from(group: &GroupActivity) -> Self {
        let lags = group.all_lags().map(|(lag, is_partial)| Lag {
            topic: lag.topic.clone(),
            records: lag.records,
            oldest: lag.oldest,
            measured_at: lag.measured_at,
            is_partial,
        });
        Self {
            kind: group.kind.to_owned(),
            members: group.members,
            rebalances: group.rebalances,
            status: status_of(group).to_owned(),
            notes: group.notes.clone(),
            lags: lags.collect(),
        }
    }
}

/// A group's lag in one topic, or in several if `topic` is empty; see `TopicLag`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Lag {
    pub topic: Arc<str>,
    pub records: u64,
    pub oldest: Option<WallMs>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub measured_at: Option<WallMs>,
    /// Whether a partition is unknown, so that the lag may be larger.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
}

impl Lag {
    /// Returns the sum of the records and the largest age at `now`, unless `lags` is empty.
    pub fn total<'a>(lags: impl IntoIterator<Item = &'a Self>, now: WallMs) -> Option<Self> {
        let mut total: Option<Self> = None;
        for lag in lags {
            let total = total.get_or_insert_default();
            let age = |lag: &Self| lag.oldest.and(lag.seconds(now));
            if age(lag) > age(total) {
                (total.oldest, total.measured_at) = (lag.oldest, lag.measured_at);
            }
            total.records = total.records.saturating_add(lag.records);
            total.is_partial |= lag.is_partial;
        }
        total
    }

    /// Returns the records, unless their sum is partial.
    pub fn known_records(&self) -> Option<u64> {
        (!self.is_partial).then_some(self.records)
    }

    /// Returns the age. A partial lag is at least that old, and is never 0.
    pub fn seconds(&self, now: WallMs) -> Option<f64> {
        let at = self.measured_at.unwrap_or(now);
        let seconds = crate::groups::lag_seconds(self.records, self.oldest, at);
        seconds.filter(|it| !self.is_partial || *it > 0.0)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ClientRow {
    pub software: Arc<str>,
    pub connections: u32,
    /// The fields of `ClientCounts`, in their order.
    pub rates: Rates<[f64; 6]>,
    pub produces: Vec<Arc<str>>,
    pub consumes: Vec<Arc<str>>,
}

/// How many topics a client's row names for each direction.
const CLIENT_TOPICS_MAX: usize = 16;

impl ClientRow {
    /// Adds the software and topics of more connections of the same client.
    pub fn describe(&mut self, software: &Arc<str>, produces: &[Arc<str>], consumes: &[Arc<str>]) {
        if self.software.is_empty() {
            self.software = software.clone();
        }
        for (all, more) in [
            (&mut self.produces, produces),
            (&mut self.consumes, consumes),
        ] {
            all.extend_from_slice(more);
            all.sort();
            all.dedup();
            all.truncate(CLIENT_TOPICS_MAX);
        }
    }
}
