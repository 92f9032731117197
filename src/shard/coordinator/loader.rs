//! Loads the internal topic partitions that this shard coordinates, one slice per turn. Meanwhile
//! the coordinator responds with COORDINATOR_LOAD_IN_PROGRESS.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use crate::message::{FetchedPart, Results};
use crate::partitions::ReplicaManager;
use crate::timers::{Timer, Token, TokenOwner};
use crate::turn::Turn;
use thalweg_base::limits::{BATCH_BYTES_MAX, GROUP_LOAD_BYTES};
use thalweg_base::{IdMap, Span};
use thalweg_cluster::{PartitionLocation, Topic};
use thalweg_journal::{JournalError, StreamId};
use thalweg_log::{LogError, Offset};
use thalweg_wire::batch::{BatchHeader, Marker, records};

/// The delay before a failed read is retried.
const LOAD_RETRY: Span = Span::seconds(1);
/// The delay before checking again whether the high watermark has reached the log end.
const COMMIT_WAIT: Span = Span::millis(10);

/// The delay before retrying a partition that is waiting for repair.
const REPAIR_WAIT: Span = Span::millis(10);

/// The partitions of one internal topic that are coordinated here.
#[derive(Debug)]
pub struct Loader {
    topic: &'static str,
    /// The timer that triggers the next read.
    timer: Timer,
    token_owner: TokenOwner,
    pub streams: BTreeMap<u32, StreamId>,
    /// The partitions in which loading has skipped damaged records.
    pub damaged: BTreeSet<u32>,
    /// The end offset of each partition when its loading finished.
    ends: BTreeMap<u32, Offset>,
    /// Partitions that are not loaded yet.
    loading: VecDeque<u32>,
    /// The next offset to read for each partition that has started loading.
    positions: BTreeMap<u32, Offset>,
    /// The in-flight reads and their partitions.
    reads: IdMap<Token, u32>,
}

/// The partitions whose leadership this shard gained and lost.
#[derive(Debug, Default)]
pub struct LeadershipChanges {
    pub gained: Vec<u32>,
    pub lost: Vec<u32>,
}

/// A range of batches read from a partition.
pub struct Slice {
    pub partition: u32,
    from: Offset,
    part: FetchedPart,
}

/// A coordinator record or a transaction marker read from the log.
pub enum LogEntry {
    Record {
        /// The producer id, if the record is transactional.
        transaction: Option<i64>,
        key: Bytes,
        value: Option<Bytes>,
    },
    Marker(Marker),
}

/// A log entry that this version cannot decode. Loading skips it with a warning.
pub struct Undecodable;

impl Loader {
    pub fn new(topic: &'static str, timer: Timer, token_owner: TokenOwner) -> Self {
        Self {
            topic,
            timer,
            token_owner,
            streams: BTreeMap::new(),
            damaged: BTreeSet::new(),
            ends: BTreeMap::new(),
            loading: VecDeque::new(),
            positions: BTreeMap::new(),
            reads: IdMap::default(),
        }
    }

    /// Starts loading this shard's partitions from index `first` on. Returns the newly opened ones.
    pub fn open(&mut self, topic: &Topic, first: u32, turn: &mut Turn) -> Vec<u32> {
        let local = turn.shard_id;
        let here = |location: &PartitionLocation| location.shard == local;
        let mut opened = Vec::new();
        for location in topic.partitions_from(first).filter(here) {
            let previous = self.streams.insert(location.partition, location.stream);
            if previous.is_none() {
                self.loading.push_back(location.partition);
                opened.push(location.partition);
            }
        }
        turn.timers.set(turn.now.ticks, self.timer);
        opened
    }

    /// Starts loading the partitions that this node now leads, and drops those it no longer leads.
    pub fn follow_leaders(
        &mut self,
        topic: &Topic,
        is_led: impl Fn(PartitionLocation) -> bool,
        turn: &mut Turn,
    ) -> LeadershipChanges {
        let local = turn.shard_id;
        let mut moved = LeadershipChanges::default();
        for location in topic.partitions() {
            let partition = location.partition;
            // A replica that has left this node is no longer listed with its former shard.
            match (
                location.shard == local && is_led(location),
                self.streams.contains_key(&partition),
            ) {
                (true, false) => {
                    self.streams.insert(partition, location.stream);
                    self.loading.push_back(partition);
                    moved.gained.push(partition);
                }
                (false, true) => {
                    self.streams.remove(&partition);
                    self.ends.remove(&partition);
                    self.positions.remove(&partition);
                    self.loading.retain(|other| *other != partition);
                    // Discard the in-flight reads of this partition.
                    self.reads.retain(|_, other| *other != partition);
                    moved.lost.push(partition);
                }
                (true, true) | (false, false) => continue,
            }
            turn.timers.set(turn.now.ticks, self.timer);
        }
        moved
    }

    /// Reads the next slice of the first loading partition. Returns the partitions that finished.
    pub fn load(&mut self, replicas: &ReplicaManager, turn: &mut Turn) -> Vec<u32> {
        let mut loaded = Vec::new();
        // Only one read is in flight at a time.
        while self.reads.is_empty()
            && let Some(partition) = self.loading.front().copied()
        {
            let stream = self.streams.get(&partition).copied();
            let facts = |stream| replicas.partitions.facts(&replicas.journal, stream);
            let Some((stream, facts)) = stream.and_then(|it| Some((it, facts(it)?))) else {
                self.loading.pop_front();
                continue;
            };
            if replicas.partitions.is_incomplete(stream) {
                self.loading.rotate_left(1);
                turn.timers.set(turn.now.ticks + REPAIR_WAIT, self.timer);
                break;
            }
            let from = *self.positions.entry(partition).or_insert(facts.log_start);
            if from < facts.high_watermark {
                let token = turn.next_token(self.token_owner);
                self.reads.insert(token, partition);
                turn.read_log(token, stream, from, GROUP_LOAD_BYTES);
            } else if facts.high_watermark < facts.end {
                // A previous leader may have acknowledged the tail. Wait for the high watermark.
                self.loading.rotate_left(1);
                turn.timers.set(turn.now.ticks + COMMIT_WAIT, self.timer);
                break;
            } else {
                self.loading.pop_front();
                self.positions.remove(&partition);
                self.ends.insert(partition, from);
                loaded.push(partition);
            }
        }
        loaded
    }

    /// Returns the partition of `stream` if `record` was appended after loading finished. Earlier
    /// records are delivered in order by `replay`.
    pub fn appended_since(&self, stream: StreamId, record: Offset) -> Option<u32> {
        let mut all = self.streams.iter();
        let (partition, _) = all.find(|(_, local)| **local == stream)?;
        let end = self.ends.get(partition)?;
        (record >= *end).then_some(*partition)
    }

    /// Handles a read result and schedules the next read. Returns the slice on success.
    pub fn on_slice_read(
        &mut self,
        token: Token,
        parts: Results<FetchedPart>,
        turn: &mut Turn,
    ) -> Option<Slice> {
        let partition = self.reads.remove(&token)?;
        let topic = self.topic;
        let from = self.positions.get(&partition).copied().unwrap_or_default();
        let (mut wait, mut slice) = (Span(0), None);
        let next = match parts.into_iter().next() {
            Some((_, Ok(part))) => {
                let last = part.batches.last();
                let end = last.map_or(from, |last| Offset::from(last.head.end()));
                slice = Some(Slice {
                    partition,
                    from,
                    part,
                });
                // Always advance, so that an empty slice is not read forever.
                if end > from { end } else { from.plus(1) }
            }
            Some((_, Err(LogError::OffsetOutOfRange { start, .. }))) if start > from => start,
            // The next record is corrupt, and another replica may have it. Skipping it would roll
            // back committed offsets. Load the other partitions in the meantime.
            Some((_, Err(LogError::NotLeader))) => {
                self.loading.retain(|other| *other != partition);
                self.loading.push_back(partition);
                wait = REPAIR_WAIT;
                from
            }
            // No replica has the record; the ones after it are still loaded.
            Some((_, Err(LogError::Journal(error @ JournalError::Checksum { .. })))) => {
                thalweg_base::error!(
                    ?error,
                    partition,
                    "skipped a damaged record of {topic}: committed offsets, members of a group or \
                     transactions may be missing; check groups with `thalweg group`"
                );
                self.skip_damage(partition, from.plus(1))
            }
            Some((_, Err(LogError::Journal(error @ JournalError::Lost { end, .. })))) => {
                thalweg_base::error!(?error, partition, "{topic} may have lost records");
                self.skip_damage(partition, end.into())
            }
            Some((_, Err(error))) => {
                thalweg_base::error!(
                    ?error,
                    partition,
                    "cannot read {topic}; what it holds is unavailable until a retry succeeds"
                );
                wait = LOAD_RETRY;
                from
            }
            None => from,
        };
        self.positions.insert(partition, next);
        turn.timers.set(turn.now.ticks + wait, self.timer);
        slice
    }

    /// Marks the partition as damaged, and returns `end`, at which its loading continues.
    fn skip_damage(&mut self, partition: u32, end: Offset) -> Offset {
        self.damaged.insert(partition);
        end
    }

    /// Passes each entry of a slice to `apply`.
    pub fn replay(
        &self,
        slice: &Slice,
        mut apply: impl FnMut(LogEntry) -> Result<(), Undecodable>,
    ) {
        let mut unread = 0_u32;
        for batch in &slice.part.batches {
            let header = BatchHeader::parse(&batch.payload).ok();
            if header.is_some_and(|header| header.is_control()) {
                let marker = Marker::read(&batch.payload).map(LogEntry::Marker);
                unread += u32::from(marker.is_none_or(|marker| apply(marker).is_err()));
                continue;
            }
            let header = header.filter(|header| header.is_transactional());
            let transaction = header.map(|header| header.producer_id);
            let Ok(walk) = records(&batch.payload, BATCH_BYTES_MAX.as_usize()) else {
                unread += 1;
                continue;
            };
            for record in walk {
                let Ok(record) = record else {
                    unread += 1;
                    break;
                };
                if record.offset < slice.from.0 {
                    continue;
                }
                let entry = LogEntry::Record {
                    transaction,
                    key: record.key.unwrap_or_default(),
                    value: record.value,
                };
                unread += u32::from(apply(entry).is_err());
            }
        }
        if unread > 0 {
            thalweg_base::warn!(
                partition = slice.partition,
                unread,
                "skipped records of {} that this version cannot decode",
                self.topic
            );
        }
    }
}
