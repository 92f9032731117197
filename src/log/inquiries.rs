//! What partitions know of their producers, for those who ask.

use super::error::LogError;
use super::offset::{LeaderEpoch, Offset};
use super::partitions::Partitions;
use crate::base::Now;
use crate::journal::StreamId;

/// An idempotent producer as a partition knows it (DescribeProducers, KIP-664).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerFacts {
    pub id: i64,
    pub epoch: i16,
    /// The sequence of its last record; -1 if none is remembered.
    pub last_sequence: i32,
    /// When it last wrote here, in milliseconds of the wall clock; after a restart not before that.
    pub last_time: i64,
    /// Of the coordinator that last ended a transaction of it here; -1: none has.
    pub coordinator_epoch: i32,
    /// Where its open transaction begins.
    pub open_since: Option<Offset>,
}

impl Partitions {
    /// The leader epoch that a partition is in. None: the partition is not here.
    pub fn leader_epoch(&self, stream: StreamId) -> Option<LeaderEpoch> {
        Some(self.find(stream)?.epoch)
    }

    /// The epoch of the coordinator that wrote the producer's last marker in a partition.
    pub fn coordinator_epoch(&self, stream: StreamId, producer: i64) -> Option<LeaderEpoch> {
        let mut producers = self.find(stream)?.producers.iter();
        let known = producers.find(|known| known.id == producer)?;
        Some(LeaderEpoch(known.coordinator_epoch))
    }

    /// The producers that a partition remembers, by id.
    pub fn producers(&self, stream: StreamId, now: Now) -> Result<Vec<ProducerFacts>, LogError> {
        let partition = self.find(stream).ok_or(LogError::UnknownPartition)?;
        let facts = partition.producers.iter().map(|producer| {
            let silent_ms = now.ticks.since(producer.seen()).0 / 1_000_000;
            ProducerFacts {
                id: producer.id,
                epoch: producer.epoch,
                last_sequence: producer.last_sequence(),
                last_time: now.wall.0.saturating_sub(silent_ms as i64),
                coordinator_epoch: producer.coordinator_epoch,
                open_since: partition.open_transaction(producer.id),
            }
        });
        Ok(facts.collect())
    }
}
