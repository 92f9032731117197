//! Decides which shard should serve a connection, by the partitions that its requests name.
//!
//! A new connection is on the shard with the fewest. It migrates again only if over 90 % of its
//! recent requests belong to one other shard, as those of a client with a single partition or of a
//! coordinator's connection do. It migrates at most once in `STEERING_WAIT`, because a migration
//! costs both cores more than a message over the mesh.
//!
//! The list of brokers never depends on the client, because libraries keep one list for all their
//! connections. With the listener layout `ports`, each shard is a broker, and lists only its own
//! groups, transactions and partitions.

use std::collections::VecDeque;

use thalweg_base::limits::{STEERING_REQUESTS, STEERING_WAIT};
use thalweg_base::{ShardId, Ticks};

/// A sliding window over one connection's routed requests.
#[derive(Debug, Default)]
pub struct Steering {
    /// The owner of each of the last `STEERING_REQUESTS` requests. A request for partitions of
    /// several shards counts for the shard that received it.
    recent: VecDeque<ShardId>,
    /// The time at which the connection migrated to this shard, if it did.
    migrated_at: Option<Ticks>,
}

impl Steering {
    /// Records a request for `owner` received on `local`, and returns the migration target, if any.
    /// `owner` is `None` if the request spans shards.
    pub fn note(&mut self, owner: Option<ShardId>, local: ShardId, now: Ticks) -> Option<ShardId> {
        let owner = owner.unwrap_or(local);
        if self.recent.len() == STEERING_REQUESTS {
            self.recent.pop_front();
        }
        self.recent.push_back(owner);
        let waits = self.migrated_at.is_some_and(|at| now < at + STEERING_WAIT);
        if owner == local || waits || self.recent.len() < STEERING_REQUESTS {
            return None;
        }
        let count = self.recent.iter().filter(|shard| **shard == owner).count();
        // Over 90 %.
        (count * 10 > STEERING_REQUESTS * 9).then_some(owner)
    }

    /// Resets the window after a migration.
    pub fn migrated(&mut self, now: Ticks) {
        self.recent = VecDeque::new();
        self.migrated_at = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::Span;

    const HERE: ShardId = ShardId(0);
    const THERE: ShardId = ShardId(3);

    #[test]
    fn a_connection_migrates_after_a_full_window_of_requests_for_one_other_shard() {
        let mut steering = Steering::default();

        for _ in 1..STEERING_REQUESTS {
            assert_eq!(steering.note(Some(THERE), HERE, Ticks(0)), None);
        }

        assert_eq!(steering.note(Some(THERE), HERE, Ticks(0)), Some(THERE));
    }

    #[test]
    fn a_connection_migrates_again_only_after_the_steering_wait() {
        let mut steering = Steering::default();
        steering.migrated(Ticks(5));
        let later = Ticks(5) + STEERING_WAIT;

        for _ in 0..2 * STEERING_REQUESTS {
            let soon = Ticks(later.0 - 1);
            assert_eq!(steering.note(Some(THERE), HERE, soon), None);
        }
        assert_eq!(steering.note(Some(THERE), HERE, later), Some(THERE));
    }

    #[test]
    fn a_connection_with_mixed_requests_stays() {
        let mut steering = Steering::default();
        let later = Ticks(0) + Span::seconds(60);

        for count in 0..1_000 {
            // One request in eight is local.
            let owner = if count % 8 == 0 { HERE } else { THERE };
            assert_eq!(steering.note(Some(owner), HERE, later), None);
        }
    }
}
