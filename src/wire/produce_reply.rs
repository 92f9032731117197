//! A single-pass encoder for Produce responses, versions 3 to 13.
//!
//! This is a hot path with small batches. The `kafka-protocol` encoder needs nested structs and
//! traverses them twice.

use bytes::{BufMut, Bytes, BytesMut};

use super::header::ReplyTo;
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
    let mut writer = Writer {
        version: to.version,
        flexible: to.is_flexible(),
        out: BytesMut::with_capacity(USUAL_BYTES),
    };
    writer.out.put_i32(0);
    to.write_header(&mut writer.out);
    writer.length(topics.len())?;
    for topic in topics {
        writer.topic(topic)?;
    }
    // throttle_time_ms
    writer.out.put_i32(0);
    writer.no_tags();
    reply::finish(writer.out)
}

struct Writer {
    version: i16,
    flexible: bool,
    out: BytesMut,
}

impl Writer {
    fn topic<'a, P>(&mut self, topic: TopicReply<'a, P>) -> Result<(), WireError>
    where
        P: ExactSizeIterator<Item = PartitionReply<'a>>,
    {
        if self.version >= 13 {
            self.out.put_slice(&topic.id);
        } else {
            self.text(Some(topic.name))?;
        }
        self.length(topic.partitions.len())?;
        for partition in topic.partitions {
            self.partition(partition)?;
        }
        self.no_tags();
        Ok(())
    }

    fn partition(&mut self, partition: PartitionReply<'_>) -> Result<(), WireError> {
        self.out.put_i32(partition.index);
        self.out.put_i16(partition.error.code());
        self.out.put_i64(partition.base_offset);
        self.out.put_i64(partition.log_append_time);
        if self.version >= 5 {
            self.out.put_i64(partition.log_start_offset);
        }
        if self.version >= 8 {
            self.length(usize::from(partition.blamed_record.is_some()))?;
            if let Some(record) = partition.blamed_record {
                self.out.put_u32(record);
                self.text(partition.message)?;
                self.no_tags();
            }
            self.text(partition.message)?;
        }
        self.no_tags();
        Ok(())
    }

    #[inline(always)]
    fn text(&mut self, text: Option<&str>) -> Result<(), WireError> {
        match (text, self.flexible) {
            (Some(text), true) => self.length(text.len())?,
            (Some(text), false) => {
                let length = i16::try_from(text.len()).map_err(|_| WireError::Unencodable)?;
                self.out.put_i16(length);
            }
            (None, true) => self.out.put_u8(0),
            (None, false) => self.out.put_i16(-1),
        }
        self.out.put_slice(text.unwrap_or_default().as_bytes());
        Ok(())
    }

    #[inline(always)]
    fn length(&mut self, length: usize) -> Result<(), WireError> {
        reply::put_length(&mut self.out, self.flexible, length)
    }

    #[inline]
    fn no_tags(&mut self) {
        if self.flexible {
            self.out.put_u8(0);
        }
    }
}

#[cfg(test)]
mod tests;
