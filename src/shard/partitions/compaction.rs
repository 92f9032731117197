//! Compaction between turns: the partitions decide, another thread does the work.

use crate::base::{ByteCount, Ticks};
use crate::cluster::Metadata;
use crate::log::{RetentionTime, Room, SetNumber, Worked};
use crate::runtime::Errand;
use crate::shard::message::Message;
use crate::shard::turn::Turn;

use super::Owner;

impl Owner {
    /// Looks which partitions need it.
    pub fn look_for_compaction(&mut self, time: RetentionTime) {
        let (partitions, journal) = (&mut self.partitions, &mut self.journal);
        self.compactor.look(partitions, journal, time);
    }

    /// Begins with the next one, if none is being compacted. `has_all`: all replicas of the set are
    /// in sync. `memory` is for its keys.
    pub fn begin_compaction(
        &mut self,
        time: RetentionTime,
        has_all: &dyn Fn(SetNumber) -> bool,
        memory: ByteCount,
    ) {
        let (partitions, journal) = (&mut self.partitions, &mut self.journal);
        let room = Room::within(memory);
        (self.compactor).begin(partitions, journal, time, has_all, room);
    }

    /// A round has ended, or the next may begin.
    pub fn has_compaction_news(&self, now: Ticks) -> bool {
        !self.compacted.is_empty() || self.compactor.has_more(&self.journal, now)
    }

    /// Takes it further, once in every turn.
    pub(super) fn compact(&mut self, turn: &mut Turn) {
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

    /// Another thread has done its part.
    pub fn compacted(&mut self, worked: Worked) {
        self.compactor.worked(worked, &mut self.journal);
    }

    /// Logs the rounds that have ended, at DEBUG: they are routine, and may come every few seconds.
    pub fn report_compaction(&mut self, known: Option<&Metadata>, now: Ticks) {
        for round in self.compacted.drain(..) {
            let mut topics = known.into_iter().flat_map(Metadata::topics);
            let place = topics.find_map(|topic| {
                let mut places = topic.partitions();
                let own = places.find(|place| place.stream == round.task.stream)?;
                Some(format!("{}-{}", topic.name, own.partition))
            });
            let (before, after) = (round.before, round.after);
            tracing::debug!(
                partition = place.as_deref().unwrap_or("deleted"),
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
