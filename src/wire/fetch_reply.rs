//! A zero-copy encoder for Fetch responses, versions 4 to 18.
//!
//! The `kafka-protocol` encoder copies records. This one interleaves small header buffers with the
//! caller's record buffers, ready for one vectored send.

use std::slice::Iter;

use bytes::{BufMut, Bytes, BytesMut};

use super::header::ReplyTo;
use super::messages::fetch_response::NodeEndpoint;
use super::writer::{COPY_BELOW_BYTES, Writer};
use super::{ErrorCode, StrBytes, WireError, reply};

/// From this version on a reply may have the addresses of leaders.
const ENDPOINTS_SINCE: i16 = 16;

/// Upper limits on the encoding overhead per response, per topic (excluding its name) and per
/// partition.
const HEAD_BYTES_MAX: usize = 64;
const TOPIC_BYTES_MAX: usize = 32;
const PARTITION_BYTES_MAX: usize = 80;

/// A whole Fetch reply.
#[derive(Clone, Debug)]
pub struct FetchReply {
    pub throttle_time_ms: i32,
    /// The top-level error code (version 7 and later).
    pub error: ErrorCode,
    /// The fetch session id, or 0 for none (version 7 and later).
    pub session_id: i32,
    pub topics: Vec<TopicReply>,
}

#[derive(Clone, Debug)]
pub struct TopicReply {
    /// The topic name (up to version 12).
    pub name: StrBytes,
    /// The topic id (version 13 and later).
    pub id: [u8; 16],
    pub partitions: Vec<PartitionReply>,
}

#[derive(Clone, Debug)]
pub struct PartitionReply {
    pub index: i32,
    pub error: ErrorCode,
    /// The high watermark, or -1 if unknown, as on errors.
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    /// The log start offset (version 5 and later).
    pub log_start_offset: i64,
    /// The aborted transactions, or `None` for `read_uncommitted`, where Kafka sends null.
    pub aborted: Option<Vec<AbortedTransaction>>,
    /// The leader and its epoch, with NOT_LEADER_OR_FOLLOWER and FENCED_LEADER_EPOCH, so that
    /// the client need not ask for metadata (KIP-951); written from version 12 on.
    pub current_leader: Option<LeaderAndEpoch>,
    /// Whole record batches, in pieces of any size.
    pub records: Vec<Bytes>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderAndEpoch {
    pub broker_id: i32,
    pub epoch: i32,
}

impl PartitionReply {
    /// Creates a partition response that contains only an error.
    pub fn failed(index: i32, error: ErrorCode) -> PartitionReply {
        PartitionReply {
            index,
            error,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            aborted: None,
            current_leader: None,
            records: Vec::new(),
        }
    }
}

impl FetchReply {
    /// Returns an upper estimate of the bytes to copy, to presize the buffer. Growing it by
    /// doubling cost a twelfth of a core with small batches.
    fn copied_bytes(&self) -> usize {
        let is_copied = |length: &usize| *length < COPY_BELOW_BYTES;
        let mut bytes = HEAD_BYTES_MAX;
        for topic in &self.topics {
            let overhead = TOPIC_BYTES_MAX.saturating_add(topic.name.len());
            bytes = bytes.saturating_add(overhead);
            for partition in &topic.partitions {
                let aborted = partition.aborted.as_ref().map_or(0, Vec::len);
                let aborted = aborted.saturating_mul(size_of::<AbortedTransaction>());
                let copied = partition.records.iter().map(Bytes::len).filter(is_copied);
                let all = copied.chain([PARTITION_BYTES_MAX, aborted]);
                bytes = all.fold(bytes, usize::saturating_add);
            }
        }
        bytes
    }
}

/// Encodes the response frame as slices to be sent in order.
///
/// Returns `Unencodable` if the frame would exceed 2 GiB.
pub fn encode(to: ReplyTo, reply: FetchReply) -> Result<Vec<Bytes>, WireError> {
    encode_with_endpoints(to, reply, &[])
}

/// As `encode`, with the addresses of the leaders that `current_leader` names (KIP-951). They are
/// written from version 16 on.
pub fn encode_with_endpoints(
    to: ReplyTo,
    reply: FetchReply,
    endpoints: &[NodeEndpoint],
) -> Result<Vec<Bytes>, WireError> {
    encode_with_replicas(to, reply, endpoints, &[])
}

/// As `encode_with_endpoints`, with the `preferred_read_replica` (KIP-392) of each partition, in
/// the order of the reply. It is written from version 11 on, and is -1 where `preferred` has ended.
pub fn encode_with_replicas(
    to: ReplyTo,
    reply: FetchReply,
    endpoints: &[NodeEndpoint],
    preferred: &[i32],
) -> Result<Vec<Bytes>, WireError> {
    let mut out = Writer::new(to, reply.copied_bytes());
    put_reply(&mut out, reply, &mut preferred.iter())?;
    if endpoints.is_empty() || to.version < ENDPOINTS_SINCE {
        out.no_tags()
    } else {
        put_endpoints_tag(&mut out, endpoints)?
    }
    out.finish()
}

fn put_reply(
    out: &mut Writer,
    reply: FetchReply,
    preferred: &mut Iter<'_, i32>,
) -> Result<(), WireError> {
    out.buffer.put_i32(reply.throttle_time_ms);
    if out.version >= 7 {
        out.buffer.put_i16(reply.error.code());
        out.buffer.put_i32(reply.session_id);
    }
    out.length(reply.topics.len())?;
    for topic in reply.topics {
        put_topic(out, topic, preferred)?;
    }
    Ok(())
}

fn put_endpoints_tag(out: &mut Writer, endpoints: &[NodeEndpoint]) -> Result<(), WireError> {
    let mut field = BytesMut::new();
    reply::put_length(&mut field, true, endpoints.len())?;
    for endpoint in endpoints {
        reply::put_message(&mut field, out.version, endpoint)?;
    }
    // One tagged field: tag 0 (NodeEndpoints).
    out.buffer.put_slice(&[1, 0]);
    reply::put_uvarint(&mut out.buffer, field.len());
    out.buffer.put_slice(&field);
    Ok(())
}

fn put_topic(
    out: &mut Writer,
    mut topic: TopicReply,
    preferred: &mut Iter<'_, i32>,
) -> Result<(), WireError> {
    if out.version >= 13 {
        out.buffer.put_slice(&topic.id);
    } else {
        out.text(Some(&topic.name))?;
    }
    out.length(topic.partitions.len())?;
    for partition in &mut topic.partitions {
        put_partition(out, partition, preferred.next().copied().unwrap_or(-1))?;
    }
    out.no_tags();
    Ok(())
}

fn put_partition(
    out: &mut Writer,
    partition: &mut PartitionReply,
    preferred: i32,
) -> Result<(), WireError> {
    let offsets = [partition.high_watermark, partition.last_stable_offset];
    out.partition_head(partition.index, partition.error, offsets);
    if out.version >= 5 {
        out.buffer.put_i64(partition.log_start_offset);
    }
    let is_idle = partition.records.is_empty()
        && partition.current_leader.is_none()
        && partition.aborted.as_ref().is_none_or(Vec::is_empty);
    if is_idle && out.flexible {
        // Most partitions of a sessionless fetch end like this: a null or empty list of aborted
        // transactions, the preferred replica, empty records, and no tagged fields.
        let [a, b, c, d] = preferred.to_be_bytes();
        let aborted = u8::from(partition.aborted.is_some());
        out.buffer.extend_from_slice(&[aborted, a, b, c, d, 1, 0]);
        return Ok(());
    }
    put_aborted(out, partition.aborted.as_deref())?;
    if out.version >= 11 {
        out.buffer.put_i32(preferred);
    }
    out.records(std::mem::take(&mut partition.records))?;
    put_partition_tags(out, partition.current_leader);
    Ok(())
}

fn put_aborted(out: &mut Writer, aborted: Option<&[AbortedTransaction]>) -> Result<(), WireError> {
    let Some(aborted) = aborted else {
        if out.flexible {
            out.buffer.put_u8(0);
        } else {
            out.buffer.put_i32(-1);
        }
        return Ok(());
    };
    out.length(aborted.len())?;
    for transaction in aborted {
        out.buffer.put_i64(transaction.producer_id);
        out.buffer.put_i64(transaction.first_offset);
        out.no_tags();
    }
    Ok(())
}

fn put_partition_tags(out: &mut Writer, leader: Option<LeaderAndEpoch>) {
    let Some(leader) = leader else {
        return out.no_tags();
    };
    if out.flexible {
        // One tagged field: tag 1 (CurrentLeader), nine bytes, no tags of its own.
        out.buffer.put_slice(&[1, 1, 9]);
        out.buffer.put_i32(leader.broker_id);
        out.buffer.put_i32(leader.epoch);
        out.buffer.put_u8(0);
    }
}

#[cfg(test)]
mod tests;
