//! A model of what was staged in each write group, and thus of the states that recovery may
//! produce.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use thalweg_base::crc::crc32c;
use thalweg_base::random::Random;
use thalweg_journal::{EntryHead, Index, Snapshots, StreamId, Term};

/// An entry and its write group. Group 0 means that it was durable before this incarnation.
#[derive(Clone, Debug)]
pub struct Staged {
    pub head: EntryHead,
    pub group: u64,
}

/// A truncation, with the write group that records it and the entries it removed.
#[derive(Clone, Debug)]
pub struct Truncation {
    pub group: u64,
    end: i64,
    removed: Vec<Staged>,
}

#[derive(Clone, Debug, Default)]
pub struct Stream {
    /// The write group of the stream's first entry. Not valid while `is_new` is set.
    pub created_in: u64,
    pub is_new: bool,
    /// The current entries. Those truncated in this incarnation are in `truncations`.
    pub entries: Vec<Staged>,
    pub truncations: Vec<Truncation>,
    /// The history of the start index since creation, as ascending (write group, first index)
    /// pairs.
    pub trims: Vec<(u64, i64)>,
    pub dropped: Option<u64>,
    pub term: i32,
}

impl Stream {
    pub fn end(&self) -> i64 {
        self.entries.last().map_or(0, |last| last.head.end().0)
    }

    pub fn first(&self) -> i64 {
        self.trims.last().map_or(0, |(_, first)| *first)
    }

    /// Removes the entries from position `number` on.
    pub fn truncate(&mut self, number: usize, group: u64) {
        let removed = self.entries.split_off(number);
        let end = self.end();
        self.truncations.push(Truncation {
            group,
            end,
            removed,
        });
    }

    /// Returns whether a later write group has an entry at the truncation point. Recovery can then
    /// infer the truncation without its row.
    pub fn implies(&self, cut: &Truncation) -> bool {
        let mut entries = self.entries.iter();
        entries.any(|entry| entry.group > cut.group && entry.head.first.0 == cut.end)
    }

    /// Returns the stream's entries as of write group `last`.
    fn entries_at(&self, last: u64) -> Vec<Staged> {
        let mut entries = self.entries.clone();
        for cut in self
            .truncations
            .iter()
            .rev()
            .take_while(|cut| cut.group > last)
        {
            entries.retain(|entry| entry.head.end().0 <= cut.end);
            entries.extend(cut.removed.iter().cloned());
        }
        entries.retain(|entry| entry.group <= last);
        entries
    }

    /// Returns whether `seen` matches the stream's state as of write group `last`.
    fn explains(&self, last: u64, seen: &Option<RecoveredStream>) -> bool {
        let is_there = self.created_in <= last && self.dropped.is_none_or(|dropped| dropped > last);
        let Some(seen) = seen.as_ref().filter(|_| is_there) else {
            return is_there == seen.is_some();
        };
        let mut trims = self.trims.iter().filter(|(group, _)| *group <= last);
        let first = trims.next_back().map_or(0, |(_, first)| *first);
        let entries = self.entries_at(last);
        let end = entries.last().map_or(0, |entry| entry.head.end().0);
        let newest = entries.last().map(|entry| entry.head);
        let is_newest = first == end || newest == seen.newest;
        (Index(first), Index(end)) == (seen.first, seen.end) && is_newest
    }

    /// Returns a checksum over the headers of all entries below `end`.
    pub fn checksum(&self, end: i64) -> u32 {
        let below = self
            .entries
            .iter()
            .take_while(|entry| entry.head.end().0 <= end);
        let words: Vec<u8> = below.flat_map(|entry| entry.head.note).collect();
        crc32c(&words)
    }
}

/// A stream's state after recovery.
#[derive(Clone, Debug)]
pub struct RecoveredStream {
    pub first: Index,
    pub end: Index,
    /// The last retained entry. Distinguishes entries that ended at the same index before and after
    /// a truncation.
    pub newest: Option<EntryHead>,
}

#[derive(Clone, Debug, Default)]
pub struct Model {
    pub streams: BTreeMap<StreamId, Stream>,
    /// The last stream id assigned. Ids are never reused, even across incarnations.
    pub last_stream: u64,
}

impl Model {
    /// Returns the first write group in `groups` whose state matches the recovered streams.
    pub fn last_group(
        &self,
        mut groups: RangeInclusive<u64>,
        seen: &BTreeMap<StreamId, Option<RecoveredStream>>,
    ) -> Option<u64> {
        groups.find(|last| {
            let mut streams = self.streams.iter();
            streams.all(|(id, stream)| stream.explains(*last, &seen[id]))
        })
    }

    /// Returns the newest write group with a truncation that later entries imply.
    pub fn last_implied_truncation(&self) -> Option<u64> {
        let streams = self.streams.values();
        let truncations = streams.flat_map(|stream| {
            let truncations = stream.truncations.iter();
            truncations.filter(|cut| stream.implies(cut))
        });
        truncations.map(|cut| cut.group).max()
    }

    /// Discards everything after write group `last`, and marks the rest as durable.
    pub fn keep(&mut self, last: u64) {
        self.streams.retain(|_, stream| {
            let dropped = stream.dropped.is_some_and(|group| group <= last);
            stream.created_in <= last && !dropped
        });
        for stream in self.streams.values_mut() {
            stream.dropped = None;
            stream.created_in = 0;
            stream.entries = stream.entries_at(last);
            stream.truncations.clear();
            stream.trims.retain(|(group, _)| *group <= last);
            stream.entries.iter_mut().for_each(|entry| entry.group = 0);
            stream.trims.iter_mut().for_each(|(group, _)| *group = 0);
            stream.term = stream.entries.last().map_or(0, |entry| entry.head.term.0);
        }
    }
}

impl Snapshots for Model {
    fn snapshot(&self, stream: StreamId, out: &mut Vec<u8>) {
        let Some(stream) = self.streams.get(&stream) else {
            return;
        };
        out.extend_from_slice(&stream.end().to_le_bytes());
        out.extend_from_slice(&stream.checksum(stream.end()).to_le_bytes());
    }
}

/// Derives an entry's payload from its header, so that the model need not store it.
pub fn payload_of(head: &EntryHead) -> Vec<u8> {
    let seed = u64::from_le_bytes(head.note[..8].try_into().expect("eight bytes"));
    let mut payload = vec![0; head.length as usize];
    Random::with_seed(seed).fill(&mut payload);
    payload
}

pub fn head_of(
    stream: StreamId,
    first: i64,
    term: i32,
    length: u32,
    random: &mut Random,
) -> EntryHead {
    let mut note = [0; 16];
    random.fill(&mut note);
    EntryHead {
        stream,
        first: Index(first),
        term: Term(term),
        count: 1 + random.below(50) as u32,
        time_max: random.below(1_000_000) as i64,
        note,
        length,
    }
}
