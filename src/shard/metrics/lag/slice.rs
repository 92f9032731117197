//! One turn's share of a round: some groups' offsets, and the queries for their partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};
use std::sync::Arc;

use crate::coordinator::Coordinators;
use crate::message::PartIndex;
use crate::view::BrokerView;
use thalweg_base::limits::{LAG_GROUP_COST, LAG_QUERY_COST, LAG_SLICE_PARTITIONS_MAX};
use thalweg_cluster::{Metadata, PartitionLocation, Topic, Uuid};
use thalweg_groups::{GroupProgress, OFFSETS_TOPIC};
use thalweg_journal::StreamId;
use thalweg_log::{Backlog, BacklogQuery, LeaderEpoch, Offset, TopicConfig};
use thalweg_shares::SHARES_TOPIC;

use super::changes::{Answer, Changes, Leader};
use super::group_state::{Commit, GroupPart, TrackedGroup, TrackedGroups};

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
    /// The leaders that the groups need, but that have listed no changes in this round.
    pub(super) unlisted: BTreeSet<Leader>,
    /// The queries of each request, until it is answered.
    unanswered: Vec<(Leader, Vec<SentQuery>)>,
    /// The queries whose leaders have begun to load what the answer lacks. The next round would be
    /// too late, since a group that advances then needs other batches.
    loading: Vec<(Leader, Vec<SentQuery>)>,
}

/// A query, and the part and the commit that it is for.
type SentQuery = (BacklogQuery, usize, usize);

/// The state of `Slice::collect`.
struct Collector<'a> {
    view: &'a BrokerView<'a>,
    image: &'a Metadata,
    coordinators: &'a Coordinators,
    groups: &'a TrackedGroups,
    changes: &'a Changes,
    /// The remaining work, in the unit of `LAG_QUERY_COST`.
    budget: usize,
    /// The index in `Slice::requests` of each leader's request.
    request_of: BTreeMap<Leader, usize>,
    slice: Slice,
    /// The offsets of the current group, and its state from the last round.
    commits: Vec<Commit>,
    tracked: Option<&'a TrackedGroup>,
    /// The effective config of the last topic.
    config: Option<(Uuid, Arc<TopicConfig>)>,
}

impl Slice {
    /// Collects the groups from `cursor` on. Those that are only in `tracked` are included, so that
    /// they are removed at the same pace.
    pub(super) fn collect(
        mut cursor: Cursor,
        view: &BrokerView<'_>,
        coordinators: &Coordinators,
        tracked: &TrackedGroups,
        changes: &Changes,
    ) -> Self {
        let Some(image) = view.metadata.image() else {
            return Self::default();
        };
        let mut collector = Collector {
            view,
            image,
            coordinators,
            groups: tracked,
            changes,
            budget: LAG_SLICE_PARTITIONS_MAX * LAG_QUERY_COST,
            request_of: BTreeMap::new(),
            slice: Self::default(),
            commits: Vec::new(),
            tracked: None,
            config: None,
        };
        let first = OffsetKey::default();
        while collector.budget > 0 {
            if let Some(last) = collector.skip_unchanged(&cursor) {
                cursor = Cursor::After(last);
                continue;
            }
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
        let Some((leader, sent)) = self.unanswered.get_mut(request.0 as usize) else {
            return;
        };
        let mut loading = Vec::new();
        for ((query, part, commit), backlog) in std::mem::take(sent).into_iter().zip(backlogs) {
            self.parts[part].commits[commit].backlog = backlog;
            if !query.is_repeated && backlog.is_some_and(|it| !it.is_complete()) {
                loading.push((query, part, commit));
            }
        }
        if !loading.is_empty() {
            self.loading.push((*leader, loading));
        }
    }

    pub(super) fn is_answered(&self) -> bool {
        self.unanswered.iter().all(|(_, sent)| sent.is_empty())
    }

    /// Returns whether a repetition of some queries would give better answers.
    pub(super) fn is_loading(&self) -> bool {
        !self.loading.is_empty()
    }

    /// Returns the requests that repeat the queries with incomplete answers. The slice must be
    /// answered, so that no response to an earlier request can follow.
    pub(super) fn repeat(&mut self) -> Vec<(Leader, Vec<BacklogQuery>)> {
        self.unanswered = std::mem::take(&mut self.loading);
        let queries = |sent: &[SentQuery]| sent.iter().map(|it| it.0).collect();
        Vec::from_iter(self.unanswered.iter().map(|it| (it.0, queries(&it.1))))
    }
}

impl Collector<'_> {
    /// Skips the groups at `cursor` whose last result still holds. Returns the last of them.
    fn skip_unchanged(&mut self, cursor: &Cursor) -> Option<Arc<str>> {
        let from = match cursor {
            _ if !self.changes.is_complete() => return None,
            Cursor::Start => Bound::Unbounded,
            Cursor::After(name) => Bound::Excluded(&**name),
            Cursor::Within(..) => return None,
        };
        let share_group = self.coordinators.shares.state.first_id(from);
        let (version, now) = (self.image.version(), self.view.now.ticks);
        let current = self.coordinators.groups.state.groups.progress_from(from);
        let pairs = current.zip(self.groups.iter_from(from)).take(self.budget);
        let unchanged = pairs.take_while(|((id, progress), (name, tracked))| {
            id == name
                && share_group.is_none_or(|next| *id < next)
                && progress.is_some_and(|it| tracked.is_unchanged(it, version, self.changes, now))
                && self.view.local_coordinator(OFFSETS_TOPIC, id).is_ok()
        });
        let (count, ((last, _), _)) = (1..).zip(unchanged).last()?;
        self.budget -= count;
        Some(last.clone())
    }

    /// Adds a group's offsets from `from` on. Returns the first that does not fit.
    fn add_group(&mut self, name: &Arc<str>, from: &OffsetKey) -> Option<OffsetKey> {
        self.budget = self.budget.saturating_sub(LAG_GROUP_COST);
        let (view, coordinators) = (self.view, self.coordinators);
        let is_here = |topic| view.local_coordinator(topic, name).is_ok();
        let consumers = coordinators.groups.state.groups.progress(name);
        // Earlier versions let a share group have the id of another group, which then hides it.
        let (progress, rest) = match consumers.filter(|_| is_here(OFFSETS_TOPIC)) {
            Some(progress) => (Some(progress), self.add_committed_offsets(name, from)),
            None => match coordinators.shares.state.members_and_rebalances(name) {
                Some((members, rebalances)) if is_here(SHARES_TOPIC) => {
                    let progress = GroupProgress {
                        kind: "share",
                        members,
                        rebalances,
                        offsets_version: None,
                    };
                    (Some(progress), self.add_start_offsets(name, from))
                }
                Some(_) | None => (None, None),
            },
        };
        self.slice.parts.push(GroupPart {
            name: name.clone(),
            progress,
            is_simple: consumers.is_some() && coordinators.groups.state.groups.is_simple(name),
            metadata_version: self.image.version(),
            commits: std::mem::take(&mut self.commits),
            is_last: rest.is_none(),
        });
        rest
    }

    fn add_committed_offsets(&mut self, group: &str, from: &OffsetKey) -> Option<OffsetKey> {
        let (groups, image) = (&self.coordinators.groups.state.groups, self.image);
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
            topic = last.or_else(|| image.topic(committed.topic));
            // An offset can outlive its topic, and means nothing in a new one of the same name.
            let is_same = |topic: &&Arc<Topic>| committed.topic_id.is_none_or(|id| id == topic.id);
            if let Some(topic) = topic.filter(is_same) {
                self.add(topic, committed.partition, committed.offset, Vec::new());
            }
        }
        None
    }

    fn add_start_offsets(&mut self, group: &str, from: &OffsetKey) -> Option<OffsetKey> {
        let (shares, image) = (&self.coordinators.shares.state, self.image);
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
            topic = last.or_else(|| image.topic_by_id(topic_id));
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
        let config = match &mut self.config {
            Some((id, config)) if *id == topic.id => config,
            other => {
                let config = self.view.metadata.topic_configs.of(topic);
                &mut other.insert((topic.id, config)).1
            }
        };
        let is_compacted = config.cleanup.compact;
        let mut commit = Commit {
            topic: topic.name.clone(),
            topic_id: topic.id,
            partition,
            stream: location.stream,
            offset: Offset(offset),
            finished,
            retention_ms: config.retention_ms.filter(|_| config.cleanup.delete),
            backlog: None,
            is_queried: false,
        };
        if let Some((leader, epoch)) = self.leader_of(location) {
            self.find_backlog(&mut commit, leader, epoch, is_compacted);
        }
        self.commits.push(commit);
    }

    /// Takes a commit's backlog from earlier answers if that is exact, and otherwise queries it.
    fn find_backlog(
        &mut self,
        commit: &mut Commit,
        leader: Leader,
        epoch: LeaderEpoch,
        is_compacted: bool,
    ) {
        let (stream, offset) = (commit.stream, commit.offset);
        let answer = self.changes.answer_of(leader);
        if answer != Answer::Listed {
            self.slice.unlisted.insert(leader);
        }
        let earlier = self.tracked.and_then(|it| it.backlog_at(stream, offset));
        let of_epoch = earlier.filter(|it| it.epoch == epoch);
        commit.backlog = match answer {
            Answer::Missing => return,
            Answer::Listed if !self.changes.lists_any(&(stream..=stream)) => of_epoch,
            Answer::Listed | Answer::Unlisted if is_compacted => None,
            Answer::Listed | Answer::Unlisted => of_epoch.and_then(|it| self.extend(stream, it)),
        };
        if commit.backlog.is_some() {
            return;
        }
        commit.is_queried = true;
        self.budget = self.budget.saturating_sub(LAG_QUERY_COST - 1);
        let slice = &mut self.slice;
        let request = *self.request_of.entry(leader).or_insert_with(|| {
            slice.requests.push((leader, Vec::new()));
            slice.unanswered.push((leader, Vec::new()));
            slice.requests.len() - 1
        });
        let query = BacklogQuery {
            stream,
            offset,
            is_repeated: of_epoch.is_some(),
        };
        slice.requests[request].1.push(query);
        let sent = (query, slice.parts.len(), self.commits.len());
        slice.unanswered[request].1.push(sent);
    }

    /// Moves a backlog to the end that another group's query has found in this round.
    fn extend(&self, stream: StreamId, earlier: Backlog) -> Option<Backlog> {
        // With other metadata, the topic may have been compacted.
        let has_same_configs = self.tracked?.metadata_version() == self.image.version();
        earlier.extended_to(self.groups.end_of(stream).filter(|_| has_same_configs)?)
    }

    /// Returns a partition's leader and its epoch, or `None` if it has none that can be queried.
    fn leader_of(&self, location: PartitionLocation) -> Option<(Leader, LeaderEpoch)> {
        let metadata = self.view.metadata;
        if metadata.is_led_here(location) {
            return Some(((None, location.shard), metadata.epoch_of(location)));
        }
        let (node, epoch) = self.image.leader_of(location)?;
        let shard = self.image.shard_on(node, location);
        Some(((Some(node), shard), epoch))
    }
}
