//! A zero-copy encoder for ShareFetch responses, like `fetch_reply`. Versions 1 and 2 have the same
//! layout.

use bytes::{BufMut, Bytes};

use super::WireError;
use super::header::ReplyTo;
use super::shares::{FetchedPartition, ShareFetchResponse};
use super::writer::Writer;

/// Encodes the response frame as slices to be sent in order. `records` has the batches of each
/// partition in order, and replaces those in `reply`. Node endpoints are not written.
///
/// Returns `Unencodable` if the frame would exceed 2 GiB.
pub fn encode(
    to: ReplyTo,
    reply: &ShareFetchResponse,
    records: Vec<Vec<Bytes>>,
) -> Result<Vec<Bytes>, WireError> {
    let mut out = Writer::new(to, 256);
    let mut records = records.into_iter();
    out.buffer.put_i32(reply.throttle_time_ms);
    out.buffer.put_i16(reply.error_code);
    out.text(reply.error_message.as_deref())?;
    out.buffer.put_i32(reply.acquisition_lock_timeout_ms);
    out.length(reply.responses.len())?;
    for topic in &reply.responses {
        out.buffer.put_slice(topic.topic_id.as_bytes());
        out.length(topic.partitions.len())?;
        for partition in &topic.partitions {
            put_partition(&mut out, partition, records.next().unwrap_or_default())?;
        }
        out.no_tags();
    }
    out.length(0)?;
    out.no_tags();
    out.finish()
}

fn put_partition(
    out: &mut Writer,
    partition: &FetchedPartition,
    records: Vec<Bytes>,
) -> Result<(), WireError> {
    out.buffer.put_i32(partition.partition_index);
    out.buffer.put_i16(partition.error_code);
    out.text(partition.error_message.as_deref())?;
    out.buffer.put_i16(partition.acknowledge_error_code);
    out.text(partition.acknowledge_error_message.as_deref())?;
    out.buffer.put_i32(partition.current_leader.leader_id);
    out.buffer.put_i32(partition.current_leader.leader_epoch);
    out.no_tags();
    out.records(records)?;
    out.length(partition.acquired_records.len())?;
    for acquired in &partition.acquired_records {
        out.buffer.put_i64(acquired.first_offset);
        out.buffer.put_i64(acquired.last_offset);
        out.buffer.put_i16(acquired.delivery_count);
        out.no_tags();
    }
    out.no_tags();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shares::{AcquiredRecords, FetchedTopic, Leader, ShareFetchRequest};
    use crate::{ApiKey, StrBytes, client};

    #[test]
    fn a_response_round_trips_with_small_and_large_buffers() {
        let text = |text| Some(StrBytes::from_static_str(text));
        let acquired = AcquiredRecords {
            first_offset: 3,
            last_offset: 1 << 40,
            delivery_count: 2,
            ..Default::default()
        };
        let leader = Leader {
            leader_id: 4,
            leader_epoch: 5,
            ..Default::default()
        };
        let pieces = vec![Bytes::from(vec![1; 100]), Bytes::from(vec![2; 10_000])];
        let partition = |partition_index, records: &[Bytes]| FetchedPartition {
            partition_index,
            error_code: 6,
            error_message: text("why"),
            acknowledge_error_code: 121,
            current_leader: leader.clone(),
            records: Some(records.concat().into()),
            acquired_records: vec![acquired.clone(); 200],
            ..Default::default()
        };
        let topic = FetchedTopic {
            topic_id: uuid::Uuid::from_u128(9),
            partitions: vec![partition(0, &pieces), partition(1, &[])],
            ..Default::default()
        };
        let reply = ShareFetchResponse {
            error_message: text("all"),
            acquisition_lock_timeout_ms: 30_000,
            responses: vec![topic],
            ..Default::default()
        };
        let to = ReplyTo {
            api: ApiKey::ShareFetch,
            version: 2,
            correlation_id: 42,
        };

        let frame: Bytes = encode(to, &reply, vec![pieces, Vec::new()])
            .unwrap()
            .concat()
            .into();

        let back = client::decode::<ShareFetchRequest>(2, frame.slice(4..)).unwrap();
        assert_eq!(back, (42, reply));
    }
}
