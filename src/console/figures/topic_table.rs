//! The delays and the partitions' traffic of this node's topics in the last minute.

use std::collections::BTreeMap;
use std::sync::Arc;

use thalweg_base::activity::{PartitionCounts, RecentTraffic};
use thalweg_base::delays::{DELAY_FIELDS, Delay};
use thalweg_base::{Span, Ticks};

use super::rows::{Change, Key, Row, TopicMinute};
use super::window::{MINUTE, RECENT, Window, trimmed};

/// The most topics and partitions with traffic that a node follows: about 10 MiB in all.
const TOPICS_MAX: usize = 2_000;
const PARTITIONS_MAX: usize = 20_000;

#[derive(Debug, Default)]
pub(crate) struct TopicTable {
    topics: BTreeMap<Arc<str>, Topic>,
    /// The partitions of all `topics`.
    partitions: usize,
    deleted: Vec<Arc<str>>,
    /// When traffic was last left out for lack of space.
    refused_at: Option<Ticks>,
}

#[derive(Debug)]
struct Topic {
    /// The fields of `PartitionCounts`, and the active seconds, summed over the partitions.
    total: Window<5>,
    delays: [Window<DELAY_FIELDS>; Delay::ALL.len()],
    /// The records and bytes of each partition, and the seconds in which it has got any.
    partitions: BTreeMap<u32, Window<3>>,
}

impl TopicTable {
    pub fn add(&mut self, name: &Arc<str>, recent: RecentTraffic, at: Ticks) {
        if recent == RecentTraffic::default() {
            return;
        }
        if self.topics.len() >= TOPICS_MAX && !self.topics.contains_key(name) {
            self.refused_at = Some(at);
            return;
        }
        let topic = self.topics.entry(name.clone()).or_insert_with(|| Topic {
            total: Window::new(at),
            delays: Delay::ALL.map(|_| Window::new(at)),
            partitions: BTreeMap::new(),
        });
        let (mut sum, mut active) = (PartitionCounts::default(), 0);
        for (partition, counts) in recent.partitions {
            sum += counts;
            let is_new = !topic.partitions.contains_key(&partition);
            if is_new && self.partitions >= PARTITIONS_MAX {
                self.refused_at = Some(at);
                continue;
            }
            self.partitions += usize::from(is_new);
            let window = topic.partitions.entry(partition);
            let window = window.or_insert_with(|| Window::new(at));
            let second = |at: Ticks| at.0 / Span::seconds(1).0;
            let seconds = u64::from(is_new || second(window.added_at) < second(at));
            window.add([counts.records, counts.bytes, seconds], at);
            active += seconds;
        }
        (topic.total).add(
            [
                sum.records,
                sum.bytes,
                sum.batches,
                sum.keyed_batches,
                active,
            ],
            at,
        );
        for (window, histogram) in topic
            .delays
            .iter_mut()
            .zip(*recent.delays.unwrap_or_default())
        {
            window.add(histogram.0, at);
        }
    }

    pub fn remove(&mut self, name: &Arc<str>) {
        if let Some(topic) = self.topics.remove(name) {
            self.partitions -= topic.partitions.len();
            self.deleted.push(name.clone());
        }
    }

    /// Returns whether all traffic of the last minute has found space.
    pub(super) fn is_complete(&self, now: Ticks) -> bool {
        self.refused_at.is_none_or(|at| now.since(at) > MINUTE)
    }

    /// Appends the rows that are due. A topic goes after an idle minute.
    pub(super) fn take(&mut self, now: Ticks, changes: &mut Vec<Change>) {
        changes.extend((self.deleted.drain(..)).map(|name| (Key::TopicMinute(name), None)));
        let count = self.topics.len();
        self.topics.retain(|name, topic| {
            let stays = !topic.total.is_idle(now);
            if !stays || topic.total.is_due(count, now) {
                let idle = topic.partitions.extract_if(.., |_, it| it.is_idle(now));
                self.partitions -= idle.count();
                let row = stays.then(|| Row::TopicMinute(Box::new(topic.row(now))));
                changes.push((Key::TopicMinute(name.clone()), row));
            }
            stays
        });
    }
}

impl Topic {
    fn row(&self, now: Ticks) -> TopicMinute {
        let sums = |span| (self.partitions.iter()).map(move |it| (*it.0, it.1.sum(span, now)));
        let recent =
            sums(RECENT).map(|(partition, [records, _, active])| (partition, [records, active]));
        TopicMinute {
            seconds: self.total.seconds(now),
            delays: (self.delays.each_ref()).map(|it| trimmed(&it.sum(MINUTE, now))),
            records: sums(MINUTE).map(|(_, [records, ..])| records).sum(),
            partitions: sums(MINUTE)
                .map(|(it, [records, bytes, _])| (it, [records, bytes]))
                .collect(),
            has_more: false,
            recent: self.total.sum(RECENT, now),
            hottest: recent.max_by_key(|(_, counts)| *counts),
        }
    }
}
