//! How partitions are rebuilt from a journal, and what they give it to keep.

use super::dirt::Compacted;
use super::epochs::Epochs;
use super::offset::Offset;
use super::partition::Partition;
use super::partitions::{Partitions, partition_at};
use super::producers::{Kept, Producers, Restored};
use super::snapshot;
use crate::base::is_planted;
use crate::journal::{EntryHead, Index, LostRange, Replay, Snapshots, StreamId};

/// The journal's own streams and the metadata's are not partitions.
fn is_partition(stream: StreamId) -> bool {
    stream.0 >= StreamId::FIRST_FREE
}

impl Replay for Partitions {
    fn restored(&mut self, stream: StreamId, first: Index, end: Index, snapshot: &[u8]) {
        if !is_partition(stream) {
            return;
        }
        let started = self.started;
        let state = match snapshot.is_empty() {
            true => Some(Default::default()),
            false => snapshot::decode(snapshot, started),
        };
        let is_unreadable = state.is_none();
        let state = state.unwrap_or_default();
        let mut count = self.producer_count;
        let partition = self.found_at_recovery(stream);
        let before = partition.producers.len();
        partition.log_start = first.into();
        partition.end = end.into();
        partition.high_watermark = end.into();
        partition.epoch = state.epochs.latest().unwrap_or(partition.epoch);
        partition.epochs = state.epochs;
        partition.producers = state.producers;
        partition.transactions = state.transactions;
        count.changed(before, &mut partition.producers);
        self.producer_count = count;
        if is_unreadable {
            self.unreadable.push(stream);
            self.begin_rebuild(stream, first.into());
        }
        match state.compacted {
            Some(saved) if saved < Offset(0) => self.begin_rebuild(stream, Offset(!saved.0)),
            Some(until) => {
                let compacted = Compacted {
                    until,
                    is_mixed: until == Offset(0),
                    ..Compacted::default()
                };
                self.compacted.insert(stream, compacted);
            }
            None => {}
        }
    }

    fn entry(&mut self, head: &EntryHead) {
        if !is_partition(head.stream) {
            return;
        }
        let started = self.started;
        // One that is not known yet begins at 0: what lies before `head`, if anything does, is lost
        // and was not deleted, or a note would have said so. So the log start stays in front of it,
        // and a reader from there is told.
        let mut count = self.producer_count;
        let mut partition = self.found_at_recovery(head.stream);
        let end = partition.end;
        if Offset::from(head.first) > end {
            self.begin_rebuild(head.stream, end);
            partition = self.found_at_recovery(head.stream);
        }
        let before = partition.producers.len();
        partition.recovered(head, started);
        count.changed(before, &mut partition.producers);
        self.producer_count = count;
        if head.is_gap_marker() {
            self.note_gap_marker(head);
        }
    }

    fn damaged(&mut self, lost: LostRange) {
        self.damage.note(lost);
    }

    fn rewritten(&mut self, stream: StreamId, end: Index) {
        self.damage.note_rewritten(stream, end.into());
    }

    fn trimmed(&mut self, stream: StreamId, first: Index) {
        if !is_partition(stream) {
            return;
        }
        // All entries may be gone, and the note alone be left.
        self.found_at_recovery(stream);
        self.begin_at(self.places[&stream] as usize, first.into());
    }

    fn cut(&mut self, stream: StreamId, end: Index) {
        if !is_partition(stream) {
            return;
        }
        self.found_at_recovery(stream);
        self.cut_at(self.places[&stream] as usize, end.into());
    }

    fn dropped(&mut self, stream: StreamId) {
        self.forget(stream);
    }

    fn lost(&mut self, stream: StreamId, end: Index) {
        if is_partition(stream) {
            let lost_from = self.found_at_recovery(stream).end;
            self.begin_rebuild(stream, lost_from);
            let partition = self.found_at_recovery(stream);
            partition.end = end.into();
            partition.high_watermark = end.into();
            self.cut_short.push(stream);
            if self.damage.is_tracked {
                self.damage.lost_tails.insert(stream, lost_from);
            }
        }
        self.metadata_cut_short |= [StreamId::METADATA, StreamId::QUORUM].contains(&stream);
    }
}

impl Partitions {
    /// See `Partition::begin_at`.
    pub(super) fn begin_at(&mut self, place: usize, start: Offset) {
        let partition = partition_at(&mut self.slots, place);
        let producers = partition.producers.len();
        partition.begin_at(start);
        self.producer_count
            .changed(producers, &mut partition.producers);
    }

    /// Records from `end` on are given up, and all that is known of them: others may follow there.
    /// Goes with `Journal::cut`, or a snapshot would tell of records that are gone.
    pub(super) fn cut_at(&mut self, place: usize, end: Offset) {
        let partition = partition_at(&mut self.slots, place);
        let (stream, producers) = (partition.stream, partition.producers.len());
        partition.cut(end);
        self.producer_count
            .changed(producers, &mut partition.producers);
        if let Some(set) = partition.set() {
            self.pending.cut(set, stream, end);
        }
        if let Some(compacted) = self.compacted.get_mut(&stream) {
            compacted.until = compacted.until.min(end);
            compacted.forgotten = compacted.forgotten.min(end);
            compacted.is_changed = true;
        }
        self.damage.remove(stream, end, Offset(i64::MAX));
        let rebuild = self.damage.rebuilds.get_mut(&stream);
        if let Some(state) = rebuild.filter(|state| state.end >= end) {
            // The missing rows are among the truncated ones.
            state.cut(end);
            self.finish_rebuild(stream);
        }
    }
}

impl Partition {
    /// What `Partitions::cut_at` does to the partition itself.
    fn cut(&mut self, end: Offset) {
        if end >= self.end {
            return;
        }
        self.end = end;
        self.log_start = self.log_start.min(end);
        self.high_watermark = self.high_watermark.min(end);
        self.found = self.found.min(end);
        let mut epochs = Epochs::default();
        for known in self.epochs.iter().filter(|known| known.start < end) {
            epochs.note(known.epoch, known.start);
        }
        self.epochs = epochs;
        let mut producers = Producers::default();
        for known in self.producers.iter() {
            let batches = known.batches();
            let is_kept = |batch: &Kept| {
                batch.base_offset < end || is_planted("producer state not taken back")
            };
            let kept = batches.partition_point(is_kept);
            // One of which no batch is left may begin anew, as if it had never written. One that
            // had none was shut out by the end of a transaction.
            if kept > 0 || batches.is_empty() {
                let restored = Restored {
                    id: known.id,
                    epoch: known.epoch,
                    coordinator_epoch: known.coordinator_epoch,
                    batches: &batches[..kept],
                };
                producers.restore(restored, known.seen());
            }
        }
        self.producers = producers;
        if let Some(transactions) = &mut self.transactions {
            transactions.cut(end);
        }
    }
}

impl Snapshots for Partitions {
    fn snapshot(&self, stream: StreamId, out: &mut Vec<u8>) {
        let Some(partition) = self.find(stream) else {
            return;
        };
        if let Some(state) = self.damage.rebuilds.get(&stream) {
            // The state that is known to be right, with the epochs of the whole log. The offset
            // that it reaches takes the place of compaction's, inverted: older versions can read
            // that, and merely compact the partition from its start.
            let mut saved = state.clone();
            saved.epochs = partition.epochs.clone();
            snapshot::encode(&saved, out);
            return snapshot::encode_compacted(Offset(!state.end.0), out);
        }
        snapshot::encode(partition, out);
        match self.compacted.get(&stream) {
            // Older versions write no 0, and read it as a partition that was never compacted.
            Some(it) if it.is_mixed => snapshot::encode_compacted(Offset(0), out),
            Some(it) if it.until > Offset(0) => snapshot::encode_compacted(it.until, out),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::base::Ticks;
    use crate::log::offset::LeaderEpoch;
    use crate::log::producers::Claim;

    #[test]
    fn a_cut_takes_back_epochs_and_producers_with_the_records() {
        let mut partition = Partition::new(StreamId(16), LeaderEpoch(3), Arc::default());
        let batches = [(1, 5, 0), (1, 5, 10), (2, 6, 0), (3, 5, 20)];
        for (number, (epoch, id, base_sequence)) in batches.into_iter().enumerate() {
            let base = Offset(number as i64 * 10);
            let claim = Claim {
                id,
                epoch: 0,
                base_sequence,
                count: 10,
            };
            partition.epochs.note(LeaderEpoch(epoch), base);
            partition.producers.note(&claim, base, -1, Ticks(1));
            partition.end = base.plus(10);
        }
        partition.high_watermark = Offset(30);

        partition.cut(Offset(20));

        assert_eq!(partition.end, Offset(20));
        assert_eq!(partition.high_watermark, Offset(20));
        assert_eq!(partition.epochs.latest(), Some(LeaderEpoch(1)));
        let left = partition.producers.iter();
        let left: Vec<_> = left.map(|it| (it.id, it.last_sequence())).collect();
        assert_eq!(left, [(5, 19)]);
    }
}
