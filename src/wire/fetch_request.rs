//! A single-pass decoder for Fetch requests, versions 4 to 18.
//!
//! It keeps only the fields that the broker uses, under Kafka's names. Strings are copied, because
//! a slice would pin the receive buffer while the fetch waits. `tests/simulator` compares it with
//! `request::decode` on valid and on mutated requests.

use bytes::Bytes;
use uuid::Uuid;

use super::codes::SET_ASIDE;
use super::cursor::Cursor;
use super::guard::GuardError;
use super::messages::TopicName;
use super::reader::Reader;
use super::{RequestHeader, StrBytes, WireError};

/// The encoded sizes of a topic without a name and partitions, and of a partition in version 4.
const TOPIC_BYTES_MIN: usize = 3;
const PARTITION_BYTES_MIN: usize = 16;

/// A decoded Fetch request. A field that the version lacks has Kafka's default.
#[derive(Debug)]
#[non_exhaustive]
pub struct FetchBody {
    /// The field of versions 4 to 14.
    pub replica_id: i32,
    /// Whether the request has the id of a broker. From version 15 on, that is a tagged field.
    pub is_from_replica: bool,
    pub max_wait_ms: i32,
    pub min_bytes: i32,
    pub max_bytes: i32,
    pub isolation_level: i8,
    pub session_id: i32,
    pub session_epoch: i32,
    pub topics: Vec<FetchTopic<FetchPartition>>,
    pub forgotten_topics: Vec<FetchTopic<i32>>,
    pub rack_id: String,
}

/// A topic with the partitions to fetch, or to remove from the session.
#[derive(Debug)]
#[non_exhaustive]
pub struct FetchTopic<P> {
    pub topic: TopicName,
    pub topic_id: Uuid,
    pub partitions: Vec<P>,
}

#[derive(Debug)]
#[non_exhaustive]
pub struct FetchPartition {
    pub partition: i32,
    pub current_leader_epoch: i32,
    pub fetch_offset: i64,
    pub partition_max_bytes: i32,
    /// The value of the tagged field `SET_ASIDE`.
    pub set_aside: Option<Box<Bytes>>,
}

impl FetchBody {
    /// Decodes the request in `body`.
    ///
    /// # Errors
    /// The request is malformed, or has more than `elements_max` array elements and tagged fields.
    pub fn decode(
        header: &RequestHeader,
        body: &[u8],
        elements_max: u32,
    ) -> Result<Self, WireError> {
        read_request(&mut Reader::new(header, body, elements_max)).map_err(WireError::Malformed)
    }

    /// Returns the number of partitions to fetch.
    pub fn partition_count(&self) -> usize {
        self.topics.iter().map(|it| it.partitions.len()).sum()
    }
}

fn read_request(reader: &mut Reader<'_>) -> Result<FetchBody, GuardError> {
    let version = reader.version;
    let replica_id = if version <= 14 { reader.at.i32()? } else { -1 };
    let mut request = FetchBody {
        replica_id,
        is_from_replica: replica_id >= 0,
        max_wait_ms: reader.at.i32()?,
        min_bytes: reader.at.i32()?,
        max_bytes: reader.at.i32()?,
        isolation_level: reader.at.u8()?.cast_signed(),
        session_id: if version >= 7 { reader.at.i32()? } else { 0 },
        session_epoch: if version >= 7 { reader.at.i32()? } else { -1 },
        topics: read_topics(reader, PARTITION_BYTES_MIN, read_partition)?,
        forgotten_topics: Vec::new(),
        rack_id: String::new(),
    };
    if version >= 7 {
        request.forgotten_topics = read_topics(reader, size_of::<i32>(), |it| Ok(it.at.i32()?))?;
    }
    if version >= 11 {
        request.rack_id = reader.text()?.to_owned();
    }
    reader.tags(|tag, value| match tag {
        // `cluster_id`
        0 => value.nullable_text().map(drop),
        // `replica_state`: an id and an epoch.
        1 if version >= 15 => {
            request.is_from_replica = value.at.i32()? >= 0;
            value.at.i64()?;
            value.skip_tags()
        }
        1 => Err(GuardError::TagMismatch),
        _ => value.rest().map(drop),
    })?;
    Ok(request)
}

fn read_topics<P>(
    reader: &mut Reader<'_>,
    partition_bytes_min: usize,
    read_partition: impl Fn(&mut Reader<'_>) -> Result<P, GuardError>,
) -> Result<Vec<FetchTopic<P>>, GuardError> {
    let topic_count = reader.array(TOPIC_BYTES_MIN)?;
    let mut topics = Vec::with_capacity(topic_count);
    for _ in 0..topic_count {
        let (name, topic_id) = reader.topic()?;
        let partition_count = reader.array(partition_bytes_min)?;
        let mut partitions = Vec::with_capacity(partition_count);
        for _ in 0..partition_count {
            partitions.push(read_partition(reader)?);
        }
        reader.skip_tags()?;
        topics.push(FetchTopic {
            topic: TopicName(StrBytes::from_string(name.to_owned())),
            topic_id,
            partitions,
        });
    }
    Ok(topics)
}

#[inline(always)]
fn read_partition(reader: &mut Reader<'_>) -> Result<FetchPartition, GuardError> {
    let version = reader.version;
    // With a constant size, each layout needs one bounds check. Only Kafka's followers set the
    // fields after the offset, `last_fetched_epoch` and `log_start_offset`.
    let mut partition = match version {
        12.. => read_numbers::<32>(&mut reader.at, true)?,
        9.. => read_numbers::<28>(&mut reader.at, true)?,
        5.. => read_numbers::<24>(&mut reader.at, false)?,
        _ => read_numbers::<PARTITION_BYTES_MIN>(&mut reader.at, false)?,
    };
    let mut set_aside = None;
    reader.tags(|tag, value| {
        let value = value.rest()?;
        match tag.cast_signed() {
            // `replica_directory_id` and `high_watermark`
            0 if version >= 17 && value.len() == size_of::<Uuid>() => {}
            1 if version >= 18 && value.len() == size_of::<i64>() => {}
            0 | 1 => return Err(GuardError::TagMismatch),
            SET_ASIDE => set_aside = Some(Box::new(Bytes::copy_from_slice(value))),
            _ => {}
        }
        Ok(())
    })?;
    partition.set_aside = set_aside;
    Ok(partition)
}

/// Reads a partition's fields other than the tagged ones, which have `BYTES` in this version.
#[inline(always)]
fn read_numbers<const BYTES: usize>(
    at: &mut Cursor<'_>,
    has_epoch: bool,
) -> Result<FetchPartition, GuardError> {
    let bytes = at.take(BYTES)?;
    let (first, last) = bytes.split_last_chunk().ok_or(GuardError::Truncated)?;
    let mut first = Cursor::new(first);
    Ok(FetchPartition {
        partition: first.i32()?,
        current_leader_epoch: if has_epoch { first.i32()? } else { -1 },
        fetch_offset: first.i64()?,
        partition_max_bytes: i32::from_be_bytes(*last),
        set_aside: None,
    })
}
