//! The figures of all nodes, and their sums.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use thalweg_base::activity::{RemoteSize, TopicShape};
use thalweg_base::{NodeId, Span, Ticks};

use super::findings::{self, Finding};
use super::latency::Histogram;
use super::node::NodeFigures;
use super::rows::{ClientKey, GroupRow, Key, Row, TopicRow};
use super::summary::Summary;
use super::sums::{ClientSum, TopicSum};
use super::window::MINUTE;
use crate::api::Visibility;

/// The time without a summary after which a node's rates are no longer counted.
const SILENCE: Span = Span::seconds(4);

/// How many passes over another node's rows may lack a row before it is taken for removed. One
/// would not do, because summaries can be lost.
const MISSED_PASSES_MAX: u64 = 3;

/// What is known of one node.
#[derive(Debug, Default)]
pub(super) struct NodeState {
    pub incarnation: i64,
    pub figures: NodeFigures,
    /// The time since the node's last summary.
    pub age: Span,
    received_at: Ticks,
    /// Each row, and the pass in which it was last received, with the time.
    rows: BTreeMap<Key, (Row, (u64, Ticks))>,
    passes: u64,
}

impl NodeState {
    pub fn is_silent(&self) -> bool {
        self.age >= SILENCE
    }

    pub fn row(&self, key: &Key) -> Option<&Row> {
        self.rows.get(key).map(|(row, _)| row)
    }

    pub fn rows_from(&self, start: Bound<Key>) -> impl Iterator<Item = (&Key, &Row)> {
        let rows = self.rows.range((start, Bound::Unbounded));
        rows.map(|(key, (row, _))| (key, row))
    }

    /// Removes the clients without connections whose removal has not fit into a summary.
    fn forget_closed_clients(&mut self, now: Ticks) {
        let clients = Key::Client(ClientKey::default())..Key::TopicMinute(Arc::default());
        let expired = self.rows.extract_if(clients, |_, (row, (_, received_at))| {
            matches!(row, Row::Client(it) if it.connections == 0)
                && now.since(*received_at) > MINUTE
        });
        expired.for_each(drop);
    }

    /// Adds one of this node's rows to a sum. A silent node still stores its bytes, but others may
    /// lead its partitions now, and report their remote sizes.
    fn add_to(&self, sum: &mut TopicRow, row: &TopicRow) {
        sum.stored_bytes += row.stored_bytes;
        let mut remote = row.remote.map(|_| RemoteSize::default());
        if !self.is_silent() {
            sum.rates += row.rates;
            sum.has_busy_owners |= row.has_busy_owners;
            remote = row.remote;
        }
        sum.remote = RemoteSize::sum(sum.remote, remote);
    }
}

/// A group, and the node that coordinates it.
#[derive(Clone, Copy)]
pub(super) struct Coordinated<'a> {
    pub name: &'a Arc<str>,
    pub row: &'a GroupRow,
    pub node: NodeId,
    pub state: &'a NodeState,
}

#[derive(Debug)]
pub(super) struct Cluster {
    pub local: NodeId,
    /// Every topic of the cluster.
    pub shapes: BTreeMap<Arc<str>, TopicShape>,
    /// This node, and those that have sent a summary.
    pub nodes: BTreeMap<NodeId, NodeState>,
}

impl Cluster {
    pub fn new(local: NodeId) -> Self {
        Self {
            local,
            shapes: BTreeMap::new(),
            nodes: BTreeMap::from([(local, NodeState::default())]),
        }
    }

    pub fn local_state(&self) -> &NodeState {
        &self.nodes[&self.local]
    }

    /// Applies a node's summary. Calls `on_change` with each row that differs, and the higher of
    /// its old and new weight.
    pub fn apply(
        &mut self,
        node: NodeId,
        summary: Summary,
        now: Ticks,
        mut on_change: impl FnMut(&Key, u64),
    ) {
        let state = self.nodes.entry(node).or_default();
        if state.incarnation != summary.incarnation {
            state.rows.clear();
        }
        (state.incarnation, state.received_at) = (summary.incarnation, now);
        state.figures = summary.node;
        for (key, row) in summary.changes.into_iter().chain(summary.minutes) {
            let old = state.rows.remove(&key).map(|(row, _)| row);
            if old != row {
                let weight = old.iter().chain(&row).map(Row::weight).max();
                on_change(&key, weight.unwrap_or(0));
            }
            state
                .rows
                .extend(row.map(|row| (key, (row, (state.passes, now)))));
        }
        if summary.ends_pass {
            let passes = state.passes;
            (state.rows).retain(|_, (_, (seen_in, _))| passes - *seen_in < MISSED_PASSES_MAX);
            state.passes += 1;
        }
    }

    /// Updates the nodes' ages, and forgets silent nodes that are no longer peers.
    pub fn advance_to(&mut self, now: Ticks) {
        let links = &self.local_state().figures.links;
        let peers: Vec<NodeId> = links.iter().map(|link| link.node).collect();
        self.nodes.retain(|node, state| {
            state.age = now.since(state.received_at);
            state.forget_closed_clients(now);
            !state.is_silent() || peers.contains(node) || *node == self.local
        });
    }

    /// Returns the peers whose rates and latencies are missing from the sums.
    pub fn silent_nodes(&self) -> Vec<NodeId> {
        let peers = self.local_state().figures.links.iter().map(|it| it.node);
        let is_silent = |node: &NodeId| self.nodes.get(node).is_none_or(NodeState::is_silent);
        peers.filter(is_silent).collect()
    }

    /// Returns the nodes whose figures are current.
    pub fn reporting(&self) -> impl Iterator<Item = (NodeId, &NodeState)> {
        let nodes = self.nodes.iter().map(|(node, state)| (*node, state));
        nodes.filter(|(_, state)| !state.is_silent())
    }

    pub fn all_topics(&self) -> TopicRow {
        let mut sum = TopicRow::default();
        for state in self.nodes.values() {
            state.add_to(&mut sum, &state.figures.topics);
        }
        sum
    }

    pub fn topic(&self, name: &Arc<str>) -> Option<TopicRow> {
        self.shapes.get(name)?;
        let (key, mut sum) = (Key::Topic(name.clone()), TopicRow::default());
        for state in self.nodes.values() {
            if let Some(Row::Topic(row)) = state.row(&key) {
                state.add_to(&mut sum, row);
            }
        }
        Some(sum)
    }

    /// Returns all topics, sorted by name.
    pub fn topics(&self) -> Vec<(&TopicShape, TopicRow)> {
        let shapes = self.shapes.values();
        let mut topics: Vec<_> = shapes.map(|it| (it, TopicRow::default())).collect();
        for state in self.nodes.values() {
            // Both lists are sorted, so one pass finds all pairs.
            let mut rest = topics.iter_mut().peekable();
            for row in state.rows_from(Bound::Unbounded) {
                let (Key::Topic(name), Row::Topic(row)) = row else {
                    break;
                };
                while rest.next_if(|(shape, _)| shape.name < *name).is_some() {}
                if let Some((_, sum)) = rest.next_if(|(shape, _)| shape.name == *name) {
                    state.add_to(sum, row);
                }
            }
        }
        topics
    }

    /// Returns all groups, sorted by name. Of two nodes that report a group, the one with the older
    /// summary is its former coordinator.
    pub fn groups(&self) -> Vec<Coordinated<'_>> {
        let mut groups = Vec::new();
        for (node, state) in &self.nodes {
            let rows = state.rows_from(Bound::Included(Key::Group("".into())));
            groups.extend(rows.map_while(|row| Coordinated::of(row, *node, state)));
        }
        groups.sort_by_key(|it| (it.name, it.state.age));
        groups.dedup_by_key(|it| it.name);
        groups
    }

    pub fn group(&self, name: &Arc<str>) -> Option<Coordinated<'_>> {
        let key = Key::Group(name.clone());
        let reports = self.nodes.iter().filter_map(|(node, state)| {
            let (key, (row, _)) = state.rows.get_key_value(&key)?;
            Coordinated::of((key, row), *node, state)
        });
        reports.min_by_key(|it| it.state.age)
    }

    /// Returns the clients of the last minute, and all that are connected.
    pub fn clients(&self) -> BTreeMap<&ClientKey, ClientSum> {
        let mut clients: BTreeMap<_, ClientSum> = BTreeMap::new();
        for (node, state) in self.reporting() {
            for row in state.rows_from(Bound::Included(Key::Client(ClientKey::default()))) {
                if let (Key::Client(key), Row::Client(row)) = row {
                    clients.entry(key).or_default().add(node, row);
                }
            }
        }
        clients
    }

    pub fn topic_minute(&self, name: &Arc<str>) -> TopicSum {
        let (key, mut sum) = (Key::TopicMinute(name.clone()), TopicSum::default());
        for (_, state) in self.reporting() {
            if let Some(Row::TopicMinute(minute)) = state.row(&key) {
                sum.add(minute);
            }
        }
        sum
    }

    /// Returns whether `topic_minute` has the traffic of all nodes.
    pub fn has_all_minutes(&self) -> bool {
        let mut nodes = self.reporting();
        self.silent_nodes().is_empty() && nodes.all(|(_, it)| it.figures.has_topic_minutes)
    }

    /// Returns the sum of the nodes' histograms of this name.
    pub fn latency(&self, name: &str) -> Histogram {
        let mut sum = Histogram::default();
        for (_, state) in self.reporting() {
            if let Some(of_node) = state.figures.latencies.get(name) {
                sum.add(of_node);
            }
        }
        sum
    }
}

impl<'a> Coordinated<'a> {
    /// Returns the slow members that the user may see.
    pub fn findings(self, visibility: &Visibility) -> Vec<Finding> {
        let is_shown = visibility.has_group(self.name) && !self.state.is_silent();
        let members = self.row.slow_members.iter();
        let members = members.filter(|it| is_shown && visibility.has_topic(&it.topic));
        Vec::from_iter(members.map(|member| findings::slow_member(self.name, member)))
    }

    fn of(row: (&'a Key, &'a Row), node: NodeId, state: &'a NodeState) -> Option<Self> {
        let (Key::Group(name), Row::Group(row)) = row else {
            return None;
        };
        Some(Self {
            name,
            row,
            node,
            state,
        })
    }
}
