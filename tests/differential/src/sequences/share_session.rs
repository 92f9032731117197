//! The share session of one member (KIP-932): it acquires records and acknowledges them.

use kafka_protocol::protocol::StrBytes;
use thalweg_wire::shares::{
    AcknowledgementBatch, NamedPartition, NamedTopic, ShareAcknowledgeRequest, ShareFetchRequest,
    ShareFetchResponse,
};

use super::client::{Backoff, Client, Fallible, first_error, succeeded};
use super::topics::{Partition, Partitions, Topics, by_topic};

const CLOSE_EPOCH: i32 = -1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledgement {
    Accept = 1,
    Release = 2,
    Reject = 3,
}

/// The record limit of a ShareFetch request.
#[derive(Clone, Copy, Debug)]
pub struct FetchSize {
    pub max_records: i32,
    /// `share.acquire.mode=record_limit` (KIP-1206): the broker may split batches.
    pub is_strict: bool,
}

/// The offset and the delivery count of each record acquired from one partition.
pub type Acquired = Vec<(i64, i16)>;

pub struct Session {
    member_id: StrBytes,
    partitions: Partitions,
    epoch: i32,
}

impl Session {
    /// Creates a session, which the first fetch opens on the broker.
    pub fn new(member_id: StrBytes, partitions: Partitions) -> Self {
        Self {
            member_id,
            partitions,
            epoch: 0,
        }
    }

    fn send_fetch(
        &mut self,
        client: &mut Client,
        topics: &Topics,
        size: FetchSize,
    ) -> Fallible<ShareFetchResponse> {
        let added = by_topic(&self.partitions).filter(|_| self.epoch == 0);
        let added = added.map(|(topic, partitions)| NamedTopic {
            topic_id: topics.all[topic].id,
            partitions: Vec::from_iter(partitions.into_iter().map(|it| named(it, Vec::new()))),
            ..Default::default()
        });
        let request = ShareFetchRequest {
            group_id: Some(client.group().0),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: self.epoch,
            max_bytes: 1 << 20,
            max_records: size.max_records,
            batch_size: size.max_records,
            share_acquire_mode: size.is_strict.into(),
            topics: added.collect(),
            ..Default::default()
        };
        let response = client.call(&request, 2)?;
        succeeded("ShareFetch", response.error_code)?;
        self.epoch += 1;
        Ok(response)
    }

    pub fn fetch(
        &mut self,
        client: &mut Client,
        topics: &Topics,
        size: FetchSize,
    ) -> Fallible<Vec<(Partition, Acquired)>> {
        let response = self.send_fetch(client, topics, size)?;
        let mut fetched = Vec::new();
        for topic in &response.responses {
            let index = (topics.index_of_id(topic.topic_id)).ok_or("ShareFetch: another topic")?;
            // The next fetch retries a partition with an error. If that lasts, records are missed.
            for partition in &topic.partitions {
                let acquired = partition.acquired_records.iter().flat_map(|range| {
                    (range.first_offset..=range.last_offset).map(|it| (it, range.delivery_count))
                });
                fetched.push((
                    (index, partition.partition_index),
                    Acquired::from_iter(acquired),
                ));
            }
        }
        fetched.retain(|(_, acquired)| !acquired.is_empty());
        Ok(fetched)
    }

    /// Acknowledges records of one partition and returns its error code.
    pub fn acknowledge(
        &mut self,
        client: &mut Client,
        topics: &Topics,
        partition: Partition,
        offsets: &[(i64, Acknowledgement)],
    ) -> Fallible<i16> {
        // As the Java client does: a batch for each range, with one type if all are the same.
        let batches = offsets.chunk_by(|a, b| a.0 + 1 == b.0).map(|range| {
            let is_uniform = range.iter().all(|it| it.1 == range[0].1);
            let types = if is_uniform { &range[..1] } else { range };
            AcknowledgementBatch {
                first_offset: range[0].0,
                last_offset: range[range.len() - 1].0,
                acknowledge_types: types.iter().map(|it| it.1 as i8).collect(),
                ..Default::default()
            }
        });
        let topic = NamedTopic {
            topic_id: topics.all[partition.0].id,
            partitions: vec![named(partition.1, batches.collect())],
            ..Default::default()
        };
        let code = self.send_acknowledge(client, vec![topic])?;
        self.epoch += 1;
        Ok(code)
    }

    /// Waits until the broker applies this lock duration, without acquiring records. It uses a
    /// session of another member, which has no partitions.
    pub fn await_lock_duration(client: &mut Client, topics: &Topics, ms: i32) -> Fallible {
        let mut probe = Self::new("AAAAAAAAAAAAAAAAAAAAAQ".into(), Partitions::new());
        let size = FetchSize {
            max_records: 1,
            is_strict: false,
        };
        let mut backoff = Backoff::new();
        while probe
            .send_fetch(client, topics, size)?
            .acquisition_lock_timeout_ms
            != ms
        {
            if !backoff.pause() {
                return Err("the group's lock duration is not applied".into());
            }
        }
        probe.close(client)
    }

    /// Closes the session, which releases its records. The next fetch opens a new one.
    pub fn close(&mut self, client: &mut Client) -> Fallible {
        if self.epoch > 0 {
            self.epoch = CLOSE_EPOCH;
            self.send_acknowledge(client, Vec::new())?;
            self.epoch = 0;
        }
        Ok(())
    }

    fn send_acknowledge(&self, client: &mut Client, topics: Vec<NamedTopic>) -> Fallible<i16> {
        let request = ShareAcknowledgeRequest {
            group_id: Some(client.group().0),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: self.epoch,
            topics,
            ..Default::default()
        };
        let response = client.call(&request, 2)?;
        succeeded("ShareAcknowledge", response.error_code)?;
        let partitions = response.responses.iter().flat_map(|it| &it.partitions);
        Ok(first_error(partitions.map(|it| it.error_code)))
    }
}

fn named(index: i32, batches: Vec<AcknowledgementBatch>) -> NamedPartition {
    NamedPartition {
        partition_index: index,
        acknowledgement_batches: batches,
        ..Default::default()
    }
}
