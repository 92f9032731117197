//! Finds out whether retention and compaction explain the records that only one side has.

use crate::batches::{Batch, Reader};
use crate::checkpoint::Checkpoint;
use crate::client::Route;
use crate::compare::{Pair, Scope, compare_all};
use crate::configs::Described;
use crate::copies::Situation;
use crate::partitions::partition_size;
use crate::tasks::Context;
use crate::validate::{Subject, Survey};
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

/// Returns the batch that a range ends with, or else any of its batches.
async fn last_or_any_batch(
    context: Context<'_>,
    route: &Route,
    offsets: std::ops::Range<i64>,
) -> Result<Option<Batch>, Failure> {
    let last = offsets.end - 1..offsets.end;
    match Reader::new(context, route.clone(), last).next().await? {
        Some(batch) => Ok(Some(batch)),
        None => Reader::new(context, route.clone(), offsets).next().await,
    }
}

/// Examines the records below the target's log start that the source still has.
pub async fn check_log_start(
    context: Context<'_>,
    pair @ Pair { source, target }: &Pair,
    survey: &Survey,
    configs: &Described,
) -> Result<Cleanup, Failure> {
    let (first, end) = (survey.source.start, survey.target.start);
    if first >= end {
        return Ok(Cleanup::Equal);
    }
    let Some(batch) = last_or_any_batch(context, source, first..end).await? else {
        return Ok(Cleanup::Equal);
    };
    let age_ms = context
        .net
        .wall_ms()
        .saturating_sub(batch.header.max_timestamp);
    let is_expired = configs
        .retention("retention.ms")
        .is_some_and(|it| age_ms >= it);
    if is_expired {
        return Ok(Cleanup::Expired);
    }
    // Retention leaves at least the limit, but compaction may have reduced the size since.
    let divisor = if configs.is_compacted() { 2 } else { 1 };
    if let Some(limit) = configs.retention("retention.bytes")
        && partition_size(&context, target).await? >= limit / divisor
    {
        return Ok(Cleanup::Expired);
    }
    if configs.is_compacted() {
        let scope = Scope {
            end: survey.target.end,
            is_compacted: true,
            is_growing: true,
            rate: None,
            retained_ms: configs.only_compacted_for_ms(),
        };
        match compare_all(context, pair, scope).await? {
            outcome if outcome.difference.is_some() => {}
            outcome if outcome.is_incomplete => return Ok(Cleanup::Unknown),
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

/// Compares a partition that may have missed a tombstone, or compacted what the source now keeps.
pub async fn check_compaction(
    context: Context<'_>,
    situation: &Situation,
    subject: &Subject,
    checkpoint: &Checkpoint,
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
    let scope = Scope {
        end,
        is_compacted: true,
        is_growing: true,
        rate: None,
        retained_ms: None,
    };
    let outcome = compare_all(context, &subject.pair, scope).await?;
    Ok(
        match (
            outcome.compacted_on_target.filter(|_| needs_all),
            outcome.difference,
        ) {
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
        },
    )
}
