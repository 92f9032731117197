//! Handles the offsets that the source has compacted before they were copied. They may have held a
//! transaction's marker (see `chunk`), or a tombstone (see `keys`).

use super::{Copier, PartitionKey, Phase};
use crate::checkpoint::Checkpoint;
use crate::chunk::{self, Vanished};
use crate::compare::{Outcome, Pair, Scope};
use crate::gap_marker::marker_missed;
use thalweg_base::Ticks;
use thalweg_base::failure::Failure;

/// A partition whose keys are to be compared.
pub struct GapCheck {
    pub key: PartitionKey,
    pub pair: Pair,
    pub scope: Scope,
    gaps: u64,
}

impl Copier {
    /// Returns a partition whose chunk waits because a transaction may have ended in its gap.
    pub fn plan_doubt(&self) -> Option<(PartitionKey, Pair, Checkpoint)> {
        self.appendable.values().flatten().find_map(|key| {
            let partition = self.partitions.get(key)?;
            partition.queued.as_ref()?.chunk.doubtful.as_ref()?;
            Some((*key, partition.pair.clone()?, partition.tail.clone()?))
        })
    }

    pub fn on_doubt_resolved(
        &mut self,
        (key, examined): (PartitionKey, &Checkpoint),
        result: Result<Vanished, Failure>,
        (now, now_ms): (Ticks, i64),
    ) {
        let Some(partition) = self.live(key) else {
            return;
        };
        let is_same = partition
            .tail
            .as_ref()
            .is_some_and(|it| it.offset == examined.offset);
        let Some(mut queued) = partition.queued.take_if(|it| it.chunk.doubtful.is_some()) else {
            return;
        };
        let vanished = match result {
            _ if !is_same || partition.phase != Phase::Valid => return,
            Ok(vanished) => vanished,
            Err(failure) => return self.fail(key, failure.message, now),
        };
        let copy = &self.topics[&key.topic].copy;
        let has_markers = examined.has_missed_no_marker(copy.delete_retention_ms, now_ms);
        let aborts = chunk::aborts(&queued.chunk, examined, &vanished.producers, now_ms);
        // An abort in a backup may hide committed records that only the backup still has.
        match aborts.filter(|_| !copy.binding.keep) {
            _ if vanished.producers.is_empty() => {}
            Some(aborts) => queued.chunk = aborts,
            None if has_markers || vanished.are_deleted_on_target => {}
            None => return self.stop(key.topic, marker_missed(key.index, examined.offset), true),
        }
        queued.chunk.doubtful = None;
        self.enqueue(key, queued);
    }

    /// Returns a partition that has caught up, and may have missed a tombstone.
    pub fn plan_gap_check(&self, now: Ticks) -> Option<GapCheck> {
        self.partitions.iter().find_map(|(key, partition)| {
            let checkpoint = partition.checkpoint.as_ref().filter(|it| it.has_gap)?;
            // The tail must have no gap that the comparison would not reach.
            let is_due = partition.phase == Phase::Valid
                && partition.verify_at <= now
                && partition.tail.as_ref()?.offset >= checkpoint.source_end
                && !partition.chunks().any(|it| it.after.has_gap);
            Some(GapCheck {
                key: *key,
                pair: partition.pair.clone().filter(|_| is_due)?,
                scope: Scope::of_keys(checkpoint.offset, self.rate),
                gaps: partition.gaps,
            })
        })
    }

    pub fn on_gap_checked(
        &mut self,
        check: &GapCheck,
        result: Result<Outcome, Failure>,
        now: Ticks,
    ) {
        let (key, timing) = (check.key, self.timing);
        let Some(partition) = self.live(key) else {
            return;
        };
        // A partition that is compacted right behind its end is not read again and again.
        partition.verify_at = now + timing.stale;
        match result {
            Ok(Outcome {
                difference: Some(difference),
                ..
            }) => {
                let reason = format!(
                    "in partition {}, {difference}. The source has probably removed a tombstone \
                     before it was copied (delete.retention.ms)",
                    key.index
                );
                self.stop(key.topic, reason, true);
            }
            Ok(outcome) if outcome.is_incomplete => {
                partition.verify_at = Ticks::MAX;
                self.messages
                    .push(format!("{} has too many keys to verify", check.pair.target));
            }
            Ok(_) if partition.gaps == check.gaps && partition.phase != Phase::Validating => {
                let checkpoints = [&mut partition.checkpoint, &mut partition.tail];
                checkpoints
                    .into_iter()
                    .flatten()
                    .for_each(|it| it.has_gap = false);
            }
            Ok(_) | Err(_) => partition.verify_at = now + timing.topics,
        }
    }
}
