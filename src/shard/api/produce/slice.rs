//! Validates the batches of a Produce request, one slice per turn, and groups them by owner.

use bytes::Bytes;

use crate::api::error::ApiError;
use crate::message::{PartIndex, PartsByShard, ProducePart, TransactionOf, Verification};
use crate::metadata::MetadataCopy;
use thalweg_base::limits::PRODUCE_BYTES_PER_TURN_MAX;
use thalweg_base::{ShardId, WallMs};
use thalweg_cluster::{PartitionLocation, Topic};
use thalweg_log::Conversion;
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::{CheckedBatch, Codec};
use thalweg_wire::produce_request::ProducedPartition;

use super::call::{Part, ProduceCall};

/// The first version that allows zstd batches (KIP-110).
const ZSTD_SINCE: i16 = 7;

/// The first version with TRANSACTION_ABORTABLE (KIP-890). In later versions the broker also adds
/// partitions to transactions implicitly.
pub(super) const ABORTABLE_SINCE: i16 = 11;

/// The fixed cost of a partition against the per-turn byte budget.
pub(super) const PART_BYTES: usize = 256;

/// The batches of a Produce request that are forwarded in one turn. A shard has one instance, which
/// is empty between requests.
#[derive(Debug, Default)]
pub struct Slice {
    pub by_owner: PartsByShard,
    /// The batches that need recompression, in request order.
    pub conversions: Vec<(PartIndex, Conversion)>,
    pub unvalidated: Vec<Unvalidated>,
    /// Whether any batch was listed in `conversions` or `unvalidated`.
    pub needs_preparation: bool,
}

/// A compressed batch of a slice that is yet to be validated.
#[derive(Clone, Copy, Debug)]
pub struct Unvalidated {
    owner: ShardId,
    /// Its position in the owner's list.
    index: usize,
    pub needs_keys: bool,
}

impl Slice {
    /// Lists the compressed batch that is about to be added for `owner`, if its topic validates it.
    #[inline(never)]
    fn add_compressed(&mut self, metadata: &MetadataCopy, of: &Topic, owner: ShardId) {
        let Some(wanted) = metadata.topic_configs.early_validation(of) else {
            return;
        };
        let parts = self.by_owner.iter().rfind(|(other, _)| *other == owner);
        self.unvalidated.push(Unvalidated {
            owner,
            index: parts.map_or(0, |(_, parts)| parts.len()),
            needs_keys: wanted.key,
        });
        self.needs_preparation = true;
    }
}

impl Unvalidated {
    pub(super) fn batch_in(self, by_owner: &mut PartsByShard) -> &mut CheckedBatch {
        let parts = by_owner.iter_mut().find(|(owner, _)| *owner == self.owner);
        &mut parts.expect("the batch was added").1[self.index].batch
    }
}

impl ProduceCall {
    /// Validates the next batches: at least one, and otherwise up to `PRODUCE_BYTES_PER_TURN_MAX`.
    /// `spare` is an empty list, which the first owner takes.
    pub(super) fn next_slice(
        &mut self,
        metadata: &MetadataCopy,
        slice: &mut Slice,
        spare: &mut Vec<ProducePart>,
    ) {
        let mut bytes = 0;
        while let Some(topic) = self.next_unread().map(|it| it.topic) {
            let found = self.find_topic(metadata, topic);
            while let Some(next) = self.next_unread().filter(|it| it.topic == topic) {
                // Partitions without records take time as well.
                let more = PART_BYTES + self.request.records(&next).len();
                if bytes > 0 && bytes + more > PRODUCE_BYTES_PER_TURN_MAX.as_usize() {
                    return;
                }
                bytes += more;
                let added = match &found {
                    Ok(found) => self.add_batch(metadata, found, &next, slice, spare),
                    Err(error) => Err(error.clone()),
                };
                if let Err(error) = added {
                    self.parts.push(Part::refused(error));
                }
            }
        }
        self.request.release_records();
    }

    /// Finds the topic at this position of the request, unless authorization has refused it.
    #[inline]
    pub(super) fn find_topic<'a>(
        &self,
        metadata: &'a MetadataCopy,
        position: usize,
    ) -> Result<&'a Topic, ApiError> {
        if let Some(error) = self.refused.get(&position) {
            return Err(error.clone());
        }
        let (name, id) = self.request.topic(position);
        Ok(metadata.find_topic(name, id)?)
    }

    #[inline]
    fn add_batch(
        &mut self,
        metadata: &MetadataCopy,
        topic: &Topic,
        partition: &ProducedPartition,
        slice: &mut Slice,
        spare: &mut Vec<ProducePart>,
    ) -> Result<(), ApiError> {
        check_acks(self.request.acks)?;
        let location = writable_partition(metadata, topic, partition.index)?;
        let batch = self.check_batch(self.request.shared_records(partition))?;
        let place = PartIndex(self.parts.len() as u32);
        if let Some(conversion) = metadata.topic_configs.conversion(topic, batch.codec) {
            slice.conversions.push((place, conversion));
            slice.needs_preparation = true;
        } else if batch.codec != Codec::None {
            slice.add_compressed(metadata, topic, location.shard);
        }
        let transaction = self.transaction.as_ref();
        let transaction = transaction.filter(|_| batch.header.is_transactional());
        let unverified = transaction.map(|id| {
            Box::new(TransactionOf {
                id: id.clone(),
                place: (topic.name.clone(), partition.index),
                joins: self.context.to.version > ABORTABLE_SINCE,
                verification: Verification::Needed,
            })
        });
        self.parts.push(Part {
            records: batch.header.count.unsigned_abs(),
            bytes: batch.bytes.len() as u32,
            first_timestamp: WallMs(batch.header.base_timestamp),
            max_timestamp: WallMs(batch.header.max_timestamp),
            codec: batch.codec.bits(),
            has_key: batch.starts_with_key(),
            ..Part::default()
        });
        batches_of(&mut slice.by_owner, location.shard, spare).push(ProducePart {
            place,
            stream: location.stream,
            batch,
            unverified,
        });
        Ok(())
    }

    #[inline]
    fn check_batch(&self, records: Bytes) -> Result<CheckedBatch, ApiError> {
        let batch = CheckedBatch::of_client(records)?;
        if batch.header.is_transactional() && self.transaction.is_none() {
            let message = "the batch is transactional, and the request has no transactional id";
            let code = ErrorCode::TransactionalIdAuthorizationFailed;
            return Err(ApiError::new(code, message));
        }
        if batch.codec == Codec::Zstd && self.context.to.version < ZSTD_SINCE {
            let message = "zstd needs Produce version 7 or later";
            return Err(ApiError::new(
                ErrorCode::UnsupportedCompressionType,
                message,
            ));
        }
        Ok(batch)
    }
}

#[inline]
fn check_acks(acks: i16) -> Result<(), ApiError> {
    if (-1..=1).contains(&acks) {
        return Ok(());
    }
    let message = format!("invalid acks {acks}: it can be -1 (all), 1 (leader) or 0 (none)");
    Err(ApiError::new(ErrorCode::InvalidRequiredAcks, message))
}

/// Finds a partition that this node leads, and to which clients may append.
#[inline]
pub(super) fn writable_partition(
    metadata: &MetadataCopy,
    topic: &Topic,
    index: i32,
) -> Result<PartitionLocation, ApiError> {
    let location = metadata.led_partition(topic, index)?;
    if topic.is_internal() {
        let message = format!("Cannot append to internal topic {}", topic.name);
        return Err(ApiError::new(ErrorCode::InvalidTopicException, message));
    }
    if metadata.is_leaderless(location.shard) {
        let message = "the disk of this partition has failed; it has no leader until the \
                       broker is restarted";
        return Err(ApiError::new(ErrorCode::KafkaStorageError, message));
    }
    Ok(location)
}

/// Returns the list of the shard `owner`. A shard without one takes `spare`.
#[inline]
pub(super) fn batches_of<'a>(
    by_owner: &'a mut PartsByShard,
    owner: ShardId,
    spare: &mut Vec<ProducePart>,
) -> &'a mut Vec<ProducePart> {
    let position = by_owner.iter().rposition(|(other, _)| *other == owner);
    let position = position.unwrap_or_else(|| {
        by_owner.push((owner, std::mem::take(spare)));
        by_owner.len() - 1
    });
    &mut by_owner[position].1
}
