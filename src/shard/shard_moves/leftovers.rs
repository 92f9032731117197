//! Compares the copies that an interrupted move has left with their partitions, at the next start.
//!
//! The partition's shard may have been damaged or restored from a backup meanwhile. A partition
//! without a replica set has no election that would show this, so its shard must confirm that it
//! has the records before their copy is deleted.

use std::collections::BTreeSet;

use super::protocol::ShardMoveMessage;
use crate::machine::Shard;
use thalweg_base::ShardId;
use thalweg_journal::StreamId;
use thalweg_log::{History, Overlap};

impl Shard {
    /// Notes which of the former replicas that a start has found must wait for a comparison.
    pub(crate) fn note_leftovers(&mut self, former: &[StreamId]) {
        let is_due = !self.lifecycle.has_started && !former.is_empty();
        let Some(image) = self.metadata.image().filter(|_| is_due) else {
            return;
        };
        let journal = &self.replicas.journal;
        let has_records = |it: &StreamId| journal.range(*it).is_some_and(|(from, end)| from < end);
        let streams = BTreeSet::from_iter(former.iter().copied().filter(has_records));
        for (_, at) in image.locate(&streams) {
            if at.set.is_none() && self.config.shards.contains(&at.shard) {
                self.shard_moves.leftovers.insert(at.stream, at.shard);
            }
        }
    }

    /// Requests the comparisons. All shards must have opened their partitions.
    pub(crate) fn compare_leftovers(&mut self) {
        self.shard_moves.leftovers.retain(|stream, owner| {
            let Some(copy) = self.replicas.partitions.stored_history(*stream) else {
                return false;
            };
            let request = ShardMoveMessage::Compare(self.id, copy);
            self.turn.send_shard_move(*owner, request);
            true
        });
    }

    pub(super) fn on_compare_request(&mut self, from: ShardId, copy: &History) {
        let range = self.replicas.journal.range(copy.stream);
        let is_expired = range.is_some_and(|(first, _)| copy.end <= first.into());
        let has_all = self.replicas.journal.damage().is_empty()
            && (is_expired || self.replicas.partitions.overlap(copy) == Overlap::Until(copy.end));
        let stream = copy.stream;
        (self.turn).send_shard_move(from, ShardMoveMessage::Compared { stream, has_all });
    }

    pub(super) fn on_compared(&mut self, stream: StreamId, has_all: bool) {
        self.shard_moves.leftovers.remove(&stream);
        (self.shard_moves.lacking).extend((!has_all).then_some(stream));
        self.empty_former_replicas();
    }
}
