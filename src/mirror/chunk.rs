//! Turns the records that a fetch has returned for one partition into one append.
//!
//! Compaction may remove a transaction's marker before it is copied, once it has removed all
//! records of that transaction. The copied records would then stay undecided, and the producer's
//! next commit would expose them even if they were aborted. So a gap in the offsets is only crossed
//! once each open transaction is known to have records on the source still, or has been aborted in
//! the gap. That abort hides only records which the source no longer has either. It is not needed
//! if the copy was up to date less than `delete.retention.ms` ago, which is relied on if the gap
//! has too few offsets. A backup never aborts, because it keeps what the source no longer has.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::batches::{Batch, InvalidBatch, Reader, with_header};
use crate::checkpoint::Checkpoint;
use crate::compare::Pair;
use crate::gap_marker::GapMarker;
use crate::partitions::{Bound, offset_of};
use crate::routing::Route;
use crate::tasks::Context;
use thalweg_base::failure::Failure;
use thalweg_wire::batch::{BatchHeader, bare};
use thalweg_wire::mirror::{APPEND_BYTES_MAX, APPEND_GAPS_MAX, MirrorAppend};

/// The batches of one append.
#[derive(Clone, Debug)]
pub struct Chunk {
    pub append: MirrorAppend,
    pub bytes: Bytes,
    /// The checkpoint after the append. Its `has_gap` refers to these batches alone.
    pub after: Checkpoint,
    /// The offsets without records at the beginning, if an open transaction may have ended there.
    pub doubtful: Option<std::ops::Range<i64>>,
}

/// What a fetch has returned, and what is known about the partition.
pub struct Input<'a> {
    /// The checkpoint after all earlier appends.
    pub tail: &'a Checkpoint,
    pub bytes: Bytes,
    pub high_watermark: i64,
    /// The source's log start offset if it is to be copied, and otherwise -1.
    pub log_start: i64,
}

/// Returns the next append, or `None` if there is nothing to do. It ends before an invalid batch,
/// which is an error only if it comes first.
pub fn cut(input: Input<'_>) -> Result<Option<Chunk>, InvalidBatch> {
    let (tail, mut rest) = (input.tail, input.bytes);
    let mut after = tail.clone();
    after.has_gap = false;
    after.skip_to(input.log_start);
    // The transactions of which these bytes have shown no record yet.
    let mut unconfirmed = BTreeSet::from_iter(after.open.keys().copied());
    let (mut all, mut size, mut gaps, mut doubtful) = (rest.clone(), 0, 0, None);
    while let Some(batch) = Batch::take(&mut rest) {
        // The first batch may contain the log start offset.
        let floor = if size == 0 { tail.offset } else { after.offset };
        let batch = match batch {
            Ok(batch) if size == 0 && batch.end() <= after.offset => {
                all = rest.clone();
                continue;
            }
            Ok(batch) if batch.start() >= floor => batch,
            _ if size > 0 => break,
            // Thalweg sends one empty batch for a whole range of compacted offsets. A batch that
            // begins in a gap has been compacted by an earlier leader.
            Ok(batch) if batch.is_empty() || tail.ends_in_gap => {
                let batch = empty_from(&batch, floor);
                (all, rest) = (batch.bytes.clone(), Bytes::new());
                batch
            }
            Ok(batch) => return Err(overlap(&batch)),
            Err(invalid) => return Err(invalid),
        };
        let is_gap = batch.start() > after.offset || batch.is_empty();
        gaps += usize::from(batch.start() > after.offset);
        let is_full = size + batch.bytes.len() > APPEND_BYTES_MAX || gaps > APPEND_GAPS_MAX;
        let is_doubtful = is_gap && !unconfirmed.is_empty();
        if size > 0 && (is_full || is_doubtful) {
            break;
        }
        if is_doubtful {
            doubtful = Some(after.offset..first_record(&batch, rest.clone()));
            unconfirmed.clear();
        } else if !batch.is_empty() && batch.header.is_transactional() {
            unconfirmed.remove(&batch.header.producer_id);
        }
        size += batch.bytes.len();
        after.advance(&batch);
    }
    // A log start beyond the copy may lie within a batch, which must be appended together with it.
    let awaits_batch = input.log_start > tail.offset && input.log_start != input.high_watermark;
    if size == 0 && (input.log_start < 0 || awaits_batch) {
        return Ok(None);
    }
    Ok(Some(Chunk {
        append: MirrorAppend::new(tail.offset, input.log_start),
        bytes: all.slice(..size),
        after,
        doubtful,
    }))
}

/// Validation finds this first, unless retention has left the copy no batch to compare.
fn overlap(batch: &Batch) -> InvalidBatch {
    InvalidBatch {
        offset: batch.start(),
        reason: "overlaps the end of the copy, so the source was truncated or created again",
    }
}

/// Returns a batch without records that covers the offsets of `batch` from `offset` on.
fn empty_from(batch: &Batch, offset: i64) -> Batch {
    let empty = bare(&batch.bytes).and_then(|it| BatchHeader::parse(&it));
    let header = BatchHeader {
        base_offset: offset,
        last_offset_delta: (batch.end() - 1 - offset) as i32,
        ..empty.expect("the header is valid")
    };
    let bytes = with_header(header, &[]);
    Batch { header, bytes }
}

/// Returns the offset of the first batch with records, or the end of the empty ones.
fn first_record(first: &Batch, mut rest: Bytes) -> i64 {
    let others = std::iter::from_fn(|| Batch::take(&mut rest)?.ok());
    let mut end = first.start();
    for batch in std::iter::once(first.clone()).chain(others) {
        if !batch.is_empty() {
            return batch.start();
        }
        end = batch.end();
    }
    end
}

/// The open transactions that have no records on the source any more.
pub struct Vanished {
    pub producers: Vec<i64>,
    /// Whether the target has no open transaction, because its log start has passed their records.
    pub are_deleted_on_target: bool,
}

/// Reads the source from the first open transaction on, until it has seen a record of each.
pub async fn find_vanished(
    context: Context<'_>,
    pair: Pair,
    tail: &Checkpoint,
) -> Result<Vanished, Failure> {
    let mut open: BTreeMap<i64, i64> = tail.open.clone();
    let first = open.values().copied().min().unwrap_or(tail.offset);
    let mut reader = Reader::new(context, pair.source, first..tail.offset);
    while !open.is_empty()
        && let Some(batch) = reader.next().await?
    {
        let producer = batch.header.producer_id;
        let has_begun = open.get(&producer).is_some_and(|it| *it <= batch.start());
        if has_begun && batch.header.is_transactional() {
            open.remove(&producer);
        }
    }
    let are_deleted_on_target =
        !open.is_empty() && is_stable_up_to(context, &pair.target, tail.offset).await?;
    Ok(Vanished {
        producers: open.into_keys().collect(),
        are_deleted_on_target,
    })
}

/// Returns whether the target has no open transaction below `end`. The appends up to there may
/// still be in flight, and one of them may move the log start.
async fn is_stable_up_to(context: Context<'_>, target: &Route, end: i64) -> Result<bool, Failure> {
    let has_arrived = async || {
        if offset_of(&context, target, Bound::HighWatermark).await? < end {
            let message = format!("{target} has yet to reach offset {end}");
            return Err(Failure::try_again(message));
        }
        Ok(())
    };
    let deadline = context.now() + context.timing.metadata;
    context.retry_until(deadline, has_arrived).await?;
    Ok(offset_of(&context, target, Bound::LastStable).await? >= end)
}

/// Returns an append that aborts transactions at the beginning of a chunk's doubtful gap, or `None`
/// if the gap has too few offsets for their markers.
pub fn aborts(chunk: &Chunk, tail: &Checkpoint, producers: &[i64], now_ms: i64) -> Option<Chunk> {
    let mut offsets = chunk.doubtful.clone()?;
    let (mut after, mut bytes) = (tail.clone(), Vec::new());
    for (position, &producer_id) in producers.iter().enumerate() {
        let marker = match position + 1 == producers.len() {
            true => GapMarker::Last,
            false => GapMarker::NotLast,
        };
        let batch = marker.batch(producer_id, offsets.next()?, now_ms)?;
        bytes.extend_from_slice(&batch.bytes);
        after.advance(&batch);
    }
    after.last_batch = None;
    Some(Chunk {
        append: chunk.append,
        bytes: bytes.into(),
        after,
        doubtful: None,
    })
}

#[cfg(test)]
mod tests;
