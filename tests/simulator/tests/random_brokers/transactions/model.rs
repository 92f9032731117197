//! A model of acknowledged transactions and offsets, against which reads are checked.

use std::collections::{BTreeMap, BTreeSet};

/// A topic index and a partition.
pub type TopicPartition = (usize, i32);

/// The state of a transaction, as known to its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TxnState {
    /// No commit was requested and no abort confirmed. Includes abandoned transactions.
    Open,
    Committing,
    Committed,
    Aborted,
}

/// An acknowledged record. Without a value it is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    pub transaction: usize,
    pub key: String,
    pub value: Option<String>,
}

/// A record returned to a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    pub offset: i64,
    pub key: String,
    pub value: Option<String>,
}

/// The possible committed offsets of one group.
#[derive(Debug, Default)]
struct Offsets {
    /// The latest offset known to be committed, or 0 if there is none.
    committed: i64,
    /// Offsets whose commit got no response.
    unknown: BTreeSet<i64>,
}

#[derive(Debug, Default)]
pub struct Model {
    /// The state of each transaction, by number.
    states: Vec<TxnState>,
    written: BTreeMap<TopicPartition, BTreeMap<i64, Written>>,
    last_offset: i64,
    offsets: BTreeMap<usize, Offsets>,
    pub violations: Vec<String>,
}

impl Model {
    pub fn violate(&mut self, what: String) {
        self.violations.push(what);
    }

    /// Registers a new transaction and returns its number.
    pub fn begin(&mut self) -> usize {
        self.states.push(TxnState::Open);
        self.states.len() - 1
    }

    pub fn set_state(&mut self, transaction: usize, state: TxnState) {
        self.states[transaction] = state;
    }

    pub fn count(&self, state: TxnState) -> usize {
        self.states.iter().filter(|it| **it == state).count()
    }

    pub fn wrote(&mut self, tp: TopicPartition, offset: i64, written: Written) {
        let before = self.written.entry(tp).or_default();
        if let Some(before) = before.insert(offset, written) {
            self.violate(format!("{tp:?} {offset} was given twice, to {before:?}"));
        }
    }

    /// Checks that a read_committed consumer got only records of committing or committed
    /// transactions.
    pub fn saw(&mut self, tp: TopicPartition, found: &[Found]) {
        for one in found {
            let written = self.written.get(&tp).and_then(|it| it.get(&one.offset));
            let state = written.map(|it| self.states[it.transaction]);
            let is_same = written.is_some_and(|it| it.key == one.key && it.value == one.value);
            if !is_same || !matches!(state, Some(TxnState::Committing | TxnState::Committed)) {
                let what = format!("{one:?} in {tp:?}, of {written:?}, {state:?}");
                self.violate(format!("aborted or uncommitted read: {what}"));
            }
        }
    }

    /// Checks the final contents: the first topic must have every committed record, and the
    /// compacted one the newest of each key.
    pub fn check(&mut self, read: &BTreeMap<TopicPartition, Vec<Found>>) {
        let mut missing = Vec::new();
        for (tp, written) in &self.written {
            let found: BTreeSet<i64> = read[tp].iter().map(|it| it.offset).collect();
            let mut newer = BTreeSet::new();
            for (offset, record) in written.iter().rev() {
                let is_committed = self.states[record.transaction] == TxnState::Committed;
                let is_newest = is_committed && newer.insert(&record.key);
                let is_due = is_committed && (tp.0 == 0 || is_newest);
                if is_due && !found.contains(offset) {
                    missing.push(match record.value {
                        Some(_) => format!("torn transaction: {tp:?} {offset} lacks {record:?}"),
                        None => format!("lost deletion: {tp:?} {offset} lacks {record:?}"),
                    });
                }
            }
        }
        self.violations.append(&mut missing);
    }

    /// Returns the next offset to commit. Offsets increase, so the newest is the largest.
    pub fn next_offset(&mut self) -> i64 {
        self.last_offset += 1;
        self.last_offset
    }

    pub fn offset_committed(&mut self, group: usize, offset: i64) {
        let offsets = self.offsets.entry(group).or_default();
        offsets.committed = offsets.committed.max(offset);
    }

    /// Records an offset commit whose outcome is unknown.
    pub fn offset_unknown(&mut self, group: usize, offset: i64) {
        self.offsets
            .entry(group)
            .or_default()
            .unknown
            .insert(offset);
    }

    /// Checks a stable offset from OffsetFetch against the recorded commits.
    pub fn offset_seen(&mut self, group: usize, offset: i64) {
        let offsets = self.offsets.entry(group).or_default();
        let is_known = match offsets.committed {
            0 => offset == -1,
            committed => offset == committed,
        };
        if offsets.unknown.contains(&offset) && offset > offsets.committed {
            offsets.committed = offset;
        } else if !is_known {
            let what = format!("group {group} is at {offset}, {offsets:?}");
            self.violate(format!("lost or moved-back commit: {what}"));
        }
    }
}
