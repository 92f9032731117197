//! A consumer of committed records.

use std::collections::BTreeSet;

use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use thalweg_wire::batch::{BatchHeader, Marker, records};

use super::model::{Found, TopicPartition};
use super::{Simulation, TOPICS, name};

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
            from = collect_committed(part, &mut read.found);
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

/// Appends the committed records to `found`, processing aborted transactions in response order as
/// clients do. Returns the next fetch offset.
fn collect_committed(part: PartitionData, found: &mut Vec<Found>) -> i64 {
    let aborted = part.aborted_transactions.unwrap_or_default();
    let mut aborted = aborted.into_iter().peekable();
    let mut skipped = BTreeSet::new();
    let mut rest = part.records.unwrap_or_default();
    let mut next = 0;
    while !rest.is_empty() {
        let header = BatchHeader::parse(&rest).expect("a batch");
        let batch = rest.split_to(header.size().expect("a size").min(rest.len()));
        next = header.last_offset() + 1;
        while let Some(one) = aborted.next_if(|one| one.first_offset < next) {
            skipped.insert(one.producer_id.0);
        }
        if let Some(marker) = Marker::read(&batch) {
            if !marker.commits {
                skipped.remove(&marker.producer_id);
            }
        } else if !skipped.contains(&header.producer_id) {
            for record in records(&batch, 1 << 20).expect("records") {
                let record = record.expect("a record");
                let text = |bytes: bytes::Bytes| String::from_utf8_lossy(&bytes).into_owned();
                found.push(Found {
                    offset: record.offset,
                    key: record.key.map(text).unwrap_or_default(),
                    value: record.value.map(text),
                });
            }
        }
    }
    next
}
