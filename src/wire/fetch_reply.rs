//! Our own encoder of Fetch replies, versions 4 to 18: records leave as they came.
//!
//! The crate's encoder copies record sets. Here the reply becomes small pieces of header
//! with the caller's record pieces between them, ready for one vectored send.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::protocol::Encodable;

use super::header::ReplyTo;
use super::messages::fetch_response::NodeEndpoint;
use super::{ErrorCode, StrBytes, WireError, reply};

/// From this version on a reply may have the addresses of leaders.
const ENDPOINTS_SINCE: i16 = 16;

/// A record piece shorter than this is cheaper copied than sent as a slice of its own.
const COPY_BELOW_BYTES: usize = 4 << 10;

/// What stands around the records of all, of a topic (its name aside), and of a partition.
const HEAD_BYTES_MAX: usize = 64;
const TOPIC_BYTES_MAX: usize = 32;
const PARTITION_BYTES_MAX: usize = 80;

/// A whole Fetch reply.
#[derive(Clone, Debug)]
pub struct FetchReply {
    pub throttle_time_ms: i32,
    /// For the request as a whole; written from version 7 on.
    pub error: ErrorCode,
    /// 0 for no session; written from version 7 on.
    pub session_id: i32,
    pub topics: Vec<TopicReply>,
}

#[derive(Clone, Debug)]
pub struct TopicReply {
    /// Written up to version 12.
    pub name: StrBytes,
    /// Written from version 13 on, 16 bytes as they stand.
    pub id: [u8; 16],
    pub partitions: Vec<PartitionReply>,
}

#[derive(Clone, Debug)]
pub struct PartitionReply {
    pub index: i32,
    pub error: ErrorCode,
    /// -1 when unknown, as with errors.
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    /// Written from version 5 on.
    pub log_start_offset: i64,
    /// `None` for read_uncommitted, as Kafka sends null there.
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
    /// A partition's answer that carries an error and nothing else.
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
    /// About how many bytes of it are not sent as they came, and no fewer: to grow by doubling and
    /// copying took a twelfth of a core that served small batches.
    fn own_bytes(&self) -> usize {
        let is_copied = |length: &usize| *length < COPY_BELOW_BYTES;
        let mut bytes = HEAD_BYTES_MAX;
        for topic in &self.topics {
            let around = TOPIC_BYTES_MAX.saturating_add(topic.name.len());
            bytes = bytes.saturating_add(around);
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

/// Encodes the reply, length prefix and header included, as slices to be sent in this order.
///
/// `Unencodable` when the frame would pass 2 GiB.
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
    let mut out = Writer::new(to, reply.own_bytes());
    out.reply(reply)?;
    match endpoints.is_empty() || to.version < ENDPOINTS_SINCE {
        true => out.no_tags(),
        false => out.endpoints_tag(endpoints)?,
    }
    out.finish()
}

enum Part {
    /// Bytes of `Writer::own`, up to this place.
    Own(usize),
    Lent(Bytes),
}

/// A frame of which records are not copied.
pub(super) struct Writer {
    version: i16,
    flexible: bool,
    /// Everything that is not a lent piece, back to back.
    pub(super) own: BytesMut,
    parts: Vec<Part>,
    /// Where in `own` the part begins that no `Part::Own` covers yet.
    own_start: usize,
    /// Bytes in lent pieces.
    lent: usize,
}

impl Writer {
    /// A reply whose length is still open, up to the end of its header. `bytes`: about how many
    /// will not be lent.
    pub(super) fn new(to: ReplyTo, bytes: usize) -> Self {
        let mut own = BytesMut::with_capacity(bytes);
        own.put_i32(0);
        to.write_header(&mut own);
        Self {
            version: to.version,
            flexible: to.is_flexible(),
            own,
            parts: Vec::new(),
            own_start: 0,
            lent: 0,
        }
    }

    fn reply(&mut self, reply: FetchReply) -> Result<(), WireError> {
        self.own.put_i32(reply.throttle_time_ms);
        if self.version >= 7 {
            self.own.put_i16(reply.error.code());
            self.own.put_i32(reply.session_id);
        }
        self.length(reply.topics.len())?;
        for topic in reply.topics {
            self.topic(topic)?;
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
        self.own.put_slice(&[1, 0]);
        self.length(field.len().saturating_sub(1))?;
        self.own.put_slice(&field);
        Ok(())
    }

    fn topic(&mut self, topic: TopicReply) -> Result<(), WireError> {
        if self.version >= 13 {
            self.own.put_slice(&topic.id);
        } else if self.flexible {
            self.length(topic.name.len())?;
            self.own.put_slice(topic.name.as_bytes());
        } else {
            let length = i16::try_from(topic.name.len()).map_err(|_| WireError::Unencodable)?;
            self.own.put_i16(length);
            self.own.put_slice(topic.name.as_bytes());
        }
        self.length(topic.partitions.len())?;
        for partition in topic.partitions {
            self.partition(partition)?;
        }
        self.no_tags();
        Ok(())
    }

    fn partition(&mut self, partition: PartitionReply) -> Result<(), WireError> {
        self.own.put_i32(partition.index);
        self.own.put_i16(partition.error.code());
        self.own.put_i64(partition.high_watermark);
        self.own.put_i64(partition.last_stable_offset);
        if self.version >= 5 {
            self.own.put_i64(partition.log_start_offset);
        }
        self.aborted(partition.aborted.as_deref())?;
        if self.version >= 11 {
            // No preferred read replica: we lead what we serve.
            self.own.put_i32(-1);
        }
        self.records(partition.records)?;
        self.partition_tags(partition.current_leader);
        Ok(())
    }

    fn aborted(&mut self, aborted: Option<&[AbortedTransaction]>) -> Result<(), WireError> {
        let Some(aborted) = aborted else {
            if self.flexible {
                self.own.put_u8(0);
            } else {
                self.own.put_i32(-1);
            }
            return Ok(());
        };
        self.length(aborted.len())?;
        for transaction in aborted {
            self.own.put_i64(transaction.producer_id);
            self.own.put_i64(transaction.first_offset);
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
                self.own.put_slice(&piece);
                continue;
            }
            self.close_own();
            self.lent = self.lent.saturating_add(piece.len());
            self.parts.push(Part::Lent(piece));
        }
        Ok(())
    }

    fn partition_tags(&mut self, leader: Option<LeaderAndEpoch>) {
        let Some(leader) = leader else {
            return self.no_tags();
        };
        if self.flexible {
            // One tagged field: tag 1 (CurrentLeader), nine bytes, no tags of its own.
            self.own.put_slice(&[1, 1, 9]);
            self.own.put_i32(leader.broker_id);
            self.own.put_i32(leader.epoch);
            self.own.put_u8(0);
        }
    }

    pub(super) fn length(&mut self, length: usize) -> Result<(), WireError> {
        reply::put_length(&mut self.own, self.flexible, length)
    }

    pub(super) fn no_tags(&mut self) {
        if self.flexible {
            self.own.put_u8(0);
        }
    }

    fn close_own(&mut self) {
        if self.own.len() > self.own_start {
            self.own_start = self.own.len();
            self.parts.push(Part::Own(self.own_start));
        }
    }

    pub(super) fn finish(mut self) -> Result<Vec<Bytes>, WireError> {
        self.close_own();
        let total = self.own.len().saturating_add(self.lent);
        let length = total
            .checked_sub(4)
            .and_then(|length| i32::try_from(length).ok());
        let length = length.ok_or(WireError::Unencodable)?;
        let prefix = self
            .own
            .first_chunk_mut::<4>()
            .ok_or(WireError::Unencodable)?;
        *prefix = length.to_be_bytes();

        let mut own = self.own.freeze();
        let mut start = 0usize;
        let mut slices = Vec::with_capacity(self.parts.len());
        for part in self.parts {
            slices.push(match part {
                Part::Own(end) => {
                    let slice = own.split_to(end.saturating_sub(start));
                    start = end;
                    slice
                }
                Part::Lent(piece) => piece,
            });
        }
        Ok(slices)
    }
}

#[cfg(test)]
#[path = "fetch_reply_tests.rs"]
mod tests;
