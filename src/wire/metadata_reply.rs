//! An incremental Metadata response encoder, so that a large response does not block other
//! requests.
//!
//! With 140,000 partitions a response is 5 MB and takes tens of milliseconds to encode. Array
//! lengths precede their entries, so the caller declares them first. The surrounding fields are
//! encoded once with an empty array, and split at the array.

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::Encodable;

use super::header::ReplyTo;
use super::messages::MetadataResponse;
use super::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use super::{WireError, reply};

/// The chunk size of the output. A single growing buffer would be copied repeatedly.
const PIECE_BYTES: usize = 64 << 10;
/// The first version with tagged fields and compact arrays.
const FLEXIBLE_SINCE: i16 = 9;
/// The versions with the cluster's authorized operations, a four-byte field after the topics.
const CLUSTER_OPERATIONS: std::ops::RangeInclusive<i16> = 8..=10;
/// The first version with a topic's authorized operations, a four-byte field after its partitions.
const TOPIC_OPERATIONS_SINCE: i16 = 8;
/// The first version with a top-level error code, a two-byte field after the topics.
const ERROR_CODE_SINCE: i16 = 13;

/// A partly encoded Metadata response. Call `topic` for each declared topic, followed by
/// `partition` for each of its partitions.
#[derive(Debug)]
pub struct MetadataReply {
    to: ReplyTo,
    full: Vec<BytesMut>,
    out: BytesMut,
    /// The encoded fields that follow the last topic.
    tail: Bytes,
    /// The encoded fields that follow the last partition of the current topic.
    topic_tail: Bytes,
    topics_left: usize,
    partitions_left: usize,
}

impl MetadataReply {
    /// Starts a response with `topics` topics. `response` holds all other fields.
    ///
    /// Returns `Unencodable` if a field is set that this version lacks.
    pub fn begin(
        to: ReplyTo,
        response: &MetadataResponse,
        topics: usize,
    ) -> Result<Self, WireError> {
        debug_assert!(response.topics.is_empty(), "they come one by one");
        let mut out = reply::begin(to, PIECE_BYTES);
        let trailing = match to.version {
            version if CLUSTER_OPERATIONS.contains(&version) => 4,
            version if version >= ERROR_CODE_SINCE => 2,
            _ => 0,
        };
        let tail = encode_split(to, response, trailing, &mut out)?;
        put_count(to, topics, &mut out)?;
        Ok(Self {
            to,
            full: Vec::new(),
            out,
            tail,
            topic_tail: Bytes::new(),
            topics_left: topics,
            partitions_left: 0,
        })
    }

    /// Starts the next topic with `partitions` partitions. `topic` holds all other fields.
    ///
    /// Returns `Unencodable` like `begin`, or if the declared counts are violated.
    pub fn topic(
        &mut self,
        topic: &MetadataResponseTopic,
        partitions: usize,
    ) -> Result<(), WireError> {
        debug_assert!(topic.partitions.is_empty(), "they come one by one");
        let left = self.topics_left.checked_sub(1);
        self.topics_left = left.ok_or(WireError::Unencodable)?;
        if self.partitions_left > 0 {
            return Err(WireError::Unencodable);
        }
        let operations = if self.to.version >= TOPIC_OPERATIONS_SINCE {
            4
        } else {
            0
        };
        self.topic_tail = encode_split(self.to, topic, operations, &mut self.out)?;
        put_count(self.to, partitions, &mut self.out)?;
        self.partitions_left = partitions;
        self.end_topic();
        Ok(())
    }

    /// Encodes the next partition of the current topic.
    ///
    /// Returns `Unencodable` like `begin`, or if the declared count is exceeded.
    pub fn partition(&mut self, partition: &MetadataResponsePartition) -> Result<(), WireError> {
        let left = self.partitions_left.checked_sub(1);
        self.partitions_left = left.ok_or(WireError::Unencodable)?;
        reply::put_message(&mut self.out, self.to.version, partition)?;
        self.end_topic();
        if self.out.len() >= PIECE_BYTES {
            let next = BytesMut::with_capacity(PIECE_BYTES.saturating_add(1 << 10));
            self.full.push(std::mem::replace(&mut self.out, next));
        }
        Ok(())
    }

    fn end_topic(&mut self) {
        if self.partitions_left == 0 {
            self.out.extend_from_slice(&self.topic_tail);
            self.topic_tail = Bytes::new();
        }
    }

    /// Returns the frame in chunks, of which the first starts with the length and correlation id.
    ///
    /// Returns `Unencodable` if declared entries are missing or the frame would exceed 2 GiB.
    pub fn finish(mut self) -> Result<Vec<Bytes>, WireError> {
        if self.topics_left > 0 || self.partitions_left > 0 {
            return Err(WireError::Unencodable);
        }
        self.out.extend_from_slice(&self.tail);
        let mut pieces = self.full;
        pieces.push(self.out);
        let frame_bytes = pieces.iter().map(BytesMut::len).sum();
        let first = pieces.first_mut().ok_or(WireError::Unencodable)?;
        reply::set_frame_length(first, frame_bytes)?;
        Ok(pieces.into_iter().map(BytesMut::freeze).collect())
    }
}

/// Encodes the fields before the array into `out`, and returns those after it: `fixed` bytes and
/// the empty tagged fields.
fn encode_split<M: Encodable>(
    to: ReplyTo,
    message: &M,
    fixed: usize,
    out: &mut BytesMut,
) -> Result<Bytes, WireError> {
    reply::put_message(out, to.version, message)?;
    let (count, tags) = if to.version >= FLEXIBLE_SINCE {
        (1, 1)
    } else {
        (4, 0)
    };
    let trailing = fixed.saturating_add(tags);
    let tail = out
        .len()
        .checked_sub(trailing)
        .ok_or(WireError::Unencodable)?;
    // Copied, because splitting the buffer would drop its spare capacity and reallocate for each
    // topic.
    let kept = Bytes::copy_from_slice(out.get(tail..).unwrap_or_default());
    let before = tail.checked_sub(count).ok_or(WireError::Unencodable)?;
    out.truncate(before);
    Ok(kept)
}

/// Writes an array length in the encoding of this version.
fn put_count(to: ReplyTo, count: usize, out: &mut BytesMut) -> Result<(), WireError> {
    reply::put_length(out, to.version >= FLEXIBLE_SINCE, count)
}

#[cfg(test)]
mod tests {
    use super::super::messages::TopicName;
    use super::super::messages::metadata_response::MetadataResponseBroker;
    use super::super::{ApiKey, StrBytes, versions};
    use super::*;

    fn partition(index: i32) -> MetadataResponsePartition {
        MetadataResponsePartition::default()
            .with_partition_index(index)
            .with_leader_id((1000 + index % 2).into())
            .with_replica_nodes(vec![1000.into()])
            .with_isr_nodes(vec![1000.into()])
    }

    fn topic(name: &str, partitions: i32) -> MetadataResponseTopic {
        MetadataResponseTopic::default()
            .with_name(Some(TopicName(StrBytes::from_string(name.to_owned()))))
            .with_partitions((0..partitions).map(partition).collect())
    }

    fn response(topics: Vec<MetadataResponseTopic>) -> MetadataResponse {
        let broker = MetadataResponseBroker::default()
            .with_node_id(1000.into())
            .with_host(StrBytes::from_static_str("localhost"))
            .with_port(9092);
        MetadataResponse::default()
            .with_brokers(vec![broker])
            .with_cluster_id(Some(StrBytes::from_static_str("cluster")))
            .with_topics(topics)
    }

    fn check(topics: Vec<MetadataResponseTopic>) {
        let accepted = versions::find(ApiKey::Metadata as i16).unwrap().accepted;
        for version in accepted.min..=accepted.max {
            let to = ReplyTo {
                api: ApiKey::Metadata,
                version,
                correlation_id: 7,
            };
            let whole = reply::encode(to, &response(topics.clone())).unwrap();

            let mut slices = MetadataReply::begin(to, &response(vec![]), topics.len()).unwrap();
            for topic in &topics {
                let head = topic.clone().with_partitions(vec![]);
                slices.topic(&head, topic.partitions.len()).unwrap();
                for partition in &topic.partitions {
                    slices.partition(partition).unwrap();
                }
            }

            assert_eq!(
                slices.finish().unwrap().concat(),
                whole,
                "version {version}"
            );
        }
    }

    #[test]
    fn incremental_encoding_matches_encoding_at_once() {
        check(vec![]);
        check(vec![topic("empty", 0)]);
        check(vec![topic("a", 1), topic("none", 0), topic("b", 200)]);
        check(vec![
            topic("large", 20_000),
            topic("small", 127),
            topic("c", 128),
        ]);
    }

    #[test]
    fn violating_a_declared_count_is_an_error() {
        let to = ReplyTo {
            api: ApiKey::Metadata,
            version: 12,
            correlation_id: 7,
        };
        let begin = || MetadataReply::begin(to, &response(vec![]), 1).unwrap();

        let mut too_many = begin();
        too_many.topic(&topic("a", 0), 0).unwrap();
        assert_eq!(
            too_many.partition(&partition(0)),
            Err(WireError::Unencodable)
        );
        assert_eq!(
            too_many.topic(&topic("b", 0), 0),
            Err(WireError::Unencodable)
        );
        let mut too_few = begin();
        too_few.topic(&topic("a", 0), 2).unwrap();
        too_few.partition(&partition(0)).unwrap();
        assert_eq!(too_few.finish(), Err(WireError::Unencodable));
        assert_eq!(begin().finish(), Err(WireError::Unencodable));
    }
}
