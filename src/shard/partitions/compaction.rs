//! Drives log compaction: the shard picks the partitions, and another thread does the work.

use crate::message::Message;
use crate::turn::Turn;
use thalweg_base::{ByteCount, Ticks};
use thalweg_cluster::Metadata;
use thalweg_log::{MapCapacity, RetentionTime, SetId, Worked};
use thalweg_runtime::Errand;

use super::ReplicaManager;

impl ReplicaManager {
    /// Finds the partitions that need compaction.
    pub fn check_compaction(&mut self, time: RetentionTime) {
        let (partitions, journal) = (&mut self.partitions, &mut self.journal);
        self.compactor.poll(partitions, journal, time);
    }

    /// Starts compacting the next partition, unless a round is in progress. `has_full_isr` tests
    /// whether all replicas of a set are in the ISR. `memory` limits the key map.
    pub fn start_compaction(
        &mut self,
        time: RetentionTime,
        has_full_isr: &dyn Fn(SetId) -> bool,
        memory: ByteCount,
    ) {
        let (partitions, journal) = (&mut self.partitions, &mut self.journal);
        let limits = MapCapacity::within(memory);
        (self.compactor).begin(partitions, journal, time, has_full_isr, limits);
    }

    /// Returns the partition that is being compacted.
    #[cfg(feature = "testing")]
    pub fn compacting(&self) -> Option<thalweg_journal::StreamId> {
        self.compactor.current()
    }

    /// Returns true if a compaction round has finished or the next one can start.
    pub fn has_compaction_work(&self, now: Ticks) -> bool {
        !self.compacted.is_empty() || self.compactor.has_more(&self.journal, now)
    }

    /// Advances compaction by one step. Runs once per turn while a round is in progress.
    #[inline(never)]
    pub(super) fn compact(&mut self, turn: &mut Turn) {
        self.compactor.cancel_outdated_round(&self.partitions);
        let (work, ended) = self.compactor.step(&mut self.journal, turn.now.ticks);
        if let Some(work) = work {
            let run = move || Message::Compacted(Box::new(work.run()));
            turn.chores.push(Errand(Box::new(run)));
        }
        if let Some(round) = ended {
            self.partitions.end_round(&mut self.journal, &round);
            self.compacted.push(round);
        }
    }

    /// Handles the result of a compaction step from the worker thread.
    pub fn compacted(&mut self, worked: Worked) {
        self.compactor.worked(worked, &mut self.journal);
    }

    /// Logs the rounds that have ended, at DEBUG: they are routine, and may come every few seconds.
    pub fn report_compaction(&mut self, metadata: Option<&Metadata>, now: Ticks) {
        for round in self.compacted.drain(..) {
            let mut topics = metadata.into_iter().flat_map(Metadata::topics);
            let name = topics.find_map(|topic| {
                let mut locations = topic.partitions();
                let found = locations.find(|it| it.stream == round.task.stream)?;
                Some(format!("{}-{}", topic.name, found.partition))
            });
            if let Some(offset) = round.too_large {
                thalweg_base::warn!(
                    partition = name.as_deref().unwrap_or("deleted"),
                    offset = offset.0,
                    "compaction cannot decompress a batch within {}, and keeps it and all newer \
                     tombstones: give the broker more memory",
                    self.partitions.decompressed_bytes_max()
                );
            }
            let (before, after) = (round.before, round.after);
            thalweg_base::debug!(
                partition = name.as_deref().unwrap_or("deleted"),
                until = round.learned.0,
                records = before.records,
                records_kept = after.records,
                bytes = before.bytes,
                bytes_kept = after.bytes,
                took_ms = now.since(round.began).0 / 1_000_000,
                "compacted"
            );
        }
    }
}
