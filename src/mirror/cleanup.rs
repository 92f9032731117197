//! Finds out whether retention and compaction explain the records that only one side has.

use crate::batches::Reader;
use crate::checkpoint::Checkpoint;
use crate::compare::{Pair, Scope, compare_all};
use crate::configs::Described;
use crate::copies::Situation;
use crate::partitions::{Bound, offset_of, partition_size};
use crate::routing::Route;
use crate::tasks::Context;
use crate::validate::Subject;
use thalweg_base::failure::Failure;

/// What the comparison of a partition's cleanup on both sides has found.
pub enum Cleanup {
    Equal,
    /// Only the source has expired records, because it deletes whole segments.
    Expired,
    /// There were too many keys to compare.
    Unknown,
    /// The copy differs for this reason, and only a new copy can correct that.
    Different(String),
}

/// Examines the records below the target's log start that the source still has.
pub async fn check_log_start(
    context: Context<'_>,
    pair @ Pair { source, target }: &Pair,
    configs: &Described,
) -> Result<Cleanup, Failure> {
    let first = offset_of(&context, source, Bound::LogStart).await?;
    let end = offset_of(&context, target, Bound::LogStart).await?;
    let mut deleted = Reader::new(context, source.clone(), first..end);
    deleted.fill().await?;
    if deleted.peek().is_none() {
        return Ok(Cleanup::Equal);
    }
    if let Some(retention_ms) = configs.retention("retention.ms")
        && has_expired(context, source, deleted, retention_ms).await?
    {
        return Ok(Cleanup::Expired);
    }
    // Retention leaves at least the limit.
    if let Some(limit) = configs.retention("retention.bytes")
        && partition_size(&context, target).await? >= limit
    {
        return Ok(Cleanup::Expired);
    }
    if configs.is_compacted() {
        let copied = offset_of(&context, target, Bound::HighWatermark).await?;
        let mut scope = Scope::of_keys(copied, None);
        scope.retained_ms = configs.only_compacted_for_ms();
        match compare_all(context, pair, scope).await? {
            outcome if outcome.difference.is_some() => {}
            outcome if outcome.is_incomplete => return Ok(Cleanup::Unknown),
            outcome if outcome.deleted_on_target > 0 => return Ok(Cleanup::Expired),
            _ => return Ok(Cleanup::Equal),
        }
    }
    Ok(Cleanup::Different(format!(
        "the target has deleted offsets {first} to {} of {}:{}, which the source still retains",
        end - 1,
        source.topic,
        source.index
    )))
}

/// Returns whether all batches of a range that begins at the log start have expired.
async fn has_expired(
    context: Context<'_>,
    route: &Route,
    mut range: Reader<'_>,
    retention_ms: i64,
) -> Result<bool, Failure> {
    let retained_ms = context.net.wall_ms() - retention_ms + 1;
    let first_retained = offset_of(&context, route, Bound::Timestamp(retained_ms)).await?;
    if first_retained >= 0 {
        return Ok(first_retained >= range.end);
    }
    // Kafka searches one segment, and finds nothing if its only match is below the log start.
    while let Some(batch) = range.next().await? {
        if batch.header.max_timestamp >= retained_ms {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Compares a partition that may have missed a tombstone, or compacted what the source now keeps.
pub async fn check_compaction(
    context: Context<'_>,
    situation: &Situation,
    subject: &Subject,
    checkpoint: &Checkpoint,
    rate: Option<u64>,
) -> Result<Cleanup, Failure> {
    let (target, end) = (&subject.pair.target, checkpoint.offset);
    let needs_all = situation.has_ended_compaction(&situation.copy(&target.topic)?);
    if !checkpoint.has_gap && !needs_all {
        return Ok(Cleanup::Equal);
    }
    context.info(format!(
        "comparing the keys of {}:{}",
        target.topic, target.index
    ));
    let outcome = compare_all(context, &subject.pair, Scope::of_keys(end, rate)).await?;
    let lacking = outcome.compacted_on_target.filter(|_| needs_all);
    Ok(match (lacking, outcome.difference) {
        (Some(offset), _) => Cleanup::Different(format!(
            "{target} lacks offset {offset}, which it has compacted before the source's \
             cleanup.policy changed"
        )),
        (None, Some(difference)) => Cleanup::Different(format!(
            "in {}:{}, {difference}. The source has probably removed a tombstone before it was \
             copied",
            target.topic, target.index
        )),
        (None, None) if outcome.is_incomplete => Cleanup::Unknown,
        (None, None) => Cleanup::Equal,
    })
}
