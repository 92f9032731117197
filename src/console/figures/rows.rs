//! One node's figures for a topic, a group or a client. Summaries carry them as JSON.

use std::cmp::Reverse;
use std::ops::AddAssign;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use thalweg_base::WallMs;
use thalweg_base::activity::{GroupActivity, RemoteSize, SlowMember};
use thalweg_base::client_activity::{ConsumerSettings, ProducerSettings};
use thalweg_base::delays::Delay;

use crate::status_notes::status_of;

/// How many of a group's topics a summary names.
const SHARED_LAGS_MAX: usize = 50;

/// How many of a topic's partitions a summary names.
const SHARED_PARTITIONS_MAX: usize = 300;

/// The subject of a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Key {
    Topic(Arc<str>),
    Group(Arc<str>),
    Client(ClientKey),
    TopicMinute(Arc<str>),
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
    TopicMinute(Box<TopicMinute>),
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
            // Less than the topic's own row, whose rates are wanted each second.
            Self::TopicMinute(topic) => topic.records / 60,
        }
    }

    /// Returns the row for a summary, in which a group's smallest lags are one lag without a name,
    /// and a topic lacks its lightest partitions.
    pub fn shared(&self, now: WallMs) -> Self {
        let mut row = self.clone();
        if let Self::Group(GroupRow { lags, .. }) = &mut row
            && lags.len() > SHARED_LAGS_MAX
        {
            lags.sort_by_key(|lag| Reverse(lag.records));
            let rest = lags.split_off(SHARED_LAGS_MAX);
            lags.extend(Lag::total(&rest, now));
        }
        if let Self::TopicMinute(topic) = &mut row
            && topic.partitions.len() > SHARED_PARTITIONS_MAX
        {
            topic.partitions.sort_by_key(|(_, counts)| Reverse(*counts));
            topic.partitions.truncate(SHARED_PARTITIONS_MAX);
            topic.has_more = true;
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

/// A topic's traffic on a node in the last `seconds`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TopicMinute {
    pub seconds: f64,
    /// The numbers of a `DelayHistogram` for each `Delay`.
    pub delays: [Vec<u64>; Delay::ALL.len()],
    pub records: u64,
    /// The records and bytes of each partition that has any, or with `has_more` of the heaviest.
    pub partitions: Vec<(u32, [u64; 2])>,
    pub has_more: bool,
    /// The fields of `PartitionCounts` during `RECENT`, and the sum of the seconds in which each
    /// partition has got records.
    pub recent: [u64; 5],
    /// The partition with most of those records, with its records and seconds.
    pub hottest: Option<(u32, [u64; 2])>,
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
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub slow_members: Vec<SlowMember>,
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
            slow_members: group.slow_members.clone(),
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
    /// The first six of `Count`, per second.
    pub rates: Rates<[f64; 6]>,
    pub produces: Vec<Arc<str>>,
    pub consumes: Vec<Arc<str>>,
    pub minute: ClientMinute,
}

/// A client's requests to a node in the last `seconds`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ClientMinute {
    pub seconds: f64,
    /// Indexed by `Count`, without the zeros at the end.
    pub counts: Vec<u64>,
    /// The same during `RECENT`.
    pub recent: Vec<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub producer: Option<ProducerSettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer: Option<ConsumerSettings>,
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
