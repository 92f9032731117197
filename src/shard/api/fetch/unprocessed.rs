//! An iterator over the unprocessed topics and partitions of a Fetch request.

use std::vec;

use thalweg_base::limits::TOPIC_NAME_BYTES_MAX;
use thalweg_cluster::Uuid;
use thalweg_wire::fetch_request::{FetchBody, FetchPartition, FetchTopic};
use thalweg_wire::messages::TopicName;

/// The unprocessed remainder of a Fetch request.
#[derive(Debug, Default)]
pub struct Unread {
    topics: vec::IntoIter<FetchTopic<FetchPartition>>,
    /// The remaining partitions of the current topic.
    pub partitions: vec::IntoIter<FetchPartition>,
    /// The topics to remove from the session (`forgotten_topics_data`).
    forgotten: vec::IntoIter<FetchTopic<i32>>,
    forgotten_partitions: vec::IntoIter<i32>,
}

/// One element of a Fetch request.
pub enum RequestItem {
    /// The topic of the partitions that follow.
    Topic(TopicName, Uuid),
    Partition(FetchPartition),
    Forgotten(i32),
}

impl Unread {
    /// Wraps a whole request. Forgotten topics are kept only if `is_incremental`.
    pub fn of(request: FetchBody, is_incremental: bool) -> Self {
        let mut forgotten = request.forgotten_topics;
        forgotten.retain(|topic| is_incremental && topic.topic.len() <= TOPIC_NAME_BYTES_MAX);
        Self {
            topics: request.topics.into_iter(),
            forgotten: forgotten.into_iter(),
            ..Self::default()
        }
    }

    pub fn is_empty(&self) -> bool {
        let topics = self.topics.len() + self.forgotten.len();
        topics + self.partitions.len() + self.forgotten_partitions.len() == 0
    }
}

impl Iterator for Unread {
    type Item = RequestItem;

    #[inline]
    fn next(&mut self) -> Option<RequestItem> {
        if let Some(partition) = self.partitions.next() {
            return Some(RequestItem::Partition(partition));
        }
        if let Some(topic) = self.topics.next() {
            self.partitions = topic.partitions.into_iter();
            return Some(RequestItem::Topic(topic.topic, topic.topic_id));
        }
        if let Some(partition) = self.forgotten_partitions.next() {
            return Some(RequestItem::Forgotten(partition));
        }
        let topic = self.forgotten.next()?;
        self.forgotten_partitions = topic.partitions.into_iter();
        Some(RequestItem::Topic(topic.topic, topic.topic_id))
    }
}
