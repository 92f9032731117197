//! The partitions of an internal topic that are coordinated here. They are read when this shard
//! gets them: one slice per turn, while their coordinator answers COORDINATOR_LOAD_IN_PROGRESS.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::base::limits::{BATCH_BYTES_MAX, GROUP_LOAD_BYTES};
use crate::base::{IdMap, Span};
use crate::cluster::{PartitionPlace, Topic};
use crate::journal::{JournalError, StreamId};
use crate::log::{Isolation, LogError, Offset, ReadAsk};
use crate::shard::message::{FetchAsk, FetchPart, FetchedPart, Message, Place};
use crate::shard::partitions::Owner;
use crate::shard::timers::{Timer, Token};
use crate::shard::turn::Turn;
use crate::wire::batch::{BatchHeader, Marker, records};

/// The delay before a failed read is retried.
const LOAD_RETRY: Span = Span::seconds(1);
/// Before it is looked again whether the last records are committed.
const COMMIT_WAIT: Span = Span::millis(10);

/// The delay before a partition is tried again that waits for a repair.
const REPAIR_WAIT: Span = Span::millis(10);

/// The partitions of one internal topic that are coordinated here.
#[derive(Debug)]
pub struct Loader {
    topic: &'static str,
    /// It fires when the next slice is to be read.
    timer: Timer,
    pub streams: BTreeMap<u32, StreamId>,
    /// Where each partition ended when it had been loaded.
    ends: BTreeMap<u32, Offset>,
    /// Partitions that are not loaded yet.
    loading: VecDeque<u32>,
    /// The next offset to read, of those of them that were begun.
    positions: BTreeMap<u32, Offset>,
    /// Slices that are being read, and of which partition.
    reads: IdMap<Token, u32>,
}

/// Partitions that are coordinated here from now on, and no longer.
#[derive(Debug, Default)]
pub struct Moved {
    pub begun: Vec<u32>,
    pub ended: Vec<u32>,
}

/// What was read of a partition.
pub struct Slice {
    pub partition: u32,
    from: Offset,
    part: FetchedPart,
}

/// A record of a coordinator, or a marker among them.
pub enum Found {
    Record {
        /// The producer in whose transaction it was written.
        transaction: Option<i64>,
        key: Bytes,
        value: Option<Bytes>,
    },
    End(Marker),
}

impl Loader {
    pub fn new(topic: &'static str, timer: Timer) -> Self {
        Self {
            topic,
            timer,
            streams: BTreeMap::new(),
            ends: BTreeMap::new(),
            loading: VecDeque::new(),
            positions: BTreeMap::new(),
            reads: IdMap::default(),
        }
    }

    /// This shard has got partitions of the topic, from `first` on. Those that are new.
    pub fn open(&mut self, topic: &Topic, first: u32, turn: &mut Turn) -> Vec<u32> {
        let own = turn.own;
        let here = |place: &PartitionPlace| place.shard == own;
        let mut opened = Vec::new();
        for place in topic.partitions_from(first).filter(here) {
            let known = self.streams.insert(place.partition, place.stream);
            if known.is_none() {
                self.loading.push_back(place.partition);
                opened.push(place.partition);
            }
        }
        turn.timers.set(turn.now.ticks, self.timer);
        opened
    }

    /// Of several nodes the one that leads a partition coordinates what is in it: it loads that
    /// when it begins to lead, and forgets it when another does.
    pub fn follow_leaders(
        &mut self,
        topic: &Topic,
        is_led: impl Fn(PartitionPlace) -> bool,
        turn: &mut Turn,
    ) -> Moved {
        let own = turn.own;
        let mut moved = Moved::default();
        for place in topic.partitions().filter(|place| place.shard == own) {
            let partition = place.partition;
            match (is_led(place), self.streams.contains_key(&partition)) {
                (true, false) => {
                    self.streams.insert(partition, place.stream);
                    self.loading.push_back(partition);
                    moved.begun.push(partition);
                }
                (false, true) => {
                    self.streams.remove(&partition);
                    self.ends.remove(&partition);
                    self.positions.remove(&partition);
                    self.loading.retain(|other| *other != partition);
                    // What is being read of it is not for the next partition.
                    self.reads.retain(|_, other| *other != partition);
                    moved.ended.push(partition);
                }
                (true, true) | (false, false) => continue,
            }
            turn.timers.set(turn.now.ticks, self.timer);
        }
        moved
    }

    /// Reads the next slice of the first partition that is not loaded. Returns those that are
    /// loaded now.
    pub fn load(&mut self, owner: &Owner, turn: &mut Turn) -> Vec<u32> {
        let mut loaded = Vec::new();
        // The next slice follows when the last has come.
        while self.reads.is_empty()
            && let Some(partition) = self.loading.front().copied()
        {
            let stream = self.streams.get(&partition).copied();
            let facts = |stream| owner.partitions.facts(&owner.journal, stream);
            let Some((stream, facts)) = stream.and_then(|it| Some((it, facts(it)?))) else {
                self.loading.pop_front();
                continue;
            };
            if owner.partitions.is_incomplete(stream) {
                self.loading.rotate_left(1);
                turn.timers.set(turn.now.ticks + REPAIR_WAIT, self.timer);
                break;
            }
            let from = *self.positions.entry(partition).or_insert(facts.log_start);
            if from < facts.high_watermark {
                self.read(partition, stream, from, turn);
            } else if facts.high_watermark < facts.end {
                // A former leader may have acknowledged it. That is known soon.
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

    /// The partition with this stream, if it is loaded and this record came later. Of earlier ones
    /// `replay` tells, in their order.
    pub fn appended_since(&self, stream: StreamId, record: Offset) -> Option<u32> {
        let mut all = self.streams.iter();
        let (partition, _) = all.find(|(_, own)| **own == stream)?;
        let end = self.ends.get(partition)?;
        (record >= *end).then_some(*partition)
    }

    fn read(&mut self, partition: u32, stream: StreamId, from: Offset, turn: &mut Turn) {
        let part = FetchPart {
            place: Place(0),
            stream,
            ask: ReadAsk {
                from,
                leader_epoch: None,
                isolation: Isolation::ReadUncommitted,
                bytes_max: GROUP_LOAD_BYTES,
                first_whole: true,
            },
        };
        let ask = FetchAsk {
            parts: vec![part],
            bytes_max: GROUP_LOAD_BYTES,
            wait: None,
            watch: None,
        };
        let token = turn.next_token();
        self.reads.insert(token, partition);
        turn.tell(turn.own, Message::Fetch { token, ask });
    }

    /// True if `token` is that of a slice.
    pub fn awaits(&self, token: Token) -> bool {
        self.reads.contains_key(&token)
    }

    /// A slice has been read, or could not be.
    pub fn slice_came(
        &mut self,
        token: Token,
        parts: Vec<(Place, Result<FetchedPart, LogError>)>,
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
                // An empty slice must not be read for ever.
                if end > from { end } else { from.plus(1) }
            }
            Some((_, Err(LogError::OffsetOutOfRange { start, .. }))) if start > from => start,
            // The next record is damaged, and another replica may have it. Loading without it would
            // take committed offsets back. The other partitions are loaded meanwhile.
            Some((_, Err(LogError::NotLeader))) => {
                self.loading.retain(|other| *other != partition);
                self.loading.push_back(partition);
                wait = REPAIR_WAIT;
                from
            }
            // No replica has the record; the ones after it are still loaded.
            Some((_, Err(LogError::Journal(error @ JournalError::Checksum { .. })))) => {
                tracing::error!(
                    ?error,
                    partition,
                    "skipped a damaged record of {topic}: committed offsets, members of a group or \
                     transactions may be missing; check groups with `thalweg group`"
                );
                from.plus(1)
            }
            Some((_, Err(LogError::Journal(error @ JournalError::Lost { end, .. })))) => {
                tracing::error!(?error, partition, "{topic} may have lost records");
                end.into()
            }
            Some((_, Err(error))) => {
                tracing::error!(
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

    /// Gives the records of a slice to `take`, which says whether it knows what they mean.
    pub fn replay(&mut self, slice: &Slice, mut take: impl FnMut(Found) -> bool) {
        let mut unread = 0_u32;
        for batch in &slice.part.batches {
            let header = BatchHeader::parse(&batch.payload).ok();
            if header.is_some_and(|header| header.is_control()) {
                let marker = Marker::read(&batch.payload);
                unread += u32::from(!marker.is_some_and(|marker| take(Found::End(marker))));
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
                unread += u32::from(!take(Found::Record {
                    transaction,
                    key: record.key.unwrap_or_default(),
                    value: record.value,
                }));
            }
        }
        if unread > 0 {
            tracing::warn!(
                partition = slice.partition,
                unread,
                "skipped records of {} that this version cannot decode",
                self.topic
            );
        }
    }
}
