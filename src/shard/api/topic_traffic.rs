//! Counts the traffic and the stored bytes of each topic.
//!
//! Traffic is counted when a response is built, on the shard of its connection. Only there are the
//! errors known, and the batches that fit into a Fetch response. Stored bytes are summed by a sweep
//! over the metadata, which also finds the deleted topics.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use crate::metadata::MetadataCopy;
use crate::partitions::Owner;
use thalweg_base::Ticks;
use thalweg_base::activity::{Activity, TopicActivity, TopicCounts};
use thalweg_base::limits::{ACTIVITY_ROWS_MAX, SIZE_SWEEP_PARTITIONS_MAX, SIZE_SWEEP_WAIT};
use thalweg_cluster::{Metadata, Uuid};
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::BatchHeader;
use thalweg_wire::fetch_reply::FetchReply;

use super::produce::call::ProduceCall;

/// A shard's totals by topic name. It exists only while the metrics have a reader.
#[derive(Debug, Default)]
pub struct TopicTraffic {
    rows: BTreeMap<Arc<str>, Row>,
    /// The topics to report, oldest change first. One without a row was deleted.
    changed: VecDeque<Arc<str>>,
    /// The position of the running sweep.
    sweep: Option<Cursor>,
    /// The number of sweeps that have begun.
    sweeps: u64,
    next_sweep_at: Option<Ticks>,
}

#[derive(Debug, Default)]
struct Row {
    counts: TopicCounts,
    stored_bytes: u64,
    /// Whether the topic is in `changed`.
    is_queued: bool,
    /// The last sweep during which the topic existed.
    seen_in: u64,
}

/// The next partition of a sweep, and the bytes of its topic's earlier partitions.
#[derive(Debug, Default)]
struct Cursor {
    topic: Arc<str>,
    partition: u32,
    /// `None` while none of those partitions has a replica on this shard.
    bytes: Option<u64>,
}

impl TopicTraffic {
    /// Counts the outcome of a Produce request. A retried batch that was not appended again does
    /// not count.
    pub fn count_produce(&mut self, metadata: &MetadataCopy, call: &ProduceCall) {
        for parts in call.parts.chunk_by(|a, b| a.topic == b.topic) {
            let mut counts = TopicCounts::default();
            for part in parts {
                match &part.outcome {
                    Some(Ok(appended)) if appended.duplicate => {}
                    Some(Ok(_)) => {
                        counts.in_records += u64::from(part.records);
                        counts.in_bytes += u64::from(part.bytes);
                    }
                    Some(Err(_)) | None => counts.errors += 1,
                }
            }
            let (name, id) = &call.topics[parts[0].topic];
            self.add(metadata, (name, *id), counts);
        }
    }

    /// Counts a Fetch response. Transaction markers count as bytes, but not as records.
    pub fn count_fetch(&mut self, metadata: &MetadataCopy, reply: &FetchReply) {
        let records_in = |batch: &Bytes| match BatchHeader::parse(batch) {
            Ok(header) if !header.is_control() => u64::from(header.count.unsigned_abs()),
            Ok(_) | Err(_) => 0,
        };
        for topic in &reply.topics {
            let mut counts = TopicCounts::default();
            for partition in &topic.partitions {
                counts.errors += u64::from(partition.error != ErrorCode::None);
                for batch in &partition.records {
                    counts.out_records += records_in(batch);
                    counts.out_bytes += batch.len() as u64;
                }
            }
            self.add(metadata, (&topic.name, Uuid::from_bytes(topic.id)), counts);
        }
    }

    /// Adds to the topic that a request names. Unknown topics are not counted, because clients
    /// could otherwise create any number of rows.
    pub fn add(&mut self, metadata: &MetadataCopy, (name, id): (&str, Uuid), counts: TopicCounts) {
        if counts != TopicCounts::default()
            && let Ok(topic) = metadata.find_topic(name, id)
        {
            self.change(&topic.name, |row| row.counts += counts);
        }
    }

    /// Continues the sweep, and reports the topics that have changed. Returns whether more remains.
    pub fn take_activity(
        &mut self,
        now: Ticks,
        metadata: &MetadataCopy,
        owner: &Owner,
        out: &mut Vec<Activity>,
    ) -> bool {
        if let Some(known) = metadata.known() {
            self.continue_sweep(now, known, owner);
        }
        let count = self.changed.len().min(ACTIVITY_ROWS_MAX);
        for name in self.changed.drain(..count) {
            out.push(match self.rows.get_mut(&name) {
                Some(row) => {
                    row.is_queued = false;
                    Activity::Topic(TopicActivity {
                        name,
                        counts: row.counts,
                        stored_bytes: row.stored_bytes,
                    })
                }
                None => Activity::TopicRemoved(name),
            });
        }
        self.sweep.is_some() || !self.changed.is_empty()
    }

    fn change(&mut self, name: &Arc<str>, change: impl FnOnce(&mut Row)) {
        let row = self.rows.entry(name.clone()).or_default();
        change(row);
        row.seen_in = self.sweeps;
        if !std::mem::replace(&mut row.is_queued, true) {
            self.changed.push_back(name.clone());
        }
    }

    /// Sums the stored bytes of the next partitions, and begins a sweep if one is due.
    fn continue_sweep(&mut self, now: Ticks, known: &Metadata, owner: &Owner) {
        if self.sweep.is_none() && self.next_sweep_at.is_none_or(|at| at <= now) {
            self.sweep = Some(Cursor::default());
            self.sweeps += 1;
            self.next_sweep_at = Some(now + SIZE_SWEEP_WAIT);
        }
        let Some(from) = self.sweep.take() else {
            return;
        };
        let mut budget = SIZE_SWEEP_PARTITIONS_MAX;
        for topic in known.topics_from(&from.topic) {
            let is_resumed = topic.name == from.topic;
            let mut bytes = from.bytes.filter(|_| is_resumed);
            for place in topic.partitions_from(if is_resumed { from.partition } else { 0 }) {
                if budget == 0 {
                    self.sweep = Some(Cursor {
                        topic: topic.name.clone(),
                        partition: place.partition,
                        bytes,
                    });
                    return;
                }
                budget -= 1;
                if owner.partitions.contains(place.stream) {
                    *bytes.get_or_insert(0) += owner.journal.stream_bytes(place.stream).0;
                }
            }
            self.set_stored_bytes(&topic.name, bytes);
        }
        self.end_sweep();
    }

    /// Records that a topic exists, with `bytes` if this shard has a replica.
    fn set_stored_bytes(&mut self, name: &Arc<str>, bytes: Option<u64>) {
        let stored_bytes = bytes.unwrap_or(0);
        match self.rows.get_mut(name) {
            Some(row) if row.stored_bytes == stored_bytes => row.seen_in = self.sweeps,
            None if bytes.is_none() => {}
            Some(_) | None => self.change(name, |row| row.stored_bytes = stored_bytes),
        }
    }

    /// Removes the rows of the topics that the sweep did not find.
    fn end_sweep(&mut self) {
        let sweeps = self.sweeps;
        let deleted = self.rows.extract_if(.., |_, row| row.seen_in < sweeps);
        let unqueued = deleted.filter(|(_, row)| !row.is_queued);
        self.changed.extend(unqueued.map(|(name, _)| name));
    }
}
