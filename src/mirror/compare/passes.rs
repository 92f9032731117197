//! Compares a whole partition with its keys, and reads it again where one pass is not enough.

use super::{Comparison, Difference, Outcome, Pair, Readers, SIDES};
use crate::batches::Reader;
use crate::network::Side;
use crate::partitions::{Bound, offset_of};
use crate::routing::Route;
use crate::tasks::Context;
use thalweg_base::failure::Failure;
use thalweg_client::compare::KeyShare;

/// What to compare in a whole partition.
#[derive(Clone, Copy, Debug)]
pub struct Scope {
    /// An offset that both sides have reached.
    pub end: i64,
    pub is_compacted: bool,
    /// Whether the source's later records are copied too, so that they may explain a value.
    pub is_growing: bool,
    pub rate: Option<u64>,
    /// The age below which compaction must explain a record that the target lacks, even below its
    /// log start. Retention moves that past the offsets which compaction has emptied.
    pub retained_ms: Option<i64>,
}

impl Scope {
    /// Returns the scope for the keys of a compacted partition that is being copied.
    pub fn of_keys(end: i64, rate: Option<u64>) -> Self {
        Self {
            end,
            is_compacted: true,
            is_growing: true,
            rate,
            retained_ms: None,
        }
    }
}

/// Compares all records of a partition, in several passes if it has many keys.
pub async fn compare_all(
    context: Context<'_>,
    pair: &Pair,
    scope: Scope,
) -> Result<Outcome, Failure> {
    let mut share = KeyShare::ALL;
    loop {
        let outcome = compare_keys(context, pair, scope, share).await?;
        match share.next(outcome.is_incomplete) {
            Some(next) if outcome.difference.is_none() => share = next,
            _ => return Ok(outcome),
        }
    }
}

async fn compare_keys(
    context: Context<'_>,
    pair: &Pair,
    scope: Scope,
    share: KeyShare,
) -> Result<Outcome, Failure> {
    let mut comparison = Comparison::new(scope.is_compacted, scope.is_compacted.then_some(share));
    let mut readers = Readers::new(context, pair, 0..scope.end, scope.rate);
    readers.retained_ms = scope.retained_ms;
    comparison.read(&mut readers).await?;
    let mut deleted = find_deleted_values(context, &pair.target, scope, &mut comparison).await?;
    let is_explained =
        deleted.is_empty() && comparison.unexplained(scope.end).iter().all(Vec::is_empty);
    if !is_explained && scope.is_growing {
        // A side may have compacted with records that were written during the comparison.
        let end = offset_of(&context, &pair.source, Bound::HighWatermark)
            .await?
            .max(scope.end);
        readers.sides.iter_mut().for_each(|it| it.end = end);
        comparison.read(&mut readers).await?;
        if !deleted.is_empty() {
            let longer = Scope { end, ..scope };
            let still = find_deleted_values(context, &pair.target, longer, &mut comparison).await?;
            deleted.retain(|it| still.binary_search(it).is_ok());
        }
    }
    comparison.outcome.is_incomplete |= comparison.logs.has_overflowed();
    if comparison.outcome.difference.is_some() || comparison.outcome.is_incomplete {
        return Ok(comparison.outcome);
    }
    let routes = [&pair.source, &pair.target];
    for (side, offsets) in comparison.unexplained(scope.end).iter().enumerate() {
        // The other side's log start explains a value too, if it has moved past it meanwhile.
        let start = match offsets.is_empty() {
            true => continue,
            false if SIDES[side] == Side::Source && scope.retained_ms.is_some() => 0,
            false => offset_of(&context, routes[1 - side], Bound::LogStart).await?,
        };
        let offsets = &offsets[offsets.partition_point(|it| *it < start)..];
        if let Some(offset) = first_present(context, routes[side], offsets).await? {
            comparison
                .outcome
                .differ(Difference::OnlyOn(SIDES[side], offset));
        }
    }
    if let Some(offset) = first_present(context, &pair.target, &deleted).await? {
        comparison.outcome.differ(Difference::Deleted(offset));
    }
    Ok(comparison.outcome)
}

/// Returns the offsets of the target's live values whose keys the source has deleted.
async fn find_deleted_values(
    context: Context<'_>,
    target: &Route,
    scope: Scope,
    comparison: &mut Comparison,
) -> Result<Vec<i64>, Failure> {
    let search = comparison.deleted_values();
    let Some(mut search) = search.filter(|_| comparison.outcome.difference.is_none()) else {
        return Ok(Vec::new());
    };
    let mut reader = Reader::new(context, target.clone(), 0..scope.end);
    reader.rate = scope.rate;
    while let Some(batch) = reader.next().await? {
        search.on_batch(&batch);
    }
    let offsets = search.offsets();
    comparison.outcome.is_incomplete |= search.values.has_overflowed;
    Ok(offsets)
}

/// Returns the first of `offsets` that still has a record. A side may have removed a value and its
/// tombstone since the value was read.
async fn first_present(
    context: Context<'_>,
    route: &Route,
    offsets: &[i64],
) -> Result<Option<i64>, Failure> {
    let (Some(first), Some(last)) = (offsets.first(), offsets.last()) else {
        return Ok(None);
    };
    let mut reader = Reader::new(context, route.clone(), *first..last + 1);
    while let Some(batch) = reader.next().await? {
        let mut present = batch.records().into_iter().flatten().map(|it| it.offset);
        let is_wanted = |it: &i64| *it >= reader.log_start && offsets.binary_search(it).is_ok();
        if let Some(offset) = present.find(is_wanted) {
            return Ok(Some(offset));
        }
    }
    Ok(None)
}
