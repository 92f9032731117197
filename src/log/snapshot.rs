//! The encoding of a partition's state for journal checkpoints.
//!
//! Little-endian: version u8; the number of leader epochs u16, each epoch i32 and start i64; the
//! number of producers u32, each id i64, epoch i16, batches u8, each batch base sequence i32, count
//! u32, base offset i64, append time i64. The journal stores the log start and end offsets.
//!
//! Version 2 is used for partitions that had transactions. Each producer's epoch is followed by the
//! coordinator epoch i32. Three lists follow, each with its length u32: open transactions (producer
//! i64, first offset i64), ended ones (the same, marker offset i64, commits u8), and aborted ones
//! (producer i64, first and last offset i64). A copied transaction has a negative producer, and if
//! it is open, a further offset i64 (`Open::until`).
//!
//! A compacted partition may add 8 bytes: the first dirty offset, or 0 while a resync is
//! unfinished. The epochs may end with negative ones, which hold the `Notes`. Earlier releases skip
//! an epoch that is not above the previous one. So that they do, an empty list gets only
//! `FORGOTTEN`, after another one that starts at the log end offset.
//!
//! Each epoch `WRITTEN` has the last writes of the next two producers in place of its start: u32
//! each, in seconds since 1970, or 0 if unknown.

use super::epochs::{EpochStart, Epochs};
use super::offset::{LeaderEpoch, Offset};
use super::partition::Partition;
use super::producer_expiry::{LastWrite, ProducerClock};
use super::producers::{CachedBatch, Producers};
use super::transactions::{Aborted, Ended, Open, Transactions};
use thalweg_base::{Ticks, WallMs};

const PLAIN: u8 = 1;
const TRANSACTIONAL: u8 = 2;
const FORGOTTEN: LeaderEpoch = LeaderEpoch(i32::MIN);
const EXACT: LeaderEpoch = LeaderEpoch(i32::MIN + 1);
const EXPIRES: LeaderEpoch = LeaderEpoch(i32::MIN + 2);
const RECONCILED: LeaderEpoch = LeaderEpoch(i32::MIN + 3);
const WRITTEN: LeaderEpoch = LeaderEpoch(i32::MIN + 4);
const UNPROVEN: LeaderEpoch = LeaderEpoch(i32::MIN + 5);
/// The number of epochs that the format holds. Older ones are read from the rows (`epoch_scan`).
const EPOCHS_MAX: usize = u16::MAX as usize - 5;

/// The partition state stored in a snapshot.
#[derive(Debug, Default)]
pub(super) struct State {
    pub epochs: Epochs,
    pub producers: Producers,
    pub transactions: Option<Box<Transactions>>,
    pub compacted: Option<Offset>,
    pub notes: Notes,
}

/// What a shard knows of a partition outside its `Partition`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Notes {
    /// See `Compacted`, also for `is_exact`.
    pub forgotten: Option<Offset>,
    pub is_exact: bool,
    /// Whether this is a set-aside copy to which retention applies.
    pub expires: bool,
    /// See `UncleanElections`, also for `is_unproven`.
    pub reconciled: Option<LeaderEpoch>,
    pub is_unproven: bool,
}

pub(super) fn encode_compacted(until: Offset, out: &mut Vec<u8>) {
    put(out, [until.0]);
}

/// Appends `partition`'s state.
pub(super) fn encode(
    partition: &Partition,
    notes: Notes,
    clock: &ProducerClock,
    out: &mut Vec<u8>,
) {
    let mut producers = partition.producers.iter();
    let is_plain = partition.transactions.is_none() && producers.all(|it| it.coordinator_epoch < 0);
    out.push(if is_plain { PLAIN } else { TRANSACTIONAL });
    let epochs = partition.epochs.newest_below(Offset(i64::MAX), EPOCHS_MAX);
    let first = notes.forgotten.filter(|_| epochs.is_empty());
    let extra = [
        (FORGOTTEN, first.map(|_| partition.end)),
        (FORGOTTEN, notes.forgotten),
        (EXACT, notes.is_exact.then_some(Offset(0))),
        (EXPIRES, notes.expires.then_some(Offset(0))),
        (RECONCILED, notes.reconciled.map(|it| Offset(it.0.into()))),
        (UNPROVEN, notes.is_unproven.then_some(Offset(0))),
    ];
    let extra = extra.into_iter().filter_map(|(epoch, value)| {
        let start = value.filter(|_| epoch == FORGOTTEN || !epochs.is_empty())?;
        Some(EpochStart { epoch, start })
    });
    let count = epochs.len() + extra.clone().count();
    let mut written = encode_last_writes(&partition.producers, clock);
    written.truncate(if epochs.is_empty() {
        0
    } else {
        usize::from(u16::MAX) - count
    });
    let count = count + written.len();
    out.extend_from_slice(&(count as u16).to_le_bytes());
    for entry in epochs.iter().copied().chain(extra).chain(written) {
        out.extend_from_slice(&entry.epoch.0.to_le_bytes());
        put(out, [entry.start.0]);
    }
    out.extend_from_slice(&(partition.producers.len() as u32).to_le_bytes());
    for producer in partition.producers.iter() {
        put(out, [producer.id]);
        out.extend_from_slice(&producer.epoch.to_le_bytes());
        if !is_plain {
            out.extend_from_slice(&producer.coordinator_epoch.to_le_bytes());
        }
        out.push(producer.batches().len() as u8);
        for batch in producer.batches() {
            out.extend_from_slice(&batch.base_sequence.to_le_bytes());
            out.extend_from_slice(&batch.count.to_le_bytes());
            put(out, [batch.base_offset.0, batch.append_time]);
        }
    }
    if !is_plain {
        let none = Transactions::default();
        encode_transactions(partition.transactions.as_deref().unwrap_or(&none), out);
    }
}

/// Returns the epochs `WRITTEN`. The times are rounded up, so that no producer expires early.
fn encode_last_writes(producers: &Producers, clock: &ProducerClock) -> Vec<EpochStart> {
    let mut seconds = producers.iter().map(|producer| {
        let millis = u64::try_from(clock.wall_time(producer.last_write()).0).unwrap_or(0);
        i64::from(u32::try_from(millis.div_ceil(1_000)).unwrap_or(0))
    });
    let pairs = std::iter::from_fn(|| Some(seconds.next()? | seconds.next().unwrap_or(0) << 32));
    let entry = |pair| EpochStart {
        epoch: WRITTEN,
        start: Offset(pair),
    };
    pairs.map(entry).collect()
}

fn encode_transactions(transactions: &Transactions, out: &mut Vec<u8>) {
    let count = |count: usize| (count as u32).to_le_bytes();
    out.extend_from_slice(&count(transactions.open.len()));
    for open in &transactions.open {
        put(out, [open.producer, open.first.0]);
        if open.is_copied() {
            put(out, [open.until.0]);
        }
    }
    out.extend_from_slice(&count(transactions.ended.len()));
    for ended in &transactions.ended {
        put(out, [ended.producer, ended.first.0, ended.marker.0]);
        out.push(u8::from(ended.commits));
    }
    out.extend_from_slice(&count(transactions.aborted.len()));
    for aborted in &transactions.aborted {
        put(out, [aborted.producer, aborted.first.0, aborted.last.0]);
    }
}

fn put<const N: usize>(out: &mut Vec<u8>, numbers: [i64; N]) {
    for number in numbers {
        out.extend_from_slice(&number.to_le_bytes());
    }
}

/// Decodes a snapshot in a process that has `started` then. Returns `None` if it is malformed.
pub(super) fn decode(mut bytes: &[u8], started: Ticks) -> Option<State> {
    let at = &mut bytes;
    let is_plain = match take(at)? {
        [PLAIN] => true,
        [TRANSACTIONAL] => false,
        _ => return None,
    };
    let (mut state, mut written) = (State::default(), Vec::new());
    for _ in 0..u16::from_le_bytes(take(at)?) {
        match (LeaderEpoch(i32::from_le_bytes(take(at)?)), offset(at)?) {
            (FORGOTTEN, forgotten) => state.notes.forgotten = Some(forgotten),
            (EXACT, _) => state.notes.is_exact = true,
            (EXPIRES, _) => state.notes.expires = true,
            (RECONCILED, epoch) => state.notes.reconciled = Some(LeaderEpoch(epoch.0 as i32)),
            (UNPROVEN, _) => state.notes.is_unproven = true,
            (WRITTEN, Offset(pair)) => written.extend([pair as u32, (pair >> 32) as u32]),
            (epoch, start) => state.epochs.note(epoch, start),
        }
    }
    for number in 0..u32::from_le_bytes(take(at)?) {
        let id = i64::from_le_bytes(take(at)?);
        let epoch = i16::from_le_bytes(take(at)?);
        let coordinator_epoch = if is_plain {
            -1
        } else {
            i32::from_le_bytes(take(at)?)
        };
        let [count] = take(at)?;
        let batches = (0..count).map(|_| decode_batch(at));
        let batches: Vec<CachedBatch> = batches.collect::<Option<_>>()?;
        let last = match written.get(number as usize) {
            None | Some(0) => LastWrite::Unknown(started),
            Some(seconds) => LastWrite::Restored(WallMs(i64::from(*seconds) * 1_000)),
        };
        if !(state.producers).restore(id, epoch, coordinator_epoch, &batches, last) {
            return None;
        }
    }
    if !is_plain {
        let transactions = decode_transactions(at)?;
        state.transactions = (!transactions.is_empty()).then(|| Box::new(transactions));
    }
    if !at.is_empty() {
        state.compacted = Some(offset(at)?);
    }
    at.is_empty().then_some(state)
}

fn decode_transactions(at: &mut &[u8]) -> Option<Transactions> {
    let mut transactions = Transactions::default();
    for _ in 0..u32::from_le_bytes(take(at)?) {
        let producer = i64::from_le_bytes(take(at)?);
        transactions.open.push(Open {
            producer,
            first: offset(at)?,
            until: if producer < 0 { offset(at)? } else { Offset(0) },
        });
    }
    for _ in 0..u32::from_le_bytes(take(at)?) {
        transactions.ended.push_back(Ended {
            producer: i64::from_le_bytes(take(at)?),
            first: offset(at)?,
            marker: offset(at)?,
            commits: take(at)? != [0],
        });
    }
    for _ in 0..u32::from_le_bytes(take(at)?) {
        transactions.aborted.push(Aborted {
            producer: i64::from_le_bytes(take(at)?),
            first: offset(at)?,
            last: offset(at)?,
        });
    }
    Some(transactions)
}

fn decode_batch(at: &mut &[u8]) -> Option<CachedBatch> {
    Some(CachedBatch {
        base_sequence: i32::from_le_bytes(take(at)?),
        count: u32::from_le_bytes(take(at)?),
        base_offset: offset(at)?,
        append_time: i64::from_le_bytes(take(at)?),
    })
}

fn offset(at: &mut &[u8]) -> Option<Offset> {
    take(at).map(i64::from_le_bytes).map(Offset)
}

fn take<const N: usize>(at: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, rest) = at.split_first_chunk::<N>()?;
    *at = rest;
    Some(*taken)
}

#[cfg(test)]
mod tests;
