//! The entries of the quorum that are in memory, and the record of them in the journal.
//!
//! A record, little-endian: format u8 (1), kind u8 (0: goes on, 1: begins anew), term, vote and
//! commit u64; one that begins anew then has the index and the term before its first entry, and who
//! votes; then entries. An entry takes the place of all from its index on.

use std::cell::Cell;

use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use super::bytes::{In, Out};
use super::codec::{read_entries, write_entries};
use super::{Change, Voters};
use crate::base::NodeId;

const FORMAT: u8 = 1;
const GOES_ON: u8 = 0;
const BEGINS: u8 = 1;

/// What the records of a quorum say to a node that takes no part in it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// The last entry.
    pub last: u64,
    /// Those that have a vote, and those that are to get one.
    pub nodes: Vec<NodeId>,
}

impl Standing {
    /// None: the records do not fit together.
    pub fn of(records: &[&[u8]]) -> Option<Self> {
        let mut kept = Kept::default();
        for record in records {
            kept.follow(record)?;
        }
        let last = kept.last();
        kept.settle_voters(last);
        let nodes = [kept.voters.voters, kept.voters.learners].concat();
        Some(Self { last, nodes })
    }
}

/// Splits a record into several that have the same effect, with about `bytes_max` of entries each.
/// A follower that catches up may get more entries in one step than a journal entry can hold.
///
/// # Panics
/// The record is not one of this module's.
pub fn split_record(record: Vec<u8>, bytes_max: usize) -> Vec<Vec<u8>> {
    if record.len() <= bytes_max {
        return vec![record];
    }
    let (mut kept, mut rest) = (Kept::default(), In(&record));
    kept.follow_head(&mut rest).expect("a step has made it");
    let mut head = record[..record.len() - rest.0.len()].to_vec();
    let mut entries = &read_entries(&mut rest).expect("a step has made it")[..];
    let mut parts = Vec::new();
    while parts.is_empty() || !entries.is_empty() {
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += entry.data.len();
            bytes <= bytes_max || bytes == entry.data.len()
        };
        let part;
        (part, entries) = entries.split_at(entries.iter().take_while(fits).count());
        let mut out = Out(std::mem::replace(&mut head, kept.record_head(GOES_ON).0));
        write_entries(part, &mut out);
        parts.push(out.0);
    }
    parts
}

/// What the consensus core reads.
#[derive(Default)]
pub struct Kept {
    pub hard: HardState,
    /// Who votes, as of the last entry that was applied.
    pub voters: Voters,
    /// Index and term of the entry before the first.
    pub before: (u64, u64),
    pub entries: Vec<Entry>,
    /// A follower needs more than these entries.
    pub is_snapshot_wanted: Cell<bool>,
    /// What such a follower gets, once the caller has made it.
    pub snapshot: Option<Snapshot>,
}

impl Kept {
    pub fn last(&self) -> u64 {
        self.before.0 + self.entries.len() as u64
    }

    /// The entries behind `after`, up to `last`.
    pub fn between(&self, after: u64, last: u64) -> Vec<Entry> {
        let place = |index: u64| index.saturating_sub(self.before.0) as usize;
        let entries = self.entries.get(place(after)..place(last));
        entries.unwrap_or_default().to_vec()
    }

    /// Takes entries over; the first follows one that is here, or replaces it.
    pub fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else {
            return;
        };
        let kept = first.index.saturating_sub(self.before.0 + 1);
        self.entries.truncate(kept as usize);
        self.entries.extend_from_slice(entries);
    }

    /// Begins behind an entry that a snapshot covers.
    pub fn begin(&mut self, before: (u64, u64), voters: Voters) {
        self.entries.clear();
        self.before = before;
        self.voters = voters;
    }

    /// Forgets entries up to this one, if it is here.
    pub fn forget(&mut self, up_to: u64) {
        let gone = up_to.saturating_sub(self.before.0) as usize;
        if let Some(last) = gone.checked_sub(1).and_then(|last| self.entries.get(last)) {
            self.before = (last.index, last.term);
            self.entries.drain(..gone);
        }
    }

    /// The record of one step: what was added, and the vote.
    pub fn step_record(&self, entries: &[Entry]) -> Vec<u8> {
        let mut out = self.record_head(GOES_ON);
        write_entries(entries, &mut out);
        out.0
    }

    /// The record from which a start can begin, given that everything up to `applied` is kept
    /// elsewhere.
    pub fn whole_record(&self, applied: u64, voters: &Voters) -> Vec<u8> {
        let from = applied.saturating_sub(self.before.0) as usize;
        let from = from.min(self.entries.len());
        let last = from.checked_sub(1).map(|last| &self.entries[last]);
        let (index, term) = last.map_or(self.before, |last| (last.index, last.term));
        let mut out = self.record_head(BEGINS);
        out.u64(index);
        out.u64(term);
        voters.write(&mut out);
        write_entries(&self.entries[from..], &mut out);
        out.0
    }

    fn record_head(&self, kind: u8) -> Out {
        let mut out = Out::default();
        out.u8(FORMAT);
        out.u8(kind);
        out.u64(self.hard.term);
        out.u64(self.hard.vote);
        out.u64(self.hard.commit);
        out
    }

    /// Follows a record, at a start. None: malformed, or it does not follow what came before.
    pub fn follow(&mut self, record: &[u8]) -> Option<()> {
        let mut record = In(record);
        self.follow_head(&mut record)?;
        let entries = read_entries(&mut record)?;
        let follows = entries
            .first()
            .is_none_or(|first| (self.before.0 + 1..=self.last() + 1).contains(&first.index));
        let is_whole = entries
            .windows(2)
            .all(|pair| pair[0].index + 1 == pair[1].index);
        record.end()?;
        (follows && is_whole).then(|| self.append(&entries))
    }

    /// Reads a record up to its entries.
    fn follow_head(&mut self, record: &mut In<'_>) -> Option<()> {
        let (format, kind) = (record.u8()?, record.u8()?);
        if format != FORMAT || kind > BEGINS {
            return None;
        }
        self.hard.term = record.u64()?;
        self.hard.vote = record.u64()?;
        self.hard.commit = record.u64()?;
        if kind == BEGINS {
            let before = (record.u64()?, record.u64()?);
            self.begin(before, Voters::read(record)?);
        }
        Some(())
    }

    /// Who votes once everything up to `applied` is, given that `voters` is as of `before`.
    pub fn settle_voters(&mut self, applied: u64) {
        let applied = self.entries.iter().filter(|entry| entry.index <= applied);
        for change in applied.filter_map(Change::of) {
            self.voters.apply(change);
        }
    }
}

impl Storage for Kept {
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
        let place = |index: u64| (index - self.before.0 - 1) as usize;
        let found = self.entries.get(place(low)..place(high));
        let mut found = found.ok_or(StorageError::Unavailable)?.to_vec();
        raft::util::limit_size(&mut found, max_size.into());
        Ok(found)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.before.0 {
            return Ok(self.before.1);
        }
        let place = index.checked_sub(self.before.0 + 1);
        let place = place.ok_or(raft::Error::Store(StorageError::Compacted))?;
        let entry = self.entries.get(place as usize);
        Ok(entry.ok_or(StorageError::Unavailable)?.term)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.before.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    /// The caller makes it, as it has the metadata: until then the follower waits.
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
        let numbers = |nodes: &[NodeId]| nodes.iter().copied().map(super::number).collect();
        let before = self.joining.map_or(&[][..], |_| &self.voters);
        ConfState {
            voters: self.all().map(super::number).collect(),
            learners: numbers(&self.learners),
            voters_outgoing: numbers(before),
            ..ConfState::default()
        }
    }

    /// Not while two are joining: only entries tell of that.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_a_record_restore_what_the_whole_does() {
        let entry = |index: u64| Entry {
            index,
            term: 3,
            data: vec![7; 40 * index as usize].into(),
            ..Entry::default()
        };
        let mut kept = Kept::default();
        kept.begin((1, 2), Voters::default());
        kept.append(&(2..9).map(entry).collect::<Vec<_>>());
        (kept.hard.term, kept.hard.commit) = (3, 6);

        let parts = split_record(kept.whole_record(1, &kept.voters), 250);

        let mut restored = Kept::default();
        assert!(parts.iter().all(|part| restored.follow(part).is_some()));
        assert_eq!(parts.len(), 6);
        assert_eq!((restored.before, restored.hard), (kept.before, kept.hard));
        assert_eq!(restored.entries, kept.entries);
    }
}
