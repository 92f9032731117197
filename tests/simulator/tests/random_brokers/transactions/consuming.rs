//! A consumer of committed records.

use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;

use super::model::{Found, TopicPartition};
use super::{Simulation, TOPICS, name};
use simulator::clients::fetched::{self, Offsets};

/// The records that a read_committed consumer gets from a partition.
#[derive(Default)]
pub struct Read {
    pub found: Vec<Found>,
    /// Whether the read reached the high watermark, so that no transaction is open.
    pub is_complete: bool,
}

impl Simulation {
    /// Reads a partition from the start. Returns `None` if a fetch fails.
    pub(super) fn read(&mut self, tp: TopicPartition) -> Option<Read> {
        let (mut read, mut from) = (Read::default(), 0);
        loop {
            let part = self.fetch(tp, from)?;
            if part.records.as_ref().is_none_or(bytes::Bytes::is_empty) {
                read.is_complete = from == part.high_watermark;
                return Some(read);
            }
            let offsets = [Offsets::Consecutive, Offsets::WithGaps][tp.0];
            let fetched = fetched::read(&part, from, offsets);
            let fetched = fetched.map_err(|what| self.model.violate(what)).ok()?;
            let text = |bytes: bytes::Bytes| String::from_utf8_lossy(&bytes).into_owned();
            let committed = fetched.records.into_iter().filter(|it| !it.is_aborted);
            read.found.extend(committed.map(|record| Found {
                offset: record.offset,
                key: record.key.map(text).unwrap_or_default(),
                value: record.value.map(text),
            }));
            from = fetched.next;
        }
    }

    fn fetch(&mut self, tp: TopicPartition, from: i64) -> Option<PartitionData> {
        let part = FetchPartition::default()
            .with_partition(tp.1)
            .with_fetch_offset(from)
            .with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default()
            .with_topic(name(TOPICS[tp.0].0))
            .with_partitions(vec![part]);
        let request = FetchRequest::default()
            .with_replica_id((-1).into())
            .with_max_bytes(1 << 20)
            .with_isolation_level(1)
            .with_session_epoch(-1)
            .with_topics(vec![topic]);
        let mut reply = self.call(&request, 11)?;
        let part = reply.responses.first_mut()?.partitions.remove(0);
        (part.error_code == 0).then_some(part)
    }
}
