//! Keeps the topics' stored bytes and shapes up to date, at a cost that follows the changes.
//!
//! After a change of the metadata, a sweep visits all topics, and measures the partitions of those
//! that have changed. Otherwise only the streams that the journal lists are measured again.

use std::sync::Arc;

use crate::partitions::ReplicaManager;
use thalweg_base::activity::TopicShape;
use thalweg_base::limits::{ACTIVITY_WAIT, SIZE_SWEEP_PARTITIONS_MAX, SIZE_SWEEP_WAIT};
use thalweg_base::{IdMap, Now};
use thalweg_cluster::{Metadata, Topic};
use thalweg_journal::StreamId;

use super::{Cursor, TopicTraffic};

impl TopicTraffic {
    /// Does one slice of the work that is due. Returns whether more remains, now or later.
    pub(super) fn update(
        &mut self,
        now: Now,
        metadata: &Metadata,
        replicas: &mut ReplicaManager,
    ) -> bool {
        let journal = &mut replicas.journal;
        let may_poll = self.resized.is_empty() && self.next_poll_at <= now.ticks;
        if may_poll && journal.has_changed_since(self.generation) {
            let changes = journal.changed_since(self.generation, usize::MAX, now);
            (self.generation, self.next_poll_at) = (changes.next, now.ticks + SIZE_SWEEP_WAIT);
            self.swept_version.take_if(|_| changes.streams.is_none());
            self.resized = changes.streams.unwrap_or_default();
        }
        let is_stale = self.swept_version != Some(metadata.version());
        if is_stale && self.sweep.is_none() && self.next_sweep_at <= now.ticks {
            self.sweeps += 1;
            self.sweep = Some(Cursor {
                measures_all: self.swept_version.replace(metadata.version()).is_none(),
                ..Cursor::default()
            });
        }
        let mut budget = SIZE_SWEEP_PARTITIONS_MAX;
        if let Some(from) = self.sweep.take() {
            self.sweep = self.continue_sweep(from, metadata, replicas, &mut budget);
            self.next_sweep_at = now.ticks + ACTIVITY_WAIT;
        }
        // A sweep that has not ended leaves no budget, so no half-measured topic is changed here.
        for stream in (self.resized).split_off(self.resized.len().saturating_sub(budget)) {
            self.measure_again(stream, replicas);
        }
        self.sweep.is_some()
            || self.swept_version != Some(metadata.version())
            || !self.resized.is_empty()
            || replicas.journal.has_changed_since(self.generation)
    }

    /// Visits the next topics. Returns where to go on if the budget is spent.
    fn continue_sweep(
        &mut self,
        from: Cursor,
        metadata: &Metadata,
        replicas: &ReplicaManager,
        budget: &mut usize,
    ) -> Option<Cursor> {
        for topic in metadata.topics_from(&from.topic) {
            let mut at = Cursor {
                topic: topic.name.clone(),
                measures_all: from.measures_all,
                ..Cursor::default()
            };
            // A topic that was left half measured may have changed since.
            let is_resumed = from.partition > 0 && topic.name == from.topic;
            if *budget == 0 {
                return Some(at);
            }
            let is_same = self.visit(topic, metadata);
            if is_same && is_resumed {
                (at.partition, at.bytes) = (from.partition, from.bytes);
            } else if is_same && !from.measures_all {
                *budget -= 1;
                continue;
            }
            if !self.measure(topic, &mut at, replicas, budget) {
                return Some(at);
            }
        }
        self.end_sweep();
        None
    }

    /// Records that a topic exists. Returns whether the last sweep has found it the same.
    fn visit(&mut self, topic: &Arc<Topic>, metadata: &Metadata) -> bool {
        let row = self.rows.entry(topic.name.clone()).or_default();
        row.seen_in = self.sweeps;
        let shape = self.reports_shapes.then(|| shape_of(topic, metadata));
        if row.shape != shape {
            if !row.is_queued() {
                self.changed.push_back(topic.name.clone());
            }
            (row.shape, row.has_new_shape) = (shape, true);
        }
        if row.topic.as_ref().is_some_and(|it| Arc::ptr_eq(it, topic)) {
            return true;
        }
        let earlier = row.topic.replace(topic.clone());
        self.forget_ranges(earlier);
        for range in topic.stream_ranges() {
            (self.ranges).insert(range.start, (range.end, topic.name.clone()));
        }
        false
    }

    /// Measures a topic's partitions from `at` on. Returns false if the budget did not suffice.
    fn measure(
        &mut self,
        topic: &Topic,
        at: &mut Cursor,
        replicas: &ReplicaManager,
        budget: &mut usize,
    ) -> bool {
        let row = self.rows.entry(topic.name.clone()).or_default();
        if at.partition == 0 {
            row.sizes = IdMap::default();
        }
        for location in topic.partitions_from(at.partition) {
            if *budget == 0 {
                at.partition = location.partition;
                return false;
            }
            *budget -= 1;
            if let Some(bytes) = stored_bytes(location.stream, replicas) {
                *at.bytes.get_or_insert(0) += bytes;
                row.sizes
                    .extend((bytes > 0).then_some((location.stream, bytes)));
            }
        }
        let stored_bytes = at.bytes.unwrap_or(0);
        if row.stored_bytes != stored_bytes || at.bytes.is_some() && !row.has_totals {
            self.change(&topic.name, |row| row.stored_bytes = stored_bytes);
        }
        true
    }

    /// Returns the name of a stream's topic, once a sweep has found it.
    pub(super) fn topic_of(&self, stream: StreamId) -> Option<&Arc<str>> {
        let (_, (end, name)) = self.ranges.range(..=stream).next_back()?;
        (stream < *end).then_some(name)
    }

    /// Updates a stream's topic. A stream that no sweep has found yet is measured by the next one.
    fn measure_again(&mut self, stream: StreamId, replicas: &ReplicaManager) {
        let Some(name) = self.topic_of(stream).cloned() else {
            return;
        };
        let Some(row) = self.rows.get_mut(&name) else {
            return;
        };
        let bytes = stored_bytes(stream, replicas).unwrap_or(0);
        let before = match bytes {
            0 => row.sizes.remove(&stream),
            _ => row.sizes.insert(stream, bytes),
        };
        let before = before.unwrap_or(0);
        if before != bytes {
            row.stored_bytes = row.stored_bytes + bytes - before;
            if !row.is_queued() {
                self.changed.push_back(name);
            }
            (row.has_totals, row.has_new_totals) = (true, true);
        }
    }

    /// Removes the rows of the topics that the sweep did not find.
    fn end_sweep(&mut self) {
        let sweeps = self.sweeps;
        let deleted = self.rows.extract_if(.., |_, row| row.seen_in < sweeps);
        for (name, row) in deleted.collect::<Vec<_>>() {
            if !row.is_queued() && (row.has_totals || row.shape.is_some()) {
                self.changed.push_back(name);
            }
            self.forget_ranges(row.topic);
        }
    }

    fn forget_ranges(&mut self, topic: Option<Arc<Topic>>) {
        for range in topic.iter().flat_map(|topic| topic.stream_ranges()) {
            self.ranges.remove(&range.start);
        }
    }
}

/// Returns the bytes of a partition's replica, or `None` if this shard has none.
fn stored_bytes(stream: StreamId, replicas: &ReplicaManager) -> Option<u64> {
    let is_here = replicas.partitions.contains(stream);
    is_here.then(|| replicas.journal.stream_bytes(stream).0)
}

fn shape_of(topic: &Topic, metadata: &Metadata) -> TopicShape {
    let set = topic.partition(0).and_then(|it| metadata.set(it.set?));
    TopicShape {
        name: topic.name.clone(),
        partitions: topic.partition_count(),
        replication_factor: set.map_or(1, |set| set.nodes.len() as u16),
        is_internal: topic.is_internal(),
    }
}
