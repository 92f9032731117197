//! A single-pass encoder for Produce responses, versions 3 to 13.
//!
//! This is a hot path with small batches. The `kafka-protocol` encoder needs nested structs and
//! traverses them twice.

use bytes::{BufMut, Bytes, BytesMut};

use super::header::ReplyTo;
use super::writer::Writer;
use super::{ErrorCode, WireError, reply};

/// The initial buffer size: enough for one partition, unless the topic name is long.
const USUAL_BYTES: usize = 128;

/// One topic, and its partitions in the request's order.
#[derive(Clone, Debug)]
pub struct TopicReply<'a, P> {
    /// The topic name (up to version 12).
    pub name: &'a str,
    /// The topic id (version 13 and later).
    pub id: [u8; 16],
    pub partitions: P,
}

/// The Produce result for one partition. The offsets and the timestamp are -1 on error.
#[derive(Clone, Copy, Debug)]
pub struct PartitionReply<'a> {
    pub index: i32,
    pub error: ErrorCode,
    pub base_offset: i64,
    /// The log append time in milliseconds, or -1 for `CreateTime` topics.
    pub log_append_time: i64,
    /// The log start offset (version 5 and later).
    pub log_start_offset: i64,
    /// The record that caused the error (KIP-467), counted from 0. Producers fail it with the
    /// message, and the other records of the batch with a generic one. Written from version 8 on.
    pub blamed_record: Option<u32>,
    /// The error message (version 8 and later).
    pub message: Option<&'a str>,
}

/// Encodes the response frame: length prefix, header and body.
///
/// Returns `Unencodable` if a string is too long for the version or the frame would exceed 2 GiB.
pub fn encode<'a, P>(
    to: ReplyTo,
    topics: impl ExactSizeIterator<Item = TopicReply<'a, P>>,
) -> Result<Bytes, WireError>
where
    P: ExactSizeIterator<Item = PartitionReply<'a>>,
{
    encode_in(BytesMut::with_capacity(USUAL_BYTES), to, topics).map(BytesMut::freeze)
}

/// Like `encode`, in a buffer whose contents are discarded.
#[inline]
pub fn encode_in<'a, P>(
    buffer: BytesMut,
    to: ReplyTo,
    topics: impl ExactSizeIterator<Item = TopicReply<'a, P>>,
) -> Result<BytesMut, WireError>
where
    P: ExactSizeIterator<Item = PartitionReply<'a>>,
{
    let mut out = Writer::with_buffer(to, buffer);
    out.length(topics.len())?;
    for topic in topics {
        put_topic(&mut out, topic)?;
    }
    // throttle_time_ms
    out.buffer.put_i32(0);
    out.no_tags();
    let frame_bytes = out.buffer.len();
    reply::set_frame_length(&mut out.buffer, frame_bytes)?;
    Ok(out.buffer)
}

fn put_topic<'a, P>(out: &mut Writer, topic: TopicReply<'a, P>) -> Result<(), WireError>
where
    P: ExactSizeIterator<Item = PartitionReply<'a>>,
{
    if out.version >= 13 {
        out.buffer.put_slice(&topic.id);
    } else {
        out.text(Some(topic.name))?;
    }
    out.length(topic.partitions.len())?;
    for partition in topic.partitions {
        put_partition(out, partition)?;
    }
    out.no_tags();
    Ok(())
}

#[inline]
fn put_partition(out: &mut Writer, partition: PartitionReply<'_>) -> Result<(), WireError> {
    let numbers = [partition.base_offset, partition.log_append_time];
    out.partition_head(partition.index, partition.error, numbers);
    if out.version >= 5 {
        out.buffer.put_i64(partition.log_start_offset);
    }
    if out.version >= 8 {
        out.length(usize::from(partition.blamed_record.is_some()))?;
        if let Some(record) = partition.blamed_record {
            out.buffer.put_u32(record);
            out.text(partition.message)?;
            out.no_tags();
        }
        out.text(partition.message)?;
    }
    out.no_tags();
    Ok(())
}

#[cfg(test)]
mod tests;
