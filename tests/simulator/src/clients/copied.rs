//! Mirror appends, and batches as another cluster has stored them.

use bytes::Bytes;

use crate::broker::produce_of;
use thalweg_base::crc::crc32c;
use thalweg_wire::batch::{
    BATCH_HEAD_BYTES, BATCH_HEADER_BYTES, BatchBuilder, BatchHeader, Marker, NewRecord,
};
use thalweg_wire::messages::{ProduceRequest, ProduceResponse};
use thalweg_wire::mirror::{MIRROR_ACKS, MIRROR_APPEND, MIRROR_STATE, MirrorAppend};

pub const MIRRORING: (&str, &str) = (MIRROR_STATE, "mirroring");
/// The leader epoch of the source's batches, which no simulated partition reaches.
pub const SOURCE_EPOCH: i32 = 1_000_000;
pub const TIME: i64 = 1_760_000_000_000;

/// Builds a mirror append to partition 0, for Produce 9 to 12.
pub fn append_of(topic: &str, append: MirrorAppend, batches: &[Bytes]) -> ProduceRequest {
    let mut request = produce_of(topic, 0, MIRROR_ACKS, batches.concat().into());
    let fields = &mut request.topic_data[0].partition_data[0].unknown_tagged_fields;
    fields.insert(MIRROR_APPEND, append.encode());
    request
}

/// Returns the error code and the base offset of the first partition.
pub fn outcome(response: &ProduceResponse) -> (i16, i64) {
    let partition = &response.responses[0].partition_responses[0];
    (partition.error_code, partition.base_offset)
}

/// Changes the header of a batch, and computes its checksum again.
pub fn edited(batch: &[u8], edit: impl FnOnce(&mut BatchHeader)) -> Bytes {
    let mut header = BatchHeader::parse(batch).expect("a batch");
    header.batch_length = batch.len() as i32 - 12;
    edit(&mut header);
    let records = &batch[BATCH_HEADER_BYTES..];
    header.crc = crc32c(&[&header.encode()[BATCH_HEAD_BYTES..], records].concat());
    [&header.encode(), records].concat().into()
}

pub fn at(offset: i64, batch: &[u8]) -> Bytes {
    edited(batch, |it| {
        (it.base_offset, it.leader_epoch) = (offset, SOURCE_EPOCH)
    })
}

/// Completes a batch at `offset`. The key of each record is its value up to a `=`.
pub fn filled(mut builder: BatchBuilder, offset: i64, values: &[&str]) -> Bytes {
    for value in values {
        builder.push(NewRecord {
            timestamp: TIME,
            key: value.split('=').next().map(str::as_bytes),
            value: Some(value.as_bytes()),
            headers: &[],
        });
    }
    at(offset, &builder.build())
}

pub fn plain(offset: i64, values: &[&str]) -> Bytes {
    filled(BatchBuilder::new(), offset, values)
}

/// Builds the first batch of an idempotent producer.
pub fn idempotent(offset: i64, producer: i64, value: &str) -> Bytes {
    filled(
        BatchBuilder::new().producer(producer, 0, 0),
        offset,
        &[value],
    )
}

pub fn transactional(offset: i64, producer: i64, value: &str) -> Bytes {
    let builder = BatchBuilder::new().producer(producer, 0, 0).transactional();
    filled(builder, offset, &[value])
}

/// Builds a marker whose epochs would fence every local producer and coordinator.
pub fn marker(offset: i64, producer_id: i64, commits: bool) -> Bytes {
    let marker = Marker {
        producer_id,
        producer_epoch: i16::MAX,
        commits,
        coordinator_epoch: i32::MAX,
    };
    at(offset, &marker.batch(TIME).expect("it is valid").bytes)
}

/// Builds a control batch that is no transaction marker.
pub fn unknown_control(offset: i64, producer: i64) -> Bytes {
    let builder = BatchBuilder::new().producer(producer, 0, -1);
    let builder = builder.transactional().control().record(NewRecord {
        timestamp: TIME,
        key: Some(&[0, 0, 0, 99]),
        value: Some(&[0; 6]),
        headers: &[],
    });
    at(offset, &builder.build())
}

/// Returns the batch as if compaction had removed `count` further records from its end.
pub fn thinned(batch: &[u8], count: i32) -> Bytes {
    edited(batch, |it| it.last_offset_delta += count)
}

/// Returns the batch as if compaction had removed all its records.
pub fn emptied(batch: &[u8]) -> Bytes {
    edited(&batch[..BATCH_HEADER_BYTES], |it| it.count = 0)
}

/// Splits the records of a Fetch response into batches.
pub fn batches_in(records: Option<&Bytes>) -> Vec<Bytes> {
    let mut rest = records.cloned().unwrap_or_default();
    let next = || {
        let size = BatchHeader::parse(&rest).ok()?.size()?;
        Some(rest.split_to(size))
    };
    std::iter::from_fn(next).collect()
}
