//! Which partitions there are.

use std::sync::Arc;

use super::config::TopicConfig;
use super::error::LogError;
use super::offset::LeaderEpoch;
use super::partition::Partition;
use super::partitions::{Partitions, partition_at};
use crate::base::is_planted;
use crate::journal::{Journal, JournalError, StreamId};

impl Partitions {
    pub fn count(&self) -> usize {
        self.places.len()
    }

    pub fn contains(&self, stream: StreamId) -> bool {
        self.places.contains_key(&stream)
    }

    /// Streams whose producers could not be recovered, because their checkpoint is not readable.
    pub fn unreadable(&self) -> &[StreamId] {
        &self.unreadable
    }

    /// Streams that may have lost their last records to damage: their offsets go on beyond what may
    /// have been given, and a fetch of the offsets between is an error.
    pub fn cut_short(&self) -> &[StreamId] {
        &self.cut_short
    }

    /// True if the metadata, which lies in shard 0's journal, may have lost its last changes.
    pub fn is_metadata_cut_short(&self) -> bool {
        self.metadata_cut_short
    }

    /// After the journal has opened and the metadata is known: `wanted` are this shard's partitions
    /// (`cluster::Metadata::partitions_of`). Partitions without a stream yet are empty, or may have
    /// lost all they had, as the journal knows; streams that no partition wants belong to deleted
    /// topics and are dropped. `next_stream` is the metadata's, too: no partition has had it yet.
    ///
    /// # Errors
    ///
    /// `MetadataLost`, before anything is changed, if the journal has that stream or a later one.
    pub fn reconcile(
        &mut self,
        wanted: &mut dyn Iterator<Item = (StreamId, LeaderEpoch, Arc<TopicConfig>)>,
        next_stream: StreamId,
        journal: &mut Journal,
    ) -> Result<(), LogError> {
        let last = self.places.keys().copied().max();
        if let Some(stream) = last.filter(|last| *last >= next_stream)
            && !is_planted("streams dropped by stale metadata")
        {
            return Err(LogError::MetadataLost { stream });
        }
        let mut keep = vec![false; self.slots.len()];
        let mut without = Vec::new();
        for (stream, epoch, config) in wanted {
            if !self.contains(stream) {
                without.push(stream);
            }
            self.create(stream, epoch, config);
            let place = self.places[&stream] as usize;
            if let Some(kept) = keep.get_mut(place) {
                *kept = true;
            }
        }
        journal.reconcile(&mut without.into_iter(), self);
        let unwanted = keep.into_iter().zip(self.slots.iter());
        let unwanted = unwanted.filter_map(|(kept, slot)| (!kept).then_some(slot.as_ref()?.stream));
        let unwanted = unwanted.filter(|_| !is_planted("a deleted topic comes back"));
        let unwanted: Vec<StreamId> = unwanted.collect();
        for stream in unwanted {
            self.forget(stream);
            // After a snapshot on a running node, fetches may be waiting for the partition.
            self.waiters.disturbed(stream);
            self.watches.changed(stream);
            self.dropping.push_back(stream);
        }
        self.drop_streams(journal)
    }

    /// A new, empty partition. Nothing is written until its first batch.
    pub fn create(&mut self, stream: StreamId, epoch: LeaderEpoch, config: Arc<TopicConfig>) {
        match self.find_mut(stream) {
            Some(_) => self.configure(stream, epoch, config),
            None => {
                self.insert(Partition::new(stream, epoch, config));
                self.note_brief(stream);
                self.note_compacted(stream);
            }
        }
    }

    /// The topic's configuration or the leader epoch changed. Fetches that wait are woken if the
    /// epoch changed.
    pub fn configure(&mut self, stream: StreamId, epoch: LeaderEpoch, config: Arc<TopicConfig>) {
        let Some(partition) = self.find_mut(stream) else {
            return;
        };
        partition.config = config;
        if partition.epoch < epoch {
            partition.epoch = epoch;
            self.waiters.disturbed(stream);
            self.watches.changed(stream);
        }
        self.note_brief(stream);
        self.note_compacted(stream);
    }

    /// The latest leader epoch that any partition is in, or has records of.
    pub fn latest_epoch(&self) -> LeaderEpoch {
        let epochs = self.slots.iter().flatten().map(|own| own.epoch);
        epochs.max().unwrap_or_default()
    }

    /// Every partition has a new leader: this shard again, after a start.
    pub fn begin_epoch(&mut self, epoch: LeaderEpoch) {
        for partition in self.slots.iter_mut().flatten() {
            // Replica sets have epochs of their own.
            if partition.epoch < epoch && partition.set().is_none() {
                partition.epoch = epoch;
                self.waiters.disturbed(partition.stream);
                self.watches.changed(partition.stream);
            }
        }
    }

    /// Gives up the partition and all its records. Fetches that wait for it are woken by the next
    /// `settle`; what awaits durability is still acknowledged.
    pub fn delete(&mut self, journal: &mut Journal, stream: StreamId) -> Result<(), LogError> {
        if !self.forget(stream) {
            return Err(LogError::UnknownPartition);
        }
        self.waiters.disturbed(stream);
        self.watches.changed(stream);
        self.dropping.push_back(stream);
        self.drop_streams(journal)
    }

    pub(super) fn find(&self, stream: StreamId) -> Option<&Partition> {
        let place = *self.places.get(&stream)?;
        self.slots[place as usize].as_ref()
    }

    pub(super) fn find_mut(&mut self, stream: StreamId) -> Option<&mut Partition> {
        let place = *self.places.get(&stream)?;
        self.slots[place as usize].as_mut()
    }

    /// The partition of `stream`, made if recovery speaks of one that is not known yet.
    pub(super) fn found_at_recovery(&mut self, stream: StreamId) -> &mut Partition {
        if !self.contains(stream) {
            let config = self.unconfigured.clone();
            self.insert(Partition::new(stream, LeaderEpoch(0), config));
        }
        let place = self.places[&stream] as usize;
        partition_at(&mut self.slots, place)
    }

    /// Forgets the partition; what the journal has of it is not touched. False: it is not here.
    pub(super) fn forget(&mut self, stream: StreamId) -> bool {
        let Some(place) = self.places.remove(&stream) else {
            return false;
        };
        if let Some(partition) = self.slots[place as usize].take() {
            self.producer_count.0 -= partition.producers.len();
        }
        self.free.push(place);
        self.compacted.remove(&stream);
        true
    }

    /// Drops what the journal still has of deleted partitions. What it is too busy or too full for
    /// now is done by a later call, and at the latest by the next start.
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

    pub(super) fn place(&self, stream: StreamId) -> Result<usize, LogError> {
        let place = self.places.get(&stream).ok_or(LogError::UnknownPartition)?;
        Ok(*place as usize)
    }

    fn insert(&mut self, partition: Partition) {
        let stream = partition.stream;
        assert!(
            stream.0 >= StreamId::FIRST_FREE,
            "not a partition: {stream:?}"
        );
        let place = match self.free.pop() {
            Some(place) => place,
            None => {
                self.slots.push(None);
                (self.slots.len() - 1) as u32
            }
        };
        self.slots[place as usize] = Some(partition);
        self.places.insert(stream, place);
    }
}
