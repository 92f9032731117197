//! A single-pass decoder for Produce requests, versions 3 to 13.
//!
//! It fills flat lists, which the broker reuses for later requests. `tests/simulator` compares it
//! with `request::decode` on valid and on mutated requests.

use std::ops::Range;

use bytes::Bytes;
use uuid::Uuid;

use super::guard::GuardError;
use super::mirror::{MIRROR_ACKS, MIRROR_APPEND};
use super::reader::Reader;
use super::{RequestHeader, WireError};

/// The encoded sizes of a topic without a name and partitions, and of an empty partition.
const TOPIC_BYTES_MIN: usize = 3;
const PARTITION_BYTES_MIN: usize = 6;

/// A decoded Produce request.
#[derive(Debug, Default)]
pub struct ProduceBody {
    pub acks: i16,
    pub timeout_ms: i32,
    pub topics: Vec<ProducedTopic>,
    /// The partitions of all topics, in request order.
    pub partitions: Vec<ProducedPartition>,
    /// The range of the transactional id in `texts`.
    transactional_id: Option<Range<usize>>,
    /// Copies of the request's strings, which the response needs after `release_records`.
    texts: String,
    body: Bytes,
}

#[derive(Debug)]
pub struct ProducedTopic {
    /// The range of the name in `ProduceBody::texts`.
    name: Range<usize>,
    id: Uuid,
    /// The topic's range in `ProduceBody::partitions`.
    pub partitions: Range<usize>,
}

#[derive(Clone, Copy, Debug)]
pub struct ProducedPartition {
    /// The position of its topic in `ProduceBody::topics`.
    pub topic: usize,
    pub index: i32,
    records: Field,
    mirror_append: Option<Field>,
}

/// The position of a field's value in the body, which is shorter than 2 GiB.
#[derive(Clone, Copy, Debug)]
struct Field {
    start: u32,
    end: u32,
}

impl ProduceBody {
    /// Replaces the contents with the request in `body`.
    ///
    /// # Errors
    /// The request is malformed, or has more than `elements_max` array elements and tagged fields.
    pub fn decode(
        &mut self,
        header: &RequestHeader,
        body: Bytes,
        elements_max: u32,
    ) -> Result<(), WireError> {
        self.topics.clear();
        self.partitions.clear();
        self.texts.clear();
        let result = self.read(Reader::new(header, &body, elements_max), &body);
        self.body = body;
        result.map_err(WireError::Malformed)
    }

    #[inline]
    pub fn transactional_id(&self) -> Option<&str> {
        self.texts.get(self.transactional_id.clone()?)
    }

    /// Returns the name and the id of one of `topics`. The one that the version lacks is empty.
    #[inline]
    pub fn topic(&self, position: usize) -> (&str, Uuid) {
        let Some(topic) = self.topics.get(position) else {
            return ("", Uuid::nil());
        };
        let name = self.texts.get(topic.name.clone());
        (name.unwrap_or_default(), topic.id)
    }

    /// Returns a partition's records. Null counts as empty.
    #[inline]
    pub fn records(&self, partition: &ProducedPartition) -> &[u8] {
        self.body.get(partition.records.range()).unwrap_or_default()
    }

    /// Like `records`, as a slice that keeps the receive buffer alive.
    #[inline]
    pub fn shared_records(&self, partition: &ProducedPartition) -> Bytes {
        self.body.slice_ref(self.records(partition))
    }

    /// Returns the value of a partition's tagged field `MIRROR_APPEND`.
    pub fn mirror_append(&self, partition: &ProducedPartition) -> Option<&[u8]> {
        self.body.get(partition.mirror_append?.range())
    }

    /// Returns true for a mirror append. Without its tagged field, `acks=-2` is invalid, as in
    /// Kafka.
    #[inline]
    pub fn is_mirror_append(&self) -> bool {
        self.acks == MIRROR_ACKS && self.partitions.iter().any(|it| it.mirror_append.is_some())
    }

    /// Gives up the encoded body, so that the receive buffer can be reused.
    #[inline]
    pub fn release_records(&mut self) -> Bytes {
        std::mem::take(&mut self.body)
    }

    /// Returns the memory of the lists.
    #[inline]
    pub fn allocated_bytes(&self) -> usize {
        let topics = size_of::<ProducedTopic>().saturating_mul(self.topics.capacity());
        let partitions = size_of::<ProducedPartition>().saturating_mul(self.partitions.capacity());
        (self.texts.capacity().saturating_add(topics)).saturating_add(partitions)
    }

    #[inline]
    fn read(&mut self, mut reader: Reader<'_>, body: &[u8]) -> Result<(), GuardError> {
        self.transactional_id = reader.nullable_text()?.map(|id| self.copy_text(id));
        self.acks = reader.at.i16()?;
        self.timeout_ms = reader.at.i32()?;
        let topic_count = reader.array(TOPIC_BYTES_MIN)?;
        self.topics.reserve_exact(topic_count);
        for topic in 0..topic_count {
            let (name, id) = reader.topic()?;
            let name = self.copy_text(name);
            let first = self.partitions.len();
            let partition_count = reader.array(PARTITION_BYTES_MIN)?;
            self.partitions.reserve(partition_count);
            for _ in 0..partition_count {
                self.partitions
                    .push(read_partition(&mut reader, topic, body)?);
            }
            reader.skip_tags()?;
            let partitions = first..self.partitions.len();
            self.topics.push(ProducedTopic {
                name,
                id,
                partitions,
            });
        }
        reader.skip_tags()
    }

    #[inline]
    fn copy_text(&mut self, text: &str) -> Range<usize> {
        let start = self.texts.len();
        self.texts.push_str(text);
        start..self.texts.len()
    }
}

impl Field {
    /// Locates `value`, which is a slice of `body`.
    fn of(value: &[u8], body: &[u8]) -> Self {
        let start = value.as_ptr().addr().wrapping_sub(body.as_ptr().addr());
        Self {
            start: start as u32,
            end: start.wrapping_add(value.len()) as u32,
        }
    }

    fn range(self) -> Range<usize> {
        self.start as usize..self.end as usize
    }
}

#[inline]
fn read_partition(
    reader: &mut Reader<'_>,
    topic: usize,
    body: &[u8],
) -> Result<ProducedPartition, GuardError> {
    let index = reader.at.i32()?;
    let records = Field::of(reader.bytes()?, body);
    let mut mirror_append = None;
    reader.tags(|tag, value| {
        let value = value.rest()?;
        if tag == MIRROR_APPEND.cast_unsigned() {
            mirror_append = Some(Field::of(value, body));
        }
        Ok(())
    })?;
    Ok(ProducedPartition {
        topic,
        index,
        records,
        mirror_append,
    })
}
