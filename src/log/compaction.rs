//! Compaction's rules: of all records with one key the newest stays, as in Kafka.
//!
//! A round over a partition first learns the keys of what came since the last one, then makes every
//! batch anew from the partition's start. Offsets never change: what is gone leaves holes. It works
//! on bytes alone, on another thread than the one that serves clients (`compactor`).
//!
//! What stays besides the newest records:
//!
//! - Tombstones, until `delete.retention.ms` after the round that met them first, and while a
//!   replica may lack them: it would bring back what they delete. The round that removes a value
//!   never drops its tombstone.
//! - The marker of a transaction, for as long as a batch of that is left, and then as a tombstone.
//! - The last batch of each producer, for its sequence numbers, and the last of all, so that
//!   readers get to the end; without records, if it has lost them.
//! - Likewise the last five batches of an idempotent producer. It may still resend them, to a
//!   leader that has fetched the partition after compaction.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasherDefault, Hash, Hasher};

use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::admit::NOBODY;
use super::offset::Offset;
use super::replaced::Replaced;
use super::transactions::Aborted;
use crate::base::limits::{BATCH_BYTES_MAX, COMPACTION_KEYS_MIN};
use crate::base::{ByteCount, Ticks, is_planted};
use crate::journal::{EntryHead, Slice, StreamId};
use crate::wire::batch::{BatchHeader, RecordView, Thinned, bare, look_at_records, thin};

/// A key, its offset, and a byte of the table's own.
const PLACE_BYTES: u64 = size_of::<(Key, i64)>() as u64 + 1;

/// How many keys a round remembers in so much memory: what a table takes before it would double.
pub fn keys_in(bytes: ByteCount) -> usize {
    let places = (bytes.0 / PLACE_BYTES).max(1);
    ((1 << places.ilog2()) / 8 * 7).max(COMPACTION_KEYS_MIN)
}

/// What a round may remember.
#[derive(Clone, Copy, Debug)]
pub struct Room {
    pub keys: usize,
    /// Offsets with a bit each: see `replaced`.
    pub offsets: usize,
}

impl Room {
    /// Divides `bytes` of memory between the table of keys and `Replaced`, which needs a bit for
    /// each offset. The table only grows by doubling, so it gets the largest size that fits, and
    /// the bits get the rest.
    pub fn within(bytes: ByteCount) -> Self {
        let keys = keys_in(bytes);
        let table = keys as u64 / 7 * 8 * PLACE_BYTES;
        let offsets = bytes.0.saturating_sub(table) * 8;
        Self {
            keys,
            offsets: usize::try_from(offsets).unwrap_or(usize::MAX),
        }
    }
}

/// The newest offset of each key. A key is known by the first 16 bytes of its SHA-256. If two keys
/// had the same, records of one would be lost; to find such a pair takes 2^64 tries.
#[derive(Debug)]
struct Keys {
    newest: HashMap<Key, i64, BuildHasherDefault<FirstWord>>,
    replaced: Replaced,
    /// The next ones to be noted. The table is in no cache, and the processor waits for several of
    /// its places at once where no hash is made between.
    next: Vec<(Key, i64)>,
}

/// Keys that are noted at a time.
const NOTED: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Key(u64, u64);

/// A key is a hash already.
#[derive(Debug, Default)]
struct FirstWord(u64);

impl Key {
    fn of(key: &[u8]) -> Self {
        let digest = Sha256::digest(key);
        let word = |at: usize| {
            let mut bytes = [0; 8];
            bytes.copy_from_slice(&digest[at..at + 8]);
            u64::from_le_bytes(bytes)
        };
        Self(word(0), word(8))
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.0);
    }
}

impl Hasher for FirstWord {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes
            .iter()
            .for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u64(&mut self, word: u64) {
        self.0 = self.0.rotate_left(8) ^ word;
    }
}

impl Keys {
    fn count(&self) -> usize {
        self.newest.len()
    }

    /// `note_rest` is to follow.
    fn note(&mut self, key: &[u8], offset: i64) {
        self.next.push((Key::of(key), offset));
        if self.next.len() == NOTED {
            self.note_rest();
        }
    }

    fn note_rest(&mut self) {
        for (key, offset) in self.next.drain(..) {
            self.replaced.pass(offset);
            match self.newest.entry(key) {
                Entry::Vacant(place) => {
                    place.insert(offset);
                }
                Entry::Occupied(mut place) => {
                    let newest = place.get_mut();
                    self.replaced.note(offset.min(*newest));
                    *newest = offset.max(*newest);
                }
            }
        }
    }

    /// False if a newer record with the key is known.
    fn is_newest(&self, key: &[u8], offset: i64) -> bool {
        if let Some(is_replaced) = self.replaced.find(offset) {
            return !is_replaced;
        }
        let newest = self.newest.get(&Key::of(key));
        newest.is_none_or(|newest| offset >= *newest)
    }
}

/// How much there was, or is left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    pub records: u64,
    pub bytes: u64,
}

/// What a round knows of its partition.
#[derive(Debug)]
pub struct Task {
    pub stream: StreamId,
    /// Records from here on have been in no round yet.
    pub from: Offset,
    /// Batches below are made anew.
    pub until: Offset,
    /// No more keys are remembered, unless the first batch has more.
    pub room: Room,
    /// Now, and when the tombstones go that are met first.
    pub now_ms: i64,
    pub removal_ms: i64,
    /// Every replica has all records below `until`, tombstones among them.
    pub may_forget: bool,
    /// The aborted transactions, in any order.
    pub aborted: Vec<Aborted>,
    /// Where the last batch of each producer begins.
    pub last_batches: HashSet<Offset>,
    /// Where each batch begins that the partition remembers, to recognise it if it is resent.
    pub recent_batches: HashSet<Offset>,
}

/// A round over one partition.
#[derive(Debug)]
pub struct Round {
    pub task: Task,
    keys: Keys,
    /// The keys of all records below this offset are known.
    pub learned: Offset,
    pub is_learned: bool,
    /// Producers with batches of the transaction whose marker comes next.
    open: HashSet<i64>,
    /// The markers of aborted transactions of which no record is left. Readers need not be told of
    /// them any more; once that is on disk, the markers may go, too.
    pub forgotten: HashSet<Offset>,
    pub before: Amount,
    pub after: Amount,
    pub began: Ticks,
}

/// What becomes of a batch.
enum Fate {
    Stays,
    Changes(Bytes),
    Goes,
}

impl Round {
    pub fn new(mut task: Task, began: Ticks) -> Self {
        // As `aborted_at` looks for them.
        task.aborted
            .sort_unstable_by_key(|one| (one.producer, one.last));
        Self {
            learned: task.from,
            is_learned: task.from >= task.until,
            keys: Keys {
                newest: HashMap::default(),
                replaced: Replaced::new(task.from.0, task.room.offsets),
                next: Vec::with_capacity(NOTED),
            },
            task,
            open: HashSet::new(),
            forgotten: HashSet::new(),
            before: Amount::default(),
            after: Amount::default(),
            began,
        }
    }

    /// Takes the keys of batches that follow those before. None of them: there are no more.
    pub fn learn(&mut self, slices: &[Slice]) {
        for slice in slices {
            let more = BatchHeader::parse(&slice.payload).map_or(0, |header| header.count);
            let count = self.keys.count() + usize::try_from(more).unwrap_or(0);
            if count > self.task.room.keys && self.learned > self.task.from {
                self.is_learned = true;
                return;
            }
            self.learn_batch(&slice.payload);
            self.learned = slice.head.end().into();
        }
        self.is_learned |= slices.is_empty() || self.learned >= self.task.until;
    }

    /// Records up to here are lost, and their keys with them.
    pub fn pass(&mut self, end: Offset) {
        self.learned = end;
        self.is_learned |= end >= self.task.until;
    }

    fn learn_batch(&mut self, batch: &Bytes) {
        let Ok(header) = BatchHeader::parse(batch) else {
            return;
        };
        if is_marker(&header) || self.is_aborted(&header) {
            return;
        }
        let keys = &mut self.keys;
        // One whose records can't all be read stays as it is.
        let _ = look_at_records(batch, BATCH_BYTES_MAX.as_usize(), |record| {
            if let Some(key) = record.key {
                keys.note(key, record.offset);
            }
        });
        keys.note_rest();
    }

    fn is_aborted(&self, header: &BatchHeader) -> bool {
        let offset = Offset(header.base_offset);
        let found = self.aborted_at(header.producer_id, offset);
        header.is_transactional() && found.is_some_and(|one| one.last > offset)
    }

    /// The producer's aborted transaction that has a batch, or its marker, at this offset.
    fn aborted_at(&self, producer: i64, offset: Offset) -> Option<&Aborted> {
        let all = &self.task.aborted;
        let next = all.partition_point(|one| (one.producer, one.last) < (producer, offset));
        let next = all.get(next)?;
        (next.producer == producer && next.first <= offset).then_some(next)
    }

    /// The entries as they stay. They come in order, from the partition's start.
    pub fn make_anew(&mut self, slices: Vec<Slice>) -> Vec<Slice> {
        let mut made: Vec<Slice> = Vec::with_capacity(slices.len());
        for slice in slices {
            let head = slice.head;
            self.before.add(&slice.payload);
            match self.fate(&slice) {
                Fate::Stays => made.push(slice),
                Fate::Changes(payload) => made.push(Slice {
                    head: EntryHead {
                        length: payload.len() as u32,
                        ..head
                    },
                    payload,
                }),
                Fate::Goes => leave_hole(&mut made, &head),
            }
        }
        for slice in &made {
            self.after.add(&slice.payload);
        }
        made
    }

    fn fate(&mut self, slice: &Slice) -> Fate {
        if slice.head.is_gap_marker() {
            return Fate::Stays;
        }
        let Ok(header) = BatchHeader::parse(&slice.payload) else {
            // A hole already.
            return Fate::Goes;
        };
        let is_last = Offset::from(slice.head.end()) == self.task.until;
        if is_marker(&header) {
            return self.fate_of_marker(slice, &header, is_last);
        }
        if header.is_transactional() {
            self.open.insert(header.producer_id);
        }
        let is_aborted = self.is_aborted(&header);
        // An earlier round must have removed what a tombstone deletes. If this round's output is
        // damaged before its checkpoint, recovery takes the batches as they were before.
        let is_applied = Offset::from(slice.head.end()) <= self.task.from;
        let goes = self.is_due(&header) && is_applied || is_planted("tombstone dropped early");
        let stays = |record: &RecordView<'_>| {
            let is_newest = |key| self.keys.is_newest(key, record.offset);
            let has_value = record.has_value || !goes;
            !is_aborted && has_value && record.key.is_some_and(is_newest)
        };
        let bytes_max = BATCH_BYTES_MAX.as_usize();
        match thin(&slice.payload, bytes_max, self.task.removal_ms, stays) {
            Ok(Thinned::Same) => Fate::Stays,
            Ok(Thinned::Fewer(payload)) => Fate::Changes(payload),
            Ok(Thinned::Empty) => {
                let first = slice.head.first.into();
                // No batch of a transaction is resent once the transaction has ended.
                let may_be_resent =
                    !header.is_transactional() && self.task.recent_batches.contains(&first);
                let is_needed = (may_be_resent || self.task.last_batches.contains(&first))
                    && !is_planted("last batch of a producer dropped");
                match bare(&slice.payload).ok().filter(|_| is_needed || is_last) {
                    Some(payload) => Fate::Changes(payload),
                    None => Fate::Goes,
                }
            }
            // Fetches serve a batch whose records can't be read as it is, so it stays.
            Err(_) => Fate::Stays,
        }
    }

    fn fate_of_marker(&mut self, slice: &Slice, header: &BatchHeader, is_last: bool) -> Fate {
        let has_batches = self.open.remove(&header.producer_id);
        if has_batches || is_last {
            return Fate::Stays;
        }
        let marker = Offset::from(slice.head.first);
        let aborted = self.aborted_at(header.producer_id, marker);
        if aborted.is_some_and(|one| one.last == marker) {
            self.forgotten.insert(marker);
        } else if self.is_due(header) {
            return Fate::Goes;
        }
        let bytes_max = BATCH_BYTES_MAX.as_usize();
        match thin(&slice.payload, bytes_max, self.task.removal_ms, |_| true) {
            Ok(Thinned::Fewer(payload)) => Fate::Changes(payload),
            Ok(Thinned::Same | Thinned::Empty) | Err(_) => Fate::Stays,
        }
    }

    /// The time has come to take out the batch's tombstones, or the marker that it is.
    fn is_due(&self, header: &BatchHeader) -> bool {
        let at = header.removal_ms();
        self.task.may_forget && at.is_some_and(|at| self.task.now_ms > at)
    }
}

/// Markers have keys, too, which say nothing of their transactions.
fn is_marker(header: &BatchHeader) -> bool {
    header.is_control() && !is_planted("markers taken for keyed records")
}

impl Amount {
    fn add(&mut self, batch: &Bytes) {
        let count = BatchHeader::parse(batch).map_or(0, |header| header.count);
        self.records += u64::try_from(count).unwrap_or(0);
        self.bytes += batch.len() as u64;
    }
}

/// An entry is gone. Neighbouring holes are one, but for those of two leader epochs: it stays known
/// where an epoch began.
fn leave_hole(made: &mut Vec<Slice>, gone: &EntryHead) {
    if let Some(last) = made.last_mut()
        && last.head.is_hole()
        && !last.head.is_gap_marker()
        && last.head.end() == gone.first
        && last.head.term == gone.term
        && let Some(count) = last.head.count.checked_add(gone.count)
    {
        last.head.count = count;
        return;
    }
    made.push(Slice {
        head: EntryHead {
            time_max: EntryHead::NO_TIME,
            note: NOBODY,
            length: 0,
            ..*gone
        },
        payload: Bytes::new(),
    });
}
