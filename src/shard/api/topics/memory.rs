//! The limit that a node's memory sets on new topics and partitions.

use crate::api::configs::memory::ConfigMemory;
use crate::api::error::ApiError;
use crate::view::BrokerView;
use thalweg_base::ByteCount;
use thalweg_wire::ErrorCode;

/// The measured memory of a topic with its metrics, and of a partition with a few producers.
const TOPIC_BYTES: u64 = 4 << 10;
const PARTITION_BYTES: u64 = 2 << 10;

/// The replicas of each partition, from which a node estimates how many partitions it hosts.
const REPLICAS: u64 = 3;

/// The memory that is free for the topics and partitions of one request. The node that receives the
/// request applies its own limit.
#[derive(Debug)]
pub(in crate::api) struct TopicMemory {
    limit: ByteCount,
    free: u64,
    /// This node's average memory for one partition of the cluster.
    partition_bytes: u64,
    pub configs: ConfigMemory,
}

impl TopicMemory {
    pub fn of(view: &BrokerView<'_>) -> Self {
        let image = view.metadata.image();
        let brokers = image.map_or(0, |it| it.brokers().count() as u64);
        let partition_bytes = PARTITION_BYTES * REPLICAS / brokers.max(REPLICAS);
        let used = image.map_or(0, |it| {
            let partitions = u64::from(it.partition_count()) + view.proposed.partitions;
            let topics = it.topic_count() + view.proposed.topics.len();
            topics as u64 * TOPIC_BYTES + partitions * partition_bytes
        });
        let limit = view.config.defaults.memory.topics;
        Self {
            limit,
            free: limit.0.saturating_sub(used),
            partition_bytes,
            configs: ConfigMemory::of(view),
        }
    }

    /// Takes the memory for a new topic.
    pub fn take_topic(&mut self, partitions: u32) -> Result<(), ApiError> {
        self.take(TOPIC_BYTES + u64::from(partitions) * self.partition_bytes)
    }

    /// Takes the memory for further partitions of a topic.
    pub fn take_partitions(&mut self, partitions: u32) -> Result<(), ApiError> {
        self.take(u64::from(partitions) * self.partition_bytes)
    }

    fn take(&mut self, bytes: u64) -> Result<(), ApiError> {
        let Some(free) = self.free.checked_sub(bytes) else {
            let message = format!(
                "topics and partitions may take {} of this node's memory, of which {} are free and \
                 {} are needed: delete topics, or raise the memory limit",
                self.limit,
                ByteCount(self.free),
                ByteCount(bytes)
            );
            // The response to an automatic creation has no message.
            thalweg_base::warn!("a new topic or partition is refused: {message}");
            return Err(ApiError::new(ErrorCode::PolicyViolation, message));
        };
        self.free = free;
        Ok(())
    }
}
