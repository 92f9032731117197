//! Decides which shard should serve a connection, by its partitions and by the load of the cores.
//!
//! A new connection is on the shard with the fewest. It migrates to another shard if over 90 % of
//! its recent requests belong there, because the owner then needs no message over the mesh. It does
//! so at most once in `STEERING_WAIT`, because a migration costs both cores more than a message.
//!
//! That would leave all work for a topic to one core. So a connection does not go to a busy owner,
//! and a busy shard hands connections to cores that have time. These read the sockets, decrypt and
//! validate, and the owner only appends. For example, four producers keep their owner 95 % busy.
//! Two of them move, which leaves it 60 % and gives another core 45 %. They return only when the
//! two loads together would no longer make one core busy.
//!
//! The list of brokers never depends on the client, because libraries keep one list for all their
//! connections. With the listener layout `ports`, each shard is a broker, and lists only its own
//! groups, transactions and partitions.

use std::collections::VecDeque;

use super::core_loads::CoreLoads;
use thalweg_base::limits::{BUSY_CORE_LOAD, STEERING_REQUESTS, STEERING_WAIT};
use thalweg_base::scale::Limit;
use thalweg_base::{ShardId, Ticks};

/// A request that clients route by leader or coordinator.
#[derive(Clone, Copy, Debug)]
pub struct RoutedRequest {
    /// The shard that has all of its partitions. For partitions of several shards it is `local`.
    pub owner: ShardId,
    /// The shard that has received it, and the number of that shard's connections.
    pub local: ShardId,
    pub connections: usize,
    pub at: Ticks,
}

/// A sliding window over one connection's routed requests.
#[derive(Debug, Default)]
pub struct Steering {
    /// The owner of each of the last `STEERING_REQUESTS` requests.
    recent: VecDeque<ShardId>,
    /// The time at which the connection migrated to this shard, if it did.
    migrated_at: Option<Ticks>,
    /// Whether its last migration has relieved a busy shard.
    has_left_busy_shard: bool,
}

impl Steering {
    /// Records a request, and returns the shard that the connection should migrate to, if any.
    #[inline]
    pub fn note(&mut self, request: RoutedRequest, loads: &mut CoreLoads) -> Option<ShardId> {
        let window = Limit::SteeringRequests.scaled(STEERING_REQUESTS, 4);
        if self.recent.len() >= window {
            self.recent.pop_front();
        }
        self.recent.push_back(request.owner);
        if self.recent.len() < window {
            return None;
        }
        if request.owner != request.local && self.should_join_owner(request, loads) {
            self.has_left_busy_shard = false;
            return Some(request.owner);
        }
        // A connection may keep a core busy by itself, and must not hop from core to core for that.
        let has_just_left = self.has_left_busy_shard && self.has_just_migrated(request.at);
        if !loads.is_busy(request.local) || has_just_left {
            return None;
        }
        let target = loads.take_over(request.local, request.connections)?;
        self.has_left_busy_shard = true;
        Some(target)
    }

    fn should_join_owner(&self, request: RoutedRequest, loads: &CoreLoads) -> bool {
        let mut load = loads.of(request.owner);
        if self.has_left_busy_shard {
            load += loads.of(request.local);
        }
        let for_owner = || {
            self.recent
                .iter()
                .filter(|it| **it == request.owner)
                .count()
        };
        load < BUSY_CORE_LOAD
            && !self.has_just_migrated(request.at)
            && for_owner() * 10 > self.recent.len() * 9
    }

    fn has_just_migrated(&self, now: Ticks) -> bool {
        self.migrated_at.is_some_and(|at| now < at + STEERING_WAIT)
    }

    /// Resets the window after a migration.
    pub fn migrated(&mut self, now: Ticks) {
        self.recent = VecDeque::new();
        self.migrated_at = Some(now);
    }
}

#[cfg(test)]
mod tests;
