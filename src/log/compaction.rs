//! The rules of log compaction: as in Kafka, the newest record of each key is retained.
//!
//! A round first builds an offset map from the records appended since the last round, then rewrites
//! every batch from the log start. Offsets never change: removed batches leave holes. The code
//! works only on bytes and runs off the shard's thread (`compactor`).
//!
//! Also retained are:
//!
//! - Tombstones, until `delete.retention.ms` after the round that first saw them, and while a
//!   replica may lack them, since it would resurrect the deleted value. The round that removes a
//!   value never drops its tombstone.
//! - A transaction marker, while any batch of its transaction remains, and then like a tombstone.
//! - Each producer's last batch, for its sequence numbers, and the last batch of the range, so that
//!   consumers reach the end. These are kept even if empty.
//! - Likewise the last five batches of an idempotent producer, which may still resend them to a
//!   leader that copied the partition after compaction.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasherDefault, Hash, Hasher};

use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::admit::NO_PRODUCER;
use super::decompression::stored_bytes_max;
use super::offset::Offset;
use super::superseded_offsets::Replaced;
use super::transactions::Aborted;
use thalweg_base::limits::{BATCH_BYTES_MAX, COMPACTION_KEYS_MIN};
use thalweg_base::{ByteCount, Ticks, is_planted};
use thalweg_journal::{EntryHead, Slice, StreamId};
use thalweg_wire::batch::{
    BatchError, BatchHeader, Marker, RecordView, Thinned, bare, look_at_records, thin,
};

/// The size of an offset map slot: a key hash, an offset and the hash table's control byte.
const SLOT_BYTES: u64 = size_of::<(Key, i64)>() as u64 + 1;

/// Returns how many keys an offset map holds in `bytes` of memory before its table would double.
pub fn keys_in(bytes: ByteCount) -> usize {
    let slots = (bytes.0 / SLOT_BYTES).max(1);
    ((1 << slots.ilog2()) / 8 * 7).max(COMPACTION_KEYS_MIN)
}

/// The memory limits of one compaction round, in keys and offsets.
#[derive(Clone, Copy, Debug)]
pub struct MapCapacity {
    pub keys: usize,
    /// The number of offsets in the bitmap of superseded records (see `superseded_offsets`).
    pub offsets: usize,
}

impl MapCapacity {
    /// Divides `bytes` of memory between the table of keys and `Replaced`, which needs a bit for
    /// each offset. The table only grows by doubling, so it gets the largest size that fits, and
    /// the bits get the rest.
    pub fn within(bytes: ByteCount) -> Self {
        let keys = keys_in(bytes);
        let table = keys as u64 / 7 * 8 * SLOT_BYTES;
        let offsets = bytes.0.saturating_sub(table) * 8;
        Self {
            keys,
            offsets: usize::try_from(offsets).unwrap_or(usize::MAX),
        }
    }
}

/// The newest offset of each key, identified by the first 16 bytes of its SHA-256. A collision
/// would lose one key's records, but finding one takes 2^64 attempts.
#[derive(Debug)]
struct OffsetMap {
    newest: HashMap<Key, i64, BuildHasherDefault<FirstWord>>,
    replaced: Replaced,
    /// Hashed keys waiting for insertion. Inserting them together lets the CPU overlap their cache
    /// misses.
    next: Vec<(Key, i64)>,
}

/// The number of keys inserted into the offset map at a time.
const INSERT_BATCH: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Key(u64, u64);

/// A pass-through hasher, since a `Key` is already a hash.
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

impl OffsetMap {
    fn count(&self) -> usize {
        self.newest.len()
    }

    /// Buffers a key for insertion. Call `flush` before any lookup.
    fn put(&mut self, key: &[u8], offset: i64) {
        self.next.push((Key::of(key), offset));
        if self.next.len() == INSERT_BATCH {
            self.flush();
        }
    }

    fn flush(&mut self) {
        for (key, offset) in self.next.drain(..) {
            self.replaced.visit(offset);
            match self.newest.entry(key) {
                Entry::Vacant(slot) => {
                    slot.insert(offset);
                }
                Entry::Occupied(mut slot) => {
                    let newest = slot.get_mut();
                    self.replaced.mark(offset.min(*newest));
                    *newest = offset.max(*newest);
                }
            }
        }
    }

    /// Returns false if the map has a newer record with this key.
    fn is_newest(&self, key: &[u8], offset: i64) -> bool {
        if let Some(is_replaced) = self.replaced.find(offset) {
            return !is_replaced;
        }
        let newest = self.newest.get(&Key::of(key));
        newest.is_none_or(|newest| offset >= *newest)
    }
}

/// Record and byte counts before or after compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    pub records: u64,
    pub bytes: u64,
}

/// The input of a compaction round: a snapshot of the partition's relevant state.
#[derive(Debug)]
pub struct Task {
    pub stream: StreamId,
    /// The first dirty offset: no round has covered the records from here on.
    pub from: Offset,
    /// The exclusive end of the range to compact.
    pub until: Offset,
    /// The capacity of the offset map, which only the first batch may exceed.
    pub room: MapCapacity,
    /// The current time, and the delete horizon for tombstones first seen in this round.
    pub now_ms: i64,
    pub removal_ms: i64,
    /// Whether expired tombstones may be removed, because every replica has all records below
    /// `until`.
    pub may_forget: bool,
    /// The aborted transactions, in any order.
    pub aborted: Vec<Aborted>,
    /// The base offset of each producer's last batch.
    pub last_batches: HashSet<Offset>,
    /// The base offsets of the batches that the partition tracks for duplicate detection.
    pub recent_batches: HashSet<Offset>,
}

/// One compaction pass over a partition.
#[derive(Debug)]
pub struct Round {
    pub task: Task,
    keys: OffsetMap,
    /// The offset up to which the offset map is built. `is_learned` is set once it is complete.
    pub learned: Offset,
    pub is_learned: bool,
    /// Producers with batches in a transaction whose marker has not been reached yet.
    open: HashSet<i64>,
    /// Marker offsets of aborted transactions with no records left. They can leave the aborted
    /// transaction index; once that is on disk, the markers can be removed too.
    pub forgotten: HashSet<Offset>,
    pub before: Amount,
    pub after: Amount,
    pub began: Ticks,
    /// See `Partitions::limit_decompression`.
    pub(super) decompressed_bytes_max: usize,
    /// The offset of the first batch that was retained because that limit is lowered.
    pub too_large: Option<Offset>,
}

/// The outcome of compaction for one batch.
enum BatchAction {
    Retain,
    Replace(Bytes),
    Delete,
}

impl Round {
    pub fn new(mut task: Task, began: Ticks) -> Self {
        // Sorted for the binary search in `aborted_at`.
        task.aborted
            .sort_unstable_by_key(|one| (one.producer, one.last));
        Self {
            learned: task.from,
            is_learned: task.from >= task.until,
            keys: OffsetMap {
                newest: HashMap::default(),
                replaced: Replaced::new(task.from.0, task.room.offsets),
                next: Vec::with_capacity(INSERT_BATCH),
            },
            task,
            open: HashSet::new(),
            forgotten: HashSet::new(),
            before: Amount::default(),
            after: Amount::default(),
            began,
            decompressed_bytes_max: BATCH_BYTES_MAX.as_usize(),
            too_large: None,
        }
    }

    /// Adds the keys of the next batches to the offset map. An empty slice marks the end.
    pub fn learn(&mut self, slices: &[Slice]) {
        for slice in slices {
            let more = BatchHeader::parse(&slice.payload).map_or(0, |header| header.count);
            let count = self.keys.count() + usize::try_from(more).unwrap_or(0);
            if count > self.task.room.keys && self.learned > self.task.from {
                self.is_learned = true;
                return;
            }
            self.map_batch(&slice.payload);
            self.learned = slice.head.end().into();
        }
        self.is_learned |= slices.is_empty() || self.learned >= self.task.until;
    }

    /// Skips lost records up to `end` while building the offset map.
    pub fn pass(&mut self, end: Offset) {
        self.learned = end;
        self.is_learned |= end >= self.task.until;
    }

    fn map_batch(&mut self, batch: &Bytes) {
        let Ok(header) = BatchHeader::parse(batch) else {
            return;
        };
        if is_marker(&header) || self.is_aborted(&header) {
            return;
        }
        let bytes_max = stored_bytes_max(batch, self.decompressed_bytes_max);
        let keys = &mut self.keys;
        // A batch with unreadable records is retained unchanged.
        let _ = look_at_records(batch, bytes_max, |record| {
            if let Some(key) = record.key {
                keys.put(key, record.offset);
            }
        });
        keys.flush();
    }

    fn is_aborted(&self, header: &BatchHeader) -> bool {
        let offset = Offset(header.base_offset);
        let found = self.aborted_at(header.producer_id, offset);
        header.is_transactional() && found.is_some_and(|one| one.last > offset)
    }

    /// Returns the producer's aborted transaction that has a batch or its marker at `offset`.
    fn aborted_at(&self, producer: i64, offset: Offset) -> Option<&Aborted> {
        let all = &self.task.aborted;
        let next = all.partition_point(|one| (one.producer, one.last) < (producer, offset));
        let next = all.get(next)?;
        (next.producer == producer && next.first <= offset).then_some(next)
    }

    /// Compacts the next batches, which must be passed in order from the log start.
    pub fn compact(&mut self, slices: Vec<Slice>) -> Vec<Slice> {
        let mut output: Vec<Slice> = Vec::with_capacity(slices.len());
        for slice in slices {
            let head = slice.head;
            self.before.add(&slice.payload);
            match self.action_for(&slice) {
                BatchAction::Retain => output.push(slice),
                BatchAction::Replace(payload) => output.push(Slice {
                    head: EntryHead {
                        length: payload.len() as u32,
                        ..head
                    },
                    payload,
                }),
                BatchAction::Delete => leave_hole(&mut output, &head),
            }
        }
        for slice in &output {
            self.after.add(&slice.payload);
        }
        output
    }

    fn action_for(&mut self, slice: &Slice) -> BatchAction {
        if slice.head.is_gap_marker() {
            return BatchAction::Retain;
        }
        let Ok(header) = BatchHeader::parse(&slice.payload) else {
            // A hole already.
            return BatchAction::Delete;
        };
        let is_last = Offset::from(slice.head.end()) == self.task.until;
        if is_marker(&header) {
            return self.action_for_marker(slice, &header, is_last);
        }
        if header.is_transactional() {
            self.open.insert(header.producer_id);
        }
        let is_aborted = self.is_aborted(&header);
        // An earlier round must have removed what a tombstone deletes. If this round's output is
        // damaged before its checkpoint, recovery takes the batches as they were before.
        let is_applied = Offset::from(slice.head.end()) <= self.task.from;
        let drops_tombstones =
            self.is_due(&header) && is_applied || is_planted("tombstone dropped early");
        let retains = |record: &RecordView<'_>| {
            let is_newest = |key| self.keys.is_newest(key, record.offset);
            let has_value = record.has_value || !drops_tombstones;
            !is_aborted && has_value && record.key.is_some_and(is_newest)
        };
        let bytes_max = stored_bytes_max(&slice.payload, self.decompressed_bytes_max);
        match thin(&slice.payload, bytes_max, self.task.removal_ms, retains) {
            Ok(Thinned::Same) => BatchAction::Retain,
            Ok(Thinned::Fewer(payload)) => BatchAction::Replace(payload),
            Ok(Thinned::Empty) => {
                let first = slice.head.first.into();
                // No batch of a transaction is resent once the transaction has ended.
                let may_be_resent =
                    !header.is_transactional() && self.task.recent_batches.contains(&first);
                let is_needed = may_be_resent || self.task.last_batches.contains(&first);
                match bare(&slice.payload).ok().filter(|_| is_needed || is_last) {
                    Some(payload) => BatchAction::Replace(payload),
                    None => BatchAction::Delete,
                }
            }
            Err(BatchError::TooLarge { .. } | BatchError::Decompression)
                if bytes_max < BATCH_BYTES_MAX.as_usize() =>
            {
                self.too_large.get_or_insert(slice.head.first.into());
                BatchAction::Retain
            }
            // Fetches serve a batch whose records can't be read as it is, so it stays.
            Err(_) => BatchAction::Retain,
        }
    }

    fn action_for_marker(
        &mut self,
        slice: &Slice,
        header: &BatchHeader,
        is_last: bool,
    ) -> BatchAction {
        if Marker::read(&slice.payload).is_none() {
            // A mirror has copied a control batch that is empty or of an unknown type. It ends no
            // transaction.
            return match header.count > 0 || is_last {
                true => BatchAction::Retain,
                false => BatchAction::Delete,
            };
        }
        let has_batches = self.open.remove(&header.producer_id);
        if has_batches || is_last {
            return BatchAction::Retain;
        }
        let marker = Offset::from(slice.head.first);
        let aborted = self.aborted_at(header.producer_id, marker);
        if aborted.is_some_and(|one| one.last == marker) {
            self.forgotten.insert(marker);
        } else if self.is_due(header) {
            return BatchAction::Delete;
        }
        let bytes_max = stored_bytes_max(&slice.payload, self.decompressed_bytes_max);
        match thin(&slice.payload, bytes_max, self.task.removal_ms, |_| true) {
            Ok(Thinned::Fewer(payload)) => BatchAction::Replace(payload),
            Ok(Thinned::Same | Thinned::Empty) | Err(_) => BatchAction::Retain,
        }
    }

    /// Returns whether the batch's tombstones or marker have passed their delete horizon and may
    /// go.
    fn is_due(&self, header: &BatchHeader) -> bool {
        let at = header.removal_ms();
        self.task.may_forget && at.is_some_and(|at| self.task.now_ms > at)
    }
}

/// Returns whether the batch is a transaction marker. Marker keys do not identify a transaction, so
/// they must not be compacted by key.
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

/// Replaces a removed batch with a hole. Adjacent holes are merged only within a leader epoch, to
/// preserve where each epoch starts.
fn leave_hole(output: &mut Vec<Slice>, gone: &EntryHead) {
    if let Some(last) = output.last_mut()
        && last.head.is_hole()
        && !last.head.is_gap_marker()
        && last.head.end() == gone.first
        && last.head.term == gone.term
        && let Some(count) = last.head.count.checked_add(gone.count)
    {
        last.head.count = count;
        return;
    }
    output.push(Slice {
        head: EntryHead {
            time_max: EntryHead::NO_TIME,
            note: NO_PRODUCER,
            length: 0,
            ..*gone
        },
        payload: Bytes::new(),
    });
}
