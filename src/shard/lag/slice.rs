//! One turn's share of a round: some groups' offsets, and the queries for their partitions.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use crate::coordinator::Coordinators;
use crate::message::PartIndex;
use crate::view::BrokerView;
use thalweg_base::limits::{LAG_GROUP_COST, LAG_SLICE_PARTITIONS_MAX};
use thalweg_base::{NodeId, ShardId};
use thalweg_cluster::{BACKLOG_VERSION, Metadata, PartitionLocation, Topic, Uuid};
use thalweg_groups::OFFSETS_TOPIC;
use thalweg_log::{Backlog, BacklogQuery, Offset};
use thalweg_shares::SHARES_TOPIC;

use super::tracked::{Commit, GroupPart, TrackedGroup, TrackedGroups};

/// The node of a partition's leader, or `None` for this node, and the owning shard.
type Leader = (Option<NodeId>, ShardId);

/// A position in a round.
#[derive(Clone, Debug)]
pub enum Cursor {
    Start,
    After(Arc<str>),
    /// In a group whose offsets did not fit into the last slice.
    Within(Arc<str>, OffsetKey),
}

/// The key of a group's offset. Share groups are ordered by the topic's id, and others by its name.
#[derive(Clone, Debug, Default)]
pub struct OffsetKey {
    topic: Arc<str>,
    topic_id: Uuid,
    partition: i32,
}

/// The offsets of consecutive groups, and what their partitions' leaders have answered.
#[derive(Debug, Default)]
pub struct Slice {
    pub(super) parts: Vec<GroupPart>,
    /// The start of the next slice, or `None` if this one ends the round.
    pub(super) next: Option<Cursor>,
    /// The requests to send.
    pub requests: Vec<(Leader, Vec<BacklogQuery>)>,
    /// For each request until it is answered, the part and the commit that each query is for.
    unanswered: Vec<Vec<(usize, usize)>>,
}

/// The state of `Slice::collect`.
struct Collector<'a> {
    view: &'a BrokerView<'a>,
    known: &'a Metadata,
    coordinators: &'a Coordinators,
    /// Whether all nodes can decode the queries.
    may_query_peers: bool,
    /// The remaining number of offsets.
    budget: usize,
    /// The index in `Slice::requests` of each leader's request.
    request_of: BTreeMap<Leader, usize>,
    slice: Slice,
    /// The offsets of the current group, and its state from the last round.
    commits: Vec<Commit>,
    tracked: Option<&'a TrackedGroup>,
}

impl Slice {
    /// Collects the groups from `cursor` on. Those that are only in `tracked` are included, so that
    /// they are removed at the same pace.
    pub(super) fn collect(
        mut cursor: Cursor,
        view: &BrokerView<'_>,
        coordinators: &Coordinators,
        tracked: &TrackedGroups,
    ) -> Self {
        let Some(known) = view.metadata.known() else {
            return Self::default();
        };
        let mut collector = Collector {
            view,
            known,
            coordinators,
            may_query_peers: known.metadata_version() >= BACKLOG_VERSION,
            budget: LAG_SLICE_PARTITIONS_MAX,
            request_of: BTreeMap::new(),
            slice: Self::default(),
            commits: Vec::new(),
            tracked: None,
        };
        let first = OffsetKey::default();
        while collector.budget > 0 {
            let (from, key) = match &cursor {
                Cursor::Start => (Bound::Unbounded, &first),
                Cursor::After(name) => (Bound::Excluded(&**name), &first),
                Cursor::Within(name, key) => (Bound::Included(&**name), key),
            };
            let names = [
                coordinators.groups.state.groups.first_id(from),
                coordinators.shares.state.first_id(from),
                tracked.first_name(from),
            ];
            let name = match &cursor {
                Cursor::Within(name, _) => Some(name),
                Cursor::Start | Cursor::After(_) => names.into_iter().flatten().min(),
            };
            let Some(name) = name.cloned() else {
                return collector.slice;
            };
            collector.tracked = tracked.get(&name);
            cursor = match collector.add_group(&name, key) {
                Some(key) => Cursor::Within(name, key),
                None => Cursor::After(name),
            };
        }
        collector.slice.next = Some(cursor);
        collector.slice
    }

    /// Stores a response. The partitions that it lacks stay unknown.
    pub(super) fn on_response(&mut self, request: PartIndex, backlogs: Vec<Option<Backlog>>) {
        let queries = self.unanswered.get_mut(request.0 as usize);
        let queries = queries.map(std::mem::take).unwrap_or_default();
        for ((part, commit), backlog) in queries.into_iter().zip(backlogs) {
            self.parts[part].commits[commit].backlog = backlog;
        }
    }

    pub(super) fn is_answered(&self) -> bool {
        self.unanswered.iter().all(Vec::is_empty)
    }
}

impl Collector<'_> {
    /// Adds a group's offsets from `from` on. Returns the first that does not fit.
    fn add_group(&mut self, name: &Arc<str>, from: &OffsetKey) -> Option<OffsetKey> {
        self.budget = self.budget.saturating_sub(LAG_GROUP_COST);
        let (view, coordinators) = (self.view, self.coordinators);
        let is_here = |topic| view.local_coordinator(topic, name).is_ok();
        let consumers = (coordinators.groups.state.groups).members_and_rebalances(name);
        // Earlier versions let a share group have the id of another group, which then hides it.
        let (counts, rest) = match consumers.filter(|_| is_here(OFFSETS_TOPIC)) {
            Some(counts) => (Some(counts), self.add_committed_offsets(name, from)),
            None => match coordinators.shares.state.members_and_rebalances(name) {
                Some(counts) if is_here(SHARES_TOPIC) => {
                    (Some(counts), self.add_start_offsets(name, from))
                }
                Some(_) | None => (None, None),
            },
        };
        self.slice.parts.push(GroupPart {
            name: name.clone(),
            members_and_rebalances: counts,
            commits: std::mem::take(&mut self.commits),
            is_last: rest.is_none(),
        });
        rest
    }

    fn add_committed_offsets(&mut self, group: &str, from: &OffsetKey) -> Option<OffsetKey> {
        let (groups, known) = (&self.coordinators.groups.state.groups, self.known);
        let mut topic: Option<&Arc<Topic>> = None;
        for committed in groups.offsets_from(group, (&from.topic, from.partition)) {
            if self.budget == 0 {
                return Some(OffsetKey {
                    topic: committed.topic.clone(),
                    partition: committed.partition,
                    ..OffsetKey::default()
                });
            }
            self.budget -= 1;
            let last = topic.filter(|topic| topic.name == *committed.topic);
            topic = last.or_else(|| known.topic(committed.topic));
            // An offset can outlive its topic, and means nothing in a new one of the same name.
            let is_same = |topic: &&Arc<Topic>| committed.topic_id.is_none_or(|id| id == topic.id);
            if let Some(topic) = topic.filter(is_same) {
                self.add(topic, committed.partition, committed.offset, Vec::new());
            }
        }
        None
    }

    fn add_start_offsets(&mut self, group: &str, from: &OffsetKey) -> Option<OffsetKey> {
        let (shares, known) = (&self.coordinators.shares.state, self.known);
        let mut topic: Option<&Arc<Topic>> = None;
        let states = shares.states_from(group, (from.topic_id, from.partition));
        for ((topic_id, partition), saved) in states {
            if self.budget == 0 {
                return Some(OffsetKey {
                    topic_id,
                    partition,
                    ..OffsetKey::default()
                });
            }
            self.budget = self.budget.saturating_sub(1 + saved.runs.len());
            let last = topic.filter(|topic| topic.id == topic_id);
            topic = last.or_else(|| known.topic_by_id(topic_id));
            if let Some(topic) = topic {
                self.add(topic, partition, saved.start, saved.finished().collect());
            }
        }
        None
    }

    /// Adds an offset of the current group. A negative one stands for none.
    fn add(&mut self, topic: &Topic, partition: i32, offset: i64, finished: Vec<Range<i64>>) {
        let location = u32::try_from(partition).ok().filter(|_| offset >= 0);
        let Some(location) = location.and_then(|partition| topic.partition(partition)) else {
            return;
        };
        let (stream, offset) = (location.stream, Offset(offset));
        if let Some(leader) = self.leader_of(location) {
            let slice = &mut self.slice;
            let request = *self.request_of.entry(leader).or_insert_with(|| {
                slice.requests.push((leader, Vec::new()));
                slice.unanswered.push(Vec::new());
                slice.requests.len() - 1
            });
            slice.requests[request].1.push(BacklogQuery {
                stream,
                offset,
                is_repeated: self.tracked.is_some_and(|it| it.knows(stream, offset)),
            });
            slice.unanswered[request].push((slice.parts.len(), self.commits.len()));
        }
        self.commits.push(Commit {
            topic: topic.name.clone(),
            stream,
            offset,
            finished,
            backlog: None,
        });
    }

    /// Returns a partition's leader, or `None` if it has none that can be queried.
    fn leader_of(&self, location: PartitionLocation) -> Option<Leader> {
        if self.view.metadata.is_led_here(location) {
            return Some((None, location.shard));
        }
        let (node, _) = self.known.leader_of(location)?;
        self.may_query_peers.then_some((Some(node), location.shard))
    }
}
