//! The limit that a node's memory sets on new topics and partitions.

use crate::api::configs::memory::ConfigMemory;
use crate::api::error::ApiError;
use crate::metadata::proposed_growth::FreeMemory;
use crate::view::BrokerView;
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
    free: FreeMemory,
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
            let partitions = u64::from(it.partition_count()) + view.proposed.total.partitions;
            let topics = it.topic_count() + view.proposed.total.topics.len();
            topics as u64 * TOPIC_BYTES + partitions * partition_bytes
        });
        Self {
            free: FreeMemory::new(view.config.defaults.memory.topics, used),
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
        let taken = (self.free).take(bytes, "topics and partitions", "delete topics");
        taken.map_err(|message| {
            // The response to an automatic creation has no message.
            thalweg_base::warn!("a new topic or partition is refused: {message}");
            ApiError::new(ErrorCode::PolicyViolation, message)
        })
    }
}
