//! Counts the traffic and the stored bytes of each topic.
//!
//! Traffic is counted when a response is built, on the shard of its connection. Only there are the
//! errors known, and the batches that fit into a Fetch response. `sweep` keeps the stored bytes and
//! the list of topics up to date, and `remote` the bytes in the object store.

mod remote;
pub mod samples;
mod sweep;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::connection::client_row::ClientRow;
use crate::metadata::MetadataCopy;
use crate::partitions::ReplicaManager;
use thalweg_base::activity::{Activity, RecentTraffic, TopicActivity, TopicCounts, TopicShape};
use thalweg_base::limits::ACTIVITY_ROWS_MAX;
use thalweg_base::{IdMap, Now, ShardId, Ticks};
use thalweg_cluster::{Topic, Uuid};
use thalweg_journal::{Generation, StreamId};
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::count_records;
use thalweg_wire::fetch_reply::FetchReply;

/// A shard's totals by topic name. It exists only while the metrics have a reader.
#[derive(Debug, Default)]
pub struct TopicTraffic {
    rows: BTreeMap<Arc<str>, Row>,
    /// The topics to report, oldest change first. One without a row was deleted.
    changed: VecDeque<Arc<str>>,
    /// Whether this is the first shard, which reports the shapes of all topics.
    reports_shapes: bool,
    /// The position of the running sweep over the metadata.
    sweep: Option<Cursor>,
    /// The number of sweeps that have begun.
    sweeps: u64,
    /// The version of the metadata at the start of the last sweep, or `None` if the next sweep must
    /// measure all partitions.
    swept_version: Option<u64>,
    next_sweep_at: Ticks,
    /// The topic of each range of streams, by the first of them.
    ranges: BTreeMap<StreamId, (StreamId, Arc<str>)>,
    /// The streams to measure again, and the point up to which the journal has listed them.
    resized: Vec<StreamId>,
    generation: Generation,
    next_poll_at: Ticks,
    remote: remote::RemoteSizes,
}

#[derive(Debug, Default)]
pub struct Row {
    pub counts: TopicCounts,
    pub recent: RecentTraffic,
    stored_bytes: u64,
    /// The topic as the last sweep has measured it.
    topic: Option<Arc<Topic>>,
    /// The bytes of each replica that is not empty.
    sizes: IdMap<StreamId, u64>,
    shape: Option<TopicShape>,
    /// Whether this shard has had traffic or a replica of the topic.
    has_totals: bool,
    /// What the topic is in `changed` for. It is there if either is true.
    has_new_totals: bool,
    has_new_shape: bool,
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
    /// Whether topics are measured even if their metadata is unchanged.
    measures_all: bool,
}

impl TopicTraffic {
    pub fn new(shard: ShardId) -> Self {
        Self {
            reports_shapes: shard == ShardId::ZERO,
            ..Self::default()
        }
    }

    /// Counts a Fetch response. Transaction markers count as bytes, but not as records.
    pub fn count_fetch(
        &mut self,
        metadata: &MetadataCopy,
        reply: &FetchReply,
        mut client: Option<&mut ClientRow>,
    ) {
        if client.as_ref().is_some_and(|it| it.is_inspector) {
            return;
        }
        for topic in &reply.topics {
            let mut counts = TopicCounts::default();
            for partition in &topic.partitions {
                counts.errors += u64::from(partition.error != ErrorCode::None);
                for batches in &partition.records {
                    counts.out_records += count_records(batches);
                    counts.out_bytes += batches.len() as u64;
                }
            }
            let id = Uuid::from_bytes(topic.id);
            self.add(metadata, &topic.name, id, counts, client.as_deref_mut());
        }
    }

    /// Adds to the topic that a request names. Unknown topics are not counted, because clients
    /// could otherwise create any number of rows.
    pub fn add(
        &mut self,
        metadata: &MetadataCopy,
        name: &str,
        id: Uuid,
        counts: TopicCounts,
        client: Option<&mut ClientRow>,
    ) {
        if counts == TopicCounts::default() {
            return;
        }
        let Ok(topic) = metadata.find_topic(name, id) else {
            return ClientRow::note_errors(client, counts.errors);
        };
        self.change(&topic.name, |row| row.counts += counts);
        if let Some(client) = client {
            client.note_topic(&topic.name, counts);
        }
    }

    /// Continues the sweep, and reports the topics that have changed. Returns whether more remains.
    pub fn take_activity(
        &mut self,
        now: Now,
        metadata: &MetadataCopy,
        replicas: &mut ReplicaManager,
        out: &mut Vec<Activity>,
    ) -> bool {
        let image = metadata.image();
        let mut has_more = image.is_some_and(|it| self.update(now, it, replicas));
        has_more |= self.update_remote(now.ticks, replicas);
        self.take_commits(replicas);
        let count = self.changed.len().min(ACTIVITY_ROWS_MAX);
        for name in self.changed.drain(..count) {
            let Some(row) = self.rows.get_mut(&name) else {
                out.push(Activity::TopicRemoved(name));
                continue;
            };
            let has_new_shape = std::mem::take(&mut row.has_new_shape);
            if has_new_shape {
                out.extend(row.shape.clone().map(Activity::TopicShape));
            }
            // With neither flag, the row replaces that of a deleted topic.
            if std::mem::take(&mut row.has_new_totals) || !has_new_shape {
                row.has_totals = true;
                out.push(Activity::Topic(TopicActivity {
                    remote: self.remote.finished.get(&name).copied(),
                    name,
                    counts: row.counts,
                    stored_bytes: row.stored_bytes,
                    recent: std::mem::take(&mut row.recent),
                }));
            }
        }
        has_more || !self.changed.is_empty()
    }

    /// Changes a topic's totals.
    pub fn change(&mut self, name: &Arc<str>, change: impl FnOnce(&mut Row)) {
        // `entry` would clone the name, whose reference count all cores share.
        let row = match self.rows.get_mut(name) {
            Some(row) => row,
            None => self.rows.entry(name.clone()).or_default(),
        };
        change(row);
        (row.seen_in, row.has_totals) = (self.sweeps, true);
        if !row.is_queued() {
            self.changed.push_back(name.clone());
        }
        row.has_new_totals = true;
    }
}

impl Row {
    fn is_queued(&self) -> bool {
        self.has_new_totals || self.has_new_shape
    }
}
