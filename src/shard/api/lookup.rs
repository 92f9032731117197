//! Finds the topics and partitions that a request names, or the error to respond with.

use std::sync::Arc;

use crate::metadata::MetadataCopy;
use thalweg_cluster::{Metadata, PartitionLocation, Topic, Uuid};
use thalweg_log::LogError;
use thalweg_wire::ErrorCode;

use super::error::ApiError;

impl MetadataCopy {
    /// Returns the metadata, or a retriable error while the broker starts.
    pub fn loaded(&self) -> Result<&Metadata, ApiError> {
        let message = "this broker is starting and has no metadata yet; try again";
        self.image()
            .ok_or_else(|| ApiError::new(ErrorCode::CoordinatorLoadInProgress, message))
    }

    /// Finds a topic by name, for replies that have an error for each topic.
    pub fn topic_named(&self, name: &str) -> Result<&Arc<Topic>, ApiError> {
        let topic = self.image().and_then(|it| it.topic(name));
        topic.ok_or_else(|| ApiError::no_topic(name))
    }

    /// Finds a topic by id, or by name if the id is nil. The error message is static, because it
    /// may be needed for each of 200,000 partitions and the reply names the topic anyway.
    pub fn find_topic(&self, name: &str, id: Uuid) -> Result<&Arc<Topic>, ApiError> {
        let image = self.image();
        if id.is_nil() {
            let topic = image.and_then(|it| it.topic(name));
            return topic.ok_or_else(|| {
                let message = "the topic does not exist";
                ApiError::new(ErrorCode::UnknownTopicOrPartition, message)
            });
        }
        let topic = image.and_then(|it| it.topic_by_id(id));
        topic.ok_or_else(|| {
            let message =
                "no topic has this id; a topic that is deleted and created again gets a new one";
            ApiError::new(ErrorCode::UnknownTopicId, message)
        })
    }

    /// Finds a partition of a topic.
    pub fn find_partition(&self, topic: &Topic, index: i32) -> Result<PartitionLocation, ApiError> {
        let location = u32::try_from(index)
            .ok()
            .and_then(|index| topic.partition(index));
        location.ok_or_else(|| {
            let message = "the topic has no partition of this number; they count from 0";
            ApiError::new(ErrorCode::UnknownTopicOrPartition, message)
        })
    }

    /// Finds a partition by the id of its topic, or by the name if the id is nil.
    pub fn locate(&self, name: &str, id: Uuid, index: i32) -> Option<PartitionLocation> {
        let topic = self.find_topic(name, id).ok()?;
        self.find_partition(topic, index).ok()
    }

    /// Finds a partition of a topic, and fails unless this node is its leader.
    #[inline]
    pub fn led_partition(&self, topic: &Topic, index: i32) -> Result<PartitionLocation, ApiError> {
        let location = self.find_partition(topic, index)?;
        if self.is_led_here(location) {
            Ok(location)
        } else {
            Err(ApiError::from(LogError::NotLeader))
        }
    }

    /// Finds a partition that this node leads or, with `any_replica`, follows.
    pub fn served_partition(
        &self,
        topic: &Topic,
        index: i32,
        any_replica: bool,
    ) -> Result<PartitionLocation, ApiError> {
        if any_replica {
            let location = self.find_partition(topic, index)?;
            if location.set.is_some() && self.has_replica(location) {
                return Ok(location);
            }
        }
        self.led_partition(topic, index)
    }
}
