//! Rebuilding partitions from a journal replay, and snapshotting them for its checkpoints.

use super::cleanable::Compacted;
use super::offset::Offset;
use super::partition::Partition;
use super::partitions::{Partitions, partition_at};
use super::snapshot;
use thalweg_journal::{EntryHead, Index, LostRange, Replay, Snapshots, StreamId};

/// Returns whether the stream is a partition rather than an internal stream.
fn is_partition(stream: StreamId) -> bool {
    stream.0 >= StreamId::FIRST_FREE
}

impl Replay for Partitions {
    fn restored(&mut self, stream: StreamId, first: Index, end: Index, snapshot: &[u8]) {
        if !is_partition(stream) {
            return;
        }
        let started = self.started;
        let state = if snapshot.is_empty() {
            Some(Default::default())
        } else {
            snapshot::decode(snapshot, started)
        };
        let is_unreadable = state.is_none();
        let state = state.unwrap_or_default();
        let mut count = self.producer_count;
        let partition = self.found_at_recovery(stream);
        let before = partition.producers.len();
        partition.local_start = first.into();
        partition.end = end.into();
        partition.high_watermark = end.into();
        partition.epoch = state.epochs.latest().unwrap_or(partition.epoch);
        partition.epochs = state.epochs;
        partition.producers = state.producers;
        partition.transactions = state.transactions;
        count.loaded(before, partition);
        self.producer_count = count;
        if is_unreadable {
            self.unreadable.push(stream);
            self.start_rebuild(stream, first.into());
        }
        match state.compacted {
            Some(saved) if saved < Offset(0) => self.start_rebuild(stream, Offset(!saved.0)),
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
        if let Some(forgotten) = state.notes.forgotten {
            let compacted = self.compacted.entry(stream).or_default();
            compacted.forgotten = forgotten;
            compacted.is_exact = state.notes.is_exact;
        }
        (self.set_aside.expiring).extend(state.notes.expires.then_some(stream));
        (self.unclean.reconciled).extend(state.notes.reconciled.map(|epoch| (stream, epoch)));
        self.unclean.unproven.remove(&stream);
        (self.unclean.unproven).extend(state.notes.is_unproven.then_some(stream));
    }

    fn entry(&mut self, head: &EntryHead) {
        if !is_partition(head.stream) {
            return;
        }
        let started = self.started;
        // A new partition starts at 0. Any records before `head` were lost rather than deleted, or
        // there would be a trim row. The log start stays at 0, so that reading them reports the
        // loss.
        let mut count = self.producer_count;
        let mut partition = self.found_at_recovery(head.stream);
        let end = partition.end;
        if Offset::from(head.first) > end {
            self.start_rebuild(head.stream, end);
            partition = self.found_at_recovery(head.stream);
        }
        let before = partition.producers.len();
        partition.recovered(head, started);
        count.loaded(before, partition);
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
        // A round that began after the newest snapshot may have written the entry.
        if let Some(compacted) = self.compacted.get_mut(&stream).filter(|it| it.is_exact) {
            compacted.forgotten = compacted.forgotten.max(end.into());
        }
    }

    fn trimmed(&mut self, stream: StreamId, first: Index) {
        if !is_partition(stream) {
            return;
        }
        // The trim row may be all that is left of the partition.
        self.found_at_recovery(stream);
        self.start_at(self.slot_of[&stream] as usize, first.into());
    }

    fn cut(&mut self, stream: StreamId, end: Index) {
        if !is_partition(stream) {
            return;
        }
        self.found_at_recovery(stream);
        self.truncate_state(self.slot_of[&stream] as usize, end.into());
    }

    fn dropped(&mut self, stream: StreamId) {
        self.forget(stream);
    }

    fn lost(&mut self, stream: StreamId, end: Index) {
        if is_partition(stream) {
            let lost_from = self.found_at_recovery(stream).end;
            self.start_rebuild(stream, lost_from);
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
    /// Advances the log start offset (`Partition::start_at`) and updates the producer count.
    pub(super) fn start_at(&mut self, slot: usize, start: Offset) {
        let partition = partition_at(&mut self.slots, slot);
        let producers = partition.producers.len();
        partition.start_at(start);
        self.producer_count.changed(producers, partition);
    }

    /// Truncates a partition's in-memory state to `end`. Must accompany `Journal::truncate`, or a
    /// snapshot would describe removed records.
    pub(super) fn truncate_state(&mut self, slot: usize, end: Offset) {
        let partition = partition_at(&mut self.slots, slot);
        let (stream, producers) = (partition.stream, partition.producers.len());
        partition.truncate(end);
        self.producer_count.changed(producers, partition);
        if let Some(set) = partition.set() {
            self.pending.truncate(set, stream, end);
        }
        if let Some(compacted) = self.compacted.get_mut(&stream) {
            compacted.until = compacted.until.min(end);
            compacted.forgotten = compacted.forgotten.min(end);
            compacted.is_changed = true;
            compacted.refill.on_records_replaced();
        }
        self.set_aside.end_job(stream);
        self.damage.remove(stream, end, Offset(i64::MAX));
        self.damage.on_replaced(stream, end);
        let rebuild = self.damage.rebuilds.get_mut(&stream);
        if let Some(state) = rebuild.filter(|state| state.end >= end) {
            // The missing rows are among the truncated ones.
            state.truncate(end);
            self.finish_rebuild(stream);
        }
    }
}

impl Partition {
    /// Truncates the offsets, leader epochs, producers and transactions to `end`.
    fn truncate(&mut self, end: Offset) {
        if end >= self.end {
            return;
        }
        self.on_records_changed();
        self.end = end;
        self.local_start = self.local_start.min(end);
        self.high_watermark = self.high_watermark.min(end);
        self.recovered_end = self.recovered_end.min(end);
        self.arrivals.truncate(end);
        self.epochs.truncate(end);
        self.producers.truncate(end);
        if let Some(transactions) = &mut self.transactions {
            transactions.truncate(end);
        }
    }
}

impl Snapshots for Partitions {
    fn snapshot(&self, stream: StreamId, out: &mut Vec<u8>) {
        let Some(partition) = self.find(stream) else {
            return;
        };
        let compacted = self.compacted.get(&stream);
        let former = self.damage.formerly_compacted.get(&stream).copied();
        let notes = snapshot::Notes {
            forgotten: compacted.map(Compacted::forgotten_to_store).max(former),
            is_exact: compacted.is_some_and(|it| it.is_exact),
            expires: self.set_aside.expiring.contains(&stream),
            reconciled: self.unclean.reconciled.get(&stream).copied(),
            is_unproven: self.unclean.unproven.contains(&stream),
        };
        if let Some(state) = self.damage.rebuilds.get(&stream) {
            // Save the known-good state, with the epochs of the whole log. Its end is stored
            // bit-inverted in place of the compaction offset: older versions can read that, and
            // merely compact the partition from its start.
            let mut saved = state.clone();
            saved.epochs = partition.epochs.clone();
            snapshot::encode(&saved, notes, &self.producer_clock, out);
            return snapshot::encode_compacted(Offset(!state.end.0), out);
        }
        snapshot::encode(partition, notes, &self.producer_clock, out);
        match compacted {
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
    use crate::offset::LeaderEpoch;
    use crate::producer_expiry::LastWrite;
    use crate::producers::ProducerBatch;
    use thalweg_base::Ticks;

    #[test]
    fn truncation_rolls_back_epochs_and_producers_with_the_records() {
        let mut partition = Partition::new(StreamId(16), LeaderEpoch(3), Arc::default());
        let batches = [(1, 5, 0), (1, 5, 10), (2, 6, 0), (3, 5, 20)];
        for (number, (epoch, id, base_sequence)) in batches.into_iter().enumerate() {
            let base = Offset(number as i64 * 10);
            let claim = ProducerBatch {
                id,
                epoch: 0,
                base_sequence,
                count: 10,
            };
            partition.epochs.note(LeaderEpoch(epoch), base);
            partition
                .producers
                .note(&claim, base, -1, LastWrite::Unsaved(Ticks(1)));
            partition.end = base.plus(10);
        }
        partition.high_watermark = Offset(30);

        partition.truncate(Offset(20));

        assert_eq!(partition.end, Offset(20));
        assert_eq!(partition.high_watermark, Offset(20));
        assert_eq!(partition.epochs.latest(), Some(LeaderEpoch(1)));
        let left = partition.producers.iter();
        let left: Vec<_> = left.map(|it| (it.id, it.last_sequence())).collect();
        assert_eq!(left, [(5, 19)]);
    }
}
