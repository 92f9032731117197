//! A zero-copy encoder for Fetch responses, versions 4 to 18.
//!
//! The `kafka-protocol` encoder copies records. This one interleaves small header buffers with the
//! caller's record buffers, ready for one vectored send.

use std::slice::Iter;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::protocol::Encodable;

use super::header::ReplyTo;
use super::messages::fetch_response::NodeEndpoint;
use super::{ErrorCode, StrBytes, WireError, reply};

/// From this version on a reply may have the addresses of leaders.
const ENDPOINTS_SINCE: i16 = 16;

/// The size below which copying a record buffer is cheaper than sending it as a separate slice.
const COPY_BELOW_BYTES: usize = 4 << 10;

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
    out.reply(reply, &mut preferred.iter())?;
    if endpoints.is_empty() || to.version < ENDPOINTS_SINCE {
        out.no_tags()
    } else {
        out.endpoints_tag(endpoints)?
    }
    out.finish()
}

/// A frame writer that shares large record buffers instead of copying them.
pub(super) struct Writer {
    version: i16,
    flexible: bool,
    /// All bytes of the frame except the shared record buffers.
    pub(super) buffer: BytesMut,
    /// The shared record buffers, each with its position in `buffer`.
    shared: Vec<(usize, Bytes)>,
    /// The total size of the shared record buffers.
    shared_bytes: usize,
}

impl Writer {
    /// Starts a frame with a length placeholder and the header. `bytes` estimates the bytes to be
    /// copied.
    pub(super) fn new(to: ReplyTo, bytes: usize) -> Self {
        let mut buffer = BytesMut::with_capacity(bytes);
        buffer.put_i32(0);
        to.write_header(&mut buffer);
        Self {
            version: to.version,
            flexible: to.is_flexible(),
            buffer,
            shared: Vec::new(),
            shared_bytes: 0,
        }
    }

    fn reply(&mut self, reply: FetchReply, preferred: &mut Iter<'_, i32>) -> Result<(), WireError> {
        self.buffer.put_i32(reply.throttle_time_ms);
        if self.version >= 7 {
            self.buffer.put_i16(reply.error.code());
            self.buffer.put_i32(reply.session_id);
        }
        self.length(reply.topics.len())?;
        for topic in reply.topics {
            self.topic(topic, preferred)?;
        }
        Ok(())
    }

    fn endpoints_tag(&mut self, endpoints: &[NodeEndpoint]) -> Result<(), WireError> {
        let mut field = BytesMut::new();
        reply::put_length(&mut field, true, endpoints.len())?;
        for endpoint in endpoints {
            let encoded = endpoint.encode(&mut field, self.version);
            encoded.map_err(|_| WireError::Unencodable)?;
        }
        // One tagged field: tag 0 (NodeEndpoints). Its size is a plain varint, and a compact length
        // is written as one more than its value.
        self.buffer.put_slice(&[1, 0]);
        self.length(field.len().saturating_sub(1))?;
        self.buffer.put_slice(&field);
        Ok(())
    }

    fn topic(&mut self, topic: TopicReply, preferred: &mut Iter<'_, i32>) -> Result<(), WireError> {
        if self.version >= 13 {
            self.buffer.put_slice(&topic.id);
        } else if self.flexible {
            self.length(topic.name.len())?;
            self.buffer.put_slice(topic.name.as_bytes());
        } else {
            let length = i16::try_from(topic.name.len()).map_err(|_| WireError::Unencodable)?;
            self.buffer.put_i16(length);
            self.buffer.put_slice(topic.name.as_bytes());
        }
        self.length(topic.partitions.len())?;
        for partition in topic.partitions {
            self.partition(partition, preferred.next().copied().unwrap_or(-1))?;
        }
        self.no_tags();
        Ok(())
    }

    fn partition(&mut self, partition: PartitionReply, preferred: i32) -> Result<(), WireError> {
        self.buffer.put_i32(partition.index);
        self.buffer.put_i16(partition.error.code());
        self.buffer.put_i64(partition.high_watermark);
        self.buffer.put_i64(partition.last_stable_offset);
        if self.version >= 5 {
            self.buffer.put_i64(partition.log_start_offset);
        }
        self.aborted(partition.aborted.as_deref())?;
        if self.version >= 11 {
            self.buffer.put_i32(preferred);
        }
        self.records(partition.records)?;
        self.partition_tags(partition.current_leader);
        Ok(())
    }

    fn aborted(&mut self, aborted: Option<&[AbortedTransaction]>) -> Result<(), WireError> {
        let Some(aborted) = aborted else {
            if self.flexible {
                self.buffer.put_u8(0);
            } else {
                self.buffer.put_i32(-1);
            }
            return Ok(());
        };
        self.length(aborted.len())?;
        for transaction in aborted {
            self.buffer.put_i64(transaction.producer_id);
            self.buffer.put_i64(transaction.first_offset);
            self.no_tags();
        }
        Ok(())
    }

    pub(super) fn records(&mut self, pieces: Vec<Bytes>) -> Result<(), WireError> {
        let total = pieces
            .iter()
            .fold(0usize, |sum, piece| sum.saturating_add(piece.len()));
        self.length(total)?;
        for piece in pieces {
            if piece.len() < COPY_BELOW_BYTES {
                self.buffer.put_slice(&piece);
                continue;
            }
            self.shared_bytes = self.shared_bytes.saturating_add(piece.len());
            self.shared.push((self.buffer.len(), piece));
        }
        Ok(())
    }

    fn partition_tags(&mut self, leader: Option<LeaderAndEpoch>) {
        let Some(leader) = leader else {
            return self.no_tags();
        };
        if self.flexible {
            // One tagged field: tag 1 (CurrentLeader), nine bytes, no tags of its own.
            self.buffer.put_slice(&[1, 1, 9]);
            self.buffer.put_i32(leader.broker_id);
            self.buffer.put_i32(leader.epoch);
            self.buffer.put_u8(0);
        }
    }

    #[inline(always)]
    pub(super) fn length(&mut self, length: usize) -> Result<(), WireError> {
        reply::put_length(&mut self.buffer, self.flexible, length)
    }

    pub(super) fn no_tags(&mut self) {
        if self.flexible {
            self.buffer.put_u8(0);
        }
    }

    pub(super) fn finish(mut self) -> Result<Vec<Bytes>, WireError> {
        let total = self.buffer.len().saturating_add(self.shared_bytes);
        let length = total
            .checked_sub(4)
            .and_then(|length| i32::try_from(length).ok());
        let length = length.ok_or(WireError::Unencodable)?;
        let prefix = self
            .buffer
            .first_chunk_mut::<4>()
            .ok_or(WireError::Unencodable)?;
        *prefix = length.to_be_bytes();

        let mut buffer = self.buffer.freeze();
        let mut start = 0usize;
        let mut slices = Vec::with_capacity(self.shared.len().saturating_mul(2).saturating_add(1));
        for (position, piece) in self.shared {
            if position > start {
                slices.push(buffer.split_to(position.saturating_sub(start)));
                start = position;
            }
            slices.push(piece);
        }
        if !buffer.is_empty() {
            slices.push(buffer);
        }
        Ok(slices)
    }
}

#[cfg(test)]
mod tests;
