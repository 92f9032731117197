//! Distinguishes a batch that overtook its producer's first one from a producer that continues in a
//! recreated topic.
//!
//! Both bring a sequence above 0 to a partition that never had a record. The first must be rejected
//! (KAFKA-15591), or the batches before it stay out of order forever. The second must be appended,
//! as in Kafka 4.4, because OUT_OF_ORDER_SEQUENCE_NUMBER for its oldest batch is fatal for
//! librdkafka. The shard can rule out the second if it has seen every deletion since the producer
//! got its id, and none was of a topic with this name.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use thalweg_base::limits::TOPIC_HISTORY_MAX;
use thalweg_base::scale::Limit;
use thalweg_journal::StreamId;

/// The deletions of topics that a shard has seen since it started, or since it last forgot them.
#[derive(Debug, Default)]
pub struct TopicHistory {
    /// The producer ids allocated during the period that this history covers.
    producer_ids: Range<i64>,
    deleted: BTreeSet<Arc<str>>,
    /// This shard's partitions of topics that have the name of a deleted one.
    recreated: BTreeSet<StreamId>,
}

impl TopicHistory {
    pub fn producer_ids_allocated(&mut self, first: i64, count: u32) {
        // The history begins with the first block that this shard sees. Ids that are skipped
        // between two later blocks are given to no producer, so the range may include them.
        if self.producer_ids.is_empty() {
            self.producer_ids.start = first;
        }
        self.producer_ids.end = first.saturating_add(count.into());
    }

    pub fn topic_deleted(&mut self, name: &Arc<str>) {
        self.deleted.insert(name.clone());
        self.enforce_limit();
    }

    /// Notes this shard's partitions of a new or grown topic.
    pub fn partitions_created(&mut self, name: &str, streams: impl Iterator<Item = StreamId>) {
        if self.deleted.contains(name) {
            self.recreated.extend(streams);
            self.enforce_limit();
        }
    }

    /// Returns true if the producer cannot have written to an earlier topic of this partition's
    /// name.
    pub fn must_start_at_zero(&self, stream: StreamId, producer_id: i64) -> bool {
        self.producer_ids.contains(&producer_id) && !self.recreated.contains(&stream)
    }

    /// Starts the history again, so that it covers no producer id allocated so far.
    pub fn clear(&mut self) {
        *self = Self {
            producer_ids: self.producer_ids.end..self.producer_ids.end,
            ..Self::default()
        };
    }

    fn enforce_limit(&mut self) {
        if self.deleted.len() + self.recreated.len()
            > Limit::DeletedTopics.scaled(TOPIC_HISTORY_MAX, 1)
        {
            self.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STREAM: StreamId = StreamId(20);

    #[test]
    fn only_producers_allocated_within_the_history_must_start_at_zero() {
        let mut history = TopicHistory::default();
        let strict = |history: &TopicHistory| {
            [999, 1_000, 2_000, 4_000].map(|id| history.must_start_at_zero(STREAM, id))
        };

        history.producer_ids_allocated(1_000, 1_000);
        history.producer_ids_allocated(2_000, 1_000);
        assert_eq!(strict(&history), [false, true, true, false]);

        history.producer_ids_allocated(4_000, 1_000);
        assert_eq!(strict(&history), [false, true, true, true]);

        for number in 0..=TOPIC_HISTORY_MAX {
            history.topic_deleted(&number.to_string().into());
        }
        assert_eq!(strict(&history), [false; 4]);
        assert!(history.deleted.is_empty());
    }
}
