//! The in-memory Raft log, and its records in the journal.
//!
//! A record is little-endian: format u8 (1), kind u8 (0: append, 1: checkpoint), then term, vote
//! and commit as u64. A checkpoint continues with the index and term before its first entry, and
//! the voters. The entries come last. An entry overwrites the log from its index on.

use std::cell::Cell;

use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use super::bytes::{In, Out};
use super::codec::{read_entries, write_entries};
use super::{Change, Voters};
use thalweg_base::NodeId;

const FORMAT: u8 = 1;
const APPEND: u8 = 0;
const CHECKPOINT: u8 = 1;

/// A summary of a stored Raft log, for a node that does not run Raft.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftLogSummary {
    /// The index of the last entry.
    pub last: u64,
    /// All voters and learners.
    pub nodes: Vec<NodeId>,
}

impl RaftLogSummary {
    /// Summarizes the stored records. Returns `None` if they are inconsistent.
    pub fn of(records: &[&[u8]]) -> Option<Self> {
        let mut storage = RaftStorage::default();
        for record in records {
            storage.replay(record)?;
        }
        let last = storage.last();
        storage.replay_voters(last);
        let nodes = [storage.voters.voters, storage.voters.learners].concat();
        Some(Self { last, nodes })
    }
}

/// The in-memory `Storage` that the `raft` crate reads.
#[derive(Default)]
pub struct RaftStorage {
    pub hard: HardState,
    /// The voters and learners as of the last applied entry.
    pub voters: Voters,
    /// Index and term of the entry before the first.
    pub before: (u64, u64),
    pub entries: Vec<Entry>,
    /// Whether a follower needs entries that are no longer in memory.
    pub is_snapshot_wanted: Cell<bool>,
    /// The snapshot for lagging followers, once the caller has provided it.
    pub snapshot: Option<Snapshot>,
}

impl RaftStorage {
    pub fn last(&self) -> u64 {
        self.before.0 + self.entries.len() as u64
    }

    /// Returns the entries from `after + 1` through `last`.
    pub fn between(&self, after: u64, last: u64) -> Vec<Entry> {
        let position = |index: u64| index.saturating_sub(self.before.0) as usize;
        let entries = self.entries.get(position(after)..position(last));
        entries.unwrap_or_default().to_vec()
    }

    /// Appends entries, truncating the log at the index of the first.
    pub fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else {
            return;
        };
        let retained = first.index.saturating_sub(self.before.0 + 1);
        self.entries.truncate(retained as usize);
        self.entries.extend_from_slice(entries);
    }

    /// Clears the log, which then starts after a snapshot's last index and term.
    pub fn reset(&mut self, index: u64, term: u64, voters: Voters) {
        self.entries.clear();
        self.before = (index, term);
        self.voters = voters;
    }

    /// Discards the entries through `up_to`, if that entry is in memory.
    pub fn compact(&mut self, up_to: u64) {
        let gone = up_to.saturating_sub(self.before.0) as usize;
        if let Some(last) = gone.checked_sub(1).and_then(|last| self.entries.get(last)) {
            self.before = (last.index, last.term);
            self.entries.drain(..gone);
        }
    }

    /// Encodes the record of one Raft step: the hard state and the new entries.
    pub fn step_record(&self, entries: &[Entry]) -> Vec<u8> {
        let mut out = self.record_header(APPEND);
        write_entries(entries, &mut out);
        out.0
    }

    /// Encodes a record that replaces all earlier ones, provided that the metadata log is durable
    /// up to `applied`.
    pub fn checkpoint_record(&self, applied: u64, voters: &Voters) -> Vec<u8> {
        let from = applied.saturating_sub(self.before.0) as usize;
        let from = from.min(self.entries.len());
        let last = from.checked_sub(1).map(|last| &self.entries[last]);
        let (index, term) = last.map_or(self.before, |last| (last.index, last.term));
        let mut out = self.record_header(CHECKPOINT);
        out.u64(index);
        out.u64(term);
        voters.write(&mut out);
        write_entries(&self.entries[from..], &mut out);
        out.0
    }

    fn record_header(&self, kind: u8) -> Out {
        let mut out = Out::default();
        out.u8(FORMAT);
        out.u8(kind);
        out.u64(self.hard.term);
        out.u64(self.hard.vote);
        out.u64(self.hard.commit);
        out
    }

    /// Replays a record at startup. Returns `None` if it is malformed or does not continue the log.
    pub fn replay(&mut self, record: &[u8]) -> Option<()> {
        let mut record = In(record);
        let (format, kind) = (record.u8()?, record.u8()?);
        if format != FORMAT || kind > CHECKPOINT {
            return None;
        }
        self.hard.term = record.u64()?;
        self.hard.vote = record.u64()?;
        self.hard.commit = record.u64()?;
        if kind == CHECKPOINT {
            let (index, term) = (record.u64()?, record.u64()?);
            self.reset(index, term, Voters::read(&mut record)?);
        }
        let entries = read_entries(&mut record)?;
        let follows = entries
            .first()
            .is_none_or(|first| (self.before.0 + 1..=self.last() + 1).contains(&first.index));
        let is_contiguous = entries
            .windows(2)
            .all(|pair| pair[0].index + 1 == pair[1].index);
        record.end()?;
        (follows && is_contiguous).then(|| self.append(&entries))
    }

    /// Applies the voter changes up to `applied`. `voters` must be the state as of `before`.
    pub fn replay_voters(&mut self, applied: u64) {
        let applied = self.entries.iter().filter(|entry| entry.index <= applied);
        for change in applied.filter_map(Change::of) {
            self.voters.apply(change);
        }
    }
}

impl Storage for RaftStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard.clone(), self.voters.state()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.before.0 {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        let position = |index: u64| (index - self.before.0 - 1) as usize;
        let found = self.entries.get(position(low)..position(high));
        let mut found = found.ok_or(StorageError::Unavailable)?.to_vec();
        raft::util::limit_size(&mut found, max_size.into());
        Ok(found)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.before.0 {
            return Ok(self.before.1);
        }
        let position = index.checked_sub(self.before.0 + 1);
        let position = position.ok_or(raft::Error::Store(StorageError::Compacted))?;
        let entry = self.entries.get(position as usize);
        Ok(entry.ok_or(StorageError::Unavailable)?.term)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.before.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    /// Returns the cached snapshot, or requests one from the owner of the metadata. Raft retries
    /// later.
    fn snapshot(&self, request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        let fits = |snapshot: &&Snapshot| {
            let index = snapshot.get_metadata().index;
            index >= request_index && index >= self.before.0
        };
        if let Some(snapshot) = self.snapshot.as_ref().filter(fits) {
            return Ok(snapshot.clone());
        }
        self.is_snapshot_wanted.set(true);
        Err(raft::Error::Store(
            StorageError::SnapshotTemporarilyUnavailable,
        ))
    }
}

impl Voters {
    pub fn of(state: &ConfState) -> Self {
        Self {
            voters: state.voters.iter().copied().map(super::node).collect(),
            learners: state.learners.iter().copied().map(super::node).collect(),
            joining: None,
        }
    }

    pub fn state(&self) -> ConfState {
        let numbers = |nodes: &[NodeId]| nodes.iter().copied().map(super::raft_id).collect();
        let before = self.joining.map_or(&[][..], |_| &self.voters);
        ConfState {
            voters: self.all().map(super::raft_id).collect(),
            learners: numbers(&self.learners),
            voters_outgoing: numbers(before),
            ..ConfState::default()
        }
    }

    /// Encodes the voters and learners. The format cannot represent joint consensus.
    pub fn write(&self, out: &mut Out) {
        debug_assert!(self.joining.is_none(), "{self:?}");
        for nodes in [&self.voters, &self.learners] {
            out.u16(nodes.len() as u16);
            nodes.iter().for_each(|node| out.u16(node.0));
        }
    }

    pub fn read(bytes: &mut In<'_>) -> Option<Self> {
        let mut nodes = || {
            let count = bytes.u16()?;
            let nodes = (0..count).map(|_| bytes.u16().map(NodeId));
            nodes.collect::<Option<_>>()
        };
        Some(Self {
            voters: nodes()?,
            learners: nodes()?,
            joining: None,
        })
    }
}
