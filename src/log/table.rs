//! The partition table: creating, configuring, finding and deleting partitions.

use std::ops::Range;
use std::sync::Arc;

use super::config::TopicConfig;
use super::error::LogError;
use super::offset::LeaderEpoch;
use super::partition::Partition;
use super::partitions::{Partitions, partition_at};
use super::set_aside::CopyId;
use thalweg_base::ByteCount;
use thalweg_journal::{Journal, JournalError, StreamId};

impl Partitions {
    pub fn count(&self) -> usize {
        self.slot_of.len() - self.set_aside_count()
    }

    pub fn contains(&self, stream: StreamId) -> bool {
        self.slot_of.contains_key(&stream)
    }

    /// Returns the bytes of the partitions that this node leads among these slots of the table,
    /// and the next slot if there is one.
    pub fn led_sizes(
        &self,
        journal: &Journal,
        slots: Range<usize>,
    ) -> (Vec<(StreamId, ByteCount)>, Option<usize>) {
        let next = Some(slots.end).filter(|end| *end < self.slots.len());
        let all = slots.map_while(|slot| self.slots.get(slot)).flatten();
        let led = all.filter(|partition| !partition.is_led_elsewhere(&self.led));
        let sizes = led.map(|it| (it.stream, journal.stream_bytes(it.stream)));
        (sizes.collect(), next)
    }

    /// Returns the streams whose producer state was lost to an unreadable checkpoint.
    pub fn unreadable(&self) -> &[StreamId] {
        &self.unreadable
    }

    /// Returns the streams that may have lost their last records to damage. They continue past any
    /// offset that may have been assigned, and fetching the skipped offsets is an error.
    pub fn cut_short(&self) -> &[StreamId] {
        &self.cut_short
    }

    /// Returns whether the metadata, stored in shard 0's journal, may have lost its latest changes.
    pub fn is_metadata_cut_short(&self) -> bool {
        self.metadata_cut_short
    }

    /// Reconciles the recovered partitions with the metadata. `wanted` lists this shard's
    /// partitions (`cluster::Metadata::partitions_of`), and `next_stream` is the metadata's next
    /// unassigned stream id.
    ///
    /// A partition without a stream is empty, unless the journal reports that its records may be
    /// lost. A stream without a partition belongs to a deleted topic and is dropped, unless it has
    /// records that are set aside.
    ///
    /// # Errors
    ///
    /// `MetadataLost`, before anything is changed, if the journal has `next_stream` or a later one.
    pub fn reconcile(
        &mut self,
        wanted: &mut dyn Iterator<Item = (StreamId, LeaderEpoch, Arc<TopicConfig>)>,
        next_stream: StreamId,
        journal: &mut Journal,
    ) -> Result<(), LogError> {
        let original = |stream: &StreamId| CopyId::of(*stream).map_or(*stream, |it| it.original);
        let last = self.slot_of.keys().map(original).max();
        if let Some(stream) = last.filter(|last| *last >= next_stream) {
            return Err(LogError::MetadataLost { stream });
        }
        let mut keep = vec![false; self.slots.len()];
        let mut without = Vec::new();
        for (stream, epoch, config) in wanted {
            if !self.contains(stream) {
                without.push(stream);
            }
            self.create(stream, epoch, config);
            let slot = self.slot_of[&stream] as usize;
            if let Some(kept) = keep.get_mut(slot) {
                *kept = true;
            }
        }
        journal.reconcile(&mut without.into_iter(), self);
        let unwanted = keep.into_iter().zip(self.slots.iter());
        let unwanted = unwanted.filter_map(|(kept, slot)| (!kept).then_some(slot.as_ref()?.stream));
        let unwanted = unwanted.filter(|stream| CopyId::of(*stream).is_none());
        let unwanted: Vec<StreamId> = unwanted.collect();
        for stream in unwanted {
            self.forget(stream);
            // After a snapshot on a running node, fetches may be waiting for the partition.
            self.waiters.wake_all(stream);
            self.watches.changed(stream);
            self.dropping.push_back(stream);
        }
        self.adopt_copies(journal);
        self.drop_streams(journal)
    }

    /// Creates an empty partition, or reconfigures an existing one. Nothing is written until its
    /// first batch.
    pub fn create(&mut self, stream: StreamId, epoch: LeaderEpoch, config: Arc<TopicConfig>) {
        match self.find_mut(stream) {
            Some(_) => self.configure(stream, epoch, config),
            None => {
                self.insert(Partition::new(stream, epoch, config));
                self.note_short_retention(stream);
                self.note_compacted(stream);
                self.note_tiered(stream);
            }
        }
    }

    /// Updates the partition's configuration and leader epoch. A new epoch wakes waiting fetches.
    pub fn configure(&mut self, stream: StreamId, epoch: LeaderEpoch, config: Arc<TopicConfig>) {
        let Some(partition) = self.find_mut(stream) else {
            return;
        };
        partition.config = config;
        if partition.epoch < epoch {
            partition.epoch = epoch;
            self.waiters.wake_all(stream);
            self.watches.changed(stream);
        }
        self.note_short_retention(stream);
        self.note_compacted(stream);
        self.note_tiered(stream);
    }

    /// Returns the highest leader epoch of any partition or its records.
    pub fn latest_epoch(&self) -> LeaderEpoch {
        let epochs = self.slots.iter().flatten().map(|it| it.epoch);
        epochs.max().unwrap_or_default()
    }

    /// Starts a new leader epoch in all unreplicated partitions, after a restart.
    pub fn begin_epoch(&mut self, epoch: LeaderEpoch) {
        for partition in self.slots.iter_mut().flatten() {
            // Replica sets have epochs of their own.
            if partition.epoch < epoch && partition.set().is_none() {
                partition.epoch = epoch;
                self.waiters.wake_all(partition.stream);
                self.watches.changed(partition.stream);
            }
        }
    }

    /// Deletes the partition and its records. The next `settle` wakes its fetches; pending changes
    /// are still acknowledged.
    pub fn delete(&mut self, journal: &mut Journal, stream: StreamId) -> Result<(), LogError> {
        if !self.forget(stream) && !self.former.emptied.remove(&stream) {
            return Err(LogError::UnknownPartition);
        }
        self.waiters.wake_all(stream);
        self.watches.changed(stream);
        self.dropping.push_back(stream);
        self.drop_streams(journal)
    }

    pub(super) fn find(&self, stream: StreamId) -> Option<&Partition> {
        let slot = *self.slot_of.get(&stream)?;
        self.slots[slot as usize].as_ref()
    }

    pub(super) fn find_mut(&mut self, stream: StreamId) -> Option<&mut Partition> {
        let slot = *self.slot_of.get(&stream)?;
        self.slots[slot as usize].as_mut()
    }

    /// Returns the partition of `stream`, creating it when recovery first encounters it.
    pub(super) fn found_at_recovery(&mut self, stream: StreamId) -> &mut Partition {
        if !self.contains(stream) {
            let config = self.unconfigured.clone();
            self.insert(Partition::new(stream, LeaderEpoch(0), config));
        }
        let slot = self.slot_of[&stream] as usize;
        partition_at(&mut self.slots, slot)
    }

    /// Removes the partition from memory without touching the journal. Returns false if it does not
    /// exist.
    pub(super) fn forget(&mut self, stream: StreamId) -> bool {
        let Some(slot) = self.slot_of.remove(&stream) else {
            return false;
        };
        if let Some(partition) = self.slots[slot as usize].take() {
            self.producer_count.total -= partition.producers.len();
        }
        self.free.push(slot);
        self.aborted_count.remove(stream);
        self.tiered.end_leadership(stream);
        self.compacted.remove(&stream);
        self.damage.formerly_compacted.remove(&stream);
        self.unclean.reconciled.remove(&stream);
        self.unclean.unproven.remove(&stream);
        self.set_aside.copies.remove(&stream);
        self.set_aside.expiring.remove(&stream);
        self.set_aside.end_job(stream);
        self.damage.epoch_scans.remove(&stream);
        true
    }

    /// Drops the streams of deleted partitions. If the journal is busy or full, a later call or the
    /// next restart continues.
    pub(super) fn drop_streams(&mut self, journal: &mut Journal) -> Result<(), LogError> {
        while let Some(stream) = self.dropping.front().copied() {
            if journal.range(stream).is_some() {
                match journal.drop_stream(stream) {
                    Ok(_) => {}
                    Err(JournalError::Busy | JournalError::Full) => return Ok(()),
                    Err(error) => return Err(error.into()),
                }
            }
            self.dropping.pop_front();
        }
        Ok(())
    }

    pub(super) fn slot(&self, stream: StreamId) -> Result<usize, LogError> {
        let slot = self
            .slot_of
            .get(&stream)
            .ok_or_else(|| self.missing(stream))?;
        Ok(*slot as usize)
    }

    fn insert(&mut self, partition: Partition) {
        let stream = partition.stream;
        assert!(
            stream.0 >= StreamId::FIRST_FREE,
            "not a partition: {stream:?}"
        );
        let slot = match self.free.pop() {
            Some(slot) => slot,
            None => {
                self.slots.push(None);
                (self.slots.len() - 1) as u32
            }
        };
        self.slots[slot as usize] = Some(partition);
        self.slot_of.insert(stream, slot);
        self.former.emptied.remove(&stream);
        self.set_aside
            .copies
            .extend(CopyId::of(stream).map(|_| stream));
    }
}
