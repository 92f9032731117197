//! Expiration of committed offsets (KIP-211).

use super::context::{Context, OnWritten};
use super::group::Group;
use super::records::Committed;
use super::request::TopicPartition;
use super::state::State;
use thalweg_base::WallMs;

impl Group {
    /// Deletes expired offsets, and the group too if it is empty and has no offsets left.
    pub fn expire(&mut self, now: WallMs, cx: &mut Context<'_>) {
        let offsets = self.offsets.settled();
        let expired =
            offsets.filter(|(partition, it)| self.is_expired(partition, &it.committed, now, cx));
        let expired: Vec<TopicPartition> = expired.map(|(partition, _)| partition).collect();
        let all = expired.len() == self.offsets.keys().len();
        let is_idle = !self.has_modern_members()
            && self.state == State::Empty
            && self.pending_members.is_empty();
        if all && is_idle && self.is_visible() {
            return self.delete(None, cx);
        }
        self.write_tombstones(expired, Vec::new(), OnWritten::Nothing, cx);
    }

    fn is_expired(
        &self,
        partition: &TopicPartition,
        committed: &Committed,
        now: WallMs,
        cx: &Context<'_>,
    ) -> bool {
        if let Some(expires) = committed.expires {
            return self.retention_start(partition, committed).is_some() && now >= expires;
        }
        let allowed = cx.config.offsets_retention_ms;
        let from = self.retention_start(partition, committed);
        from.is_some_and(|from| now.0.saturating_sub(from.0) >= allowed)
    }

    /// Returns when an offset's retention period started, or `None` if it cannot expire. For an
    /// empty group, that is when it became empty. For unsubscribed topics and standalone consumers,
    /// it is the commit time.
    fn retention_start(&self, partition: &TopicPartition, committed: &Committed) -> Option<WallMs> {
        if self.consumer.is_some() || self.streams.is_some() {
            return (!self.is_subscribed_to(&partition.0)).then_some(committed.at);
        }
        if self.protocol_type.is_none() {
            return Some(committed.at);
        }
        match (&self.state, &self.topics) {
            (State::Empty, _) => Some(self.since.unwrap_or(committed.at)),
            (State::Stable { .. }, Some(topics)) if self.uses_consumer_protocol() => {
                (!topics.contains(&partition.0)).then_some(committed.at)
            }
            _ => None,
        }
    }
}
