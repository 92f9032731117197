//! What shards report about their topics, groups and requests, as plain data.
//!
//! A `Reading` is rebuilt whenever metrics are published, which does not scale to thousands of
//! names. An `Activity` is reported only after it has changed, and replaces the same shard's last
//! report of its subject. Only `ClientActivity` and `RecentTraffic` add to the earlier ones.

use std::ops::AddAssign;
use std::sync::Arc;

use super::client_activity::ClientActivity;
use super::delays::{Delay, DelayHistogram};
use super::id::NodeId;
use super::map::IdMap;
use super::stages::StageReport;
use super::time::{Ticks, WallMs};

/// One report of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Activity {
    /// The time at which the shard made the reports that follow, by the clock of `Stats::now`.
    Clock(Ticks),
    Topic(TopicActivity),
    /// The topic was deleted.
    TopicRemoved(Arc<str>),
    Group(GroupActivity),
    /// The group was deleted, or another shard or node coordinates it now.
    GroupRemoved(Arc<str>),
    Stages(Box<StageReport>),
    /// The first shard reports every topic of the cluster, whether this node hosts it or not.
    TopicShape(TopicShape),
    Client(Box<ClientActivity>),
    /// The connection with this id was closed, or has moved to another shard.
    ClientRemoved(u64),
    Denial(Box<Denial>),
    /// What another node has passed to `Machine::share_summary`.
    Summary(NodeId, Arc<[u8]>),
}

/// A topic as the metadata describes it. `Activity::TopicRemoved` of the first shard ends it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicShape {
    pub name: Arc<str>,
    pub partitions: u32,
    /// The number of replicas of the first partition.
    pub replication_factor: u16,
    pub is_internal: bool,
}

/// An operation that the ACLs have denied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Denial {
    pub at: WallMs,
    pub user: String,
    pub host: String,
    pub operation: &'static str,
    pub resource_type: &'static str,
    pub resource: String,
}

/// A shard's totals for one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicActivity {
    pub name: Arc<str>,
    pub counts: TopicCounts,
    /// The bytes in all replicas on this shard, whether they lead or follow.
    pub stored_bytes: u64,
    /// `None` unless this shard has a tiered replica of the topic.
    pub remote: Option<RemoteSize>,
    pub recent: RecentTraffic,
}

/// A topic's traffic on a shard since the last report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecentTraffic {
    /// The partitions that producers have written to.
    pub partitions: IdMap<u32, PartitionCounts>,
    /// Indexed by `Delay`, and estimated from samples.
    pub delays: Option<Box<[DelayHistogram; Delay::ALL.len()]>>,
}

impl RecentTraffic {
    pub fn delay(&mut self, delay: Delay) -> &mut DelayHistogram {
        &mut self.delays.get_or_insert_default()[delay as usize]
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionCounts {
    pub records: u64,
    pub bytes: u64,
    pub batches: u64,
    /// The uncompressed batches whose first record has a key.
    pub keyed_batches: u64,
}

impl AddAssign for PartitionCounts {
    #[inline]
    fn add_assign(&mut self, more: Self) {
        self.records += more.records;
        self.bytes += more.bytes;
        self.batches += more.batches;
        self.keyed_batches += more.keyed_batches;
    }
}

/// What some partitions of a topic have in the object store, according to their leaders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RemoteSize {
    pub bytes: u64,
    /// The number of partitions that `bytes` covers.
    pub partitions: u32,
}

impl RemoteSize {
    /// Adds the sizes of different partitions. `None` stands for a topic that is not tiered.
    pub fn sum(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        one.into_iter().chain(other).reduce(|one, other| Self {
            bytes: one.bytes.saturating_add(other.bytes),
            partitions: one.partitions.saturating_add(other.partitions),
        })
    }
}

/// The traffic of clients, without replication. The counts only increase while the topic exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicCounts {
    pub in_records: u64,
    pub in_bytes: u64,
    pub out_records: u64,
    pub out_bytes: u64,
    /// Partitions of Produce and Fetch requests that were answered with an error.
    pub errors: u64,
}

impl TopicCounts {
    /// Returns what was added after `earlier`. If a count has fallen, all have restarted from 0.
    pub fn since(self, earlier: Self) -> Self {
        let difference = || {
            Some(Self {
                in_records: self.in_records.checked_sub(earlier.in_records)?,
                in_bytes: self.in_bytes.checked_sub(earlier.in_bytes)?,
                out_records: self.out_records.checked_sub(earlier.out_records)?,
                out_bytes: self.out_bytes.checked_sub(earlier.out_bytes)?,
                errors: self.errors.checked_sub(earlier.errors)?,
            })
        };
        difference().unwrap_or(self)
    }
}

impl AddAssign for TopicCounts {
    fn add_assign(&mut self, more: Self) {
        self.in_records += more.in_records;
        self.in_bytes += more.in_bytes;
        self.out_records += more.out_records;
        self.out_bytes += more.out_bytes;
        self.errors += more.errors;
    }
}

/// The state of a group, as its coordinator sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupActivity {
    pub name: Arc<str>,
    /// `classic`, `consumer`, `share` or `streams`.
    pub kind: &'static str,
    pub members: u32,
    /// The rebalances since this shard became the coordinator.
    pub rebalances: u64,
    pub status: GroupStatus,
    /// Short sentences about what holds or threatens the group. They change rarely.
    pub notes: Vec<String>,
    /// One entry for each topic whose lag is known, sorted by topic.
    pub lags: Vec<TopicLag>,
    /// The other topics, in which a partition's leader does not answer, sorted too. That partition
    /// counts with the records that it was last known to have, so the lag may be larger.
    pub partial_lags: Vec<TopicLag>,
    /// Slowest first.
    pub slow_members: Vec<SlowMember>,
}

/// A member that falls behind while another of its group keeps up.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct SlowMember {
    pub member_id: Arc<str>,
    pub client_id: Arc<str>,
    pub host: Arc<str>,
    /// The partition of its oldest uncommitted record, and for how long that has been readable.
    pub topic: Arc<str>,
    pub partition: i32,
    pub delay_ms: u64,
}

impl GroupActivity {
    /// Iterates over the lags in all topics, each with whether it is partial.
    pub fn all_lags(&self) -> impl Iterator<Item = (&TopicLag, bool)> {
        let partial = self.partial_lags.iter().map(|lag| (lag, true));
        self.lags.iter().map(|lag| (lag, false)).chain(partial)
    }

    /// Returns the lag in a topic, whether it is partial or not.
    pub fn lag_in(&self, topic: &str) -> Option<&TopicLag> {
        [&self.lags, &self.partial_lags]
            .into_iter()
            .find_map(|lags| {
                let index = lags.binary_search_by(|it| (*it.topic).cmp(topic));
                lags.get(index.ok()?)
            })
    }
}

/// A group's lag in one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicLag {
    pub topic: Arc<str>,
    /// The offsets that the group has not committed, summed over the partitions.
    pub records: u64,
    /// The timestamp of the oldest record that the group has not committed. It is not an age, so
    /// that a stopped group needs no new report. `None` with `records` above 0 means unknown.
    pub oldest: Option<WallMs>,
    /// Set if `oldest` has changed since the previous measurement. The lag in seconds is then the
    /// age at this time: a group that keeps up commits the record long before the next measurement.
    pub measured_at: Option<WallMs>,
}

/// An assessment of a group's recent commits. Later variants are worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupStatus {
    Ok,
    /// The group has recently committed an offset below an earlier one.
    Rewound,
    /// The group commits, but its lag keeps growing.
    FallingBehind,
    /// The group has lag and no members, and does not commit.
    Stopped,
    /// The group has lag and members, but its offsets do not advance.
    Stalled,
}

impl GroupStatus {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Rewound => "rewound",
            Self::FallingBehind => "falling_behind",
            Self::Stopped => "stopped",
            Self::Stalled => "stalled",
        }
    }
}
