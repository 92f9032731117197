//! The last minute of a client or a topic, summed over the nodes.
//!
//! Nodes share amounts and not rates. A client that has moved to another node would otherwise count
//! twice: with its old node's whole minute, and with its new node's first seconds.

use std::collections::BTreeMap;

use thalweg_base::NodeId;
use thalweg_base::client_activity::{ClientCounts, ConsumerSettings, Count, ProducerSettings};
use thalweg_base::delays::{Delay, DelayHistogram};

use super::rows::{ClientRow, TopicMinute};
use super::window::{add_each, mean_seconds, rate};

#[derive(Debug, Default)]
pub(super) struct ClientSum {
    /// The connections, software and topics.
    pub row: ClientRow,
    pub nodes: Vec<NodeId>,
    /// The seconds that `counts` cover, or 0 if no node has any.
    pub seconds: f64,
    pub counts: ClientCounts,
    pub recent: ClientCounts,
    pub producer: Option<ProducerSettings>,
    pub consumer: Option<ConsumerSettings>,
}

impl ClientSum {
    pub fn add(&mut self, node: NodeId, row: &ClientRow) {
        self.nodes.push(node);
        self.row.connections += row.connections;
        (self.row).describe(&row.software, &row.produces, &row.consumes);
        let minute = &row.minute;
        self.seconds = self.seconds.max(minute.seconds);
        add_each(&mut self.counts.0, &minute.counts);
        add_each(&mut self.recent.0, &minute.recent);
        self.producer = self.producer.or(minute.producer);
        let consumers = self.consumer.into_iter().chain(minute.consumer);
        self.consumer = consumers.max_by_key(|it| it.min_bytes);
    }

    /// Returns a count per second, unless none of the client's nodes has it.
    pub fn rate(&self, count: Count) -> Option<f64> {
        (self.seconds > 0.0).then(|| rate(self.counts[count], self.seconds))
    }

    pub fn mean_seconds(&self, micros: Count, of: Count) -> Option<f64> {
        mean_seconds(self.counts[micros], self.counts[of])
    }
}

#[derive(Debug, Default)]
pub(super) struct TopicSum {
    pub seconds: f64,
    pub delays: [DelayHistogram; Delay::ALL.len()],
    pub records: u64,
    /// The records and bytes of each partition that has any.
    pub partitions: BTreeMap<u32, [u64; 2]>,
    /// Whether a node has left out its lightest partitions.
    pub has_more: bool,
    pub recent: [u64; 5],
    /// The recent records and active seconds of each node's busiest partition.
    pub hottest: BTreeMap<u32, [u64; 2]>,
}

impl TopicSum {
    pub fn add(&mut self, minute: &TopicMinute) {
        self.seconds = self.seconds.max(minute.seconds);
        self.records = self.records.saturating_add(minute.records);
        self.has_more |= minute.has_more;
        add_each(&mut self.recent, &minute.recent);
        for (sum, more) in self.delays.iter_mut().zip(&minute.delays) {
            add_each(&mut sum.0, more);
        }
        for (partition, counts) in &minute.partitions {
            add_each(self.partitions.entry(*partition).or_default(), counts);
        }
        if let Some((partition, counts)) = minute.hottest {
            add_each(self.hottest.entry(partition).or_default(), &counts);
        }
    }
}
