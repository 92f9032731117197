//! What the applications sent to either cluster, and what was acknowledged.
//!
//! A record has the same offset on both clusters, so one ledger serves for both.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::world::{NEW, OLD, STEP, Site, World};
use thalweg_base::Ticks;
use thalweg_cluster::Uuid;
use thalweg_wire::batch::{BatchBuilder, NewRecord};
use thalweg_wire::mirror::MirrorState;

/// The topic that groups read.
pub const ORDERS: &str = "orders";
/// A compacted topic with tombstones.
pub const KEYS: &str = "keys";
/// A topic with a short retention.
pub const BRIEF: &str = "brief";
/// The topic that the operator tries to promote while it is written.
pub const EARLY: &str = "early";
/// The topic that is deleted and created again.
pub const TEMPORARY: &str = "temporary";
/// The topic that gets unclean elections, and so loses acknowledged records.
pub const UNCLEAN: &str = "unclean";

/// The header of every record. Its value is the record's id.
pub const ID_HEADER: &str = "record";

/// An index into `Ledger::records`.
pub type RecordId = usize;
/// An index into `Ledger::topics`. A topic that is created again gets another.
pub type TopicId = usize;

#[derive(Clone, Debug, Default)]
pub struct Topic {
    pub name: String,
    /// The id on the old cluster.
    pub id: Uuid,
    pub partitions: BTreeMap<i32, Partition>,
    /// Whether an unclean election was requested.
    pub had_election: bool,
    /// Whether it lacked copied records before an election, which may have brought them back.
    pub had_loss: bool,
    /// For each cluster, the time before which all records that the other cluster acknowledged
    /// must be there. That is when a promotion has made the topic read-only.
    pub complete_before: [Option<Ticks>; 2],
    /// The last `mirror.state` on each cluster, and when it was first seen.
    states: [Option<(MirrorState, Ticks)>; 2],
}

#[derive(Clone, Debug, Default)]
pub struct Partition {
    /// All records that were sent, in order.
    pub sent: Vec<RecordId>,
    /// The offset after the last acknowledged record.
    pub acknowledged_end: i64,
    /// The highest offset of any DeleteRecords request.
    pub deletion_requested: i64,
    /// The batches that a producer may resend, by their first record, each with the lowest offset
    /// at which it may have been appended.
    pub unacknowledged: BTreeMap<RecordId, i64>,
}

#[derive(Clone, Debug)]
pub struct Record {
    pub topic: TopicId,
    pub partition: i32,
    pub site: Site,
    pub key: u16,
    /// The size of the value's padding, or `None` for a tombstone.
    pub padding: Option<usize>,
    pub timestamp: i64,
    /// The producer id, or -1 if a retry may store the record again.
    pub producer: i64,
    /// An index into `Ledger::transactions`.
    pub transaction: Option<usize>,
    pub acknowledged: Option<(i64, Ticks)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transaction {
    /// No commit was requested: its records must never be read as committed.
    NotCommitted,
    CommitRequested,
    Committed,
}

#[derive(Debug, Default)]
pub struct Ledger {
    pub topics: Vec<Topic>,
    pub records: Vec<Record>,
    pub transactions: Vec<Transaction>,
    /// The topic whose records were found in a topic of a cluster.
    pub contents: BTreeMap<(Site, Uuid), TopicId>,
    /// The producer ids that are in use on each cluster.
    pub producer_ids: [BTreeSet<i64>; 2],
    /// The offsets of each group, by partition of `ORDERS`.
    pub groups: BTreeMap<&'static str, [Commits; 2]>,
    /// The last offset of the first batch that was read from each partition of a cluster.
    pub first_read: BTreeMap<(Site, Uuid, i32), i64>,
    /// The position of the consumer of each partition of a cluster.
    pub positions: BTreeMap<(Site, Uuid, i32), i64>,
    /// The cluster that was promoted without its source, and so lacks the last records.
    pub forced: Option<Site>,
    /// Whether the old cluster was restored from a snapshot.
    pub is_restored: bool,
}

/// The bounds of a group's committed offset in one partition.
#[derive(Clone, Copy, Debug)]
pub struct Commits {
    pub acknowledged: i64,
    pub sent: i64,
}

impl Topic {
    /// Returns whether the topic has had a planned promotion.
    pub fn is_promoted(&self) -> bool {
        self.complete_before[NEW].is_some()
    }
}

impl Record {
    pub fn key(&self) -> Bytes {
        format!("key {}", self.key).into()
    }

    pub fn value(&self, id: RecordId) -> Option<Bytes> {
        Some(format!("{id} {}", ".".repeat(self.padding?)).into())
    }
}

impl Ledger {
    /// Returns the newest topic of this name.
    pub fn current(&self, name: &str) -> Option<TopicId> {
        self.topics.iter().rposition(|it| it.name == name)
    }

    pub fn named(&mut self, name: &str) -> &mut Topic {
        let topic = self.current(name).expect("it was created");
        &mut self.topics[topic]
    }

    pub fn partition(&mut self, topic: TopicId, partition: i32) -> &mut Partition {
        self.topics[topic].partitions.entry(partition).or_default()
    }

    /// Completes a batch with these records.
    pub fn batch_of(&self, mut builder: BatchBuilder, ids: &[RecordId]) -> Bytes {
        for id in ids {
            let record = &self.records[*id];
            builder.push(NewRecord {
                timestamp: record.timestamp,
                key: Some(&record.key()),
                value: record.value(*id).as_deref(),
                headers: &[(ID_HEADER, Some(id.to_string().as_bytes()))],
            });
        }
        builder.build()
    }

    /// Returns the id of a record whose value is not a tombstone.
    pub fn id_in(value: &[u8]) -> Option<RecordId> {
        let digits = value.split(|byte| *byte == b' ').next()?;
        std::str::from_utf8(digits).ok()?.parse().ok()
    }

    pub fn transaction_of(&self, record: &Record) -> Transaction {
        (record.transaction).map_or(Transaction::Committed, |it| self.transactions[it])
    }
}

impl World {
    /// Returns the names of the applications' topics on a cluster.
    pub fn topic_names(&self, site: Site) -> Vec<String> {
        let topics = self.sims[site].metadata.topics();
        let names = topics.map(|it| it.name.to_string());
        names.filter(|it| !it.starts_with('_')).collect()
    }

    /// Adds new topics to the ledger, and notes promotions.
    pub fn on_metadata(&mut self, site: Site) {
        for name in self.topic_names(site) {
            let id = self.topic(site, &name).expect("it is listed").id;
            let (state, now) = (self.state(site, &name), self.now());
            let topics = &mut self.ledger.topics;
            let is_new = site == OLD && topics.iter().all(|it| it.id != id);
            if is_new && state == Some(MirrorState::Mirroring) {
                // `restart` has deleted the copy during a failback. The next has the same records.
                self.ledger.named(&name).id = id;
            } else if is_new {
                topics.push(Topic {
                    name: name.clone(),
                    id,
                    ..Topic::default()
                });
            }
            let Some((topic, state)) = self.ledger.current(&name).zip(state) else {
                continue;
            };
            let is_forced = site == NEW && self.ledger.forced.is_some();
            let topic = &mut self.ledger.topics[topic];
            let before = topic.states[site];
            if before.is_some_and(|it| it.0 == state) {
                continue;
            }
            topic.states[site] = Some((state, now));
            if let Some((before, since)) = before.filter(|_| state == MirrorState::None) {
                // The state was set within the step before it was seen.
                let seen = [now, since][usize::from(before == MirrorState::ReadOnly)];
                let cutoff = Ticks(seen.0 - STEP.0);
                topic.complete_before[site] = (!is_forced).then_some(cutoff);
            }
            self.event("topic state", format_args!("{name} on {site}: {state:?}"));
        }
    }
}
